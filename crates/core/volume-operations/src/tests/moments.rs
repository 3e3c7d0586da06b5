//! Volumes that are captured at one moment.

use super::*;

const DAILY: [(&str, &str); 1] = [("to", "offsite")];

fn named(volume: &str, labels: &[(&str, &str)]) -> Mount {
    Mount { source: volume.to_owned(), ..mount(labels) }
}

impl World {
    fn with(mounts: Vec<Mount>) -> Self {
        let mut world = Self::new(&[], false);
        world.set_mounts(mounts);
        world
    }

    /// Runs a service of a project on node 2, with a volume of the same name.
    fn add_writer(&mut self, name: &str, project: &str) {
        let mut spec = ServiceSpec::clone(&self.task().service_spec);
        spec.annotations = Annotations::named(name);
        spec.annotations.labels.insert(types::naming::STACK_LABEL.to_owned(), project.to_owned());
        spec.task.container_mut().unwrap().mounts = vec![named(name, &DAILY)];

        let service = Service::new(ServiceId::random(&mut self.world.entropy), spec);
        let mut task = Task::new(TaskId::random(&mut self.world.entropy), service.spec.clone());
        (task.service_id, task.node_id) = (Some(service.id), Some(node(2)));
        task.status.state = TaskState::Running;
        let mut claim = Claim::new(ClaimId::random(&mut self.world.entropy), name, 1, node(2));
        (claim.pinned, claim.created) = (true, true);

        self.write([service.into(), task.into(), claim.into()].map(Action::Create).into());
        self.wait(SECOND);
        self.finish();
    }

    fn backup_of(&self, volume: &str) -> Operation {
        let mut all = self.active().into_iter();
        all.find(|one| one.volume == volume).unwrap()
    }

    fn captured_with(&self, volume: &str) -> Vec<&str> {
        let ids = captured_together(&self.state, &self.backup_of(volume));
        let mut all: Vec<_> = ids.iter().map(|id| &*self.get(*id).volume).collect();
        all.sort_unstable();
        all
    }
}

#[test]
fn the_snapshots_of_the_volumes_that_a_task_writes_share_a_pause() {
    let read = Mount { readonly: true, ..named("read", &DAILY) };
    let live = named("live", &[("to", "offsite"), ("how", "live")]);
    let mut world = World::with(vec![named("a", &DAILY), named("b", &DAILY), read, live]);
    for _day in 0..2 {
        assert_eq!(world.captured_with("a"), ["a", "b"]);
        assert_eq!(world.captured_with("read"), ["read"]);
        assert!(world.captured_with("live").is_empty());
        world.finish();
        world.wait(3 * HOUR);
    }
}

#[test]
fn different_schedules_share_a_pause_only_when_both_are_due() {
    let hourly = named("b", &[("to", "offsite"), ("cron", "@hourly")]);
    let mut world = World::with(vec![named("a", &DAILY), hourly]);
    world.finish();
    for _hour in 0..2 {
        world.wait(HOUR);
        assert_eq!(world.finish(), ["b"]);
    }
    world.wait(HOUR);
    assert_eq!(world.captured_with("a"), ["a", "b"]);
}

#[test]
fn a_new_volume_takes_the_others_along_but_a_retry_does_not() {
    let mut world = World::with(vec![named("a", &DAILY)]);
    world.finish();
    world.wait(MINUTE);
    world.set_mounts(vec![named("a", &DAILY), named("b", &DAILY)]);
    assert_eq!(world.captured_with("b"), ["a", "b"]);
    world.reports(world.backup_of("b").id, &[Phase::Failed]);
    assert_eq!(world.finish(), ["a"]);
    world.wait(MINUTE + SECOND);
    assert_eq!(world.finish(), ["b"]);
}

#[test]
fn a_snapshot_waits_for_a_busy_companion_but_not_for_long() {
    for is_stuck in [false, true] {
        let mut world = World::with(vec![named("a", &DAILY), named("b", &DAILY)]);
        let slow = world.backup_of("b").id;
        world.reports(slow, &[Phase::Running]);
        world.reports(world.backup_of("a").id, &[Phase::Running, Phase::Done]);
        world.wait(3 * HOUR + 29 * MINUTE);
        assert_eq!(world.active().len(), 1);
        if is_stuck {
            world.wait(MINUTE);
            assert_eq!(world.captured_with("a"), ["a"]);
        } else {
            world.reports(slow, &[Phase::Done]);
            assert_eq!(world.captured_with("a"), ["a", "b"]);
        }
    }
}

#[test]
fn the_volumes_of_a_project_on_one_node_share_a_pause_until_that_fails() {
    let mut world = World::with(vec![named("alone", &DAILY)]);
    for (name, project) in [("rows", "shop"), ("uploads", "shop"), ("posts", "blog")] {
        world.add_writer(name, project);
    }

    world.wait(3 * HOUR);
    assert_eq!(world.captured_with("rows"), ["rows", "uploads"]);
    assert_eq!(world.captured_with("posts"), ["posts"]);

    for volume in ["rows", "uploads"] {
        world.reports(world.backup_of(volume).id, &[Phase::Failed]);
    }
    world.finish();
    world.wait(crate::due::RETRY_PAUSE + SECOND);
    assert_eq!(world.captured_with("rows"), ["rows"]);

    world.finish();
    world.wait(24 * HOUR - crate::due::RETRY_PAUSE);
    assert_eq!(world.captured_with("rows"), ["rows", "uploads"]);
}

#[test]
fn the_volumes_of_a_project_take_turns_if_their_copies_would_not_fit_together() {
    for (room, expected) in [("2048", 2), ("1024", 1)] {
        let mut world = World::with(vec![named("alone", &DAILY)]);
        world.edit_node(2, |node| {
            let engine =
                &mut std::sync::Arc::make_mut(node.description.get_or_insert_default()).engine;
            types::EngineLabel::RoomForCopies.set(&mut engine.labels, room);
        });
        world.add_writer("rows", "shop");
        world.add_writer("uploads", "shop");

        let done: Vec<_> = world.state.operations().iter().cloned().collect();
        for operation in &done {
            let snapshot = types::backup::Snapshot { bytes: 600, ..Default::default() };
            world.edit(operation, |operation| operation.outcome.snapshots = vec![snapshot]);
        }
        // The controller learns of the edits with the next commit.
        world.commit(Vec::new());

        world.wait(3 * HOUR);
        assert_eq!(world.captured_with("rows").len(), expected);
    }
}
