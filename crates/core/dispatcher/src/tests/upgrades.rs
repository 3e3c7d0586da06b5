//! Tests of the agents that are too old for a session.

use types::EngineLabel;
use types::node::NodeDescription;
use types::previous::RELEASE;

use super::*;

const OUTDATED: &str = "0.0.9";

fn open_with_version(rig: &mut Rig, version: Option<&str>) -> StreamId {
    let mut description = NodeDescription::default();
    if let Some(version) = version {
        EngineLabel::Agent.set(&mut description.engine.labels, version);
    }

    let stream = rig.open_as(node_id(0), "", description);
    rig.pass(limits::BATCH_INTERVAL);
    stream
}

fn stored_status(rig: &Rig) -> &types::node::NodeStatus {
    &rig.state.nodes().get(node_id(0)).unwrap().status
}

#[test]
fn an_outdated_agent_is_told_to_upgrade_and_its_node_shows_why() {
    for minor in 1..7 {
        let mut rig = Rig::new(1, NodeState::Ready);
        let version = format!("0.{minor}.0");
        let stream = open_with_version(&mut rig, Some(&version));
        let expected = format!(
            "upgrade swarmd on this node: it runs {version}, and the managers need {RELEASE} or \
             later"
        );

        let error = rig.closed(stream).expect("it is refused");
        assert_eq!((error.code(), error.to_string()), (Code::Unavailable, expected.clone()));
        assert_eq!(rig.session_of(stream), None);
        assert_eq!(stored_status(&rig).message, expected);
    }
}

#[test]
fn an_outdated_node_is_not_down_until_its_agent_stops_calling() {
    let mut rig = Rig::new(1, NodeState::Ready);
    for term in 2..5 {
        rig.new_leader(term);
        rig.pass(secs(10));

        for _ in 0..10 {
            open_with_version(&mut rig, Some(OUTDATED));
            rig.pass(secs(30));
            assert_eq!(stored_status(&rig).state, NodeState::Disconnected);
        }
    }

    rig.pass(limits::OUTDATED_AGENT_GRACE);
    let status = stored_status(&rig);
    assert_eq!((status.state, status.message.as_str()), (NodeState::Down, "heartbeat failure"));
}

#[test]
fn an_outdated_node_that_is_down_or_drained_gives_up_its_tasks_and_shows_why() {
    let mut drained = Rig::new(1, NodeState::Ready);
    open_with_version(&mut drained, Some(OUTDATED));
    let mut node = types::Node::clone(drained.state.nodes().get(node_id(0)).unwrap());
    node.spec.availability = types::Availability::Drain;
    drained.act(Action::Update(node.into()));

    for mut rig in [Rig::new(1, NodeState::Down), drained] {
        open_with_version(&mut rig, Some(OUTDATED));

        // Neither a timeout nor another leader replaces the cause.
        rig.pass(secs(600));
        rig.new_leader(2);
        rig.pass(secs(600));
        let status = stored_status(&rig);
        assert_eq!(status.state, NodeState::Down);
        assert!(status.message.starts_with(types::message::NEEDS_UPGRADE), "{status:?}");
    }
}

#[test]
fn retries_of_an_outdated_agent_write_nothing_and_do_not_delay_its_upgrade() {
    let mut rig = Rig::new(1, NodeState::Ready);
    open_with_version(&mut rig, Some(OUTDATED));

    let version = rig.state.version();
    for _ in 0..20 {
        open_with_version(&mut rig, Some(OUTDATED));
    }
    assert_eq!(rig.state.version(), version);

    let stream = open_with_version(&mut rig, Some(env!("CARGO_PKG_VERSION")));
    assert!(rig.session_of(stream).is_some());
    let status = stored_status(&rig);
    assert_eq!((status.state, status.message.as_str()), (NodeState::Ready, ""));
}

#[test]
fn stock_engines_and_supported_releases_get_a_session() {
    for version in [None, Some(RELEASE), Some("0.10.1"), Some("1.0.0-rc.1"), Some("yes"), Some("")]
    {
        let mut rig = Rig::new(1, NodeState::Down);
        let stream = open_with_version(&mut rig, version);
        assert!(rig.session_of(stream).is_some(), "{version:?}");
    }
}
