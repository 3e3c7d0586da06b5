//! The executor of a witness, which describes its machine and runs nothing.

use std::future::ready;
use std::time::Duration;

use executor::{
    BoxFuture, ExecCommand, ExecError, Executor, Exit, FoundTask, LogOptions, LogStream,
    RunningCommand, Started, TaskContainer, TaskRun,
};
use types::node::NodeDescription;
use types::{NodeId, TaskId};

/// Rejects every task. The leader assigns none to a witness, but a witness holds all secrets, so it
/// does not rely on that.
#[derive(Debug, Clone, Copy, Default)]
pub struct WitnessExecutor;

fn reject<T: Send + 'static>() -> BoxFuture<'static, Result<T, ExecError>> {
    Box::pin(ready(Err(ExecError::rejected("the node is a witness, which runs no tasks"))))
}

impl Executor for WitnessExecutor {
    executor::without_engine!();

    fn name(&self) -> &'static str {
        types::witness::EXECUTOR
    }

    /// A witness has no tasks to watch, and must not offer to route requests to any.
    fn is_local(&self) -> bool {
        false
    }

    fn describe(&self) -> BoxFuture<'_, Result<NodeDescription, ExecError>> {
        let described = crate::describe::description(&[]).map(|mut description| {
            description.engine.version = format!("{}-{}", self.name(), env!("CARGO_PKG_VERSION"));
            description
        });
        Box::pin(ready(described))
    }

    fn adopt(&self, _: NodeId) -> BoxFuture<'_, Result<Vec<FoundTask>, ExecError>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    fn prepare<'a>(&'a self, _: &'a TaskRun) -> BoxFuture<'a, Result<(), ExecError>> {
        reject()
    }

    fn start<'a>(&'a self, _: &'a TaskRun) -> BoxFuture<'a, Result<Started, ExecError>> {
        reject()
    }

    fn wait(&self, _: TaskId) -> BoxFuture<'_, Result<Exit, ExecError>> {
        reject()
    }

    fn stop(&self, _: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        Box::pin(ready(Ok(())))
    }

    fn stop_within(&self, _: TaskId, _: Option<Duration>) -> BoxFuture<'_, Result<(), ExecError>> {
        Box::pin(ready(Ok(())))
    }

    fn kill(&self, _: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        Box::pin(ready(Ok(())))
    }

    fn remove(&self, _: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        Box::pin(ready(Ok(())))
    }

    fn remove_keeping_data(&self, _: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        Box::pin(ready(Ok(())))
    }

    fn task_containers(&self) -> BoxFuture<'_, Result<Vec<TaskContainer>, ExecError>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    fn logs(&self, _: TaskId, _: LogOptions) -> BoxFuture<'_, Result<LogStream, ExecError>> {
        reject()
    }

    fn command(
        &self,
        _: TaskId,
        _: ExecCommand,
    ) -> BoxFuture<'_, Result<RunningCommand, ExecError>> {
        reject()
    }
}
