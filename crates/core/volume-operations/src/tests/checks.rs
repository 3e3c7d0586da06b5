//! Scheduled checks of repositories, and trial restores.

use types::operation::{Integrity, Verify};

use super::*;

impl World {
    /// The volume was backed up a minute ago, and its repository is checked every hour.
    fn checked() -> Self {
        let mut world = Self::new(&[("to", "offsite"), ("cron", "@yearly")], false);
        world.finish();
        world.wait(MINUTE);
        world.edit_target(|target| target.check_cron = "@hourly".to_owned());
        world
    }

    pub(super) fn edit_target(&mut self, edit: impl FnOnce(&mut Target)) {
        let mut target = Target::clone(self.state.target("offsite").unwrap());
        edit(&mut target);
        self.write(vec![Action::Update(target.into())]);
    }

    pub(super) fn reports_outcome(&mut self, id: OperationId, phase: Phase, it: OperationOutcome) {
        let operation = self.get(id).clone();
        let by = (&operation, operation.node);
        let actions = report(&self.state.clone(), by, (phase, it), &mut self.entropy);
        self.write(actions);
    }

    /// Ends the only active operation a second later.
    fn ends(&mut self, phase: Phase, integrity: Integrity) -> Operation {
        let [operation] = &self.active()[..] else {
            panic!("{:?}", self.active());
        };
        self.reports(operation.id, &[Phase::Running]);
        self.wait(SECOND);
        let outcome = OperationOutcome { integrity, ..<_>::default() };
        self.reports_outcome(operation.id, phase, outcome);
        operation.clone()
    }

    fn next_hour(&mut self) {
        self.wait(Duration::from_secs(3_600 - self.now.secs() % 3_600));
    }

    fn verify(&mut self, on: Option<u128>) -> Result<OperationId, Refusal> {
        let (prefix, node) = (String::new(), on.map(node));
        self.ask(RequestKind::Verify { prefix, node })
    }
}

#[test]
fn checks_run_on_a_manager_and_read_each_part_in_turn() {
    let mut world = World::checked();
    for part in [1, 2, 3, 4, 1] {
        assert_eq!(world.active(), []);
        world.next_hour();
        let check = world.ends(Phase::Done, Integrity::Intact);
        let expected = OperationKind::Verify(Verify::Repository { part });
        assert_eq!((check.work, check.node), (expected, node(1)));
    }
    world.wait(20 * MINUTE);
    assert_eq!(world.state.operations().len(), 2, "the latest records stay");
    assert!(health(&world.state, world.now)[0].last_check.is_some());
}

#[test]
fn damage_starts_a_backup_and_is_a_problem_until_a_check_finds_none() {
    let mut world = World::checked();
    world.next_hour();
    world.ends(Phase::Done, Integrity::Damaged);
    assert_eq!(world.problems(), ["damaged"]);
    let backup = world.ends(Phase::Done, Integrity::Damaged);
    assert_eq!(backup.work.name(), "backup");
    world.wait(20 * MINUTE);
    assert_eq!((world.active(), world.problems()), (vec![], vec!["damaged"]));
    world.ask(RequestKind::Backup(None)).unwrap();
    world.ends(Phase::Done, Integrity::Repaired);
    assert_eq!(world.problems(), ["repaired"]);
    world.next_hour();
    world.ends(Phase::Done, Integrity::Intact);
    assert!(world.problems().is_empty());
}

#[test]
fn a_check_that_fails_is_a_problem_and_repeats_its_part() {
    let mut world = World::checked();
    world.next_hour();
    let failed = world.ends(Phase::Failed, Integrity::Unknown);
    assert_eq!(world.problems(), ["unchecked"]);
    world.wait(15 * MINUTE);
    assert_eq!(world.ends(Phase::Done, Integrity::Intact).work, failed.work);
    assert!(world.problems().is_empty());
}

#[test]
fn a_check_yields_to_a_restore() {
    let mut world = World::checked();
    world.next_hour();
    let restore = world.restore(3, None).unwrap();
    assert_eq!(world.ends(Phase::Failed, Integrity::Unknown).id, restore);
    assert_eq!(world.active()[0].work.name(), "check");
}

#[test]
fn a_read_only_target_and_one_without_checks_are_left_alone() {
    let edits: [fn(&mut Target); 2] =
        [|target| target.is_read_only = true, |target| target.check_cron = "off".to_owned()];
    for edit in edits {
        let mut world = World::checked();
        world.edit_target(edit);
        world.wait(2 * HOUR);
        assert_eq!(world.state.operations().len(), 1);
    }
}

#[test]
fn a_trial_restore_is_recorded_and_its_damage_starts_a_backup() {
    let mut world = World::new(&[("to", "offsite")], false);
    assert!(world.verify(None).unwrap_err().cause.contains("active"));
    world.finish();
    world.wait(MINUTE);
    world.verify(Some(3)).unwrap();
    assert_eq!(world.ends(Phase::Done, Integrity::Unknown).node, node(3));
    assert!(health(&world.state, world.now)[0].last_verified.is_some());
    assert!(world.task().is_runnable() && world.home() == node(2));
    world.verify(None).unwrap();
    assert_eq!(world.ends(Phase::Failed, Integrity::Damaged).node, node(2));
    assert_eq!(world.problems(), ["damaged"]);
    assert_eq!(world.finish(), ["data"]);
}

#[test]
fn the_cluster_state_is_never_verified_on_a_worker() {
    let world = World::new(&[], false);
    let ask = |node| {
        let prefix = String::new();
        let request = OperationRequest {
            volume: String::new(),
            slot: None,
            target: None,
            kind: RequestKind::Verify { prefix, node },
        };
        start(&world.state, OperationId::MIN, request)
    };
    assert!(ask(None).is_ok());
    assert!(ask(Some(node(2))).unwrap_err().cause.contains("manager"));
}
