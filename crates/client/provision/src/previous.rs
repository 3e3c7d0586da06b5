//! Serves 0.7.0: the only release from which nodes can be upgraded one at a time.

pub(crate) mod changes;

use manager_client::error::Result;
use manager_client::previous::{RELEASE, is_supported, is_upgraded, upgrade_hint};
use manager_client::resolve::Named;
use wire::api::Node;
use wire::api::node_status::State;

use crate::{cluster, failed};

/// Fails if a rolling upgrade would cut off a node of a cluster that has these `nodes`.
pub(crate) fn check_rolling_upgrade(nodes: &[Node]) -> Result<()> {
    let versions: Vec<_> =
        nodes.iter().filter_map(|node| Some((node, cluster::version(node)?))).collect();
    let too_old: Vec<_> = versions.iter().filter(|(_, version)| !is_supported(version)).collect();

    // The only node stops together with its whole cluster. Under an upgraded leader, a node that is
    // too old is already cut off, and its upgrade brings it back.
    let has_upgraded_leader =
        versions.iter().any(|(node, version)| cluster::leads(node) && is_upgraded(version));
    if too_old.is_empty() || versions.len() == 1 || has_upgraded_leader {
        return Ok(());
    }

    let names: Vec<_> =
        too_old.iter().map(|(node, version)| format!("{} ({version})", node.name())).collect();
    let cause = format!(
        "a rolling upgrade needs swarmd {RELEASE} or later on every node, and these nodes are \
         older: {}; nothing was changed",
        manager_client::out::escape::line(&names.join(", "))
    );

    let mut hint = upgrade_hint();
    if too_old.iter().any(|(node, _)| cluster::state(node) == State::Down) {
        hint.push_str("\nhint: remove a node that is gone for good with `swarmctl node rm`");
    }
    Err(failed(cause, hint))
}

#[cfg(test)]
mod tests {
    use manager_client::previous::OWN_VERSION;
    use wire::api::ManagerStatus;

    use super::*;

    const TOO_OLD: &str = "0.0.9";
    const STOCK_ENGINE: &str = "";

    /// Checks a cluster whose first node leads, and whose other nodes are workers.
    fn check(versions: &[&str]) -> Result<(), String> {
        let node = |(index, version): (usize, &&str)| {
            let mut node = Node::default();
            let description = node.description.get_or_insert_default();
            description.hostname = format!("n{index}");
            let labels = &mut description.engine.get_or_insert_default().labels;
            if *version != STOCK_ENGINE {
                labels.insert("swarm.agent".into(), (*version).into());
            }
            if index == 0 {
                node.manager_status = Some(ManagerStatus { leader: true, ..Default::default() });
            }
            node
        };
        let nodes: Vec<_> = versions.iter().enumerate().map(node).collect();
        check_rolling_upgrade(&nodes).map_err(|error| error.to_string())
    }

    #[test]
    fn every_node_that_is_too_old_is_named() {
        let refusal = check(&[RELEASE, TOO_OLD, OWN_VERSION, STOCK_ENGINE, TOO_OLD]).unwrap_err();

        assert!(refusal.contains("older: n1 (0.0.9), n4 (0.0.9); nothing"), "{refusal}");
        assert!(refusal.ends_with(&upgrade_hint()), "{refusal}");
        assert!(check(&[TOO_OLD, RELEASE]).is_err());
    }

    #[test]
    fn an_upgrade_that_cuts_no_node_off_is_allowed() {
        for versions in [
            &[RELEASE, OWN_VERSION, STOCK_ENGINE][..],
            &[TOO_OLD, STOCK_ENGINE],
            &[OWN_VERSION, TOO_OLD, RELEASE],
        ] {
            assert_eq!(check(versions), Ok(()), "{versions:?}");
        }
    }
}
