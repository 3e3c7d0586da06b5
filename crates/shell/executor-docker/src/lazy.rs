//! A Docker executor that connects lazily, for a node that starts before its engine.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dataplane::LazyPlane;
use executor::{
    Attacher, BoxFuture, EngineAccess, EngineProxy, EngineRequest, ExecCommand, ExecError,
    Executor, Exit, FoundTask, LogOptions, LogStream, ResolvedImage, RunningCommand, Started,
    TaskRun, Volume, VolumeUser, Volumes,
};
use tokio::sync::OnceCell;
use types::container::PullOptions;
use types::node::NodeDescription;
use types::{NodeId, TaskId};

use crate::stored_images::Loader;
use crate::volumes::operations::with_timeout;
use crate::{DockerConfig, DockerExecutor, networks};

/// Pause between connection attempts of a call that cannot fail.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// Connects on the first call that reaches the engine. Until then, calls fail with a temporary
/// error.
#[derive(Debug)]
pub struct LazyDockerExecutor {
    config: DockerConfig,
    plane: Arc<LazyPlane>,
    connected: OnceCell<DockerExecutor>,
    /// Remembers the source of stored images until the engine is reached.
    loader: Loader,
}

impl LazyDockerExecutor {
    /// Creates the executor without connecting.
    #[must_use]
    pub fn new(config: DockerConfig, plane: Arc<LazyPlane>) -> Self {
        Self { config, plane, connected: OnceCell::new(), loader: Loader::default() }
    }

    async fn get(&self) -> Result<&DockerExecutor, ExecError> {
        let connect = || async {
            let docker = DockerExecutor::connect(self.config.clone(), &self.plane).await;
            docker.map_err(|error| ExecError::retry(format!("waiting for Docker: {error}")))
        };
        let docker = self.connected.get_or_try_init(connect).await?;
        if let Ok(source) = self.loader.source() {
            docker.set_image_source(source);
        }
        Ok(docker)
    }

    async fn get_volumes(&self) -> Result<&dyn Volumes, ExecError> {
        Ok(&with_timeout(Box::pin(self.get())).await?.engine)
    }
}

impl Executor for LazyDockerExecutor {
    fn name(&self) -> &'static str {
        "docker"
    }

    fn is_local(&self) -> bool {
        self.config.address.is_local()
    }

    fn describe(&self) -> BoxFuture<'_, Result<NodeDescription, ExecError>> {
        Box::pin(async { self.get().await?.describe().await })
    }

    fn adopt(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<FoundTask>, ExecError>> {
        Box::pin(async move { self.get().await?.adopt(node).await })
    }

    fn prepare<'a>(&'a self, run: &'a TaskRun) -> BoxFuture<'a, Result<(), ExecError>> {
        Box::pin(async { self.get().await?.prepare(run).await })
    }

    fn start<'a>(&'a self, run: &'a TaskRun) -> BoxFuture<'a, Result<Started, ExecError>> {
        Box::pin(async { self.get().await?.start(run).await })
    }

    fn wait(&self, task: TaskId) -> BoxFuture<'_, Result<Exit, ExecError>> {
        Box::pin(async move { self.get().await?.wait(task).await })
    }

    fn vanished(&self, task: TaskId) -> BoxFuture<'_, Exit> {
        Box::pin(async move {
            loop {
                match self.get().await {
                    Ok(docker) => return docker.vanished(task).await,
                    Err(_) => tokio::time::sleep(RECONNECT_DELAY).await,
                }
            }
        })
    }

    fn health_changed(&self, task: TaskId, was_failing: bool) -> BoxFuture<'_, executor::Health> {
        Box::pin(async move {
            loop {
                match self.get().await {
                    Ok(docker) => return docker.health_changed(task, was_failing).await,
                    Err(_) => tokio::time::sleep(RECONNECT_DELAY).await,
                }
            }
        })
    }

    fn stop(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        Box::pin(async move { self.get().await?.stop(task).await })
    }

    fn stop_within(
        &self,
        task: TaskId,
        grace: Option<Duration>,
    ) -> BoxFuture<'_, Result<(), ExecError>> {
        Box::pin(async move { self.get().await?.stop_within(task, grace).await })
    }

    fn kill(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        Box::pin(async move { self.get().await?.kill(task).await })
    }

    fn remove(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        Box::pin(async move { self.get().await?.remove(task).await })
    }

    fn remove_keeping_data(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        Box::pin(async move { self.get().await?.remove_keeping_data(task).await })
    }

    fn task_containers(&self) -> BoxFuture<'_, Result<Vec<executor::TaskContainer>, ExecError>> {
        Box::pin(async { self.get().await?.task_containers().await })
    }

    fn logs(
        &self,
        task: TaskId,
        options: LogOptions,
    ) -> BoxFuture<'_, Result<LogStream, ExecError>> {
        Box::pin(async move { self.get().await?.logs(task, options).await })
    }

    fn command(
        &self,
        task: TaskId,
        command: ExecCommand,
    ) -> BoxFuture<'_, Result<RunningCommand, ExecError>> {
        Box::pin(async move { self.get().await?.command(task, command).await })
    }

    fn resolve<'a>(
        &'a self,
        image: &'a str,
        login: &'a PullOptions,
    ) -> BoxFuture<'a, Result<Option<ResolvedImage>, ExecError>> {
        Box::pin(async { self.get().await?.resolve(image, login).await })
    }

    fn is_disk_full(&self) -> bool {
        self.connected.get().is_some_and(Executor::is_disk_full)
    }

    fn expects_space_from_copies(&self) -> bool {
        self.connected.get().is_some_and(Executor::expects_space_from_copies)
    }

    fn tear_down(&self) -> BoxFuture<'_, Result<(), ExecError>> {
        Box::pin(async {
            let absent = match self.get().await {
                Ok(docker) => return docker.tear_down().await,
                Err(absent) => absent,
            };
            // Ports can be closed without the engine.
            let DockerConfig { address, plugin_dir, .. } = &self.config;
            networks::tear_down_kernel(address.is_local().then_some(plugin_dir)).await?;
            Err(absent)
        })
    }

    fn set_image_source(&self, managers: Arc<dyn executor::ImageSource>) {
        self.loader.set_source(managers);
    }

    fn fetch_image<'a>(
        &'a self,
        spec: &'a types::ContainerSpec,
    ) -> BoxFuture<'a, Result<(), ExecError>> {
        Box::pin(async { self.get().await?.fetch_image(spec).await })
    }

    fn export_image<'a>(
        &'a self,
        spec: &'a types::ContainerSpec,
        platform: Option<&'a types::node::Platform>,
        sink: executor::ByteSink,
    ) -> BoxFuture<'a, Result<(), ExecError>> {
        Box::pin(async move { self.get().await?.export_image(spec, platform, sink).await })
    }

    fn volumes(&self) -> Option<&dyn Volumes> {
        Some(self)
    }

    fn engine(&self) -> Option<&dyn EngineAccess> {
        Some(self)
    }
}

impl Volumes for LazyDockerExecutor {
    fn list(&self) -> BoxFuture<'_, Result<Vec<Volume>, ExecError>> {
        Box::pin(async { self.get_volumes().await?.list().await })
    }

    fn unnamed_image_volumes(&self) -> BoxFuture<'_, Result<Vec<String>, ExecError>> {
        Box::pin(async { self.get_volumes().await?.unnamed_image_volumes().await })
    }

    fn changed(&self) -> BoxFuture<'_, ()> {
        match self.connected.get() {
            Some(docker) => docker.engine.changed(),
            None => Box::pin(std::future::pending()),
        }
    }

    fn inspect<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Volume>, ExecError>> {
        Box::pin(async { self.get_volumes().await?.inspect(name).await })
    }

    fn create<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Volume, ExecError>> {
        Box::pin(async { self.get_volumes().await?.create(name).await })
    }

    fn create_with_options<'a>(
        &'a self,
        name: &'a str,
        options: &'a types::Labels,
    ) -> BoxFuture<'a, Result<Volume, ExecError>> {
        Box::pin(async {
            let volumes = self.get_volumes().await?;
            volumes.create_with_options(name, options).await
        })
    }

    fn remove<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), ExecError>> {
        Box::pin(async { self.get_volumes().await?.remove(name).await })
    }

    fn users<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<VolumeUser>, ExecError>> {
        Box::pin(async { self.get_volumes().await?.users(name).await })
    }

    fn pause<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), ExecError>> {
        Box::pin(async { self.get_volumes().await?.pause(container).await })
    }

    fn resume<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), ExecError>> {
        Box::pin(async { self.get_volumes().await?.resume(container).await })
    }
}

impl EngineAccess for LazyDockerExecutor {
    fn request(
        &self,
        task: Option<TaskId>,
        request: EngineRequest,
    ) -> BoxFuture<'_, Result<RunningCommand, ExecError>> {
        Box::pin(async move { self.get().await?.request(task, request).await })
    }

    fn attach(
        &self,
        task: TaskId,
        terminal: Option<executor::TerminalSize>,
    ) -> BoxFuture<'_, Result<RunningCommand, ExecError>> {
        Box::pin(async move { self.get().await?.attach(task, terminal).await })
    }

    fn dial(&self, task: TaskId, port: u16) -> BoxFuture<'_, Result<RunningCommand, ExecError>> {
        Box::pin(async move { self.get().await?.dial(task, port).await })
    }

    fn container_id(&self, task: TaskId) -> Option<String> {
        self.connected.get()?.container_id(task)
    }

    fn has_health_check(&self, task: TaskId) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            match self.connected.get() {
                Some(docker) => docker.has_health_check(task).await,
                None => false,
            }
        })
    }

    fn has_kept_files(&self, task: TaskId) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            match self.connected.get() {
                Some(docker) => docker.has_kept_files(task).await,
                None => false,
            }
        })
    }

    fn description_changed(&self) -> BoxFuture<'_, ()> {
        match self.connected.get() {
            Some(docker) => docker.description_changed(),
            None => Box::pin(std::future::pending()),
        }
    }

    fn free_space<'a>(
        &'a self,
        dir: &'a Path,
        percent: u64,
        kept: &'a [String],
    ) -> BoxFuture<'a, ()> {
        match self.connected.get() {
            Some(docker) => docker.free_space(dir, percent, kept),
            None => Box::pin(std::future::ready(())),
        }
    }

    fn set_attacher(&self, managers: Arc<dyn Attacher>) {
        // A session starts only after `describe` has succeeded, so the engine is connected.
        if let Some(docker) = self.connected.get() {
            docker.set_attacher(managers);
        }
    }

    fn proxy(&self) -> Option<Arc<dyn EngineProxy>> {
        self.connected.get()?.proxy()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn calls_may_be_repeated_until_the_engine_answers() {
        let dir = tempfile::tempdir().unwrap();
        let address = format!("unix://{}", dir.path().join("docker.sock").display());
        let config = DockerConfig { address: address.parse().unwrap(), ..DockerConfig::default() };
        let docker = LazyDockerExecutor::new(config, Arc::default());
        assert!(docker.is_local());
        let error = docker.describe().await.unwrap_err();
        assert!(error.is_temporary(), "{error}");
        let text = error.to_string();
        assert!(text.contains("waiting for Docker") && text.contains(&address), "{text}");
    }
}
