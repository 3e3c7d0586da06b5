//! Runs a few seeds, and checks that the simulator catches some planted bugs.
//!
//! `SIM_SEEDS=n` runs more, from `SIM_SEED=s` on. `cargo xtask sim` runs hundreds, optimised, and
//! all planted bugs.

use sim::{BUGS, Bug, Mix, Options, run, run_scenario};
use swarm_sim::{catch_all, cores, run_batch};

/// The default number of seeds. They simulate hours within seconds.
const SEEDS: u64 = 12;

/// Planted bugs that a normal test run must catch, in a handful of seeds each.
const QUICK: [Bug; 8] = [
    Bug::DropRemovals,
    Bug::OneMoreInFlight,
    Bug::DropActions,
    Bug::ForgetDelay,
    Bug::AckBeforeCommit,
    Bug::NoReaper,
    Bug::SkipSync,
    Bug::SecretEarly,
];

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

#[test]
fn clusters_keep_every_invariant_and_converge_after_faults() {
    let first = number("SIM_SEED").unwrap_or(0);
    let count = number("SIM_SEEDS").unwrap_or(SEEDS);
    let batch = run_batch(first..first + count, &Options::default(), cores(), false);
    let failed: Vec<_> = batch.failures.iter().map(ToString::to_string).collect();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
    assert!(batch.marks.len() > 60, "few situations were reached: {:?}", batch.marks.keys());
}

#[test]
fn what_is_predicted_to_survive_the_loss_of_a_machine_does() {
    let options = Options { mix: Mix::Survival, ..Options::default() };
    let batch = run_batch(0..3, &options, cores(), false);

    let failed: Vec<_> = batch.failures.iter().map(ToString::to_string).collect();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
    for mark in ["a project is said to survive", "an outage is predicted", "a standby takes over"] {
        assert!(batch.marks.contains_key(mark), "never reached: {mark}");
    }
}

#[test]
fn a_prediction_that_does_not_come_true_fails_the_run() {
    // The prediction does not know that the only other worker fails too.
    let text = "seed 1\nset managers 1\nset agents 2\nset combined 0\nset chaos 80000000\n\
                set loss 0\nset crash_per_effect 0\nset trouble 0\n\
                10.0 service web replicas=2 image=stable\n\
                30.0 lose-machine ms=45000\n\
                31.0 reboot-node who=1 ms=45000";

    let failure = run_scenario(&text.parse().unwrap(), &Options::default(), None).unwrap_err();

    assert_eq!(failure.rule(), "M3", "{failure}");
}

#[test]
fn one_seed_gives_one_history() {
    for seed in [1, 7] {
        assert_eq!(run(seed, None), run(seed, None), "seed {seed}");
    }
}

#[test]
fn planted_bugs_are_caught_within_a_handful_of_seeds() {
    // Some bugs trip assertions, whose panic messages are only noise here.
    std::panic::set_hook(Box::new(|_| {}));
    let caught = catch_all(&QUICK, 0..10, &Options::default(), cores());
    drop(std::panic::take_hook());
    let missed: Vec<_> = caught.iter().filter(|c| c.caught.is_none()).map(|c| c.bug).collect();
    assert!(missed.is_empty(), "not caught: {missed:?}");
}

#[test]
fn at_least_25_bugs_can_be_planted() {
    assert!(BUGS.len() >= 25);
}
