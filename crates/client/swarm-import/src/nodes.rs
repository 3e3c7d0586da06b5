//! Imports node labels by host name. The labels of a machine that has not joined are stored until
//! it does.

use std::collections::{BTreeMap, BTreeSet};

use manager_client::client::{Client, call, retry_on_conflict};
use manager_client::error::Result;
use manager_client::resolve::{self, Named};
use manager_client::{list, out};
use serde_json::Value;
use types::{Labels, waiting_labels};
use wire::api::{self, node_status::State};

use crate::source::text;

/// What the import did with the labels of one node.
enum Outcome {
    Added,
    Unchanged,
    Refused(String),
}

/// Adds the missing labels and prints a line for each node. Returns the number of refusals.
pub(crate) async fn import(client: &Client, nodes: &[Value], is_dry_run: bool) -> Result<usize> {
    let wanted = by_hostname(nodes);

    let mut refused = 0;
    let mut print_outcome = |hostname: &str, when: &str, outcome: Outcome| {
        let subject = format!("labels of node {hostname}");
        let line = match outcome {
            Outcome::Added if is_dry_run => format!("would set {subject}{when}"),
            Outcome::Added => format!("set {subject}{when}"),
            Outcome::Unchanged => format!("kept {subject}{when}"),
            Outcome::Refused(why) => {
                refused += 1;
                format!("cannot import {subject}: {why}")
            }
        };
        out::print(&out::escape::line(&line))
    };

    let joined = list::nodes(client, Vec::new()).await?;
    let mut absent = wanted.clone();
    absent.retain(|hostname, _| find_node(&joined, hostname).is_none());

    // A transient error ends the import. Any other error affects only the nodes concerned.
    let store = async || store_pending_labels(client, &absent, is_dry_run).await;
    let stored = match retry_on_conflict(store).await {
        Ok(changed_hosts) => Ok(changed_hosts),
        Err(error) if error.is_transient() => return Err(error),
        Err(error) => Err(error.to_string()),
    };
    for hostname in absent.keys() {
        let outcome = match &stored {
            Ok(changed_hosts) if changed_hosts.contains(hostname) => Outcome::Added,
            Ok(_) => Outcome::Unchanged,
            Err(why) => Outcome::Refused(why.clone()),
        };
        print_outcome(hostname, ", for when it joins", outcome)?;
    }

    // List again: a node that joined meanwhile did not get the labels that were just stored.
    let joined = list::nodes(client, Vec::new()).await?;
    for (hostname, labels) in &wanted {
        if let Some(node) = find_node(&joined, hostname) {
            let add = async || add_node_labels(client, &node.id, labels, is_dry_run).await;
            let outcome = match retry_on_conflict(add).await {
                Ok(true) => Outcome::Added,
                Ok(false) => Outcome::Unchanged,
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => Outcome::Refused(error.to_string()),
            };
            print_outcome(hostname, "", outcome)?;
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
    let mut by_host: BTreeMap<String, Labels> = nodes.into_iter().map(labels).collect();
    by_host.retain(|hostname, labels| !hostname.is_empty() && !labels.is_empty());
    by_host
}

/// Returns the oldest node with this host name, preferring nodes that are not down. A newer node
/// may have claimed the name falsely.
fn find_node<'a>(nodes: &'a [api::Node], hostname: &str) -> Option<&'a api::Node> {
    let rank = |node: &&api::Node| {
        let is_down = node.status.as_ref().is_some_and(|s| s.state() == State::Down);
        let created = node.meta.as_ref().and_then(|meta| meta.created_at.as_ref());
        (is_down, docker_json::time::to_timestamp(created))
    };
    nodes.iter().filter(|n| n.name() == hostname).min_by_key(rank)
}

/// Adds the labels whose keys are missing. Returns whether any label was added.
fn add_missing(labels: &mut Labels, wanted: impl IntoIterator<Item = (String, String)>) -> bool {
    let before = labels.len();
    for (key, value) in wanted {
        labels.entry(key).or_insert(value);
    }
    labels.len() > before
}

async fn add_node_labels(
    client: &Client,
    id: &str,
    wanted: &Labels,
    is_dry_run: bool,
) -> Result<bool> {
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

/// Stores the labels of nodes that have not joined. Returns the host names that got a new label.
async fn store_pending_labels(
    client: &Client,
    nodes: &BTreeMap<String, Labels>,
    is_dry_run: bool,
) -> Result<BTreeSet<String>> {
    let cluster = resolve::current_cluster(client).await?;
    let mut spec = cluster.spec.unwrap_or_default();
    let labels = &mut spec.annotations.get_or_insert_default().labels;

    let mut changed_hosts = BTreeSet::new();
    for (hostname, wanted) in nodes {
        let pending =
            wanted.iter().map(|(key, value)| (waiting_labels::key(hostname, key), value.clone()));
        if add_missing(labels, pending) {
            changed_hosts.insert(hostname.clone());
        }
    }

    if !changed_hosts.is_empty() && !is_dry_run {
        let request = api::UpdateClusterRequest {
            cluster_id: cluster.id,
            cluster_version: cluster.meta.and_then(|meta| meta.version),
            spec: Some(spec),
            rotation: None,
        };
        let mut control = client.control();
        call("update the cluster", control.update_cluster(request)).await?;
    }
    Ok(changed_hosts)
}
