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
use executor::BoxFuture;
use executor_sim::{SimConfig, SimExecutor};
use manager::ledger::{FeedItem, Ledger};
use manager::quorum::Quorum;
use manager::seed::Seed;
use manager::{Manager, ManagerConfig, Origin};
use pki::files::NodeCredentials;
use storage::StateDir;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::transport::Channel;
use transport::{Credentials, Dialer, GateLayer, Leader, Listener, Network, server_builder};
use types::NodeRole;
use types::cluster::JoinTokens;
use types::node::Availability;

use crate::bugs::{Bug, Shown, Spoil};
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
    papers: OnceLock<NodeCredentials>,
    /// The number of shutdown requests.
    pub(crate) stops: watch::Sender<u64>,
    pub(crate) executor: Arc<SimExecutor>,
}

/// The state that all hosts share.
pub(crate) struct Stage {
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
pub(crate) type Ended = Result<(), Box<dyn std::error::Error>>;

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
        let config = SimConfig {
            hostname: name.clone(),
            seed: number as u64,
            ..SimConfig::default()
        };
        Self {
            name,
            role,
            papers: OnceLock::new(),
            stops: watch::Sender::new(0),
            executor: Arc::new(SimExecutor::new(config)),
        }
    }

    /// Copies the credentials of another host, which must have joined.
    pub(crate) fn take_identity_of(&self, other: &Self) {
        if let Some(papers) = other.papers.get() {
            self.papers.get_or_init(|| papers.clone());
        }
    }

    /// Returns the address of this host's manager.
    pub(crate) fn address(&self) -> String {
        format!("{}:{PORT}", self.name)
    }
}

impl Stage {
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
        let founded = node::found(&dir, Availability::Active)?;
        first.papers.get_or_init(|| founded.node);
        Ok(Self {
            hosts,
            disks,
            seed: founded.seed,
            tokens: watch::Sender::new(None),
            leader: AtomicUsize::new(0),
            addresses: Mutex::default(),
            bug,
        })
    }

    /// Returns every raft member address that any manager has stored.
    pub(crate) fn addresses(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.addresses
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// The managers' hosts.
    pub(crate) fn managers(&self) -> impl Iterator<Item = &Host> {
        let hosts = self.hosts.iter();
        hosts.filter(|host| host.role == NodeRole::Manager)
    }

    /// Returns a node's credentials. A new node first requests them with its join token.
    pub(crate) async fn credentials(&self, number: usize) -> anyhow::Result<Arc<Credentials>> {
        let papers = match self.hosts[number].papers.get() {
            Some(papers) => papers,
            None => self.enroll(&self.hosts[number]).await?,
        };
        Ok(Credentials::simulated(Arc::new(Simulated), papers.clone())?)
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
                Ok(papers) => return Ok(host.papers.get_or_init(|| papers)),
                Err(_) => tokio::time::sleep(RETRY_PERIOD).await,
            }
        }
    }
}

/// Runs a manager until it is asked to stop. Any other exit is an error.
pub(crate) async fn manager(stage: Arc<Stage>, number: usize) -> Ended {
    let host = &stage.hosts[number];
    let mut stop = host.stops.subscribe();
    let credentials = stage.credentials(number).await?;
    let manager = start(&stage, number, &credentials).await?;
    let any = SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT));
    let incoming = Listener::bind(any, credentials.clone()).await?.incoming();
    let closer = incoming.closer();
    let spoil = Spoil::new(stage.bug, &manager);
    let gate = GateLayer::new(credentials, Shown::new(stage.bug, &manager));
    let server = server_builder()
        .layer(spoil.outside())
        .layer(gate)
        .layer(spoil.inside());
    let routes = manager.routes();
    let tokens = tell_tokens(stage.clone(), manager.ledger().clone());
    let leader = tell_leader(stage.clone(), number, manager.leader());
    let addresses = tell_addresses(stage.clone(), manager.quorum().clone());
    let telling = [
        tokio::spawn(tokens),
        tokio::spawn(leader),
        tokio::spawn(addresses),
    ];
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
    telling.iter().for_each(JoinHandle::abort);
    manager.stop(STOP_TIME_MAX).await;
    closer.close();
    Ok(())
}

/// Starts a manager from its disk. A new manager retries until it has joined.
async fn start(
    stage: &Stage,
    number: usize,
    credentials: &Arc<Credentials>,
) -> anyhow::Result<Manager> {
    let host = &stage.hosts[number];
    let raft_dir = stage.disks.join(&host.name);
    std::fs::create_dir_all(&raft_dir)?;
    let identity = credentials.identity();
    loop {
        let known = raft_dir.join("member").exists();
        let seed = (number == 0).then(|| stage.seed.clone());
        let origin = match (known, seed) {
            (true, seed) => Origin::Resume(seed),
            (false, Some(seed)) => Origin::Found(seed),
            (false, None) => Origin::Join(vec![stage.hosts[0].address()]),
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
            vault: storage::Vault::open(&raft_dir)?,
            origin,
            root_pem: stage.seed.root_cert.clone(),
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
async fn tell_tokens(stage: Arc<Stage>, ledger: Arc<Ledger>) {
    let (mut state, mut cursor) = ledger.subscribe();
    loop {
        if let Some(cluster) = state.cluster() {
            let tokens = cluster.root_ca.join_tokens.clone();
            stage.tokens.send_replace(Some(tokens));
            return;
        }
        let Some(FeedItem::Commits(_, newest) | FeedItem::Afresh(newest)) = cursor.next().await
        else {
            return;
        };
        state = newest;
    }
}

/// Records the raft member addresses that this manager knows.
async fn tell_addresses(stage: Arc<Stage>, quorum: Arc<dyn Quorum>) {
    loop {
        let members = quorum.members().into_iter();
        stage.addresses().extend(members.map(|member| member.addr));
        tokio::time::sleep(RETRY_PERIOD).await;
    }
}

/// Records each time that this manager becomes the leader.
async fn tell_leader(stage: Arc<Stage>, number: usize, mut leader: watch::Receiver<Leader>) {
    while leader.wait_for(|l| *l == Leader::Here).await.is_ok() {
        stage.leader.store(number, Ordering::Relaxed);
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
pub(crate) async fn worker(stage: Arc<Stage>, number: usize) -> Ended {
    let host = &stage.hosts[number];
    let credentials = stage.credentials(number).await?;
    let peer = |host: &Host| Peer {
        node: None,
        addr: host.address(),
    };
    let agent = Agent::start(agent::Config {
        node: credentials.identity().node_id,
        executor: host.executor.clone(),
        database: None,
        connect: Arc::new(SimulatedConnect(Dialer::member(credentials))),
        managers: stage.managers().map(peer).collect(),
        amend: Arc::new(|_| {}),
        examiner: None,
        networks: None,
    })?;
    std::future::pending::<()>().await;
    drop(agent);
    Ok(())
}
