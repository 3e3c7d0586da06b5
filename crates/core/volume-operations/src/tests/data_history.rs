//! Restores are steps in the history of the data, and only a user ends a setback.

use types::backup::Snapshot;
use types::data_history::{Cause, HistoryReport, Position, number_at};

use super::*;

impl World {
    fn data_claim(&self) -> Claim {
        Claim::clone(self.state.claim("data", 1).unwrap())
    }

    fn ends_with(&mut self, id: OperationId, outcome: OperationOutcome) {
        let operation = self.get(id).clone();
        let progress = (Phase::Done, outcome);
        let actions =
            report(&self.state.clone(), (&operation, operation.node), progress, &mut self.entropy);
        self.write(actions);
        self.wait(SECOND);
    }

    /// Returns the position that the node of an operation gives it.
    fn position_of(&self, id: OperationId) -> Position {
        known_history(&self.state, self.get(id), "data", 1).next
    }

    /// Lets the active backup or a new one store a snapshot, and returns that.
    fn stores(&mut self, name: &str, bytes: u64) -> Snapshot {
        let active = self.active().pop().map(|backup| backup.id);
        let id = active.unwrap_or_else(|| self.ask(RequestKind::Backup(None)).unwrap());
        self.reports(id, &[Phase::Running]);

        let position = self.position_of(id);
        let origin = self.data_claim().origin();
        let snapshot = Snapshot { id: name.to_owned(), bytes, origin, position, ..<_>::default() };
        let history = HistoryReport { position, is_recorded: true, ..<_>::default() };
        let snapshots = vec![snapshot.clone()];
        self.ends_with(id, OperationOutcome { snapshots, history, ..<_>::default() });
        snapshot
    }

    fn restores(&mut self, snapshot: &Snapshot) {
        let id = self.restore(2, None).unwrap();
        self.reports(id, &[Phase::Running, Phase::Stopping]);
        self.end_task();
        self.ends_with(
            id,
            OperationOutcome { snapshots: vec![snapshot.clone()], ..<_>::default() },
        );
    }

    fn starts_empty(&mut self) {
        let mut task = self.task().clone();
        task.meta.created_at = self.now;
        let action = setbacks::after_empty_start(&self.state, &self.data_claim(), &task);
        self.write(action.into_iter().collect());
    }

    fn misses(&mut self, snapshot: &Snapshot, cause: Cause) {
        let number = snapshot.position.number;
        let action = setbacks::after_missed_number(&self.state, &self.data_claim(), number, cause);
        self.write(action.into_iter().collect());
    }

    fn accepts(&mut self) {
        self.write(vec![setbacks::accept(&self.state, &self.data_claim()).unwrap()]);
        self.wait(SECOND);
    }

    fn planned_snapshot(&self) -> String {
        Copies::of(&self.state).on(node(2)).remove(0).backup.unwrap().snapshot
    }

    fn last_good_snapshot(&self) -> Option<String> {
        Some(self.data_claim().history.setback?.last_good.snapshot.id)
    }
}

fn scheduled() -> World {
    let mut world = World::new(&[("to", "offsite")], false);
    world.wait(SECOND);
    world
}

#[test]
fn a_restored_snapshot_is_planned_until_the_backup_that_the_restore_starts() {
    let mut world = scheduled();
    let good = world.stores("good", 9);
    world.stores("mistake", 9);

    world.restores(&good);
    assert_eq!(world.planned_snapshot(), "good");
    assert_eq!(world.active(), []);

    world.wait(MINUTE / 2);
    assert_eq!(world.active().len(), 1);
    world.stores("after", 9);
    assert_eq!(world.planned_snapshot(), "after");
    world.wait(HOUR);
    assert_eq!(world.active(), []);
}

#[test]
fn a_restore_outranks_the_earlier_backups_of_another_slot_on_the_same_copy() {
    let mut world = scheduled();
    let good = world.stores("good", 9);
    let before = world.now;
    world.wait(SECOND);
    world.restores(&good);
    world.write(vec![Action::Create(Claim::new(ClaimId::MAX, "data", 2, node(2)).into())]);

    for (time, expected) in [(before, "good"), (world.now, "other")] {
        let mut copies = Copies::of(&world.state);
        let backup = LastBackup {
            slot: 2,
            target: "offsite".to_owned(),
            time,
            step: number_at(time),
            is_dump: false,
            snapshot: "other".to_owned(),
            architecture: String::new(),
            is_chosen: true,
        };
        copies.add_backup("data", backup);
        assert_eq!(copies.on(node(2)).remove(0).backup.unwrap().snapshot, expected);
    }
}

#[test]
fn the_backup_after_a_restore_includes_only_the_restored_volumes_of_its_group() {
    let named = |name: &str| Mount { source: name.to_owned(), ..mount(&[("to", "offsite")]) };
    let mut world = World::new(&[], false);
    world.set_mounts(["data", "index", "uploads"].map(named).into());
    assert_eq!(world.finish(), ["data", "index", "uploads"]);

    for volume in ["data", "index"] {
        world.wait(15 * SECOND);
        let mut claim = Claim::clone(world.state.claim(volume, 1).unwrap());
        claim.history.chosen_at = world.now;
        world.write(vec![Action::Update(claim.into())]);
    }

    world.wait(10 * SECOND);
    assert_eq!(world.finish(), ["data", "index"]);
    world.wait(HOUR);
    assert_eq!(world.active(), []);
}

#[test]
fn the_backup_after_a_restore_gives_way_to_a_request() {
    let mut world = scheduled();
    let good = world.stores("good", 9);
    world.restores(&good);
    world.wait(MINUTE / 2);

    let again = world.restore(2, None).unwrap();
    assert_eq!(world.active().iter().map(|one| one.id).collect::<Vec<_>>(), [again]);
}

#[test]
fn a_setback_outlasts_later_backups_and_ends_with_a_restore() {
    let mut world = scheduled();
    let good = world.stores("good", 9);
    world.misses(&good, Cause::OlderDisk);
    world.stores("older", 9);

    assert_eq!(world.problems(), [BACKWARDS]);
    let hint = setbacks::describe(&world.state, &world.data_claim()).unwrap().hint;
    assert!(hint.contains("restore data --target offsite --snapshot good`"), "{hint}");

    world.restores(&good);
    world.misses(&good, Cause::OlderDisk);
    assert!(world.problems().is_empty());
}

#[test]
fn an_observation_about_an_earlier_backup_or_generation_does_not_count() {
    let mut world = scheduled();
    let first = world.stores("first", 9);
    let second = world.stores("second", 9);
    world.misses(&first, Cause::OlderDisk);
    assert_eq!(world.last_good_snapshot(), None);

    world.misses(&second, Cause::NoRecord);
    assert_eq!(world.problems(), [UNPROVEN]);
    let listing = world.ask(RequestKind::Backup(None)).unwrap();
    world.reports(listing, &[Phase::Running]);
    let position = world.position_of(listing);

    world.accepts();
    let history = HistoryReport { position, setback: Some(Cause::NoRecord), ..<_>::default() };
    world.ends_with(listing, OperationOutcome { history, ..<_>::default() });
    assert!(world.problems().is_empty());
}

#[test]
fn an_empty_start_is_a_setback_only_if_the_data_had_files() {
    let mut world = scheduled();
    world.starts_empty();
    let empty = world.stores("empty", 0);
    world.starts_empty();
    assert_eq!(world.last_good_snapshot(), None);

    world.stores("full", 9);
    world.starts_empty();
    assert_eq!(world.last_good_snapshot().unwrap(), "full");

    world.accepts();
    world.starts_empty();
    assert_eq!(world.last_good_snapshot(), None);

    let full = world.stores("again", 9);
    world.restores(&empty);
    world.starts_empty();
    assert_eq!(world.last_good_snapshot(), None);

    world.restores(&full);
    world.starts_empty();
    assert_eq!(world.last_good_snapshot().unwrap(), "again");
}

#[test]
fn a_manager_learns_from_the_repository_that_its_state_has_gone_back_too() {
    let mut world = scheduled();
    let known = world.stores("known", 9);
    assert_eq!(setbacks::comparisons(&world.state.clone(), node(2), &mut world.entropy), []);

    let holder = Node::clone(world.state.nodes().get(node(2)).unwrap());
    world.write(vec![Action::Update(Node { role: NodeRole::Manager, ..holder }.into())]);
    for _twice in 0..2 {
        let listings = setbacks::comparisons(&world.state.clone(), node(2), &mut world.entropy);
        world.write(listings);
    }
    let [listing] = world.active().try_into().unwrap();

    let forgotten = Position { generation: u64::MAX / 2, number: known.position.number + 1 };
    let history = HistoryReport {
        position: world.position_of(listing.id),
        setback: Some(Cause::OlderDisk),
        last_good: Some(Box::new(Snapshot { id: "later".into(), position: forgotten, ..known })),
        ..<_>::default()
    };
    world.reports(listing.id, &[Phase::Running]);
    world.ends_with(listing.id, OperationOutcome { history, ..<_>::default() });
    assert_eq!(world.last_good_snapshot().unwrap(), "later");

    world.accepts();
    assert!(world.data_claim().generation.number > forgotten.generation);
}

#[test]
fn a_backup_that_was_not_compared_is_not_named_as_the_last_good_one() {
    let mut world = scheduled();
    let good = world.stores("good", 9);

    let unchecked = world.ask(RequestKind::Backup(None)).unwrap();
    let position = world.position_of(unchecked);
    let snapshots = vec![Snapshot { id: "older".to_owned(), position, ..good.clone() }];
    world.reports(unchecked, &[Phase::Running]);
    world.ends_with(unchecked, OperationOutcome { snapshots, ..<_>::default() });

    let next = world.ask(RequestKind::Backup(None)).unwrap();
    let history = HistoryReport {
        position: world.position_of(next),
        setback: Some(Cause::OlderDisk),
        last_good: Some(Box::new(good)),
        ..<_>::default()
    };
    world.reports(next, &[Phase::Running]);
    world.ends_with(next, OperationOutcome { history, ..<_>::default() });
    assert_eq!(world.last_good_snapshot().unwrap(), "good");
}

impl World {
    /// Commits an undo to a local snapshot that was captured at some time.
    fn undoes_to(&mut self, captured_at: Timestamp) -> types::data_history::Undo {
        use types::local_snapshot::{LocalSnapshot, SnapshotRestore};

        let release = types::id::ReleaseId::MIN;
        let work = LocalSnapshot {
            release,
            images: [].into(),
            volumes: [("data".to_owned(), 1)].into(),
            captured_at: Some(captured_at),
            is_outside_release: false,
            is_required: false,
            earlier_attempts: Vec::new(),
        };
        let snapshot = Operation {
            id: OperationId::random(&mut self.entropy),
            meta: Meta::default(),
            volume: "data".to_owned(),
            slot: 1,
            node: node(2),
            target: String::new(),
            work: OperationKind::LocalSnapshot(work),
            phase: Phase::Done,
            outcome: OperationOutcome::default(),
        };
        let work =
            OperationKind::SnapshotRestore(SnapshotRestore { release, snapshot: snapshot.id });
        let restore = Operation { work, phase: Phase::Swapping, ..snapshot.clone() };
        self.commit(vec![Step::unguarded(Action::Create(snapshot.into()))]);

        let progress = (Phase::Done, OperationOutcome::default());
        let mut actions =
            report(&self.state.clone(), (&restore, node(2)), progress, &mut self.entropy);
        actions.truncate(1);
        self.write(actions);
        *self.data_claim().history.undos.last().unwrap()
    }
}

#[test]
fn an_undo_discards_the_backups_since_its_snapshot() {
    let mut world = scheduled();
    let before = world.stores("before", 9);
    let captured_at = world.now;
    world.wait(HOUR);
    let migrated = world.stores("migrated", 9);

    let undo = world.undoes_to(captured_at);
    assert!(undo.discards(migrated.position.number) && !undo.discards(before.position.number));
    let planned = Copies::of(&world.state).on(node(2)).remove(0).backup.unwrap();
    assert_eq!((planned.snapshot.as_str(), planned.time <= captured_at), ("", true));

    let after = world.stores("after", 9);
    assert!(!undo.discards(after.position.number));
    assert_eq!(world.planned_snapshot(), "after");
}

#[test]
fn an_undo_discards_a_backup_that_was_under_way_at_the_capture() {
    let mut world = scheduled();
    world.wait(SECOND);
    let captured_at = world.now;
    world.wait(SECOND);
    let backup = world.stores("queued", 9);

    assert!(world.undoes_to(captured_at).discards(backup.position.number));
}

#[test]
fn a_restore_of_an_outer_path_discards_the_backups_of_an_inner_one_unless_it_is_a_recovery() {
    let bound = |source: &str, path: &str| {
        let mut mount = Mount { source: source.to_owned(), ..mount(&[]) };
        let options = types::host_path::driver_options(path);
        let volume = mount.volume.as_mut().unwrap();
        volume.driver = Some(types::Driver { name: String::new(), options });
        volume.labels = [(types::claim::COPIES_LABEL.to_owned(), "one".to_owned())].into();
        mount
    };
    let mut world = World::new(&[], false);
    for number in [2, 3] {
        let mut description = types::node::NodeDescription::default();
        description.engine.plugins.push(types::Capability::HostPaths);
        let mut next = Node::clone(world.state.nodes().get(node(number)).unwrap());
        next.description = Some(description.into());
        world.write(vec![Action::Update(next.into())]);
    }
    world.set_mounts(vec![bound("data", "/srv"), bound("inner", "/srv/db")]);
    let outer = world.stores("outer", 9);

    // The dates contradict the numbers.
    let inner = LastBackup {
        slot: 1,
        target: "offsite".to_owned(),
        time: Timestamp::ZERO,
        step: number_at(world.now),
        is_dump: false,
        snapshot: "inner".to_owned(),
        architecture: String::new(),
        is_chosen: true,
    };
    let planned = |world: &World| {
        let mut copies = Copies::of(&world.state);
        copies.add_backup("inner", inner.clone());
        copies.on(node(2)).pop().unwrap().backup.unwrap().snapshot
    };
    assert_eq!(planned(&world), "inner");

    let recovers_outer = |world: &mut World, snapshot: Snapshot| {
        world.set(2, NodeState::Down);
        let id = world.restore(3, Some(2)).unwrap();
        world.reports(id, &[Phase::Running, Phase::Stopping]);
        world.ends_with(id, OperationOutcome { snapshots: vec![snapshot], ..<_>::default() });
    };
    let mut lost = World {
        controller: BackupController::new(&world.state, world.now),
        world: world.world.clone(),
    };
    lost.wait(SECOND);
    recovers_outer(&mut lost, outer.clone());
    assert_eq!(planned(&lost), "inner");

    world.wait(SECOND);
    world.restores(&outer);
    assert_eq!(planned(&world), "outer");

    let restored = world.data_claim().history.restored.unwrap().snapshot;
    recovers_outer(&mut world, restored);
    assert_eq!(planned(&world), "outer");
}
