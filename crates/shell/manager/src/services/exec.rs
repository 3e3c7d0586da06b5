//! The exec broker, which relays commands to the nodes that run the tasks, and their output back.
//!
//! Each node keeps a `Listen` stream open. A client's `Run` call becomes an *offer* on that stream,
//! which the node accepts by calling `Serve`. The broker then joins the client's stream to the
//! node's. If one breaks, the other is closed, and the node terminates the command. See "Exec" in
//! `design/agent.md`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use cluster_state::State;
use control::volume::removal::Deletion;
use raft_store::ReplicatedStore;
use raft_store::entropy::random_id;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};
use transport::Caller;
use types::{NodeId, TaskState};
use wire::swarm::v1 as pb;
use wire::swarm::v1::exec_input::Input;
use wire::swarm::v1::exec_output::Output;

use crate::leader::one_offs::OneOffs;
use crate::services::control_api::ControlApi;
use crate::services::control_api::access::principal;
use crate::services::control_api::status::OrStatus;
use crate::volumes::deletion;

/// The number of buffered input or output chunks.
const QUEUE: usize = 32;

/// The number of queued offers per node. A connected node takes them at once.
const OFFERS_QUEUE: usize = 256;

/// How long a node may take to accept a command.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(5);

type Inputs = mpsc::Receiver<Result<pb::ExecInput, Status>>;
type Outputs = mpsc::Sender<Result<pb::ExecOutput, Status>>;

/// A command that was offered to a node and is not accepted yet.
struct PendingCommand {
    node: NodeId,
    inputs: Inputs,
    outputs: Outputs,
    /// Cancelled when either stream ends, to close the other.
    cancel: CancellationToken,
}

#[derive(Default)]
struct BrokerState {
    listeners: BTreeMap<NodeId, mpsc::Sender<Result<pb::ExecOffer, Status>>>,
    offered: BTreeMap<String, PendingCommand>,
}

/// Serves `swarm.v1.Exec`.
#[derive(Clone)]
pub struct ExecBroker {
    store: Arc<ReplicatedStore>,
    control: ControlApi,
    inner: Arc<Mutex<BrokerState>>,
    one_offs: OneOffs,
}

impl ExecBroker {
    /// Creates a broker with no connected nodes.
    pub fn new(store: Arc<ReplicatedStore>, control: ControlApi) -> Self {
        Self { store, control, inner: Arc::default(), one_offs: OneOffs::default() }
    }

    /// Returns the leases that clients renew through this service.
    pub fn one_offs(&self) -> OneOffs {
        self.one_offs.clone()
    }

    fn inner(&self) -> MutexGuard<'_, BrokerState> {
        self.inner.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Offers a command to its node, and returns the offer's ID.
    fn offer(&self, offered: PendingCommand) -> Result<String, Status> {
        let node = offered.node;
        let id = random_id();

        let mut inner = self.inner();
        let offer = pb::ExecOffer { id: id.clone() };
        let listener = inner.listeners.get(&node);
        if listener.is_none_or(|listener| listener.try_send(Ok(offer)).is_err()) {
            drop(inner);
            return Err(self.not_connected(node));
        }

        inner.offered.insert(id.clone(), offered);
        Ok(id)
    }

    fn not_connected(&self, node: NodeId) -> Status {
        let name = self.store.state().node_name(node);
        Status::failed_precondition(format!(
            "node {name} takes no commands: it is not connected, or a stock Docker Engine"
        ))
    }

    fn is_connected(&self, node: NodeId) -> bool {
        self.inner().listeners.get(&node).is_some_and(|listener| !listener.is_closed())
    }

    /// Relays the client's input to the node until either side closes.
    async fn relay_input(
        self,
        id: String,
        first: pb::ExecInput,
        mut incoming: Streaming<pb::ExecInput>,
        inputs: mpsc::Sender<Result<pb::ExecInput, Status>>,
        cancel: CancellationToken,
    ) {
        let _ends_both = cancel.clone().drop_guard();

        let mut next = Some(first);
        let forward_input = async {
            while let Some(input) = next {
                if inputs.send(Ok(input)).await.is_err() {
                    return;
                }
                next = incoming.message().await.ok().flatten();
            }
        };

        let expire_offer = async {
            sleep(ACCEPT_TIMEOUT).await;
            let offered = self.inner().offered.remove(&id);
            match offered {
                Some(offered) => {
                    let name = self.store.state().node_name(offered.node);
                    let text = format!("node {name} did not begin with the command");
                    let _nobody_waits = offered.outputs.send(Err(Status::unavailable(text))).await;
                }
                // The node has accepted the offer, so the timeout no longer applies.
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            () = forward_input => {}
            () = expire_offer => {}
            () = inputs.closed() => {}
            () = cancel.cancelled() => {}
        }
        self.inner().offered.remove(&id);
    }
}

/// Returns the target node of a first message. Commands and connections need a running task.
fn node_of(state: &State, first: &pb::ExecInput) -> Result<NodeId, Status> {
    let (id, must_run) = match &first.input {
        Some(Input::Command(command)) if command.words.is_empty() => {
            return Err(Status::invalid_argument("name a command"));
        }
        Some(Input::Command(command)) => (&command.task_id, true),
        Some(Input::Connect(connect)) => (&connect.task_id, true),
        Some(Input::Attach(attach)) => (&attach.task_id, false),
        Some(Input::Request(request)) if request.task_id.is_empty() => {
            let node = control::crud::find(state.nodes(), &request.node_id);
            return Ok(node.or_status()?.id);
        }
        Some(Input::Examine(examine)) => {
            let node = control::crud::find(state.nodes(), &examine.node_id);
            return Ok(node.or_status()?.id);
        }
        Some(Input::Request(request)) => (&request.task_id, false),
        _ => {
            let text = "the first message names no command";
            return Err(Status::invalid_argument(text));
        }
    };

    let Some(task) = id.parse().ok().and_then(|id| state.tasks().get(id)) else {
        return Err(Status::not_found(format!("task {id} not found")));
    };
    if matches!(&first.input, Some(Input::Request(request)) if request.operation == "archive") {
        control::task_files::check_current(state, task).or_status()?;
    }

    let is_usable = !must_run || task.status.state == TaskState::Running;
    if is_usable && let Some(node) = task.node_id {
        return Ok(node);
    }

    let text = format!("task {id} does not run, it is {}", task.status.state);
    Err(Status::failed_precondition(text))
}

/// Relays the node's output to the client.
async fn relay_output(
    mut incoming: Streaming<pb::ExecOutput>,
    outputs: Outputs,
    cancel: CancellationToken,
) {
    let _ends_both = cancel.clone().drop_guard();
    loop {
        let received = tokio::select! {
            output = incoming.message() => output,
            () = outputs.closed() => return,
            () = cancel.cancelled() => Ok(None),
        };

        let (output, is_last) = match received {
            Ok(Some(output)) => {
                let is_last = matches!(
                    output.output,
                    Some(Output::ExitCode(_) | Output::Failure(_) | Output::Examination(_))
                );
                (Ok(output), is_last)
            }
            _ => {
                let text = "the connection to the task's node broke, and the command was ended";
                (Err(Status::unavailable(text)), true)
            }
        };

        if outputs.send(output).await.is_err() || is_last {
            return;
        }
    }
}

impl rpc::v1::exec_server::Exec for ExecBroker {
    type RunStream = ReceiverStream<Result<pb::ExecOutput, Status>>;
    type ListenStream = ReceiverStream<Result<pb::ExecOffer, Status>>;
    type ServeStream = ReceiverStream<Result<pb::ExecInput, Status>>;

    async fn run(
        &self,
        request: Request<Streaming<pb::ExecInput>>,
    ) -> Result<Response<Self::RunStream>, Status> {
        let mut incoming = request.into_inner();
        let first = incoming.message().await?.unwrap_or_default();
        let state = self.store.state();
        principal(&state)?.may_run(&state, &first).or_status()?;
        let node = node_of(&state, &first)?;

        // The data of a volume is kept for a while, whichever client deletes it.
        if let Some(Input::Request(request)) = &first.input
            && let Some(wanted) =
                Deletion::of(&state, request, node, deletion::requester(&state)?).or_status()?
        {
            if !self.is_connected(node) || state.is_node_lost(node) {
                return Err(self.not_connected(node));
            }
            let outputs = Box::pin(deletion::answer(&self.control, &self.store, &wanted)).await?;
            return Ok(Response::new(ReceiverStream::new(outputs)));
        }

        let (sender, inputs) = mpsc::channel(QUEUE);
        let (outputs, reader) = mpsc::channel(QUEUE);
        let cancel = CancellationToken::new();
        let id = self.offer(PendingCommand { node, inputs, outputs, cancel: cancel.clone() })?;
        tokio::spawn(self.clone().relay_input(id, first, incoming, sender, cancel));
        Ok(Response::new(ReceiverStream::new(reader)))
    }

    async fn renew(
        &self,
        request: Request<pb::RenewLeaseRequest>,
    ) -> Result<Response<pb::RenewLeaseResponse>, Status> {
        let state = self.store.state();
        let service =
            control::crud::find(state.services(), &request.get_ref().service_id).or_status()?;
        principal(&state)?.require_service(&state, service).or_status()?;
        self.one_offs.renew(service.id);
        Ok(Response::new(pb::RenewLeaseResponse {}))
    }

    async fn listen(
        &self,
        request: Request<pb::ListenExecRequest>,
    ) -> Result<Response<Self::ListenStream>, Status> {
        let node = Caller::of(&request)?.node_id()?;
        let (listener, offers) = mpsc::channel(OFFERS_QUEUE);
        self.inner().listeners.insert(node, listener);
        Ok(Response::new(ReceiverStream::new(offers)))
    }

    async fn serve(
        &self,
        request: Request<Streaming<pb::ExecOutput>>,
    ) -> Result<Response<Self::ServeStream>, Status> {
        let node = Caller::of(&request)?.node_id()?;
        let mut incoming = request.into_inner();
        let first = incoming.message().await?.unwrap_or_default();
        let Some(Output::OfferId(id)) = first.output else {
            return Err(Status::invalid_argument("the first message names no offer"));
        };

        let mut inner = self.inner();
        let is_for_node = inner.offered.get(&id).is_some_and(|offered| offered.node == node);
        let offered = if is_for_node { inner.offered.remove(&id) } else { None };
        drop(inner);

        let offered = offered.ok_or_else(|| Status::not_found(format!("no command {id}")))?;
        tokio::spawn(relay_output(incoming, offered.outputs, offered.cancel));
        Ok(Response::new(ReceiverStream::new(offered.inputs)))
    }
}
