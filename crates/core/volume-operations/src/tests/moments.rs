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
