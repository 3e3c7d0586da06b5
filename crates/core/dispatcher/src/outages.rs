//! Records a node's outages in the same write that changes its state, so that they cost no entry
//! of their own and outlive a leader. See [`types::impairment`].

use types::{Node, NodeState, Timestamp};

/// Updates the outages in `new`, which is about to replace the record `old`.
pub(crate) fn record(old: &Node, new: &mut Node, now: Timestamp) {
    let was_down = old.status.state == NodeState::Down;
    let is_down = new.status.state == NodeState::Down;

    // An operator who stops the daemon or reboots the machine knows why it is away.
    let is_planned = old.status.state == NodeState::Disconnected || old.is_in_maintenance();

    if is_down && !was_down && !is_planned {
        new.outages.record_start(now);
    } else if was_down && !is_down {
        new.outages.record_end(now);
    } else if new.outages.has_recovered(now) {
        new.outages.flapping_since = None;
    }
}

/// Whether a node's record must be written only because the node has stopped flapping.
pub(crate) fn is_recovery_due(node: &Node, now: Timestamp) -> bool {
    node.status.state == NodeState::Ready && node.outages.has_recovered(now)
}

#[cfg(test)]
mod tests {
    use types::NodeState::{Disconnected, Down, Ready, Unknown};
    use types::{NodeId, NodeSpec};

    use super::*;

    /// Returns a ready node after it has gone through these states, one each second.
    fn after(states: &[NodeState]) -> Node {
        let mut node = Node::new(NodeId::MIN, NodeSpec::default());
        node.status.state = Ready;

        for (second, state) in (1..).zip(states) {
            let old = node.clone();
            node.status.state = *state;
            record(&old, &mut node, Timestamp::from_secs(second));
        }
        node
    }

    #[test]
    fn the_third_outage_impairs_a_node_until_it_has_been_up_for_five_minutes() {
        assert!(!after(&[Down, Ready, Down, Down, Ready]).is_impaired());

        // A new leader marks every node as unknown, which neither ends nor extends the condition.
        let old = after(&[Down, Ready, Unknown, Down, Ready, Down, Ready, Unknown, Ready]);
        assert!(old.is_impaired());
        assert!(!is_recovery_due(&old, Timestamp::from_secs(306)));

        let (mut new, now) = (old.clone(), Timestamp::from_secs(307));
        assert!(is_recovery_due(&old, now));
        record(&old, &mut new, now);
        assert!(!new.is_impaired() && !is_recovery_due(&new, now));
    }

    #[test]
    fn a_daemon_that_was_stopped_has_no_outage() {
        assert!(!after(&[Disconnected, Down, Ready].repeat(3)).is_impaired());
    }

    #[test]
    fn a_planned_reboot_is_no_outage() {
        let mut old = after(&[]);
        old.reboot.maintenance = Some(types::reboot::Step::HandOver);

        let mut new = old.clone();
        new.status.state = Down;
        record(&old, &mut new, Timestamp::from_secs(1));
        assert!(new.outages.began_at.is_empty());
    }
}
