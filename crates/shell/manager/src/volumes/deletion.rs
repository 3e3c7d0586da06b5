//! Answers a request to delete a volume in place of the engine, with a removal that can be undone.
//! The rules are in `control::volume::removal`.

use std::sync::Arc;

use cluster_state::{Change, State};
use control::volume::removal::{Deletion, Requester};
use raft_store::entropy::SystemEntropy;
use raft_store::{ReplicatedStore, clock};
use tokio::sync::mpsc;
use tonic::Status;
use types::OperationId;
use types::operation::Phase;
use types::removal::KEPT_UNTIL_HEADER;
use wire::swarm::v1 as pb;
use wire::swarm::v1::exec_output::Output;

use crate::services::control_api::ControlApi;

/// The statuses with which an engine answers.
const DELETED: u32 = 204;
const IN_USE: u32 = 409;
const FAILED: u32 = 500;

/// The number of messages of an answer: its head, its body and its end.
const MESSAGES_MAX: usize = 3;

type Outputs = mpsc::Receiver<Result<pb::ExecOutput, Status>>;

/// Returns who makes the current call.
pub(crate) fn requester(state: &State) -> Result<Requester, Status> {
    Ok(Requester::of(state, transport::current_login()?, clock::now()))
}

/// Starts the removal, and returns the stream on which the client gets its result.
pub(crate) async fn answer(
    control: &ControlApi,
    store: &Arc<ReplicatedStore>,
    deletion: &Deletion,
) -> Result<Outputs, Status> {
    let id = OperationId::random(&mut SystemEntropy);
    let started = control.edit(|draft: &mut _| deletion.start(draft, id)).await?.into_inner();

    let (outputs, reader) = mpsc::channel(MESSAGES_MAX);
    let store = store.clone();
    tokio::spawn(async move {
        let result = match started {
            Err(why) => Ok(refusal(IN_USE, &why)),
            Ok(()) => tokio::select! {
                result = await_result(&store, id) => result,
                () = outputs.closed() => return,
            },
        };

        let messages = match result {
            Ok(all) => {
                all.into_iter().map(|one| Ok(pb::ExecOutput { output: Some(one) })).collect()
            }
            Err(status) => vec![Err(status)],
        };
        for message in messages {
            let _nobody_waits = outputs.send(message).await;
        }
    });
    Ok(reader)
}

async fn await_result(
    store: &Arc<ReplicatedStore>,
    id: OperationId,
) -> Result<Vec<Output>, Status> {
    let is_news = |change: &Change| matches!(change, Change::Operation(_) | Change::Node(_));
    let (first, mut cursor) = store.subscribe();
    let mut next = Some(first);

    while let Some(state) = next {
        let Some(removal) = state.operations().get(id) else { break };
        match removal.phase {
            Phase::Done => return Ok(success(&state, removal)),
            Phase::Failed => {
                let status = if removal.outcome.is_in_use { IN_USE } else { FAILED };
                return Ok(refusal(status, &removal.outcome.message));
            }
            _ if state.is_node_lost(removal.node) => break,
            _ => drop(state),
        }
        next = cursor.next_where(is_news).await;
    }
    Err(Status::unavailable("its node has not answered, and removes the volume when it returns"))
}

fn success(state: &State, done: &types::Operation) -> Vec<Output> {
    let kept_until = done.as_removed_volume().map(|removal| pb::Header {
        name: KEPT_UNTIL_HEADER.to_owned(),
        value: state.wall_time(removal.kept_until()).0.to_string(),
    });
    let head = pb::EngineAnswer { status: DELETED, headers: kept_until.into_iter().collect() };
    vec![Output::Answer(head), Output::ExitCode(0)]
}

fn refusal(status: u32, why: &str) -> Vec<Output> {
    let json = pb::Header { name: "content-type".to_owned(), value: "application/json".to_owned() };
    let body = serde_json::json!({"message": why}).to_string();
    vec![
        Output::Answer(pb::EngineAnswer { status, headers: vec![json] }),
        Output::Stdout(body.into_bytes().into()),
        Output::ExitCode(0),
    ]
}
