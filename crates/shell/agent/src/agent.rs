//! The public handle of an agent: configuration, start and stop.

use std::sync::Arc;
use std::time::Duration;

use disk_storage::LocalDb;
use executor::{ExecError, Executor};
use task_lifecycle::Worker;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use types::entropy::SeededEntropy;
use types::node::NodeDescription;
use types::{NodeId, Task};

use crate::clock::Clock;
use crate::commands::CommandRunner;
use crate::connect::{Connect, SessionFacts};
use crate::data_age::EmptyAtCreation;
use crate::database::{Database, DatabaseError, Writer};
use crate::departure::Departure;
use crate::event_loop::{EventLoop, Message};
use crate::exec::Examiner;
use crate::ingress::Traffic;
use crate::kept_logs::LogShipper;
use crate::limits::{EVENT_QUEUE_MAX, TEAR_DOWN_TIMEOUT};
use crate::networks::NetworkSink;
use crate::peers::{Peer, Peers};
use crate::session_loop::{AgentState, SessionLoop};

/// The configuration of an agent.
#[derive(Clone)]
pub struct Config {
    /// This node.
    pub node: NodeId,
    /// The executor that runs the node's tasks.
    pub executor: Arc<dyn Executor>,
    /// Stores the tasks across restarts; `None` for simulated nodes.
    pub database: Option<LocalDb>,
    /// Opens connections to managers.
    pub connect: Arc<dyn Connect>,
    /// The managers that are known at startup.
    pub managers: Vec<Peer>,
    /// Adds to the description what the executor cannot know, such as the trusted root. Called
    /// each time the node is described.
    pub amend: Arc<dyn Fn(&mut NodeDescription) + Send + Sync>,
    /// Answers `swarmctl doctor`; `None` for simulated nodes.
    pub examiner: Option<Arc<dyn Examiner>>,
    /// The data plane; `None` for simulated nodes.
    pub networks: Option<Arc<dyn NetworkSink>>,
}

/// Why an agent could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The database cannot be read.
    #[error(transparent)]
    Database(#[from] DatabaseError),
    /// The system has no randomness.
    #[error("the operating system gives no random numbers: {0}")]
    Entropy(getrandom::Error),
}

/// A running agent.
#[derive(Debug)]
pub struct Agent {
    executor: Arc<dyn Executor>,
    facts: watch::Receiver<Option<SessionFacts>>,
    state: watch::Receiver<AgentState>,
    channel: watch::Receiver<Option<Channel>>,
    reconnect: Arc<Notify>,
    amendment_changed: Arc<Notify>,
    departure: Departure,
    event_loop: mpsc::Sender<Message>,
    stop: CancellationToken,
    tasks: Vec<JoinHandle<()>>,
}

/// A handle for listing the processes of an agent's tasks.
#[derive(Debug, Clone)]
pub struct Processes(mpsc::WeakSender<Message>);

impl Processes {
    /// Returns the tasks that are running and should keep running, with their process IDs. The list
    /// is empty once the agent has stopped.
    pub async fn list(&self) -> Vec<(Arc<Task>, i32)> {
        let Some(event_loop) = self.0.upgrade() else {
            return Vec::new();
        };

        let (reply, processes) = oneshot::channel();
        let _ended = event_loop.send(Message::Processes(reply)).await;
        processes.await.unwrap_or_default()
    }
}

impl Agent {
    /// Starts an agent on the current runtime. It adopts existing tasks immediately, with or
    /// without a manager.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start(config: Config) -> Result<Self, StartError> {
        Self::start_with(config, None)
    }

    /// As [`Self::start`], on a node whose tasks may have routes.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start_with(
        config: Config,
        traffic: Option<Arc<dyn Traffic>>,
    ) -> Result<Self, StartError> {
        let (worker, writer) = restore_worker(config.database.clone())?;
        let mut seed = [0; 8];
        getrandom::fill(&mut seed).map_err(StartError::Entropy)?;

        let (inbox_sender, inbox) = mpsc::channel(EVENT_QUEUE_MAX);
        let (node_facts, known_facts) = watch::channel(None);
        let (facts_sender, facts) = watch::channel(None);
        let waiting = AgentState::WaitingForExecutor { reason: None };
        let (state_sender, state) = watch::channel(waiting);
        let (channel_sender, channel) = watch::channel(None);
        let (tasks_changed_sender, tasks_changed) = watch::channel(());
        let stop = CancellationToken::new();
        let reconnect = Arc::new(Notify::new());
        let amendment_changed = Arc::new(Notify::new());
        let logs = LogShipper::start(&config, &worker, channel.clone(), traffic.as_deref(), &stop);

        let event_loop = EventLoop {
            worker,
            clock: Clock::start(),
            runner: CommandRunner {
                executor: config.executor.clone(),
                facts: known_facts,
                keeps_data: true,
                traffic,
                logs,
                networks: config.networks.clone(),
                session: channel.clone(),
                empty_at_creation: EmptyAtCreation::default(),
            },
            writer,
            inbox,
            tasks_changed: tasks_changed_sender,
            stop: stop.clone(),
        };

        let departure = Departure {
            connect: config.connect.clone(),
            facts: facts.clone(),
            begun: CancellationToken::new(),
        };

        let sessions = SessionLoop {
            node: config.node,
            executor: config.executor.clone(),
            amend: config.amend,
            examiner: config.examiner,
            networks: config.networks,
            connect: config.connect,
            peers: Peers::new(config.managers),
            entropy: SeededEntropy::new(u64::from_ne_bytes(seed)),
            event_loop: inbox_sender.clone(),
            tasks_changed,
            node_facts,
            facts: facts_sender,
            state: state_sender,
            channel: channel_sender,
            reconnect: reconnect.clone(),
            amendment_changed: amendment_changed.clone(),
            stop: stop.clone(),
        };
        let sessions = run_until_departure(sessions, departure.begun.clone());

        let tasks = vec![tokio::spawn(event_loop.run()), tokio::spawn(sessions)];
        Ok(Self {
            executor: config.executor,
            facts,
            state,
            channel,
            reconnect,
            amendment_changed,
            departure,
            event_loop: inbox_sender,
            stop,
            tasks,
        })
    }

    /// Watches the latest session message; `None` before the first session.
    pub fn facts(&self) -> watch::Receiver<Option<SessionFacts>> {
        self.facts.clone()
    }

    /// Watches the agent's connection state.
    pub fn state(&self) -> watch::Receiver<AgentState> {
        self.state.clone()
    }

    /// Watches the connection of the current session, which is `None` between sessions. Work that
    /// outlives a session uses this to find the next connection.
    pub fn channel(&self) -> watch::Receiver<Option<Channel>> {
        self.channel.clone()
    }

    /// Returns a handle for listing the processes of the tasks.
    pub fn processes(&self) -> Processes {
        Processes(self.event_loop.downgrade())
    }

    /// Returns a handle for announcing that the machine is shutting down.
    pub fn departure(&self) -> Departure {
        self.departure.clone()
    }

    /// Returns the signal that [`Config::amend`] has news. After `notify_one`, the agent describes
    /// its node without waiting for the next period.
    pub fn amendment_changed(&self) -> Arc<Notify> {
        self.amendment_changed.clone()
    }

    /// Ends the current session, if any, and opens a new one, for example to use a new certificate.
    pub fn reconnect(&self) {
        self.reconnect.notify_waiters();
    }

    /// Gracefully stops and removes all tasks, and then removes the networks, because the node has
    /// left its cluster. Returns the number of tasks that remain after `limit`.
    pub async fn remove_all_tasks(&self, limit: Duration) -> usize {
        let (remaining, mut progress) = watch::channel(usize::MAX);
        if self.event_loop.send(Message::RemoveAllTasks(remaining)).await.is_err() {
            return 0; // the agent has ended
        }

        let all_removed = progress.wait_for(|remaining| *remaining == 0);
        // A timeout shows in the returned count.
        drop(tokio::time::timeout(limit, all_removed).await);

        let torn_down = tokio::time::timeout(TEAR_DOWN_TIMEOUT, self.executor.tear_down()).await;
        if let Err(error) = torn_down.unwrap_or_else(|_| Err(ExecError::retry("timed out"))) {
            tracing::warn!(%error, "something of the cluster is left; `swarmd leave` removes it");
        }

        *progress.borrow()
    }

    /// Whether the agent has exited without being stopped. That is a bug, and the node should exit
    /// with an error.
    pub fn has_failed(&self) -> bool {
        !self.stop.is_cancelled() && self.tasks.iter().any(JoinHandle::is_finished)
    }

    /// Signals the agent to stop, without waiting for it.
    pub(crate) fn cancel(&self) {
        self.stop.cancel();
    }

    /// Stops the agent and waits until its database is written. Tasks keep running.
    pub async fn stop(mut self) {
        self.stop.cancel();
        for task in std::mem::take(&mut self.tasks) {
            if let Err(error) = task.await {
                let error = &error as &dyn std::error::Error;
                tracing::error!(error, "a part of the agent failed by a bug");
            }
        }
    }
}

/// Returns a worker with the stored tasks, and the database writer.
fn restore_worker(db: Option<LocalDb>) -> Result<(Worker, Option<Writer>), DatabaseError> {
    let Some(db) = db else {
        return Ok((Worker::default(), None));
    };

    let database = Database::open(db)?;
    let worker = Worker::new(database.load()?);
    Ok((worker, Some(database.writer())))
}

/// Runs the session loop until a departure begins. The loop is then suspended and not dropped,
/// because the node would treat its closed channels as a failure of the agent.
async fn run_until_departure(sessions: SessionLoop, begun: CancellationToken) {
    let stop = sessions.stop.clone();
    let mut run = Box::pin(sessions.run());
    if begun.run_until_cancelled(&mut run).await.is_none() {
        stop.cancelled().await;
    }
}

/// Dropping an agent stops it without waiting for the database.
impl Drop for Agent {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
