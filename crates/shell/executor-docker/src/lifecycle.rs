//! Creates, starts, watches, stops and removes the containers of tasks.

mod disk_guard;
mod disk_reclaim;
mod early_checks;
mod exit_cause;
mod first_start;
mod health;
mod kept_files;
mod leftovers;
mod one_off;
mod outbound;
mod shared_network;
mod stop;
mod tunnel;
mod vanish;
mod volumes;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use bollard::errors::Error;
use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, ContainerSummary, SystemInfo,
};
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, ListContainersOptionsBuilder, StartContainerOptions,
};
use dataplane::ProcessStage;
use executor::{
    ExecCommand, ExecError, Exit, ExitCause, FoundTask, LABEL_NODE_ID, LABEL_TASK_ID, LogOptions,
    LogStream, RunningCommand, Started, TaskRun,
};
use futures_util::{StreamExt, stream};
use nix::unistd::geteuid;
use run_options::Offer;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use types::container::Mount;
use types::naming::task_name;
use types::task::ContainerStatus;
use types::{NodeId, TaskId};

pub(crate) use self::disk_reclaim::ServiceVersion;
use self::shared_network::joined_container;
use self::volumes::ImageVolumes;
use crate::attach::{self, Proxy};
use crate::engine::{Engine, is_conflict, is_not_found, root_cause};
use crate::image::{self, Images, PullPolicy};
use crate::info::InfoCache;
use crate::inspect::{Phase, task_of};
use crate::limiter::CallLimiter;
use crate::networks::{Networks, remove_nominal_gateway};
use crate::secret_files::FileStore;
use crate::tasks::{Entry, Observed, TaskTable};
use crate::volumes::check::{check_image_volumes, check_mounts};
use crate::volumes::empty::EmptyVolumes;
use crate::volumes::{adopt, copies::Copies, gate::Gate, host_path, seed::Seeder, writers};
use crate::{describe, exec, logs, open_files, spec};

/// The number of concurrent inspections when the agent starts.
const INSPECTIONS_IN_FLIGHT_MAX: usize = 8;

/// The total timeout of the inspections at startup. After it, the state of the remaining containers
/// is taken from the container list.
const INSPECTIONS_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which a wait inspects its container without an event, in case the event stream
/// has failed silently.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The interval at which a wait retries while the engine is unreachable.
const OUTAGE_RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a wait tolerates an unreachable engine. A restart of the engine takes a few seconds,
/// plus the containers' grace periods without `live-restore`.
const ENGINE_OUTAGE_MAX: Duration = Duration::from_secs(30);

/// How long a killed container may take to end. One that hangs in the kernel never does, and
/// Docker 20.10 does not even answer then.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Part of the engine's error message when a container name is in use.
const NAME_TAKEN: &str = "container name";

/// Part of the engine's error message when a volume driver, and not the image, is missing.
const VOLUME_PLUGIN: &str = "volume plugin";

/// Part of the engine's error message when a container cannot start because it is being removed.
const BEING_REMOVED: &str = "marked for removal";

/// Manages the containers of tasks.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    engine: Engine,
    tasks: Arc<TaskTable>,
    pub(crate) images: Images,
    info: InfoCache,
    pull: PullPolicy,
    pub(crate) offer: Offer,
    files: FileStore,
    seeder: Seeder,
    copies: Arc<Copies>,
    limiter: CallLimiter,
    networks: Arc<Networks>,
    /// Whether the engine uses SELinux. Assumed until the first `/info` response.
    has_selinux: AtomicBool,
    /// Whether the engine is rootless, as of the last `/info`.
    is_rootless: AtomicBool,
    /// The engine's CPUs in billionths, as of the last `/info`.
    nano_cpus: AtomicI64,
    last_disk_check: disk_guard::LastCheck,
    disk_suspects: disk_reclaim::Suspects,
    outbound: outbound::Outbound,
}

/// The result of an attempt to create a container.
enum Created {
    Yes,
    ImageMissing(String),
}

impl Lifecycle {
    pub(crate) fn new(
        engine: Engine,
        files_dir: PathBuf,
        pull: PullPolicy,
        offer: Offer,
        networks: Arc<Networks>,
        images: Images,
    ) -> Self {
        Self {
            engine,
            tasks: Arc::default(),
            images,
            info: InfoCache::default(),
            pull,
            offer,
            files: FileStore::new(files_dir),
            seeder: Seeder::default(),
            copies: Arc::default(),
            limiter: CallLimiter::default(),
            networks,
            has_selinux: AtomicBool::new(true),
            is_rootless: AtomicBool::new(false),
            last_disk_check: disk_guard::LastCheck::default(),
            disk_suspects: disk_reclaim::Suspects::default(),
            outbound: outbound::Outbound::default(),
            nano_cpus: AtomicI64::new(0),
        }
    }

    pub(crate) fn tasks(&self) -> Arc<TaskTable> {
        Arc::clone(&self.tasks)
    }

    pub(crate) fn last_info(&self) -> Option<Arc<SystemInfo>> {
        self.info.last()
    }

    /// Returns the engine's `/info`, and updates the settings that are derived from it.
    pub(crate) async fn info(&self) -> Result<SystemInfo, ExecError> {
        let info = Arc::unwrap_or_clone(self.info.get(&self.engine).await?);
        let has_selinux = describe::has_selinux(&info);
        self.has_selinux.store(has_selinux, Ordering::Relaxed);
        self.nano_cpus.store(describe::nano_cpus(&info), Ordering::Relaxed);
        self.is_rootless.store(describe::is_rootless(&info), Ordering::Relaxed);
        self.files.set_offset(describe::id_offset(&info));
        self.images.runs_on(info.architecture.as_deref().unwrap_or_default());
        Ok(info)
    }

    pub(crate) async fn adopt(&self, node: NodeId) -> Result<Vec<FoundTask>, ExecError> {
        let containers = self.list(format!("{LABEL_NODE_ID}={node}")).await?;
        let until = Instant::now() + INSPECTIONS_TIMEOUT;
        let found = stream::iter(containers)
            .map(|container| self.adopt_container(container, until))
            .buffer_unordered(INSPECTIONS_IN_FLIGHT_MAX)
            .collect::<Vec<_>>()
            .await;
        Ok(found.into_iter().flatten().collect())
    }

    /// Adopts a listed container even if it cannot be inspected: one broken container must not hide
    /// the others.
    async fn adopt_container(
        &self,
        container: ContainerSummary,
        until: Instant,
    ) -> Option<FoundTask> {
        let id = container.id.clone()?;
        let Some(task_id) = task_of(&container) else {
            tracing::warn!(container = id, "ignoring a container with an invalid task label");
            return None;
        };
        let phase = match timeout_at(until, self.inspect(&id)).await {
            Ok(Ok(inspect)) => observe(&inspect?, &self.tasks.entry(task_id)),
            Ok(Err(_)) | Err(_) => Phase::listed(&container),
        };
        let entry = self.tasks.entry(task_id);
        entry.set_container(Some(id));
        entry.observed().never_ran = phase == Phase::Created;
        self.guard_if_adopted_copy(&entry, &container);
        Some(FoundTask { task_id, state: phase.found() })
    }

    // === create ===

    pub(crate) async fn prepare(self: &Arc<Self>, run: &TaskRun) -> Result<(), ExecError> {
        let prepare = Box::pin(self.pull_and_create(run));
        Box::pin(self.while_copy_has_room(run, prepare)).await
    }

    async fn pull_and_create(self: &Arc<Self>, run: &TaskRun) -> Result<(), ExecError> {
        let mut expanded = executor::expand(run)?;
        expanded.image = types::image::engine_name(&expanded.image);
        let options = spec::run::allowed(&expanded, &self.offer)?;

        let files = self.files.file_paths(run);
        let has_selinux = self.has_selinux.load(Ordering::Relaxed);
        let mut body = spec::create_body(run, &expanded, &files, self.engine.api(), has_selinux)?;
        spec::run::add(&mut body, run, &options)?;
        spec::add_search_domains(&mut body, run, &crate::dns_search::node_resolv_conf());
        spec::fit_cpus(&mut body, self.nano_cpus.load(Ordering::Relaxed));
        spec::keep_log_driver(&mut body, run, self.info.last().as_deref());
        Box::pin(open_files::raise(&mut body, &self.engine, self.info.last())).await;

        self.check_files(run)?;
        let follow_tag = self.images.follow_tag(&self.engine, &run.task, &mut expanded, self.pull);
        let follows_tag = Box::pin(follow_tag).await;
        let pull_error = if follows_tag {
            body.image = Some(expanded.image.clone());
            None
        } else {
            self.images.refresh(&self.engine, &expanded, self.pull).await
        };

        Box::pin(self.join_owner(run, &mut body)).await?;
        match Box::pin(self.create(run, &expanded.mounts, body.clone())).await? {
            Created::Yes => return Ok(()),
            Created::ImageMissing(engine_words) => tracing::debug!(engine_words, "pulling"),
        }

        // The engine lacks the image, so fetch it and try once more.
        let fetched = self.images.fetch_or_copy(&self.engine, &expanded, pull_error);
        body.image = Some(match Box::pin(fetched).await {
            Ok(image) => image,
            Err(error) => {
                Box::pin(image::local_copy::fall_back(&self.engine, &run.task, error)).await?
            }
        });
        match Box::pin(self.create(run, &expanded.mounts, body)).await? {
            Created::Yes => Ok(()),
            Created::ImageMissing(error) => Err(image::not_here(&expanded.image, &error)),
        }
    }

    /// Writes the task's secrets and configs, or fails if the engine could not read them.
    fn check_files(&self, run: &TaskRun) -> Result<(), ExecError> {
        let is_unreadable = self.is_rootless.load(Ordering::Relaxed) && geteuid().is_root();
        if is_unreadable && !run.files.is_empty() {
            return Err(ExecError::rejected(
                "a rootless engine cannot read the secrets and configs of a swarmd that is root",
            ));
        }
        if run.files.is_empty() || self.engine.address.is_local() {
            return self.files.write(run);
        }
        Err(ExecError::rejected(
            "secrets and configs need an engine on the same machine, reached by its socket",
        ))
    }

    /// Creates the container. Runs to its end even if the caller is dropped, so that a later call
    /// finds either nothing or the whole container.
    async fn create(
        self: &Arc<Self>,
        run: &TaskRun,
        mounts: &[Mount],
        mut body: ContainerCreateBody,
    ) -> Result<Created, ExecError> {
        // This comes first, so that a task that waits for another container creates no volume.
        Box::pin(writers::check(&self.engine, run, mounts)).await?;
        // An image volume that is not bound yet looks empty, and might not be mounted at all.
        let gate = Box::pin(Gate::of_task(&self.engine, &run.task, mounts)).await?;
        gate.wait().await?;

        let image_volumes = match self.add_image_volumes(run, mounts, &mut body).await? {
            ImageVolumes::Unknown(why) => return Ok(Created::ImageMissing(why)),
            known => known,
        };
        let has_image_volumes = matches!(image_volumes, ImageVolumes::Added(_));

        // Check before each attempt, because a volume can be removed during a pull.
        check_mounts(&self.engine, mounts).await?;
        Box::pin(check_image_volumes(&self.engine, &run.task)).await?;
        Box::pin(self.await_replication(&image_volumes)).await?;
        host_path::prepare(&self.engine, mounts, self.files.offset()).await?;

        let _copies_held = self.copies.hold(mounts).await;
        self.fill_volumes(run, mounts, &mut body).await?;
        // Seeding replaces the directory of a volume, which is then bound again.
        gate.wait().await?;
        self.images.unsynced.wait(body.image.as_deref().unwrap_or_default()).await;

        if types::assignment::checks_health_early(&run.task) {
            Box::pin(early_checks::add(&self.engine, &mut body)).await;
        }

        let empty_volumes = Box::pin(EmptyVolumes::of(&self.engine, &body)).await;
        let created = Box::pin(self.create_container(run, body, has_image_volumes)).await?;
        Box::pin(self.record_image_files(run, empty_volumes.names())).await;
        Box::pin(empty_volumes.sync_filled(&self.engine)).await;
        Ok(created)
    }

    /// Asks the engine for the container, whose volumes are ready.
    async fn create_container(
        self: &Arc<Self>,
        run: &TaskRun,
        body: ContainerCreateBody,
        has_image_volumes: bool,
    ) -> Result<Created, ExecError> {
        let this = Arc::clone(self);
        let run = run.clone();
        let name = task_name(&run.task);
        let entry = self.tasks.entry(run.id());
        let guard = entry.lock_operations().await;
        shielded(async move {
            let _one_at_a_time = guard;
            let _networks_held = this.networks.ensure_created(&this.engine, &run).await?;

            let platform = image::asked_platform(run.container()?);
            let options =
                CreateContainerOptionsBuilder::default().name(&name).platform(&platform).build();
            let docker = this.engine.docker();
            let create = docker.create_container(Some(options), body);
            match this.limiter.call(create).await {
                Ok(created) => {
                    if has_image_volumes {
                        this.engine.new_volumes.notify_one();
                    }
                    this.networks.connect(&this.engine, &run, &created.id).await?;
                    entry.set_container(Some(created.id));
                    entry.set_fresh();
                    entry.observed().lacks_image_volumes = !has_image_volumes;
                    entry.observed().never_ran = true;
                    Ok(Created::Yes)
                }
                Err(error) if is_conflict(&error) => {
                    this.handle_conflict(&run, &name, &entry, &error).await
                }
                Err(error)
                    if is_not_found(&error) && !root_cause(&error).contains(VOLUME_PLUGIN) =>
                {
                    Ok(Created::ImageMissing(root_cause(&error)))
                }
                Err(error) => {
                    Err(this.engine.operation_error("cannot create the container", &error))
                }
            }
        })
        .await
    }

    /// Handles a conflict during creation. If the task has a container, an earlier call created it.
    /// The conflict may also have another cause, such as a volume with a different driver.
    async fn handle_conflict(
        &self,
        run: &TaskRun,
        name: &str,
        entry: &Entry,
        conflict: &Error,
    ) -> Result<Created, ExecError> {
        if let Some(container) = self.listed(run.id()).await? {
            if let (Some(id), Phase::Created) = (&container.id, Phase::listed(&container)) {
                self.networks.connect(&self.engine, run, id).await?;
            }
            entry.set_container(container.id);
            return Ok(Created::Yes);
        }
        match self.inspect(name).await? {
            Some(_) => Err(ExecError::rejected(format!(
                "a container that is not this task's has the name {name:?}"
            ))),
            None if root_cause(conflict).contains(NAME_TAKEN) => {
                Err(ExecError::retry(format!("the container {name:?} is being removed")))
            }
            None => Err(self.engine.operation_error("cannot create the container", conflict)),
        }
    }

    // === start ===

    pub(crate) async fn start(self: &Arc<Self>, run: &TaskRun) -> Result<Started, ExecError> {
        self.wait_for_client(run).await?;
        let entry = self.tasks.entry(run.id());
        let never_ran = entry.observed().never_ran;
        let started_now = match self.start_exclusively(run).await {
            // `docker container prune` removes containers that are waiting to start, and so do
            // `check_owner` and `refresh_image_volumes`.
            Err(ExecError::NotFound(_)) if never_ran || entry.observed().never_ran => {
                Box::pin(self.prepare(run)).await?;
                self.start_exclusively(run).await?
            }
            begun => begun?,
        };

        let mut changes = entry.subscribe();
        loop {
            changes.mark_unchanged();
            let phase = self.phase(run.id()).await?.ok_or(ExecError::NotFound(run.id()))?;
            if let Some(container) = container_of(phase.clone()) {
                Box::pin(remove_nominal_gateway(run, container.pid)).await?;
            }

            match phase {
                Phase::Running(started) => {
                    if Box::pin(self.stop_if_never_ready(run, &started.container)).await? {
                        continue;
                    }

                    let pid = started.container.pid;
                    self.record_process(&entry, &started.container);
                    Box::pin(self.networks.connect_sealed(&self.engine, run, pid)).await?;
                    self.networks.set_process(run.id(), Some((pid, ProcessStage::Listening)));
                    Box::pin(self.networks.follow_listeners(run, pid)).await;
                    self.networks.wait_until_routed(run.id()).await;
                    return Ok(started);
                }
                // The container exited right after this start. Without a health check it counts as
                // started, and `wait` reports the exit.
                Phase::Ended { exit, has_check: false } if started_now => {
                    return Ok(Started { container: exit.container, ports: Vec::new() });
                }
                Phase::Ended { exit, .. } => {
                    let exit = first_start::without_health_status(run, exit);
                    let exit = self.with_exit_cause(run.id(), exit).await?;
                    self.mark_terminated(run.id(), &changes);
                    return Err(ExecError::Exited(exit));
                }
                Phase::Starting(_) | Phase::Unhealthy(..) if self.has_lost_owner(&entry).await => {
                    self.stop_member(run.id()).await?;
                }
                Phase::Unhealthy(early, grace) => {
                    let handled = self.handle_failing_start(run, &early.container, grace);
                    if let Some(pause) = Box::pin(handled).await? {
                        let process = (early.container.pid, ProcessStage::Starting);
                        self.networks.set_process(run.id(), Some(process));
                        wait_for_change(&mut changes, pause).await;
                    }
                }
                // Set up the network path before other nodes learn that the task is ready.
                Phase::Starting(early) => {
                    let process = (early.container.pid, ProcessStage::Starting);
                    self.networks.set_process(run.id(), Some(process));
                    let pause = Box::pin(self.handle_pending_check(run, &early.container)).await?;
                    wait_for_change(&mut changes, pause).await;
                }
                Phase::Created => wait_for_change(&mut changes, RECHECK_INTERVAL).await,
            }
        }
    }

    /// Runs [`Self::start_once`] under the task's operation lock, even if the caller is dropped.
    async fn start_exclusively(self: &Arc<Self>, run: &TaskRun) -> Result<bool, ExecError> {
        let (this, run) = (Arc::clone(self), run.clone());
        let entry = self.tasks.entry(run.id());
        let guard = entry.lock_operations().await;
        shielded(async move {
            let _one_at_a_time = guard;
            this.start_once(&run, &entry).await
        })
        .await
    }

    /// Starts the container unless it has ever run, and returns whether it did. The caller must
    /// hold the entry's operation lock.
    async fn start_once(&self, run: &TaskRun, entry: &Entry) -> Result<bool, ExecError> {
        let task = run.id();
        let is_fresh = entry.take_fresh();
        if !is_fresh {
            match self.phase(task).await? {
                None => return Err(ExecError::NotFound(task)),
                Some(Phase::Created) => {}
                Some(_) => return Ok(false),
            }
            // The node may have been restarted with fewer `--allow` permissions.
            spec::run::allowed(run.container()?, &self.offer)?;
            // A reboot empties the tmpfs.
            self.check_files(run)?;
        }

        let mounts = executor::expand(run)?.mounts;
        let cleared = Box::pin(writers::check(&self.engine, run, &mounts)).await?;
        Box::pin(self.refresh_image_volumes(run, entry)).await?;
        Box::pin(self.check_owner(run, entry)).await?;
        self.networks.ready(run).await?;
        let _networks_held = self.networks.ensure_created(&self.engine, run).await?;

        let id = entry.container().ok_or(ExecError::NotFound(task))?;

        // A volume that is not bound yet would be listed as empty, and so as never changed. The
        // listing takes time, in which a volume may be unbound again.
        let gate = || Box::pin(Gate::of_task(&self.engine, &run.task, &mounts));
        if types::assignment::compares_files(&run.task) {
            gate().await?.check()?;
        }
        let baseline = Box::pin(self.take_baseline(run)).await;
        let turn = Box::pin(self.take_turn(run)).await?;
        gate().await?.check()?;

        let docker = self.engine.docker();
        let start = docker.start_container(&id, None::<StartContainerOptions>);
        *entry.observed() = Observed { is_watched: true, baseline, ..Observed::default() };
        self.guard_if_copy(entry, run);
        let started = self.limiter.call(start).await;
        Box::pin(self.end_turn(turn)).await;

        match started {
            Ok(_started_now_or_before) => {
                cleared.mark();
                Ok(true)
            }
            Err(error) if is_not_found(&error) && self.inspect(&id).await?.is_none() => {
                entry.observed().never_ran = true;
                Err(ExecError::NotFound(task))
            }
            // The next start finds the container missing, and creates a new one.
            Err(error) if root_cause(&error).contains(BEING_REMOVED) => {
                entry.observed().never_ran = true;
                Err(self.engine.query_error("cannot start the container", &error))
            }
            Err(error) if self.has_lost_owner(entry).await => {
                Err(self.engine.query_error("cannot start the container", &error))
            }
            Err(error) => Err(self.engine.operation_error("cannot start the container", &error)),
        }
    }

    // === watch ===

    pub(crate) async fn wait(&self, task: TaskId) -> Result<Exit, ExecError> {
        let entry = self.tasks.entry(task);
        let mut changes = entry.subscribe();
        let mut last_seen: Option<ContainerStatus> = None;
        let mut absent_since: Option<Instant> = None;

        let exit = loop {
            changes.mark_unchanged();
            match self.phase(task).await {
                Ok(None) => {
                    let Some(container) = last_seen else {
                        drop(entry);
                        self.tasks.forget_unused(task);
                        return Err(ExecError::NotFound(task));
                    };
                    break lost(container, "its container was removed");
                }
                Ok(Some(Phase::Ended { exit, .. })) => {
                    break self.with_exit_cause(task, exit).await?;
                }
                Ok(Some(Phase::Unhealthy(_, grace))) if !entry.observed().is_kept_unhealthy => {
                    self.stop_unhealthy(task, grace).await?;
                    continue;
                }
                // `wait` is called only for started tasks. If the container has never run, the
                // engine must have lost its record of the start in a power failure.
                Ok(Some(Phase::Created)) => {
                    let container = ContainerStatus {
                        container_id: entry.container().unwrap_or_default(),
                        ..ContainerStatus::default()
                    };
                    break lost(container, "the engine does not know that it ever ran");
                }
                Ok(Some(_)) if self.has_lost_owner(&entry).await => {
                    self.stop_member(task).await?;
                    continue;
                }
                Ok(Some(phase)) => {
                    absent_since = None;
                    entry.observed().is_watched = true;
                    last_seen = container_of(phase).or(last_seen);
                    if let Some(container) = &last_seen {
                        self.record_process(&entry, container);
                    }
                    let pid = last_seen.as_ref().map(|container| container.pid);
                    self.networks.set_process(task, pid.zip(Some(ProcessStage::Listening)));
                }
                Err(error) => {
                    let since = *absent_since.get_or_insert_with(Instant::now);
                    if since.elapsed() > ENGINE_OUTAGE_MAX {
                        return Err(error);
                    }
                }
            }

            let pause =
                if absent_since.is_some() { OUTAGE_RECHECK_INTERVAL } else { RECHECK_INTERVAL };
            wait_for_change(&mut changes, pause).await;
        };

        self.mark_terminated(task, &changes);
        Ok(exit)
    }

    /// Returns the phase of a task's container, found by its cached ID or else by its label. A
    /// container that lost its layer in a power cut is listed, but can never be inspected again.
    async fn phase(&self, task: TaskId) -> Result<Option<Phase>, ExecError> {
        let entry = self.tasks.entry(task);
        if let Some(id) = entry.container() {
            match self.inspect(&id).await {
                Ok(Some(inspect)) => return Ok(Some(observe(&inspect, &entry))),
                // A start may have replaced the container while its logs were being opened.
                Ok(None) if entry.container().as_ref() != Some(&id) => {}
                Ok(None) => entry.set_container(None),
                Err(error) => tracing::debug!(%task, %error, "looking at the list"),
            }
        }

        let Some(container) = self.listed(task).await? else {
            return Ok(None);
        };
        let id = container.id.clone().unwrap_or_default();
        entry.set_container(Some(id.clone()));
        match self.inspect(&id).await {
            Ok(inspect) => Ok(inspect.map(|inspect| observe(&inspect, &entry))),
            Err(error) => match Phase::listed(&container) {
                // The list lacks the health status and some ports.
                Phase::Running(_) => Err(error),
                phase => Ok(Some(phase)),
            },
        }
    }

    /// The id of a task's container, whatever state that is in.
    async fn container(&self, task: TaskId) -> Result<Option<String>, ExecError> {
        match self.tasks.entry(task).container() {
            Some(id) => Ok(Some(id)),
            None => Ok(self.listed(task).await?.and_then(|container| container.id)),
        }
    }

    async fn inspect(&self, id: &str) -> Result<Option<ContainerInspectResponse>, ExecError> {
        match self.engine.docker().inspect_container(id, None).await {
            Ok(inspect) => Ok(Some(inspect)),
            Err(error) if is_not_found(&error) => Ok(None),
            Err(error) => Err(self.engine.query_error("cannot inspect the container", &error)),
        }
    }

    /// Returns the ID and the description of a task's container.
    async fn inspect_task(
        &self,
        task: TaskId,
    ) -> Result<(String, ContainerInspectResponse), ExecError> {
        if let Some(id) = self.container(task).await?
            && let Some(inspect) = self.inspect(&id).await?
        {
            return Ok((id, inspect));
        }
        self.tasks.forget_unused(task);
        Err(ExecError::NotFound(task))
    }

    async fn listed(&self, task: TaskId) -> Result<Option<ContainerSummary>, ExecError> {
        let containers = self.list(format!("{LABEL_TASK_ID}={task}")).await?;
        Ok(containers.into_iter().next())
    }

    async fn list(&self, label: String) -> Result<Vec<ContainerSummary>, ExecError> {
        let filters = HashMap::from([("label".to_owned(), vec![label])]);
        let options = ListContainersOptionsBuilder::default().all(true).filters(&filters).build();
        let list = self.engine.docker().list_containers(Some(options)).await;
        list.map_err(|error| self.engine.query_error("cannot list the containers", &error))
    }

    // === other operations ===

    pub(crate) async fn tear_down(&self) -> Result<(), ExecError> {
        self.files.tear_down();
        attach::disconnect_all(&Proxy::new(&self.engine, &self.networks)).await;
        self.networks.tear_down(&self.engine).await
    }

    pub(crate) async fn logs(
        self: &Arc<Self>,
        task: TaskId,
        mut options: LogOptions,
    ) -> Result<LogStream, ExecError> {
        let phase = self.phase(task).await?;
        let id = self.tasks.entry(task).container();
        let (Some(phase), Some(id)) = (phase, id) else {
            self.forget_after_logs(task);
            return Err(ExecError::NotFound(task));
        };
        let is_early = options.follow && phase == Phase::Created;
        if is_early {
            // The container has no output yet, so follow all of it.
            options.tail = None;
        }
        let this = Arc::clone(self);
        let begun = async move { !is_early || this.wait_for_start(task).await };
        Ok(logs::open(self.engine.clone(), id, options, begun))
    }

    pub(crate) async fn command(
        &self,
        task: TaskId,
        command: ExecCommand,
    ) -> Result<RunningCommand, ExecError> {
        let phase = self.phase(task).await?;
        let id = self.tasks.entry(task).container();
        let Some((phase, id)) = phase.zip(id) else {
            self.tasks.forget_unused(task);
            return Err(ExecError::NotFound(task));
        };
        match phase {
            Phase::Created => return Err(ExecError::rejected("its container has not started")),
            Phase::Ended { exit, .. } => return Err(ExecError::Exited(exit)),
            _ => {}
        }
        exec::run(&self.engine, &id, &command).await
    }

    pub(crate) async fn request(
        &self,
        task: Option<TaskId>,
        request: executor::EngineRequest,
    ) -> Result<RunningCommand, ExecError> {
        let proxy = Proxy::new(&self.engine, &self.networks);
        let Some(task) = task else {
            if let Some(name) = adopt::volume_of(&request) {
                return adopt::run(&self.engine, name, &request.query).await;
            }
            return crate::forward::run(proxy, None, request).await;
        };
        let Some(container) = self.container(task).await? else {
            self.tasks.forget_unused(task);
            return Err(ExecError::NotFound(task));
        };
        crate::forward::run(proxy, Some(container), request).await
    }

    /// Waits until a created container is started; false if it is removed instead.
    async fn wait_for_start(&self, task: TaskId) -> bool {
        let entry = self.tasks.entry(task);
        let mut changes = entry.subscribe();
        loop {
            changes.mark_unchanged();
            let pause = match self.phase(task).await {
                Ok(Some(Phase::Created)) => RECHECK_INTERVAL,
                Ok(Some(_)) => return true,
                Ok(None) => break,
                Err(_) => OUTAGE_RECHECK_INTERVAL,
            };
            wait_for_change(&mut changes, pause).await;
        }
        drop(entry);
        self.forget_after_logs(task);
        false
    }

    /// Drops the entry of a task whose logs were not found, unless the next start needs it to know
    /// that the container may be created again.
    fn forget_after_logs(&self, task: TaskId) {
        let never_ran = self.tasks.entry(task).observed().never_ran;
        if !never_ran {
            self.tasks.forget_unused(task);
        }
    }
}

/// Runs a future to its end even if the caller is dropped.
pub(crate) async fn shielded<T: Send + 'static>(
    future: impl Future<Output = Result<T, ExecError>> + Send + 'static,
) -> Result<T, ExecError> {
    match tokio::spawn(future).await {
        Ok(result) => result,
        Err(error) => Err(ExecError::retry(format!("the executor is shutting down: {error}"))),
    }
}

async fn wait_for_change(changes: &mut watch::Receiver<u64>, pause: Duration) {
    // A timeout counts as a change. The caller's entry keeps the sender alive.
    let _ = tokio::time::timeout(pause, changes.changed()).await;
}

/// Records what an inspection says about a task's container, and returns its phase.
fn observe(inspect: &ContainerInspectResponse, entry: &Entry) -> Phase {
    entry.set_joined(joined_container(inspect));
    entry.observed().is_set_member = crate::inspect::is_set_member(inspect);
    entry.observed().is_kept_unhealthy = crate::inspect::is_kept_unhealthy(inspect);
    Phase::of(inspect)
}

fn container_of(phase: Phase) -> Option<ContainerStatus> {
    match phase {
        Phase::Starting(s) | Phase::Running(s) | Phase::Unhealthy(s, _) => Some(s.container),
        Phase::Created | Phase::Ended { .. } => None,
    }
}

fn lost(container: ContainerStatus, why: &str) -> Exit {
    Exit { code: -1, cause: ExitCause::Lost, detail: why.to_owned(), container, ..Exit::default() }
}
