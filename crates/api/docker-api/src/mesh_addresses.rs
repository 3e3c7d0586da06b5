//! Shows published services on the network `ingress`, where service discovery looks for them.
//!
//! Prometheus joins each address of a task or service with its published ports. Here, only nodes
//! are on `ingress`, and they are what serves those ports. So the addresses are those of nodes.

use std::net::IpAddr;

use cluster_state::State;
use types::service::PublishMode;
use types::{Network, Node, NodeState, Service, ServiceSpec, Subnet, Task};
use wire::api;

/// Returns a task's attachment to `ingress`, with the address of its node.
pub(crate) fn attachment(state: &State, task: &Task) -> Option<api::NetworkAttachment> {
    let network = ingress_network(state, &task.service_spec)?;
    let address = state.nodes().get(task.node_id?)?.data_path_ip()?;
    Some(api::NetworkAttachment {
        network: Some(network.into()),
        addresses: vec![cidr(address)],
        ..api::NetworkAttachment::default()
    })
}

/// Returns a service's virtual IP on `ingress`. It is the address of the oldest node that is up and
/// opens the service's ports, so that it seldom changes.
pub(crate) fn virtual_ip(state: &State, service: &Service) -> Option<api::endpoint::VirtualIp> {
    let network = ingress_network(state, &service.spec)?;
    let ports = service.spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let scopes: Vec<_> = ports.filter_map(|port| port.scope()).collect();
    let opens_ports = |node: &Node| {
        node.status.state != NodeState::Down
            && !node.attachments.is_empty()
            && scopes.iter().all(|scope| constraint::check_all(&scope.constraints, node))
    };

    let nodes = state.nodes().iter().filter(|node| !node.is_witness());
    let node = nodes.min_by_key(|node| (!opens_ports(node), node.meta.created_at))?;
    let addr = cidr(node.data_path_ip()?);
    Some(api::endpoint::VirtualIp { network_id: network.id.to_string(), addr })
}

fn ingress_network<'a>(state: &'a State, spec: &ServiceSpec) -> Option<&'a Network> {
    let mut ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    if !ports.any(|port| port.publish_mode == PublishMode::Ingress) || may_mislead_traefik(spec) {
        return None;
    }
    state.networks().iter().find(|network| network.spec.ingress).map(AsRef::as_ref)
}

/// Unless a label names a network, Traefik picks any of them. It connects to the container's port,
/// which is not open at the address of a node.
fn may_mislead_traefik(spec: &ServiceSpec) -> bool {
    let labels = || spec.annotations.labels.keys().filter(|key| key.starts_with("traefik."));
    !spec.attachments().is_empty()
        && labels().next().is_some()
        && !labels().any(|key| key.ends_with(".network"))
}

fn cidr(address: IpAddr) -> String {
    format!("{address}/{}", Subnet::single(address).prefix_len())
}
