//! Restored data brings the record of its writers, and an undo makes the backups catch up.

use types::backup::Snapshot;
use types::claim::AbandonedCopy;
use types::id::ReleaseId;
use types::local_snapshot::SnapshotRestore;
use types::release::{Origin, Policy, Release, ReleaseState};
use types::writer::{ServiceImage, last_images};

use super::*;
use crate::generations::ABANDONED_COPIES_MAX;

const BACKUP_TIME: Timestamp = Timestamp(7);

fn written_by(image: &str) -> Vec<ServiceImage> {
    vec![ServiceImage { service: "db".to_owned(), image: image.to_owned() }]
}

/// Restores a backup on a node while the service runs `db:1`, and returns the restore's message.
fn restore_backup(world: &mut World, on: u128, images: Vec<ServiceImage>) -> String {
    let mut service = Service::clone(world.state.services().get(ServiceId::MIN).unwrap());
    let container = std::sync::Arc::make_mut(&mut service.spec).task.container_mut().unwrap();
    container.image = "db:1".to_owned();
    let claim = Claim {
        writers: vec![written_by("db:1").remove(0).restored_at(world.now)],
        ..Claim::clone(world.state.claim("data", 1).unwrap())
    };
    world.write(vec![Action::Update(service.into()), Action::Update(claim.into())]);

    let id = world.restore(on, None).unwrap();
    world.reports(id, &[Phase::Running, Phase::Stopping]);
    world.end_task();

    let backup = Snapshot { time: BACKUP_TIME, images, ..Snapshot::default() };
    let outcome = OperationOutcome { snapshots: vec![backup], ..OperationOutcome::default() };
    let restore = world.get(id).clone();
    let actions = report(
        &world.state.clone(),
        (&restore, restore.node),
        (Phase::Done, outcome),
        &mut world.entropy,
    );
    world.write(actions);
    world.get(id).outcome.message.clone()
}

#[test]
fn a_restore_replaces_the_record_and_warns_of_another_image() {
    for (images, warning) in [
        (written_by("db:2"), Some("written by db:2, but service db runs db:1")),
        (written_by("db:1@sha256:00"), Some("another version of db:1")),
        (written_by("db:1"), None),
        (Vec::new(), None),
    ] {
        let mut world = World::new(&[], false);

        let message = restore_backup(&mut world, 2, images.clone());

        assert_eq!(last_images(&world.state.claim("data", 1).unwrap().writers), images);
        assert!(warning.map_or(message.is_empty(), |text| message.contains(text)), "{message}");
    }
}

#[test]
fn only_a_restore_on_another_node_leaves_a_copy_that_may_have_newer_writes() {
    let left = AbandonedCopy { node: node(2), backup_time: BACKUP_TIME };
    for (on, expected) in [(2, vec![]), (3, vec![left])] {
        let mut world = World::new(&[], false);

        restore_backup(&mut world, on, Vec::new());

        assert_eq!(world.state.claim("data", 1).unwrap().abandoned, expected);
    }
}

#[test]
fn a_restore_remembers_the_copy_of_a_machine_that_has_joined_again() {
    let mut world = World::new(&[], false);
    let generation = world.state.claim("data", 1).unwrap().generation.number;
    world.report_copy(1, generation, 2);

    restore_backup(&mut world, 3, Vec::new());

    let left = [2, 1].map(|number| AbandonedCopy { node: node(number), backup_time: BACKUP_TIME });
    assert_eq!(world.state.claim("data", 1).unwrap().abandoned, left);
}

#[test]
fn a_restore_remembers_the_copies_among_which_the_operator_has_not_chosen() {
    let older = AbandonedCopy { node: node(2), backup_time: BACKUP_TIME };
    let [newer, resumed] = [1, 2].map(|number| AbandonedCopy::diverged(node(number)));

    // In the second epoch, the claimed copy was resumed after a recovery.
    for (epoch, on, expected) in [
        (1, 2, vec![newer]),
        (1, 3, vec![older, newer]),
        (2, 3, vec![resumed, newer]),
        (2, 1, vec![resumed]),
    ] {
        let mut world = World::new(&[], false);
        let mut claim = Claim::clone(world.state.claim("data", 1).unwrap());
        claim.generation.epoch = epoch;
        world.write(vec![Action::Update(claim.into())]);
        world.report_copy(1, 7, 1);

        restore_backup(&mut world, on, Vec::new());

        assert_eq!(world.state.claim("data", 1).unwrap().abandoned, expected, "{epoch}, {on}");
    }
}

#[test]
fn a_restore_remembers_the_copies_of_removed_nodes_up_to_a_limit() {
    let of_removed_node = |number| AbandonedCopy { node: node(number), backup_time: Timestamp(3) };
    let earlier: Vec<_> = (100..).take(ABANDONED_COPIES_MAX).map(of_removed_node).collect();
    let mut world = World::new(&[], false);
    let claim = Claim::clone(world.state.claim("data", 1).unwrap());
    world.write(vec![Action::Update(Claim { abandoned: earlier.clone(), ..claim }.into())]);

    restore_backup(&mut world, 3, Vec::new());

    let newest = AbandonedCopy { node: node(2), backup_time: BACKUP_TIME };
    let expected = [&earlier[1..], &[newest]].concat();
    assert_eq!(world.state.claim("data", 1).unwrap().abandoned, expected);
}

#[test]
fn a_second_restore_remembers_the_copy_of_the_first_unless_it_replaces_that() {
    let first = AbandonedCopy { node: node(1), backup_time: Timestamp(3) };
    let second = AbandonedCopy { node: node(2), backup_time: BACKUP_TIME };
    for (on, expected) in [(3, vec![first, second]), (2, vec![first]), (1, vec![second])] {
        let mut world = World::new(&[], false);
        let claim = Claim::clone(world.state.claim("data", 1).unwrap());
        world.write(vec![Action::Update(Claim { abandoned: vec![first], ..claim }.into())]);

        restore_backup(&mut world, on, Vec::new());

        assert_eq!(world.state.claim("data", 1).unwrap().abandoned, expected);
    }
}

#[test]
fn an_undo_makes_one_backup_due_soon_after_it_ends() {
    let mut world = World::new(&[("to", "offsite")], false);
    world.finish();
    world.wait(MINUTE);

    let rollback = Release {
        id: ReleaseId::MIN,
        meta: Meta::default(),
        annotations: Annotations::named("shop"),
        number: 3,
        user: String::new(),
        is_confined: false,
        revision: String::new(),
        commit: types::git::CommitSummary::default(),
        origin: Origin::Rollback(1),
        policy: Policy::default(),
        settings: None,
        state: ReleaseState::Deploying,
        message: String::new(),
        finished_at: Timestamp::ZERO,
        members: Vec::new(),
        consequences: Vec::new(),
    };
    let work = SnapshotRestore { release: rollback.id, snapshot: OperationId::MAX };
    let restore = Operation {
        id: OperationId::MIN,
        meta: Meta::default(),
        volume: "data".to_owned(),
        slot: 1,
        node: node(2),
        target: String::new(),
        work: OperationKind::SnapshotRestore(work),
        phase: Phase::Done,
        outcome: OperationOutcome::default(),
    };
    world.write(vec![Action::Create(rollback.into()), Action::Create(restore.into())]);
    world.wait(MINUTE);
    assert_eq!(world.active(), []);

    let mut ended = Release::clone(world.state.releases().get(ReleaseId::MIN).unwrap());
    ended.state = ReleaseState::Deployed;
    ended.finished_at = world.now;
    world.write(vec![Action::Update(ended.into())]);
    assert_eq!(world.active(), []);
    world.wait(MINUTE / 2);
    assert_eq!(world.finish(), ["data"]);

    world.wait(HOUR);
    assert_eq!(world.active(), []);
}
