//! One session with one manager: heartbeats, assignments, session messages and status reports.
//!
//! [`OpenSession::open`] registers the node, and [`Session::run`] then runs a loop for each kind of
//! traffic. All loops run in one tokio task, and the session ends when any of them does. See
//! "Sessions" in `design/agent.md`.

use std::time::Duration;

use executor::Executor;
use rpc::api::dispatcher_client::DispatcherClient;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};
use types::EngineLabel;
use types::node::{NODE_TIME_KEY, NodeDescription};
use wire::api;

use crate::connect::{ConnectError, SessionFacts};
use crate::convert::{MessageError, SpecCache, status_updates, unreadable};
use crate::description::DescriptionCache;
use crate::event_loop::{Message, Outgoing};
use crate::limits::{CALL_TIMEOUT, DESCRIBE_PERIOD, EXECUTOR_RETRY_DELAY, MESSAGE_BYTES_MAX};
use crate::peers::Peer;

/// The reason why a session ended or could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// No manager is known.
    #[error("no manager is known to connect to")]
    NoManager,
    /// The manager could not be reached.
    #[error("cannot connect to manager {addr}")]
    Connect {
        /// The manager's address.
        addr: String,
        /// The cause.
        source: ConnectError,
    },
    /// The manager refused a call or ended a stream.
    #[error("manager refused {call}: {}", status.message())]
    Refused {
        /// The name of the call.
        call: &'static str,
        /// The manager's response.
        status: Box<Status>,
    },
    /// The manager did not answer in time.
    #[error("manager did not answer {0} within 5 s")]
    NoAnswer(&'static str),
    /// The manager ended a stream without an error.
    #[error("manager ended the stream of {0}")]
    Ended(&'static str),
    /// The manager has another session for this node now.
    #[error("manager began another session")]
    Replaced,
    /// A message could not be understood.
    #[error(transparent)]
    Unreadable(#[from] MessageError),
    /// The node asked for another session.
    #[error("the node asked for a new session")]
    Asked,
    /// The executor has not answered for too long: the node can run nothing.
    #[error("{0}")]
    Executor(String),
    /// The agent is stopping.
    #[error("the agent is stopping")]
    Stopping,
}

impl SessionError {
    /// The gRPC code of a refusal.
    pub fn code(&self) -> Option<Code> {
        match self {
            Self::Refused { status, .. } => Some(status.code()),
            _ => None,
        }
    }

    /// Whether the node was removed from the cluster. This is permanent, because node IDs are never
    /// reused.
    pub fn is_node_removed(&self) -> bool {
        match self {
            Self::Refused { status, .. } => rpc::Refusal::of(status) == Some(rpc::Refusal::Removed),
            _ => false,
        }
    }

    /// Returns the manager's address if it has a different root CA from this node.
    pub fn root_ca_mismatch(&self) -> Option<&str> {
        let Self::Connect { addr, source } = self else {
            return None;
        };
        let cause = transport::explain(source.as_ref())?;
        cause.is_other_root().then_some(addr)
    }

    /// Returns the manager's message if another machine is using this node's identity.
    pub fn duplicate_node_message(&self) -> Option<&str> {
        match self {
            Self::Refused { status, .. } if status.code() == Code::AlreadyExists => {
                Some(status.message())
            }
            _ => None,
        }
    }
}

/// Reports why this node cannot open a session. The manager records the reason and refuses the
/// call.
pub(crate) async fn report_unavailable(
    channel: Channel,
    mut description: NodeDescription,
    machine: Option<u64>,
    outage: &str,
) -> SessionError {
    EngineLabel::ExecutorProblem.set(&mut description.engine.labels, outage);

    let client = DispatcherClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    match open_stream(client, &description, machine, String::new()).await {
        Ok(_) => SessionError::Asked,
        Err(error) => error,
    }
}

/// A session that was opened and not yet announced to the worker.
pub(crate) struct OpenSession {
    pub(crate) client: Client,
    pub(crate) id: String,
    stream: Streaming<api::SessionMessage>,
    first: api::SessionMessage,
    machine: Option<u64>,
}

pub(crate) type Client = DispatcherClient<Channel>;

/// The dependencies of a running session.
pub(crate) struct Session<'a> {
    pub(crate) generation: u64,
    pub(crate) executor: &'a dyn Executor,
    pub(crate) amend: &'a (dyn Fn(&mut NodeDescription) + Send + Sync),
    pub(crate) amendment_changed: &'a Notify,
    pub(crate) event_loop: &'a mpsc::Sender<Message>,
    pub(crate) facts: &'a watch::Sender<Option<SessionFacts>>,
}

fn refused(call: &'static str) -> impl Fn(Status) -> SessionError {
    move |status| SessionError::Refused { call, status: Box::new(status) }
}

/// Awaits a call to the manager, with a timeout of [`CALL_TIMEOUT`].
async fn call_manager<T>(
    call: &'static str,
    work: impl Future<Output = Result<T, Status>>,
) -> Result<T, SessionError> {
    match timeout(CALL_TIMEOUT, work).await {
        Ok(result) => result.map_err(refused(call)),
        Err(_) => Err(SessionError::NoAnswer(call)),
    }
}

async fn next_message<T>(call: &'static str, stream: &mut Streaming<T>) -> Result<T, SessionError> {
    let message = stream.message().await.map_err(refused(call))?;
    message.ok_or(SessionError::Ended(call))
}

// === impl OpenSession ===

impl OpenSession {
    /// Opens a session, and waits for the manager's first message.
    pub(crate) async fn open(
        channel: Channel,
        description: &NodeDescription,
        machine: Option<u64>,
    ) -> Result<Self, SessionError> {
        let client = DispatcherClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let (stream, first) =
            open_stream(client.clone(), description, machine, String::new()).await?;
        Ok(Self { client, id: first.session_id.clone(), stream, first, machine })
    }
}

async fn open_stream(
    mut client: Client,
    description: &NodeDescription,
    machine: Option<u64>,
    session_id: String,
) -> Result<(Streaming<api::SessionMessage>, api::SessionMessage), SessionError> {
    const CALL: &str = "a session";
    let mut request = tonic::Request::new(api::SessionRequest {
        description: Some(description.into()),
        session_id,
    });
    if let Some(machine) = machine {
        request.metadata_mut().insert(transport::MACHINE_KEY, machine.into());
    }

    let handshake = async {
        let mut stream = client.session(request).await?.into_inner();
        let first = stream.message().await?;
        Ok((stream, first))
    };
    let (stream, first) = call_manager(CALL, handshake).await?;
    Ok((stream, first.ok_or(SessionError::Ended(CALL))?))
}

// === impl Session ===

impl Session<'_> {
    /// Runs the session until one of its loops fails.
    pub(crate) async fn run(
        &self,
        opened: OpenSession,
        cache: &mut DescriptionCache,
        outbox: mpsc::Receiver<Outgoing>,
        publish: impl FnMut(&SessionFacts) + Send,
    ) -> SessionError {
        let resync = Notify::new();
        let descriptions = cache.description.subscribe();
        let client = opened.client.clone();
        let id = opened.id.clone();

        tokio::select! {
            Err(error) = send_heartbeats(client.clone(), &id) => error,
            Err(error) = self.receive_assignments(client.clone(), &id, &resync) => error,
            Err(error) = self.send_reports(client, &id, outbox, &resync) => error,
            Err(error) = self.receive_session_messages(opened, descriptions, publish) => error,
            error = self.refresh_description(cache) => error,
        }
    }

    /// Forwards assignments to the event loop. On `resync`, reopens the stream, which then begins
    /// with a complete set.
    async fn receive_assignments(
        &self,
        mut client: Client,
        session: &str,
        resync: &Notify,
    ) -> Result<(), SessionError> {
        const CALL: &str = "assignments";
        let mut specs = SpecCache::default();
        loop {
            let request = api::AssignmentsRequest { session_id: session.to_owned() };
            let mut stream = call_manager(CALL, client.assignments(request)).await?.into_inner();

            loop {
                let message = tokio::select! {
                    message = next_message(CALL, &mut stream) => message?,
                    () = resync.notified() => break,
                };
                let message = specs.read_assignments(message)?;
                let generation = self.generation;
                self.notify(Message::Assignments { generation, message }).await?;
            }
        }
    }

    async fn send_reports(
        &self,
        mut client: Client,
        session: &str,
        mut outbox: mpsc::Receiver<Outgoing>,
        resync: &Notify,
    ) -> Result<(), SessionError> {
        const CALL: &str = "a status report";
        while let Some(outgoing) = outbox.recv().await {
            let (report, statuses) = match outgoing {
                Outgoing::Resync => {
                    resync.notify_one();
                    continue;
                }
                Outgoing::Report { report, statuses } => (report, statuses),
            };

            let mut request = tonic::Request::new(api::UpdateTaskStatusRequest {
                session_id: session.to_owned(),
                updates: status_updates(&statuses),
            });
            rpc::reason::attach(request.metadata_mut(), statuses.iter().map(|(_, status)| status));

            let accepted = match call_manager(CALL, client.update_task_status(request)).await {
                Ok(_) => true,
                // The report could not be committed, but the session is still valid.
                Err(error) if error.code() == Some(Code::Unavailable) => false,
                Err(error) => return Err(error),
            };

            self.notify(Message::Reported { generation: self.generation, report, accepted })
                .await?;
        }
        Err(SessionError::Stopping)
    }

    /// Receives session messages, and reopens the stream when the node description changes.
    async fn receive_session_messages(
        &self,
        opened: OpenSession,
        mut descriptions: watch::Receiver<NodeDescription>,
        mut publish: impl FnMut(&SessionFacts) + Send,
    ) -> Result<(), SessionError> {
        const CALL: &str = "session messages";
        let OpenSession { client, id, mut stream, first, machine } = opened;
        let mut message = first;

        loop {
            if message.session_id != id {
                return Err(SessionError::Replaced);
            }

            let facts = read_facts(message)?;
            publish(&facts);
            self.facts.send_replace(Some(facts));

            message = tokio::select! {
                message = next_message(CALL, &mut stream) => message?,
                Ok(()) = descriptions.changed() => {
                    let description = descriptions.borrow_and_update().clone();
                    let reopened = open_stream(client.clone(), &description, machine, id.clone());
                    let (new_stream, first) = reopened.await?;
                    stream = new_stream;
                    first
                }
            };
        }
    }

    /// Refreshes the node description periodically. Returns when the executor has been failing for
    /// too long, so that the node gets no more tasks.
    async fn refresh_description(&self, cache: &mut DescriptionCache) -> SessionError {
        // Refresh immediately, because the cached description may be from an earlier session.
        let mut pause = Duration::ZERO;
        loop {
            let engine_changed = async {
                match self.executor.engine() {
                    Some(engine) => engine.description_changed().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = engine_changed => {}
                () = self.amendment_changed.notified() => {}
                () = sleep(pause) => {}
            }

            pause = match cache.refresh(self.executor, self.amend).await {
                Ok(()) => DESCRIBE_PERIOD,
                Err(reason) if cache.is_stale() => return SessionError::Executor(reason),
                Err(_) => EXECUTOR_RETRY_DELAY,
            };
        }
    }

    async fn notify(&self, message: Message) -> Result<(), SessionError> {
        let sent = self.event_loop.send(message).await;
        sent.map_err(|_| SessionError::Stopping)
    }
}

async fn send_heartbeats(mut client: Client, session: &str) -> Result<(), SessionError> {
    const CALL: &str = "a heartbeat";
    loop {
        let mut request = Request::new(api::HeartbeatRequest { session_id: session.to_owned() });
        request.metadata_mut().insert(NODE_TIME_KEY, crate::clock::wall_clock().0.into());

        let response = call_manager(CALL, client.heartbeat(request)).await?.into_inner();
        sleep(heartbeat_period(&response)).await;
    }
}

/// Returns the heartbeat period. A missing or zero period becomes the default, to avoid a busy
/// loop.
fn heartbeat_period(response: &api::HeartbeatResponse) -> Duration {
    let requested = response.period.and_then(|period| Duration::try_from(period).ok());
    requested.filter(|period| !period.is_zero()).unwrap_or(types::defaults::HEARTBEAT_PERIOD)
}

fn read_facts(message: api::SessionMessage) -> Result<SessionFacts, MessageError> {
    const WHAT: &str = "a session message";
    let node = message.node.ok_or(MessageError::Empty("the node's record"))?;
    let managers = message.managers.into_iter().filter_map(|manager| {
        let peer = manager.peer?;
        let node = peer.node_id.parse().ok();
        let addr = peer.addr;
        Some((Peer { node, addr }, manager.weight))
    });
    let keys = message.network_bootstrap_keys.into_iter();

    Ok(SessionFacts {
        node: node.try_into().map_err(unreadable(WHAT))?,
        managers: managers.collect(),
        keys: keys.map(Into::into).collect(),
        root_ca: message.root_ca,
    })
}
