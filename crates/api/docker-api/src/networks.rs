//! Networks: the one kind of object that both the cluster and each engine have.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::{Draft, Record, State};
use control::ControlError;
use control::filter::{any, has_labels};
use docker_json::read::{FromJson, Json};
use docker_json::show::{Fields, each, texts};
use serde_json::{Map, Value, json};
use types::naming::task_name;
use types::network::{IpamConfig, MTU_OPTION, NODE_NETWORKS, OVERLAY, ipv4_without_prefix};
use types::{Attachment, Network, NetworkId, NodeId, Service, Task, TaskState};
use wire::api;

use crate::{ApiError, Filters, Query, Result, find};

/// Whether a list is for the cluster's networks alone.
pub fn is_cluster_only(query: &Query) -> bool {
    Filters::of(query).is_ok_and(|filters| filters.get("scope") == ["swarm"])
}

/// Returns the cluster's networks that match the filters.
///
/// # Errors
/// Fails if a filter is invalid.
pub fn list(state: &State, query: &Query) -> Result<Vec<Value>> {
    select(state.networks().iter(), query, |network| is_unused(state, network))
}

/// Like [`list`], for a worker, which knows only the networks that its containers use.
///
/// # Errors
/// Fails if a filter is invalid.
pub fn list_of_worker(known: &[Arc<Network>], query: &Query) -> Result<Vec<Value>> {
    select(known.iter(), query, |_| false)
}

fn select<'a>(
    networks: impl Iterator<Item = &'a Arc<Network>>,
    query: &Query,
    is_unused: impl Fn(&Network) -> bool,
) -> Result<Vec<Value>> {
    let filters = Filters::of(query)?.only("dangling driver id label name scope type")?;
    let (names, ids) = (filters.patterns("name")?, filters.patterns("id")?);
    let labels = filters.labels("label");
    filters.parsed("type", |word| ["custom", "builtin"].contains(&word).then_some(()))?;
    let dangling = filters.booleans("dangling")?;
    let passes = |network: &&Arc<Network>| {
        filters.allows("scope", "swarm")
            && filters.allows("type", "custom")
            && filters.allows("driver", network.spec.driver_name())
            && any(&names, |name| name.is_match(network.name()))
            && any(&ids, |id| id.is_match(&network.id.to_string()))
            && has_labels(&network.spec.annotations.labels, &labels)
            && any(&dangling, |wanted| *wanted == is_unused(network))
    };
    let found = networks.filter(passes);
    Ok(found.map(|network| summary(network).done()).collect())
}

/// The networks that `docker network prune` removes.
///
/// # Errors
/// Fails if a filter is invalid.
pub fn to_prune(state: &State, query: &Query) -> Result<Vec<Arc<Network>>> {
    let filters = Filters::of(query)?.only("label label! until")?;
    // With `until`, prune no cluster networks. The engine parses that filter in many formats and in
    // its own time zone, and interpreting it differently here could remove too much.
    if !filters.get("until").is_empty() {
        return Ok(Vec::new());
    }
    let (with, without) = (filters.labels("label"), filters.labels("label!"));
    let is_prunable = |network: &&Arc<Network>| {
        let labels = &network.spec.annotations.labels;
        is_unused(state, network)
            && has_labels(labels, &with)
            && (without.is_empty() || !has_labels(labels, &without))
    };
    Ok(state.networks().iter().filter(is_prunable).cloned().collect())
}

fn is_unused(state: &State, network: &Network) -> bool {
    let holds = |task: &Arc<Task>| {
        task.is_attachment() && task.is_active() && address(task, network.id).is_some()
    };
    !network.spec.ingress
        && state.services_using_network(network.id).next().is_none()
        && !(network.spec.attachable && state.tasks().iter().any(holds))
}

/// Returns whether only stopping tasks prevent a network's removal.
pub fn is_draining(state: &State, network: &Network) -> bool {
    let mut draft = Draft::new(state, state.time());
    let removed = control::network::remove(&mut draft, &network.id.to_string(), "");
    is_unused(state, network) && matches!(removed, Err(ControlError::StillInUse(_)))
}

/// The scope that a network reference resolves to.
#[derive(Debug)]
pub enum Owner {
    /// A cluster network.
    Cluster(Arc<Network>),
    /// A network of the local engine.
    Engine,
}

/// Chooses between a cluster network and `local`, the engine's match for `wanted`. A full name or
/// ID takes precedence over an ID prefix.
///
/// # Errors
/// Fails if the network does not exist or the reference is ambiguous.
pub fn owner(state: &State, wanted: &str, local: Option<&Value>) -> Result<Owner> {
    let (ours, local) = match (find::object(state.networks(), wanted), local) {
        (found, None) => return Ok(Owner::Cluster(found?.clone())),
        (Err(_), Some(_)) => return Ok(Owner::Engine),
        (Ok(ours), Some(local)) => (ours, local),
    };
    let is_ours = ours.name() == wanted || ours.id.to_string() == wanted;
    match (is_ours, local["Name"] == wanted || local["Id"] == wanted) {
        (true, false) => Ok(Owner::Cluster(ours.clone())),
        (false, true) => Ok(Owner::Engine),
        _ => Err(ApiError::invalid(format!(
            "network {wanted} is ambiguous: the cluster and this engine have one each; use an id"
        ))),
    }
}

/// Returns `host`, `bridge` or `none` as a cluster network. Its ID is its name, because clients put
/// the ID into specs, where it must be valid on every node.
pub fn predefined(name: &str) -> Option<Value> {
    let driver = if name == "none" { "null" } else { name };
    NODE_NETWORKS
        .contains(&name)
        .then(|| json!({"Name": name, "Id": name, "Scope": "swarm", "Driver": driver}))
}

/// Returns the spec of a new cluster network, or `None` if the request is for a local network.
///
/// # Errors
/// If the body cannot be read.
pub fn to_create(body: &Value) -> Result<Option<api::NetworkSpec>> {
    let json = Json::new(body);
    let is_swarm_scoped =
        json.get::<String>("Driver")? == OVERLAY || json.get::<String>("Scope")? == "swarm";
    if !is_swarm_scoped {
        return Ok(None);
    }

    let lacks_ipv4 = json.get::<Option<bool>>("EnableIPv4")? == Some(false);
    match api::NetworkSpec::from_json(&json).map_err(ApiError::from) {
        Err(error) if lacks_ipv4 => Err(error.with_phrase(crate::phrases::IPV4_REQUIRED)),
        spec => spec.map(Some),
    }
}

/// Removes the options of Docker's own drivers that have no effect here, and returns a warning
/// about them. They are not rejected, because dockerd also ignores options that it does not know.
pub fn drop_foreign_options(spec: &mut api::NetworkSpec) -> String {
    let Some(driver) = &mut spec.driver_config else {
        return String::new();
    };
    if types::local_network::is_driver(&driver.name) {
        return String::new();
    }

    // The routing mesh has a fixed subnet, and follows the MTU of each link.
    let is_foreign = |key: &String| {
        key.starts_with("com.docker.network.") && (key != MTU_OPTION || spec.ingress)
    };
    let mut foreign: Vec<_> =
        driver.options.keys().filter(|key| is_foreign(key)).cloned().collect();
    driver.options.retain(|key, _| !is_foreign(key));
    if spec.ingress && spec.ipam.take().is_some_and(|ipam| !ipam.configs.is_empty()) {
        foreign.push("--subnet".to_owned());
    }

    if foreign.is_empty() {
        String::new()
    } else {
        format!("These options are ignored: {}", foreign.join(", "))
    }
}

/// Finds one of a worker's networks by name, ID or ID prefix.
pub fn find_on_worker<'a>(known: &'a [Arc<Network>], wanted: &str) -> Option<&'a Arc<Network>> {
    let mut by_id = known.iter().filter(|n| n.id.to_string().starts_with(wanted));
    let by_id = by_id.next().filter(|_| by_id.next().is_none());
    known.iter().find(|network| network.name() == wanted).or(by_id)
}

/// Renders a network on a worker, with the containers of the `local` networks that implement it.
pub fn of_worker(network: &Network, local: &[Value]) -> Value {
    let containers = local.iter().filter_map(|n| n["Containers"].as_object());
    let containers: Map<_, _> = containers.flat_map(Map::clone).collect();
    summary(network).with("Containers", containers).done()
}

/// Renders a network with the containers on `local_node`. `verbose` adds the tasks of all nodes.
pub fn inspect(state: &State, network: &Network, local_node: NodeId, verbose: bool) -> Value {
    let running = state.tasks().iter().filter(|task| task.status.state == TaskState::Running);
    let attached = running.filter_map(|task| Some((task, address(task, network.id)?)));

    let mut containers = Map::new();
    let mut peers = BTreeMap::new();
    let mut by_service = BTreeMap::<_, Vec<Value>>::new();
    for (task, address) in attached {
        let Some(node) = task.node_id.and_then(|id| state.nodes().get(id)) else {
            continue;
        };
        let name = task_name(task);
        let id = task.id.to_string();
        let ip = node.status.ip();
        peers.insert(node.id, json!({"Name": node.hostname(), "IP": ip}));

        let of_task = || Some(task.status.container.as_ref()?.container_id.clone());
        let container =
            Attachment::of(task).map(|attachment| attachment.container).or_else(of_task);
        if node.id == local_node
            && let Some(container) = container
        {
            let ipv6 = || network.dual_stack()?.cidr_of(ipv4_without_prefix(address)?);
            let endpoint = json!({
                "Name": name, "EndpointID": id, "MacAddress": "", "IPv4Address": address,
                "IPv6Address": ipv6().unwrap_or_default(),
            });
            containers.insert(container, endpoint);
        }

        if verbose {
            by_service.entry(task.service_id).or_default().push(json!({
                "Name": name, "EndpointID": id, "EndpointIP": ipv4_without_prefix(address),
                "Info": {"Host IP": ip},
            }));
        }
    }

    let services = by_service.into_iter().filter_map(|(id, tasks)| {
        // Like dockerd, list containers without a service under an empty name.
        let Some(id) = id else {
            return Some(("", json!({"Ports": [], "Tasks": tasks})));
        };
        let found = state.services().get(id)?;
        Some((found.name(), service(found, network, tasks)))
    });

    summary(network)
        .with("Containers", containers)
        .unless_empty("Peers", peers.into_values().collect::<Value>())
        .unless_empty("Services", services.collect::<Value>())
        .done()
}

fn address(task: &Task, network: NetworkId) -> Option<&str> {
    let attached = task.networks.iter().find(|attachment| attachment.network.id == network)?;
    // The cluster does not know an address that an engine has allocated.
    Some(attached.addresses.first().map_or("", String::as_str))
}

fn service(service: &Service, network: &Network, tasks: Vec<Value>) -> Value {
    let mut ips = service.endpoint.iter().flat_map(|e| &e.virtual_ips);
    let ip =
        ips.find(|ip| ip.network_id == network.id).and_then(|ip| ipv4_without_prefix(&ip.addr));
    let ports = service.endpoint.iter().filter(|_| network.spec.ingress).flat_map(|e| &e.ports);
    let ports = ports.map(|p| format!("Target: {}, Publish: {}", p.target_port, p.published_port));
    Fields::default()
        .maybe("VIP", ip.map(|ip| json!(ip)))
        .with("Ports", ports.collect::<Value>())
        .with("Tasks", tasks)
        .done()
}

/// Returns the options that were given with `--ipam-opt`. Like dockerd, adds the one which says
/// that addresses are allocated in ascending order.
fn ipam_options(network: &Network) -> Option<Value> {
    let mut options = network.spec.ipam.as_ref()?.driver.as_ref()?.options.clone();
    if options.is_empty() {
        return None;
    }
    options.entry("com.docker.network.ipam.serial".to_owned()).or_insert_with(|| "true".to_owned());
    Some(texts(&options))
}

fn summary(network: &Network) -> Fields {
    let subnet = |config: &IpamConfig| {
        Fields::default()
            .with("Subnet", config.subnet.as_str())
            .unless_empty("IPRange", config.range.as_str())
            .unless_empty("Gateway", config.gateway.as_str())
            .unless_empty("AuxiliaryAddresses", texts(&config.reserved))
            .done()
    };
    let subnets = network.ipam.as_ref().map(|ipam| each(&ipam.configs, subnet));
    let spec = &network.spec;

    Fields::default()
        .with("Name", network.name())
        .with("Id", network.id.to_string())
        .with("Created", network.meta.created_at.to_string())
        .with("Scope", "swarm")
        .with("Driver", spec.driver_name())
        .with("EnableIPv4", true)
        .with("EnableIPv6", spec.ipv6_enabled)
        .with(
            "IPAM",
            json!({"Driver": "default", "Options": ipam_options(network), "Config": subnets}),
        )
        .with("Internal", spec.internal)
        .with("Attachable", spec.attachable)
        .with("Ingress", spec.ingress)
        .with("ConfigFrom", json!({"Network": spec.config_from.as_deref().unwrap_or_default()}))
        .with("ConfigOnly", false)
        .with("Containers", Value::Null)
        .with("Options", network.driver_state.as_ref().map(|driver| texts(&driver.options)))
        .with("Labels", texts(&spec.annotations.labels))
}
