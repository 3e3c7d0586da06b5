//! Builds the routing table for the proxy of each node.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use cluster_state::{Change, State};
use ingress_routes::{Backend, Entry, KeyedChain, Owner, Peer, Table, Target};
use types::ingress::Ingress;
use types::route::Route;
use types::{Node, NodeId, SecretBytes, ServiceId, Task, TaskState};

use super::{all_routes, console, hosts, network};

/// Whether a change may alter a routing table. `routed` lists the services that had routes before
/// the change.
pub fn is_affected_by(change: &Change, routed: &[ServiceId]) -> bool {
    match change {
        Change::Ingress(_) | Change::Proxy(_) | Change::HostCertificate(_) | Change::Node(_) => {
            true
        }
        Change::Service(diff) => {
            let service = diff.latest();
            !service.spec.options.routes.is_empty() || routed.contains(&service.id)
        }
        Change::Task(diff) => diff
            .latest()
            .service_id
            .is_some_and(|id| routed.contains(&id)),
        _ => false,
    }
}

/// The services that have routes.
pub fn routed(state: &State) -> Vec<ServiceId> {
    let mut all: Vec<_> = all_routes(state).map(|(service, _)| service.id).collect();
    all.dedup();
    all
}

pub(super) fn is_entry(ingress: &Ingress, node: &Node) -> bool {
    constraint::check_all(&ingress.settings.constraints, node)
}

/// The tasks of a service that are to get requests, each with its node.
pub(super) fn serving(state: &State, service: ServiceId) -> impl Iterator<Item = (&Task, NodeId)> {
    state.tasks().of_service(service).filter_map(|task| {
        let node = task
            .node_id
            .filter(|node| state.proxies().contains(*node))?;
        let serves = task.status.state == TaskState::Running && task.is_runnable();
        serves.then_some((&**task, node))
    })
}

fn peers(state: &State, ingress: &Ingress) -> BTreeMap<String, Peer> {
    let peers = state.proxies().iter().filter_map(|proxy| {
        let node = state.nodes().get(proxy.id)?;
        let given = Some(proxy.address.ip()).filter(|ip| !ip.is_unspecified());
        let peer = Peer {
            address: SocketAddr::new(given.or_else(|| node.status.ip())?, proxy.address.port()),
            fingerprint: proxy.fingerprint.clone(),
            is_entry: is_entry(ingress, node),
        };
        Some((node.id.to_string(), peer))
    });
    peers.collect()
}

fn target(state: &State, service: ServiceId, route: &Route) -> Target {
    let backend = |(task, node): (&Task, NodeId)| Backend {
        task: task.id.to_string(),
        node: node.to_string(),
    };
    match &route.redirect {
        Some(host) => Target::Redirect(host.clone()),
        None => Target::Tasks {
            port: route.port,
            h2c: route.h2c,
            backends: serving(state, service).map(backend).collect(),
        },
    }
}

fn certificate<'a>(state: &'a State, host: &str, secret: Option<&str>) -> Option<&'a SecretBytes> {
    match secret {
        Some(name) => Some(&state.secrets().by_name(name).next()?.spec.data),
        None => Some(
            &state
                .host_certificates()
                .by_name(host)
                .next()?
                .issued
                .as_ref()?
                .pem,
        ),
    }
}

/// Returns the route of the web console, if it is published. The route is sticky, so that a browser
/// stays with one manager: another manager may not have applied the login yet.
fn console_route(state: &State) -> Option<ingress_routes::Route> {
    let backend = |node: NodeId| Backend {
        task: ingress_routes::console::task(&node.to_string()),
        node: node.to_string(),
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
        owner: Owner {
            name: console::NAME.to_owned(),
            is_sticky: true,
            ..Owner::default()
        },
    })
}

fn entry(state: &State, ingress: &Ingress) -> Entry {
    let routes = all_routes(state).map(|(service, route)| ingress_routes::Route {
        host: route.host.clone(),
        path: route.path.clone(),
        strip: route.strip,
        target: target(state, service.id, route),
        owner: Owner {
            id: service.id.to_string(),
            name: service.spec.annotations.name.clone(),
            weight: route.weight,
            is_sticky: route.sticky,
            may_sleep: (service.spec.options.autoscale).is_some_and(|policy| policy.min == 0),
        },
    });
    let certificates = hosts(state).into_iter().filter_map(|(host, secret)| {
        let pem = String::from_utf8_lossy(certificate(state, host, secret)?.expose());
        Some((host.to_owned(), KeyedChain(pem.into_owned())))
    });
    let trusted = ingress.settings.trusted_proxies.iter();
    Entry {
        http_port: ingress.settings.http_port,
        https_port: ingress.settings.https_port,
        trusted_proxies: trusted.filter_map(|text| network(text)).collect(),
        thumbprint: ingress.thumbprint.clone(),
        routes: routes.chain(console_route(state)).collect(),
        certificates: certificates.collect(),
        has_access_log: ingress.settings.has_access_log,
        has_proxy_protocol: ingress.settings.has_proxy_protocol,
    }
}

/// Returns a node's routing table, or `None` if the node should run no proxy. Only entry nodes,
/// which accept the connections of clients, get certificates and their private keys.
pub fn of_node(state: &State, id: NodeId) -> Option<Table> {
    let (ingress, node) = (state.enabled_ingress()?, state.nodes().get(id)?);
    let mut table = Table {
        node: id.to_string(),
        peers: peers(state, ingress),
        tasks: BTreeMap::new(),
        entry: is_entry(ingress, node).then(|| entry(state, ingress)),
    };
    for (service, route) in all_routes(state).filter(|(_, route)| route.redirect.is_none()) {
        for (task, _) in serving(state, service.id).filter(|(_, node)| *node == id) {
            let local = table.tasks.entry(task.id.to_string()).or_default();
            local.ports.insert(route.port);
            if let Some(container) = &task.status.container {
                (local.container, local.pid) = (container.container_id.clone(), container.pid);
            }
        }
    }
    if ingress.console.is_some() && console::servers(state).any(|server| server == id) {
        let local = table
            .tasks
            .entry(ingress_routes::console::task(&table.node));
        local
            .or_default()
            .ports
            .insert(ingress_routes::console::PORT);
    }
    Some(table)
}
