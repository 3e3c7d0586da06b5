//! The simulated nodes: managers with their gRPC servers, and agents with simulated containers.
//!
//! The first manager creates the cluster before the simulation begins. The others join with a
//! token.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use agent::{Agent, Connect, ConnectError, Peer};
use anyhow::Context;
use disk_storage::StateDir;
use executor::BoxFuture;
use executor_sim::{SimConfig, SimExecutor};
use manager::quorum::Quorum;
use manager::seed::Seed;
use manager::{FeedItem, ReplicatedStore};
use manager::{Manager, ManagerConfig, Origin};
use pki::files::NodeCredentials;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::transport::Channel;
use transport::{
    AuthorizationLayer, Credentials, Dialer, Leader, Listener, Network, server_builder,
};
use types::NodeRole;
use types::cluster::JoinTokens;
use types::node::Availability;

use crate::bugs::{Bug, BugLayer, BugView};
use crate::network::Simulated;

/// The port on which managers listen.
pub(crate) const PORT: u16 = 2_377;
/// Pause between two attempts to join.
const RETRY_PERIOD: Duration = Duration::from_millis(300);
/// The timeout of a manager's graceful shutdown.
const STOP_TIME_MAX: Duration = Duration::from_secs(8);

/// A simulated machine, with the state that survives its crashes.
pub(crate) struct Host {
    pub(crate) name: String,
    pub(crate) role: NodeRole,
    /// The node's certificate and key, once issued.
    node_credentials: OnceLock<NodeCredentials>,
    /// The number of shutdown requests.
    pub(crate) stops: watch::Sender<u64>,
    pub(crate) executor: Arc<SimExecutor>,
}

/// The state that all hosts share.
pub(crate) struct Testbed {
    /// All hosts of nodes, managers first.
    pub(crate) hosts: Vec<Host>,
    disks: PathBuf,
    seed: Seed,
    /// The join tokens, once the cluster has created them.
    tokens: watch::Sender<Option<JoinTokens>>,
    /// The most recent leader, as a target for faults.
    pub(crate) leader: AtomicUsize,
    /// Every raft member address that any manager has stored.
    addresses: Mutex<BTreeSet<String>>,
    /// The bug that is planted in the managers.
    bug: Option<Bug>,
}

/// The result of a host's main future.
pub(crate) type HostResult = Result<(), Box<dyn std::error::Error>>;

fn network() -> Option<Arc<dyn Network>> {
    Some(Arc::new(Simulated))
}

impl Host {
    fn new(role: NodeRole, number: usize) -> Self {
        let letter = match role {
            NodeRole::Manager => 'm',
            NodeRole::Worker => 'w',
        };
        let name = format!("{letter}{number}");
        let config =
            SimConfig { hostname: name.clone(), seed: number as u64, ..SimConfig::default() };
        Self {
            name,
            role,
            node_credentials: OnceLock::new(),
            stops: watch::Sender::new(0),
            executor: Arc::new(SimExecutor::new(config)),
        }
    }

    /// Copies the credentials of another host, which must have joined.
    pub(crate) fn take_identity_of(&self, other: &Self) {
        if let Some(node_credentials) = other.node_credentials.get() {
            self.node_credentials.get_or_init(|| node_credentials.clone());
        }
    }

    /// Returns the address of this host's manager.
    pub(crate) fn address(&self) -> String {
        format!("{}:{PORT}", self.name)
    }
}

impl Testbed {
    /// Creates the hosts, and initializes a cluster on the first one.
    pub(crate) fn new(
        (managers, workers): (usize, usize),
        disks: PathBuf,
        bug: Option<Bug>,
    ) -> anyhow::Result<Self> {
        let managers = (1..=managers).map(|number| Host::new(NodeRole::Manager, number));
        let workers = (1..=workers).map(|number| Host::new(NodeRole::Worker, number));
        let hosts: Vec<Host> = managers.chain(workers).collect();
        let first = hosts.first().context("a cluster has a manager")?;
        let dir = StateDir::open(&disks.join("founder"))?;
        let created = node::create_cluster(&dir, Availability::Active)?;
        first.node_credentials.get_or_init(|| created.node);
        Ok(Self {
            hosts,
            disks,
            seed: created.seed,
            tokens: watch::Sender::new(None),
            leader: AtomicUsize::new(0),
            addresses: Mutex::default(),
            bug,
        })
    }

    /// Returns every raft member address that any manager has stored.
    pub(crate) fn addresses(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The managers' hosts.
    pub(crate) fn managers(&self) -> impl Iterator<Item = &Host> {
        let hosts = self.hosts.iter();
        hosts.filter(|host| host.role == NodeRole::Manager)
    }

    /// Returns a node's credentials. A new node first requests them with its join token.
    pub(crate) async fn credentials(&self, number: usize) -> anyhow::Result<Arc<Credentials>> {
        let node_credentials = match self.hosts[number].node_credentials.get() {
            Some(node_credentials) => node_credentials,
            None => self.enroll(&self.hosts[number]).await?,
        };
        Ok(Credentials::simulated(Arc::new(Simulated), node_credentials.clone())?)
    }

    async fn enroll<'a>(&self, host: &'a Host) -> anyhow::Result<&'a NodeCredentials> {
        let mut tokens = self.tokens.subscribe();
        let tokens = tokens.wait_for(Option::is_some).await?.clone();
        let tokens = tokens.unwrap_or_default();
        let token = match host.role {
            NodeRole::Manager => tokens.manager,
            NodeRole::Worker => tokens.worker,
        };
        loop {
            let via = self.hosts[0].address();
            match node::enroll(&via, &token, Availability::Active, network()).await {
                Ok(node_credentials) => {
                    return Ok(host.node_credentials.get_or_init(|| node_credentials));
                }
                Err(_) => tokio::time::sleep(RETRY_PERIOD).await,
            }
        }
    }
}

/// Runs a manager until it is asked to stop. Any other exit is an error.
pub(crate) async fn manager(testbed: Arc<Testbed>, number: usize) -> HostResult {
    let host = &testbed.hosts[number];
    let mut stop = host.stops.subscribe();
    let credentials = testbed.credentials(number).await?;
    let manager = start(&testbed, number, &credentials).await?;
    let any = SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT));
    let incoming = Listener::bind(any, credentials.clone()).await?.incoming();
    let closer = incoming.closer();
    let layer = BugLayer::new(testbed.bug, &manager);
    let gate = AuthorizationLayer::new(credentials, BugView::new(testbed.bug, &manager));
    let server = server_builder().layer(layer.outside()).layer(gate).layer(layer.inside());
    let routes = manager.routes();
    let tokens = publish_tokens(testbed.clone(), manager.store().clone());
    let leader = track_leader(testbed.clone(), number, manager.leader());
    let addresses = track_addresses(testbed.clone(), manager.quorum().clone());
    let watchers = [tokio::spawn(tokens), tokio::spawn(leader), tokio::spawn(addresses)];
    tokio::select! {
        served = server.serve_with_incoming(routes, incoming) => {
            served?;
            return Err("the server ended by itself".into());
        }
        ended = manager.ended() => {
            return Err(format!("manager {number} ended by itself: {ended:?}").into());
        }
        asked = stop.changed() => asked?,
    }
    watchers.iter().for_each(JoinHandle::abort);
    manager.stop(STOP_TIME_MAX).await;
    closer.close();
    Ok(())
}

/// Starts a manager from its disk. A new manager retries until it has joined.
async fn start(
    testbed: &Testbed,
    number: usize,
    credentials: &Arc<Credentials>,
) -> anyhow::Result<Manager> {
    let host = &testbed.hosts[number];
    let raft_dir = testbed.disks.join(&host.name);
    std::fs::create_dir_all(&raft_dir)?;
    let identity = credentials.identity();
    loop {
        let known = raft_dir.join("member").exists();
        let seed = (number == 0).then(|| testbed.seed.clone());
        let origin = match (known, seed) {
            (true, seed) => Origin::Resume(seed),
            (false, Some(seed)) => Origin::Init(seed),
            (false, None) => Origin::Join(vec![testbed.hosts[0].address()]),
        };
        let joins = matches!(origin, Origin::Join(_));
        let started = Manager::start(ManagerConfig {
            node_id: identity.node_id,
            cluster_id: identity.cluster_id,
            advertise_addr: host.address(),
            credentials: credentials.clone(),
            raft_dir: raft_dir.clone(),
            image_dir: raft_dir.join("images"),
            // Joining managers encrypt their logs and the first one does not, so snapshots are
            // tested in both directions.
            key_store: disk_storage::KeyStore::open(&raft_dir)?,
            origin,
            root_pem: testbed.seed.root_cert.clone(),
            environment: crate::environment::simulated(),
        });
        match started.await {
            Ok(manager) => return Ok(manager),
            Err(_) if joins => tokio::time::sleep(RETRY_PERIOD).await,
            Err(error) => return Err(error.into()),
        }
    }
}

/// Publishes the join tokens to the other hosts as soon as they exist.
async fn publish_tokens(testbed: Arc<Testbed>, ledger: Arc<ReplicatedStore>) {
    let (mut state, mut cursor) = ledger.subscribe();
    loop {
        if let Some(cluster) = state.cluster() {
            let tokens = cluster.root_ca.join_tokens.clone();
            testbed.tokens.send_replace(Some(tokens));
            return;
        }
        let Some(FeedItem::Commits(_, newest) | FeedItem::Resync(newest)) = cursor.next().await
        else {
            return;
        };
        state = newest;
    }
}

/// Records the raft member addresses that this manager knows.
async fn track_addresses(testbed: Arc<Testbed>, quorum: Arc<dyn Quorum>) {
    loop {
        let members = quorum.members().into_iter();
        testbed.addresses().extend(members.map(|member| member.addr));
        tokio::time::sleep(RETRY_PERIOD).await;
    }
}

/// Records each time that this manager becomes the leader.
async fn track_leader(testbed: Arc<Testbed>, number: usize, mut leader: watch::Receiver<Leader>) {
    while leader.wait_for(|l| *l == Leader::Here).await.is_ok() {
        testbed.leader.store(number, Ordering::Relaxed);
        if leader.wait_for(|l| *l != Leader::Here).await.is_err() {
            return;
        }
    }
}

/// Dials managers on the simulated network.
struct SimulatedConnect(Dialer);

impl Connect for SimulatedConnect {
    fn connect<'a>(&'a self, peer: &'a Peer) -> BoxFuture<'a, Result<Channel, ConnectError>> {
        Box::pin(async move {
            let connected = match peer.node {
                Some(node) => self.0.connect_to(&peer.addr, node).await,
                None => self.0.connect(&peer.addr).await,
            };
            connected.map_err(Into::into)
        })
    }

    fn local(&self) -> Option<Channel> {
        None
    }

    fn machine(&self) -> Option<u64> {
        None
    }
}

/// Runs an agent until the simulation ends.
pub(crate) async fn worker(testbed: Arc<Testbed>, number: usize) -> HostResult {
    let host = &testbed.hosts[number];
    let credentials = testbed.credentials(number).await?;
    let peer = |host: &Host| Peer { node: None, addr: host.address() };
    let agent = Agent::start(agent::Config {
        node: credentials.identity().node_id,
        executor: host.executor.clone(),
        database: None,
        connect: Arc::new(SimulatedConnect(Dialer::member(credentials))),
        managers: testbed.managers().map(peer).collect(),
        amend: Arc::new(|_| {}),
        examiner: None,
        networks: None,
    })?;
    std::future::pending::<()>().await;
    drop(agent);
    Ok(())
}
