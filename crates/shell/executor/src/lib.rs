//! The [`Executor`] trait, and the code that all executors share.
//!
//! An executor runs a task as a container, a host process or a simulation. It knows nothing about
//! managers, sessions or task states. The agent decides the next operation, and the executor
//! performs it or returns an error of one sentence.
//!
//! Rules for every implementation, checked by [`conformance`]:
//!
//! - *Idempotent.* Each call may be repeated, even by a later process on the same node. If the work
//!   is already done, the call returns the same result.
//! - *Cancel-safe.* A call's future may be dropped at any point. Repeating the call finds or
//!   finishes the earlier work, and leaves no partial result under another name.
//! - *At most once.* A task runs once, however often and by whichever process it is started.
//! - *Independent of the caller.* Tasks keep running when the executor is dropped or its process
//!   dies.
//!
//! This crate never runs anything itself.

pub mod backup_record;
mod command;
pub mod conformance;
pub mod disk_space;
mod engine_access;
mod engine_request;
#[doc(hidden)]
pub mod engineless;
mod error;
mod expand;
pub mod image_files;
mod images;
mod labels;
mod log;
pub mod preallocation;
mod signal;
mod status;
mod task_run;
pub mod template;
pub mod testing;
pub mod volume_files;
mod volumes;

use std::pin::Pin;
use std::sync::Arc;

use types::container::PullOptions;
use types::node::NodeDescription;
use types::{ContainerSpec, NodeId, TaskId};

pub use command::{
    CHUNK_BYTES_MAX, CommandChannels, CommandInput, CommandOutput, ExecCommand, INPUT_CHUNKS_MAX,
    RunningCommand, TerminalSize,
};
pub use engine_access::{Attacher, EngineAccess, EngineProxy, HttpBody};
pub use engine_request::{EngineRequest, check_container_request, check_node_request};
pub use error::ExecError;
pub use expand::expand;
pub use images::{ByteSink, ImageSource};
pub use labels::{
    LABEL_NODE_ID, LABEL_SERVICE_ID, LABEL_SERVICE_NAME, LABEL_TASK, LABEL_TASK_ID,
    LABEL_TASK_NAME, task_labels,
};
pub use log::{LOG_QUEUE_CHUNKS_MAX, LogChunk, LogOptions, LogSender, LogStream, Output};
pub use signal::{SignalError, parse_signal};
pub use status::{
    Exit, ExitCause, FoundState, FoundTask, Health, ResolvedImage, Started, TaskContainer,
};
pub use task_run::{FileKind, NodeFacts, TaskFile, TaskObjects, TaskRun};
pub use volumes::{InnerVolume, Volume, VolumeStorage, VolumeUser, Volumes};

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

    /// Whether the process IDs of its tasks refer to processes on this machine.
    fn is_local(&self) -> bool;

    /// Returns the node's host name, platform, resources and engine.
    fn describe(&self) -> BoxFuture<'_, Result<NodeDescription, ExecError>>;

    /// Lists the existing tasks of this node, whichever process started them.
    ///
    /// The agent calls this once at startup. It keeps the tasks that are assigned to the node, and
    /// removes the others.
    fn adopt(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<FoundTask>, ExecError>>;

    /// Gets the image and creates the container and its files, so that [`Executor::start`] is
    /// quick.
    ///
    /// # Errors
    ///
    /// [`ExecError::Rejected`] when the spec cannot be honoured here, [`ExecError::Retry`] when
    /// the engine cannot be reached.
    fn prepare<'a>(&'a self, run: &'a TaskRun) -> BoxFuture<'a, Result<(), ExecError>>;

    /// Starts a prepared task. If the task has a health check, waits until it is healthy.
    ///
    /// A task without a health check counts as started even if it exits immediately: the first call
    /// returns `Ok`, and [`Executor::wait`] returns the exit. A repeated call returns
    /// [`ExecError::Exited`], as does every call for a task that exited before it was healthy. In
    /// both cases the exit may be a success.
    ///
    /// # Errors
    ///
    /// [`ExecError::NotFound`] if the task is not prepared, [`ExecError::Exited`] as described
    /// above, and the errors of [`Self::prepare`].
    fn start<'a>(&'a self, run: &'a TaskRun) -> BoxFuture<'a, Result<Started, ExecError>>;

    /// Waits for a started task to exit. Returns immediately if it has already exited.
    ///
    /// # Errors
    ///
    /// [`ExecError::NotFound`] if the task does not exist, [`ExecError::Retry`] if its state cannot
    /// be determined, [`ExecError::Rejected`] if it is unhealthy and cannot be killed.
    fn wait(&self, task: TaskId) -> BoxFuture<'_, Result<Exit, ExecError>>;

    /// Completes if the process of a running task disappears while the engine is unreachable. The
    /// exit code is unknown then. While the engine responds, this never completes, and `wait`
    /// returns the exit.
    fn vanished(&self, task: TaskId) -> BoxFuture<'_, Exit>;

    /// Completes when the health of a task differs from what the caller knows. It is called for
    /// the tasks that are not stopped when their check fails: members of a set, and those with
    /// [`Order::KeepUnhealthy`](types::assignment::Order::KeepUnhealthy).
    fn health_changed(&self, task: TaskId, was_failing: bool) -> BoxFuture<'_, Health>;

    /// Sends the stop signal, kills the task after its grace period, and waits for the exit.
    /// Succeeds if the task does not exist.
    ///
    /// # Errors
    ///
    /// [`ExecError::Retry`] when the engine cannot be reached.
    fn stop(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>>;

    /// Like [`Self::stop`], but overrides the grace period if the executor supports that.
    ///
    /// # Errors
    ///
    /// As [`Self::stop`].
    fn stop_within(
        &self,
        task: TaskId,
        grace: Option<std::time::Duration>,
    ) -> BoxFuture<'_, Result<(), ExecError>>;

    /// Kills the task and waits for the exit. Succeeds if the task does not exist.
    ///
    /// # Errors
    ///
    /// [`ExecError::Retry`] when the engine cannot be reached.
    fn kill(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>>;

    /// Kills the task if it is running, and removes its container, files and logs.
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

    /// Lists all task containers in this node's engine, including those of other nodes and
    /// clusters.
    ///
    /// # Errors
    ///
    /// [`ExecError::Retry`] when the engine cannot be reached.
    fn task_containers(&self) -> BoxFuture<'_, Result<Vec<TaskContainer>, ExecError>>;

    /// Streams the task's logs, oldest first. When the logs of a prepared task are followed, the
    /// stream either waits for the start, or the call returns [`ExecError::NotFound`] and must be
    /// repeated.
    ///
    /// # Errors
    ///
    /// [`ExecError::NotFound`] if the task does not exist, [`ExecError::Rejected`] if its logs are
    /// not stored on the node.
    fn logs(
        &self,
        task: TaskId,
        options: LogOptions,
    ) -> BoxFuture<'_, Result<LogStream, ExecError>>;

    /// Runs an additional command in a running task.
    ///
    /// # Errors
    ///
    /// [`ExecError::NotFound`] if the task does not exist, [`ExecError::Rejected`] if it is not
    /// running or the executor does not support commands.
    fn command(
        &self,
        task: TaskId,
        command: ExecCommand,
    ) -> BoxFuture<'_, Result<RunningCommand, ExecError>>;

    /// Resolves an image reference to its current digest in the registry. Returns `None` if the
    /// executor does not use images.
    ///
    /// # Errors
    ///
    /// If the registry is unreachable or rejects the request.
    fn resolve<'a>(
        &'a self,
        image: &'a str,
        login: &'a PullOptions,
    ) -> BoxFuture<'a, Result<Option<ResolvedImage>, ExecError>>;

    /// Whether the disk that holds images and volumes was almost full at the last check.
    fn is_disk_full(&self) -> bool;

    /// Whether a disk is short that a preview or a drill may just have filled. The leader is then
    /// about to remove that copy, which frees the space. This call may block.
    fn expects_space_from_copies(&self) -> bool {
        false
    }

    /// Removes the cluster-wide setup from this machine when the node leaves, even if an earlier
    /// process created it. This is the last call, after all tasks have been removed.
    ///
    /// # Errors
    ///
    /// If something could not be removed. Everything else is still removed.
    fn tear_down(&self) -> BoxFuture<'_, Result<(), ExecError>>;

    /// Sets the source of the images that the managers store.
    fn set_image_source(&self, managers: Arc<dyn ImageSource>);

    /// Pulls the image of a spec if necessary, for a task that this node is about to get.
    ///
    /// # Errors
    ///
    /// As [`Self::prepare`].
    fn fetch_image<'a>(&'a self, spec: &'a ContainerSpec) -> BoxFuture<'a, Result<(), ExecError>>;

    /// Pulls the image of a spec if necessary, and sends it as `docker save` writes it. With a
    /// `platform`, the archive has the image for that one, and possibly others.
    ///
    /// # Errors
    ///
    /// As [`Self::prepare`].
    fn export_image<'a>(
        &'a self,
        spec: &'a ContainerSpec,
        platform: Option<&'a types::node::Platform>,
        sink: ByteSink,
    ) -> BoxFuture<'a, Result<(), ExecError>>;

    /// Returns the volume operations, or `None` if the executor does not support volumes. The
    /// result must not depend on whether the engine is reachable.
    fn volumes(&self) -> Option<&dyn Volumes>;

    /// Returns direct access to the Docker Engine, if the executor has one. It is for forwarding
    /// the requests of clients; volume features use typed operations.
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
        self.require_engine()?.request(task, request).await
    }

    /// Returns the access to the Docker Engine.
    ///
    /// # Errors
    ///
    /// [`ExecError::Rejected`] when this executor has no engine.
    pub fn require_engine(&self) -> Result<&dyn EngineAccess, ExecError> {
        let why = || format!("the {} executor has no Docker Engine", self.name());
        self.engine().ok_or_else(|| ExecError::Rejected(why()))
    }
}

impl std::fmt::Debug for dyn Executor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}
