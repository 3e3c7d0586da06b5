//! A whole cluster of real members in simulated time, from one seed.
//!
//! Each run has three phases. First, faults are injected while invariants are checked at each step.
//! Then all faults heal, and the cluster must converge, accept new writes and keep every
//! acknowledged one. Finally, a minority fails permanently, and the rest must continue.
//!
//! `SIM_SEEDS=n` runs n seeds, `SIM_SEED=s` with the test `one_seed` runs one. A failure names the
//! seed.

mod chaos;
mod disk;
mod host;
mod oracle;
mod params;
mod rng;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use consensus::RaftId;
use params::{BUGS, Bug, Params};
use world::{CONVERGED_WITHIN_MS, Coverage, Event, LEADER_WITHIN_MS, World};

/// Seeds of a normal test run: some ten simulated minutes, in a few seconds.
const SEEDS: u64 = 120;

/// The result of a run.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    trace: u64,
    coverage: Coverage,
    simulated_ms: u64,
}

fn run(seed: u64, bug: Option<Bug>) -> Outcome {
    let mut world = World::new(seed, bug);
    world.run_until(world.params.chaos_ms);
    world.heal();
    prove_alive(&mut world, "after everything healed");
    world.break_minority();
    prove_alive(&mut world, "after a minority was lost for good");
    Outcome { trace: world.trace, coverage: world.coverage, simulated_ms: world.now }
}

/// Checks that the cluster elects a leader, commits writes and converges within the time limits.
fn prove_alive(world: &mut World, when: &str) {
    let leader = leader_within(world, LEADER_WITHIN_MS, when);
    let serials: Vec<u64> = (0..5).map(|_| world.write(leader)).collect();
    world.read(leader);
    let end = world.now + CONVERGED_WITHIN_MS;
    loop {
        world.run_until(world.now + 100);
        let leader = leader_within(world, LEADER_WITHIN_MS, when);
        let done = converged(world, leader);
        // Retry if a deposed leader accepted the writes.
        if done && serials.iter().any(|s| world.oracle.acked.contains_key(s)) {
            break;
        }
        if done {
            world.write(leader);
            if world.oracle.acked.keys().any(|s| s > &serials[0]) {
                break;
            }
        }
        assert!(world.now < end, "L1: not converged {when}: {:?}", world.hosts);
    }
    for host in world.hosts.values().filter(|h| !h.broken) {
        let is_member = world.oracle.membership.members.contains_key(&host.id);
        if let (Some(process), true) = (host.up(), is_member) {
            world.oracle.holds_all(host.id, &process.machine);
        }
    }
}

fn leader_within(world: &mut World, ms: u64, when: &str) -> RaftId {
    let end = world.now + ms;
    loop {
        let leads = world.hosts.values().filter(|h| !h.broken && h.leads_ready().is_some());
        if let Some(leader) = leads.max_by_key(|h| h.leads_ready()) {
            return leader.id;
        }
        assert!(world.now < end, "L2: no leader {when}: {:?}", world.hosts.values());
        world.run_until(world.now + 50);
    }
}

/// Returns whether the leader's whole log is committed, and applied by every member that has not
/// failed permanently.
fn converged(world: &World, leader: RaftId) -> bool {
    let process = world.hosts[&leader].up().expect("it leads");
    let commit = process.consensus.commit_index();
    let everything = commit == process.consensus.last_index();
    let members = &world.oracle.membership.members;
    let applied = |id: &RaftId| {
        let host = world.hosts.get(id);
        host.is_some_and(|h| h.broken || h.up().is_some_and(|p| p.machine.applied == commit))
    };
    everything && members.keys().all(applied)
}

fn reproduce(seed: u64) -> String {
    format!("SIM_SEED={seed} cargo test -p consensus --test sim one_seed -- --nocapture")
}

fn number(name: &str) -> Option<u64> {
    #[expect(clippy::disallowed_methods, reason = "a test may be told what to run")]
    let value = std::env::var(name).ok()?;
    Some(value.parse().expect("a number"))
}

/// Runs a seed, and says how to run it again if it fails.
fn run_named(seed: u64) -> Outcome {
    let outcome = catch_unwind(AssertUnwindSafe(|| run(seed, None)));
    outcome.unwrap_or_else(|_| panic!("reproduce with: {}", reproduce(seed)))
}

#[test]
fn every_invariant_holds_under_faults_and_the_cluster_recovers() {
    let seeds = number("SIM_SEEDS").unwrap_or(SEEDS);
    let mut coverage = Coverage::new();
    let mut simulated_ms = 0;
    for seed in 0..seeds {
        let outcome = run_named(seed);
        simulated_ms += outcome.simulated_ms;
        for (name, count) in outcome.coverage {
            *coverage.entry(name).or_default() += count;
        }
    }
    println!("{seeds} seeds, {} simulated seconds: {coverage:?}", simulated_ms / 1_000);
    for name in REACHED {
        assert!(coverage.contains_key(name), "never reached: {name}");
    }
}

/// Situations that a batch of runs must cover.
const REACHED: [&str; 23] = [
    "busy",
    "change refused",
    "clock leap",
    "crash",
    "crash after vote",
    "crash between effects",
    "leader",
    "leader isolated",
    "other rejection",
    "outcome unknown",
    "pause",
    "read",
    "removed",
    "restart before vote",
    "snapshot installed",
    "snapshot made",
    "snapshot wanted",
    "split",
    "stale term",
    "transfer",
    "two believe to lead",
    "write",
    "writes joined",
];

#[test]
fn one_seed() {
    if let Some(seed) = number("SIM_SEED") {
        println!("{:#?}", run(seed, None));
    }
}

/// Simulates 20 minutes by default. Set `SIM_MINUTES=1440` for a day.
#[test]
fn a_noisy_network_unseats_no_leader() {
    let mut world = World::new(1, None);
    world.params = Params {
        members_target: 3,
        loss: 500,
        duplicates: 100,
        delay_ms_max: 120,
        disk_ms_max: 30,
        crash_per_effect: 0,
        crash_after_vote: 0,
        client_ms_max: 20_000,
        ..world.params
    };
    world.queue.retain(|_, e| !matches!(e, Event::Fault));
    while world.oracle.membership.voters.len() < 3 {
        world.run_until(world.now + 100);
        assert!(world.now < 600_000, "the cluster does not grow");
    }
    world.queue.retain(|_, e| !matches!(e, Event::Admin));
    world.run_until(world.now + CONVERGED_WITHIN_MS);
    let leader = leader_within(&mut world, LEADER_WITHIN_MS, "at first");
    let (term, written) = (world.hosts[&leader].leads_ready(), world.oracle.acked.len());
    world.run_until(world.now + 60_000 * number("SIM_MINUTES").unwrap_or(20));
    assert_eq!(world.oracle.membership.voters.len(), 3);
    assert_eq!(world.hosts[&leader].leads_ready(), term);
    assert!(world.oracle.acked.len() > written);
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [3, 1_000_003] {
        assert_eq!(run_named(seed), run_named(seed));
    }
    assert_ne!(run_named(4).trace, run_named(5).trace);
}

#[test]
fn every_planted_bug_is_caught() {
    let mut missed = Vec::new();
    for bug in BUGS {
        let caught = (0..SEEDS)
            .find(|seed| catch_unwind(AssertUnwindSafe(|| run(*seed, Some(bug)))).is_err());
        println!("{bug:?}: caught by seed {caught:?}");
        missed.extend(caught.is_none().then_some(bug));
    }
    assert_eq!(missed, [], "not caught in {SEEDS} seeds");
}
