//! Collects traffic statistics from the node's proxies, for the metrics, the access log and the
//! leader.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ingress_proxy::metrics::{ProxyMetrics, RequestCounts};
use ingress_routes::Entry;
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

/// A route's host and path, and the ID of its service.
type Key = (String, String);

/// The traffic of this node.
#[derive(Default)]
pub(crate) struct Traffic {
    inner: Mutex<Inner>,
    /// Notified when a request arrives for a service that is scaled to zero.
    wake_requested: Notify,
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
    totals: BTreeMap<Key, Total>,
    log_dropped: u64,
    unsent: Option<Unsent>,
}

/// Statistics that have not been reported to the leader yet.
#[derive(Default)]
struct Unsent {
    routes: BTreeMap<Key, UnsentRoute>,
    /// The number of samples.
    samples: u64,
    tasks: BTreeMap<String, (u64, u64)>,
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
        let routes = entry.routes.iter();
        let routes = routes.map(|route| (route.address(), route.owner.clone()));
        let mut before = std::mem::take(&mut self.totals);
        for (route, owner) in routes.chain([<_>::default()]) {
            let key = (route.clone(), owner.id);
            let counts = before.remove(&key).unwrap_or_default().counts;
            let total = Total { route, service: owner.name, counts, open: 0 };
            self.totals.insert(key, total);
        }
    }

    fn add(&mut self, all: Vec<ProxyMetrics>) {
        let unsent = self.unsent.get_or_insert_default();
        if unsent.tasks.len().max(unsent.routes.len()) > UNSENT_MAX {
            *unsent = Unsent::default();
        }
        unsent.samples += 1;
        for figures in all {
            self.log_dropped = self.log_dropped.saturating_add(figures.log_dropped);
            for one in figures.routes {
                let key = (one.route, one.service);
                let Some(total) = self.totals.get_mut(&key) else {
                    continue;
                };
                total.counts.add(&one.counts);
                total.open = total.open.saturating_add(one.open);
                let mean = one.counts.open_micros.saturating_mul(1_000) / one.span_micros.max(1);
                let route = unsent.routes.entry(key).or_default();
                route.counts.add(&one.counts);
                route.open_milli = route.open_milli.saturating_add(mean);
                if !one.cause.is_empty() {
                    route.cause = one.cause;
                }
            }
            for (task, responses, errors) in figures.tasks {
                let sum = unsent.tasks.entry(task).or_default();
                *sum = (sum.0.saturating_add(responses), sum.1.saturating_add(errors));
            }
        }
    }

    fn has_requests(&self, route: &ingress_routes::Route) -> bool {
        let key = (route.address(), route.owner.id.clone());
        let unsent = self.unsent.as_ref().and_then(|all| all.routes.get(&key));
        unsent.is_some_and(|route| route.counts.begun > 0)
    }
}

impl From<Unsent> for pb::TrafficReport {
    fn from(unsent: Unsent) -> Self {
        let route = |((route, service_id), sums): (Key, UnsentRoute)| {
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
        let task = |(task_id, (responses, errors))| pb::TaskTraffic { task_id, responses, errors };
        Self {
            routes: unsent.routes.into_iter().map(route).collect(),
            tasks: unsent.tasks.into_iter().map(task).collect(),
        }
    }
}

/// Collects and resets the proxies' statistics, and writes their access log lines.
fn take(dir: &Path) -> Vec<ProxyMetrics> {
    let mut all = ingress_proxy::take_metrics(dir);
    for figures in all.iter_mut().filter(|figures| !figures.log.is_empty()) {
        if access_log::append(dir, &figures.log).is_err() {
            figures.log_dropped += figures.log.lines().count() as u64;
        }
    }
    all
}

impl Traffic {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The totals of all routes, and the lines that the access log has lost.
    pub(crate) fn totals(&self) -> (Vec<Total>, u64) {
        let inner = self.inner();
        (inner.totals.values().cloned().collect(), inner.log_dropped)
    }

    /// Collects statistics while this is an entry node.
    pub(super) async fn collect(
        &self,
        dir: &Path,
        mut config: watch::Receiver<IngressState>,
    ) -> Infallible {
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
            let taken = tokio::task::spawn_blocking(move || take(&dir)).await;
            self.record(entry, taken.unwrap_or_default());
            let is_quick = entry.has_access_log || entry.routes.iter().any(|r| r.is_asleep());
            sleep(if is_quick { FAST_SAMPLE_INTERVAL } else { SAMPLE_INTERVAL }).await;
        }
    }

    fn record(&self, entry: &Entry, figures: Vec<ProxyMetrics>) {
        let mut inner = self.inner();
        inner.sync_routes(entry);
        inner.add(figures);
        if entry.routes.iter().any(|route| route.is_asleep() && inner.has_requests(route)) {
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
                let sent = client.report_traffic(pb::TrafficReport::from(unsent));
                let sent = timeout(REPORT_TIMEOUT, sent).await;
                sent.map_err(|_| Status::deadline_exceeded("no leader answers"))??;
            }
        }
    }
}
