//! Restores of the group of `data` and `wal` on node 3, after the loss of node 2.

use super::*;

fn onto_3() -> Recovery {
    Recovery { node: node(2), to: Some(node(3)), allow_empty: false }
}

impl World {
    /// Both volumes have a backup, and their node is in this state.
    fn after_loss(state: NodeState) -> Self {
        let mut world = Self::new(&[], false);
        world.add_second_volume();
        let mut task = world.task().clone();
        let service = world.state.services().get(ServiceId::MIN).unwrap();
        task.service_spec = service.spec.clone();
        world.write(vec![Action::Update(task.into())]);
        for volume in ["data", "wal"] {
            let id = OperationId::random(&mut world.entropy);
            let actions = start(&world.state, id, request(volume, RequestKind::Backup(None)));
            world.write(actions.unwrap());
            world.reports(id, &[Phase::Running, Phase::Done]);
        }
        world.set(2, state);
        world
    }

    fn group(&self) -> RecoveryGroup {
        let copies = Copies::of(&self.state).on(onto_3().node);
        let mut groups = onto_3().plan(&self.state, copies);
        assert_eq!(groups.len(), 1, "{groups:?}");
        groups.remove(0)
    }

    fn recover(&mut self) -> Vec<OperationId> {
        let (mut ids, mut actions) = (Vec::new(), Vec::new());
        for restore in onto_3().restores(&self.group(), node(3)) {
            let id = OperationId::random(&mut self.entropy);
            actions.extend(start(&self.state, id, restore).unwrap());
            ids.push(id);
        }
        self.write(actions);
        ids
    }

    fn phases(&self, ids: &[OperationId]) -> Vec<Phase> {
        ids.iter().map(|id| self.get(*id).phase).collect()
    }

    fn homes(&self) -> [u128; 2] {
        ["data", "wal"].map(|name| self.state.claim(name, 1).unwrap().node.get())
    }

    fn can_place_task(&self) -> bool {
        volume_claims::binding(&self.state, self.task(), &|_| true).is_ok()
    }
}

fn request(volume: &str, kind: RequestKind) -> OperationRequest {
    OperationRequest { volume: volume.to_owned(), slot: None, target: None, kind }
}

#[test]
fn no_volume_is_replaced_before_all_are_downloaded_and_the_task_is_held_throughout() {
    // After a restore of the cluster state, the lost node is unknown for two minutes.
    for (state, first) in [(NodeState::Down, 0), (NodeState::Unknown, 1)] {
        let mut world = World::after_loss(state);
        let ids = world.recover();
        assert!(!world.can_place_task());
        assert!(matches!(world.group().state, GroupState::Active { .. }));
        world.reports(ids[1 - first], &[Phase::Running]);
        world.reports(ids[first], &[Phase::Running, Phase::Stopping, Phase::Done]);
        assert_eq!(world.get(ids[first]).phase, Phase::Stopping);
        assert!(world.task().is_runnable());
        world.reports(ids[1 - first], &[Phase::Stopping]);
        assert_eq!(world.phases(&ids), [Phase::Swapping; 2]);
        assert!(!world.task().is_runnable());
        world.reports(ids[first], &[Phase::Done]);
        assert!(!world.can_place_task());
        world.reports(ids[1 - first], &[Phase::Done]);
        assert_eq!((world.homes(), world.can_place_task()), ([3, 3], true));
    }
}

#[test]
fn a_failed_download_fails_the_group_and_changes_nothing() {
    let mut world = World::after_loss(NodeState::Down);
    let ids = world.recover();
    world.reports(ids[0], &[Phase::Running, Phase::Stopping]);
    world.reports(ids[1], &[Phase::Running, Phase::Failed]);
    assert_eq!(world.phases(&ids), [Phase::Failed; 2]);
    assert!(world.get(ids[0]).outcome.message.contains("\"wal\""));
    assert_eq!((world.homes(), world.task().is_runnable()), ([2, 2], true));
    assert_eq!(world.recover().len(), 2);
}

#[test]
fn a_node_that_returns_before_the_swap_keeps_its_data_and_its_task() {
    for back in [NodeState::Ready, NodeState::Disconnected] {
        let mut world = World::after_loss(NodeState::Down);
        let ids = world.recover();
        world.reports(ids[0], &[Phase::Running, Phase::Stopping]);
        world.set(2, back);
        assert_eq!(world.phases(&ids), [Phase::Failed; 2]);
        assert!(world.get(ids[0]).outcome.message.contains("is back"));
        assert_eq!((world.homes(), world.task().is_runnable()), ([2, 2], true));
    }
}

#[test]
fn a_node_that_was_switched_off_a_moment_ago_has_not_returned() {
    let mut world = World::new(&[], false);
    let id = world.restore(3, Some(2)).unwrap();
    world.reports(id, &[Phase::Running, Phase::Stopping]);
    assert_eq!(world.get(id).phase, Phase::Stopping);
    world.set(2, NodeState::Down);
    assert_eq!(world.get(id).phase, Phase::Swapping);
}

#[test]
fn a_group_that_was_split_by_a_failed_swap_continues_on_the_same_node() {
    let mut world = World::after_loss(NodeState::Down);
    let ids = world.recover();
    for id in &ids {
        world.reports(*id, &[Phase::Running, Phase::Stopping]);
    }
    world.reports(ids[1], &[Phase::Failed]);
    world.reports(ids[0], &[Phase::Done]);
    assert_eq!((world.homes(), world.can_place_task()), ([3, 2], false));
    let state_for = |to| {
        let copies = Copies::of(&world.state).on(node(2));
        let recovery = Recovery { to, ..onto_3() };
        recovery.plan(&world.state, copies).remove(0).state
    };
    assert!(matches!(state_for(None), GroupState::Ready { to, .. } if to == node(3)));
    assert!(matches!(state_for(Some(node(1))), GroupState::Blocked(Obstacle::Elsewhere { .. })));
}

#[test]
fn only_a_restore_that_leaves_a_volume_on_a_live_node_separates_a_group() {
    let separates = |world: &World, to, new_name: Option<&str>| {
        let restore = RequestKind::Restore(RestoreRequest {
            node: Some(node(to)),
            new_name: new_name.map(str::to_owned),
            ..<_>::default()
        });
        separated_by(&world.state, &request("data", restore)).map(|claim| claim.volume.clone())
    };
    let healthy = World::after_loss(NodeState::Ready);
    assert_eq!(separates(&healthy, 3, None).as_deref(), Some("wal"));
    assert_eq!(separates(&healthy, 2, None), None);
    assert_eq!(separates(&healthy, 3, Some("drill")), None);
    assert_eq!(separates(&World::after_loss(NodeState::Down), 3, None), None);
    assert_eq!(separates(&World::new(&[], false), 3, None), None);
}

#[test]
fn under_random_events_no_swap_begins_without_the_whole_group_or_beside_a_live_node() {
    let mut recovered = 0;
    for seed in 0..150 {
        let (mut world, mut dice) = (World::after_loss(NodeState::Down), SeededEntropy::new(seed));
        let mut ids = world.recover();
        while world.homes() != [3, 3] && world.now < Timestamp::from_secs(START).plus(HOUR) {
            let (before, was_lost) = (world.phases(&ids), world.state.is_node_lost(node(2)));
            let id = ids[dice.below(ids.len() as u64) as usize];
            match (dice.below(16), world.get(id).phase) {
                (0, _) => world.set(2, NodeState::Ready),
                (1 | 2, _) => world.set(2, NodeState::Down),
                (3, _) => world.reports(id, &[Phase::Failed]),
                (4, _) => world.now = world.now.plus(MINUTE * 5),
                (_, Phase::Assigned) => world.reports(id, &[Phase::Running]),
                (_, Phase::Running) => world.reports(id, &[Phase::Stopping]),
                (_, Phase::Swapping) => world.reports(id, &[Phase::Done]),
                _ if was_lost && world.active().is_empty() => ids = world.recover(),
                _ => {}
            }
            let after = world.phases(&ids);
            if after.contains(&Phase::Swapping) && !before.contains(&Phase::Swapping) {
                assert!(after.iter().all(|p| *p == Phase::Swapping), "seed {seed}");
                assert!(was_lost && !world.task().is_runnable(), "seed {seed}");
            }
            let is_restoring = world.active().iter().any(|active| active.work.replaces_data());
            let is_whole = world.homes()[0] == world.homes()[1] && !is_restoring;
            assert_eq!(world.can_place_task(), is_whole, "seed {seed}");
        }
        recovered += usize::from(world.homes() == [3, 3]);
    }
    assert!(recovered > 50, "only {recovered} groups were recovered");
}

#[test]
fn of_two_current_copies_that_of_the_lost_machine_counts_as_rejoined() {
    for (rejoined, other) in [(1, 3), (3, 1)] {
        let mut world = World::new(&[], false);
        let mut claim = Claim::clone(world.state.claim("data", 1).unwrap());
        claim.generation.number = 1;
        // The copy was resumed after an earlier recovery.
        claim.generation.epoch = 2;
        world.write(vec![Action::Update(claim.into())]);
        world.set(2, NodeState::Down);

        world.report_copy(rejoined, 1, 2);
        world.report_copy(other, 2, other);
        assert_eq!(rejoined_holder(&world.state, node(2), "data"), Some(node(rejoined)));
    }
}
