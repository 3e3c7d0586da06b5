//! Collects traffic statistics from the node's proxies, for the metrics, the access log and the
//! leader.
//!
//! [`Traffic::collect`] takes a sample from the proxies, and adds it to two sums: the totals, which
//! Prometheus reads, and the unsent statistics, which [`Traffic::report`] moves to the leader.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ingress_proxy::metrics::{ProxyMetrics, RequestCounts};
use ingress_routes::Entry;
use ingress_routes::rule::hide_keys;
use rpc::v1::scaling_client::ScalingClient;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;
use wire::swarm::v1 as pb;

use super::{IngressState, access_log};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The interval while a service is scaled to zero or the access log is enabled.
const FAST_SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

const REPORT_PERIOD: Duration = Duration::from_secs(2);
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of routes or tasks with unreported statistics. More would not fit into one
/// report.
const UNSENT_MAX: usize = 20_000;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RouteKey {
    /// The route's host and path.
    route: String,
    service_id: String,
}

/// The traffic of this node.
#[derive(Default)]
pub(crate) struct Traffic {
    inner: Mutex<Inner>,
    /// Notified when a request arrives for a service that is scaled to zero.
    wake_requested: Notify,
    pub(super) history: super::history::TrafficHistory,
}

/// The totals of one route since the daemon started.
#[derive(Clone, Default)]
pub(crate) struct Total {
    pub(crate) route: String,
    /// The name of the service.
    pub(crate) service: String,
    pub(crate) counts: RequestCounts,
    pub(crate) open: u64,
}

#[derive(Default)]
struct Inner {
    /// The totals by route. Empty unless this is an entry node, which accepts client requests.
    totals: BTreeMap<RouteKey, Total>,
    log_dropped: u64,
    unsent: Option<Unsent>,
}

/// Statistics that have not been reported to the leader yet.
#[derive(Default)]
struct Unsent {
    routes: BTreeMap<RouteKey, UnsentRoute>,
    /// The number of samples.
    samples: u64,
    tasks: BTreeMap<String, UnsentTask>,
}

#[derive(Default)]
struct UnsentTask {
    responses: u64,
    errors: u64,
}

#[derive(Default)]
struct UnsentRoute {
    counts: RequestCounts,
    /// The sum of the mean open requests of all samples, in thousandths.
    open_milli: u64,
    cause: String,
}

impl Inner {
    /// Keeps a total for each route, and one for the requests that match none.
    fn sync_routes(&mut self, entry: &Entry) {
        let routes = entry.all_routes().map(|route| (route.address(), route.owner.clone()));
        let unmatched = (String::new(), ingress_routes::Owner::default());

        let mut previous = std::mem::take(&mut self.totals);
        for (route, owner) in routes.chain([unmatched]) {
            let key = RouteKey { route: route.clone(), service_id: owner.id };
            let counts = previous.remove(&key).unwrap_or_default().counts;
            let total = Total { route, service: owner.name, counts, open: 0 };
            self.totals.insert(key, total);
        }
    }

    fn add(&mut self, proxies: Vec<ProxyMetrics>) {
        let unsent = self.unsent.get_or_insert_default();
        if unsent.tasks.len().max(unsent.routes.len()) > UNSENT_MAX {
            *unsent = Unsent::default();
        }
        unsent.samples += 1;

        for metrics in proxies {
            self.log_dropped = self.log_dropped.saturating_add(metrics.log_dropped);

            for sample in metrics.routes {
                let key = RouteKey { route: sample.route, service_id: sample.service };
                let Some(total) = self.totals.get_mut(&key) else {
                    continue;
                };
                total.counts.add(&sample.counts);
                total.open = total.open.saturating_add(sample.open);
                for task in &sample.ejected_tasks {
                    tracing::warn!(
                        service = %total.service,
                        route = %hide_keys(&key.route),
                        %task,
                        "the ingress ejected a task that fails requests while the others succeed"
                    );
                }

                let mean_open_milli =
                    sample.counts.open_micros.saturating_mul(1_000) / sample.span_micros.max(1);
                let route = unsent.routes.entry(key).or_default();
                route.counts.add(&sample.counts);
                route.open_milli = route.open_milli.saturating_add(mean_open_milli);
                if !sample.cause.is_empty() {
                    route.cause = sample.cause;
                }
            }

            for (task, responses, errors) in metrics.tasks {
                let sum = unsent.tasks.entry(task).or_default();
                sum.responses = sum.responses.saturating_add(responses);
                sum.errors = sum.errors.saturating_add(errors);
            }
        }
    }

    /// Metrics need no login, so the routes that differ only in the key of a rule share a total.
    fn totals_without_keys(&self) -> Vec<Total> {
        let mut sums = BTreeMap::new();
        for (key, total) in &self.totals {
            let route = hide_keys(&key.route);
            let key = RouteKey { route: route.clone(), service_id: key.service_id.clone() };
            let empty = Total { route, service: total.service.clone(), ..Total::default() };

            let sum = sums.entry(key).or_insert(empty);
            sum.counts.add(&total.counts);
            sum.open = sum.open.saturating_add(total.open);
        }
        sums.into_values().collect()
    }

    fn has_requests(&self, route: &ingress_routes::Route) -> bool {
        let key = RouteKey { route: route.address(), service_id: route.owner.id.clone() };
        let unsent = self.unsent.as_ref().and_then(|unsent| unsent.routes.get(&key));
        unsent.is_some_and(|route| route.counts.begun > 0)
    }
}

impl From<Unsent> for pb::TrafficReport {
    fn from(unsent: Unsent) -> Self {
        let route = |(RouteKey { route, service_id }, sums): (RouteKey, UnsentRoute)| {
            let counts = sums.counts;
            pb::RouteTraffic {
                route,
                service_id,
                cause: sums.cause,
                open_milli: sums.open_milli / unsent.samples.max(1),
                active: counts.begun > 0 || counts.open_micros > 0,
                responses: counts.responses(),
                errors: counts.errors(),
            }
        };
        let task = |(task_id, UnsentTask { responses, errors })| pb::TaskTraffic {
            task_id,
            responses,
            errors,
        };

        Self {
            routes: unsent.routes.into_iter().map(route).collect(),
            tasks: unsent.tasks.into_iter().map(task).collect(),
        }
    }
}

/// Collects and resets the proxies' statistics, and writes their access log lines.
fn take_sample(dir: &Path) -> Vec<ProxyMetrics> {
    let mut proxies = ingress_proxy::take_metrics(dir);
    for metrics in proxies.iter_mut().filter(|metrics| !metrics.log.is_empty()) {
        if access_log::append(dir, &metrics.log).is_err() {
            metrics.log_dropped += metrics.log.lines().count() as u64;
        }
    }
    proxies
}

impl Traffic {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The totals of all routes, and the lines that the access log has lost.
    pub(crate) fn totals(&self) -> (Vec<Total>, u64) {
        let inner = self.inner();
        (inner.totals_without_keys(), inner.log_dropped)
    }

    /// Collects statistics while this is an entry node, and shows each sample to `observe`.
    pub(super) async fn collect(
        &self,
        dir: &Path,
        mut config: watch::Receiver<IngressState>,
        observe: impl Fn(&[ProxyMetrics]),
    ) -> ! {
        loop {
            let table = match &*config.borrow_and_update() {
                IngressState::Table(table) => Some(table.clone()),
                IngressState::Unknown | IngressState::Disabled => None,
            };
            let Some(entry) = table.as_ref().and_then(|table| table.entry.as_ref()) else {
                *self.inner() = Inner::default();
                let _the_sender_outlives_this = config.changed().await;
                continue;
            };

            let dir = dir.to_owned();
            let taken = tokio::task::spawn_blocking(move || take_sample(&dir)).await;
            let sample = taken.unwrap_or_default();
            observe(&sample);
            self.record(entry, sample);

            let samples_fast =
                entry.has_access_log || entry.all_routes().any(|route| route.is_asleep());
            sleep(if samples_fast { FAST_SAMPLE_INTERVAL } else { SAMPLE_INTERVAL }).await;
        }
    }

    fn record(&self, entry: &Entry, metrics: Vec<ProxyMetrics>) {
        self.history.record(entry, &metrics, manager::clock::now());

        let mut inner = self.inner();
        inner.sync_routes(entry);
        inner.add(metrics);

        if entry.all_routes().any(|route| route.is_asleep() && inner.has_requests(route)) {
            self.wake_requested.notify_one();
        }
    }

    /// Reports the statistics to the leader periodically. Empty reports are sent too, because the
    /// leader does not treat a missing report as zero traffic.
    pub(super) async fn report(&self, channel: Channel) -> Result<(), Status> {
        let mut client = ScalingClient::new(channel);
        loop {
            let _either_way = timeout(REPORT_PERIOD, self.wake_requested.notified()).await;
            let unsent = self.inner().unsent.take();
            if let Some(unsent) = unsent {
                let call = client.report_traffic(pb::TrafficReport::from(unsent));
                timeout(REPORT_TIMEOUT, call)
                    .await
                    .map_err(|_| Status::deadline_exceeded("no leader answers"))??;
            }
        }
    }
}
