//! Aggregates the traffic reports of entry nodes, which accept client requests for the ingress.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_state::State;
use types::{NodeId, ServiceId, TaskId, Timestamp};

use crate::error_rate::{ResponseCounts, Series};
use crate::outage::{FailingRoute, Outage};

/// The age after which a node's report is ignored. Nodes report every two seconds.
const REPORT_AGE_MAX: Duration = Duration::from_secs(10);

/// The window of the response counts that are displayed for a route.
const ROUTE_WINDOW: Duration = Duration::from_secs(60);

/// The maximum length of [`RouteTraffic::cause`]. A longer one is ignored.
const CAUSE_BYTES_MAX: usize = 32;

/// What an entry node has seen since its last report.
#[derive(Debug, Clone, Default)]
pub struct NodeTraffic {
    /// The routes that had traffic.
    pub routes: Vec<RouteTraffic>,
    /// The tasks that answered.
    pub tasks: Vec<(TaskId, ResponseCounts)>,
}

/// The traffic of one route of one service.
#[derive(Debug, Clone)]
pub struct RouteTraffic {
    /// Host and path.
    pub route: String,
    /// The service.
    pub service: ServiceId,
    /// The mean number of open requests, in thousandths.
    pub open_milli: u64,
    /// Whether a request has asked for a task, or was open.
    pub is_active: bool,
    /// Its responses.
    pub outcomes: ResponseCounts,
    /// The code of the cause of the last request that failed in the proxy; empty if none did.
    pub cause: String,
}

/// The responses of a route in the last minute.
#[derive(Debug, Clone, Default)]
pub struct RouteResponses {
    /// Their numbers.
    pub counts: ResponseCounts,
    /// The latest [`RouteTraffic::cause`] that was not empty.
    pub cause: String,
}

#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// The latest report of each node: when it came, and the open requests of each service.
    nodes: BTreeMap<NodeId, (Timestamp, BTreeMap<ServiceId, u64>)>,
    routes: BTreeMap<(ServiceId, String), Series>,
    /// The latest cause of a failed request on each route, and when it was reported.
    causes: BTreeMap<(ServiceId, String), (Timestamp, String)>,
    outages: BTreeMap<(ServiceId, String), Outage>,
}

/// The entry nodes that are up and have a proxy.
pub(crate) fn entry_nodes(state: &State) -> impl Iterator<Item = NodeId> + '_ {
    let nodes = state.proxies().iter().map(|proxy| proxy.id);
    nodes.filter(|node| is_entry(state, *node) && !state.is_node_lost(*node))
}

pub(crate) fn is_entry(state: &State, node: NodeId) -> bool {
    let both = state.enabled_ingress().zip(state.nodes().get(node));
    both.is_some_and(|(ingress, node)| constraint::check_all(&ingress.settings.constraints, node))
}

fn has_route(state: &State, service: ServiceId, address: &str) -> bool {
    let service = state.services().get(service);
    let mut routes = service.iter().flat_map(|s| s.spec.options.routes.values());
    routes.any(|route| route.address() == address)
}

impl Traffic {
    pub(crate) fn record(
        &mut self,
        state: &State,
        node: NodeId,
        now: Timestamp,
        report: &NodeTraffic,
    ) {
        let mut open = BTreeMap::new();
        for traffic in &report.routes {
            if !has_route(state, traffic.service, &traffic.route) {
                continue;
            }

            let sum: &mut u64 = open.entry(traffic.service).or_default();
            *sum = sum.saturating_add(traffic.open_milli);

            let series = self.routes.entry((traffic.service, traffic.route.clone()));
            series.or_default().add(now, traffic.outcomes, ROUTE_WINDOW);
            if (1..=CAUSE_BYTES_MAX).contains(&traffic.cause.len()) {
                let key = (traffic.service, traffic.route.clone());
                self.causes.insert(key, (now, traffic.cause.clone()));
            }
            self.follow_outage(traffic, now);
        }

        self.causes.retain(|_, (reported_at, _)| now.since(*reported_at) <= ROUTE_WINDOW);
        self.nodes.insert(node, (now, open));
        self.nodes.retain(|_, (reported_at, _)| now.since(*reported_at) <= REPORT_AGE_MAX);
        self.routes.retain(|(service, route), _| has_route(state, *service, route));
        self.outages.retain(|key, _| self.routes.contains_key(key));
    }

    /// Starts, continues or ends the outage of a route, after its report has been recorded.
    fn follow_outage(&mut self, report: &RouteTraffic, now: Timestamp) {
        if report.outcomes.responses == 0 {
            return;
        }
        let key = (report.service, report.route.clone());
        let recent = self.of_route(report.service, &report.route, now);
        let has_proxy_failed = !report.cause.is_empty();
        let cause = if has_proxy_failed { &recent.cause[..] } else { "" };
        let before = self.outages.remove(&key);
        let after = Outage::after(before, now, report.outcomes, cause, recent.counts);
        self.outages.extend(after.map(|outage| (key, outage)));
    }

    pub(crate) fn failing_routes(&self, now: Timestamp) -> Vec<FailingRoute> {
        let outages = self.outages.iter();
        outages
            .filter(|(_, outage)| outage.is_problem(now))
            .map(|((service, route), outage)| FailingRoute {
                service: *service,
                route: route.clone(),
                counts: outage.counts,
                cause: outage.cause.clone(),
            })
            .collect()
    }

    /// Returns the open requests of each service on a node, unless its report is too old.
    fn fresh(&self, node: NodeId, now: Timestamp) -> Option<&BTreeMap<ServiceId, u64>> {
        let (at, open) = self.nodes.get(&node)?;
        (now.since(*at) <= REPORT_AGE_MAX).then_some(open)
    }

    /// Whether every entry node has reported lately, so that no request is unknown.
    pub(crate) fn is_complete(&self, state: &State, now: Timestamp) -> bool {
        let mut nodes = entry_nodes(state).peekable();
        nodes.peek().is_some() && nodes.all(|node| self.fresh(node, now).is_some())
    }

    /// The open requests of a service that are known, in thousandths.
    pub(crate) fn open(&self, service: ServiceId, now: Timestamp) -> u64 {
        let reports = self.nodes.keys().filter_map(|node| self.fresh(*node, now));
        let counts = reports.filter_map(|open| open.get(&service).copied());
        counts.fold(0, u64::saturating_add)
    }

    pub(crate) fn of_route(
        &self,
        service: ServiceId,
        route: &str,
        now: Timestamp,
    ) -> RouteResponses {
        let key = (service, route.to_owned());
        let counts = self.routes.get(&key).map(|s| s.since(now.minus(ROUTE_WINDOW)));
        let cause = self.causes.get(&key).map(|(_, cause)| cause.clone());
        RouteResponses { counts: counts.unwrap_or_default(), cause: cause.unwrap_or_default() }
    }
}
