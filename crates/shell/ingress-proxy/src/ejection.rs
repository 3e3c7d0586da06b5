//! Collects the evidence for [`ingress_routes::outlier`], and applies its verdicts.
//!
//! A success takes no lock, and outside a trial or an ejection it writes nothing.

use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::Duration;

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
    /// For how many more successes of the route it stays ejected, even after that deadline.
    successes_to_skip: AtomicUsize,
}

/// Subtracts one from a counter, unless it is zero.
fn count_down(counter: &AtomicUsize) {
    let count = counter.load(Relaxed);
    if count > 0 {
        let _a_race_only_delays_the_end =
            counter.compare_exchange(count, count - 1, Relaxed, Relaxed);
    }
}

impl Standing {
    pub(crate) fn is_ejected(&self) -> bool {
        self.successes_to_skip.load(Relaxed) > 0 || self.ejection.is_pending()
    }

    fn eject(&self, length: Duration) {
        self.ejection.set_after(length);
        self.successes_to_skip.store(outlier::EJECTION_SUCCESSES_MIN, Relaxed);
    }

    fn end_ejection(&self) {
        self.ejection.clear();
        self.successes_to_skip.store(0, Relaxed);
    }

    /// Returns whether the route's requests are assigned by lot because of this task.
    pub(crate) fn is_on_trial(&self) -> bool {
        self.is_failing.load(Relaxed) && self.lots.load(Relaxed) > 0
    }

    /// Counts a request that is assigned by lot because of this task.
    pub(crate) fn use_lot(&self) {
        count_down(&self.lots);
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

/// Records that a task has answered a request with a status below 500.
pub(crate) fn record_success(service: &ServiceRoute, endpoint: &Endpoint, basis: Basis) {
    let standing = &endpoint.standing;
    if standing.is_failing.load(Relaxed) {
        standing.is_failing.store(false, Relaxed);
    }
    if basis == Basis::Lot {
        standing.successes_by_lot.fetch_add(1, Relaxed);
    }

    let (_, pool) = service;
    for other in &pool.endpoints {
        count_down(&other.standing.successes_to_skip);
    }
}

/// Records that a task has failed a request, and ejects it if it is an outlier.
pub(crate) fn record_failure(service: &ServiceRoute, endpoint: &Endpoint, basis: Basis) {
    let (route, pool) = service;

    // An ejected task may be the better one by now, so only its deadline keeps it out.
    for sibling in pool.endpoints.iter().filter(|other| other.task != endpoint.task) {
        sibling.standing.successes_to_skip.store(0, Relaxed);
    }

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
        standing.eject(length);
        pool.meter.record_ejection(&endpoint.task);
    }
}

/// Adapts the trials and ejections of a route to its tasks in a new table.
pub(crate) fn set_tasks(detector: &Mutex<Detector>, endpoints: &[Endpoint]) {
    let mut detector = lock(detector);
    detector.retain(|task| endpoints.iter().any(|endpoint| endpoint.task == task));

    let ejected = endpoints.iter().filter(|endpoint| endpoint.standing.is_ejected());
    for surplus in ejected.skip(outlier::ejected_max(endpoints.len())) {
        surplus.standing.end_ejection();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ingress_routes::{Owner, Route, Target, Upstream};
    use tokio::sync::Semaphore;

    use super::*;
    use crate::hop;
    use crate::metrics::Meter;
    use crate::middleware::Chain;
    use crate::state::Pool;

    /// Returns a route with two tasks. The first is ejected, but its deadline has passed.
    fn after_a_quiet_time() -> ServiceRoute {
        let route = Route {
            host: "proxy".to_owned(),
            path: String::new(),
            strip: false,
            owner: Owner::default(),
            options: Default::default(),
            target: Target::Tasks { port: 80, h2c: false, backends: Vec::new() },
        };
        let endpoint = |task: &str| Endpoint {
            task: task.to_owned(),
            upstream: Upstream::default(),
            hop_target: hop::target(task, Upstream::default()),
            link: None,
            load: Arc::default(),
            standing: Arc::default(),
            cookie: String::new(),
        };
        let pool = Pool {
            server_load: Arc::default(),
            endpoints: vec![endpoint("a"), endpoint("b")],
            detector: Arc::default(),
            waiting: Arc::new(Semaphore::new(1)),
            meter: Meter::new(route.address(), Owner::default(), None),
            chain: Chain::of(&route),
        };

        pool.endpoints[0].standing.eject(Duration::ZERO);
        (route, pool)
    }

    #[test]
    fn an_ejection_on_a_quiet_site_lasts_for_a_number_of_requests() {
        let service = after_a_quiet_time();
        let (ejected, sibling) = (&service.1.endpoints[0], &service.1.endpoints[1]);
        for _ in 0..outlier::EJECTION_SUCCESSES_MIN {
            assert!(ejected.standing.is_ejected());
            record_success(&service, sibling, Basis::Load);
        }
        assert!(!ejected.standing.is_ejected());
    }

    #[test]
    fn an_ejection_does_not_outlast_its_deadline_if_a_sibling_fails() {
        let service = after_a_quiet_time();
        let (ejected, sibling) = (&service.1.endpoints[0], &service.1.endpoints[1]);
        record_failure(&service, ejected, Basis::Lot);
        assert!(ejected.standing.is_ejected());

        record_failure(&service, sibling, Basis::Cookie);
        assert!(!ejected.standing.is_ejected());
    }
}
