//! Restores of a local snapshot into a replicated volume, whose primary is node 2.

use std::collections::BTreeMap;

use types::claim::AbandonedCopy;
use types::id::{ReleaseId, ReplicationGroupId};
use types::local_snapshot::LocalSnapshot;
use types::replication::{
    CopyReport, GroupPhase, GroupSpec, Member, MemberStage, ReplicationGroup,
};

use super::*;
use crate::snapshots::{Part, Snapshot, start_restores};

pub(super) fn replicated_world(phase: GroupPhase) -> World {
    let mut world = World::new(&[], false);
    let member = Member { size: 1 << 30, stage: MemberStage::Active, grows: false };
    let spec = GroupSpec {
        term: 1,
        index: 0,
        phase,
        primary: node(2),
        standby: Some(node(3)),
        size: member.size,
        usable_size: member.size,
        reset_term: 0,
        is_forced: false,
        is_verifying: false,
        volumes: [("data".to_owned(), member)].into(),
    };

    let copy = CopyReport {
        spec: spec.clone(),
        size: spec.size,
        device: None,
        may_resync: false,
        is_refused: false,
        sequence: 0,
        is_restored: false,
        is_damaged: false,
        is_mounted: true,
        finished: ["data".to_owned()].into(),
        differing_bytes: None,
        error: String::new(),
        usage: types::replication::Usage::default(),
    };
    let mut inventory = Inventory::clone(world.state.inventories().get(node(2)).unwrap());
    inventory.replication.epoch = world.state.epoch();
    inventory.replication.copies.insert(ReplicationGroupId::MIN, copy);

    let group = ReplicationGroup {
        id: ReplicationGroupId::MIN,
        meta: Meta::default(),
        spec,
        secret: types::SecretBytes::new(vec![b'0'; 32]),
        epoch: world.state.epoch(),
        since: world.now,
        degraded_at: Timestamp::ZERO,
        destination: None,
        verified_at: world.now,
        differing_bytes: 0,
    };
    world.write(vec![Action::Update(inventory.into()), Action::Create(group.into())]);
    world
}

/// Returns the operation that would restore a snapshot that `holder` has taken.
fn plan_undo(world: &mut World, holder: NodeId) -> Result<Operation, Refusal> {
    let work = LocalSnapshot {
        release: ReleaseId::MIN,
        images: BTreeMap::new(),
        volumes: [("data".to_owned(), 1)].into(),
        captured_at: Some(world.now),
        is_outside_release: false,
        is_required: false,
        earlier_attempts: Vec::new(),
    };
    let operation = Operation {
        id: OperationId::MIN,
        meta: Meta::default(),
        volume: "data".to_owned(),
        slot: 1,
        node: holder,
        target: String::new(),
        work: OperationKind::LocalSnapshot(work.clone()),
        phase: Phase::Done,
        outcome: OperationOutcome::default(),
    };
    let parts = vec![Part { operation: &operation, work: &work }];
    let snapshot = Snapshot { release: work.release, images: &work.images, parts };

    let actions =
        start_restores(&world.state.clone(), &snapshot, ReleaseId::MAX, &mut world.entropy)?;
    let [Action::Create(cluster_state::Object::Operation(restore))] = &actions[..] else {
        panic!("expected one restore: {actions:?}");
    };
    Ok(Operation::clone(restore))
}

#[test]
fn an_undo_needs_the_node_of_its_snapshot_to_be_the_settled_primary() {
    let mut paired = replicated_world(GroupPhase::Paired);
    assert_eq!(plan_undo(&mut paired, node(2)).unwrap().node, node(2));
    assert!(plan_undo(&mut paired, node(3)).unwrap_err().hint.contains("promote"));

    let mut switching = replicated_world(GroupPhase::Switching);
    assert!(plan_undo(&mut switching, node(2)).unwrap_err().cause.contains("converted or moved"));
}

#[test]
fn a_failover_ends_an_undo_and_says_where_the_newer_data_is() {
    let mut world = replicated_world(GroupPhase::Paired);
    let restore = plan_undo(&mut world, node(2)).unwrap();
    let failure_in = |phase, node| {
        let restore = Operation { phase, node, ..restore.clone() };
        crate::replicated::failure_reason(&world.state, &restore)
    };
    assert_eq!(failure_in(Phase::Swapping, node(2)), None);

    let former_primary = node(3);
    assert!(failure_in(Phase::Stopping, former_primary).unwrap().contains("before its data"));
    assert!(failure_in(Phase::Swapping, former_primary).unwrap().contains(&restore.spare_volume()));
}

#[test]
fn a_newer_copy_that_appears_meanwhile_ends_an_undo() {
    let mut world = replicated_world(GroupPhase::Paired);
    let restore = plan_undo(&mut world, node(2)).unwrap();
    world.report_copy(1, 7, 1);

    let why = crate::snapshots::restore::failure_reason(&world.state, &restore).unwrap();
    assert!(why.contains("superseded"), "{why}");
}

#[test]
fn an_undo_remembers_a_late_rival_outside_the_cluster_unless_the_volume_is_replicated() {
    let stranger = node(9);
    let remembered = vec![AbandonedCopy::diverged(stranger)];
    for (mut world, expected) in
        [(World::new(&[], false), remembered), (replicated_world(GroupPhase::Paired), Vec::new())]
    {
        let undo = Operation { phase: Phase::Swapping, ..plan_undo(&mut world, node(2)).unwrap() };

        // Node 1 has heard of a newer copy on a node that the cluster state does not know.
        let origin = world.state.claim("data", 1).unwrap().origin();
        let record = CopyRecord {
            generation: 7,
            holder: stranger,
            is_current: false,
            origin,
            resumed_in: 0,
        };
        let mut inventory = Inventory::clone(world.state.inventories().get(node(1)).unwrap());
        inventory.generations.records.insert(("data".to_owned(), 1), record);
        world.write(vec![Action::Update(inventory.into())]);

        let done = (Phase::Done, OperationOutcome::default());
        let actions = report(&world.state.clone(), (&undo, node(2)), done, &mut world.entropy);
        let Some(Action::Update(cluster_state::Object::Claim(claim))) = actions.first() else {
            panic!("expected the restored claim: {actions:?}");
        };
        assert_eq!(claim.abandoned, expected);
    }
}
