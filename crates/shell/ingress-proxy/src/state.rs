//! The state that all connections of a proxy share.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use http::HeaderValue;
use ingress_routes::middleware::Maintenance;
use ingress_routes::outlier::Detector;
use ingress_routes::{Backend, Entry, KeyedChain, Matcher, Route, Table, Target, Upstream};
use rustls::ServerConfig;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::access_log::AccessLog;
use crate::body::BoxError;
use crate::certificates::Certificates;
use crate::connection_groups::ConnectionGroups;
use crate::deadline::Deadline;
use crate::ejection::{self, Standing};
use crate::hop::{self, HopClient, Reservations};
use crate::limits::WAITING_MAX;
use crate::local::LocalTasks;
use crate::metrics::{Meter, ProxyMetrics};
use crate::middleware::{self, Buckets, Chain};
use crate::tls::{self, PublicConfigs};
use crate::{lock, sticky};

/// How long a task is avoided after a failure. Meanwhile it is chosen only as a last resort.
const FAILURE_COOLDOWN: Duration = Duration::from_secs(10);

/// The number of checks of other proxies that one sweep starts. It spreads them out.
const CHECKS_PER_SWEEP_MAX: usize = 4;

/// The state of a proxy process.
pub(crate) struct Proxy {
    view: watch::Sender<Option<Arc<View>>>,
    tickets: tls::Tickets,
    /// A self-signed certificate for routed hosts that have none yet.
    placeholder: OnceLock<Option<Arc<PublicConfigs>>>,
    pub(crate) local_tasks: LocalTasks,
    pub(crate) reservations: Reservations,
    /// Cancelled when the proxy must finish its requests and exit.
    pub(crate) retired: CancellationToken,
    pub(crate) connections: TaskTracker,
    pub(crate) connection_groups: ConnectionGroups,
    /// Counts the requests that have no route.
    pub(crate) unmatched: Arc<Meter>,
    pub(crate) log: AccessLog,
    pub(crate) buckets: Buckets,
    /// Limits the passwords that are checked at once.
    pub(crate) hashing: Arc<Semaphore>,
}

/// A routing table, indexed for lookups. A request keeps the view that it began with.
pub(crate) struct View {
    pub(crate) table: Table,
    pub(crate) identity: KeyedChain,
    pub(crate) routes: Matcher<Pool>,
    /// The tasks of the services for forward authentication, by service ID.
    pub(crate) auth_services: HashMap<String, Vec<Endpoint>>,
    pub(crate) hop: Arc<ServerConfig>,
    links: HashMap<String, Arc<HopClient>>,
    loads: HashMap<String, Arc<Load>>,
    certificates: Certificates,
}

/// The tasks of a route.
pub(crate) struct Pool {
    pub(crate) endpoints: Vec<Endpoint>,
    /// Decides which of them are ejected. Only a failed request locks it.
    pub(crate) detector: Arc<Mutex<Detector>>,
    /// Limits the number of requests that wait for a task.
    pub(crate) waiting: Arc<Semaphore>,
    /// Counts the responses of the server of a route with a URL.
    pub(crate) server_load: Arc<Load>,
    pub(crate) meter: Arc<Meter>,
    /// `None` for a route without middleware.
    pub(crate) chain: Option<Arc<Chain>>,
}

impl Pool {
    /// Returns the maintenance of the route's stack.
    pub(crate) fn maintenance(&self) -> Option<&Maintenance> {
        self.chain.as_ref()?.maintenance()
    }
}

/// A task, as an entry proxy sees it.
pub(crate) struct Endpoint {
    pub(crate) task: String,
    pub(crate) upstream: Upstream,
    /// Names the task and its port to the proxy of its node.
    pub(crate) hop_target: HeaderValue,
    /// `None` for a task of this node.
    pub(crate) link: Option<Arc<HopClient>>,
    pub(crate) load: Arc<Load>,
    pub(crate) standing: Arc<Standing>,
    /// `NAME=VALUE` for a sticky route, else empty.
    pub(crate) cookie: String,
}

impl Endpoint {
    /// Returns whether a request would probably arrive at the task.
    pub(crate) fn is_reachable(&self) -> bool {
        !self.load.failed_recently() && !self.link.as_ref().is_some_and(|link| link.is_silent())
    }

    /// Returns whether the load balancer has no reason to avoid the task.
    pub(crate) fn is_available(&self) -> bool {
        self.is_reachable() && !self.standing.is_ejected()
    }

    /// Returns the same task on another port.
    pub(crate) fn with_upstream(&self, upstream: Upstream) -> Self {
        Self {
            task: self.task.clone(),
            upstream,
            hop_target: hop::target(&self.task, upstream),
            link: self.link.clone(),
            load: self.load.clone(),
            standing: self.standing.clone(),
            cookie: String::new(),
        }
    }
}

/// The load and recent failures of a task, as seen by this proxy.
#[derive(Default)]
pub(crate) struct Load {
    open: AtomicUsize,
    cooldown: Deadline,
    /// The numbers of responses and errors since the last collection.
    outcomes: Mutex<(u64, u64)>,
    /// The number of all responses. It is written only while `outcomes` is locked.
    answers: AtomicU64,
}

/// Counts a request as open on its task until it is dropped.
pub(crate) struct LoadGuard(Arc<Load>);

impl Load {
    pub(crate) fn count(self: &Arc<Self>) -> LoadGuard {
        self.open.fetch_add(1, Ordering::Relaxed);
        LoadGuard(self.clone())
    }

    pub(crate) fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    pub(crate) fn record_response(&self, is_error: bool) {
        let (responses, errors) = &mut *lock(&self.outcomes);
        *responses += 1;
        *errors += u64::from(is_error);
        self.answers.store(self.answers().wrapping_add(1), Ordering::Relaxed);
    }

    pub(crate) fn answers(&self) -> u64 {
        self.answers.load(Ordering::Relaxed)
    }

    /// Makes the load balancer avoid this task for [`FAILURE_COOLDOWN`].
    pub(crate) fn fail(&self) {
        self.cooldown.set_after(FAILURE_COOLDOWN);
    }

    pub(crate) fn failed_recently(&self) -> bool {
        self.cooldown.is_pending()
    }
}

impl Drop for LoadGuard {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Proxy {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            view: watch::Sender::new(None),
            tickets: tls::Tickets::new(),
            placeholder: OnceLock::new(),
            local_tasks: LocalTasks::default(),
            reservations: Reservations::default(),
            retired: CancellationToken::new(),
            connections: TaskTracker::new(),
            connection_groups: ConnectionGroups::default(),
            unmatched: Meter::new(String::new(), <_>::default(), None),
            log: AccessLog::default(),
            buckets: Buckets::default(),
            hashing: middleware::hashing_permits(),
        })
    }

    pub(crate) fn view(&self) -> Option<Arc<View>> {
        self.view.borrow().clone()
    }

    pub(crate) fn changes(&self) -> watch::Receiver<Option<Arc<View>>> {
        self.view.subscribe()
    }

    pub(crate) fn take_metrics(&self) -> ProxyMetrics {
        let view = self.view();
        let (log, log_dropped) = self.log.take();

        let pools = view.iter().flat_map(|view| view.routes.iter());
        let meters = pools.map(|(_, pool)| &pool.meter).chain([&self.unmatched]);
        let loads = view.iter().flat_map(|view| &view.loads);
        let tasks = loads.filter_map(|(task, load)| {
            let (responses, errors) = std::mem::take(&mut *lock(&load.outcomes));
            (responses > 0).then(|| (task.clone(), responses, errors))
        });
        ProxyMetrics {
            routes: meters.filter_map(|meter| meter.take()).collect(),
            tasks: tasks.collect(),
            log,
            log_dropped,
        }
    }

    /// Applies a new table, and keeps the connections and counters that are still valid. Returns an
    /// error message for each unusable certificate.
    pub(crate) fn configure(
        &self,
        table: Table,
        identity: KeyedChain,
    ) -> Result<Vec<String>, BoxError> {
        let previous_view = self.view();
        let old = previous_view.as_deref().filter(|old| old.identity == identity);
        let links = links_to_peers(&table, &identity, old);

        let mut pools =
            PoolBuilder { node: &table.node, links: &links, loads: HashMap::new(), old };
        let routes = table.entry.iter().flat_map(Entry::all_routes);
        let mut auth_services = HashMap::new();
        for service in routes.clone().flat_map(|r| r.options.auth_services.values()) {
            let endpoints = || pools.endpoints(&service.backends, Upstream::default());
            auth_services.entry(service.id.clone()).or_insert_with(endpoints);
        }
        let routes = Matcher::new(routes.map(|route| (route.clone(), pools.pool(route))));
        let loads = pools.loads;

        let load =
            |entry| Certificates::load(entry, old.map(|old| &old.certificates), &self.tickets);
        let (certificates, problems) = table.entry.as_ref().map(load).unwrap_or_default();

        let callers = table
            .peers
            .values()
            .filter(|peer| peer.is_entry)
            .map(|peer| peer.fingerprint.clone())
            .collect();
        self.view.send_replace(Some(Arc::new(View {
            hop: tls::hop_server(&identity, callers)?,
            table,
            identity,
            routes,
            auth_services,
            links,
            loads,
            certificates,
        })));
        Ok(problems)
    }

    /// Returns the certificate for an SNI name. A routed host always gets one, because a CDN that
    /// redirects to HTTPS brings the CA's first challenge to that port.
    pub(crate) fn certificate(
        &self,
        view: &View,
        name: Option<&str>,
        local: IpAddr,
    ) -> Option<Arc<PublicConfigs>> {
        let name = name.map(|name| name.trim_end_matches('.'));
        let configured = match name {
            Some(name) => view.certificates.for_name(name),
            None => view.certificates.for_address(local),
        };

        let generate = || tls::public(&tls::generate_identity().ok()?, &self.tickets).ok();
        configured.or_else(|| {
            // A host without a route gets no placeholder, so its handshake fails.
            view.routes.of_host(name.unwrap_or_default()).next()?;
            self.placeholder.get_or_init(generate).clone()
        })
    }

    /// Closes surplus connections, and drops expired reservations.
    pub(crate) fn sweep(&self) {
        self.local_tasks.sweep();
        self.reservations.sweep();
        for link in self.view().iter().flat_map(|view| view.links.values()) {
            link.sweep();
        }
    }

    /// Starts the checks of other proxies that are due.
    pub(crate) fn check_peers(&self) {
        let Some(view) = self.view() else { return };

        let mut started = 0;
        for (node, link) in &view.links {
            if !view.must_reach(node) || self.retired.is_cancelled() {
                link.excuse();
            } else if started < CHECKS_PER_SWEEP_MAX && link.check_if_due() {
                started += 1;
            }
        }
    }

    /// Returns the IDs of the nodes whose proxies keep failing their checks, in order.
    pub(crate) fn unreached_nodes(&self) -> Vec<String> {
        let Some(view) = self.view() else {
            return Vec::new();
        };

        let is_unreached = |node: &&String| {
            view.must_reach(node) && view.links.get(*node).is_some_and(|link| link.is_unreached())
        };
        view.table.peers.keys().filter(is_unreached).cloned().collect()
    }
}

/// Returns a client for each proxy of a table. Those of the old view keep their connections.
fn links_to_peers(
    table: &Table,
    identity: &KeyedChain,
    old: Option<&View>,
) -> HashMap<String, Arc<HopClient>> {
    let mut links = HashMap::new();
    for (node, peer) in &table.peers {
        let link = match old.and_then(|old| old.links.get(node)) {
            Some(known) if known.leads_to(peer) => known.clone(),
            _ => Arc::new(HopClient::new(peer, identity)),
        };
        links.insert(node.clone(), link);
    }
    links
}

/// Builds the pools of a new view, with the counters and the middleware of the old one.
struct PoolBuilder<'a> {
    node: &'a str,
    links: &'a HashMap<String, Arc<HopClient>>,
    loads: HashMap<String, Arc<Load>>,
    old: Option<&'a View>,
}

impl PoolBuilder<'_> {
    fn endpoints(&mut self, backends: &[Backend], default: Upstream) -> Vec<Endpoint> {
        let endpoints = backends.iter().filter_map(|backend| {
            let link = if backend.node == self.node {
                None
            } else {
                Some(self.links.get(&backend.node)?.clone())
            };

            let task = backend.task.clone();
            let upstream = backend.upstream.unwrap_or(default);
            let known = self.old.and_then(|old| old.loads.get(&task)).cloned();
            let load = self.loads.entry(task.clone());
            Some(Endpoint {
                hop_target: hop::target(&task, upstream),
                load: load.or_insert(known.unwrap_or_default()).clone(),
                standing: Arc::default(),
                task,
                upstream,
                link,
                cookie: String::new(),
            })
        });
        endpoints.collect()
    }

    fn pool(&mut self, route: &Route) -> Pool {
        let mut endpoints = match route.target {
            Target::Tasks { port, h2c, ref backends } => {
                let tls = route.options.tls;
                self.endpoints(backends, Upstream { port, h2c, tls })
            }
            Target::Redirect(_) => Vec::new(),
        };
        if route.owner.is_sticky {
            for endpoint in &mut endpoints {
                endpoint.cookie = sticky::cookie(route, &endpoint.task);
            }
        }

        // A route that stays keeps its counters, its waiting requests and its remembered logins.
        let siblings = self.old.map(|old| old.routes.with_host(&route.host));
        let before = (siblings.unwrap_or_default().iter())
            .find(|(other, _)| other.owner.id == route.owner.id && other.is_same_as(route));
        let meter = before.map(|(_, pool)| &*pool.meter);
        let waiting = before.map(|(_, pool)| pool.waiting.clone());
        let same = before.filter(|(old, _)| old.options.middlewares == route.options.middlewares);

        // It also keeps its ejections, and the evidence for them.
        if let Some((_, old)) = before {
            let standings: HashMap<_, _> =
                old.endpoints.iter().map(|endpoint| (&endpoint.task, &endpoint.standing)).collect();
            for endpoint in &mut endpoints {
                if let Some(&standing) = standings.get(&endpoint.task) {
                    endpoint.standing = Arc::clone(standing);
                }
            }
        }
        let detector = before.map(|(_, pool)| pool.detector.clone()).unwrap_or_default();
        ejection::set_tasks(&detector, &endpoints);

        Pool {
            endpoints,
            detector,
            server_load: before.map(|(_, pool)| pool.server_load.clone()).unwrap_or_default(),
            meter: Meter::new(route.address(), route.owner.clone(), meter),
            waiting: waiting.unwrap_or_else(|| Arc::new(Semaphore::new(WAITING_MAX))),
            chain: same.map_or_else(|| Chain::of(route), |(_, pool)| pool.chain.clone()),
        }
    }
}

impl View {
    /// Returns whether other proxies are told to try the HTTPS port of this one.
    pub(crate) fn has_public_way(&self) -> bool {
        self.table.peers.get(&self.table.node).is_some_and(|own| own.public_address.is_some())
    }

    pub(crate) fn entry(&self) -> Option<&Entry> {
        self.table.entry.as_ref()
    }

    /// Returns whether this proxy may have requests for another node, which should answer them.
    fn must_reach(&self, node: &str) -> bool {
        let peers = &self.table.peers;

        // The others accept this proxy only once the leader lists it.
        let is_listed = peers.get(&self.table.node).is_some_and(|own| own.is_entry);
        is_listed && node != self.table.node && peers.get(node).is_some_and(|peer| peer.is_expected)
    }

    pub(crate) fn is_entry(&self, fingerprint: &str) -> bool {
        let mut peers = self.table.peers.values();
        peers.any(|peer| peer.is_entry && peer.fingerprint == fingerprint)
    }
}
