//! A restart or the loss of its node does not cost an upgrade its snapshot.

use types::NodeState;

use super::*;

impl Shop {
    fn snapshot_id(&self) -> String {
        self.history().remove(0).snapshots.remove(0).id
    }

    fn report_restart(&mut self) {
        let request = pb::ReportOperationRequest {
            id: self.snapshot_id(),
            phase: pb::OperationPhase::Running.into(),
            outcome: None,
        };
        self.0
            .write(|draft, entropy| backup::report(draft, NodeId::MIN, request, entropy))
            .unwrap();
    }

    fn set_node_state(&mut self, state: NodeState) {
        let mut node = Node::clone(self.0.state.nodes().get(NodeId::MIN).unwrap());
        node.status.state = state;
        self.0.update(node).unwrap();
    }
}

#[test]
fn a_restart_takes_a_snapshot_again_only_before_its_capture() {
    for is_captured in [false, true] {
        let mut shop = Shop::with_data(&[db(1)]);
        shop.start(&[db(2)]);
        shop.work_until_swapping();
        if is_captured {
            shop.work(&|_| false);
        }
        let interrupted = shop.snapshot_id();

        shop.report_restart();

        assert_eq!(shop.snapshot_id() == interrupted, is_captured);
        let snapshots = shop.finish_work(|_| false).snapshots;
        assert!(snapshots.len() == 1 && snapshots[0].is_ready, "{snapshots:?}");
    }
}

#[test]
fn a_snapshot_waits_for_a_node_that_goes_down_before_or_after_the_capture() {
    for is_captured in [false, true] {
        let mut shop = Shop::with_data(&[db(1)]);
        shop.start(&[db(2)]);
        shop.work_until_swapping();
        if is_captured {
            shop.work(&|_| false);
        }

        shop.set_node_state(NodeState::Down);
        shop.0.run(120 * SECOND).unwrap();
        shop.set_node_state(NodeState::Ready);
        shop.0.run(SECOND).unwrap();

        let snapshots = shop.finish_work(|_| false).snapshots;
        assert!(snapshots[0].is_ready, "{snapshots:?}");
    }
}

#[test]
fn a_node_that_keeps_restarting_gets_no_fifth_attempt() {
    let mut shop = Shop::with_data(&[db(1)]);
    shop.start(&[db(2)]);

    for is_taken_again in [true, true, true, false] {
        shop.work_until_swapping();
        let interrupted = shop.snapshot_id();
        shop.report_restart();
        assert_eq!(shop.snapshot_id() != interrupted, is_taken_again);
    }
}
