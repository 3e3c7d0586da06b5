//! The session loop: opens a session with any reachable manager, and reconnects when it ends.
//!
//! ```text
//! WaitingForExecutor ──> Connected <──> Connecting
//!         ^─────────────────────────────────┘ the executor has been failing for too long
//! ```
//!
//! A node that cannot run tasks must not be assigned any, so a session needs a recent description
//! from the executor. Beside each session run its auxiliary streams: logs, commands, networks and
//! the volume inventory. See "Sessions" and "Executor outages" in `design/agent.md`.

mod dial;
mod keep_alive;
mod reconnect_delay;

use std::sync::Arc;
use std::time::Duration;

use executor::{Executor, NodeFacts};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use types::NodeId;
use types::entropy::SeededEntropy;
use types::node::NodeDescription;

use crate::connect::{Connect, SessionFacts};
use crate::description::{DescriptionCache, amended, describe_node, existing_tasks};
use crate::event_loop::Message;
use crate::limits::{
    DESCRIBE_TIMEOUT, EXECUTOR_OUTAGE_MAX, EXECUTOR_RETRY_DELAY, OUTAGE_REPORT_INTERVAL,
    SESSION_QUEUE_MAX,
};
use crate::peers::{OBSERVATION, Peer, Peers};
use crate::session::{OpenSession, Session, SessionError, report_unavailable};
use crate::stream_pool::StreamPool;
use crate::{exec, logs, networks, volume_inventory};

/// The connection state of an agent.
#[derive(Debug, Clone)]
pub enum AgentState {
    /// Waiting for the executor. A node that cannot run tasks must not be assigned any.
    WaitingForExecutor {
        /// The executor's error; `None` before the first call has returned.
        reason: Option<String>,
    },
    /// Connecting to a manager.
    Connecting {
        /// Why the last session ended or did not begin.
        last: Option<Arc<SessionError>>,
    },
    /// A session is open.
    Connected {
        /// Address of the manager; `None` for this node's own.
        manager: Option<String>,
    },
}

/// Maintains a session.
pub(crate) struct SessionLoop {
    pub(crate) node: NodeId,
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) amend: Arc<dyn Fn(&mut NodeDescription) + Send + Sync>,
    pub(crate) examiner: Option<Arc<dyn exec::Examiner>>,
    pub(crate) networks: Option<Arc<dyn networks::NetworkSink>>,
    pub(crate) connect: Arc<dyn Connect>,
    pub(crate) peers: Peers,
    pub(crate) entropy: SeededEntropy,
    pub(crate) event_loop: mpsc::Sender<Message>,
    pub(crate) tasks_changed: watch::Receiver<()>,
    pub(crate) node_facts: watch::Sender<Option<NodeFacts>>,
    pub(crate) facts: watch::Sender<Option<SessionFacts>>,
    pub(crate) state: watch::Sender<AgentState>,
    pub(crate) channel: watch::Sender<Option<Channel>>,
    pub(crate) reconnect: Arc<Notify>,
    pub(crate) amendment_changed: Arc<Notify>,
    pub(crate) stop: CancellationToken,
}

/// An outage of the executor: its reason, and when that was last reported.
#[derive(Default)]
struct Outage {
    reason: Option<String>,
    reported_at: Option<Instant>,
}

/// A connection to a manager.
struct ManagerConnection {
    channel: Channel,
    /// `None` for this node's own manager.
    peer: Option<Peer>,
}

impl SessionLoop {
    /// Runs until the agent stops.
    pub(crate) async fn run(mut self) {
        let stop = self.stop.clone();
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.maintain() => {}
        }
    }

    async fn maintain(&mut self) {
        let mut last_cache = Box::pin(self.start()).await;
        let mut backoff = reconnect_delay::BACKOFF;
        let mut generation = 0;
        let mut avoid_local = false;

        loop {
            let mut cache = self.ensure_fresh(last_cache).await;
            self.publish_node_facts(&cache.description.borrow());

            generation += 1;
            let mut was_opened = false;
            let (addr, error) = match self.dial(avoid_local).await {
                Err(error) => (None, error),
                Ok(connection) => {
                    let addr = connection.peer.as_ref().map(|peer| peer.addr.clone());
                    let session =
                        self.run_session(generation, connection, &mut cache, &mut was_opened);
                    (addr, Box::pin(session).await)
                }
            };

            // Keep the cache, so that the executor's outage limit applies across sessions.
            last_cache = cache;
            if was_opened {
                backoff.reset();
            }
            // After the local manager has failed, try a remote one.
            avoid_local = addr.is_none() && !avoid_local;

            self.record_session_end(addr.as_deref(), error);
            sleep(reconnect_delay::next(&mut backoff, &mut self.entropy)).await;
        }
    }

    /// Publishes why there is no session. `addr` is the remote manager that was reached, if any.
    fn record_session_end(&mut self, addr: Option<&str>, error: SessionError) {
        // A requested reconnect does not count against the manager.
        let was_requested = matches!(error, SessionError::Asked);
        if !was_requested && let Some(addr) = addr {
            self.peers.observe(addr, -OBSERVATION);
        }

        let reached_none = matches!(error, SessionError::Connect { .. } | SessionError::NoManager);
        tracing::info!(
            manager = addr.unwrap_or(if reached_none { "none" } else { "local" }),
            error = &error as &dyn std::error::Error,
            "no session with a manager"
        );
        self.state.send_replace(AgentState::Connecting { last: Some(Arc::new(error)) });
    }

    /// Adopts the existing tasks and describes the node, while sending keep-alive heartbeats.
    async fn start(&mut self) -> DescriptionCache {
        // Clone the random number generator, so that the heartbeats go to the manager that the
        // first session will try.
        let peers = self.peers.in_order(&mut self.entropy.clone());
        let keep_alive = keep_alive::keep_alive(self.connect.clone(), peers);

        let startup = async {
            self.adopt_tasks().await;
            DescriptionCache::new(self.describe(EXECUTOR_OUTAGE_MAX).await)
        };
        tokio::select! {
            biased;
            cache = startup => cache,
            never = keep_alive => never,
        }
    }

    /// Lists the existing tasks, retrying until the executor responds.
    async fn adopt_tasks(&mut self) {
        let mut outage = Outage::default();
        loop {
            match existing_tasks(self.executor.as_ref(), self.node).await {
                Ok(tasks) => {
                    // The event loop exits only when the agent stops.
                    let _gone = self.event_loop.send(Message::Found(tasks)).await;
                    return;
                }
                Err(reason) => self.handle_outage(&mut outage, reason).await,
            }
        }
    }

    /// Refreshes the cache if that is due, because nothing else does so without a session. If the
    /// executor has been failing for too long, waits until it responds.
    async fn ensure_fresh(&mut self, mut cache: DescriptionCache) -> DescriptionCache {
        if cache.is_due() {
            // If the outage lasts, `describe` gets and reports the reason.
            let _reported_later = cache.refresh(self.executor.as_ref(), self.amend.as_ref()).await;
        }

        if cache.is_stale() {
            return DescriptionCache::new(self.describe(DESCRIBE_TIMEOUT).await);
        }
        cache
    }

    /// Describes the node, retrying until the executor responds within `limit`.
    async fn describe(&mut self, limit: Duration) -> NodeDescription {
        let mut outage = Outage::default();
        loop {
            match describe_node(self.executor.as_ref(), limit).await {
                Ok(description) => {
                    return amended(description, self.amend.as_ref());
                }
                Err(reason) => self.handle_outage(&mut outage, reason).await,
            }
        }
    }

    /// Publishes the node facts that templates use.
    fn publish_node_facts(&self, description: &NodeDescription) {
        self.node_facts.send_replace(Some(NodeFacts {
            id: Some(self.node),
            hostname: description.hostname.clone(),
            platform: description.platform.clone(),
        }));
    }

    /// Logs an executor outage, reports it to a manager, and waits for the retry delay.
    async fn handle_outage(&mut self, outage: &mut Outage, reason: String) {
        let has_changed = outage.reason.as_ref() != Some(&reason);
        if has_changed {
            tracing::warn!(reason, "this node waits for its executor and takes no tasks");
            outage.reason = Some(reason.clone());
        }
        self.state.send_replace(AgentState::WaitingForExecutor { reason: Some(reason.clone()) });

        let is_due = outage.reported_at.is_none_or(|time| time.elapsed() >= OUTAGE_REPORT_INTERVAL);
        if has_changed || is_due {
            outage.reported_at = Some(Instant::now());
            self.report_unavailable(&reason).await;
        }

        sleep(EXECUTOR_RETRY_DELAY).await;
    }

    /// Tells a manager, if one can be reached, why this node has no session.
    async fn report_unavailable(&mut self, reason: &str) {
        let description = amended(NodeDescription::default(), self.amend.as_ref());
        let answer = match self.dial(false).await {
            Ok(connection) => {
                report_unavailable(connection.channel, description, self.connect.machine(), reason)
                    .await
            }
            Err(error) => error,
        };

        // The supervisor must learn of these refusals even while the executor is unavailable.
        if answer.is_node_removed() || answer.duplicate_node_message().is_some() {
            let last = Some(Arc::new(answer));
            self.state.send_replace(AgentState::Connecting { last });
        }
    }

    async fn dial(&mut self, avoid_local: bool) -> Result<ManagerConnection, SessionError> {
        let peers = self.peers.in_order(&mut self.entropy);
        let may_use_local = !avoid_local || peers.is_empty();
        if let Some(channel) = self.connect.local()
            && may_use_local
        {
            return Ok(ManagerConnection { channel, peer: None });
        }

        let on_failure = |addr: &str| self.peers.observe(addr, -OBSERVATION);
        let (peer, channel) = dial::any(self.connect.as_ref(), peers, on_failure).await?;
        Ok(ManagerConnection { channel, peer: Some(peer) })
    }

    /// Opens a session, and runs it until it ends. Sets `was_opened` once the manager accepts it.
    async fn run_session(
        &mut self,
        generation: u64,
        connection: ManagerConnection,
        cache: &mut DescriptionCache,
        was_opened: &mut bool,
    ) -> SessionError {
        let channel = connection.channel.clone();
        let description = cache.description.borrow().clone();
        let (opened, in_use) = tokio::join!(
            OpenSession::open(connection.channel, &description, self.connect.machine()),
            Box::pin(volume_inventory::in_use(self.executor.as_ref())),
        );
        let opened = match opened {
            Ok(opened) => opened,
            Err(error) => return error,
        };

        *was_opened = true;
        if let Some(peer) = &connection.peer {
            self.peers.observe(&peer.addr, OBSERVATION);
        }

        let (outbox, outgoing) = mpsc::channel(SESSION_QUEUE_MAX);
        if self.event_loop.send(Message::Connected { generation, outbox }).await.is_err() {
            return SessionError::Stopping;
        }
        let manager = connection.peer.as_ref().map(|peer| peer.addr.clone());
        self.state.send_replace(AgentState::Connected { manager });
        self.channel.send_replace(Some(channel.clone()));

        let session = Session {
            generation,
            executor: self.executor.as_ref(),
            amend: self.amend.as_ref(),
            amendment_changed: &self.amendment_changed,
            event_loop: &self.event_loop,
            facts: &self.facts,
        };
        let logs = logs::LogPublisher {
            node: self.node,
            executor: self.executor.clone(),
            event_loop: self.event_loop.clone(),
            tasks_changed: self.tasks_changed.clone(),
            session: channel,
            streams: Arc::new(StreamPool::new(self.connect.clone(), connection.peer)),
        };
        let commands = exec::ExecServer {
            executor: self.executor.clone(),
            examiner: self.examiner.clone(),
            session: logs.session.clone(),
            streams: logs.streams.clone(),
        };
        let executor = self.executor.as_ref();
        let sink = self.networks.as_deref();
        let networks = networks::follow(logs.session.clone(), self.node, executor, sink);
        let volumes = volume_inventory::report(logs.session.clone(), executor, in_use);

        let peers = &mut self.peers;
        let publish = |facts: &SessionFacts| peers.replace(&facts.managers);
        let error = tokio::select! {
            error = session.run(opened, cache, outgoing, publish) => error,
            () = self.reconnect.notified() => SessionError::Asked,
            () = logs.run() => SessionError::Stopping,
            () = commands.run() => SessionError::Stopping,
            () = networks => SessionError::Stopping,
            () = volumes => SessionError::Stopping,
        };

        self.channel.send_replace(None);
        // The event loop exits only when the agent stops.
        let _gone = self.event_loop.send(Message::Disconnected { generation }).await;
        error
    }
}
