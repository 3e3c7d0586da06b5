//! Starts, wires up and stops a manager.
//!
//! [`Manager::start`] obtains a raft ID, by joining the other managers if necessary. It starts the
//! raft node, whose state machine feeds the replicated store, and builds the gRPC services on that
//! store. [`Leader`] then waits for this manager to be elected. The manager opens no port itself:
//! the node serves [`Manager::routes`]. See `design/architecture.md`.

use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use authority::Authority;
use cluster_state::State;
use consensus::{Member, Membership, RaftId, Removal};
use overlay::Registry;
use raft_node::net::{Addresses, Dial, DialError, GrpcPeers, Identity, RaftService};
use raft_node::{Config, Failure, Handle, RaftNode, Status, Stopped, Storage};
use raft_store::ReplicatedStore;
use raft_store::entropy::SystemEntropy;
use raft_store::quorum::Quorum;
use raft_store::raft::Raft;
use raft_store::state_machine::StoreStateMachine;
use raft_store::{former_managers, health, peer_status, raft};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use transport::{Caller, Dialer, Leader as LeaderAt, Routes};
use types::Entropy;
use wire::api;

use crate::config::{ManagerConfig, Origin, StartError};
use crate::feature_level;
use crate::force_new_cluster;
use crate::history::History;
use crate::history::storage::Storage as HistoryStorage;
use crate::ingress::service::IngressApi;
use crate::leader::Leader;
use crate::log_retention::sync_retention;
use crate::only_manager;
use crate::seed::Seed;
use crate::services::alerts::Alerts;
use crate::services::builds::BuildBroker;
use crate::services::ca::{CaApi, StoreHost};
use crate::services::cluster_api::ClusterApi;
use crate::services::control_api::ControlApi;
use crate::services::copies::CopiesApi;
use crate::services::dispatch::DispatchApi;
use crate::services::events::EventsApi;
use crate::services::exec::ExecBroker;
use crate::services::git_sources::GitSourcesApi;
use crate::services::images::ImageStore;
use crate::services::logs::LogBroker;
use crate::services::membership::MembershipApi;
use crate::services::networks::{self, NetworksApi};
use crate::services::node_loss::NodeLossApi;
use crate::services::observations::Observations;
use crate::services::overview::OverviewApi;
use crate::services::reboots::RebootsApi;
use crate::services::releases::ReleasesApi;
use crate::services::scaling::Scaling;
use crate::services::usage::{UsageApi, UsageTable};
use crate::services::users::UsersApi;
use crate::services::variables::VariablesApi;
use crate::services::view::{View, track_access_changes, track_leader};
use crate::services::watch::WatchApi;
use crate::volumes::backup::BackupsApi;
use crate::volumes::claims::VolumesApi;
use crate::volumes::replication::ReplicationApi;
use crate::voter_progress::VoterProgress;

/// The largest request, as in SwarmKit. Clients have the same limit for responses.
const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// The largest request to the CA, which accepts anonymous calls. A certificate request is about 1
/// KiB, and a request's announced size is allocated up front.
const CERTIFICATE_BYTES_MAX: usize = 64 << 10;

/// Largest message between managers, and from agents that report many tasks at once.
const BULK_BYTES_MAX: usize = 64 << 20;

/// The largest message to an agent, which holds all of its assignments. Agents have the same limit.
const ASSIGNMENTS_BYTES_MAX: usize = 2 << 30;

/// The timeout for joining the raft group. A join waits for a leader, for any other membership
/// change, and for a quorum.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

/// A running manager.
pub struct Manager {
    handle: Handle,
    store: Arc<ReplicatedStore>,
    quorum: Arc<dyn Quorum>,
    view: Arc<View>,
    leader: watch::Receiver<LeaderAt>,
    services: Services,
    history: History,
    stop: CancellationToken,
    tasks: Vec<JoinHandle<()>>,
}

#[derive(Clone)]
struct Services {
    alerts: Alerts,
    builds: BuildBroker,
    ca: CaApi,
    control: ControlApi,
    cluster: ClusterApi,
    dispatch: DispatchApi,
    logs: LogBroker,
    membership: MembershipApi,
    events: EventsApi,
    exec: ExecBroker,
    images: ImageStore,
    networks: NetworksApi,
    raft: RaftService,
    usage: UsageTable,
    watch: WatchApi,
    scaling: Arc<Scaling>,
}

impl Services {
    fn new(
        config: &ManagerConfig,
        store: &Arc<ReplicatedStore>,
        quorum: &Arc<dyn Quorum>,
        registry: watch::Receiver<Registry>,
        raft: RaftService,
    ) -> Self {
        let own = config.node_id;
        let forks = force_new_cluster::load_forks(&config.raft_dir);

        let mut control = ControlApi::new(store.clone(), quorum.clone());
        control.credentials = Some(config.credentials.clone());
        let dir = config.image_dir.clone();
        let dialer = Dialer::member(config.credentials.clone());
        let images = ImageStore::new(dir, store.clone(), quorum.clone(), dialer, own);
        control.images = Some(images.peers.clone());

        let authority =
            Authority::new(Arc::new(StoreHost(store.clone())), config.credentials.clone());
        let root_pem = config.root_pem.clone().into();
        let scaling = Arc::<Scaling>::default();
        let dispatch = dispatch_api(&config.origin);
        let clocks = dispatch.node_clocks.clone();
        let observed = Arc::new(Observations::new(store.clone(), scaling.clone(), clocks, own));

        Self {
            alerts: Alerts::new(store.clone(), quorum.clone(), observed.clone(), own),
            ca: CaApi::new(authority, root_pem, control.clone(), config.key_store.clone(), own),
            networks: NetworksApi::new(registry, store.clone(), control.clone()),
            cluster: ClusterApi::new(store.clone(), quorum.clone(), control.clone(), observed, own),
            builds: BuildBroker::new(store.clone()),
            exec: ExecBroker::new(store.clone(), control.clone()),
            control,
            dispatch,
            logs: LogBroker::new(store.clone()),
            raft: raft.with_forks(forks.clone()),
            membership: MembershipApi::new(store.clone(), quorum.clone(), forks),
            events: EventsApi::new(store.clone()),
            images,
            usage: UsageTable::default(),
            watch: WatchApi::new(store.clone()),
            scaling,
        }
    }

    /// Creates the service of kept logs, which builds on several others.
    fn history(
        &self,
        config: &ManagerConfig,
        store: &Arc<ReplicatedStore>,
        quorum: &Arc<dyn Quorum>,
        raft: &Handle,
    ) -> History {
        let storage = Arc::new(HistoryStorage::new(config.key_store.clone()));
        self.alerts.observations().watch_history(storage.clone());
        History {
            store: store.clone(),
            quorum: quorum.clone(),
            storage,
            control: self.control.clone(),
            alerts: self.alerts.clone(),
            events: self.events.clone(),
            broker: self.logs.clone(),
            dialer: Dialer::member(config.credentials.clone()),
            raft_status: raft.status(),
            local_node: config.node_id,
        }
    }
}

/// The running raft node, and what the leader watches of it.
struct ReplicatedLog {
    handle: Handle,
    membership: watch::Receiver<Arc<Membership>>,
    /// The new addresses of members that have moved.
    moved: watch::Receiver<Addresses>,
}

/// Returns the ID of the calling node, as set by the authorization layer.
fn calling_node(call: &tonic::Extensions) -> Option<String> {
    let caller = call.get::<Caller>()?;
    Some(caller.node_id().ok()?.to_string())
}

/// Lets the raft transport connect to other managers with this node's certificate.
struct MemberDial(Dialer);

impl Dial for MemberDial {
    fn dial(&self, addr: &str) -> Pin<Box<dyn Future<Output = Result<Channel, DialError>> + Send>> {
        let dialer = self.0.clone();
        let addr = addr.to_owned();
        Box::pin(async move { dialer.connect(&addr).await.map_err(Into::into) })
    }
}

/// Returns the saved raft ID, if any.
fn saved_raft_id(config: &ManagerConfig) -> Result<Option<RaftId>, StartError> {
    let path = config.raft_dir.join("member");
    let damaged = || StartError::MemberFile { path: path.display().to_string() };
    let read = disk_storage::read_small_file(&path).map_err(raft_node::StartError::from)?;
    let Some(bytes) = read else { return Ok(None) };

    let id = bytes.try_into().ok().map(u64::from_be_bytes).and_then(RaftId::new);
    id.map(Some).ok_or_else(damaged)
}

/// Joins the raft group through the first manager that accepts the request.
async fn join(config: &ManagerConfig, addrs: &[String]) -> Result<RaftId, StartError> {
    let dialer = Dialer::member(config.credentials.clone());
    let mut last_error = "no address of a manager is known".to_owned();
    for addr in addrs {
        match join_through(&dialer, addr, config).await {
            Ok(id) => return Ok(id),
            Err(why) => last_error = why,
        }
    }
    Err(StartError::Join(last_error))
}

/// Joins through one manager, and saves the fork positions and the unlock key from its response.
async fn join_through(
    dialer: &Dialer,
    addr: &str,
    config: &ManagerConfig,
) -> Result<RaftId, String> {
    let channel = dialer.connect(addr).await.map_err(|error| error.to_string())?;
    let mut client = rpc::api::raft_membership_client::RaftMembershipClient::new(channel);
    let request = api::JoinRequest { addr: config.advertise_addr.clone() };
    let call = client.join(feature_level::request_with_level(request));
    let reply = tokio::time::timeout(JOIN_TIMEOUT, call)
        .await
        .map_err(|_| format!("{addr}: no answer in time"))?
        .map_err(|status| format!("{addr}: {}", status.message()))?;

    force_new_cluster::save_from_join_response(reply.metadata(), &config.raft_dir)
        .map_err(|error| error.to_string())?;
    crate::services::unlock_key::save_from_join_response(reply.metadata(), &config.key_store)
        .map_err(|error| error.to_string())?;

    RaftId::new(reply.into_inner().raft_id)
        .ok_or_else(|| format!("{addr} answered without an identity"))
}

/// Returns the saved raft ID. Without one, generates it for a new cluster, or joins the raft group
/// to be assigned one.
async fn obtain_raft_id(config: &ManagerConfig) -> Result<RaftId, StartError> {
    if let Some(id) = saved_raft_id(config)? {
        return Ok(id);
    }

    match &config.origin {
        Origin::Init(_) | Origin::Resume(Some(_)) => Ok(raft::random_raft_id()),
        Origin::Join(addrs) => {
            let free_bytes = disk_storage::available_bytes(&config.raft_dir);
            require_free_space(&config.raft_dir, free_bytes.unwrap_or(u64::MAX))?;
            join(config, addrs).await
        }
        Origin::Resume(None) | Origin::ForceNewCluster(_) | Origin::Restored => {
            Err(StartError::NoLog { path: config.raft_dir.display().to_string() })
        }
    }
}

/// Checks the free disk space before joining. Otherwise each failed attempt would leave a raft
/// member behind that has to be removed.
fn require_free_space(dir: &Path, free_bytes: u64) -> Result<(), StartError> {
    let needed_bytes = disk_storage::DiskBudget::default().reserve_bytes;
    match needed_bytes.saturating_sub(free_bytes).div_ceil(1 << 20) {
        0 => Ok(()),
        missing_mib => {
            Err(StartError::InsufficientSpace { path: dir.display().to_string(), missing_mib })
        }
    }
}

/// Opens the log and starts the raft node in the way that the manager's [`Origin`] requires.
async fn start_replica(
    config: &ManagerConfig,
    id: RaftId,
    machine: StoreStateMachine,
    peers: Arc<GrpcPeers>,
) -> Result<Handle, StartError> {
    let mut settings = Config::new(id, SystemEntropy.next_u64());
    settings.threads = config.environment.threads.clone();
    settings.was_forced = matches!(config.origin, Origin::ForceNewCluster(_))
        || force_new_cluster::was_forced(&config.raft_dir);
    let mut storage = Storage::open(&config.raft_dir, id, config.key_store.keys())?;

    Ok(match &config.origin {
        Origin::Init(_) | Origin::Resume(Some(_)) if storage.is_new() => {
            let first_member = Member {
                raft_id: id,
                node_id: config.node_id.to_string(),
                addr: config.advertise_addr.clone(),
            };
            RaftNode::bootstrap(settings, machine, storage, peers, &first_member)?
        }
        Origin::ForceNewCluster(options) => {
            force_new_cluster::prepare(options, config, id, &mut storage).await?;
            let addr = &config.advertise_addr;
            RaftNode::force_new_cluster(settings, machine, storage, peers, addr)?
        }
        _ => RaftNode::start(settings, machine, storage, peers)?,
    })
}

fn seed_of(origin: Origin) -> Option<Seed> {
    match origin {
        Origin::Init(seed) | Origin::Resume(Some(seed)) => Some(seed),
        _ => None,
    }
}

fn dispatch_api(origin: &Origin) -> DispatchApi {
    match origin {
        Origin::ForceNewCluster(_) | Origin::Restored => DispatchApi::after_recovery(),
        _ => DispatchApi::new(),
    }
}

impl Manager {
    /// Starts a manager. Its services can be served at once, even before it has caught up.
    ///
    /// # Errors
    /// If the log cannot be opened, or joining the raft group fails.
    pub async fn start(config: ManagerConfig) -> Result<Self, StartError> {
        let id = obtain_raft_id(&config).await?;

        // The store and the raft node need each other, so the node is installed in `raft` later.
        let raft = Arc::new(Raft::default());
        let log = Box::new(raft.clone());
        let encode = wire::log::encode_transaction;
        let wall = config.environment.wall.clone();
        let store = ReplicatedStore::with_clock(State::default(), log, encode, wall);
        let (machine, membership) = StoreStateMachine::new(store.clone());

        let identity = Identity {
            cluster_id: config.cluster_id.to_string(),
            raft_id: id,
            addr: config.advertise_addr.clone(),
        };
        let dial = Arc::new(MemberDial(Dialer::member(config.credentials.clone())));
        let peers = GrpcPeers::new(identity, dial)
            .map(Arc::new)
            .map_err(|_| StartError::Address(config.advertise_addr.clone()))?;
        let handle = start_replica(&config, id, machine, peers.clone()).await?;
        raft.install(handle.clone());
        if matches!(config.origin, Origin::Resume(None)) {
            Box::pin(only_manager::check(&config, &handle, &store)).await?;
        }

        let cluster = config.cluster_id.to_string();
        let moved = peers.moved();
        let raft_service = RaftService::new(handle.clone(), &cluster, peers, calling_node);
        let poll_peers =
            peer_status::run(raft.clone(), Dialer::member(config.credentials.clone()), id.get());
        let dialer = Dialer::member(config.credentials.clone());
        let former_managers = former_managers::watch(raft.clone(), dialer, config.raft_dir.clone());
        let removals = former_managers::record_removals(handle.clone(), config.raft_dir.clone());

        let log = ReplicatedLog { handle, membership, moved };
        let mut manager = Self::assemble(config, log, store, raft, raft_service);
        manager.spawn(poll_peers);
        manager.spawn(former_managers);
        manager.spawn(removals);
        manager.spawn_maintenance();
        Ok(manager)
    }

    /// Starts the background work of the store and the services.
    fn spawn_maintenance(&mut self) {
        let replica = self.handle.clone();
        let on_shrunk = move || replica.shrunk();
        self.spawn(raft_store::compaction::evict_old_deploys(
            self.store.clone(),
            on_shrunk.clone(),
        ));
        self.spawn(raft_store::compaction::evict_mass_removals(self.store.clone(), on_shrunk));

        self.spawn(self.services.events.clone().record());
        self.spawn(self.alerts().notify());
        self.spawn(self.alerts().count());
        self.spawn(self.images().run_reconciler());
        self.spawn(health::log_changes(self.status()));
        self.spawn(self.history.clone().record());
        self.spawn(self.history.clone().apply_retention());
    }

    /// Runs `work` until this manager stops.
    pub fn spawn(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.push(tokio::spawn(async move {
            stop.run_until_cancelled(work).await;
        }));
    }

    /// Builds the services, and starts the tasks that follow the raft node and the store.
    fn assemble(
        config: ManagerConfig,
        log: ReplicatedLog,
        store: Arc<ReplicatedStore>,
        quorum: Arc<dyn Quorum>,
        raft: RaftService,
    ) -> Self {
        let ReplicatedLog { handle, membership, moved } = log;
        let (registry_tx, registry) = watch::channel(Registry::new(&store.state()));
        let services = Services::new(&config, &store, &quorum, registry, raft);
        let history = services.history(&config, &store, &quorum, &handle);

        let (ready, is_ready) = watch::channel(false);
        let leader = Leader {
            store: store.clone(),
            quorum: quorum.clone(),
            handle: handle.clone(),
            membership,
            dispatch: services.dispatch.clone(),
            logs: services.logs.clone(),
            one_offs: services.exec.one_offs(),
            past_offers: Arc::default(),
            scaling: services.scaling.clone(),
            usage: services.usage.clone(),
            stages: Arc::new(releases::stages),
            threads: config.environment.threads,
            own: config.node_id,
            advertise_addr: config.advertise_addr.clone(),
            moved,
            state_dir: config.key_store.root().to_owned(),
            is_forced: matches!(config.origin, Origin::ForceNewCluster(_)).into(),
            seed: seed_of(config.origin),
            ready,
        };

        let (leader_tx, leader_at) = watch::channel(LeaderAt::Unknown);
        let stop = CancellationToken::new();
        let (access_tx, access_changes) = watch::channel(0);
        let tasks = vec![
            tokio::spawn(leader.run(stop.clone())),
            tokio::spawn(track_leader(handle.status(), is_ready, leader_tx, stop.clone())),
            tokio::spawn(track_access_changes(store.clone(), access_tx, stop.clone())),
            tokio::spawn(sync_retention(store.clone(), handle.clone(), stop.clone())),
            tokio::spawn(networks::track_registry(store.clone(), registry_tx, stop.clone())),
        ];

        let view = View::new(
            config.cluster_id,
            store.clone(),
            leader_at.clone(),
            access_changes,
            services.ca.authority.unknown_nodes.clone(),
        );
        Self {
            handle,
            store,
            quorum,
            view: Arc::new(view),
            leader: leader_at,
            history,
            services,
            stop,
            tasks,
        }
    }

    /// Returns all services. Serve them behind an authorization layer that uses [`Manager::view`].
    pub fn routes(&self) -> Routes {
        macro_rules! server {
            ($module:ident :: $server:ident, $service:expr, $limit:expr) => {
                $module::$server::new($service)
                    .max_decoding_message_size($limit)
                    .max_encoding_message_size(BULK_BYTES_MAX)
            };
        }

        use rpc::api::{
            ca_server as ca, control_server as control, dispatcher_server as dispatcher,
            health_server as health, log_broker_server as log_broker, logs_server as logs,
            node_ca_server as node_ca, raft_membership_server as raft_membership,
            watch_server as watch,
        };
        use rpc::v1::{
            alerts_server, backups_server, cluster_server as cluster, exec_server as exec,
            image_store_server as images, ingress_server, member_sets_server, mirrors_server,
            networks_server as networks, raft_transport_server as raft_transport, scaling_server,
            users_server, volumes_server as volumes,
        };

        let services = self.services.clone();
        let users = UsersApi { control: services.control.clone() };
        let volumes_api =
            VolumesApi { control: services.control.clone(), store: self.store.clone() };
        let replication =
            ReplicationApi { control: services.control.clone(), store: self.store.clone() };
        let backups = BackupsApi::new(services.control.clone(), self.store.clone());
        let ingress = IngressApi::new(&services.control, &self.store, &services.scaling);
        let scaling = ingress.scaling_api();
        let member_sets = crate::services::member_sets::MemberSetsApi(scaling.control.clone());
        let authority =
            rpc::v1::authority_server::AuthorityServer::from_arc(services.ca.authority.clone());
        let dispatcher = server!(dispatcher::DispatcherServer, services.dispatch, BULK_BYTES_MAX);
        let membership = services.membership.clone();

        let small = CERTIFICATE_BYTES_MAX;
        let usual = MESSAGE_BYTES_MAX;
        self.routes_with_default_limits()
            .with(server!(control::ControlServer, services.control, usual))
            .with(server!(cluster::ClusterServer, services.cluster, usual))
            .with(dispatcher.max_encoding_message_size(ASSIGNMENTS_BYTES_MAX))
            .with(authority.max_decoding_message_size(small))
            .with(server!(ca::CaServer, services.ca.clone(), small))
            .with(server!(node_ca::NodeCaServer, services.ca, small))
            .with(server!(log_broker::LogBrokerServer, services.logs.clone(), usual))
            .with(server!(logs::LogsServer, services.logs, usual))
            .with(server!(raft_membership::RaftMembershipServer, membership, usual))
            .with(server!(health::HealthServer, services.membership, usual))
            .with(server!(watch::WatchServer, services.watch, usual))
            .with(server!(users_server::UsersServer, users, usual))
            .with(server!(alerts_server::AlertsServer, services.alerts, usual))
            .with(server!(exec::ExecServer, services.exec, usual))
            .with(server!(images::ImageStoreServer, services.images, usual))
            .with(server!(networks::NetworksServer, services.networks, usual))
            .with(server!(volumes::VolumesServer, volumes_api, usual))
            .with(server!(backups_server::BackupsServer, backups, usual))
            .with(server!(mirrors_server::MirrorsServer, replication, usual))
            .with(server!(ingress_server::IngressServer, ingress, usual))
            .with(server!(scaling_server::ScalingServer, scaling, usual))
            .with(server!(member_sets_server::MemberSetsServer, member_sets, usual))
            .with(server!(raft_transport::RaftTransportServer, services.raft, BULK_BYTES_MAX))
    }

    fn routes_with_default_limits(&self) -> Routes {
        let usage = UsageApi { table: self.services.usage.clone(), store: self.store.clone() };
        let overview =
            OverviewApi { store: self.store.clone(), masks: self.services.control.masks.clone() };
        let events = self.services.events.clone();
        let node_loss = NodeLossApi::new(self.services.control.clone());
        let copies = CopiesApi { control: self.services.control.clone() };
        let reboots = RebootsApi { control: self.services.control.clone() };
        let variables = VariablesApi { control: self.services.control.clone() };
        let releases = ReleasesApi::new(self.services.control.clone(), self.store.clone());
        let git_sources =
            GitSourcesApi { control: self.services.control.clone(), store: self.store.clone() };

        Routes::default()
            .with(rpc::v1::node_loss_server::NodeLossServer::new(node_loss))
            .with(rpc::v1::copies_server::CopiesServer::new(copies))
            .with(rpc::v1::reboots_server::RebootsServer::new(reboots))
            .with(rpc::v1::variables_server::VariablesServer::new(variables))
            .with(rpc::v1::releases_server::ReleasesServer::new(releases))
            .with(rpc::v1::git_sources_server::GitSourcesServer::new(git_sources))
            .with(rpc::v1::builds_server::BuildsServer::new(self.builds()))
            .with(rpc::v1::events_server::EventsServer::new(events))
            .with(rpc::v1::history_server::HistoryServer::new(self.history.clone()))
            .with(rpc::v1::log_keeper_server::LogKeeperServer::new(self.history.clone()))
            .with(rpc::v1::overview_server::OverviewServer::new(overview))
            .with(rpc::v1::usage_server::UsageServer::new(usage))
    }

    /// Returns the view of the cluster for the authorization layer.
    pub fn view(&self) -> Arc<View> {
        self.view.clone()
    }

    /// Returns the relay for the builds of Git sources.
    pub fn builds(&self) -> BuildBroker {
        self.services.builds.clone()
    }

    /// Returns the replicated store.
    pub fn store(&self) -> &Arc<ReplicatedStore> {
        &self.store
    }

    /// Returns the service that lists the cluster's problems.
    pub fn alerts(&self) -> Alerts {
        self.services.alerts.clone()
    }

    /// Returns the image store.
    pub fn images(&self) -> ImageStore {
        self.services.images.clone()
    }

    /// Returns the raft group.
    pub fn quorum(&self) -> &Arc<dyn Quorum> {
        &self.quorum
    }

    /// Watches which manager is the leader, as far as this one knows.
    pub fn leader(&self) -> watch::Receiver<LeaderAt> {
        self.leader.clone()
    }

    /// Supplies node IDs and addresses of managers from another source, such as the agent. They are
    /// used only while no leader is known, because this manager may have missed an address change.
    pub fn update_peer_addresses<'a>(
        &self,
        managers: impl Iterator<Item = (&'a String, &'a String)>,
    ) {
        if *self.leader.borrow() == LeaderAt::Unknown {
            managers.for_each(|(node, addr)| self.services.raft.record_address_hint(node, addr));
        }
    }

    /// Watches the status of the raft node.
    pub fn status(&self) -> watch::Receiver<Arc<Status>> {
        self.handle.status()
    }

    /// Returns the raft node.
    pub fn replica(&self) -> &Handle {
        &self.handle
    }

    /// Returns this manager's progress toward becoming a voter.
    pub fn voter_progress(&self) -> VoterProgress {
        VoterProgress::new(self.handle.status())
    }

    /// Waits until this manager is removed from the raft group, fails or is stopped.
    pub async fn ended(&self) -> ExitReason {
        let mut statuses = self.handle.status();
        let has_ended = |status: &Arc<Status>| {
            status.stopped.is_some() || matches!(status.removal, Removal::Done)
        };
        let Ok(status) = statuses.wait_for(has_ended).await.map(|status| status.clone()) else {
            return ExitReason::Stopped;
        };

        match &status.stopped {
            Some(Stopped::Failed(why)) => ExitReason::Failed(why.clone()),
            Some(Stopped::Requested) => ExitReason::Stopped,
            None => ExitReason::Removed,
        }
    }

    /// Transfers leadership if this manager has it, then stops everything within `deadline`.
    pub async fn stop(self, deadline: Duration) {
        let is_only_voter = self.quorum.members().iter().filter(|member| member.voter).count() < 2;
        if *self.leader.borrow() == LeaderAt::Here && !is_only_voter {
            let given = tokio::time::timeout(deadline / 4, self.quorum.transfer(None)).await;
            tracing::debug!(?given, "leadership given away before the end");
        }

        self.stop.cancel();
        for task in self.tasks {
            // A task that does not end in time ends with the process.
            let _late = tokio::time::timeout(deadline / 4, task).await;
        }

        if let Err(error) = self.handle.shutdown(deadline / 2).await {
            tracing::warn!(%error, "the log was not closed in time");
        }
    }
}

/// Why a manager exited.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExitReason {
    /// It was removed from the raft group.
    Removed,
    /// Its raft node failed.
    Failed(Failure),
    /// It was stopped.
    Stopped,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_requires_free_space_for_the_log() {
        let dir = Path::new("/var/lib/swarmd/raft");
        assert!(require_free_space(dir, 1 << 30).is_ok());
        let refused = require_free_space(dir, 60 << 20).unwrap_err().to_string();
        assert!(refused.ends_with("free 4 MiB"), "{refused}");
    }
}
