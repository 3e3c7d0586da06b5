//! Tests of pending node labels.

use types::{Cluster, ClusterId, ClusterSpec, waiting_labels};

use super::*;

fn open_named(rig: &mut Rig, node: u128, hostname: &str) {
    let description = NodeDescription { hostname: hostname.into(), ..NodeDescription::default() };
    rig.open_as(node_id(node), "", description);
}

#[test]
fn waiting_labels_go_to_the_first_new_node_of_their_host_name() {
    let mut rig = Rig::new(5, NodeState::Unknown);
    open_named(&mut rig, 0, "old");
    rig.pass(secs(1));
    let mut spec = ClusterSpec::default();
    let waiting = ["a", "b", "c"].map(|host| (waiting_labels::key(host, "rack"), host.into()));
    spec.annotations.labels = waiting.into();
    rig.act(Action::Create(Cluster::new(ClusterId::MIN, spec).into()));
    for (node, hostname) in (0..).zip(["c", "other", "a", "b", "a"]) {
        open_named(&mut rig, node, hostname);
    }
    rig.pass(secs(1));
    let rack = |n| {
        let node = rig.node(node_id(n));
        assert_eq!(node.status.state, NodeState::Ready);
        node.spec.annotations.labels.get("rack").map(String::as_str)
    };
    let expected = [None, None, Some("a"), Some("b"), None];
    assert_eq!([0, 1, 2, 3, 4].map(rack), expected);
    let left = &rig.state.cluster().unwrap().spec.annotations.labels;
    assert!(left.keys().eq([&waiting_labels::key("c", "rack")]));
}
