//! Starts, wires up and stops a node.
//!
//! [`Node::start`] proceeds in this order:
//!
//! 1. It opens the state directory, and checks the addresses.
//! 2. It obtains the node's credentials by creating, joining, resuming or restoring a cluster.
//! 3. The supervisor starts a manager, if the certificate has that role.
//! 4. It starts the agent, and the background services that use the agent's session.
//!
//! The node then runs for as long as its supervisor does. See `design/architecture.md`.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use agent::{Agent, AgentState, Peer};
use disk_storage::{LocalDb, LocalDbError, OpenOutcome, StateDir};
use futures_util::future::BoxFuture;
use manager::Origin;
use manager::force_new_cluster::ForceOptions;
use pki::files::NodeCredentials;
use seal::KeyProtection;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use transport::{Credentials, Dialer, Leader, LocalListener};
use types::node::{NodeDescription, TlsInfo};
use types::{Capability, ClusterId, EngineLabel, NodeId, NodeRole};

use crate::addresses::Addresses;
use crate::config::{NodeConfig, RestoreOptions, Start};
use crate::connect::{self, MemberConnect};
use crate::error::NodeError;
use crate::handle::{Handle, RunningManager};
use crate::identity::wireguard_port;
use crate::identity::{bootstrap, clock_skew, enroll, expired, files, key_files};
use crate::images::source::ManagerImageSource;
use crate::keep_alive::Handover;
use crate::not_ready::{MOVED_HINT, no_leader, no_session};
use crate::observability::{metrics, usage};
use crate::recovery::restore::{Restored, StateBackup};
use crate::recovery::{locked, repair};
use crate::saved_state::SavedState;
use crate::supervisor::Supervisor;
use crate::volumes::{replication, runner::VolumeRunner};
use crate::{data_path, ingress, previous};

/// How long a new node may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The delay before a node first reports that it is not ready: ten times the usual startup time.
const NOTICE_AFTER: Duration = Duration::from_secs(2);

/// The interval between further reports.
const NOTICE_PERIOD: Duration = Duration::from_secs(10);

/// Describes a node that has become ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ready {
    /// The cluster ID.
    pub cluster_id: ClusterId,
    /// The node ID.
    pub node_id: NodeId,
    /// Its role.
    pub role: NodeRole,
    /// The advertise address.
    pub advertise_addr: String,
    /// The machine's other IPv4 addresses, if the advertise address was detected.
    pub other_addrs: Vec<String>,
    /// The managers' advertised addresses, if this node has just joined and reaches none of them.
    pub unreached_managers: Vec<String>,
    /// A public address of this machine, if it has just created a cluster without encryption.
    pub exposed_addr: Option<std::net::IpAddr>,
    /// Whether this node has just created a cluster that needs WireGuard before another node joins.
    pub lacks_wireguard: bool,
    /// The join token for workers, if this node has just created the cluster.
    pub worker_token: Option<String>,
    /// The unlock key, if this node has just created a cluster with autolock.
    pub unlock_key: Option<seal::Key>,
    /// The summary of the restore, if this node has just restored a backup.
    pub restored: Option<Restored>,
}

/// The current status of a running node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The identity in its certificate.
    pub identity: pki::Identity,
    /// Why it is not ready, or `None` if it is.
    pub waiting_for: Option<String>,
}

/// A running node.
pub struct Node {
    stop: CancellationToken,
    task: JoinHandle<Result<(), NodeError>>,
    state: watch::Receiver<AgentState>,
    facts: watch::Receiver<Option<agent::SessionFacts>>,
    running_manager: watch::Receiver<Option<RunningManager>>,
    store_watch: watch::Receiver<Option<Arc<manager::ReplicatedStore>>>,
    credentials: Arc<Credentials>,
    addresses: Addresses,
    key_store: disk_storage::KeyStore,
    executor: Arc<dyn executor::Executor>,
    plane: Arc<dataplane::LazyPlane>,
    processes: agent::Processes,
    proxy_dir: std::path::PathBuf,
    departure: agent::Departure,
    is_new_cluster: bool,
    /// Whether it creates a cluster that does not encrypt its traffic.
    starts_cleartext: bool,
    /// Whether it does so although it should, because this machine cannot.
    lacks_wireguard: bool,
    resumed: bool,
    /// The manager's address, if this start has joined a cluster.
    joined_at: Option<String>,
    restored: Option<Restored>,
}

/// The result of creating, joining, resuming or restoring a cluster.
struct Startup {
    credentials: NodeCredentials,
    origin: Option<Origin>,
    managers: Vec<Peer>,
    /// The manager's port. It is bound first, so that a conflict leaves nothing to undo.
    port: Option<TcpListener>,
    restored: Option<Restored>,
}

/// Fails if the directory belongs to a cluster. Otherwise deletes any leftover key store.
fn require_no_cluster(dir: &StateDir, action: &'static str) -> Result<(), NodeError> {
    match repair::find_cluster_id(dir)? {
        // An interrupted `init` or `join` may have left its keys.
        None => key_files::discard(dir.key_store()),
        Some(cluster) => {
            Err(NodeError::AlreadyMember { action, dir: dir.root().display().to_string(), cluster })
        }
    }
}

fn peer_at(addr: &str) -> Peer {
    Peer { node: None, addr: addr.to_owned() }
}

/// Creates, joins, resumes or restores a cluster. The configuration is saved before the directory
/// is bound to the cluster. Otherwise a crash in between would lose the managers' addresses.
async fn prepare_startup(
    dir: &StateDir,
    config: &NodeConfig,
    addresses: &Addresses,
    saved: &mut SavedState,
) -> Result<Startup, NodeError> {
    match &config.start {
        Start::Init => init(dir, config, addresses, saved),
        Start::Join { token, addr } => join(dir, config, addresses, saved, token, addr).await,
        // The supervisor saves the configuration later, so that a full disk does not prevent the
        // start.
        &Start::Run { force_new_cluster, allow_second_cluster } => {
            let managers = config.managers.clone();
            let force =
                force_new_cluster.then_some(ForceOptions { managers, allow_second_cluster });
            resume(dir, config, addresses, saved, force).await
        }
        Start::Restore { file, options, kit } => {
            let backup =
                StateBackup::open(file, kit.as_deref(), config.unlock_key.as_ref()).await?;
            restore(dir, config, addresses, saved, &backup, *options).await
        }
    }
}

fn init(
    dir: &StateDir,
    config: &NodeConfig,
    addresses: &Addresses,
    saved: &SavedState,
) -> Result<Startup, NodeError> {
    require_no_cluster(dir, "init")?;
    let port = addresses.bind()?;

    saved.store(dir)?;
    let protection = KeyProtection { unlock_key: config.unlock_key.clone(), version: 0 };
    let key_store = dir.key_store();
    key_store.adopt(&protection).map_err(|error| key_files::failed(key_store, error))?;
    let new_cluster = bootstrap::create_cluster(dir, config.availability)?;

    Ok(Startup {
        credentials: new_cluster.node,
        // The supervisor finds the seed on the disk, as after a crash.
        origin: None,
        managers: vec![peer_at(&addresses.advertise)],
        port: Some(port),
        restored: None,
    })
}

async fn join(
    dir: &StateDir,
    config: &NodeConfig,
    addresses: &Addresses,
    saved: &SavedState,
    token: &str,
    addr: &str,
) -> Result<Startup, NodeError> {
    require_no_cluster(dir, "join")?;
    // Check the port whatever the role, because a worker needs it as soon as it is promoted.
    let port = addresses.bind()?;
    let wish = if config.executor.name() == types::witness::EXECUTOR {
        enroll::Wish::Witness
    } else {
        enroll::Wish::Node(config.availability)
    };
    let can_encrypt = config.plane.can_encrypt();
    if can_encrypt == Some(true) {
        Box::pin(wireguard_port::check(addr, saved.data_path_addr.as_deref())).await?;
    }
    let credentials = enroll::first_as(addr, token, wish, can_encrypt, None).await?;

    // An interrupted `init` may have left a root key, with which a manager that fails to join would
    // create its own cluster.
    bootstrap::finish(dir)?;
    saved.store(dir)?;
    files::store(dir, &credentials)?;
    dir.bind_cluster(&credentials.identity.cluster_id.to_string())?;

    let is_manager = credentials.identity.role == NodeRole::Manager;
    Ok(Startup {
        credentials,
        origin: is_manager.then(|| Origin::Join(vec![addr.to_owned()])),
        managers: vec![peer_at(addr)],
        port: is_manager.then_some(port),
        restored: None,
    })
}

async fn restore(
    dir: &StateDir,
    config: &NodeConfig,
    addresses: &Addresses,
    saved: &mut SavedState,
    backup: &StateBackup,
    options: RestoreOptions,
) -> Result<Startup, NodeError> {
    let port = Some(addresses.bind()?);
    let (credentials, restored) = backup.restore(dir, config, saved, options).await?;
    Ok(Startup {
        credentials,
        origin: Some(Origin::Restored),
        managers: vec![peer_at(&addresses.advertise)],
        port,
        restored: Some(restored),
    })
}

/// Returns the stored credentials, or new ones if those are lost or expired.
async fn load_or_replace_credentials(
    dir: &StateDir,
    config: &NodeConfig,
    saved: &SavedState,
    is_forced: bool,
) -> Result<NodeCredentials, NodeError> {
    let stored = match files::load(dir).and_then(files::StoredFiles::check_ignoring_expiry) {
        Ok(stored) if expired::has_expired(&stored.identity) => stored,
        Ok(stored) => return Ok(stored),
        Err(error) => return repair::reissue_credentials(dir, error).await,
    };

    if is_forced {
        return expired::from_log(dir, stored).await;
    }
    let mut managers = saved.others(stored.identity.node_id);
    managers.extend(saved.detours.values().chain(&config.managers).cloned());
    expired::at_start(dir, stored, managers).await
}

async fn resume(
    dir: &StateDir,
    config: &NodeConfig,
    addresses: &Addresses,
    saved: &SavedState,
    mut force: Option<ForceOptions>,
) -> Result<Startup, NodeError> {
    let credentials = load_or_replace_credentials(dir, config, saved, force.is_some()).await?;
    // This fails if the certificate files were copied from a node of a different cluster.
    dir.bind_cluster(&credentials.identity.cluster_id.to_string())?;

    let node_id = credentials.identity.node_id;
    if credentials.identity.role == NodeRole::Manager && force.is_none() {
        let others = saved.others(node_id);
        let dialer = Dialer::member(Credentials::new(credentials.clone())?);
        tokio::try_join!(
            clock_skew::check_manager(others.clone()),
            Box::pin(previous::check_running_nodes(dir.format()?, &dialer, &others)),
        )?;
    }

    let mut managers: Vec<_> = saved.peers().collect();
    if let Some(known) = managers.iter_mut().find(|peer| peer.node == Some(node_id)) {
        known.addr.clone_from(&addresses.advertise);
    }
    managers.extend(config.given_managers().map(peer_at));
    if managers.is_empty() {
        if credentials.identity.role == NodeRole::Worker {
            return Err(NodeError::NoManager);
        }
        managers.push(peer_at(&addresses.advertise));
    }

    if let Some(force) = &mut force {
        force.managers.extend(saved.others(node_id));
        if credentials.identity.role == NodeRole::Worker {
            tracing::warn!("this node is a worker: --force-new-cluster has no effect");
        }
    }

    let origin = force.map(Origin::ForceNewCluster);
    Ok(Startup { credentials, origin, managers, port: None, restored: None })
}

/// Opens the agent's database. If that fails, most likely on a full disk, the agent runs without
/// it. The database is then deleted, because its stale contents could restart old tasks.
fn open_task_database(dir: &StateDir) -> Result<Option<LocalDb>, NodeError> {
    let path = dir.worker().join("tasks.db");
    let error = match LocalDb::open(&path) {
        Ok((db, outcome)) => {
            if let OpenOutcome::Replaced { .. } = &outcome {
                tracing::error!(
                    ?outcome,
                    "the task database was damaged; it is rebuilt from the managers"
                );
            }
            return Ok(Some(db));
        }
        Err(error @ LocalDbError::Locked { .. }) => {
            return Err(NodeError::Agent(error.to_string()));
        }
        Err(error) => error,
    };

    tracing::error!(%error, "the node's tasks are kept in no database until it is started again");
    let removed =
        std::fs::remove_dir_all(&path).and_then(|()| disk_storage::sync_dir(&dir.worker()));
    if let Err(error) = removed
        && path.exists()
    {
        tracing::error!(%error, "what the task database holds is out of date and stays");
    }
    Ok(None)
}

/// Opens the state directory, and loads the saved state if the start mode uses it.
fn open_state_dir(config: &NodeConfig) -> Result<(StateDir, SavedState), NodeError> {
    if !matches!(config.start, Start::Run { .. }) {
        let dir = StateDir::open(&config.state_dir)?;
        let saved = match config.start {
            Start::Restore { options, .. } if !options.drill => SavedState::load(&dir)?,
            _ => SavedState::default(),
        };
        return Ok((dir, saved));
    }

    files::must_exist(&config.state_dir)?;
    let dir = StateDir::open(&config.state_dir)?;
    locked::unlock(&dir, config.unlock_key.as_ref())?;
    let saved = repair::load_saved_state(&dir)?;
    Ok((dir, saved))
}

/// Whether a cluster that this node creates encrypts its traffic at once.
fn encrypts_from_start(config: &NodeConfig) -> bool {
    config.data_path.encrypt.or_else(|| config.plane.can_encrypt()).unwrap_or(false)
}

fn lacks_wireguard(config: &NodeConfig) -> bool {
    matches!(config.start, Start::Init)
        && config.data_path.encrypt.is_none()
        && config.plane.can_encrypt() == Some(false)
}

/// Merges this start's configuration into the saved state.
fn merge_config(saved: &mut SavedState, config: &NodeConfig, addresses: &Addresses) {
    if let Some(addr) = config.given_managers().find(|addr| *addr != addresses.advertise) {
        saved.joined_through = addr.to_owned();
    }
    if config.address_pool.is_some() {
        saved.address_pool.clone_from(&config.address_pool);
    }
    if matches!(config.start, Start::Init) {
        saved.data_path_port = config.data_path.port;
        saved.encrypts_traffic = encrypts_from_start(config);
        saved.wants_encryption = config.data_path.encrypt != Some(false);
    }
    saved.runner.clone_from(&config.runner);
    addresses.save_to(saved);
}

/// Clears the join token, which is a secret and is not needed once the node has its certificate.
fn forget_token(start: &mut Start) {
    if let Start::Join { token, .. } = start {
        *token = String::new();
    }
}

/// Adds what the executor cannot know to the node's description.
fn description_amender(
    config: &Arc<NodeConfig>,
    data_path: Option<String>,
    addresses: Addresses,
    stored_tls: watch::Receiver<Option<TlsInfo>>,
    routed_tasks: Arc<ingress::Tasks>,
) -> Arc<dyn Fn(&mut NodeDescription) + Send + Sync> {
    let config = config.clone();
    let state_disk = crate::state_disk::StateDisk::default();
    let advertised = addresses.advertised_label();
    let machine =
        config.executor.is_local().then(|| crate::machine_health::MachineHealth::new(&config));
    Arc::new(move |description| {
        if let Some(hostname) = &config.hostname {
            description.hostname.clone_from(hostname);
        }

        let labels = &mut description.engine.labels;
        labels.extend(config.labels.iter().map(|(key, value)| (key.clone(), value.clone())));
        state_disk.describe(&config.state_dir, labels);
        routed_tasks.unreached.describe(labels);
        routed_tasks.visitors.describe(labels);
        if let Some(ips) = &advertised {
            EngineLabel::AdvertisedAddresses.set(labels, ips);
        }
        if let Some(machine) = &machine {
            machine.describe(labels);
        }
        if config.plane.get().is_some()
            && let Some(mtu) = data_path::link_mtu(data_path.as_deref(), &addresses)
        {
            EngineLabel::LinkMtu.set(labels, mtu.to_string());
        }

        if config.executor.is_local() {
            description.engine.plugins.push(Capability::Routes);
            description.engine.plugins.push(types::previous::extended_routes());
        }
        if config.plane.get().is_some() {
            description.engine.plugins.push(Capability::TunneledHop);
        }
        description.engine.plugins.push(Capability::StackCopies);
        description.tls_info = stored_tls.borrow().clone();
    })
}

/// Starts the agent. On failure, stops everything that the supervisor has started.
async fn start_agent(
    config: agent::Config,
    routed_tasks: &Arc<ingress::Tasks>,
    supervisor: &mut Supervisor,
) -> Result<Agent, NodeError> {
    let error = match Agent::start_with(config, Some(routed_tasks.clone())) {
        Ok(agent) => return Ok(agent),
        Err(error) => error.to_string(),
    };

    supervisor.stop_manager().await;
    supervisor.stop_control().await;
    Err(NodeError::Agent(error))
}

fn serve_metrics(
    listener: Option<tokio::net::TcpListener>,
    supervisor: &Supervisor,
    traffic: Arc<ingress::Traffic>,
) -> impl Future<Output = !> + use<> {
    let identity = supervisor.credentials.identity();
    let subject = metrics::Subject { cluster: identity.cluster_id, node: identity.node_id };
    metrics::serve(
        listener,
        subject,
        supervisor.store_watch(),
        supervisor.running_manager(),
        traffic,
    )
}

/// The parts of a node whose supervisor and agent have started.
struct Parts {
    supervisor: Supervisor,
    agent: Agent,
    connect: Arc<MemberConnect>,
    routed_tasks: Arc<ingress::Tasks>,
    metrics_listener: Option<tokio::net::TcpListener>,
}

impl Parts {
    /// Spawns the supervisor, and the services that run for as long as it does.
    fn spawn(self, stop: &CancellationToken) -> JoinHandle<Result<(), NodeError>> {
        let Self { supervisor, agent, connect, routed_tasks, metrics_listener } = self;
        let config = supervisor.config.clone();
        let identity = supervisor.credentials.identity();
        let listen = supervisor.addresses.listen;
        let data_path_addr = supervisor.saved.data_path_addr.clone();

        let metrics = serve_metrics(metrics_listener, &supervisor, routed_tasks.traffic.clone());
        let builds = Box::pin(crate::builds::run(
            supervisor.dir.root().join("builds"),
            identity.node_id,
            agent.channel(),
            crate::volumes::runner::dial(&agent, connect.clone()),
        ));
        let volume_runner = VolumeRunner::start(&config, &supervisor.dir, &agent, connect, stop);
        let ingress = Box::pin(ingress::run(
            routed_tasks,
            listen,
            config.plane.clone(),
            agent.channel(),
            agent.amendment_changed(),
        ));
        let reboots = Box::pin(crate::reboot::run(config.reboot.clone(), agent.channel()));
        let usage = usage::run(config.clone(), agent.processes(), agent.channel());
        let data_path = data_path::report(config.plane.clone(), data_path_addr, agent.channel());
        let replication = replication::run(&config, identity.cluster_id, identity.node_id, &agent);

        // When the supervisor returns, the services stop in the order in which they are added here.
        let with_usage = Box::pin(with_background(supervisor.run(agent, stop.clone()), usage));
        let with_builds = Box::pin(with_background(with_usage, builds));
        let with_volumes =
            volume_runner.during(Box::pin(with_background(with_builds, replication)));
        let with_data_path = with_background(with_volumes, Box::pin(data_path));
        let with_reboots = with_background(Box::pin(with_data_path), reboots);
        let with_ingress = with_background(with_reboots, ingress);
        tokio::spawn(with_background(with_ingress, metrics))
    }
}

impl Node {
    /// Starts a node. Use [`Node::ready`] to wait until it is ready.
    ///
    /// # Errors
    /// If the configuration or the state directory is unusable, or joining the cluster fails.
    pub fn start(config: NodeConfig) -> BoxFuture<'static, Result<Self, NodeError>> {
        // An `async fn` would be compiled again in each program that calls it.
        Box::pin(Self::open_and_start(config))
    }

    async fn open_and_start(mut config: NodeConfig) -> Result<Self, NodeError> {
        let (dir, mut saved) = open_state_dir(&config)?;
        let addresses = Addresses::resolve(&config, &saved)?;
        let metrics_listener = metrics::bind(config.metrics_addr).await?;
        // Fail early if the control socket is unavailable.
        drop(LocalListener::bind(&config.control_socket).await?);
        data_path::resolve(&config, &addresses, &mut saved)?;
        merge_config(&mut saved, &config, &addresses);
        let data_path = saved.data_path_addr.clone();

        // Boxed to keep this future small.
        let startup = Box::pin(prepare_startup(&dir, &config, &addresses, &mut saved)).await?;
        let credentials = Credentials::new(startup.credentials)?;
        saved.node_id = credentials.identity().node_id.to_string();
        forget_token(&mut config.start);
        let config = Arc::new(config);

        let machine = connect::machine(dir.root());
        let connect = Arc::new(MemberConnect::new(credentials.clone(), addresses.listen, machine));
        let database = open_task_database(&dir)?;
        let key_store = dir.key_store().clone();
        let worker_dir = dir.worker();

        let mut supervisor =
            Supervisor::new(dir, config.clone(), credentials.clone(), addresses.clone(), saved);
        Box::pin(supervisor.begin(startup.origin, startup.port)).await?;

        let identity = credentials.identity();
        let routed_tasks = ingress::Tasks::new(&worker_dir, &*config.executor);
        let agent_config = agent::Config {
            node: identity.node_id,
            executor: config.executor.clone(),
            database,
            connect: connect.clone(),
            managers: startup.managers,
            amend: description_amender(
                &config,
                data_path,
                addresses.clone(),
                supervisor.stored_tls(),
                routed_tasks.clone(),
            ),
            examiner: Some(Arc::new(supervisor.doctor())),
            networks: Some(Arc::new(data_path::PlaneSink(config.plane.clone()))),
        };
        let agent = start_agent(agent_config, &routed_tasks, &mut supervisor).await?;
        let images = ManagerImageSource::new(identity.node_id, connect.clone(), agent.facts());
        config.executor.set_image_source(images);

        let stop = CancellationToken::new();
        Ok(Self {
            state: agent.state(),
            facts: agent.facts(),
            processes: agent.processes(),
            departure: agent.departure(),
            running_manager: supervisor.running_manager(),
            store_watch: supervisor.store_watch(),
            task: Parts { supervisor, agent, connect, routed_tasks, metrics_listener }.spawn(&stop),
            stop,
            credentials,
            addresses,
            key_store,
            executor: config.executor.clone(),
            plane: config.plane.clone(),
            proxy_dir: ingress::dir(&worker_dir),
            is_new_cluster: matches!(config.start, Start::Init),
            starts_cleartext: matches!(config.start, Start::Init) && !encrypts_from_start(&config),
            lacks_wireguard: lacks_wireguard(&config),
            resumed: matches!(config.start, Start::Run { .. }),
            joined_at: config.join_addr().map(str::to_owned),
            restored: startup.restored,
        })
    }

    /// Waits until the agent has a session and, on a manager, until it votes and knows a leader.
    /// Meanwhile, it reports what it is waiting for in the log and through the callback.
    ///
    /// A resumed node waits indefinitely, because the others may be down while its tasks keep
    /// running. A new manager waits for as long as its log makes progress.
    ///
    /// # Errors
    /// If a new node times out, or the node exits first.
    pub async fn ready(&mut self, mut on_waiting: impl FnMut(&Status)) -> Result<Ready, NodeError> {
        let until_ready =
            until_ready(self.running_manager.clone(), self.state.clone(), self.credentials.clone());
        tokio::pin!(until_ready);
        let mut timer = ReadyTimer::new();

        loop {
            tokio::select! {
                () = &mut until_ready => break,
                () = tokio::time::sleep_until(timer.next) => {
                    let Some(waiting_for) = self.waiting_for() else { break };
                    timer.tick(self.running_manager.borrow().as_ref());
                    if timer.is_expired() && !self.resumed {
                        let secs = READY_TIMEOUT.as_secs();
                        return Err(NodeError::NotReady { secs, waiting_for });
                    }
                    tracing::warn!(waiting_for, "not ready yet");
                    on_waiting(&self.status());
                }
                ended = &mut self.task => {
                    supervisor_result(ended)?;
                    return Err(NodeError::ManagerFailed("it ended before it was ready".into()));
                }
            }
        }

        let facts = self.facts.clone();
        let unreached_managers = match &self.joined_at {
            Some(addr) => Box::pin(connect::unreached(&self.credentials, addr, facts)).await,
            None => Vec::new(),
        };

        let identity = self.credentials.identity();
        let has_open_networks = self.starts_cleartext && self.plane.get().is_some();
        Ok(Ready {
            cluster_id: identity.cluster_id,
            node_id: identity.node_id,
            role: identity.role,
            advertise_addr: self.addresses.advertise.clone(),
            other_addrs: data_path::alternatives(&self.addresses),
            unreached_managers,
            exposed_addr: if has_open_networks { data_path::public_address() } else { None },
            lacks_wireguard: self.lacks_wireguard,
            worker_token: self.worker_token(),
            unlock_key: if self.is_new_cluster { self.key_store.unlock_key() } else { None },
            restored: self.restored.clone(),
        })
    }

    fn worker_token(&self) -> Option<String> {
        if !self.is_new_cluster {
            return None;
        }

        let store = self.store_watch.borrow().clone()?;
        let state = store.state();
        Some(state.cluster()?.root_ca.join_tokens.worker.clone())
    }

    /// Returns the current status.
    pub fn status(&self) -> Status {
        Status {
            identity: pki::Identity::clone(&self.credentials.identity()),
            waiting_for: self.waiting_for(),
        }
    }

    /// Returns why the node is not ready.
    fn waiting_for(&self) -> Option<String> {
        if expired::has_expired(&self.credentials.identity()) {
            return Some(format!(
                "this node's certificate has expired, and no leader has given it another yet; \
                 {MOVED_HINT}"
            ));
        }

        let running_manager = self.running_manager.borrow().clone();
        if let Some(RunningManager { leader, voter_progress, other_root, .. }) = &running_manager {
            if let Some(why) = voter_progress.waits_for(&self.addresses.advertise) {
                return Some(why);
            }
            if *leader.borrow() == Leader::Unknown {
                let has_autolock = self.key_store.unlock_key().is_some();
                return Some(no_leader(other_root.borrow().as_deref(), has_autolock));
            }
        }

        let is_manager = self.credentials.identity().role == NodeRole::Manager;
        Some(match &*self.state.borrow() {
            AgentState::WaitingForExecutor { reason: Some(reason) } => reason.clone(),
            AgentState::Connecting { last: Some(why) } => no_session(why),
            AgentState::Connected { .. } if is_manager == running_manager.is_some() => return None,
            AgentState::Connected { .. } => {
                "the node does not have the role yet that the cluster gave it".to_owned()
            }
            _ => "the agent has no session with a manager".to_owned(),
        })
    }

    /// Watches the local manager's store, which is `None` while no manager runs.
    pub fn store_watch(&self) -> watch::Receiver<Option<Arc<manager::ReplicatedStore>>> {
        self.store_watch.clone()
    }

    /// Returns the state directory's keys, with which this process can restart the node.
    pub fn key_store(&self) -> &disk_storage::KeyStore {
        &self.key_store
    }

    /// Returns a handle for other servers in this process.
    pub fn handle(&self) -> Handle {
        Handle {
            credentials: self.credentials.clone(),
            advertise_addr: self.addresses.advertise.clone(),
            facts: self.facts.clone(),
            running_manager: self.running_manager.clone(),
            executor: Arc::downgrade(&self.executor),
            plane: Arc::downgrade(&self.plane),
            proxy_dir: self.proxy_dir.clone(),
        }
    }

    /// Returns the state for a keep-alive process.
    ///
    /// # Errors
    /// If no keep-alive process is needed.
    pub async fn handover(&self) -> Result<Handover, crate::KeepAliveNotNeeded> {
        let executor = self.executor.as_ref();
        let managers = self.handle().managers();
        let tasks = self.processes.list().await;
        Handover::of(&self.credentials, executor, &self.plane, managers, &tasks)
    }

    /// Asks the managers to mark this node as down before its machine shuts down, which takes its
    /// tasks out of load balancing. Retries until a leader confirms it.
    ///
    /// # Errors
    /// If no manager is known, or the tasks should restart here with their data.
    pub async fn announce_shutdown(&self) -> Result<(), crate::AnnounceError> {
        let node_id = self.credentials.identity().node_id;
        let tasks = self.processes.list().await;
        let managers = self.handle().managers();
        crate::departure::announce_shutdown(&self.departure, node_id, &managers, &tasks).await
    }

    /// Waits until the node exits on its own.
    ///
    /// # Errors
    /// Returns the error that stopped the node.
    pub async fn ended(&mut self) -> Result<(), NodeError> {
        supervisor_result((&mut self.task).await)
    }

    /// Stops the node; its tasks keep running.
    ///
    /// # Errors
    /// If the node had already failed.
    pub async fn stop(self) -> Result<(), NodeError> {
        self.stop.cancel();
        supervisor_result(self.task.await)
    }
}

/// Runs `server`, which may be any endless background loop, until `work` completes. It has its own
/// task, so it continues even while `work` blocks on a hung disk. Its resources, such as a port,
/// are released when this returns.
async fn with_background<T>(
    work: impl Future<Output = T>,
    server: impl Future<Output = !> + Send + 'static,
) -> T {
    let server = AbortOnDropHandle::new(tokio::spawn(server));
    let ended = work.await;
    server.abort();
    let _cancelled = server.await;
    ended
}

/// Completes when the node is ready in its current role, which may change meanwhile. Never
/// completes if the node exits first.
async fn until_ready(
    mut running_manager: watch::Receiver<Option<RunningManager>>,
    state: watch::Receiver<AgentState>,
    credentials: Arc<Credentials>,
) {
    let mut renewed = credentials.changes();
    loop {
        renewed.mark_unchanged();
        let manager = running_manager.borrow_and_update().clone();
        let matches_role = manager.is_some() == (credentials.identity().role == NodeRole::Manager);

        let changed = tokio::select! {
            () = components_ready(manager, state.clone()), if matches_role => return,
            changed = running_manager.changed() => changed,
            changed = renewed.changed() => changed,
        };
        if changed.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Completes when the agent and the manager, if any, are ready.
async fn components_ready(manager: Option<RunningManager>, mut state: watch::Receiver<AgentState>) {
    let mut knows_leader = true;
    if let Some(RunningManager { mut leader, mut voter_progress, .. }) = manager {
        voter_progress.wait_until_voter().await;
        // `wait_for` returns a lock guard, which must not be held across the next await.
        knows_leader = leader.wait_for(|leader| *leader != Leader::Unknown).await.is_ok();
    }

    let is_connected = |state: &AgentState| matches!(state, AgentState::Connected { .. });
    let has_session = state.wait_for(is_connected).await.is_ok();
    // A wait fails only if its component has stopped, which must not count as ready.
    if !knows_leader || !has_session {
        std::future::pending::<()>().await;
    }
}

/// The readiness deadline, and the time of the next progress report.
struct ReadyTimer {
    next: Instant,
    deadline: Instant,
    applied: u64,
}

impl ReadyTimer {
    fn new() -> Self {
        let now = Instant::now();
        Self { next: now + NOTICE_AFTER, deadline: now + READY_TIMEOUT, applied: 0 }
    }

    /// Schedules the next report, and extends the deadline if the log has made progress.
    fn tick(&mut self, manager: Option<&RunningManager>) {
        self.next = Instant::now() + NOTICE_PERIOD;
        let applied = manager.map_or(0, |manager| manager.voter_progress.applied());
        if applied > self.applied {
            self.applied = applied;
            self.deadline = self.deadline.max(Instant::now() + READY_TIMEOUT);
        }
    }

    fn is_expired(&self) -> bool {
        Instant::now() >= self.deadline
    }
}

fn supervisor_result(
    ended: Result<Result<(), NodeError>, tokio::task::JoinError>,
) -> Result<(), NodeError> {
    ended.unwrap_or_else(|error| {
        Err(NodeError::ManagerFailed(format!("its supervisor failed: {error}")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_starts_without_a_database_that_cannot_be_opened_and_has_a_fresh_one_the_next_time() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = StateDir::open(temporary.path()).unwrap();
        // A directory in place of the file makes opening fail, as a full disk would.
        let path = dir.worker().join("tasks.db");
        std::fs::create_dir_all(path.join("db")).unwrap();
        assert!(open_task_database(&dir).unwrap().is_none());
        assert!(!path.exists());
        assert!(open_task_database(&dir).unwrap().is_some());
    }
}
