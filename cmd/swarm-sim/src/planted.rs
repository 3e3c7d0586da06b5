//! Measures how many seeds it takes to catch each planted bug.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Mutex;
use std::thread;

use sim::{Bug, Failure, Options, run_with};

/// The percentage of planted bugs that a batch must catch.
pub const CAUGHT_MIN_PERCENT: usize = 95;

/// The invariants that some planted bug is expected to violate. R9 cannot be broken from outside
/// the raft core, and has a unit test in `invariants`.
pub const EXPECTED_RULES: &[&str] = &[
    "R1", "R2", "R3", "R4", "R5", "R6", "R7", "R8", "R10", "R11", "O1", "O2", "O3", "O4", "O5",
    "O6", "O7", "O8", "O9", "O10", "O11", "O12", "L1", "L2", "L3", "U1", "W2", "W4", "X1", "X4",
    "X5", "X6", "B1", "B2", "V1", "V2", "V4", "S1", "A1", "A2", "A3", "D1", "D5", "D6", "N1", "N2",
    "M1",
];

/// How a bug was caught.
#[derive(Debug)]
pub struct Catch {
    /// The bug.
    pub bug: Bug,
    /// The number of seeds that it took, and the failure. `None` if it was not caught.
    pub caught: Option<(u64, Failure)>,
}

/// The progress of one bug's trial.
struct Trial {
    bug: Bug,
    next: u64,
    /// The number of runs in progress.
    running: usize,
    /// The lowest seed that caught it.
    caught: Option<(u64, Failure)>,
}

impl Trial {
    fn is_open(&self, seeds: &Range<u64>) -> bool {
        let end = self.caught.as_ref().map_or(seeds.end, |(seed, _)| *seed);
        self.next < end
    }

    fn note(&mut self, seed: u64, failure: Option<Failure>) {
        self.running -= 1;
        let first = self.caught.as_ref().is_none_or(|(known, _)| seed < *known);
        if let Some(failure) = failure.filter(|_| first) {
            self.caught = Some((seed, failure));
        }
    }
}

/// Runs each bug over the seeds until it is caught. A free thread takes the bug with the fewest
/// runs in progress. The lowest failing seed is reported, so the result does not depend on the
/// number of threads.
pub fn catch_all(bugs: &[Bug], seeds: Range<u64>, options: &Options, threads: usize) -> Vec<Catch> {
    let trial = |bug: &Bug| Trial { bug: *bug, next: seeds.start, running: 0, caught: None };
    let trials = Mutex::new(bugs.iter().map(trial).collect::<Vec<_>>());
    let take = || {
        let mut trials = trials.lock().ok()?;
        let open = trials.iter_mut().enumerate();
        let open = open.filter(|(_, trial)| trial.is_open(&seeds));
        let (at, trial) = open.min_by_key(|(at, trial)| (trial.running, *at))?;
        trial.running += 1;
        trial.next += 1;
        Some((at, trial.bug, trial.next - 1))
    };
    thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                while let Some((at, bug, seed)) = take() {
                    let bug = Some(bug);
                    let failure = run_with(seed, &Options { bug, ..*options }, None).err();
                    if let Ok(mut trials) = trials.lock() {
                        trials[at].note(seed, failure);
                    }
                }
            });
        }
    });
    let trials = trials.into_inner().unwrap_or_default();
    let count = |(seed, failure)| (seed - seeds.start + 1, failure);
    let caught =
        trials.into_iter().map(|trial| Catch { bug: trial.bug, caught: trial.caught.map(count) });
    caught.collect()
}

/// Returns the expected invariants that caught no bug.
pub fn unviolated_rules(caught: &[Catch]) -> Vec<&'static str> {
    let seen = caught.iter().filter_map(|c| c.caught.as_ref());
    let seen: BTreeSet<_> = seen.map(|(_, failure)| short_rule(failure)).collect();
    let all = EXPECTED_RULES.iter().copied();
    all.filter(|rule| !seen.contains(*rule)).collect()
}

/// Whether at least [`CAUGHT_MIN_PERCENT`] percent of the bugs were caught.
pub fn is_enough(caught: &[Catch]) -> bool {
    let count = caught.iter().filter(|c| c.caught.is_some()).count();
    count * 100 >= caught.len() * CAUGHT_MIN_PERCENT
}

/// Formats the results as a Markdown table.
pub fn table(caught: &[Catch], seeds: u64) -> String {
    let mut rows = String::from("| bug | what is wrong | seen as | seeds |\n|---|---|---|---|\n");
    for Catch { bug, caught } in caught {
        let (rule, count) = match caught {
            Some((count, failure)) => (short_rule(failure), count.to_string()),
            None => ("-".into(), format!("not in {seeds}")),
        };
        let text = bug.text().trim_end_matches('.');
        rows.push_str(&format!("| `{bug:?}` | {text} | {rule} | {count} |\n"));
    }
    rows
}

/// Returns the invariant's name, or "assertion" for any other panic.
fn short_rule(failure: &Failure) -> String {
    let rule = failure.rule();
    let is_name = rule.len() <= 3 && rule.starts_with(|c: char| c.is_ascii_uppercase());
    if is_name { rule.to_owned() } else { "assertion".into() }
}
