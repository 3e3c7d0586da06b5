//! Sums the entry nodes' counts of each minute into longer intervals.

use std::collections::BTreeMap;

use wire::swarm::v1::{PastTraffic, RouteInterval};

/// The most intervals in a response.
const INTERVALS_MAX: usize = 20_000;

const MINUTE_NS: u64 = 60_000_000_000;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    start_ns: u64,
    route: String,
    service: String,
}

/// The sums so far.
#[derive(Debug)]
pub struct Sums {
    step_ns: u64,
    intervals: BTreeMap<Key, RouteInterval>,
    is_truncated: bool,
}

impl Sums {
    /// Creates sums over intervals of this length, which is rounded up to whole minutes.
    pub fn new(step_secs: u64) -> Self {
        let step_ns = step_secs.div_ceil(60).max(1).saturating_mul(MINUTE_NS);
        Self { step_ns, intervals: BTreeMap::new(), is_truncated: false }
    }

    /// Adds the counts of one minute on one node.
    pub fn add(&mut self, service: &str, minute: &RouteInterval) {
        let start_ns = minute.start_ns - minute.start_ns % self.step_ns;
        let key = Key { start_ns, route: minute.route.clone(), service: service.to_owned() };
        self.intervals.entry(key).or_default().add_counts(minute);

        if self.intervals.len() > INTERVALS_MAX {
            self.intervals.pop_first();
            self.is_truncated = true;
        }
    }

    /// Returns the intervals, oldest first.
    pub fn finish(self) -> PastTraffic {
        let named = |(Key { start_ns, route, service }, counts)| RouteInterval {
            start_ns,
            route,
            service,
            ..counts
        };
        PastTraffic {
            intervals: self.intervals.into_iter().map(named).collect(),
            releases: Vec::new(),
            is_truncated: self.is_truncated,
        }
    }
}
