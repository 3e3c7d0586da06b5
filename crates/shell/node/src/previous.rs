//! Serves 0.7.0: a manager starts only beside nodes of that release or a later one.
//!
//! The check runs before the manager opens its log, so the earlier program can be put back. It can
//! only see nodes that are running, which is why all nodes may be upgraded at once from any
//! release.

use std::time::Duration;

use futures_util::future::join_all;
use manager::peer_status::fetch_status;
use rpc::api::control_client::ControlClient;
use tonic::transport::Channel;
use transport::Dialer;
use types::level::{NEWEST, PREVIOUS};
use types::previous::is_supported;
use wire::api;
use wire::swarm::v1::StatusResponse;

use crate::error::NodeError;

/// How long a manager may take to answer. One that takes longer counts as stopped.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Checks that the running nodes may be upgraded one at a time. `format` is that of this manager's
/// state directory.
///
/// # Errors
/// If the managers at `addrs` tell of a running node with an unsupported version.
pub(crate) async fn check_running_nodes(
    format: u32,
    dialer: &Dialer,
    addrs: &[String],
) -> Result<(), NodeError> {
    if format >= NEWEST {
        return Ok(());
    }

    let ask = async |addr: &String| {
        let channel = dialer.connect(addr).await.ok()?;
        Some((fetch_status(channel.clone()).await.ok()?, channel))
    };
    let answers = join_all(addrs.iter().map(|addr| within_timeout(ask(addr)))).await;
    let (statuses, channels): (Vec<_>, Vec<_>) = answers.into_iter().flatten().unzip();

    let mut outdated = outdated_managers(format, &statuses);

    // Only a leader of the last release still serves the workers of earlier ones.
    let has_other_version = |status: &StatusResponse| {
        status.version != env!("CARGO_PKG_VERSION") && !status.leader_node_id.is_empty()
    };
    if outdated.is_empty()
        && let Some(index) = statuses.iter().position(has_other_version)
    {
        let nodes = within_timeout(list_nodes(channels[index].clone())).await;
        outdated = outdated_workers(nodes.unwrap_or_default());
    }

    if outdated.is_empty() { Ok(()) } else { Err(NodeError::UnsupportedUpgrade { outdated }) }
}

async fn within_timeout<T>(request: impl Future<Output = Option<T>>) -> Option<T> {
    tokio::time::timeout(ANSWER_TIMEOUT, Box::pin(request)).await.ok().flatten()
}

async fn list_nodes(channel: Channel) -> Option<Vec<api::Node>> {
    let request = api::ListNodesRequest::default();
    Some(ControlClient::new(channel).list_nodes(request).await.ok()?.into_inner().nodes)
}

fn describe(name: &str, version: &str) -> String {
    format!("{} runs swarmd {}", name.escape_debug(), version.escape_debug())
}

fn outdated_managers(format: u32, statuses: &[StatusResponse]) -> Vec<String> {
    // After the migration, such a manager cannot follow the log, and must not keep others from
    // starting.
    if format >= PREVIOUS || statuses.iter().any(|status| status.feature_level >= PREVIOUS) {
        return Vec::new();
    }

    let describe_manager = |status: &StatusResponse| {
        let member = status.members.iter().find(|member| member.node_id == status.node_id);
        let hostname = member.map(|member| &member.hostname).filter(|name| !name.is_empty());
        describe(hostname.unwrap_or(&status.node_id), &status.version)
    };
    statuses.iter().filter(|status| !is_supported(&status.version)).map(describe_manager).collect()
}

/// Leaves out the managers, because the record of one that has just been upgraded is out of date.
fn outdated_workers(nodes: Vec<api::Node>) -> Vec<String> {
    let describe_if_outdated = |node: api::Node| {
        let is_ready = node.status.as_ref()?.state() == api::node_status::State::Ready;
        let is_worker = node.role() == api::NodeRole::Worker;
        let description = node.description?;

        // A stock Docker Engine has no such label.
        let version = description.engine.as_ref()?.labels.get(types::node::OWN_AGENT_LABEL)?;
        (is_ready && is_worker && !is_supported(version))
            .then(|| describe(&description.hostname, version))
    };
    nodes.into_iter().filter_map(describe_if_outdated).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOO_OLD: &str = "0.0.9";

    fn status(version: &str, feature_level: u32) -> StatusResponse {
        let (node_id, version) = ("m2".to_owned(), version.to_owned());
        StatusResponse { node_id, version, feature_level, ..StatusResponse::default() }
    }

    #[test]
    fn an_outdated_manager_prevents_the_start_only_until_the_state_is_migrated() {
        let below = PREVIOUS - 1;
        let (outdated, last) = (status(TOO_OLD, below), status(types::previous::RELEASE, below));
        let migrated = status(env!("CARGO_PKG_VERSION"), PREVIOUS);

        let found = outdated_managers(below, &[last.clone(), outdated.clone()]);
        assert_eq!(found, ["m2 runs swarmd 0.0.9"]);

        assert!(outdated_managers(below, &[last]).is_empty());
        assert!(outdated_managers(below, &[outdated.clone(), migrated]).is_empty());
        assert!(outdated_managers(PREVIOUS, &[outdated]).is_empty());
    }

    #[test]
    fn only_a_ready_worker_with_an_outdated_swarmd_prevents_the_start() {
        use api::node_status::State::{Down, Ready};

        let worker = |hostname: &str, version: Option<&str>, state: api::node_status::State| {
            let label =
                version.map(|version| (types::node::OWN_AGENT_LABEL.into(), version.into()));
            let labels = label.into_iter().collect();
            api::Node {
                status: Some(api::NodeStatus { state: state.into(), ..api::NodeStatus::default() }),
                description: Some(api::NodeDescription {
                    hostname: hostname.to_owned(),
                    engine: Some(api::EngineDescription { labels, ..Default::default() }),
                    ..api::NodeDescription::default()
                }),
                ..api::Node::default()
            }
        };
        let nodes = vec![
            worker("outdated", Some(TOO_OLD), Ready),
            worker("stopped", Some(TOO_OLD), Down),
            worker("stock", None, Ready),
            worker("last", Some(types::previous::RELEASE), Ready),
        ];

        assert_eq!(outdated_workers(nodes), ["outdated runs swarmd 0.0.9"]);
    }
}
