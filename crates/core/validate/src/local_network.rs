//! Validates [local networks](types::local_network), and the services on them.

use cluster_state::{Record, State};
use types::local_network::{BRIDGE, PARENT_OPTION, Prerequisite};
use types::service::PublishMode;
use types::{Network, NetworkSpec, Node, ServiceId, ServiceMode, ServiceSpec, TaskState};

use crate::problem::Check;

/// The longest name of a network interface on Linux.
const INTERFACE_BYTES_MAX: usize = 15;

/// The driver options that have a fixed set of values.
const MODES: [(&str, &[&str]); 3] = [
    ("macvlan_mode", &["bridge", "private", "vepa", "passthru"]),
    ("ipvlan_mode", &["l2", "l3", "l3s"]),
    ("ipvlan_flag", &["bridge", "private", "vepa"]),
];

/// Checks the driver options and the source of the configuration.
pub(crate) fn check_spec(check: &mut Check, spec: &NetworkSpec) {
    let options = spec.driver.clone().unwrap_or_default().options;
    let subnets = || spec.ipam.iter().flat_map(|ipam| &ipam.configs);
    let has_subnet = subnets().next().is_some();

    if let Some(config) = &spec.config_from {
        check.require(!config.is_empty(), "config_from", "name a config-only network");
        check.require(
            options.is_empty() && !has_subnet && !spec.ipv6_enabled,
            "config_from",
            format_args!("subnets, IPv6 and options come from {config}; set them there"),
        );
    }
    check.require(
        !has_subnet || subnets().any(|subnet| !subnet.is_ipv6()),
        "ipam.configs",
        "an IPv6 subnet needs an IPv4 subnet; add one",
    );
    check.require(!spec.is_encrypted(), "driver.options", "only overlay networks are encrypted");

    if let Some(parent) = options.get(PARENT_OPTION) {
        check.require(
            (1..=INTERFACE_BYTES_MAX).contains(&parent.len())
                && !parent.contains(|c: char| c.is_whitespace() || c == '/'),
            "driver.options[parent]",
            format_args!("{parent:?} is not the name of an interface, such as eth0 or eth0.10"),
        );
    }
    for (key, values) in MODES {
        check.require(
            options.get(key).is_none_or(|value| values.contains(&value.as_str())),
            format_args!("driver.options[{key}]"),
            format_args!("use one of {}", values.join(", ")),
        );
    }
}

/// Rejects routes and ports that cannot reach the tasks, and an update that leaves them no node.
pub(crate) fn check_service(
    check: &mut Check,
    view: &State,
    id: Option<ServiceId>,
    spec: &ServiceSpec,
) {
    let old = id.and_then(|id| view.services().get(id));
    for network in local_networks(view, spec) {
        check.require(
            !network.spec.bypasses_node() || !spec.options.routes.values().any(|r| r.has_tasks()),
            "task.networks",
            format_args!(
                "the ingress cannot reach tasks on network {}; remove the routes or the network",
                network.name()
            ),
        );

        // The mesh routes replies back to other nodes only from the engine's default bridges.
        let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        let is_in_mesh = ports.any(|port| port.publish_mode == PublishMode::Ingress);
        check.require(
            !is_in_mesh || network.spec.internal || network.spec.driver_name() != BRIDGE,
            "endpoint.ports",
            format_args!(
                "the routing mesh cannot reach tasks on the bridge network {}; publish with \
                 mode=host, or use a route",
                network.name()
            ),
        );

        if let Some(old) = old
            && local_networks(view, &old.spec).all(|known| known.id != network.id)
        {
            check_bound_tasks_fit(check, view, old.id, spec, network);
            check_some_node_fits(check, view, spec, network);
        }
    }
}

/// Warns of published ports that cannot reach the tasks, and of a network that no node can build.
pub(crate) fn warn(check: &mut Check, view: &State, spec: &ServiceSpec) {
    let has_ports = spec.endpoint.iter().any(|endpoint| !endpoint.ports.is_empty());
    for network in local_networks(view, spec) {
        check.require(
            !(has_ports && network.spec.bypasses_node()),
            "endpoint.ports",
            format_args!(
                "published ports do not reach tasks on network {}; connect to their own addresses",
                network.name()
            ),
        );
        check_some_node_fits(check, view, spec, network);
    }
}

/// Checks the nodes of the running tasks that cannot move: those of a global service, and those
/// with data.
fn check_bound_tasks_fit(
    check: &mut Check,
    view: &State,
    id: ServiceId,
    spec: &ServiceSpec,
    network: &Network,
) {
    let Some(prerequisite) = network.spec.prerequisite() else {
        return;
    };
    let mounts = || spec.task.container().into_iter().flat_map(|container| &container.mounts);
    let is_bound_to = |node: &Node| {
        let mut claims = mounts().flat_map(|mount| view.claims_of(&mount.source));
        spec.mode == ServiceMode::Global || claims.any(|claim| claim.node == node.id)
    };

    let unfit = view
        .tasks()
        .of_service(id)
        .filter(|task| task.is_runnable() && task.status.state == TaskState::Running)
        .filter_map(|task| view.nodes().get(task.node_id?))
        .find(|node| !has(node, prerequisite) && is_allowed(node, spec) && is_bound_to(node));
    if let Some(node) = unfit {
        check.fail(
            "task.networks",
            format_args!("node {} runs a task, but has no {prerequisite}", node.hostname()),
        );
    }
}

fn has(node: &Node, prerequisite: Prerequisite<'_>) -> bool {
    let plugin = prerequisite.plugin();
    node.description.iter().any(|description| description.engine.plugins.contains(&plugin))
}

fn is_allowed(node: &Node, spec: &ServiceSpec) -> bool {
    constraint::constraints_hold(node, &spec.task)
}

fn check_some_node_fits(check: &mut Check, view: &State, spec: &ServiceSpec, network: &Network) {
    let Some(prerequisite) = network.spec.prerequisite() else {
        return;
    };
    let some_node_fits =
        view.nodes().iter().any(|node| has(node, prerequisite) && is_allowed(node, spec));

    check.require(
        some_node_fits || view.nodes().is_empty(),
        "task.networks",
        format_args!(
            "for network {}, no node that the service may use has reported {prerequisite}; nodes \
             report changes within 20 seconds",
            network.name()
        ),
    );
}

fn local_networks<'a>(view: &'a State, spec: &'a ServiceSpec) -> impl Iterator<Item = &'a Network> {
    spec.attachments()
        .iter()
        .filter_map(|attachment| view.attached_network(&attachment.target))
        .filter(|network| network.spec.is_local())
        .map(AsRef::as_ref)
}
