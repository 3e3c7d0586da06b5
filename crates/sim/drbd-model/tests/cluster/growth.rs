//! Volumes without a stated size: their growth, and conversions while the task writes.

use std::cell::RefCell;

use types::replication::{GroupSpec, MemberStage, Replication};

use crate::image_volumes::{Verdict, check};
use crate::operator::VOLUMES;
use crate::world::{Marks, TICKS_PER_SEC, World};
use crate::{seeds, variable};

/// At this size of a write, a new group is two thirds full after a minute.
const WRITE_BYTES: u64 = 32 << 20;

fn world(seed: u64, wish: Replication) -> World {
    let mut world = World::new(seed, None, variable("DRBD_SHOW").is_some());
    world.fleet.measure_space(WRITE_BYTES);
    world.replicated = Replication::Auto;
    world.wish_all(wish);
    world
}

impl World {
    fn has_spec(&self, condition: impl Fn(&GroupSpec) -> bool) -> bool {
        self.replication_group().is_some_and(|group| condition(&group.spec))
    }

    fn has_stage(&self, stage: MemberStage) -> bool {
        self.has_spec(|spec| spec.volumes.values().any(|member| member.stage == stage))
    }

    fn written_bytes(&self) -> u64 {
        let writes: usize = self.volumes().iter().map(|name| self.fleet.acknowledged(name)).sum();
        writes as u64 * WRITE_BYTES
    }

    /// Whether the group is healthy, and a quarter of it is free.
    fn has_grown_enough(&self) -> bool {
        self.is_healthy() && self.has_spec(|spec| spec.usable_size / 4 * 3 >= self.written_bytes())
    }

    /// Cuts the power of the primary or the standby for 20 seconds, after some ticks. Both follow
    /// from the seed.
    fn cut_power_soon(&mut self, seed: u64, ticks_max: u64) -> Verdict {
        for _ in 0..seed / 2 % ticks_max {
            self.step()?;
        }

        let spec = self.replication_group().expect("it has a group").spec.clone();
        let victim = if seed.is_multiple_of(2) { Some(spec.primary) } else { spec.standby };
        let at = self.hosts.iter().position(|host| Some(host.id) == victim).expect("it is a host");
        self.cut_power(at, self.tick + 20 * TICKS_PER_SEC);
        self.wait(20 * TICKS_PER_SEC, |_| false).map(drop)
    }

    /// Lets the task write more to its local volumes than a new group holds.
    fn outgrow_a_new_group(&mut self) -> Verdict {
        self.run_until("6 GiB are written", |world| world.written_bytes() > 6 << 30)
    }
}

#[test]
fn a_group_doubles_under_writes_without_a_new_task() {
    check(seeds(2), |seed| {
        let mut world = world(seed, Replication::Auto);
        world.settle("it is paired", World::is_healthy)?;
        let tasks = world.state().tasks().len();
        assert!(world.has_spec(|spec| spec.size == 5 << 30));

        world
            .run_until("it doubles twice", |it| it.has_spec(|spec| spec.usable_size == 20 << 30))?;

        assert_eq!(world.state().tasks().len(), tasks);
        assert!(world.written_bytes() < 10 << 30, "it has grown before it was full");
        world.audit()
    });
}

#[test]
fn a_fast_import_of_ten_times_the_size_never_fills_the_group() {
    // The task then writes the size of a new group in 14 seconds, or in 7 with two volumes.
    const FAST_WRITE_BYTES: u64 = 7 * WRITE_BYTES;

    check(seeds(4), |seed| {
        let mut world = World::new(seed, None, variable("DRBD_SHOW").is_some());
        world.fleet.measure_space(FAST_WRITE_BYTES);
        world.replicated = Replication::Auto;
        world.wish_all(Replication::Auto);
        let written = |world: &World| world.written_bytes() / WRITE_BYTES * FAST_WRITE_BYTES;
        let is_full = |world: &World| world.has_spec(|spec| written(world) >= spec.usable_size);

        world.run_until("50 GiB are written", |it| is_full(it) || written(it) > 50 << 30)?;

        assert!(!is_full(&world), "seed {seed} is full after {} MiB", written(&world) >> 20);
        world.audit()
    });
}

#[test]
fn a_task_writes_while_its_data_is_copied() {
    check(seeds(2), |seed| {
        let mut world = world(seed, Replication::Off);
        world.outgrow_a_new_group()?;
        let running = |world: &World| {
            let tasks = world.state().tasks().iter().filter(|task| task.is_runnable());
            tasks.map(|task| task.id).collect::<Vec<_>>()
        };
        let (before, writes) = (running(&world), world.fleet.acknowledged(VOLUMES[0]));

        world.wish_all(Replication::Auto);
        world.run_until("the task is stopped", |world| running(world) != before)?;

        assert!(world.has_stage(MemberStage::Joining));
        assert!(world.fleet.acknowledged(VOLUMES[0]) > writes);
        assert!(world.has_spec(|spec| spec.usable_size > world.written_bytes()));
        world.settle("it is paired", World::has_grown_enough)?;
        world.audit()
    });
}

/// Returns what the run has reached.
fn cut_in_a_growth(seed: u64) -> Result<Marks, drbd_model::Violation> {
    let mut world = world(seed, Replication::Auto);
    world.run_until("it grows", |world| world.has_spec(|spec| spec.size > spec.usable_size))?;
    world.cut_power_soon(seed, 20)?;
    world.settle("it has grown", World::has_grown_enough)?;
    world.audit().map(|()| world.marks)
}

fn cut_in_a_conversion(seed: u64) -> Verdict {
    let mut world = world(seed, Replication::Off);
    world.outgrow_a_new_group()?;
    world.wish_all(Replication::Auto);
    world.run_until("it grows", |world| world.has_spec(|spec| spec.size > spec.usable_size))?;
    world.cut_power_soon(seed.wrapping_mul(7), 80)?;
    world.settle("it is converted", World::has_grown_enough)?;
    world.audit()
}

fn under_faults(seed: u64) -> Verdict {
    let mut world = world(seed, Replication::Auto);
    world.endure_faults()?;
    world.recover()?;
    world.settle("it has grown", World::has_grown_enough)?;
    world.audit()
}

#[test]
fn faults_in_a_growth_or_a_conversion_lose_no_write() {
    check(seeds(4), |seed| cut_in_a_growth(seed + 16).map(drop));
    check(seeds(4), cut_in_a_conversion);
    check(seeds(2), under_faults);
}

#[test]
#[ignore = "soak: takes minutes"]
fn faults_in_a_growth_or_a_conversion_lose_no_write_in_many_runs() {
    let marks = RefCell::new(Marks::new());
    check(seeds(120), |seed| cut_in_a_growth(seed).map(|new| marks.borrow_mut().extend(new)));
    assert!(marks.borrow().contains("a growth hangs"));

    check(seeds(80), cut_in_a_conversion);
    check(seeds(80), under_faults);
}
