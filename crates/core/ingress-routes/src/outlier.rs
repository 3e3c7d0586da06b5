//! Decides when a proxy ejects a task that fails while its siblings succeed.
//!
//! Failures alone prove nothing, because a visitor can ask for a broken page. So a failure only
//! starts a *trial*, during which the proxy assigns the route's requests *by lot*: at random,
//! whatever the load. Nobody can direct such a request, so a fault of the page hits all tasks
//! alike. Only these requests are evidence.
//!
//! ```text
//! serving ── failure ──> on trial ── keeps failing, and a sibling does not ──> ejected
//!    ^                    │    ^                                                  │
//!    └───── success ──────┘    └────────────── the ejection is over ──────────────┘
//! ```
//!
//! The proxy counts successes by itself, and calls the [`Detector`] only after a failure. See
//! `design/ingress.md`.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

/// How many requests a task must fail while a sibling answers as many. Between two equal tasks,
/// about one trial in a billion has that result by chance.
const EVIDENCE: u64 = 16;

/// The same for a task that has had no success since it was ejected.
const EVIDENCE_AFTER_EJECTION: u64 = 2;

/// A sibling counts as working if it has at least this many successes for each failure.
const SUCCESSES_PER_FAILURE_MIN: u64 = 16;

/// A trial starts over after this multiple of the required failures. Otherwise, the failures of a
/// past outage would keep the siblings from counting as working.
const TRIAL_LENGTH: u64 = 4;

const FIRST_EJECTION: Duration = Duration::from_secs(10);
const EJECTION_MAX: Duration = Duration::from_secs(60);

/// An ejection outlasts its time until the route has had this many successes, or a sibling fails.
/// Otherwise, it would end between two visitors of a quiet site, and spare nobody.
pub const EJECTION_SUCCESSES_MIN: usize = 100;

/// Returns how many requests are assigned by lot after a failure, unless the task succeeds first.
/// The limit lets the load balancer avoid a task that has stopped answering altogether.
pub fn lots_after_failure(tasks: usize) -> usize {
    4 * tasks
}

/// Returns how many of a route's tasks may be ejected at once.
pub fn ejected_max(tasks: usize) -> usize {
    tasks / 2
}

/// The results of all requests that a task has got by lot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// Responses with a status below 500.
    pub successes: u64,
    /// Other responses, and broken connections.
    pub failures: u64,
}

impl Tally {
    fn since(self, earlier: Self) -> Self {
        Self {
            successes: self.successes.saturating_sub(earlier.successes),
            failures: self.failures.saturating_sub(earlier.failures),
        }
    }

    fn shows_working_task(self, evidence: u64) -> bool {
        self.successes >= evidence && self.failures <= self.successes / SUCCESSES_PER_FAILURE_MIN
    }
}

/// The present state of one of a route's tasks.
#[derive(Debug, Clone, Copy)]
pub struct Replica<'a> {
    /// The ID of the task.
    pub task: &'a str,
    /// Its results.
    pub tally: Tally,
    /// Whether it is ejected now.
    pub is_ejected: bool,
}

/// What is known of a task since its last success.
#[derive(Debug, Default)]
struct Suspect {
    ejections: u32,
    /// The tally of each task when the trial began. It is empty between trials.
    baseline: BTreeMap<String, Tally>,
}

/// The trials of one route's tasks.
#[derive(Debug, Default)]
pub struct Detector {
    suspects: BTreeMap<String, Suspect>,
}

impl Detector {
    /// Forgets the failures of a task that has succeeded since.
    pub fn acquit(&mut self, task: &str) {
        self.suspects.remove(task);
    }

    /// Forgets the tasks that have left the route.
    pub fn retain(&mut self, is_present: impl Fn(&str) -> bool) {
        self.suspects.retain(|task, _| is_present(task));
    }

    /// Judges a task that has failed again, without a success in between. Returns for how long it
    /// is ejected, if it is.
    pub fn judge(&mut self, task: &str, replicas: &[Replica<'_>]) -> Option<Duration> {
        let accused = replicas.iter().find(|replica| replica.task == task)?;
        if accused.is_ejected {
            return None;
        }

        let suspect = self.suspects.entry(task.to_owned()).or_default();
        let evidence = if suspect.ejections == 0 { EVIDENCE } else { EVIDENCE_AFTER_EJECTION };
        let in_trial =
            |replica: &Replica<'_>| Some(replica.tally.since(*suspect.baseline.get(replica.task)?));
        let failures = in_trial(accused).map(|tally| tally.failures);
        let has_working_sibling = replicas
            .iter()
            .filter(|replica| replica.task != task && !replica.is_ejected)
            .filter_map(in_trial)
            .any(|tally| tally.shows_working_task(evidence));

        let is_outlier = has_working_sibling && failures.is_some_and(|count| count >= evidence);
        let ejected = replicas.iter().filter(|replica| replica.is_ejected).count();
        if is_outlier && ejected < ejected_max(replicas.len()) {
            let length = FIRST_EJECTION.saturating_mul(2_u32.saturating_pow(suspect.ejections));
            suspect.ejections = suspect.ejections.saturating_add(1);
            suspect.baseline.clear();
            return Some(length.min(EJECTION_MAX));
        }

        if failures.is_none_or(|count| count >= TRIAL_LENGTH * evidence) {
            suspect.baseline =
                replicas.iter().map(|replica| (replica.task.to_owned(), replica.tally)).collect();
        }
        None
    }
}
