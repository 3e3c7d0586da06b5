//! Ports and networks of a container.

use std::collections::{BTreeSet, HashMap};
use std::net::Ipv4Addr;
use std::sync::Arc;

use bollard::models::{
    ContainerCreateBody, EndpointIpamConfig, EndpointSettings, HostConfig, PortBinding,
};
use dataplane::{
    ADDRESS_OPTION, ContainerPort, GATEWAY_OPTION, IPV6_ADDRESS_OPTION, NETWORK_OPTION, TASK_OPTION,
};
use executor::{ExecError, TaskRun};
use overlay::engine_network_name;
use types::Network;
use types::network::SYSCTLS_OPTION;
use types::network::{
    NODE_NETWORKS, NetworkAttachment, NetworkAttachmentConfig, ipv4_without_prefix,
};
use types::service::{PortConfig, Protocol, PublishMode};

/// The ports of a container at which connections arrive from outside its networks.
pub(crate) fn entry_ports(run: &TaskRun) -> BTreeSet<ContainerPort> {
    let spec = &run.task.service_spec;
    let published = published_ports(run).filter_map(|port| {
        let number = u16::try_from(port.target_port).ok()?;
        Some(ContainerPort { protocol: port.protocol, number })
    });
    let routed = spec
        .options
        .routes
        .values()
        .filter(|route| route.has_tasks())
        .map(|route| ContainerPort { protocol: Protocol::Tcp, number: route.port });

    published.chain(routed).filter(|port| port.protocol != Protocol::Sctp).collect()
}

/// The published ports of a task. The spec that a node receives with a task lacks them.
fn published_ports(run: &TaskRun) -> impl Iterator<Item = &PortConfig> {
    let allocated = run.task.endpoint.as_deref().map(|endpoint| &endpoint.ports);
    let declared = run.task.service_spec.endpoint.as_ref().map(|endpoint| &endpoint.ports);
    allocated.or(declared).into_iter().flatten()
}

/// The ports of a task that its node publishes.
pub(crate) fn host_ports(run: &TaskRun) -> Result<Vec<PortConfig>, ExecError> {
    let ports = published_ports(run);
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

/// Returns the endpoints of a task on cluster networks, in the order of its spec. Overlay
/// networks come first, because the first network serves DNS.
///
/// # Errors
///
/// [`ExecError::Rejected`] if it has no address on one of them.
pub(crate) fn endpoints(run: &TaskRun) -> Result<Vec<Endpoint>, ExecError> {
    let service = &run.task.service_annotations().name;
    let has_hostname = !run.container()?.hostname.is_empty();

    let mut endpoints = Vec::new();
    for attached in run.task.networks.iter().filter(|attached| attached.network.vni().is_some()) {
        let driver_opts = Some(driver_options(run, attached)?);
        endpoints.push(Endpoint {
            name: engine_network_name(&attached.network, service, has_hostname),
            network: attached.network.clone(),
            settings: EndpointSettings { driver_opts, ..EndpointSettings::default() },
        });
    }

    // The predefined network `bridge` has a local driver too, but exists in every engine.
    let local = run.task.networks.iter().filter(|attached| {
        let spec = &attached.network.spec;
        spec.is_local() && !NODE_NETWORKS.contains(&spec.annotations.name.as_str())
    });
    endpoints.extend(local.map(|attached| local_endpoint(run, attached)));
    Ok(endpoints)
}

/// Returns the endpoint on a [local network](types::local_network).
fn local_endpoint(run: &TaskRun, attached: &NetworkAttachment) -> Endpoint {
    let network = &attached.network;
    let ipv4 = attached.addresses.first().and_then(|cidr| ipv4_without_prefix(cidr));
    let ipv6 = attachment_config(run, network)
        .and_then(NetworkAttachmentConfig::static_ipv6)
        .or_else(|| network.dual_stack()?.ipv6_of(ipv4?));

    let settings = EndpointSettings {
        ipam_config: Some(EndpointIpamConfig {
            ipv4_address: ipv4.map(|address| address.to_string()),
            ipv6_address: ipv6.map(|address| address.to_string()),
            ..EndpointIpamConfig::default()
        }),
        driver_opts: sysctls(run, network)
            .map(|sysctls| [(SYSCTLS_OPTION.to_owned(), sysctls.clone())].into()),
        ..EndpointSettings::default()
    };
    // All services share one network of the engine, which allows a subnet only once.
    Endpoint { name: engine_network_name(network, "", false), network: network.clone(), settings }
}

/// Returns the options from which the network driver learns the task and its addresses.
fn driver_options(
    run: &TaskRun,
    attached: &NetworkAttachment,
) -> Result<HashMap<String, String>, ExecError> {
    let network = &attached.network;
    let Some(address) = attached.addresses.first() else {
        let name = &network.spec.annotations.name;
        return Err(ExecError::rejected(format!("the task has no address on network {name}")));
    };

    let mut options = HashMap::from([
        (NETWORK_OPTION.to_owned(), network.id.to_string()),
        (TASK_OPTION.to_owned(), run.id().to_string()),
        (ADDRESS_OPTION.to_owned(), address.clone()),
    ]);
    if let Some(sysctls) = sysctls(run, network) {
        options.insert(SYSCTLS_OPTION.to_owned(), sysctls.clone());
    }
    if let Some(dual_stack) = network.dual_stack()
        && let Some(ipv4) = ipv4_without_prefix(address)
        && let Some(ipv6) = dual_stack.cidr_of(ipv4)
    {
        options.insert(IPV6_ADDRESS_OPTION.to_owned(), ipv6);
    }
    Ok(options)
}

/// Returns the sysctls of a task's interface on a network.
fn sysctls<'a>(run: &'a TaskRun, network: &Network) -> Option<&'a String> {
    attachment_config(run, network)?.driver_attachment_opts.get(SYSCTLS_OPTION)
}

fn attachment_config<'a>(
    run: &'a TaskRun,
    network: &Network,
) -> Option<&'a NetworkAttachmentConfig> {
    let names = [network.id.to_string(), network.spec.annotations.name.clone()];
    run.task
        .service_spec
        .attachments()
        .iter()
        .find(|attachment| names.iter().any(|name| name.eq_ignore_ascii_case(&attachment.target)))
}

/// Adds the [search domains](crate::dns_search) that a task needs, given the node's
/// `resolv.conf`.
pub(crate) fn add_search_domains(body: &mut ContainerCreateBody, run: &TaskRun, resolv_conf: &str) {
    let Some(host) = &mut body.host_config else {
        return;
    };
    let names: Vec<_> = run
        .task
        .networks
        .iter()
        .map(|attached| &attached.network)
        .filter(|network| network.vni().is_some())
        .map(|network| network.spec.annotations.name.as_str())
        .collect();

    let search = host.dns_search.as_deref().unwrap_or_default();
    let options = host.dns_options.as_deref().unwrap_or_default();
    if let Some(domains) = crate::dns_search::domains(&names, search, options, resolv_conf) {
        host.dns_search = Some(domains);
    }
}

/// Puts the DNS server of a container's first network before its own servers.
pub(super) fn add_cluster_dns(host: &mut HostConfig, endpoints: &[Endpoint]) {
    let overlay = endpoints.iter().find(|endpoint| !endpoint.network.spec.is_local());
    if let Some(subnet) = overlay.and_then(|endpoint| endpoint.network.subnet()) {
        let servers = host.dns.get_or_insert_default();
        servers.insert(0, subnet.gateway.clone());
    }
}

/// Returns the gateway of a container's first network, if all its networks are internal. It leads
/// nowhere, but makes an older engine forward queries to the cluster's DNS server.
pub(crate) fn nominal_gateway(endpoints: &[Endpoint]) -> Option<Ipv4Addr> {
    let first = &endpoints.first()?.network;
    if first.spec.is_local() || endpoints.iter().any(|endpoint| !endpoint.network.spec.internal) {
        return None;
    }
    first.subnet()?.gateway.parse().ok()
}

/// Asks the network driver to name the [`nominal_gateway`] of a container, if it has one.
pub(super) fn add_nominal_gateway(endpoints: &mut [Endpoint]) {
    if let Some(gateway) = nominal_gateway(endpoints)
        && let Some(first) = endpoints.first_mut()
    {
        let options = first.settings.driver_opts.get_or_insert_default();
        options.insert(GATEWAY_OPTION.to_owned(), gateway.to_string());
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
            host_ip: port.is_on_localhost().then(|| Ipv4Addr::LOCALHOST.to_string()),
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
