//! The ingress network of the routing mesh, which is created when a service first publishes an
//! ingress port, unless a user has created it before.

use cluster_state::{Action, Object, State};
use types::network::{INGRESS, IpamConfig, IpamOptions};
use types::service::PublishMode;
use types::{Annotations, Entropy, NetworkId, NetworkSpec, Node, Service};

use crate::subnets::allocate_network;

/// The subnet of the tunnels, with addresses for 16,382 nodes. This link-local range is otherwise
/// unused (cloud metadata services are above it), and never appears outside the tunnels.
const TUNNELS: &str = "169.254.64.0/18";

/// Returns the addresses of the ingress network.
pub(crate) fn ipam() -> IpamOptions {
    let tunnels = IpamConfig { subnet: TUNNELS.to_owned(), ..IpamConfig::default() };
    IpamOptions { driver: None, configs: vec![tunnels] }
}

/// Whether a service publishes a port in the routing mesh.
pub(crate) fn has_ingress_ports(service: &Service) -> bool {
    let mut ports = service.spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    ports.any(|port| port.publish_mode == PublishMode::Ingress)
}

/// Creates the ingress network, unless it exists.
pub(crate) fn create_network(view: &State, entropy: &mut dyn Entropy) -> Option<Action> {
    if view.networks().iter().any(|network| network.spec.ingress) {
        return None;
    }

    let spec = NetworkSpec {
        annotations: Annotations::named(INGRESS),
        ingress: true,
        ..NetworkSpec::default()
    };

    // This fails only if a user has explicitly requested an overlapping subnet.
    let network = allocate_network(view, spec, entropy).ok()?;
    Some(Action::Create(Object::from(network)))
}

/// Whether a node supports the routing mesh and has no address in it yet.
pub(crate) fn needs_address(node: &Node, mesh: NetworkId) -> bool {
    node.carries_networks()
        && node.attachments.iter().all(|attachment| attachment.network.id != mesh)
}
