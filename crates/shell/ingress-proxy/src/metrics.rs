//! The request metrics of an entry proxy. They are reset each time the daemon collects them.
//!
//! Different releases exchange them as JSON, so add only fields that have a default.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ingress_routes::Cause;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::lock;

/// The upper bounds of the buckets for the time until a response begins, in milliseconds.
pub const BUCKET_MILLIS: [u64; 11] = [5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000];

/// The metrics of a proxy since the last collection.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ProxyMetrics {
    /// The routes that had traffic.
    pub routes: Vec<RouteMetrics>,
    /// The ID, response count and error count of each task that responded.
    pub tasks: Vec<(String, u64, u64)>,
    /// Lines for the access log.
    pub log: String,
    /// The number of lines that were dropped because the buffer was full.
    pub log_dropped: u64,
}

/// The traffic of one route of one service.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteMetrics {
    /// Host and path; empty for the requests that no route matches.
    pub route: String,
    /// The ID of the service.
    pub service: String,
    /// The request counters.
    pub counts: RequestCounts,
    /// The requests that are open now.
    pub open: u64,
    /// The time that the counts cover, in microseconds.
    pub span_micros: u64,
    /// The code of the cause of the last request that failed in the proxy; empty if none did.
    pub cause: String,
    /// The IDs of the tasks that were ejected.
    pub ejected_tasks: BTreeSet<String>,
}

/// Counts of requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestCounts {
    /// Requests that needed a task.
    pub begun: u64,
    /// The total time for which they were open, in microseconds.
    pub open_micros: u64,
    /// Responses by the first digit of their status, from 1 to 5.
    pub classes: [u64; 5],
    /// A histogram of the time until a response began, with the bounds [`BUCKET_MILLIS`].
    pub buckets: [u64; BUCKET_MILLIS.len()],
    /// The total time until responses began, in microseconds.
    pub wait_micros: u64,
    /// How often a task was ejected.
    pub ejections: u64,
}

impl RequestCounts {
    /// Adds other counts.
    pub fn add(&mut self, other: &Self) {
        let totals = [&mut self.begun, &mut self.open_micros, &mut self.wait_micros];
        let totals = totals.into_iter().chain(&mut self.classes).chain(&mut self.buckets);
        let more = [other.begun, other.open_micros, other.wait_micros];
        let more = more.into_iter().chain(other.classes).chain(other.buckets);
        totals.zip(more).for_each(|(sum, n)| *sum = sum.saturating_add(n));
        self.ejections = self.ejections.saturating_add(other.ejections);
    }

    /// Returns the number of responses.
    pub fn responses(&self) -> u64 {
        self.classes.iter().copied().fold(0, u64::saturating_add)
    }

    /// Returns the number of responses with a status of 500 or above.
    pub fn errors(&self) -> u64 {
        self.classes[4]
    }
}

/// Counts the requests of one route of one service.
pub(crate) struct Meter {
    pub(crate) route: String,
    pub(crate) owner: ingress_routes::Owner,
    reading: Arc<Mutex<MeterState>>,
}

struct MeterState {
    counts: RequestCounts,
    open: u64,
    /// When `counts.open_micros` was last updated.
    summed_at: Instant,
    taken_at: Instant,
    cause: Option<Cause>,
    ejected_tasks: BTreeSet<String>,
}

/// Counts a request as open on its route until it is dropped.
pub(crate) struct MeterGuard {
    reading: Arc<Mutex<MeterState>>,
    /// When it was opened.
    pub(crate) since: Instant,
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

impl MeterState {
    /// Adds the time that the open requests have spent since the last call, and returns the current
    /// time. It must be called before `open` changes.
    fn accumulate(&mut self) -> Instant {
        let now = Instant::now();
        let before = std::mem::replace(&mut self.summed_at, now);
        self.counts.open_micros += self.open * micros(now - before);
        now
    }
}

impl Meter {
    /// Creates a meter. It shares the counters of `before`, which open requests still update.
    pub(crate) fn new(
        route: String,
        owner: ingress_routes::Owner,
        before: Option<&Self>,
    ) -> Arc<Self> {
        let fresh = || {
            Arc::new(Mutex::new(MeterState {
                counts: RequestCounts::default(),
                open: 0,
                summed_at: Instant::now(),
                taken_at: Instant::now(),
                cause: None,
                ejected_tasks: BTreeSet::new(),
            }))
        };
        let reading = before.map_or_else(fresh, |before| before.reading.clone());
        Arc::new(Self { route, owner, reading })
    }

    pub(crate) fn open(&self) -> MeterGuard {
        let mut reading = lock(&self.reading);
        let since = reading.accumulate();
        reading.open += 1;
        reading.counts.begun += 1;
        MeterGuard { reading: self.reading.clone(), since }
    }

    pub(crate) fn record_response(&self, status: u16, wait: Duration, cause: Option<Cause>) {
        let mut reading = lock(&self.reading);
        reading.cause = cause.filter(|c| c.is_route_problem()).or(reading.cause);
        let (counts, wait) = (&mut reading.counts, micros(wait));
        counts.classes[usize::from(status / 100).clamp(1, 5) - 1] += 1;
        counts.wait_micros += wait;
        if let Some(at) = BUCKET_MILLIS.iter().position(|ms| wait <= ms * 1_000) {
            counts.buckets[at] += 1;
        }
    }

    pub(crate) fn record_ejection(&self, task: &str) {
        let mut reading = lock(&self.reading);
        reading.counts.ejections += 1;
        reading.ejected_tasks.insert(task.to_owned());
    }

    /// Returns and resets the metrics. Returns `None` if there was no traffic.
    pub(crate) fn take(&self) -> Option<RouteMetrics> {
        let mut reading = lock(&self.reading);
        let now = reading.accumulate();
        let since = std::mem::replace(&mut reading.taken_at, now);
        let counts = std::mem::take(&mut reading.counts);
        (counts != RequestCounts::default()).then(|| RouteMetrics {
            route: self.route.clone(),
            service: self.owner.id.clone(),
            counts,
            open: reading.open,
            span_micros: micros(now - since),
            cause: reading.cause.take().map_or("", Cause::code).to_owned(),
            ejected_tasks: std::mem::take(&mut reading.ejected_tasks),
        })
    }
}

impl Drop for MeterGuard {
    fn drop(&mut self) {
        let mut reading = lock(&self.reading);
        reading.accumulate();
        reading.open -= 1;
    }
}
