//! The executor of the throw-away cluster: host processes that may have networks and ports.
//!
//! All tasks share this machine's network, so a network needs no work, and a published port is a
//! port on loopback. An image cannot run without an engine, so a placeholder runs instead.

use std::sync::Arc;
use std::time::Duration;

use executor::{
    BoxFuture, ExecCommand, ExecError, Executor, Exit, FoundTask, LogOptions, LogStream,
    RunningCommand, Started, TaskContainer, TaskRun,
};
use executor_process::ProcessExecutor;
use types::node::NodeDescription;
use types::service::Protocol;
use types::{Capability, ContainerSpec, NodeId, Runtime, Task, TaskId};

/// Wraps the process executor, and adapts each task to what that can run.
pub(crate) struct DevExecutor {
    inner: ProcessExecutor,
    /// This program, which has the subcommand `placeholder`.
    program: String,
}

impl DevExecutor {
    pub(crate) fn new(inner: ProcessExecutor) -> std::io::Result<Self> {
        let program = std::env::current_exe()?.display().to_string();
        Ok(Self { inner, program })
    }
}

/// Returns the published and the target port of each TCP port of a task.
fn ports(task: &Task) -> Vec<(u32, u32)> {
    let all = task.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let tcp = all.filter(|port| port.protocol == Protocol::Tcp && port.published_port > 0);
    tcp.map(|port| (port.published_port, port.target_port)).collect()
}

/// Returns a container that answers HTTP requests on the task's published ports and routes.
fn placeholder(task: &Task, given: &ContainerSpec, program: &str) -> ContainerSpec {
    let published = ports(task).into_iter().map(|(published, _)| published);
    let routes = task.service_spec.options.routes.values();
    let routed = routes.map(|route| u32::from(route.port));
    let served = published.chain(routed).filter(|port| *port > 0);
    let name = format!("{}.{}", task.service_spec.annotations.name, task.slot);
    let mut args = vec![
        "placeholder".to_owned(),
        format!("--task={name}"),
        format!("--image={}", given.image),
    ];
    // A job's placeholder exits at once.
    if task.service_spec.mode.is_job() {
        args.push("--exit".to_owned());
    }
    args.extend(served.map(|port| format!("--serve={port}")));
    ContainerSpec { command: vec![program.to_owned()], args, ..ContainerSpec::default() }
}

/// Starts a forwarder beside the task's command, for the ports that it does not listen on itself.
fn forward_ports(task: &Task, container: &mut ContainerSpec, program: &str) {
    let differing = ports(task).into_iter().filter(|(from, to)| from != to);
    let flags: Vec<_> = differing.map(|(from, to)| format!("--forward={from}:{to}")).collect();
    if !flags.is_empty() {
        let script = format!("\"$0\" placeholder {} & exec \"$@\"", flags.join(" "));
        let launcher = ["sh".to_owned(), "-c".to_owned(), script, program.to_owned()];
        container.command = [&launcher[..], &container.command[..]].concat();
    }
}

fn adapt(run: &TaskRun, program: &str) -> Result<TaskRun, ExecError> {
    let mut task = Task::clone(&run.task);
    let mut container = run.container()?.clone();
    let spec = Arc::make_mut(&mut task.service_spec);

    if container.command.is_empty() && container.args.is_empty() {
        container = placeholder(&run.task, &container, program);
        spec.task.resources = <_>::default();
    } else {
        forward_ports(&run.task, &mut container, program);
    }
    spec.task.runtime = Runtime::Container(Box::new(container));

    spec.task.networks = Vec::new();
    spec.endpoint = None;
    task.networks = Vec::new().into();
    task.endpoint = None;
    Ok(TaskRun::new(Arc::new(task), run.node.clone()))
}

impl Executor for DevExecutor {
    executor::without_engine!();

    fn name(&self) -> &'static str {
        self.inner.name()
    }

    fn is_local(&self) -> bool {
        true
    }

    fn describe(&self) -> BoxFuture<'_, Result<NodeDescription, ExecError>> {
        Box::pin(async {
            let mut description = self.inner.describe().await?;
            description.engine.plugins.push(Capability::OverlayNetworks);
            Ok(description)
        })
    }

    fn adopt(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<FoundTask>, ExecError>> {
        self.inner.adopt(node)
    }

    fn prepare<'a>(&'a self, run: &'a TaskRun) -> BoxFuture<'a, Result<(), ExecError>> {
        Box::pin(async move { self.inner.prepare(&adapt(run, &self.program)?).await })
    }

    fn start<'a>(&'a self, run: &'a TaskRun) -> BoxFuture<'a, Result<Started, ExecError>> {
        self.inner.start(run)
    }

    fn wait(&self, task: TaskId) -> BoxFuture<'_, Result<Exit, ExecError>> {
        self.inner.wait(task)
    }

    fn stop(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        self.inner.stop(task)
    }

    fn stop_within(
        &self,
        task: TaskId,
        grace: Option<Duration>,
    ) -> BoxFuture<'_, Result<(), ExecError>> {
        self.inner.stop_within(task, grace)
    }

    fn kill(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        self.inner.kill(task)
    }

    fn remove(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        self.inner.remove(task)
    }

    fn remove_keeping_data(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        self.inner.remove_keeping_data(task)
    }

    fn task_containers(&self) -> BoxFuture<'_, Result<Vec<TaskContainer>, ExecError>> {
        self.inner.task_containers()
    }

    fn logs(
        &self,
        task: TaskId,
        options: LogOptions,
    ) -> BoxFuture<'_, Result<LogStream, ExecError>> {
        self.inner.logs(task, options)
    }

    fn command(
        &self,
        task: TaskId,
        command: ExecCommand,
    ) -> BoxFuture<'_, Result<RunningCommand, ExecError>> {
        self.inner.command(task, command)
    }
}
