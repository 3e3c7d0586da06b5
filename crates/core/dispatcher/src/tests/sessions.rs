//! Tests of heartbeat period changes, cloned nodes and recovery.

use types::{Cluster, ClusterId, ClusterSpec};

use super::*;

fn set_period(rig: &mut Rig, period: u64) {
    if let Some(cluster) = rig.state.cluster() {
        rig.act(Action::Remove(cluster_state::Key::Cluster(cluster.id)));
    }
    let spec = ClusterSpec { heartbeat_period: Some(secs(period)), ..ClusterSpec::default() };
    rig.act(Action::Create(Cluster::new(ClusterId::MIN, spec).into()));
}

fn open_from(rig: &mut Rig, machine: u64) -> StreamId {
    let stream = StreamId(rig.fresh());
    rig.input(Input::OpenSession(OpenSession {
        stream,
        node: node_id(0),
        description: None,
        session: String::new(),
        addr: format!("10.0.0.{machine}"),
        machine: Some(machine),
    }));
    rig.pass(limits::BATCH_INTERVAL);
    stream
}

#[test]
fn new_heartbeat_period_applies_to_existing_deadline() {
    let mut rig = Rig::new(1, NodeState::Unknown);
    let stream = open_from(&mut rig, 1);
    set_period(&mut rig, 600);
    rig.pass(secs(60));
    set_period(&mut rig, 2);
    assert_eq!(rig.closed(stream), Some(CallError::PeriodShortened));
    rig.pass(limits::NEW_LEADER_GRACE - secs(1));
    assert_eq!(rig.node(node_id(0)).status.state, NodeState::Ready);
    rig.pass(secs(2));
    assert_eq!(rig.node(node_id(0)).status.state, NodeState::Down);
}

#[test]
fn a_second_machine_is_a_duplicate_only_once_the_first_is_heard_again() {
    let mut rig = Rig::new(1, NodeState::Unknown);
    open_from(&mut rig, 1);
    let first = open_from(&mut rig, 1);
    let session = rig.session_of(first).expect("a restart is let in at once");
    for _ in 0..limits::HEARTBEATS_AS_PROOF {
        let second = open_from(&mut rig, 2);
        assert!(matches!(rig.closed(second), Some(CallError::Contested(_))));
        rig.heartbeat(node_id(0), &session).unwrap();
    }
    let second = open_from(&mut rig, 2);
    assert_eq!(rig.closed(second).unwrap().code(), Code::AlreadyExists);
    assert!(rig.node(node_id(0)).status.message.contains("10.0.0.2"));
    assert_eq!(rig.closed(first), None);

    rig.input(Input::StreamClosed { stream: first });
    let rebooted = open_from(&mut rig, 3);
    assert!(rig.session_of(rebooted).is_some());
}

#[test]
fn after_a_recovery_a_worker_is_awaited_for_what_is_left_of_two_minutes() {
    for (ago, awaited) in [(0, 120), (50, 70), (119, 15), (9_000, 15)] {
        let mut rig = Rig::new(1, NodeState::Ready);
        rig.dispatcher.extend_after_recovery(secs(ago), &rig.state);
        rig.pass(secs(awaited - 1));
        assert_eq!(rig.node(node_id(0)).status.state, NodeState::Unknown);
        rig.pass(secs(2));
        assert_eq!(rig.node(node_id(0)).status.state, NodeState::Down);
    }
}
