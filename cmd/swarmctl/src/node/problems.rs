//! Warnings about impaired nodes, and the network and disk problems that nodes report.

use std::time::Duration;

use types::conditions::{EngineLabel, NodeConditions};
use wire::api::{self, Node};
use wire::swarm::v1::{ImpairedNode, StatusRequest};

use crate::client::Client;
use crate::out;
use crate::resolve::Named;

/// The maximum number of nodes to warn about individually.
const LINES_MAX: usize = 10;

/// The timeout for listing nodes. The request needs a leader, but `cluster status` must not hang
/// without one.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a node's network problem. Ignores the stale report of a node that is down.
pub(crate) fn network_problem(node: &Node) -> Option<&str> {
    let is_up = node.status.as_ref()?.state() != api::node_status::State::Down;
    let labels = &node.description.as_ref()?.engine.as_ref()?.labels;
    if is_up { NodeConditions::of(labels).network_problem() } else { None }
}

/// Warns about the network problems of these nodes.
pub(crate) fn warn(nodes: &[Node]) {
    let mut affected = nodes.iter().filter_map(|node| Some((node.name(), network_problem(node)?)));
    for (name, problem) in affected.by_ref().take(LINES_MAX) {
        out::note(&format!("warning: node {name}: {problem}"));
    }
    if let more @ 1.. = affected.count() {
        let all = "swarmctl node ls --format '{{.Hostname}} {{.NetworkTrouble}}'";
        out::note(&format!("warning: and {more} more, see `{all}`"));
    }
}

/// Warns of the nodes with these names, whose disks are almost full.
pub(crate) fn warn_of_disks(names: &[String]) {
    for name in names.iter().take(LINES_MAX) {
        let name = out::escape::line(name);
        out::note(&format!("warning: node {name}: its disk is almost full"));
    }
    if let more @ 1.. = names.len().saturating_sub(LINES_MAX) {
        out::note(&format!("warning: the disks of {more} more nodes are almost full"));
    }
}

/// Warns of these impaired nodes.
pub(crate) fn warn_of_impaired(nodes: &[ImpairedNode]) {
    for node in nodes.iter().take(LINES_MAX) {
        let name = out::escape::line(&node.name);
        let reason = out::escape::line(&node.reason);
        out::note(&format!("warning: node {name} is impaired: {reason}"));
    }
    if nodes.len() > LINES_MAX {
        out::note("warning: more nodes are impaired");
    }
}

/// Warns of those nodes with these IDs that are impaired. Docker's form of a node cannot say so.
pub(crate) async fn warn_if_impaired(client: &Client, ids: &[String]) {
    let status =
        tokio::time::timeout(REQUEST_TIMEOUT, client.cluster().status(StatusRequest {})).await;
    if let Ok(Ok(status)) = status {
        let mut impaired = status.into_inner().impaired_nodes;
        impaired.retain(|node| ids.contains(&node.node_id));
        warn_of_impaired(&impaired);
    }
}

/// Warns about the network problems of all nodes, unless the leader is slow to respond.
pub(crate) async fn warn_of_all(client: &Client) {
    let filters = api::list_nodes_request::Filters {
        labels: [(EngineLabel::NetworkProblem.key().to_owned(), String::new())].into(),
        ..Default::default()
    };
    let request = api::ListNodesRequest { filters: Some(filters) };
    let listed = tokio::time::timeout(REQUEST_TIMEOUT, client.control().list_nodes(request)).await;
    if let Ok(Ok(listed)) = listed {
        warn(&listed.into_inner().nodes);
    }
}
