//! How many replicas one service needs.
//!
//! Three rules keep a noisy load from changing the replica count back and forth:
//!
//! - The load is averaged over several seconds.
//! - Replicas are added above 110% of the target, but removed only if the rest stay below 90%.
//! - Replicas are removed only if they were unnecessary for the whole cooldown.

use std::collections::VecDeque;
use std::time::Duration;

use types::Timestamp;
use types::autoscale::Autoscale;

use crate::controller::PERIOD;

/// The number of samples over which the load is averaged.
const SAMPLES_MAX: usize = 10;

const UP_PERCENT: u64 = 110;
const DOWN_PERCENT: u64 = 90;

const DECISIONS_MAX: usize = 10;

/// A change of the number of replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// When it was made.
    pub at: Timestamp,
    /// The number before.
    pub from: u64,
    /// The number after.
    pub to: u64,
    /// The reason, for display.
    pub reason: String,
}

/// The load of a whole service, in thousandths of a request and of a core.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Load {
    pub(crate) requests: u64,
    pub(crate) cpu: u64,
}

/// One measurement of a service.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    pub(crate) replicas: u64,
    /// A lower bound of the load.
    pub(crate) load: Load,
    /// Why no replica may be removed now, whatever the load.
    pub(crate) hold: Option<&'static str>,
}

#[derive(Debug)]
pub(crate) struct Scaler {
    loads: VecDeque<(Timestamp, Load)>,
    /// The replica counts that were needed within the cooldown, oldest first. A count is kept only
    /// while it exceeds all later ones, so the first entry is the maximum.
    needs: VecDeque<(Timestamp, u64)>,
    /// The replica count of the previous sample.
    replicas: Option<u64>,
    /// The last time at which there was a request, or may have been one.
    busy_at: Timestamp,
    /// Whether a request is waiting for the first replica.
    has_waiting_request: bool,
    pub(crate) status: String,
    pub(crate) decisions: VecDeque<Decision>,
}

/// Returns the number of replicas at which each one's load is at most `percent` of the targets.
fn replicas_needed(policy: &Autoscale, load: Load, percent: u64) -> u64 {
    let requests = policy.requests.map(|target| (load.requests, target * 1_000));
    let cpu = policy.milli_cpus.map(|target| (load.cpu, target));
    let per_target = requests.into_iter().chain(cpu);
    let per_target =
        per_target.map(|(load, target)| load.saturating_mul(100).div_ceil(target * percent));
    per_target.max().unwrap_or(0)
}

fn describe(policy: &Autoscale, load: Load) -> String {
    let units = |milli: u64| milli as f64 / 1_000.0;
    let requests = policy.requests.map(|target| {
        let open = units(load.requests);
        format!("{open:.1} open requests (target {target} per task)")
    });
    let cpu = policy.milli_cpus.map(|target| {
        let used = units(load.cpu);
        format!("{used:.2} CPUs in use (target {} per task)", units(target))
    });

    let parts: Vec<_> = requests.into_iter().chain(cpu).collect();
    if parts.is_empty() {
        format!("{:.1} open requests", units(load.requests))
    } else {
        parts.join(", ")
    }
}

impl Scaler {
    pub(crate) fn new(now: Timestamp) -> Self {
        Self {
            loads: VecDeque::new(),
            needs: VecDeque::new(),
            replicas: None,
            busy_at: now,
            has_waiting_request: false,
            status: String::new(),
            decisions: VecDeque::new(),
        }
    }

    pub(crate) fn note_request(&mut self, now: Timestamp) {
        (self.busy_at, self.has_waiting_request) = (now, true);
    }

    pub(crate) fn remember(&mut self, decision: Decision) {
        if self.decisions.len() == DECISIONS_MAX {
            self.decisions.pop_front();
        }
        self.decisions.push_back(decision);
    }

    /// Records a load, and returns the mean of the latest ones.
    fn mean(&mut self, now: Timestamp, load: Load) -> Load {
        // A request for a service without replicas causes an extra call between two periods. Skip
        // its sample, which would shorten the averaging window.
        if self.loads.back().is_none_or(|(at, _)| now.since(*at) >= PERIOD / 2) {
            self.loads.push_back((now, load));
        }
        if self.loads.len() > SAMPLES_MAX {
            self.loads.pop_front();
        }
        let count = self.loads.len() as u64;
        let mean = |part: fn(&Load) -> u64| self.loads.iter().map(|(_, l)| part(l) / count).sum();
        Load { requests: mean(|load| load.requests), cpu: mean(|load| load.cpu) }
    }

    /// Records the needed replica count, and returns the highest one within the cooldown.
    fn peak(&mut self, now: Timestamp, need: u64, cooldown: Duration) -> u64 {
        self.needs.retain(|(at, earlier_need)| *earlier_need > need && now.since(*at) < cooldown);
        self.needs.push_back((now, need));
        self.needs.front().map_or(need, |(_, peak)| *peak)
    }

    /// The change to make now, if any.
    pub(crate) fn decide(
        &mut self,
        policy: &Autoscale,
        sample: Sample,
        now: Timestamp,
    ) -> Option<Decision> {
        let from = sample.replicas;
        let load = self.mean(now, sample.load);
        let is_changed = self.replicas.replace(from) != Some(from);

        // Scaling down stops at the highest need within the cooldown. A hold or a changed replica
        // count starts that cooldown again.
        let fewest = policy.bound(replicas_needed(policy, load, DOWN_PERCENT).max(1));
        let is_held = is_changed || sample.hold.is_some();
        let need = if is_held { from.max(fewest) } else { fewest };
        let peak = self.peak(now, need, policy.cooldown);
        if is_held {
            self.busy_at = now;
        }
        self.has_waiting_request &= from == 0;

        let figures = describe(policy, load);
        let idle = now.since(self.busy_at);
        let is_overloaded = replicas_needed(policy, load, UP_PERCENT) > from;
        let (to, reason) = if self.has_waiting_request {
            (1, "a request is waiting".to_owned())
        } else if from == 0 {
            (0, "asleep until the next request".to_owned())
        } else if is_overloaded && from < policy.max {
            (policy.bound(replicas_needed(policy, load, 100)), figures)
        } else if is_overloaded {
            (from, format!("{figures}; at the maximum"))
        } else if policy.min == 0 && idle >= policy.idle && fewest == 1 {
            (0, format!("no request for {}s", idle.as_secs()))
        } else if peak < from {
            let time = policy.cooldown.as_secs();
            (peak, format!("{figures}; {peak} would have been enough for {time}s"))
        } else if let Some(why) = sample.hold {
            (from, format!("{figures}; not scaling down: {why}"))
        } else if fewest < from {
            (from, format!("{figures}; waiting for the cooldown"))
        } else {
            (from, figures)
        };

        self.status.clone_from(&reason);
        (to != from).then_some(Decision { at: now, from, to, reason })
    }
}
