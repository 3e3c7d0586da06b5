//! Keeps `machine rm` and `machine upgrade` from taking a node away that a replicated volume needs.
//!
//! A *group* is a set of volumes that are replicated together, from a primary to a standby node.

use std::time::Duration;

use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::replication::{self, REPLICATED, is_primary, is_serving, is_standby};
use manager_client::resolve::Named;
use wire::api::Node;
use wire::swarm::v1::MirrorStatus;

/// Whether a group could lose writes, or its tasks, if a node left for good.
pub(crate) fn blocks_removal(group: &MirrorStatus, node: &str) -> bool {
    (is_primary(group, node) && !group.can_fail_over)
        || (is_standby(group, node) && !is_serving(group))
}

/// Whether a group lacks a second current copy, and a node has one of its copies.
pub(crate) fn blocks_restart(group: &MirrorStatus, node: &str) -> bool {
    (is_primary(group, node) || is_standby(group, node)) && group.state != REPLICATED
}

/// Waits until no group blocks what `verb` does to a node. `flag` overrides the check.
pub(crate) async fn wait_until_free(
    client: &Client,
    node: &Node,
    blocks: fn(&MirrorStatus, &str) -> bool,
    limit: Duration,
    [verb, flag]: [&str; 2],
) -> Result<()> {
    let blocking = |groups: Vec<MirrorStatus>| groups.into_iter().find(|g| blocks(g, &node.id));
    let is_free = replication::follow(client, "", |all| blocking(all).is_none().then_some(Ok(())));
    if let Ok(result) = tokio::time::timeout(limit, is_free).await {
        return result;
    }
    // Check once more, to name the obstacle. With a zero limit, this may be the only check.
    match blocking(replication::list(client, "").await?) {
        None => Ok(()),
        Some(group) => Err(CliError::Failed(format!(
            "cannot {verb} node {}: {}\nhint: {flag} ignores replicated volumes",
            node.name(),
            replication::trouble(&group)
        ))),
    }
}

#[cfg(test)]
mod tests {
    use wire::swarm::v1::MirrorCopy;

    use super::*;

    #[test]
    fn a_node_is_not_taken_away_while_a_volume_depends_on_it() {
        // The nodes that may not be removed, and those that may not be restarted.
        let cases = [
            (REPLICATED, true, "", ""),
            (REPLICATED, false, "p", ""),
            ("degraded", false, "p", "ps"),
            ("syncing", false, "p", "ps"),
            ("switching", false, "ps", "ps"),
            ("unavailable", false, "ps", "ps"),
        ];
        for (state, can_fail_over, removal, restart) in cases {
            let copy = |node: &str| MirrorCopy { node_id: node.into(), ..<_>::default() };
            let group = MirrorStatus {
                state: state.into(),
                can_fail_over,
                primary: Some(copy("p")),
                standby: Some(copy("s")),
                ..<_>::default()
            };
            let blocked = |blocks: fn(&MirrorStatus, &str) -> bool| -> String {
                let nodes = ["p", "s", "other"].into_iter();
                nodes.filter(|node| blocks(&group, node)).collect()
            };
            assert_eq!(blocked(blocks_removal), removal, "{state}");
            assert_eq!(blocked(blocks_restart), restart, "{state}");
        }
    }
}
