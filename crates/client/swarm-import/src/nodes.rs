//! Imports node labels by host name. The labels of a machine that has not joined are stored until
//! it does.

use std::collections::BTreeMap;

use manager_client::client::{Client, call, retry_on_conflict};
use manager_client::error::Result;
use manager_client::resolve::{self, Named};
use manager_client::{list, out};
use serde_json::Value;
use types::{Labels, level, waiting_labels};
use wire::api::{self, node_status::State};
use wire::swarm::v1::StatusRequest;

use crate::source::text;

const LEVEL_TOO_LOW: &str =
    "labels wait for a node from feature level 2 on; import again when it has joined";

/// Adds the missing labels and prints a line for each node. Returns the number of refusals.
pub(crate) async fn import(client: &Client, nodes: &[Value], is_dry_run: bool) -> Result<usize> {
    let status = call("read the status", client.cluster().status(StatusRequest {})).await?;
    let wanted = by_hostname(nodes);
    let mut refused = 0;
    let mut print_result = |hostname: &str, when: &str, added: Result<bool, String>| {
        let it = format!("labels of node {hostname}");
        refused += usize::from(added.is_err());
        out::print(&out::escape::line(&match added {
            Ok(true) if is_dry_run => format!("would set {it}{when}"),
            Ok(true) => format!("set {it}{when}"),
            Ok(false) => format!("kept {it}{when}"),
            Err(why) => format!("cannot import {it}: {why}"),
        }))
    };
    let joined = list::nodes(client, Vec::new()).await?;
    let absent = wanted.iter().filter(|(name, _)| find(&joined, name).is_none());
    let absent: Vec<_> = absent.collect();
    let waiting = match status.feature_level {
        level::WAITING_LABELS.. => refusal(
            retry_on_conflict(async || store_pending_labels(client, &absent, is_dry_run).await)
                .await,
        )?,
        _ => Err(LEVEL_TOO_LOW.to_owned()),
    };
    for (at, (hostname, _)) in absent.iter().enumerate() {
        let added = waiting.as_ref().map(|added| added[at]);
        print_result(hostname, ", for when it joins", added.map_err(Clone::clone))?;
    }
    // List again: a node that joined meanwhile did not get the labels that were just stored.
    let joined = list::nodes(client, Vec::new()).await?;
    for (hostname, labels) in &wanted {
        if let Some(node) = find(&joined, hostname) {
            let added =
                retry_on_conflict(async || label(client, &node.id, labels, is_dry_run).await);
            print_result(hostname, "", refusal(added.await)?)?;
        }
    }
    Ok(refused)
}

/// Returns the labels of the swarm's nodes by host name. A machine that joined twice has two
/// records, so the newest record that is not down takes precedence.
pub(crate) fn by_hostname(nodes: &[Value]) -> BTreeMap<String, Labels> {
    let mut nodes: Vec<_> = nodes.iter().collect();
    nodes.sort_by_key(|node| (node["Status"]["State"] != "down", text(&node["CreatedAt"])));
    let labels = |node: &Value| {
        let labels = serde_json::from_value(node["Spec"]["Labels"].clone());
        let hostname = text(&node["Description"]["Hostname"]).to_owned();
        (hostname, labels.unwrap_or_default())
    };
    let mut all: BTreeMap<String, Labels> = nodes.into_iter().map(labels).collect();
    all.retain(|hostname, labels| !hostname.is_empty() && !labels.is_empty());
    all
}

/// Returns the oldest node with this host name, preferring nodes that are not down. A newer node
/// may have claimed the name falsely.
fn find<'a>(nodes: &'a [api::Node], hostname: &str) -> Option<&'a api::Node> {
    let rank = |node: &&api::Node| {
        let is_down = node.status.as_ref().is_some_and(|s| s.state() == State::Down);
        let created = node.meta.as_ref().and_then(|meta| meta.created_at.as_ref());
        (is_down, docker_json::time::to_timestamp(created))
    };
    nodes.iter().filter(|n| n.name() == hostname).min_by_key(rank)
}

/// Separates a refusal, which affects one object, from a transient error, which ends the import.
fn refusal<T>(response: Result<T>) -> Result<Result<T, String>> {
    match response {
        Err(error) if error.is_transient() => Err(error),
        response => Ok(response.map_err(|error| error.to_string())),
    }
}

/// Adds the labels whose keys are missing. Returns whether any label was added.
fn add_missing(labels: &mut Labels, wanted: impl IntoIterator<Item = (String, String)>) -> bool {
    let before = labels.len();
    for (key, value) in wanted {
        labels.entry(key).or_insert(value);
    }
    labels.len() > before
}

async fn label(client: &Client, id: &str, wanted: &Labels, is_dry_run: bool) -> Result<bool> {
    let node = resolve::other_node(client, id).await?;
    let mut spec = node.spec.unwrap_or_default();
    let labels = &mut spec.annotations.get_or_insert_default().labels;
    let is_added = add_missing(labels, wanted.clone());
    if is_added && !is_dry_run {
        let request = api::UpdateNodeRequest {
            node_id: node.id,
            node_version: node.meta.and_then(|meta| meta.version),
            spec: Some(spec),
        };
        call("update the node", client.control().update_node(request)).await?;
    }
    Ok(is_added)
}

/// Stores the labels of nodes that have not joined. Returns for each whether a label was added.
async fn store_pending_labels(
    client: &Client,
    nodes: &[(&String, &Labels)],
    is_dry_run: bool,
) -> Result<Vec<bool>> {
    let cluster = resolve::current_cluster(client).await?;
    let mut spec = cluster.spec.unwrap_or_default();
    let labels = &mut spec.annotations.get_or_insert_default().labels;
    let add = |(hostname, wanted): &(&String, &Labels)| {
        let keyed = wanted.iter();
        let keyed = keyed.map(|(key, value)| (waiting_labels::key(hostname, key), value.clone()));
        add_missing(labels, keyed)
    };
    let added: Vec<_> = nodes.iter().map(add).collect();
    if added.contains(&true) && !is_dry_run {
        let request = api::UpdateClusterRequest {
            cluster_id: cluster.id,
            cluster_version: cluster.meta.and_then(|meta| meta.version),
            spec: Some(spec),
            rotation: None,
        };
        let mut control = client.control();
        call("update the cluster", control.update_cluster(request)).await?;
    }
    Ok(added)
}
