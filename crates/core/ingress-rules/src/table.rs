//! Builds the routing table for the proxy of each node.
//!
//! Every table lists the other proxies and the node's own tasks. That of an entry node also has the
//! routes, as `served` adjusts them, and the certificates. The leader rebuilds each table
//! after each change for which [`is_affected_by`] holds. See `design/ingress.md`.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::{Change, Diff, State};
use ingress_entry::eligibility::is_entry;
use ingress_routes::server_url::ClusterPorts;
use ingress_routes::{
    AuthService, Backend, Entry, KeyedChain, Owner, Peer, RouteOptions, Table, Target, Upstream,
    network,
};
use orchestrator::{Absence, absence};
use overlay::lost_peers::is_given_up;
use types::ingress::Ingress;
use types::route::Route;
use types::service::{UpdateOrder, UpdateState};
use types::{NodeId, NodeState, SecretBytes, Service, ServiceId, ServiceMode, ServiceSpec, Task};

use super::served::{self, Served};
use super::{
    all_routes, auth_service, console, hosts, maintenance, reach, route_files, server_urls,
    traefik_specs,
};

/// Whether a change may alter a routing table. `routed` lists the services that had routes before
/// the change.
pub fn is_affected_by(change: &Change, routed: &[ServiceId]) -> bool {
    match change {
        Change::Ingress(_) | Change::Proxy(_) | Change::HostCertificate(_) | Change::Node(_) => {
            true
        }
        Change::Service(diff) => {
            let service = diff.latest();
            !service.spec.options.routes.is_empty()
                || routed.contains(&service.id)
                || (!routed.is_empty() && may_change_logins(diff))
        }
        // Owners, grants and the names of networks decide which login service a route finds.
        Change::Stack(_) | Change::Network(_) => !routed.is_empty(),
        // Requests wait for a stopped service only during a release.
        Change::Release(_) => !routed.is_empty(),
        // A rollback can restore a route whose secret or page is created again later.
        Change::Secret(_) | Change::Config(_) => !routed.is_empty(),
        Change::Task(diff) => diff.latest().service_id.is_some_and(|id| routed.contains(&id)),
        _ => false,
    }
}

/// Returns whether a change of a service may alter the login services of other services' routes.
fn may_change_logins(diff: &Diff<Service>) -> bool {
    let (Some(old), Some(new)) = (&diff.old, &diff.new) else {
        return true;
    };
    old.spec.attachments() != new.spec.attachments()
        || old.guards.bindings != new.guards.bindings
        || old.spec.annotations.labels != new.spec.annotations.labels
        || traefik_specs::labels_of(&old.spec) != traefik_specs::labels_of(&new.spec)
}

/// The services that have routes, or authenticate the requests of routes.
pub fn routed(state: &State) -> Vec<ServiceId> {
    let mut ids: Vec<_> = all_routes(state).map(|(service, _)| service.id).collect();
    ids.dedup();

    for served in served::all(state) {
        ids.extend(auth_services(state, &served).map(|login| login.service.id));
    }
    ids
}

/// Whether a task is to get requests, whatever the others do. On a node that is down, only one that
/// is bound to it does.
fn serves(state: &State, task: &Task) -> bool {
    task.status.is_healthy()
        && task.is_runnable()
        && matches!(absence(state, task), None | Some(Absence::Bound))
}

/// The tasks of a service that are to get requests, each with its node.
pub fn serving(state: &State, service: ServiceId) -> impl Iterator<Item = (&Task, NodeId)> {
    endpoints(state, service).filter_map(move |task| {
        let node = task.node_id.filter(|node| state.proxies().contains(*node))?;
        Some((task, node))
    })
}

/// The tasks of a service that are to get requests if their nodes have a proxy.
fn endpoints(state: &State, service: ServiceId) -> impl Iterator<Item = &Task> {
    // A task that is lost is about to be stopped, perhaps because its data has moved on.
    let last_endpoints: BTreeSet<_> = (state.last_endpoints(service).into_iter())
        .filter(|task| absence(state, task) != Some(Absence::Lost))
        .map(|task| task.id)
        .collect();

    let tasks = state.tasks().of_service(service).map(|task| &**task);
    tasks.filter(move |task| serves(state, task) || last_endpoints.contains(&task.id))
}

fn peers(state: &State, ingress: &Ingress) -> BTreeMap<String, Peer> {
    let peers = state.proxies().iter().filter_map(|proxy| {
        let node = state.nodes().get(proxy.id)?;
        Some((node.id.to_string(), reach::peer(ingress, node, proxy)?))
    });
    peers.collect()
}

fn upstream(route: &Route) -> Upstream {
    Upstream { port: route.port, h2c: route.h2c, tls: route.tls }
}

/// A service that a route asks for forward authentication.
struct LoginTarget<'a> {
    /// The host in the route's URL.
    host: String,
    port: u16,
    service: &'a Service,
}

fn auth_services<'a>(
    state: &'a State,
    served: &Served<'_>,
) -> impl Iterator<Item = LoginTarget<'a>> {
    auth_service::settings(&served.route).into_iter().filter_map(|login| {
        let service = state.services().by_name(served.logins.get(&login.host)?).next()?;
        Some(LoginTarget { host: login.host, port: login.port, service })
    })
}

/// Returns how a task is reached, if the route does not say so. A task that an update is about to
/// replace keeps the port and protocol that it had. Any other task follows a changed route.
fn former_upstream(service: &Service, route: &Route, task: &Task) -> Option<Upstream> {
    let is_same_route = |old: &&Route| {
        old.host == route.host
            && old.path == route.path
            && old.rule == route.rule
            && old.scheme.overlaps(route.scheme)
    };
    let differing_upstream = |spec: &ServiceSpec| {
        let old = spec.options.routes.values().find(is_same_route)?;
        (old.has_tasks() && upstream(old) != upstream(route)).then(|| upstream(old))
    };

    // `spec_of` compares whole specs, which is slow and rarely needed.
    let mut earlier_specs = std::iter::once(&task.service_spec).chain(&service.previous_spec);
    if earlier_specs.all(|spec| differing_upstream(spec).is_none()) {
        return None;
    }
    differing_upstream(served::spec_of(service, task))
}

fn is_updating(service: &Service) -> bool {
    let state = service.update_status.as_ref().map(|status| status.state);
    matches!(state, Some(UpdateState::Updating | UpdateState::RollbackStarted))
}

/// Returns whether no task is to be expected. A release may stop a service for only a moment.
fn is_stopped(state: &State, service: &Service) -> bool {
    let ServiceSpec { mode, options, .. } = &*service.spec;
    let has_no_replicas =
        *mode == ServiceMode::Replicated { replicas: 0 } && options.autoscale.is_none();
    if options.stopped.is_none() && !has_no_replicas {
        return false;
    }

    let stack = maintenance::stack_of(service);
    !state.releases().iter().any(|release| release.is_active() && Some(release.stack()) == stack)
}

fn error_page(state: &State, served: &Served<'_>) -> Option<route_files::Page> {
    route_files::page(state, &served.middleware_owner.spec, &served.route).ok()?
}

/// Returns whether a route is in maintenance, and shares its requests with one that is not.
fn yields_its_share(state: &State, served: &Served<'_>, all_served: &[Served<'_>]) -> bool {
    let is_open = |served: &Served<'_>| maintenance::of_service(state, served.service).is_none();
    !is_open(served)
        && all_served.iter().any(|other| is_open(other) && other.route.collides_with(&served.route))
}

/// Returns whether a route that yields its share still serves the clients that maintenance allows.
fn is_reserved(state: &State, served: &Served<'_>, all_served: &[Served<'_>]) -> bool {
    let notice = maintenance::of_service(state, served.service);
    let mut sharers = all_served.iter().filter(|other| other.route.collides_with(&served.route));

    // A proxy sorts routes by scheme, which could put this one between the open ones.
    notice.is_some_and(|notice| !notice.allowed.is_empty())
        && sharers.all(|other| other.route.scheme == served.route.scheme)
}

/// Whether an idle stream would only delay the start of a task's successor.
fn ends_idle_streams(spec: &ServiceSpec) -> bool {
    let order = spec.update.as_ref().map(|update| update.order);
    let mut routes = spec.options.routes.values();
    order.unwrap_or_default() == UpdateOrder::StopFirst && routes.all(|route| route.drain.is_none())
}

fn target(state: &State, served: &Served<'_>) -> Target {
    let Served { service, route, .. } = served;
    let tasks = serving(state, service.id).filter(|(task, _)| served.leads_to(task));
    let backend = |(task, node): (&Task, NodeId)| Backend {
        task: task.id.to_string(),
        node: node.to_string(),
        upstream: former_upstream(service, route, task),
    };

    match &route.redirect {
        Some(host) => Target::Redirect(host.clone()),
        None => Target::Tasks {
            port: route.port,
            h2c: route.h2c,
            backends: tasks.map(backend).collect(),
        },
    }
}

fn certificate<'a>(state: &'a State, host: &str, secret: Option<&str>) -> Option<&'a SecretBytes> {
    match secret {
        Some(name) => Some(&state.secrets().by_name(name).next()?.spec.data),
        None => Some(&state.host_certificates().by_name(host).next()?.issued.as_ref()?.pem),
    }
}

/// Returns the route of the web console, if it is published. The route is sticky, so that a browser
/// stays with one manager: another manager may not have applied the login yet.
fn console_route(state: &State) -> Option<ingress_routes::Route> {
    let backend = |node: NodeId| Backend {
        task: ingress_routes::console::task(&node.to_string()),
        node: node.to_string(),
        upstream: None,
    };

    Some(ingress_routes::Route {
        host: console::published(state)?.host.clone(),
        path: String::new(),
        strip: false,
        target: Target::Tasks {
            port: ingress_routes::console::PORT,
            h2c: false,
            backends: console::servers(state).map(backend).collect(),
        },
        owner: Owner { name: console::NAME.to_owned(), is_sticky: true, ..Owner::default() },
        options: RouteOptions::default(),
    })
}

fn entry_route(state: &State, served: &Served<'_>) -> ingress_routes::Route {
    let Served { service, route, .. } = served;
    let backend = |(task, node): (&Task, NodeId)| Backend {
        task: task.id.to_string(),
        node: node.to_string(),
        upstream: None,
    };
    let asked = auth_services(state, served).map(|LoginTarget { host, service, .. }| {
        let backends = serving(state, service.id).map(backend).collect();
        let id = service.id.to_string();
        (auth_service::name_for_proxy(&host), AuthService { id, backends })
    });

    let mut options = RouteOptions { auth_services: asked.collect(), ..RouteOptions::of(route) };
    options.middlewares = maintenance::keys(state, service);
    options.middlewares.extend(route_files::keys_for_proxy(state, served.middleware_owner, route));
    auth_service::rename_for_proxy(&mut options.middlewares, &served.logins);

    let stack = control_base::stacks::owning_stack(state, Some(service.id), &service.spec);

    ingress_routes::Route {
        host: route.host.clone(),
        path: route.path.clone(),
        strip: route.strip,
        target: target(state, served),
        owner: Owner {
            id: service.id.to_string(),
            name: service.spec.annotations.name.clone(),
            is_admins: stack.is_none(),
            stack: stack.map(|stack| stack.annotations.name.clone()),
            weight: route.weight,
            is_sticky: route.sticky,
            has_long_polls: route.long_poll,
            may_sleep: (service.spec.options.autoscale).is_some_and(|policy| policy.min == 0),
            is_updating: is_updating(service),
            has_error_limit: service.spec.options.error_margin > 0,
            is_stopped: is_stopped(state, service),
            error_page: error_page(state, served).map(|page| page.config.to_string()),
        },
        options,
    }
}

fn entry(state: &State, ingress: &Ingress, all_served: &[Served<'_>]) -> Entry {
    // A proxy expects the routes with the same maintenance to be neighbors.
    let mut sorted: Vec<_> = all_served.iter().collect();
    sorted.sort_by_cached_key(|served| maintenance::keys(state, served.service));

    let mut routes = Vec::new();
    let mut reserved_routes = Vec::new();
    for served in sorted {
        if !yields_its_share(state, served, all_served) {
            routes.push(entry_route(state, served));
        } else if is_reserved(state, served, all_served) {
            reserved_routes.push(entry_route(state, served));
        }
    }
    routes.extend(console_route(state));

    let certificates = hosts(state).into_iter().filter_map(|(host, secret)| {
        let pem = text::decode_lossy(certificate(state, host, secret)?.expose());
        Some((host.to_owned(), KeyedChain(pem.into_owned())))
    });

    let pages = all_served.iter().filter_map(|served| error_page(state, served));
    let has_urls = all_served.iter().any(|served| served.route.url().is_some());
    let trusted = ingress.settings.trusted_proxies.iter();
    Entry {
        http_port: ingress.settings.http_port,
        https_port: ingress.settings.https_port,
        trusted_proxies: trusted.filter_map(|text| network::parse(text)).collect(),
        thumbprint: ingress.thumbprint.clone(),
        routes,
        reserved_routes,
        certificates: certificates.collect(),
        has_access_log: ingress.settings.has_access_log,
        has_proxy_protocol: ingress.settings.has_proxy_protocol,
        error_pages: pages.map(|page| (page.config.to_string(), page.html)).collect(),
        cluster_ports: if has_urls {
            server_urls::cluster_ports(state)
        } else {
            ClusterPorts::default()
        },
        lost_tasks: lost_tasks(state, all_served),
    }
}

fn lost_tasks(state: &State, all_served: &[Served<'_>]) -> BTreeSet<String> {
    let routed: BTreeSet<_> = all_served.iter().map(|served| served.service.id).collect();
    let down = state.nodes().iter().filter(|node| node.status.state == NodeState::Down);
    down.flat_map(|node| state.tasks().on_node(node.id))
        .filter(|task| task.service_id.is_some_and(|service| routed.contains(&service)))
        .filter(|task| task.is_active() && is_given_up(state, task))
        .map(|task| task.id.to_string())
        .collect()
}

/// Lets other proxies reach the tasks of a service on one node, on the ports that `ports` returns.
fn add_local_tasks(
    table: &mut Table,
    state: &State,
    node: NodeId,
    service: &Service,
    ports: impl Fn(&Task) -> [Option<u16>; 2],
) {
    let ends_idle_streams = ends_idle_streams(&service.spec);
    for (task, _) in serving(state, service.id).filter(|(_, task_node)| *task_node == node) {
        let local = table.tasks.entry(task.id.to_string()).or_default();
        local.ports.extend(ports(task).into_iter().flatten());
        local.ends_idle_streams = ends_idle_streams;
        if let Some(container) = &task.status.container {
            local.container.clone_from(&container.container_id);
            local.pid = container.pid;
        }
    }
}

/// Returns a node's routing table, or `None` if the node should run no proxy. Only entry nodes,
/// which accept the connections of clients, get certificates and their private keys.
pub fn of_node(state: &State, id: NodeId) -> Option<Table> {
    let ingress = state.enabled_ingress()?;
    let node = state.nodes().get(id).filter(|node| !node.is_witness())?;

    let all_served = served::all(state);
    let mut table = Table {
        node: id.to_string(),
        peers: peers(state, ingress),
        tasks: BTreeMap::new(),
        entry: is_entry(ingress, node).then(|| entry(state, ingress, &all_served)),
    };

    for served in &all_served {
        let Served { service, route, .. } = served;
        if route.has_tasks() {
            // Both are open, because an entry proxy may get a changed table before this node.
            let former = |task: &Task| former_upstream(service, route, task);
            let ports = |task: &Task| [Some(route.port), former(task).map(|old| old.port)];
            add_local_tasks(&mut table, state, id, service, ports);
        }
        for login in auth_services(state, served) {
            add_local_tasks(&mut table, state, id, login.service, |_| [Some(login.port), None]);
        }
    }

    if ingress.console.is_some() && console::servers(state).any(|server| server == id) {
        let local = table.tasks.entry(ingress_routes::console::task(&table.node));
        local.or_default().ports.insert(ingress_routes::console::PORT);
    }
    Some(table)
}

#[cfg(test)]
mod tests {
    use types::{
        Availability, Cluster, ClusterId, Node, NodeId, NodeSpec, NodeState, Service, ServiceId,
        ServiceMode, ServiceSpec, Task, TaskId, TaskState, Timestamp,
    };

    #[test]
    fn an_unhealthy_task_gets_requests_only_while_it_is_wanted_and_none_is_healthy() {
        let endpoints = |other_state, desired_state| {
            let node = Node::new(NodeId::MIN, NodeSpec::default());
            let service = Service::new(ServiceId::MIN, ServiceSpec::default());
            let [mut unhealthy, mut other] = [TaskId::MIN, TaskId::MAX].map(|id| Task {
                service_id: Some(service.id),
                node_id: Some(node.id),
                desired_state: TaskState::Running,
                ..Task::new(id, service.spec.clone())
            });
            unhealthy.desired_state = desired_state;
            unhealthy.status.state = TaskState::Running;
            unhealthy.status.err = types::message::UNHEALTHY.into();
            other.status.state = other_state;

            let objects = [node.into(), service.into(), unhealthy.into(), other.into()];
            let state = test_state::state_with(Timestamp::ZERO, objects);
            super::endpoints(&state, ServiceId::MIN).map(|task| task.id).collect::<Vec<_>>()
        };

        assert_eq!(endpoints(TaskState::Starting, TaskState::Running), [TaskId::MIN]);
        assert_eq!(endpoints(TaskState::Running, TaskState::Running), [TaskId::MAX]);
        assert!(endpoints(TaskState::Starting, TaskState::Shutdown).is_empty());
    }

    #[test]
    fn a_task_on_a_node_that_is_down_gets_requests_only_if_no_other_node_can_run_it() {
        let serves = |mode, other_node| {
            let cluster = Cluster {
                feature_level: types::level::NEWEST,
                ..Cluster::new(ClusterId::MIN, types::ClusterSpec::default())
            };
            let mut down = Node::new(NodeId::MIN, NodeSpec::default());
            down.status.state = NodeState::Down;
            let other = Node::new(
                NodeId::MAX,
                NodeSpec { availability: other_node, ..NodeSpec::default() },
            );

            let service =
                Service::new(ServiceId::MIN, ServiceSpec { mode, ..ServiceSpec::default() });
            let mut task = Task::new(TaskId::MIN, service.spec.clone());
            task.service_id = Some(service.id);
            task.node_id = Some(down.id);
            task.status.state = TaskState::Running;

            let objects = [cluster.into(), down.into(), other.into(), service.into()];
            super::serves(&test_state::state_with(Timestamp::ZERO, objects), &task)
        };

        let replicated = ServiceMode::Replicated { replicas: 1 };
        assert!(serves(replicated, Availability::Drain));
        assert!(!serves(replicated, Availability::Active));
        assert!(!serves(ServiceMode::Global, Availability::Active));
    }
}
