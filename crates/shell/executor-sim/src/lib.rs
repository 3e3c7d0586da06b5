//! Simulates tasks, for tests, benchmarks and trials without an engine.
//!
//! A task is a record with a start time and an exit time. Its state is computed from the clock, so
//! nothing runs for each task, and one node can hold many thousands. Service and container labels
//! define its behaviour (see [`Script`]). Random failures are derived from a seed and the task ID.
//!
//! The records live in a [`SimEngine`], which outlives its executors as a real engine outlives an
//! agent. Nothing is ever executed, and nothing is written unless the executor is given a directory
//! for volumes.

mod engine;
mod script;
mod volumes;

use std::path::PathBuf;
use std::sync::Arc;

use executor::{
    BoxFuture, ExecCommand, ExecError, Executor, Exit, FoundTask, Health, LogOptions, LogStream,
    RunningCommand, Started, TaskRun,
};
use run_options::{EngineFacts, Offer};
use types::capabilities::Capabilities;
use types::node::{EngineDescription, NodeDescription, Platform};
use types::{Capability, Labels, NodeId, Resources, TaskId};

pub use engine::SimEngine;
pub use script::Script;
use volumes::SimVolumes;

/// The default CPUs of a simulated node, in billionths.
const NANO_CPUS_DEFAULT: i64 = 8_000_000_000;

/// The default memory of a simulated node: 32 GiB.
const MEMORY_BYTES_DEFAULT: i64 = 32 << 30;

/// The configuration of a simulated node.
#[derive(Debug, Clone, PartialEq)]
pub struct SimConfig {
    /// Host name.
    pub hostname: String,
    /// Architecture and operating system.
    pub platform: Platform,
    /// The node's resources.
    pub resources: Resources,
    /// Labels of the engine.
    pub labels: Labels,
    /// The seed for random failures.
    pub seed: u64,
    /// The default behaviour of tasks, which labels override.
    pub script: Script,
    /// The run options that the node offers; `None` simulates a stock engine.
    pub offer: Option<Offer>,
}

impl Default for SimConfig {
    fn default() -> Self {
        Self {
            hostname: "sim".to_owned(),
            platform: Platform { architecture: "x86_64".to_owned(), os: "linux".to_owned() },
            resources: Resources {
                nano_cpus: NANO_CPUS_DEFAULT,
                memory_bytes: MEMORY_BYTES_DEFAULT,
                generic: Vec::new(),
            },
            labels: Labels::new(),
            seed: 0,
            script: Script::default(),
            offer: None,
        }
    }
}

/// An executor over a [`SimEngine`].
#[derive(Debug, Clone)]
pub struct SimExecutor {
    engine: Arc<SimEngine>,
    volumes: Option<Arc<SimVolumes>>,
}

impl SimExecutor {
    /// An executor over a new engine.
    pub fn new(config: SimConfig) -> Self {
        Self::attach(Arc::new(SimEngine::new(config)))
    }

    /// An executor over an engine that may already hold tasks.
    pub fn attach(engine: Arc<SimEngine>) -> Self {
        Self { engine, volumes: None }
    }

    /// Gives the tasks real volumes in a directory.
    #[must_use]
    pub fn with_volumes(self, root: PathBuf) -> Self {
        Self { volumes: Some(Arc::new(SimVolumes::new(root, self.engine.clone()))), ..self }
    }

    /// The engine.
    pub fn engine(&self) -> &Arc<SimEngine> {
        &self.engine
    }
}

impl Executor for SimExecutor {
    executor::without_engine!(except volumes and health);

    fn volumes(&self) -> Option<&dyn executor::Volumes> {
        Some(self.volumes.as_deref()?)
    }

    fn name(&self) -> &'static str {
        "sim"
    }

    fn is_local(&self) -> bool {
        false
    }

    fn describe(&self) -> BoxFuture<'_, Result<NodeDescription, ExecError>> {
        let config = self.engine.config();
        let mut description = NodeDescription {
            hostname: config.hostname.clone(),
            platform: config.platform.clone(),
            resources: config.resources.clone(),
            engine: EngineDescription {
                version: [types::data_path::SIMULATED_VERSION_PREFIX, env!("CARGO_PKG_VERSION")]
                    .concat(),
                labels: config.labels.clone(),
                plugins: Capabilities::from_iter([
                    Capability::OverlayNetworks,
                    Capability::SeededVolumes,
                    Capability::StoredContent,
                ]),
            },
            ..NodeDescription::default()
        };

        if self.volumes.is_some() {
            description.engine.plugins.push(Capability::LocalSnapshots);
            description.engine.plugins.push(Capability::Undelete);
        }
        if let Some(offer) = &config.offer {
            let engine =
                EngineFacts { runtimes: vec!["runc".to_owned()], cdi_devices: Some(Vec::new()) };
            offer.describe(engine, &mut description);
        }
        Box::pin(std::future::ready(Ok(description)))
    }

    fn adopt(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<FoundTask>, ExecError>> {
        Box::pin(std::future::ready(Ok(self.engine.found(node))))
    }

    fn prepare<'a>(&'a self, run: &'a TaskRun) -> BoxFuture<'a, Result<(), ExecError>> {
        Box::pin(self.engine.prepare(run))
    }

    fn start<'a>(&'a self, run: &'a TaskRun) -> BoxFuture<'a, Result<Started, ExecError>> {
        Box::pin(async move {
            if let Some(volumes) = &self.volumes {
                volumes.mount(run)?;
            }
            self.engine.start(run.id()).await
        })
    }

    fn wait(&self, task: TaskId) -> BoxFuture<'_, Result<Exit, ExecError>> {
        Box::pin(self.engine.wait(task))
    }

    fn health_changed(&self, task: TaskId, was_failing: bool) -> BoxFuture<'_, Health> {
        Box::pin(self.engine.health_changed(task, was_failing))
    }

    fn stop(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        Box::pin(async move {
            self.engine.stop(task).await;
            Ok(())
        })
    }

    fn stop_within(
        &self,
        task: TaskId,
        _: Option<std::time::Duration>,
    ) -> BoxFuture<'_, Result<(), ExecError>> {
        self.stop(task)
    }

    fn kill(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        self.engine.kill(task);
        Box::pin(std::future::ready(Ok(())))
    }

    fn remove(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        self.engine.remove(task);
        Box::pin(std::future::ready(Ok(())))
    }

    fn logs(
        &self,
        task: TaskId,
        options: LogOptions,
    ) -> BoxFuture<'_, Result<LogStream, ExecError>> {
        Box::pin(self.engine.clone().logs(task, options))
    }

    fn remove_keeping_data(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        self.remove(task)
    }

    fn task_containers(&self) -> BoxFuture<'_, Result<Vec<executor::TaskContainer>, ExecError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    fn command(
        &self,
        task: TaskId,
        command: ExecCommand,
    ) -> BoxFuture<'_, Result<RunningCommand, ExecError>> {
        Box::pin(std::future::ready(self.engine.command(task, command)))
    }
}
