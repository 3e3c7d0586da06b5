//! Tests of the agents that are too old for a session.

use types::EngineLabel;
use types::node::NodeDescription;
use types::previous::RELEASE;

use super::*;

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
    for (minor, state) in (1..7).zip([NodeState::Ready, NodeState::Down].into_iter().cycle()) {
        let mut rig = Rig::new(1, state);
        let stream = open_with_version(&mut rig, Some(&format!("0.{minor}.0")));
        let expected = format!(
            "upgrade swarmd on this node: it runs 0.{minor}.0, and the managers need {RELEASE} \
             or later"
        );

        let error = rig.closed(stream).expect("it is refused");
        assert_eq!((error.code(), error.to_string()), (Code::Unavailable, expected.clone()));
        assert_eq!(rig.session_of(stream), None);

        // Neither a timeout nor another leader replaces the cause.
        rig.pass(secs(600));
        rig.new_leader(2);
        rig.pass(secs(600));
        let status = stored_status(&rig);
        assert_eq!((status.state, &status.message), (NodeState::Down, &expected));
    }
}

#[test]
fn retries_of_an_outdated_agent_write_nothing_and_do_not_delay_its_upgrade() {
    let mut rig = Rig::new(1, NodeState::Ready);
    let outdated = "0.0.9";
    open_with_version(&mut rig, Some(outdated));

    let version = rig.state.version();
    for _ in 0..20 {
        open_with_version(&mut rig, Some(outdated));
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
