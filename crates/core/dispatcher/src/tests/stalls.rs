//! Tests that the leader counts only the time in which it was listening.

use std::time::Duration;

use super::*;

/// Lets time pass without any input, as in a pause of the leader's machine.
fn pause(rig: &mut Rig, time: Duration) {
    rig.now = rig.now.plus(time);
    rig.input(Input::Tick);
}

fn state(rig: &Rig) -> NodeState {
    rig.node(node_id(0)).status.state
}

#[test]
fn no_pause_of_the_leader_marks_a_node_down() {
    for since_heartbeat in (0..=2_200).step_by(200).map(Duration::from_millis) {
        for length in (100..20_000).step_by(100).map(Duration::from_millis) {
            let mut rig = Rig::new(1, NodeState::Unknown);
            let session = rig.register(node_id(0));
            rig.heartbeat(node_id(0), &session).unwrap();
            rig.pass(since_heartbeat);

            // The node was paused too, and needs a moment to send its heartbeat.
            pause(&mut rig, length);
            rig.pass(secs(1));
            assert_eq!(state(&rig), NodeState::Ready, "{length:?} after {since_heartbeat:?}");
        }
    }
}

#[test]
fn a_dead_node_is_down_after_three_periods_of_listening() {
    let mut rig = Rig::new(1, NodeState::Unknown);
    rig.open(node_id(0), "");
    for _ in 0..5 {
        rig.pass(secs(1));
        pause(&mut rig, secs(5));
    }

    rig.pass(Duration::from_millis(990));
    assert_eq!(state(&rig), NodeState::Ready);
    rig.pass(Duration::from_millis(10));
    assert_eq!(state(&rig), NodeState::Down);
}

#[test]
fn a_pause_does_not_shorten_the_wait_of_a_new_leader() {
    let mut rig = Rig::new(1, NodeState::Ready);
    pause(&mut rig, secs(60));
    rig.input(Input::Silent([node_id(0)].into()));

    rig.pass(PERIOD * 3 - secs(1));
    assert_eq!(state(&rig), NodeState::Unknown);
    rig.pass(secs(1));
    assert_eq!(state(&rig), NodeState::Down);
}

#[test]
fn the_leaders_own_node_is_down_only_if_it_never_registers_or_reports_a_problem() {
    let mut rig = Rig::new(1, NodeState::Ready);
    let own = LeaderInfo { node: node_id(0), ..leader(1) };
    rig.dispatcher = Dispatcher::new(own, &rig.state, rig.now);
    rig.pass(secs(60));
    assert_eq!(state(&rig), NodeState::Down);

    let session = rig.register(node_id(0));
    rig.pass(secs(60));
    assert_eq!(state(&rig), NodeState::Ready);
    assert!(rig.heartbeat(node_id(0), &session).is_ok());

    rig.report_problem(node_id(0), "no engine");
    assert_eq!(state(&rig), NodeState::Down);
}

#[test]
fn an_idle_leader_asks_for_at_most_one_tick_a_second() {
    let mut rig = Rig::new(1, NodeState::Unknown);
    rig.register(node_id(0));
    assert_eq!(rig.dispatcher.wake_at(), Some(rig.now.plus(secs(1))));

    rig.pass(secs(60));
    assert!(rig.dispatcher.wake_at() > Some(rig.now.plus(secs(3_600))), "nobody is awaited");
}
