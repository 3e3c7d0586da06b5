//! The network of the routing mesh, which is made when the first service asks for a port on every
//! node, and the places of nodes in it.

use store::{Action, Object, State};
use types::network::{INGRESS, IpamConfig, IpamOptions};
use types::node::PluginDescription;
use types::service::PublishMode;
use types::{Annotations, Entropy, NetworkId, NetworkSpec, Node, Service};

use crate::subnets::settle;

/// Addresses of the tunnels between nodes, 16,382 of them. Nothing else has link-local addresses of
/// this range (those of clouds' metadata services are above it), and no packet leaves with one.
const TUNNELS: &str = "169.254.64.0/18";

/// Whether a service asks for a port on every node.
pub(crate) fn publishes_everywhere(service: &Service) -> bool {
    let ports = service.spec.endpoint.iter().flat_map(|e| &e.ports);
    ports
        .into_iter()
        .any(|p| p.publish_mode == PublishMode::Ingress)
}

/// Makes the network of the mesh, unless there is one.
pub(crate) fn found(view: &State, entropy: &mut dyn Entropy) -> Option<Action> {
    if view.networks().iter().any(|network| network.spec.ingress) {
        return None;
    }
    let spec = NetworkSpec {
        annotations: Annotations::named(INGRESS),
        ingress: true,
        ipam: Some(IpamOptions {
            driver: None,
            configs: vec![IpamConfig {
                subnet: TUNNELS.to_owned(),
                ..IpamConfig::default()
            }],
        }),
        ..NetworkSpec::default()
    };
    // Nobody else is given these addresses: somebody would have to ask for them.
    let network = settle(view, spec, entropy).ok()?;
    Some(Action::Create(Object::from(network)))
}

/// Whether a node can take part and has no place yet.
pub(crate) fn lacks_place(node: &Node, mesh: NetworkId) -> bool {
    let mut plugins = node.description.iter().flat_map(|d| &d.engine.plugins);
    plugins.any(|plugin| *plugin == PluginDescription::of_networks())
        && node.attachments.iter().all(|a| a.network.id != mesh)
}
