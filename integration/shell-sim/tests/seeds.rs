//! Runs the simulation with and without planted bugs. Set `SHELL_SEEDS=n SHELL_SEED=first` to run
//! other seeds.

use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use anyhow::{bail, ensure};
use shell_sim::{BUGS, Bug, NOT_CONVERGED};

/// Seeds of the soak.
const SEEDS: u64 = 20;
/// Seeds of the gate.
const SEEDS_QUICK: u64 = 2;
/// The number of seeds within which a planted bug must be found. The rarest shows in four of ten.
const SEEDS_OF_BUG: u64 = 24;
/// The number of parallel runs. Each uses one thread.
const AT_A_TIME: usize = 2;

fn setting(name: &str, otherwise: u64) -> u64 {
    let given = std::env::var(name).ok().and_then(|text| text.parse().ok());
    given.unwrap_or(otherwise)
}

/// Calls `work` for each item, on several threads.
fn each<T: Send>(
    all: impl Iterator<Item = T> + Send,
    work: impl Fn(T) -> anyhow::Result<()> + Sync,
) -> anyhow::Result<()> {
    let queue = Mutex::new(all);
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
    let share = || -> anyhow::Result<()> {
        while let Some(one) = next() {
            work(one)?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..AT_A_TIME).map(|_| scope.spawn(share)).collect();
        threads.into_iter().try_for_each(|thread| {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    })
}

fn run_seeds(count: u64) -> anyhow::Result<()> {
    let first = setting("SHELL_SEED", 1);
    each(first..first + setting("SHELL_SEEDS", count), |seed| {
        let begin = Instant::now();
        let report = shell_sim::run(seed, None)?;
        eprintln!("{report}, {:.1} s real", begin.elapsed().as_secs_f64());
        Ok(())
    })
}

#[test]
fn simulated_clusters_stay_consistent() -> anyhow::Result<()> {
    run_seeds(SEEDS_QUICK)
}

#[test]
#[ignore = "soak: takes minutes of processor time"]
fn twenty_simulated_clusters_stay_consistent() -> anyhow::Result<()> {
    run_seeds(SEEDS)
}

/// Returns the text that a run must report for a bug to count as found.
fn symptom(bug: Bug) -> &'static str {
    match bug {
        Bug::StaleRead | Bug::RepeatWrites | Bug::UnknownIsRefused => "not linearizable",
        Bug::KeepFirstLeader | Bug::EmptyReconnect | Bug::SwallowReports => NOT_CONVERGED,
        Bug::BelieveCopy => "the original's address",
    }
}

fn find(bug: Bug) -> anyhow::Result<()> {
    for seed in 1..=SEEDS_OF_BUG {
        if let Err(why) = shell_sim::run(seed, Some(bug)) {
            let text = format!("{why:#}");
            let first_line = text.lines().next().unwrap_or_default();
            eprintln!("{bug:?}, seed {seed}: {first_line}");
            if text.contains(symptom(bug)) {
                return Ok(());
            }
        }
    }
    bail!("{bug:?} was not seen as {:?} in {SEEDS_OF_BUG} seeds", symptom(bug))
}

#[test]
#[ignore = "soak: takes minutes of processor time"]
fn bugs_planted_around_the_shell_are_found() -> anyhow::Result<()> {
    each(BUGS.into_iter(), find)
}

#[test]
fn cloned_manager_exits_and_an_accepted_clone_is_detected() -> anyhow::Result<()> {
    each(1..=4, |seed| shell_sim::run_cloned_manager(seed, None))?;
    let seen = shell_sim::run_cloned_manager(1, Some(Bug::BelieveCopy));
    let is_seen = |why: &anyhow::Error| why.to_string().contains(symptom(Bug::BelieveCopy));
    ensure!(seen.as_ref().is_err_and(is_seen), "{seen:?}");
    Ok(())
}
