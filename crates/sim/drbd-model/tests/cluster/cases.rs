//! Each behavior of DRBD that can lose a write, staged with and without the defense against it.

use drbd_model::{Bug, Violation};
use types::replication::{GroupPhase, Replication, SIZE_MIN};
use types::{Availability, TaskId};

use crate::operator::VOLUMES;
use crate::world::{TICKS_PER_SEC, World};

pub(crate) type Verdict = Result<(), Violation>;

/// Some cases depend on the timing within a tick, so each has a few attempts.
const SEEDS: u64 = 4;

/// A cluster whose task writes to a paired replication group, and the indexes of its two nodes.
pub(crate) struct Pair {
    pub(crate) world: World,
    pub(crate) primary: usize,
    pub(crate) standby: usize,
}

/// Creates a cluster whose service asks for replicated volumes.
fn replicating(seed: u64, bug: Option<Bug>) -> World {
    let mut world = World::new(seed, bug, crate::variable("DRBD_SHOW").is_some());
    let size = Some(Replication::Size(SIZE_MIN));
    world.wish(|all| all.values_mut().for_each(|wish| *wish = size));
    world
}

impl Pair {
    pub(crate) fn new(seed: u64, bug: Option<Bug>) -> Self {
        Self::of(replicating(seed, bug))
    }

    fn of(mut world: World) -> Self {
        assert_eq!(world.settle("it is paired", World::is_healthy), Ok(()));
        let spec = &world.replication_group().expect("it is paired").spec;
        let index =
            |node| world.hosts.iter().position(|h| Some(h.id) == node).expect("it is a host");
        Self { primary: index(Some(spec.primary)), standby: index(spec.standby), world }
    }

    pub(crate) fn pass(&mut self, secs: u64) -> Verdict {
        self.world.wait(secs * TICKS_PER_SEC, |_| false).map(drop)
    }

    /// Keeps the primary from telling the leader what happens next.
    fn silence_primary(&mut self) {
        self.world.hosts[self.primary].cut_until = u64::MAX;
    }

    fn cut_link(&mut self) {
        let [a, b] = [self.primary, self.standby].map(|at| self.world.hosts[at].id);
        self.world.fleet.set_cut(a, b, true);
    }

    /// Turns the primary off, and checks that the standby does not take over.
    fn lose_primary_without_failover(&mut self) -> Verdict {
        self.world.cut_power(self.primary, u64::MAX);
        self.pass(1)?;
        assert!(!self.world.is_serving(40)?, "a stale copy serves");
        Ok(())
    }

    /// Ends all faults, and checks that both copies get all acknowledged writes.
    pub(crate) fn heal(&mut self) -> Verdict {
        self.world.fleet.repair();
        for host in &mut self.world.hosts {
            (host.down_until, host.cut_until) = (0, 0);
        }
        self.pass(3)?;
        self.world.settle("it is paired again", World::is_healthy)?;
        self.world.audit()
    }
}

/// Checks that a case loses a write with a bug, and none without it.
pub(crate) fn check(bug: Bug, case: fn(&mut Pair) -> Verdict) {
    let run = |seed, bug| {
        let mut pair = Pair::new(seed, bug);
        case(&mut pair).and_then(|()| pair.heal())
    };
    let is_caught = |seed: &u64| run(*seed, Some(bug)).is_err_and(|found| found.rule != "L1");
    let seed = (0..SEEDS).find(is_caught).expect("the bug loses a write");
    assert_eq!(run(seed, None), Ok(()));
}

#[test]
fn a_damaged_file_system_serves_again_also_if_a_node_is_lost_during_its_repair() {
    for seed in 0..SEEDS {
        let mut pair = Pair::new(seed, None);
        let primary = pair.world.hosts[pair.primary].id;
        pair.world.fleet.damage_file_systems(primary);
        assert_eq!(pair.world.wait(3 * seed, |_| false), Ok(false));

        match seed {
            0 | 1 => {}
            2 => pair.world.cut_power(pair.primary, u64::MAX),
            _ => pair.world.cut_power(pair.standby, u64::MAX),
        }
        assert_eq!(pair.pass(2), Ok(()));
        assert_eq!(pair.world.is_serving(60), Ok(true), "seed {seed}");
        assert_eq!(pair.heal(), Ok(()));
    }
}

#[test]
fn keeps_tasks_off_a_standby_that_disconnected_without_force() {
    check(Bug::PromoteOutdated, |pair| {
        pair.silence_primary();
        let world = &mut pair.world;
        let (standby, group) =
            (world.hosts[pair.standby].id, world.replication_group().unwrap().id);
        assert!(world.fleet.disconnect_politely(standby, group));
        assert!(world.is_serving(5)?, "the primary needs no permit");
        pair.lose_primary_without_failover()
    });
}

#[test]
fn keeps_tasks_off_a_standby_whose_disk_was_attached_again() {
    check(Bug::PromoteConsistent, |pair| {
        pair.silence_primary();
        let standby = pair.world.hosts[pair.standby].id;
        pair.world.fleet.kill_daemon(standby);
        let until = pair.world.tick + 6 * TICKS_PER_SEC;
        pair.world.hosts[pair.standby].go_down(until, false);
        pair.world.fleet.detach(standby);
        pair.pass(5)?;
        pair.lose_primary_without_failover()
    });
}

#[test]
fn kills_the_task_of_a_deposed_primary_before_its_writes_complete() {
    check(Bug::UnfreezeFirst, |pair| {
        pair.silence_primary();
        pair.cut_link();
        pair.pass(3)?;
        assert!(pair.world.is_serving(60)?, "the standby takes over");
        Ok(())
    });
}

#[test]
fn keeps_a_rebooted_standby_from_thawing_the_primary() {
    check(Bug::ConnectStale, |pair| {
        pair.silence_primary();
        pair.world.cut_power(pair.standby, pair.world.tick + 10 * TICKS_PER_SEC);
        let is_thawed = |world: &World| world.marks.contains("a rebooted peer thaws a primary");
        for _ in 0..20 * TICKS_PER_SEC {
            if !is_thawed(&pair.world) {
                pair.world.step()?;
            }
        }
        pair.lose_primary_without_failover()
    });
}

#[test]
fn acknowledges_nothing_that_only_a_failed_disk_has() {
    check(Bug::ThawWithoutData, |pair| {
        pair.cut_link();
        pair.pass(1)?;
        let primary = pair.world.hosts[pair.primary].id;
        pair.world.fleet.detach(primary);
        pair.pass(20)
    });
}

#[test]
fn recovers_when_both_nodes_reboot_and_the_standby_is_ahead() {
    let mut pair = Pair::new(0, None);
    pair.silence_primary();
    let primary = pair.world.hosts[pair.primary].id;
    pair.world.fleet.detach(primary);
    pair.pass(5).unwrap();
    for at in [pair.primary, pair.standby] {
        pair.world.cut_power(at, u64::MAX);
    }
    assert_eq!(pair.heal(), Ok(()));
}

#[test]
fn attaches_the_disk_of_a_primary_that_lost_it_while_alone() {
    let mut pair = Pair::new(0, None);
    pair.world.cut_power(pair.standby, u64::MAX);
    for _ in 0..2 {
        pair.pass(2).unwrap();
        assert!(pair.world.is_serving(60).unwrap());
        let primary = pair.world.hosts[pair.primary].id;
        pair.world.fleet.detach(primary);
    }
    assert_eq!(pair.heal(), Ok(()));
}

#[test]
fn overwrites_the_former_primary_after_a_forced_promotion() {
    let mut pair = Pair::new(0, None);
    pair.world.cut_power(pair.standby, u64::MAX);
    pair.pass(2).unwrap();
    assert!(pair.world.is_serving(40).unwrap());
    pair.world.hosts[pair.standby].down_until = 0;
    pair.lose_primary_without_failover().unwrap();
    assert!(pair.world.promote(pair.world.hosts[pair.standby].id, true));
    VOLUMES.iter().for_each(|v| pair.world.fleet.accept_loss(v));
    assert!(pair.world.is_serving(20).unwrap());
    assert_eq!(pair.heal(), Ok(()));
    assert!(pair.world.marks.contains("a split brain is resolved"));
}

#[test]
fn creates_no_empty_replication_group_while_the_nodes_of_a_forgotten_one_are_away() {
    let mut worlds = (0..).map(|seed| replicating(seed, None));
    let mut world = worlds.find(|world| world.hosts.len() == 4).unwrap();
    // All nodes report before one of them can take a copy.
    let set_all = |world: &mut World, to| {
        (0..4).for_each(|at| world.set_availability(world.hosts[at].id, to));
    };
    set_all(&mut world, Availability::Pause);
    world.wait(2 * TICKS_PER_SEC, |_| false).unwrap();
    set_all(&mut world, Availability::Active);
    let backup = world.state().clone();
    let mut pair = Pair::of(world);
    for at in [pair.primary, pair.standby] {
        pair.world.cut_power(at, u64::MAX);
    }
    pair.world.restore(backup);
    assert_eq!(pair.world.is_serving(60), Ok(false));
    assert_eq!(pair.heal(), Ok(()));
    assert!(pair.world.marks.contains("a replication group is adopted"));
}

#[test]
fn gives_up_a_switchover_while_another_program_uses_the_volume() {
    let mut pair = Pair::new(0, None);
    let [primary, standby] = [pair.primary, pair.standby].map(|at| pair.world.hosts[at].id);
    let volumes = [VOLUMES[0].to_owned()];
    assert!(pair.world.fleet.start(primary, TaskId::MAX, &volumes));
    assert!(pair.world.promote(standby, false));
    for (secs, phase) in [(20, GroupPhase::Switching), (30, GroupPhase::Paired)] {
        pair.pass(secs).unwrap();
        let spec = &pair.world.replication_group().unwrap().spec;
        assert_eq!((spec.phase, spec.primary), (phase, primary));
    }
}

#[test]
fn reports_one_copy_while_a_paused_standby_cannot_relieve_a_primary_without_a_disk() {
    let mut pair = Pair::new(0, None);
    let [primary, standby] = [pair.primary, pair.standby].map(|at| pair.world.hosts[at].id);
    pair.world.set_availability(standby, Availability::Pause);
    pair.world.fleet.detach(primary);
    pair.pass(10).unwrap();
    assert!(pair.world.is_serving(5).unwrap());
    let status =
        volume_replication::status(pair.world.state(), &pair.world.replication_group().unwrap());
    assert_eq!((status.state.name(), status.can_fail_over), ("degraded", false));
    let cause = status.problem.unwrap().cause;
    assert!(cause.contains("has failed"), "{cause}");

    pair.world.set_availability(standby, Availability::Active);
    assert_eq!(pair.heal(), Ok(()));
}
