//! Asks the nodes which host paths they have, and has them record their copies as volumes.

use std::collections::BTreeMap;
use std::time::Duration;

use deploy_plan::{HostPathCopy, Probes};
use futures_util::StreamExt;
use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use manager_client::wait::Wait;
use manager_client::{node_engine, out};
use serde_json::json;
use tokio::time::timeout;
use types::host_path::probe::{self, Content};
use types::{Capability, Node, NodeId, NodeState};

use crate::volumes;

/// The maximum number of nodes that are asked at a time.
const NODES_IN_FLIGHT_MAX: usize = 8;

/// How long a node may take to say what it has at one path.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long nodes may take to report new records. They report every five seconds.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns what each node has at each path.
pub(crate) async fn probe(client: &Client, nodes: &[Node], paths: &[&str]) -> Probes {
    let probes = nodes.iter().map(|node| probe_node(client, node, paths));
    futures_util::stream::iter(probes).buffer_unordered(NODES_IN_FLIGHT_MAX).collect().await
}

/// Returns what a node has at each path for which it gives an answer.
async fn probe_node(
    client: &Client,
    node: &Node,
    paths: &[&str],
) -> (NodeId, BTreeMap<String, Content>) {
    let mut answers = BTreeMap::new();
    if node.status.state == NodeState::Down || !node.has(Capability::HostPaths) {
        return (node.id, answers);
    }

    for &path in paths {
        let mut request = node_engine::request(&node.id.to_string(), "GET", probe::OPERATION);
        path.clone_into(&mut request.query);
        let sent = Box::pin(node_engine::send(client, request, None));
        // After one timeout, skip the node's other paths instead of waiting for each.
        let Ok(response) = timeout(PROBE_TIMEOUT, sent).await else {
            break;
        };

        let mut headers = response.into_iter().flat_map(|r| r.into_inner().headers);
        let header = headers.find(|header| header.name == probe::HEADER);
        if let Some(content) = header.and_then(|header| Content::from_name(&header.value)) {
            answers.insert(path.to_owned(), content);
        }
    }
    (node.id, answers)
}

/// Has nodes record their copies, and waits until the managers know of all of them.
pub(crate) async fn record(client: &Client, records: &[HostPathCopy]) -> Result<()> {
    for record in records {
        record_copy(client, record).await?;
    }

    let mut unreported: Vec<_> = records.iter().collect();
    let mut wait = Wait::begin().at_most(REPORT_TIMEOUT);
    while let Some(first) = unreported.first() {
        if !wait.try_again().await {
            return Err(CliError::Failed(format!(
                "node {} has not reported its copy of {}, so no service was changed\nhint: deploy \
                 again",
                first.hostname, first.path
            )));
        }

        let known = wait.ask(|| volumes::list(client)).await?.0;
        unreported.retain(|record| !record.is_in(&known));
    }
    Ok(())
}

async fn record_copy(client: &Client, record: &HostPathCopy) -> Result<()> {
    let HostPathCopy { path, hostname: node, .. } = record;
    let attempt = format!("record {path} on node {node}");
    let request = node_engine::request(&record.node.to_string(), "POST", "volumes/create");
    let body =
        json!({"Name": record.volume, "DriverOpts": record.options, "Labels": record.labels});

    let response = call(&attempt, node_engine::send(client, request, Some(body))).await?;
    if response.status >= 300 {
        let why = response.message();
        return Err(CliError::Failed(format!("cannot {attempt}: {why}")));
    }

    out::note(&format!("found {path} on node {node}"));
    Ok(())
}
