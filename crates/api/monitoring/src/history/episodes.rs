//! Turns the changing list of problems into *episodes*: problems with a start and an end.
//!
//! Each keeper samples the list by itself, also without a quorum. Its [`Tracker`] writes a record
//! when a problem begins, when it ends, and periodically in between, because the keeper may fail.
//! [`merge`] combines the records of all keepers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::Timestamp;
use wire::swarm::v1::{PastProblem, Problem};

use crate::problem::key;

/// How often a lasting problem is recorded again.
const REPEAT_PERIOD: Duration = Duration::from_secs(600);

/// The longest time between two records of one episode, with an allowance for a restart.
pub const SILENCE_MAX: Duration = Duration::from_secs(900);

/// The problems that a keeper sees at present.
#[derive(Debug, Default)]
pub struct Tracker {
    open: BTreeMap<String, OpenProblem>,
}

#[derive(Debug)]
struct OpenProblem {
    episode: PastProblem,
    recorded_at: Option<Timestamp>,
}

impl Tracker {
    /// Takes a sample, and returns the records to store. A problem that only one sample has, as
    /// during an election, is not recorded.
    pub fn observe(&mut self, problems: Vec<Problem>, now: Timestamp) -> Vec<PastProblem> {
        let mut before = std::mem::take(&mut self.open);
        let mut records = Vec::new();
        for problem in problems {
            let key = key(&problem);
            let Some(mut open) = before.remove(&key) else {
                let episode = PastProblem {
                    problem: Some(problem),
                    started_ns: now.0,
                    ..PastProblem::default()
                };
                self.open.entry(key).or_insert(OpenProblem { episode, recorded_at: None });
                continue;
            };

            // An episode is described as it was at its worst.
            let has_worsened = problem.critical && !is_critical(&open.episode);
            if problem.critical || !is_critical(&open.episode) {
                open.episode.problem = Some(problem);
            }
            let is_due = |at: Timestamp| now < at || now.since(at) >= REPEAT_PERIOD;
            if has_worsened || open.recorded_at.is_none_or(is_due) {
                open.recorded_at = Some(now);
                records.push(PastProblem { seen_ns: now.0, ..open.episode.clone() });
            }
            self.open.insert(key, open);
        }

        let ended = before.into_values().filter(|open| open.recorded_at.is_some());
        records.extend(ended.map(|open| PastProblem {
            seen_ns: now.0,
            has_ended: true,
            ..open.episode
        }));
        records
    }
}

fn is_critical(episode: &PastProblem) -> bool {
    episode.problem.as_ref().is_some_and(|problem| problem.critical)
}

/// Combines records into episodes, oldest first. `current` has the problems that exist `now`.
pub fn merge(
    mut records: Vec<PastProblem>,
    current: &[Problem],
    now: Timestamp,
) -> Vec<PastProblem> {
    let key_of = |record: &PastProblem| record.problem.as_ref().map(key).unwrap_or_default();
    let latest_end = |record: &PastProblem| {
        Timestamp(record.seen_ns).plus(if record.has_ended { Duration::ZERO } else { SILENCE_MAX })
    };

    records.sort_by_cached_key(|record| (key_of(record), record.started_ns, record.seen_ns));
    records.dedup_by(|later, earlier| {
        if key_of(later) != key_of(earlier) || later.started_ns > latest_end(earlier).0 {
            return false;
        }
        if is_critical(later) || !is_critical(earlier) {
            earlier.problem = later.problem.take();
        }
        if later.seen_ns >= earlier.seen_ns {
            earlier.seen_ns = later.seen_ns;
            earlier.has_ended = later.has_ended;
        }
        true
    });

    let current: BTreeSet<_> = current.iter().map(key).collect();
    for episode in records.iter_mut().filter(|episode| !episode.has_ended) {
        if latest_end(episode) >= now && current.contains(&key_of(episode)) {
            episode.is_open = true;
            episode.seen_ns = now.0;
        }
    }
    records.sort_by_key(|episode| episode.started_ns);
    records
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_records_of_two_keepers_give_one_episode_for_each_outage() {
        let problems_at = |secs: u64| {
            let exists = matches!(secs, 100..2_000 | 2_100..2_105 | 2_200..);
            Vec::from_iter(exists.then(|| Problem { critical: secs == 500, ..Problem::default() }))
        };

        // The second keeper fails during the first outage, and returns during the second.
        let mut records = Vec::new();
        for lifetime in [0..3_000, 2..900, 2_502..3_000] {
            let mut tracker = Tracker::default();
            for secs in lifetime.step_by(5) {
                records.extend(tracker.observe(problems_at(secs), Timestamp::from_secs(secs)));
            }
        }

        let episodes = merge(records, &problems_at(3_000), Timestamp::from_secs(3_000));
        let period =
            |past: &PastProblem| Timestamp(past.started_ns).secs()..Timestamp(past.seen_ns).secs();
        assert_eq!(episodes.iter().map(period).collect::<Vec<_>>(), [100..2_000, 2_200..3_000]);
        assert!(episodes[0].has_ended && is_critical(&episodes[0]));
        assert!(episodes[1].is_open && !is_critical(&episodes[1]));
    }
}
