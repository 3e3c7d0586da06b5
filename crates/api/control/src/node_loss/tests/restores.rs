//! Restores of several volumes in one request.

use types::operation::{OperationKind, Phase};

use super::*;

fn restore(world: &mut World, snapshots: &[&str]) -> Result<pb::OperationStatus, ControlError> {
    let request = pb::StartOperationRequest {
        kind: pb::start_operation_request::Kind::Restore.into(),
        volume: "data".to_owned(),
        snapshot: "aa".to_owned(),
        other_volumes: vec!["inner".to_owned()],
        other_snapshots: snapshots.iter().map(|id| (*id).to_owned()).collect(),
        ..<_>::default()
    };
    world.edit(|draft, rng| volume::backup::start(draft, &request, rng))
}

#[test]
fn each_volume_has_its_own_snapshot_and_one_failure_ends_all_restores() {
    let mut world = World::new();
    world.deploy_on(1, service("db", &["data", "inner"]));
    assert!(restore(&mut world, &[]).is_err());

    let outer = restore(&mut world, &["bb"]).unwrap();
    let inner = crud::find(world.state.operations(), &outer.other_ids[0]).unwrap();
    assert!(matches!(&inner.work, OperationKind::Restore(work) if work.snapshot == "bb"));

    world.report(&outer.id, &[OperationPhase::Running]);
    world.report(&outer.other_ids[0], &[OperationPhase::Running, OperationPhase::Failed]);
    assert_eq!(crud::find(world.state.operations(), &outer.id).unwrap().phase, Phase::Failed);
}
