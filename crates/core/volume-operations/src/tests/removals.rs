//! Removed volumes, their undeletes, and the limits of retention.

use types::Capability;
use types::node::NodeDescription;
use types::removal::{PERIOD_DEFAULT, SpareState, spare_name};
use types::replication::{GroupPhase, GroupSpec, ReplicationGroup};

use super::*;
use crate::removal::{NoUndo, SpareNews, VolumeCopy, no_promise, no_undo};

fn copy_on(number: u128) -> VolumeCopy<'static> {
    VolumeCopy { volume: "data", node: node(number), stack: None }
}

impl World {
    /// The task has ended, and nodes 2 and 3 keep removed volumes.
    fn with_undelete(labels: &[(&str, &str)]) -> Self {
        let mut world = Self::new(labels, false);
        for number in [2, 3] {
            let mut description = NodeDescription::default();
            description.engine.plugins.push(Capability::Undelete);
            let mut next = Node::clone(world.state.nodes().get(node(number)).unwrap());
            next.description = Some(description.into());
            world.write(vec![Action::Update(next.into())]);
        }
        world.end_task();
        world
    }

    fn start_removal(&mut self, on: u128) -> Result<OperationId, Refusal> {
        let id = OperationId::random(&mut self.entropy);
        let actions = removal::start(&self.state, id, copy_on(on), "ci")?;
        self.write(actions);
        Ok(id)
    }

    /// Lets an operation succeed, with data in the spare that it makes.
    fn succeeds_with_spare(&mut self, id: OperationId) {
        let operation = self.get(id).clone();
        let progress = (Phase::Done, operation.record_of_spare().unwrap().outcome);
        let actions =
            report(&self.state.clone(), (&operation, operation.node), progress, &mut self.entropy);
        self.write(actions);
    }

    /// Removes the volume and releases its claim, as a client does.
    fn remove(&mut self, on: u128) -> OperationId {
        let id = self.start_removal(on).unwrap();
        self.succeeds_with_spare(id);
        let claim = self.state.claim("data", 1).unwrap().id;
        self.write(vec![Action::Remove(Key::Claim(claim))]);
        id
    }

    fn claim_anew(&mut self, on: u128) {
        let mut claim = Claim::new(ClaimId::random(&mut self.entropy), "data", 1, node(on));
        (claim.pinned, claim.created) = (true, true);
        self.write(vec![Action::Create(claim.into())]);
    }

    /// Starts an undelete, and takes it to the phase in which its node exchanges the data.
    fn undelete(&mut self, ids: &[String]) -> Result<OperationId, Refusal> {
        let chosen = [removal::choose(&self.world.state, "data", ids)?];
        let user = ("ci", false);
        let started = removal::start_undeletes(
            &self.world.state,
            &chosen,
            user,
            |_| None,
            &mut self.world.entropy,
        )?;

        let id = started[0].id;
        self.write(started.into_iter().map(|one| Action::Create(one.into())).collect());
        self.reports(id, &[Phase::Running, Phase::Stopping]);
        Ok(id)
    }

    fn tells(&mut self, on: u128, id: OperationId, news: SpareNews) {
        self.write(removal::report_spare(&self.state, node(on), id, news));
    }

    fn spares(&self) -> Vec<SpareState> {
        self.state.removed_volumes().map(|(_, removal)| removal.spare).collect()
    }

    fn origin(&self) -> String {
        self.state.claim("data", 1).unwrap().origin()
    }

    fn next_retention(&mut self) -> String {
        self.finish();
        self.wait(24 * HOUR - 30 * SECOND);
        let backups = self.state.operations().iter().map(|operation| &**operation);
        match &backups.max_by_key(|operation| operation.meta.created_at).unwrap().work {
            OperationKind::Backup { retention: Some(retention), .. } => retention.to_string(),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_removal_is_refused_while_a_task_runs_and_holds_the_volume_until_it_ends() {
    let mut running = World::new(&[], false);
    assert!(running.start_removal(2).unwrap_err().cause.contains("a task uses"));

    let mut world = World::with_undelete(&[]);
    let id = world.start_removal(2).unwrap();
    assert!(world.state.operation_holding("data").is_some());
    assert!(world.start_removal(2).unwrap_err().cause.contains("already active"));

    // Only the node knows whether the volume is empty by now.
    world.set(2, NodeState::Down);
    world.wait(48 * HOUR);
    assert!(world.state.operation_holding("data").is_some());

    world.succeeds_with_spare(id);
    assert!(world.state.operation_holding("data").is_none());
    assert_eq!(world.get(id).outcome.previous, spare_name("data", id));
}

#[test]
fn the_removal_of_a_superseded_copy_holds_no_task_back() {
    let mut world = World::with_undelete(&[]);
    world.start_removal(3).unwrap();
    assert!(world.state.operation_holding("data").is_none());
}

#[test]
fn only_what_cannot_or_need_not_be_kept_is_deleted_at_once() {
    let mut world = World::with_undelete(&[]);
    assert_eq!(no_undo(&world.state, copy_on(2)), None);
    assert_eq!(no_undo(&world.state, copy_on(1)), Some(NoUndo::Node));

    let claim = Claim { pinned: false, ..Claim::clone(world.state.claim("data", 1).unwrap()) };
    world.write(vec![Action::Update(claim.into())]);
    assert_eq!(no_undo(&world.state, copy_on(2)), Some(NoUndo::PerNode));

    // Somebody has cared for this data.
    world.ask(RequestKind::Backup(None)).unwrap();
    world.finish();
    assert_eq!(no_undo(&world.state, copy_on(2)), None);
}

#[test]
fn a_full_disk_ends_the_promise_of_an_undo_but_not_the_attempt() {
    let mut world = World::with_undelete(&[]);
    let inventory = Inventory::clone(world.state.inventories().get(node(2)).unwrap());
    world.write(vec![Action::Update(Inventory { is_disk_full: true, ..inventory }.into())]);

    assert_eq!(no_promise(&world.state, copy_on(2)), Some(NoUndo::DiskFull));
    assert_eq!(no_undo(&world.state, copy_on(2)), None);
    assert_eq!(no_promise(&world.state, copy_on(3)), None);

    let [warned, promised] = [2, 3].map(|on| world.start_removal(on).unwrap());
    assert_eq!(world.get(warned).outcome.message, NoUndo::DiskFull.to_string());
    assert_eq!(world.get(promised).outcome.message, "");
}

#[test]
fn the_record_of_a_removed_volume_stays_until_its_node_has_deleted_it() {
    let mut world = World::with_undelete(&[]);
    let id = world.remove(2);
    world.wait(PERIOD_DEFAULT - MINUTE);
    assert_eq!(world.spares(), [SpareState::Kept]);

    // The node may be down, or the leader's clock may have jumped.
    world.wait(30 * 24 * HOUR);
    assert_eq!(world.spares(), [SpareState::Expired]);
    assert!(removal::choose(&world.state, "data", &[]).is_ok());

    world.tells(3, id, SpareNews::Gone);
    assert_eq!(world.spares(), [SpareState::Expired]);
    world.tells(2, id, SpareNews::Gone);
    assert_eq!(world.spares(), []);
}

#[test]
fn a_spare_that_goes_early_is_remembered_and_one_that_is_found_is_recorded_again() {
    let mut world = World::with_undelete(&[]);
    let id = world.remove(2);
    let record = Box::new(world.get(id).clone());

    world.tells(2, id, SpareNews::Evicted);
    assert_eq!(world.spares(), [SpareState::Lost]);
    assert!(removal::choose(&world.state, "data", &[]).is_err());

    // No node can take the record of another.
    world.tells(3, id, SpareNews::Found(record.clone()));
    assert_eq!(world.spares(), [SpareState::Lost]);
    world.tells(2, id, SpareNews::Found(record.clone()));
    assert_eq!(world.spares(), [SpareState::Kept]);

    // A restored cluster state has never heard of it.
    world.write(vec![Action::Remove(Key::Operation(id))]);
    world.tells(2, id, SpareNews::Found(record));
    assert_eq!(world.spares(), [SpareState::Kept]);
}

#[test]
fn an_undelete_brings_the_origin_back_and_keeps_the_newer_data() {
    let mut world = World::with_undelete(&[]);
    let first_origin = world.origin();
    let removal = world.remove(2);
    world.claim_anew(2);
    let second_origin = world.origin();

    let id = world.undelete(&[]).unwrap();
    assert_eq!(world.get(id).phase, Phase::Swapping);
    // The node empties the spare before it reports.
    world.tells(2, removal, SpareNews::Gone);
    world.succeeds_with_spare(id);
    assert_eq!((world.origin(), world.spares()), (first_origin, vec![SpareState::Kept]));

    let back = world.undelete(&[]).unwrap();
    world.succeeds_with_spare(back);
    assert_eq!(world.origin(), second_origin);
}

#[test]
fn an_undelete_takes_the_claim_back_from_another_node_whose_copy_is_kept_too() {
    let mut world = World::with_undelete(&[]);
    world.remove(2);
    world.claim_anew(3);
    let newer = world.state.claim("data", 1).unwrap().generation.number;

    world.set(3, NodeState::Down);
    assert!(world.undelete(&[]).unwrap_err().cause.contains("is down"));
    world.set(3, NodeState::Ready);
    let id = world.undelete(&[]).unwrap();
    world.reports(id, &[Phase::Done]);

    assert_eq!(world.home(), node(2));
    assert!(world.state.claim("data", 1).unwrap().generation.number > newer);
    let [left] = &world.active()[..] else { panic!("the newer copy is not removed") };
    assert_eq!((left.node, left.as_removal().unwrap().claims.len()), (node(3), 1));
    assert!(world.state.operation_holding("data").is_none());
}

#[test]
fn a_name_that_was_removed_twice_needs_an_id() {
    let mut world = World::with_undelete(&[]);
    let origin = world.origin();
    let first = world.remove(2).to_string();
    world.claim_anew(2);
    world.remove(2);

    let refusal = world.undelete(&[]).unwrap_err();
    assert!(refusal.cause.contains(&first[..12]) && refusal.hint.contains("--id"), "{refusal:?}");
    let id = world.undelete(&[first[..12].to_owned()]).unwrap();
    world.reports(id, &[Phase::Done]);
    assert_eq!(world.origin(), origin);
}

#[test]
fn the_floor_is_a_part_of_the_retention_that_a_node_applies() {
    let mut world = World::new(&[("to", "offsite"), ("keep", "last=1,daily=9")], false);
    let mut target = Target::clone(world.state.target("offsite").unwrap());
    target.floor = Some(Retention::FLOOR_DEFAULT);
    world.write(vec![Action::Update(target.into())]);
    assert_eq!(world.next_retention(), "last=1,hourly=24,daily=9");
}

#[test]
fn only_the_removal_of_replicated_data_ends_with_a_failover() {
    let ends = |on: u128, edit: fn(&mut GroupSpec)| {
        let mut world = super::replicated_undo::replicated_world(GroupPhase::Paired);
        world.end_task();
        let id = world.start_removal(on).unwrap();

        let mut group = ReplicationGroup::clone(world.state.replication_group_of("data").unwrap());
        edit(&mut group.spec);
        world.write(vec![Action::Update(group.into())]);
        crate::replicated::failure_reason(&world.state, world.get(id)).is_some()
    };
    let fail_over = |spec: &mut GroupSpec| (spec.primary, spec.standby) = (node(3), Some(node(2)));
    let lose_primary = |spec: &mut GroupSpec| (spec.primary, spec.standby) = (node(3), None);

    assert!(!ends(2, |_| {}));
    assert!(ends(2, fail_over) && ends(2, lose_primary));

    // Node 1 has an ordinary volume of the same name.
    assert!(!ends(1, |_| {}) && !ends(1, fail_over));
}

#[test]
fn the_record_of_unsaved_data_follows_a_failover() {
    let is_followed = |reporter: u128, total_bytes: u64| {
        // Node 2 has taken over from node 3.
        let mut world = super::replicated_undo::replicated_world(GroupPhase::Alone);
        let removal = types::removal::Removal {
            removed_at: world.now,
            period: PERIOD_DEFAULT,
            ..<_>::default()
        };
        let id = OperationId::MIN;
        let previous = spare_name("removed", id);
        let record = Operation {
            id,
            meta: Meta::default(),
            volume: "removed".to_owned(),
            slot: 1,
            node: node(3),
            target: String::new(),
            work: OperationKind::Removal(Box::new(removal)),
            phase: Phase::Done,
            outcome: OperationOutcome { previous, total_bytes, ..<_>::default() },
        };
        world.write(vec![Action::Create(record.clone().into())]);

        world.tells(reporter, id, SpareNews::Found(Box::new(record)));
        world.get(id).node == node(reporter)
    };

    assert!(is_followed(2, 0));
    assert!(!is_followed(2, 9), "the former primary has saved the data");
    assert!(!is_followed(1, 0), "only the primary can have it");
}
