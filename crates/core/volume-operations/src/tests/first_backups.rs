//! The first backup of a volume, and changes of its settings.

use super::*;

const DUMP: [(&str, &str); 3] = [("to", "offsite"), ("command", "dump"), ("timeout", "90s")];

impl World {
    fn task_enters(&mut self, state: TaskState) {
        let mut task = self.task().clone();
        (task.status.state, task.status.applied_at) = (state, self.now);
        self.write(vec![Action::Update(task.into())]);
    }
}

#[test]
fn the_first_backup_starts_as_soon_as_the_task_runs() {
    let mut world = World::new(&[], false);
    world.task_enters(TaskState::Starting);
    world.set_mounts(vec![mount(&[("to", "offsite")])]);
    world.wait(MINUTE);
    assert_eq!(world.active(), []);
    world.task_enters(TaskState::Running);
    assert_eq!(world.finish(), ["data"]);
    world.wait(HOUR);
    assert_eq!(world.active(), []);
}

#[test]
fn the_first_backup_waits_for_a_task_that_has_no_node_yet() {
    let mut world = World::new(&[], false);
    let mut task = Task { node_id: None, slot: 1, ..world.task().clone() };
    task.status.state = TaskState::Pending;
    world.write(vec![Action::Update(task.into())]);
    world.set_mounts(vec![mount(&[("to", "offsite")])]);
    world.wait(MINUTE);
    assert_eq!(world.active(), []);

    let placed = Task { node_id: Some(node(2)), ..world.task().clone() };
    world.write(vec![Action::Update(placed.into())]);
    world.task_enters(TaskState::Running);
    assert_eq!(world.finish(), ["data"]);
}

impl World {
    /// Lets the active backup succeed with this size.
    fn stores_bytes(&mut self, bytes: u64) -> OperationId {
        let id = self.active()[0].id;
        let snapshots = vec![types::backup::Snapshot { bytes, ..<_>::default() }];
        self.reports(id, &[Phase::Running]);
        self.reports_outcome(id, Phase::Done, OperationOutcome { snapshots, ..<_>::default() });
        id
    }

    /// Lets a node report that the volume of a backup has data.
    fn finds_data(&mut self, number: u128, backup: OperationId) {
        let action = empty_backups::outgrow(&self.state, node(number), backup);
        self.write(action.into_iter().collect());
    }

    fn is_backed_up(&self) -> bool {
        health(&self.state, self.now)[0].last_success.is_some()
    }
}

#[test]
fn an_empty_backup_counts_only_until_its_volume_gets_data() {
    let mut world = World::new(&[("to", "offsite")], false);
    let empty = world.stores_bytes(0);
    world.wait(HOUR);
    world.finds_data(3, empty);
    assert!(world.is_backed_up() && world.active().is_empty());
    assert_eq!(empty_backups::watched_by(&world.state, node(2)).count(), 1);

    world.finds_data(2, empty);
    assert!(!world.is_backed_up());
    assert!(Copies::of(&world.state).on(node(2))[0].backup.is_none());
    assert_eq!(empty_backups::watched_by(&world.state, node(2)).count(), 0);

    let full = world.stores_bytes(9);
    world.finds_data(2, full);
    assert!(world.is_backed_up() && world.active().is_empty());
}

#[test]
fn an_outgrown_default_backup_is_replaced_at_the_next_scheduled_time() {
    let mut world = World::new(&[], false);
    world.wait(3 * HOUR);
    let empty = world.stores_bytes(0);
    world.wait(10 * HOUR);
    world.finds_data(2, empty);

    world.wait(13 * HOUR);
    assert!(!world.is_backed_up() && world.problems().is_empty());
    world.finishes_after(HOUR, &["data"]);
}

#[test]
fn the_first_dump_gives_its_task_time_to_start_and_is_retried_soon() {
    let mut world = World::new(&[], false);
    world.task_enters(TaskState::Running);
    world.set_mounts(vec![mount(&DUMP)]);
    assert_eq!(world.active(), []);
    world.wait(MINUTE / 2);
    let first = world.active().pop().unwrap();
    let OperationKind::Backup { method, .. } = &first.work else {
        panic!("{first:?}");
    };
    let limit = Some(MINUTE + MINUTE / 2);
    assert!(matches!(method, Method::Command { timeout, .. } if *timeout == limit));
    world.reports(first.id, &[Phase::Failed]);
    assert_eq!(world.active(), []);
    world.wait(MINUTE + SECOND);
    assert_eq!(world.finish(), ["data"]);
}

#[test]
fn a_first_backup_yields_to_a_request_and_follows_it() {
    let mut world = World::new(&[("to", "offsite")], false);
    let first = world.active()[0].id;
    world.reports(first, &[Phase::Running]);
    let restore = world.restore(2, None).unwrap();
    assert!(!world.state.operations().contains(first));
    assert!(world.problems().is_empty());
    world.reports(restore, &[Phase::Failed]);
    let again = world.active().pop().unwrap();
    assert_eq!(again.work.name(), "backup");
    let requested = world.ask(RequestKind::Backup(None)).unwrap();
    assert_eq!(world.active()[0].id, requested);
    assert_eq!(world.finish(), ["data"]);
    assert_eq!(world.active(), []);
}

#[test]
fn new_settings_take_effect_and_are_not_overdue_at_once() {
    let mut world = World::new(&[("to", "")], false);
    world.wait(100 * HOUR);
    world.set_mounts(vec![mount(&[("to", "offsite"), ("cron", "@yearly")])]);
    assert!(world.problems().is_empty());
    assert_eq!(world.finish(), ["data"]);
    world.wait(100 * HOUR);
    assert_eq!(world.active(), []);
    world.set_mounts(vec![mount(&[("to", "offsite"), ("cron", "@hourly")])]);
    assert!(world.problems().is_empty());
    assert_eq!(world.finish(), ["data"]);
}

#[test]
fn a_running_backup_says_what_it_waits_for() {
    let mut world = World::new(&[("to", "offsite")], false);
    let id = world.active()[0].id;
    for text in ["", "waiting for backup 1", ""] {
        let outcome = OperationOutcome { message: text.to_owned(), ..<_>::default() };
        world.reports_outcome(id, Phase::Running, outcome);
        assert_eq!(world.get(id).outcome.message, text);
    }
}
