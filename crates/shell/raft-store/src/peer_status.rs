//! Polls the other managers for their version, feature level and problems.
//!
//! Every manager polls every other. The status call needs neither a leader nor a write, so it works
//! during an outage, and every release supports it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leadership::member::Member;
use tonic::Status;
use tonic::transport::Channel;
use transport::Dialer;
use wire::swarm::v1 as pb;

use crate::quorum::Quorum;
use crate::raft::Raft;
use crate::report::{ManagerReport, ManagerReports};

/// The polling interval.
const PERIOD: Duration = Duration::from_secs(2);

/// The timeout of a status call, including the time to connect.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// Fetches the status of a manager.
pub async fn fetch_status(channel: Channel) -> Result<pb::StatusResponse, Status> {
    let mut client = rpc::v1::cluster_client::ClusterClient::new(channel);
    let answer = tokio::time::timeout(STATUS_TIMEOUT, client.status(pb::StatusRequest {})).await;
    let answer = answer.map_err(|_| Status::deadline_exceeded("no answer in time"))?;
    answer.map(tonic::Response::into_inner)
}

/// Keeps the reports in `raft` up to date until the future is dropped.
pub async fn run(raft: Arc<Raft>, dialer: Dialer, local_id: u64) {
    let mut channels = BTreeMap::new();
    loop {
        let mut previous = std::mem::take(&mut channels);
        let channel_to = |member: Member| {
            let key = (member.raft_id, member.addr);
            let dial = || dialer.connect_lazily(&key.1, Some(member.node_id)).ok();
            let channel = previous.remove(&key).or_else(dial)?;
            Some((key, channel))
        };
        let others = raft.members().into_iter().filter(|member| member.raft_id != local_id);
        channels.extend(others.filter_map(channel_to));

        let answers = join_all(channels.values().cloned().map(fetch_status)).await;
        let reports: ManagerReports = channels
            .keys()
            .zip(answers)
            .filter_map(|((id, _), answer)| Some((*id, ManagerReport::of(answer.ok()?)?)))
            .collect();

        // Reconnect after a failure, because the connection may be using an outdated certificate.
        channels.retain(|(id, _), _| reports.contains_key(id));
        raft.set_peer_reports(reports);
        tokio::time::sleep(PERIOD).await;
    }
}

/// Returns a node's host name, or else its ID.
pub fn name(state: &cluster_state::State, node: types::NodeId) -> String {
    let name = state.nodes().get(node).map(|node| node.hostname()).filter(|name| !name.is_empty());
    name.map_or_else(|| node.to_string(), str::to_owned)
}

/// Summarizes the problems of all managers in one line, if there are any.
pub fn problems(state: &cluster_state::State, quorum: &dyn Quorum) -> Option<String> {
    let reports = quorum.reports();
    let describe = |member: &Member| {
        let problem = reports.get(&member.raft_id)?.problems.first()?;
        Some(format!("{}: {}", name(state, member.node_id), problem.message))
    };
    let all: Vec<_> = quorum.members().iter().filter_map(describe).collect();
    (!all.is_empty()).then(|| all.join("; "))
}
