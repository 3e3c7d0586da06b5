//! Asks the nodes for their measurements.

use std::collections::BTreeMap;
use std::sync::Arc;

use manager_client::worst_case;
use prost::Message;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use tonic::{Response, Status};
use wire::swarm::v1::exec_input::Input;
use wire::swarm::v1::exec_output::Output;
use wire::swarm::v1::{
    Examination, ExamineNode, ExamineRequest, ExecInput, IngressStatus, StatusRequest,
    StatusResponse, SurveyRequest, SurveyResponse, SurveyedNode,
};

use crate::client::{Client, call};
use crate::error::{CliError, Result};

/// The maximum number of nodes to examine at once. Each node connects to every manager.
const CONCURRENCY_MAX: usize = 8;

/// The maximum number of peers that each node probes. With up to 65 nodes, all pairs are probed.
const PEERS_MAX: usize = 64;

/// The input of all checks. Its `Debug` output is part of the bundle.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// The error if the daemon is unreachable. All other fields are then empty.
    pub(super) daemon_error: Option<String>,
    /// Whether that error is the daemon's refusal of the caller.
    pub(super) is_denied: bool,
    pub(super) survey: SurveyResponse,
    /// The cluster status, or `None` if the connected node is a worker.
    pub(super) status: Option<StatusResponse>,
    /// The measurements of each examined node, by node ID.
    pub(super) examined: BTreeMap<String, Examination>,
    /// Why a node that was asked did not answer, by node ID.
    pub(super) failed: BTreeMap<String, String>,
    /// The worst effect of losing one node, if the leader has answered.
    pub(super) worst_case: Option<String>,
    /// The floating addresses and the hosts without protection, if the ingress is enabled.
    pub(super) ingress: Option<IngressStatus>,
}

pub(super) async fn evidence(client: Result<Client>, with_tasks: bool) -> Evidence {
    let collected = async { collect(&client?, with_tasks).await };
    let collected = collected.await;
    collected.unwrap_or_else(|error| Evidence {
        daemon_error: Some(error.to_string()),
        is_denied: matches!(
            error,
            CliError::Call {
                code: tonic::Code::PermissionDenied | tonic::Code::Unauthenticated,
                ..
            }
        ),
        ..Evidence::default()
    })
}

/// Returns whether the client acts as a user, and not through a control socket.
async fn is_user(client: &Client) -> bool {
    let mut users = client.users();
    let request = wire::swarm::v1::WhoAmIRequest {};
    let user = call("look up the user", users.who_am_i(request)).await;
    user.is_ok_and(|user| !user.name.is_empty())
}

async fn collect(client: &Client, with_tasks: bool) -> Result<Evidence> {
    let request = SurveyRequest { with_tasks };
    let survey = match call("ask the daemon", client.doctor().survey(request)).await {
        // The port for users does not serve this call, not even to an admin.
        Err(error) if !error.is_transient() && !error.is_forbidden() && is_user(client).await => {
            let refusal = tonic::Status::permission_denied("a user may not examine nodes");
            Err(CliError::call("ask the daemon", &refusal))
        }
        other => other,
    }?;

    let mut evidence = Evidence { survey, ..Evidence::default() };
    if evidence.survey.is_manager {
        let attempt = "ask for the status";
        let status = call(attempt, client.cluster().status(StatusRequest {})).await?;
        // Prefer the addresses of the raft members. The survey's addresses come from the agent's
        // last session, and may be out of date.
        evidence.survey.manager_addrs = status.members.iter().map(|m| m.addr.clone()).collect();
        if status.has_quorum {
            evidence.worst_case = worst_case::of(client, "").await.map(|worst| worst.line);
            let ingress = crate::ingress::status(client).await.ok();
            // The settings are left out, because the bundle contains this evidence.
            evidence.ingress = ingress.filter(|i| i.enabled).map(|ingress| IngressStatus {
                addresses: ingress.addresses,
                unprotected_hosts: ingress.unprotected_hosts,
                unprotected_count: ingress.unprotected_count,
                ..IngressStatus::default()
            });
        }
        evidence.status = Some(status);
    }

    examine_nodes(client, &mut evidence).await;
    Ok(evidence)
}

/// Examines the reachable nodes concurrently, and adds the results to the evidence.
async fn examine_nodes(client: &Client, evidence: &mut Evidence) {
    let mut running = JoinSet::new();
    let permits = Arc::new(Semaphore::new(CONCURRENCY_MAX));
    for id in reachable(evidence) {
        let client = client.clone();
        let permits = permits.clone();
        let request = request_for(&evidence.survey, &id);
        let is_local = id == evidence.survey.node_id;
        running.spawn(async move {
            let _permit = permits.acquire().await;
            let attempt = "examine the node";
            let answer = if is_local {
                call(attempt, client.doctor().examine(request)).await
            } else {
                call(attempt, through_leader(&client, &id, request)).await
            };
            (id, answer)
        });
    }

    for (id, answer) in running.join_all().await {
        match answer {
            Ok(examination) => {
                evidence.examined.insert(id, examination);
            }
            Err(error) => {
                evidence.failed.insert(id, error.to_string());
            }
        }
    }
}

/// The IDs of the nodes to examine. Other nodes are reached through the leader.
fn reachable(evidence: &Evidence) -> Vec<String> {
    let survey = &evidence.survey;
    let status = evidence.status.as_ref();
    let has_quorum = status.is_some_and(|status| status.has_quorum);
    let others = survey.nodes.iter().filter(|node| {
        has_quorum && node.id != survey.node_id && !node.is_down && !node.is_stock_engine
    });
    let ids = [&survey.node_id].into_iter().chain(others.map(|n| &n.id));
    ids.cloned().collect()
}

fn request_for(survey: &SurveyResponse, id: &str) -> ExamineRequest {
    let is_peer = |node: &&SurveyedNode| node.id != id && node.answers_probes && !node.is_down;
    // Each node begins with the nodes after itself, so that the probes of a large cluster spread
    // out.
    let at = survey.nodes.iter().position(|node| node.id == id);
    let (before, after) = survey.nodes.split_at(at.unwrap_or_default());
    let peers = after.iter().chain(before).filter(is_peer).take(PEERS_MAX);
    // Nodes probe their WireGuard peers by themselves.
    let plain = peers.filter(|_| !survey.encrypts_traffic);
    let others = after.iter().chain(before).filter(|n| n.id != id && !n.is_down);
    let proxies = others.map(|n| n.proxy_addr.clone()).filter(|addr| !addr.is_empty());
    ExamineRequest {
        manager_addrs: survey.manager_addrs.clone(),
        peer_ips: plain.map(|node| node.ip.clone()).collect(),
        proxy_addrs: proxies.take(PEERS_MAX).collect(),
        data_path_port: survey.data_path_port,
        volumes: Vec::new(),
    }
}

/// Examines any node that has a session with the leader.
pub(crate) async fn through_leader(
    client: &Client,
    id: &str,
    request: ExamineRequest,
) -> Result<Response<Examination>, Status> {
    let input =
        Some(Input::Examine(ExamineNode { node_id: id.to_owned(), request: Some(request) }));
    // Keep the input stream open, because closing it would cancel the request.
    let inputs = tokio_stream::once(ExecInput { input }).chain(tokio_stream::pending());
    let mut outputs = client.exec().run(inputs).await?.into_inner();
    match outputs.message().await?.and_then(|message| message.output) {
        Some(Output::Examination(bytes)) => Examination::decode(bytes)
            .map(Response::new)
            .map_err(|why| Status::internal(why.to_string())),
        Some(Output::Failure(why)) => Err(Status::aborted(why)),
        _ => Err(Status::aborted("the connection to the node was lost")),
    }
}
