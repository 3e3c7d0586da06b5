//! Runs tasks as host processes, on nodes without a container engine.
//!
//! A task's `command` and `args` run in their own session, with their own environment, directory,
//! user and limits, but without isolation. The image is ignored. A spec that needs a container is
//! rejected, with a list of the unsupported settings.
//!
//! Each task has a [`shim`] process, so that its command, logs and exit code survive the agent. All
//! state is in the task's directory (`task_dir`), and a process is identified by its ID, start time
//! and boot ID. The service manager must not kill the shims with the agent (systemd:
//! `KillMode=process`).

mod clock;
mod describe;
pub mod inherited;
mod lifecycle;
mod logfile;
pub mod shim;
mod spec;
mod task_dir;
mod user;
mod witness;

pub use task_dir::ProcessRef;
pub use witness::WitnessExecutor;

use std::path::PathBuf;
use std::sync::Arc;

use executor::{
    BoxFuture, ExecError, Executor, Exit, FoundTask, LogOptions, LogStream, Started, TaskRun,
};
use types::node::NodeDescription;
use types::{GenericResource, NodeId, TaskId};

use crate::lifecycle::Lifecycle;

/// The configuration of a [`ProcessExecutor`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessConfig {
    /// The parent of the task directories. It must survive a restart of the agent.
    pub dir: PathBuf,
    /// Program and first arguments of the shim; the task's directory is added.
    pub shim: Vec<String>,
    /// Generic resources that the node offers.
    pub generic_resources: Vec<GenericResource>,
}

impl ProcessConfig {
    /// Stores tasks in `dir`, and uses the running program's `task-shim` subcommand as the shim.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            shim: vec!["/proc/self/exe".to_owned(), "task-shim".to_owned()],
            generic_resources: Vec::new(),
        }
    }
}

/// An executor that runs tasks as host processes.
#[derive(Debug)]
pub struct ProcessExecutor {
    lifecycle: Arc<Lifecycle>,
    generic_resources: Vec<GenericResource>,
}

impl ProcessExecutor {
    /// Opens the executor, and creates its directory if necessary.
    ///
    /// # Errors
    ///
    /// If the directory cannot be created.
    pub fn open(config: ProcessConfig) -> std::io::Result<Self> {
        Ok(Self {
            lifecycle: Arc::new(Lifecycle::open(config.dir, config.shim)?),
            generic_resources: config.generic_resources,
        })
    }
}

impl Executor for ProcessExecutor {
    executor::without_engine!();

    fn name(&self) -> &'static str {
        "process"
    }

    fn is_local(&self) -> bool {
        true
    }

    fn describe(&self) -> BoxFuture<'_, Result<NodeDescription, ExecError>> {
        Box::pin(std::future::ready(describe::description(&self.generic_resources)))
    }

    fn adopt(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<FoundTask>, ExecError>> {
        Box::pin(std::future::ready(self.lifecycle.adopt(node)))
    }

    fn prepare<'a>(&'a self, run: &'a TaskRun) -> BoxFuture<'a, Result<(), ExecError>> {
        Box::pin(self.lifecycle.prepare(run))
    }

    fn start<'a>(&'a self, run: &'a TaskRun) -> BoxFuture<'a, Result<Started, ExecError>> {
        Box::pin(self.lifecycle.start(run.id()))
    }

    fn wait(&self, task: TaskId) -> BoxFuture<'_, Result<Exit, ExecError>> {
        Box::pin(self.lifecycle.wait(task))
    }

    fn stop(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        self.stop_within(task, None)
    }

    fn stop_within(
        &self,
        task: TaskId,
        grace: Option<std::time::Duration>,
    ) -> BoxFuture<'_, Result<(), ExecError>> {
        Box::pin(self.lifecycle.stop(task, grace))
    }

    fn kill(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        Box::pin(self.lifecycle.kill(task))
    }

    fn remove(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        Box::pin(self.lifecycle.remove(task))
    }

    fn remove_keeping_data(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        self.remove(task)
    }

    fn task_containers(&self) -> BoxFuture<'_, Result<Vec<executor::TaskContainer>, ExecError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    fn command(
        &self,
        _: TaskId,
        _: executor::ExecCommand,
    ) -> BoxFuture<'_, Result<executor::RunningCommand, ExecError>> {
        let why = "the process executor runs no commands in tasks";
        Box::pin(std::future::ready(Err(ExecError::rejected(why))))
    }

    fn logs(
        &self,
        task: TaskId,
        options: LogOptions,
    ) -> BoxFuture<'_, Result<LogStream, ExecError>> {
        Box::pin(self.lifecycle.logs(task, options))
    }
}
