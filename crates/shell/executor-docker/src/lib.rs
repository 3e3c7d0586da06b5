//! Runs tasks as containers of a Docker Engine, through its HTTP API.
//!
//! The engine holds all state. A task's container is found by its labels, so an agent that lost its
//! database finds its tasks again. `inspect` is the source of truth, and events only trigger
//! inspections.
//!
//! The engine need not be in swarm mode. With `live-restore`, containers keep running while it
//! restarts. Without that option the engine stops them, and their tasks report the exit.
//!
//! The task lifecycle never changes or removes a container that lacks the labels of a task.

mod attach;
mod describe;
mod disk;
mod dns_search;
mod engine;
mod events;
mod exec;
mod flush;
mod forward;
mod gateway_subnet;
mod image;
mod image_gc;
mod image_list;
mod info;
mod inspect;
mod lazy;
mod lifecycle;
mod limiter;
mod local_networks;
mod logins;
mod logs;
mod networks;
mod open_files;
mod plugins;
mod quirks;
mod repeated_lines;
mod sealed;
mod secret_files;
mod spec;
mod stall;
mod standalone;
mod stored_images;
mod tasks;
mod time;
mod volumes;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use dataplane::{LazyPlane, PLUGIN_DIR};
use executor::{
    Attacher, BoxFuture, EngineAccess, EngineProxy, EngineRequest, ExecCommand, ExecError,
    Executor, Exit, FoundTask, LogOptions, LogStream, ResolvedImage, RunningCommand, Started,
    TaskRun, Volumes,
};
use futures_util::FutureExt;
use futures_util::future::{join, try_join};
use run_options::Offer;
use tokio_util::task::AbortOnDropHandle;
use types::container::PullOptions;
use types::node::NodeDescription;
use types::{Capability, NodeId, TaskId};

pub use engine::{ConnectError, unpause};
pub use engine_client::{EngineAddress, LongQuery, query_of};
pub use forward::header_pairs;
pub use image::PullPolicy;
pub use lazy::LazyDockerExecutor;
pub use networks::LABEL_NETWORK_ID;

use crate::attach::Proxy;
use crate::disk::DiskMonitor;
use crate::engine::Engine;
use crate::image::Images;
use crate::image::unsynced::UnsyncedImages;
use crate::image_gc::PulledImages;
use crate::image_list::ImageList;
use crate::lifecycle::Lifecycle;
use crate::networks::Networks;
use crate::plugins::Plugins;
use crate::stall::{SLOW_DESCRIPTION, SLOW_TASK, StallMonitor};

/// The default directory for the secrets and configs of tasks. `/run` is a tmpfs.
const FILES_DIR_DEFAULT: &str = "/run/swarmd/files";

/// The directory that records the pulls in progress, beside the list of pulled images.
const PULLS_DIR: &str = "pulls";

/// The configuration of a [`DockerExecutor`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DockerConfig {
    /// The engine's address.
    pub address: EngineAddress,
    /// When images are pulled.
    pub pull: PullPolicy,
    /// The directory for secrets and configs. It must be on a tmpfs that the engine also sees.
    pub files_dir: PathBuf,
    /// The engine's plugin directory, where it finds the cluster's network driver.
    pub plugin_dir: PathBuf,
    /// A file like Docker's `config.json` with the node's own registry credentials.
    pub registry_config: Option<PathBuf>,
    /// The run options that tasks may use, and the GPUs.
    pub offer: Offer,
    /// The file that lists the images pulled for tasks. Without it, none is ever removed.
    pub pulled_images_file: Option<PathBuf>,
}

impl Default for DockerConfig {
    fn default() -> Self {
        Self {
            address: EngineAddress::default(),
            pull: PullPolicy::default(),
            files_dir: PathBuf::from(FILES_DIR_DEFAULT),
            plugin_dir: PathBuf::from(PLUGIN_DIR),
            registry_config: None,
            offer: Offer::default(),
            pulled_images_file: None,
        }
    }
}

/// An executor that runs tasks on one Docker Engine.
#[derive(Debug)]
pub struct DockerExecutor {
    lifecycle: Arc<Lifecycle>,
    engine: Engine,
    image_list: ImageList,
    plugins: Plugins,
    local_networks: local_networks::Prerequisites,
    networks: Arc<Networks>,
    disk: DiskMonitor,
    stalls: StallMonitor,
    _tasks: [AbortOnDropHandle<()>; 6],
}

impl DockerExecutor {
    /// Connects to the engine, and offers it the node's data plane. Must be called within a tokio
    /// runtime.
    ///
    /// # Errors
    ///
    /// [`ConnectError`] if the engine is unreachable or too old. If it becomes unreachable later,
    /// the executor waits for it.
    pub async fn connect(config: DockerConfig, plane: &LazyPlane) -> Result<Self, ConnectError> {
        let engine = Engine::connect(config.address).await?;
        let networks = Arc::new(Networks::start(&engine, plane, &config.plugin_dir).await);
        let markers = config.pulled_images_file.as_ref().map(|file| file.with_file_name(PULLS_DIR));
        let unsynced = Box::pin(UnsyncedImages::recover(&engine, markers)).await;
        let pulled = Arc::new(PulledImages::open(config.pulled_images_file));
        let lifecycle = Arc::new(Lifecycle::new(
            engine.clone(),
            config.files_dir,
            config.pull,
            config.offer,
            networks.clone(),
            Images::new(pulled.clone(), unsynced),
        ));
        if let Some(file) = config.registry_config {
            lifecycle.images.registry_config.get_or_init(|| file);
        }

        let watch = tokio::spawn(events::follow(engine.clone(), lifecycle.tasks()));
        let revived = tokio::spawn(lifecycle.clone().kill_revived());
        let guard = tokio::spawn(lifecycle.clone().guard_disks());
        let filters = tokio::spawn(lifecycle.clone().refresh_filters());
        let remove_unused = tokio::spawn(networks::remove_unused(networks.clone(), engine.clone()));
        let attached = tokio::spawn(attach::reconcile::run(networks.clone(), engine.clone()));

        Ok(Self {
            disk: DiskMonitor::watch(engine.clone(), lifecycle.clone(), pulled),
            stalls: StallMonitor::start(engine.clone()),
            lifecycle,
            engine,
            image_list: ImageList::default(),
            plugins: Plugins::default(),
            local_networks: local_networks::Prerequisites::default(),
            networks,
            _tasks: [watch, remove_unused, revived, guard, filters, attached]
                .map(AbortOnDropHandle::new),
        })
    }
}

impl Executor for DockerExecutor {
    fn name(&self) -> &'static str {
        "docker"
    }

    fn is_local(&self) -> bool {
        self.engine.address.is_local()
    }

    fn describe(&self) -> BoxFuture<'_, Result<NodeDescription, ExecError>> {
        Box::pin(async move {
            let images = self.image_list.names(&self.engine);
            let lists = join(images, self.plugins.drivers(&self.engine)).map(Ok);
            let answers = Box::pin(try_join(self.lifecycle.info(), lists));
            let (info, (images, drivers)) = self.stalls.watch(SLOW_DESCRIPTION, answers).await?;
            let is_rootless = describe::is_rootless(&info);
            let root = info.docker_root_dir.as_deref();
            self.networks.attachments.hosts.set_engine_dir(root);

            let facts = describe::facts(&info, self.engine.api());
            let mut description = describe::description(info, images, drivers);
            describe::add_unlisted_drivers(&mut description.engine, self.engine.quirks());
            self.lifecycle.offer.describe(facts, &mut description);
            self.networks.describe(&self.engine, &mut description.engine, is_rootless);
            self.disk.describe(&mut description.engine.labels);
            self.stalls.describe(&mut description.engine.labels);

            let controls_machine = self.is_local() && !is_rootless;
            let plugins = &mut description.engine.plugins;
            if controls_machine {
                plugins.extend(self.local_networks.plugins(&self.engine).await);
            }
            plugins.push(Capability::Standalone);
            if controls_machine {
                plugins.push(Capability::SeededVolumes);
                plugins.push(Capability::StoredContent);
                plugins.push(Capability::LocalSnapshots);
                plugins.push(Capability::Undelete);
                plugins.push(Capability::PathReports);
            }
            plugins.push(Capability::StoredImages);
            plugins.push(Capability::HostPaths);
            plugins.push(Capability::HostPortsOnLocalhost);
            plugins.push(Capability::OneOffCommands);
            Ok(description)
        })
    }

    fn adopt(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<FoundTask>, ExecError>> {
        Box::pin(self.lifecycle.adopt(node))
    }

    fn prepare<'a>(&'a self, run: &'a TaskRun) -> BoxFuture<'a, Result<(), ExecError>> {
        if run.task.is_standalone() {
            Box::pin(std::future::ready(Ok(())))
        } else {
            Box::pin(self.stalls.watch(SLOW_TASK, Box::pin(self.lifecycle.prepare(run))))
        }
    }

    fn start<'a>(&'a self, run: &'a TaskRun) -> BoxFuture<'a, Result<Started, ExecError>> {
        if run.task.is_standalone() {
            Box::pin(standalone::wait_until_created(&self.engine, run.id()))
        } else {
            Box::pin(self.stalls.watch(SLOW_TASK, Box::pin(self.lifecycle.start(run))))
        }
    }

    fn wait(&self, task: TaskId) -> BoxFuture<'_, Result<Exit, ExecError>> {
        Box::pin(async move {
            match self.lifecycle.wait(task).await {
                Err(ExecError::NotFound(_)) => {
                    standalone::wait_until_removed(&self.engine, task).await
                }
                ended => ended,
            }
        })
    }

    fn health_changed(&self, task: TaskId, was_failing: bool) -> BoxFuture<'_, executor::Health> {
        Box::pin(self.lifecycle.health_changed(task, was_failing))
    }

    fn vanished(&self, task: TaskId) -> BoxFuture<'_, Exit> {
        Box::pin(self.lifecycle.vanished(task))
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
        Box::pin(self.lifecycle.remove_keeping_data(task))
    }

    fn task_containers(&self) -> BoxFuture<'_, Result<Vec<executor::TaskContainer>, ExecError>> {
        Box::pin(self.lifecycle.task_containers())
    }

    fn logs(
        &self,
        task: TaskId,
        options: LogOptions,
    ) -> BoxFuture<'_, Result<LogStream, ExecError>> {
        Box::pin(self.lifecycle.logs(task, options))
    }

    fn command(
        &self,
        task: TaskId,
        command: ExecCommand,
    ) -> BoxFuture<'_, Result<RunningCommand, ExecError>> {
        Box::pin(self.lifecycle.command(task, command))
    }

    fn resolve<'a>(
        &'a self,
        image: &'a str,
        login: &'a PullOptions,
    ) -> BoxFuture<'a, Result<Option<ResolvedImage>, ExecError>> {
        Box::pin(self.lifecycle.images.resolve(&self.engine, image, login))
    }

    fn is_disk_full(&self) -> bool {
        self.disk.is_full()
    }

    fn expects_space_from_copies(&self) -> bool {
        self.lifecycle.expects_space_from_copies()
    }

    fn tear_down(&self) -> BoxFuture<'_, Result<(), ExecError>> {
        Box::pin(self.lifecycle.tear_down())
    }

    fn set_image_source(&self, managers: Arc<dyn executor::ImageSource>) {
        self.lifecycle.images.loader.set_source(managers);
    }

    fn fetch_image<'a>(
        &'a self,
        spec: &'a types::ContainerSpec,
    ) -> BoxFuture<'a, Result<(), ExecError>> {
        let images = &self.lifecycle.images;
        Box::pin(async { images.fetch_or_copy(&self.engine, spec, None).await.map(drop) })
    }

    fn export_image<'a>(
        &'a self,
        spec: &'a types::ContainerSpec,
        platform: Option<&'a types::node::Platform>,
        sink: executor::ByteSink,
    ) -> BoxFuture<'a, Result<(), ExecError>> {
        Box::pin(self.lifecycle.images.export(&self.engine, spec, platform, sink))
    }

    fn volumes(&self) -> Option<&dyn Volumes> {
        Some(&self.engine)
    }

    fn engine(&self) -> Option<&dyn EngineAccess> {
        Some(self)
    }
}

impl EngineAccess for DockerExecutor {
    fn request(
        &self,
        task: Option<TaskId>,
        request: EngineRequest,
    ) -> BoxFuture<'_, Result<RunningCommand, ExecError>> {
        Box::pin(self.lifecycle.request(task, request))
    }

    fn attach(
        &self,
        task: TaskId,
        terminal: Option<executor::TerminalSize>,
    ) -> BoxFuture<'_, Result<RunningCommand, ExecError>> {
        Box::pin(self.lifecycle.attach(task, terminal))
    }

    fn dial(&self, task: TaskId, port: u16) -> BoxFuture<'_, Result<RunningCommand, ExecError>> {
        Box::pin(self.lifecycle.dial(task, port))
    }

    fn container_id(&self, task: TaskId) -> Option<String> {
        self.lifecycle.tasks().get(task)?.container()
    }

    fn has_health_check(&self, task: TaskId) -> BoxFuture<'_, bool> {
        Box::pin(self.lifecycle.has_health_check(task))
    }

    fn has_kept_files(&self, task: TaskId) -> BoxFuture<'_, bool> {
        Box::pin(self.lifecycle.has_kept_files(task))
    }

    fn description_changed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let tasks = self.lifecycle.tasks();
            tokio::select! {
                () = self.networks.description_changed() => {}
                () = self.stalls.changed() => {}
                // The outage of a stopped engine counts from the first description that fails.
                () = tasks.events_ended.notified() => {}
            }
        })
    }

    fn free_space<'a>(
        &'a self,
        dir: &'a Path,
        percent: u64,
        kept: &'a [String],
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Some(info) = self.lifecycle.last_info()
                && disk::holds_images(&info, dir).await
            {
                let is_short = || disk::lacks_bytes(dir.to_owned(), percent);
                self.lifecycle.images.pulled.collect(&self.engine, kept, is_short).await;
            }
        })
    }

    fn set_attacher(&self, managers: Arc<dyn Attacher>) {
        self.networks.attachments.set_attacher(managers);
    }

    fn proxy(&self) -> Option<Arc<dyn EngineProxy>> {
        Some(Arc::new(Proxy::new(&self.engine, &self.networks)))
    }
}
