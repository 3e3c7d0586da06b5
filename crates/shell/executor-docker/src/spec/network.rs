//! Ports and networks of a container.

use std::collections::HashMap;
use std::sync::Arc;

use bollard::models::{ContainerCreateBody, EndpointSettings, HostConfig, PortBinding};
use dataplane::{ADDRESS_OPTION, IPV6_ADDRESS_OPTION, NETWORK_OPTION, TASK_OPTION};
use executor::{ExecError, TaskRun};
use overlay::engine_network_name;
use types::Network;
use types::network::{NODE_NETWORKS, NetworkAttachment};
use types::network_status::SYSCTLS_OPTION;
use types::service::{PortConfig, PublishMode};

/// The ports of a task that its node publishes.
pub(crate) fn host_ports(run: &TaskRun) -> Result<Vec<PortConfig>, ExecError> {
    let allocated = run.task.endpoint.as_deref().map(|endpoint| &endpoint.ports);
    let declared = run.task.service_spec.endpoint.as_ref().map(|endpoint| &endpoint.ports);
    let ports = allocated.or(declared).into_iter().flatten();
    let host: Vec<_> = ports.filter(|p| p.publish_mode == PublishMode::Host).cloned().collect();
    match host.iter().find(|port| !is_port(port.target_port) || port.published_port > PORT_MAX) {
        Some(port) => Err(ExecError::rejected(format!(
            "the port {}:{} is out of range",
            port.published_port, port.target_port
        ))),
        None => Ok(host),
    }
}

const PORT_MAX: u32 = 65_535;

fn is_port(number: u32) -> bool {
    (1..=PORT_MAX).contains(&number)
}

/// The port as the engine names it: `80/tcp`.
pub(crate) fn port_key(port: &PortConfig) -> String {
    format!("{}/{}", port.target_port, port.protocol.name())
}

/// A container's endpoint on a cluster network.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Endpoint {
    /// The network's name in the engine.
    pub(crate) name: String,
    pub(crate) network: Arc<Network>,
    /// The settings that the engine passes to the driver.
    pub(crate) settings: EndpointSettings,
}

/// Returns the endpoints of a task on cluster networks, in the order of its spec.
///
/// # Errors
///
/// [`ExecError::Rejected`] if it has no address on one of them.
pub(crate) fn endpoints(run: &TaskRun) -> Result<Vec<Endpoint>, ExecError> {
    let of_cluster = run.task.networks.iter().filter(|a| a.network.vni().is_some());
    let service = &run.task.service_annotations().name;
    let has_hostname = !run.container()?.hostname.is_empty();
    let endpoint = |attached: &NetworkAttachment| {
        let (id, name) = (attached.network.id.to_string(), &attached.network.spec.annotations.name);
        let missing = || ExecError::rejected(format!("the task has no address on network {name}"));
        let address = attached.addresses.first().ok_or_else(missing)?;
        let task = run.id().to_string();
        let options = [(NETWORK_OPTION, &id), (TASK_OPTION, &task), (ADDRESS_OPTION, address)];
        let sysctls = sysctls(run, &attached.network).map(|value| (SYSCTLS_OPTION, value));
        let ipv6 = attached.network.dual_stack().zip(types::network::ipv4_without_prefix(address));
        let ipv6 = ipv6.and_then(|(dual, address)| dual.cidr_of(address));
        let ipv6 = ipv6.as_ref().map(|address| (IPV6_ADDRESS_OPTION, address));
        let options = options.into_iter().chain(sysctls).chain(ipv6);
        let options = options.map(|(key, value)| (key.to_owned(), value.clone()));
        Ok(Endpoint {
            name: engine_network_name(&attached.network, service, has_hostname),
            network: attached.network.clone(),
            settings: EndpointSettings {
                driver_opts: Some(options.collect()),
                ..EndpointSettings::default()
            },
        })
    };
    of_cluster.map(endpoint).collect()
}

/// Returns the sysctls of a task's interface on a network.
fn sysctls<'a>(run: &'a TaskRun, network: &Network) -> Option<&'a String> {
    let names = [network.id.to_string(), network.spec.annotations.name.clone()];
    let mut wanted = run.task.service_spec.attachments().iter();
    let wanted = wanted.find(|w| names.iter().any(|name| name.eq_ignore_ascii_case(&w.target)))?;
    wanted.driver_attachment_opts.get(SYSCTLS_OPTION)
}

/// Adds the [search domains](crate::dns_search) that a task needs, given the node's
/// `resolv.conf`.
pub(crate) fn add_search_domains(body: &mut ContainerCreateBody, run: &TaskRun, of_node: &str) {
    let Some(host) = &mut body.host_config else {
        return;
    };
    let networks = run.task.networks.iter().map(|attached| &attached.network);
    let networks = networks.filter(|network| network.vni().is_some());
    let names: Vec<_> = networks.map(|n| n.spec.annotations.name.as_str()).collect();
    let own = host.dns_search.as_deref().unwrap_or_default();
    let options = host.dns_options.as_deref().unwrap_or_default();
    if let Some(domains) = crate::dns_search::domains(&names, own, options, of_node) {
        host.dns_search = Some(domains);
    }
}

/// Puts the DNS server of a container's first network before its own servers.
pub(super) fn add_cluster_dns(host: &mut HostConfig, endpoints: &[Endpoint]) {
    let subnet = endpoints.first().and_then(|endpoint| endpoint.network.subnet());
    if let Some(subnet) = subnet {
        let servers = host.dns.get_or_insert_default();
        servers.insert(0, subnet.gateway.clone());
    }
}

/// Adds the published ports and the network.
pub(super) fn add(
    host: &mut HostConfig,
    run: &TaskRun,
    ports: &[PortConfig],
) -> Result<(), ExecError> {
    let mut bindings: HashMap<String, Option<Vec<PortBinding>>> = HashMap::new();
    for port in ports {
        // An empty string lets the engine choose the port.
        let number = Some(port.published_port).filter(|number| *number != 0);
        let binding = PortBinding {
            host_ip: None,
            host_port: Some(number.map(|n| n.to_string()).unwrap_or_default()),
        };
        let list = bindings.entry(port_key(port)).or_default();
        list.get_or_insert_default().push(binding);
    }
    host.port_bindings = (!bindings.is_empty()).then_some(bindings);
    host.network_mode = network_mode(run)?;
    Ok(())
}

/// Returns the network to create the container on: its first cluster network, or else the
/// predefined network that the task requests, if any.
fn network_mode(run: &TaskRun) -> Result<Option<String>, ExecError> {
    if let Some(first) = endpoints(run)?.into_iter().next() {
        return Ok(Some(first.name));
    }
    let allocated = run.task.networks.iter().map(|n| n.network.spec.annotations.name.as_str());
    let declared = run.task.spec().networks.iter().map(|n| n.target.as_str());
    let mut names: Vec<_> = allocated.collect();
    if names.is_empty() {
        names = declared.collect();
    }
    match names.as_slice() {
        [] => Ok(None),
        [name] if NODE_NETWORKS.contains(name) => Ok(Some((*name).to_owned())),
        [name, ..] => Err(ExecError::rejected(format!(
            "the network {name:?} cannot be attached on this node: it has host, bridge and none"
        ))),
    }
}
