//! The keep-alive process, which sends heartbeats and serves DNS for a node's tasks while its
//! daemon is stopped.
//!
//! A stopping daemon passes a [`Handover`] to the process, which starts a [`KeepAlive`]. It has no
//! session, so its heartbeats carry a marker in place of the session ID. The leader's responses
//! show when the next daemon has opened a session.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dataplane::{LazyPlane, SnapshotResolver};
use executor::Executor;
use overlay::{NetworkUpdate, NodeNetworks};
use pki::PrivateKeyPem;
use pki::files::NodeCredentials;
use prost::Message;
use rpc::api::dispatcher_client::DispatcherClient;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::Code;
use transport::{Credentials, Dialer};
use types::node::{ABSENCE_OVER, ABSENCE_TASKS_RUN};
use types::{NodeId, Task};
use wire::api::HeartbeatRequest;
use wire::swarm::v1::NetworkNews;

/// The heartbeat interval: the shortest period that a cluster can configure.
const HEARTBEAT_INTERVAL: Duration = types::defaults::HEARTBEAT_PERIOD_MIN;

/// The timeout of a dial or a call. It is long because the machine is busiest while the next daemon
/// starts. Managers are called independently, so a slow one does not delay the others.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The main process of a running task.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct TaskProcess {
    /// The process ID.
    pub pid: i32,
    /// Whether the task belongs to a job, and so is expected to exit.
    pub is_job: bool,
}

/// The state that a daemon passes to its keep-alive process. It contains the node's key, so it is
/// sent through a pipe and never stored.
#[derive(Serialize, Deserialize)]
pub struct Handover {
    /// The running tasks.
    pub processes: Vec<TaskProcess>,
    roots: Vec<u8>,
    chain: String,
    key: String,
    managers: Vec<String>,
    /// The node's networks, as encoded `NetworkNews` messages.
    networks: Vec<Vec<u8>>,
}

/// Why a stopping node needs no keep-alive process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeepAliveNotNeeded {
    /// No task is running.
    #[error("no task runs on this node")]
    NoTasks,
    /// The processes cannot be watched.
    #[error("the tasks are not processes of this machine")]
    NotLocal,
    /// Neither heartbeats nor DNS are needed.
    #[error("this node is the only manager, and its tasks use no overlay network")]
    SoleManager,
}

impl Handover {
    pub(crate) fn of(
        credentials: &Credentials,
        executor: &dyn Executor,
        plane: &LazyPlane,
        managers: Vec<(Option<NodeId>, String)>,
        tasks: &[(Arc<Task>, i32)],
    ) -> Result<Self, KeepAliveNotNeeded> {
        if tasks.is_empty() {
            return Err(KeepAliveNotNeeded::NoTasks);
        }
        if !executor.is_local() {
            return Err(KeepAliveNotNeeded::NotLocal);
        }

        let attached = plane.attached();
        let networks: Vec<_> = attached
            .iter()
            .flat_map(|attached| attached.networks.values())
            .flat_map(|directory| NetworkUpdate::of(directory))
            .map(|update| NetworkNews::from(&update).encode_to_vec())
            .collect();

        let local_node = Some(credentials.identity().node_id);
        let has_other_managers = managers.iter().any(|(node, _)| *node != local_node);
        if !has_other_managers && networks.is_empty() {
            return Err(KeepAliveNotNeeded::SoleManager);
        }

        let process = |(task, pid): &(Arc<Task>, i32)| TaskProcess {
            pid: *pid,
            is_job: task.job_iteration.is_some(),
        };
        let detours = credentials.detours().all().into_values().map(|way| way.addr);
        let current = credentials.current();
        let node = current.node();
        Ok(Self {
            processes: tasks.iter().map(process).collect(),
            roots: node.roots.pem().to_vec(),
            chain: node.chain.pem().to_owned(),
            key: node.key.expose().to_owned(),
            managers: managers.into_iter().map(|(_, addr)| addr).chain(detours).collect(),
            networks,
        })
    }

    /// Serializes the handover.
    ///
    /// # Errors
    /// If the pipe is broken.
    pub fn write(&self, to: impl std::io::Write) -> std::io::Result<()> {
        Ok(serde_json::to_writer(to, self)?)
    }

    /// Deserializes the output of [`Self::write`].
    ///
    /// # Errors
    /// If the input is invalid.
    pub fn read(from: impl std::io::Read) -> std::io::Result<Self> {
        Ok(serde_json::from_reader(from)?)
    }
}

/// State that the heartbeat loops share.
#[derive(Debug, Default)]
struct Shared {
    has_given_up: AtomicBool,
    /// The next daemon has started. Until then, any session belongs to the stopping daemon.
    has_successor: AtomicBool,
    /// According to the last response, the next daemon has a session.
    has_session: AtomicBool,
}

/// Sends heartbeats and serves DNS until it is dropped.
#[derive(Debug)]
pub struct KeepAlive {
    shared: Arc<Shared>,
    calls: JoinSet<()>,
    _resolver: SnapshotResolver,
}

impl KeepAlive {
    /// Starts the heartbeats and the DNS server. DNS is being served when this returns.
    ///
    /// # Errors
    /// If the certificate has expired, or the handover cannot be read.
    pub async fn start(handover: Handover) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let key = PrivateKeyPem::new(handover.key);
        let now = manager::clock::now();
        let node = NodeCredentials::check(&handover.roots, &handover.chain, key, now)?;

        let mut attached = NodeNetworks::new(node.identity.node_id);
        for bytes in &handover.networks {
            let news = NetworkNews::decode(bytes.as_slice())?;
            if let Some(update) = wire::convert::network_news(news)? {
                attached.apply(update);
            }
        }

        let credentials = Credentials::new(node)?;
        let shared = Arc::<Shared>::default();
        let mut calls = JoinSet::new();
        // Call all managers concurrently, so that a hanging one cannot use up the grace period.
        for addr in handover.managers {
            let dialer = Dialer::member(credentials.clone());
            calls.spawn(heartbeat_loop(dialer, addr, shared.clone()));
        }

        Ok(Self { shared, calls, _resolver: SnapshotResolver::start(attached).await })
    }

    /// Tells the managers to stop waiting for the node.
    pub fn give_up(&self) {
        self.shared.has_given_up.store(true, Ordering::Relaxed);
    }

    /// Stops sending heartbeats.
    pub fn stop_heartbeats(&mut self) {
        self.calls.abort_all();
    }

    /// Records that the next daemon has started. It may take long to open a session.
    pub fn expect_session(&self) {
        self.shared.has_successor.store(true, Ordering::Relaxed);
    }

    /// Returns whether the next daemon has a session, according to the last response.
    pub fn has_session(&self) -> bool {
        self.shared.has_session.load(Ordering::Relaxed)
    }
}

async fn heartbeat_loop(dialer: Dialer, addr: String, shared: Arc<Shared>) {
    loop {
        if let Ok(Ok(channel)) = timeout(CALL_TIMEOUT, dialer.connect(&addr)).await {
            let mut client = DispatcherClient::new(channel);
            while send_heartbeat(&mut client, &shared).await {
                sleep(HEARTBEAT_INTERVAL).await;
            }
        }
        sleep(HEARTBEAT_INTERVAL).await;
    }
}

/// Sends one heartbeat, and returns whether the leader responded.
async fn send_heartbeat(
    client: &mut DispatcherClient<tonic::transport::Channel>,
    shared: &Shared,
) -> bool {
    let marker =
        if shared.has_given_up.load(Ordering::Relaxed) { ABSENCE_OVER } else { ABSENCE_TASKS_RUN };
    let has_successor = shared.has_successor.load(Ordering::Relaxed);
    let session_id = marker.to_owned();
    let answer = timeout(CALL_TIMEOUT, client.heartbeat(HeartbeatRequest { session_id })).await;

    let has_session = match answer.map(|answer| answer.map_err(|status| status.code())) {
        Ok(Ok(_) | Err(Code::NotFound)) => false,
        // The node has a session, whose ID differs from the marker.
        Ok(Err(Code::InvalidArgument)) => has_successor,
        Ok(Err(_)) | Err(_) => return false,
    };
    shared.has_session.store(has_session, Ordering::Relaxed);
    true
}
