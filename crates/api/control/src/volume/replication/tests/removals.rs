//! A replicated volume is deleted only after its primary has saved the data.

use std::sync::Arc;

use types::Capability;
use types::removal::spare_name;

use super::*;
use crate::volume::removal::{self, Deletion, Requester};

/// Returns a cluster whose volumes `data` and `files` are in one group, and have no task.
fn stopped() -> World {
    let volumes = ["data=1G", "files=1G"];
    let mut world = running(&volumes);
    for node in (1..=3).map(id) {
        world.change(node, |node| {
            let description = Arc::make_mut(node.description.as_mut().unwrap());
            description.engine.plugins.push(Capability::Undelete);
        });
    }

    let service = world.state.services().by_name("db").next().unwrap().id.to_string();
    world.edit(|draft, _| crate::service::remove(draft, &service)).unwrap();
    world.run();
    world
}

/// Returns the ID of the removal that a release has started.
fn release(world: &mut World, name: &str, now: bool) -> String {
    let request = pb::ReleaseVolumeRequest { name: name.to_owned(), now, ..Default::default() };
    let user = Requester::default();
    let released = world.edit(|draft, entropy| removal::release(draft, &request, &user, entropy));
    released.unwrap().operation_id
}

fn end(world: &mut World, name: &str, removal: String, phase: pb::OperationPhase) {
    let (primary, _) = world.pair(name);
    let previous_volume = spare_name(name, removal.parse().unwrap());
    let outcome = Some(pb::OperationOutcome { previous_volume, ..Default::default() });
    let report = pb::ReportOperationRequest { id: removal, phase: phase.into(), outcome };
    world.edit(|draft, entropy| volume::backup::report(draft, primary, report, entropy)).unwrap();
}

#[test]
fn both_copies_stay_until_the_data_is_saved_also_while_the_group_changes() {
    let mut world = stopped();
    let failing = release(&mut world, "data", false);
    end(&mut world, "data", failing, pb::OperationPhase::Failed);
    world.run();
    assert!(world.state.claim("data", 1).is_some());

    // No node has reported since the first volume began to leave the group.
    for name in ["data", "files"] {
        let removal = release(&mut world, name, false);
        assert!(world.state.claim(name, 1).is_some());
        end(&mut world, name, removal, pb::OperationPhase::Done);
        assert!(world.state.claim(name, 1).is_none());
    }

    // The group has the parked data until the primary has reported the size of each spare.
    for removed in removal::list(&world.state) {
        (0..3).for_each(|_| world.run());
        assert_eq!(world.state.replication_groups().len(), 1);

        let node = removed.node_id.parse().unwrap();
        let news = Some(pb::report_spare_request::News::Bytes(9));
        let request = pb::ReportSpareRequest { name: removed.spare, news };
        world.edit(|draft, _| removal::report_spare(draft, node, request.clone())).unwrap();
    }

    (0..3).for_each(|_| world.run());
    assert!(world.state.replication_groups().is_empty());
    assert_eq!(removal::list(&world.state).len(), 2);

    // The node with that data is not removed unless it has left.
    let holder = removal::list(&world.state)[0].node_id.parse().unwrap();
    let check = |world: &World| {
        volume::check_node_removal(&world.state, world.state.nodes().get(holder).unwrap())
    };
    assert!(check(&world).unwrap_err().to_string().contains("keeps the removed volume"));
    world.change(holder, |node| node.status.message = types::message::HAS_LEFT.into());
    check(&world).unwrap();
}

#[test]
fn no_engine_gets_to_delete_a_replicated_volume_and_now_saves_nothing() {
    let mut world = stopped();
    let request = pb::EngineRequest {
        method: "DELETE".to_owned(),
        operation: "volumes/data".to_owned(),
        ..Default::default()
    };
    let (primary, _) = world.pair("data");
    assert!(Deletion::of(&world.state, &request, primary, Requester::default()).is_err());

    assert_eq!(release(&mut world, "data", true), "");
    assert!(world.state.claim("data", 1).is_none());
}
