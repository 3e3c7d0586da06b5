//! What an executor of tasks must do, and what all of them share.
//!
//! An executor turns a task into something that runs: a container, a process, a timer. It knows
//! nothing of managers, sessions or task states; the agent's worker decides what is wanted next
//! and an executor makes it so or says in one sentence why it cannot.
//!
//! Rules for every implementation, checked by [`conformance`]:
//!
//! - *Idempotent.* Each call may be repeated, also by a later process on the same node; a call
//!   whose work is already done returns as if it had just done it.
//! - *Cancel-safe.* A call's future may be dropped at any point. What it began is finished or
//!   found again by the same call made later; nothing is left half-made under another name.
//! - *Never doubled.* Two starts of one task, whenever and by whomever, run it once.
//! - *Independent of the caller's life.* What was started keeps running when the executor is
//!   dropped or its process dies.
//!
//! This crate never runs anything itself.

mod attach;
mod command;
pub mod conformance;
#[doc(hidden)]
pub mod engineless;
mod error;
mod expand;
mod images;
mod labels;
mod log;
mod outcome;
mod request;
mod run;
mod signal;
pub mod template;
pub mod testing;

use std::pin::Pin;
use std::sync::Arc;

use types::container::PullOptions;
use types::node::NodeDescription;
use types::{ContainerSpec, NodeId, TaskId};

pub use attach::{Attacher, EngineAccess, EngineProxy, HttpBody};
pub use command::{
    Command, CommandInput, CommandLink, CommandOutput, INPUT_PIECES_MAX, PIECE_BYTES_MAX,
    RunningCommand, TerminalSize,
};
pub use error::ExecError;
pub use expand::expand;
pub use images::{ByteSink, ImageSource};
pub use labels::{
    LABEL_NODE_ID, LABEL_SERVICE_ID, LABEL_SERVICE_NAME, LABEL_TASK, LABEL_TASK_ID,
    LABEL_TASK_NAME, task_labels,
};
pub use log::{LOG_QUEUE_CHUNKS_MAX, LogChunk, LogOptions, LogSender, LogStream, Output};
pub use outcome::{Exit, ExitCause, Found, FoundState, ResolvedImage, Started, TaskContainer};
pub use request::{EngineRequest, offered, offered_by_node};
pub use run::{FileKind, NodeFacts, TaskFile, TaskObjects, TaskRun};
pub use signal::{SignalError, parse_signal};

/// A future that an object-safe trait can return.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Runs tasks on this node. See the rules in the crate's documentation.
///
/// The usual order for a task is `prepare`, `start`, `wait`, then `remove`; `stop` and `kill` may
/// come at any time, also before `prepare`.
///
/// No method has a default, so a wrapper that forgets one does not compile. An executor that has
/// no Docker Engine uses [`without_engine!`].
pub trait Executor: Send + Sync + 'static {
    /// Short name for logs, for example `docker`.
    fn name(&self) -> &'static str;

    /// Whether the process ids of its tasks are those of processes of this machine.
    fn is_local(&self) -> bool;

    /// What this node is and has.
    fn describe(&self) -> BoxFuture<'_, Result<NodeDescription, ExecError>>;

    /// What of this node's tasks is already there, whoever started it.
    ///
    /// The agent calls it once after its start, keeps what it knows and calls
    /// [`Executor::remove`] for the rest.
    fn adopt(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<Found>, ExecError>>;

    /// Gets everything ready so that [`Executor::start`] is quick: image, container, files.
    ///
    /// # Errors
    ///
    /// [`ExecError::Rejected`] when the spec cannot be honoured here, [`ExecError::Retry`] when
    /// the engine cannot be reached.
    fn prepare<'a>(&'a self, run: &'a TaskRun) -> BoxFuture<'a, Result<(), ExecError>>;

    /// Starts a prepared task. Where it has a health check, returns when it is healthy.
    ///
    /// A task without a health check that ends at once has started: the call that started it
    /// returns `Ok`, and how it ended is for [`Executor::wait`] to say. A repeated call returns
    /// [`ExecError::Exited`] then, as does every call for a task that ended before it was healthy;
    /// either may be a success.
    ///
    /// # Errors
    ///
    /// [`ExecError::NotFound`] when it is not prepared, [`ExecError::Exited`] when it ended
    /// before it could be called running (also if that was long ago), else as `prepare`.
    fn start<'a>(&'a self, run: &'a TaskRun) -> BoxFuture<'a, Result<Started, ExecError>>;

    /// Waits for the end of a started task; returns at once if it ended long ago.
    ///
    /// # Errors
    ///
    /// [`ExecError::NotFound`] when there is no such task, [`ExecError::Retry`] when it cannot
    /// be said whether it runs, [`ExecError::Rejected`] when it failed its health check and does
    /// not die.
    fn wait(&self, task: TaskId) -> BoxFuture<'_, Result<Exit, ExecError>>;

    /// Completes when the process of a task that was seen running is gone while its
    /// engine does not answer. The exit code is not known then. While the engine answers, this
    /// never completes, and `wait` tells how the task ended.
    fn vanished(&self, task: TaskId) -> BoxFuture<'_, Exit>;

    /// Asks the task to end with its stop signal, waits its grace period, then kills it. Returns
    /// when it has ended. A task that is not there has ended.
    ///
    /// # Errors
    ///
    /// [`ExecError::Retry`] when the engine cannot be reached.
    fn stop(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>>;

    /// As [`Self::stop`], with another grace period than it was prepared with, where the executor
    /// can change that.
    ///
    /// # Errors
    ///
    /// As [`Self::stop`].
    fn stop_within(
        &self,
        task: TaskId,
        grace: Option<std::time::Duration>,
    ) -> BoxFuture<'_, Result<(), ExecError>>;

    /// Ends the task at once. Returns when it has ended. A task that is not there has ended.
    ///
    /// # Errors
    ///
    /// [`ExecError::Retry`] when the engine cannot be reached.
    fn kill(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>>;

    /// Ends the task if it runs and removes all of it: container, files, logs.
    ///
    /// # Errors
    ///
    /// [`ExecError::Retry`] when the engine cannot be reached.
    fn remove(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>>;

    /// As [`Self::remove`] for a task that has ended, but deletes no volume: a container that has
    /// anonymous volumes stays, stopped.
    ///
    /// # Errors
    ///
    /// As [`Self::remove`].
    fn remove_keeping_data(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>>;

    /// The containers of tasks in this node's engine, whichever node or cluster they belong to.
    ///
    /// # Errors
    ///
    /// [`ExecError::Retry`] when the engine cannot be reached.
    fn task_containers(&self) -> BoxFuture<'_, Result<Vec<TaskContainer>, ExecError>>;

    /// What the task wrote, oldest first. A follower of a prepared task either hears from its start
    /// on, or is told [`ExecError::NotFound`] and asks again.
    ///
    /// # Errors
    ///
    /// [`ExecError::NotFound`] when there is no such task, [`ExecError::Rejected`] when its
    /// output is not kept here, with the reason.
    fn logs(
        &self,
        task: TaskId,
        options: LogOptions,
    ) -> BoxFuture<'_, Result<LogStream, ExecError>>;

    /// Runs a command in a task that runs, beside what the task runs itself.
    ///
    /// # Errors
    ///
    /// [`ExecError::NotFound`] when there is no such task, [`ExecError::Rejected`] when it does not
    /// run, or nothing can be run in tasks here.
    fn command(
        &self,
        task: TaskId,
        command: Command,
    ) -> BoxFuture<'_, Result<RunningCommand, ExecError>>;

    /// Asks the registry of an image what its name means now. `None` where what runs here comes
    /// from no registry.
    ///
    /// # Errors
    ///
    /// In one sentence, why the registry did not tell.
    fn resolve<'a>(
        &'a self,
        image: &'a str,
        login: &'a PullOptions,
    ) -> BoxFuture<'a, Result<Option<ResolvedImage>, ExecError>>;

    /// Whether the disk that holds images and volumes was almost full at the last check.
    fn is_disk_full(&self) -> bool {
        false
    }

    /// Removes what was set up on this machine for the cluster as a whole, by this process or an
    /// earlier one: the node leaves. Comes after the removal of the tasks, and nothing follows it.
    ///
    /// # Errors
    ///
    /// What is left; the rest is removed all the same.
    fn take_down(&self) -> BoxFuture<'_, Result<(), ExecError>>;

    /// Tells where to fetch the images that the managers store.
    fn fetch_images_from(&self, managers: Arc<dyn ImageSource>);

    /// Pulls the image of a spec if necessary, for a task that this node is about to get.
    ///
    /// # Errors
    ///
    /// As [`Self::prepare`].
    fn fetch_image<'a>(&'a self, _spec: &'a ContainerSpec) -> BoxFuture<'a, Result<(), ExecError>> {
        Box::pin(async { Ok(()) })
    }

    /// Pulls the image of a spec if necessary, and sends it as `docker save` writes it.
    ///
    /// # Errors
    ///
    /// As [`Self::prepare`].
    fn export_image<'a>(
        &'a self,
        spec: &'a ContainerSpec,
        sink: ByteSink,
    ) -> BoxFuture<'a, Result<(), ExecError>>;

    /// Direct access to its Docker Engine; `None` if it has none.
    fn engine(&self) -> Option<&dyn EngineAccess>;
}

impl dyn Executor {
    /// Calls [`EngineAccess::request`].
    ///
    /// # Errors
    ///
    /// Also [`ExecError::Rejected`] when this executor has no engine.
    pub async fn request(
        &self,
        task: Option<TaskId>,
        request: EngineRequest,
    ) -> Result<RunningCommand, ExecError> {
        let why = || format!("the {} executor has no Docker Engine", self.name());
        let engine = self.engine().ok_or_else(|| ExecError::Rejected(why()))?;
        engine.request(task, request).await
    }
}

impl std::fmt::Debug for dyn Executor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}
