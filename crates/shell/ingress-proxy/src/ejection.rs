//! Collects the evidence for [`ingress_routes::outlier`], and applies its verdicts.
//!
//! A success takes no lock, and outside a trial it only reads one flag.

use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use ingress_routes::outlier::{self, Detector, Replica, Tally};

use crate::deadline::Deadline;
use crate::load_balancer::{Basis, ServiceRoute};
use crate::lock;
use crate::state::Endpoint;

/// How a task has answered the requests of one route.
#[derive(Default)]
pub(crate) struct Standing {
    /// Whether it has had no success since its last failure.
    is_failing: AtomicBool,
    /// How many more requests are assigned by lot while it is failing.
    lots: AtomicUsize,
    successes_by_lot: AtomicU64,
    failures_by_lot: AtomicU64,
    ejection: Deadline,
}

impl Standing {
    pub(crate) fn is_ejected(&self) -> bool {
        self.ejection.is_pending()
    }

    /// Returns whether the route's requests are assigned by lot because of this task.
    pub(crate) fn is_on_trial(&self) -> bool {
        self.is_failing.load(Relaxed) && self.lots.load(Relaxed) > 0
    }

    /// Counts a request that is assigned by lot because of this task.
    pub(crate) fn use_lot(&self) {
        // If two threads race, the trial only gets one more lot.
        self.lots.store(self.lots.load(Relaxed).saturating_sub(1), Relaxed);
    }

    pub(crate) fn record_success(&self, basis: Basis) {
        if self.is_failing.load(Relaxed) {
            self.is_failing.store(false, Relaxed);
        }
        if basis == Basis::Lot {
            self.successes_by_lot.fetch_add(1, Relaxed);
        }
    }
}

fn replica(endpoint: &Endpoint) -> Replica<'_> {
    let standing = &endpoint.standing;
    Replica {
        task: &endpoint.task,
        tally: Tally {
            successes: standing.successes_by_lot.load(Relaxed),
            failures: standing.failures_by_lot.load(Relaxed),
        },
        is_ejected: standing.is_ejected(),
    }
}

/// Records that a task has failed a request, and ejects it if it is an outlier.
pub(crate) fn record_failure(service: &ServiceRoute, endpoint: &Endpoint, basis: Basis) {
    let (route, pool) = service;
    // With a cookie, a visitor could direct all requests for a broken page to one task.
    if basis == Basis::Cookie || pool.endpoints.len() < 2 {
        return;
    }

    let standing = &endpoint.standing;
    standing.lots.store(outlier::lots_after_failure(pool.endpoints.len()), Relaxed);
    if basis == Basis::Lot {
        standing.failures_by_lot.fetch_add(1, Relaxed);
    }

    let mut detector = lock(&pool.detector);
    if !standing.is_failing.swap(true, Relaxed) {
        detector.acquit(&endpoint.task);
        return;
    }

    // An ejection would hide the errors by which the leader judges the update.
    if route.owner.is_updating && route.owner.has_error_limit {
        return;
    }

    let replicas: Vec<_> = pool.endpoints.iter().map(replica).collect();
    if let Some(length) = detector.judge(&endpoint.task, &replicas) {
        standing.ejection.set_after(length);
    }
}

/// Adapts the trials and ejections of a route to its tasks in a new table.
pub(crate) fn set_tasks(detector: &Mutex<Detector>, endpoints: &[Endpoint]) {
    let mut detector = lock(detector);
    detector.retain(|task| endpoints.iter().any(|endpoint| endpoint.task == task));

    let ejected = endpoints.iter().filter(|endpoint| endpoint.standing.is_ejected());
    for surplus in ejected.skip(outlier::ejected_max(endpoints.len())) {
        surplus.standing.ejection.clear();
    }
}
