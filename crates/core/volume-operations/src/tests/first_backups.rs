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
    let mut world = World::new(&[], false);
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
