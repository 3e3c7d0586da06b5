//! Says where the ports of a compose project are open, and how to open them further.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use cluster_state::State;
use overlay::reach::{OpenNodes, Reach, ServiceReach, has_defaults, node_names};
use types::service::{PortConfig, PublishMode};
use types::{NodeId, Service};

/// The maximum number of ports of one service that get a note.
const PORTS_MAX: usize = 100;

/// Returns a phrase for each port that follows the defaults, by keys such as `8080/tcp`.
pub(crate) fn of(state: &State, service: &Service) -> BTreeMap<String, String> {
    let Some(endpoint) = &service.endpoint else {
        return BTreeMap::new();
    };
    if !has_defaults(&service.spec) {
        return BTreeMap::new();
    }

    let reach = ServiceReach::new(state, Some(service.id), &service.spec);
    let in_mesh = state.nodes().iter().filter(|node| node.carries_networks() && !node.is_witness());
    let all_nodes: BTreeSet<_> = in_mesh.map(|node| node.id).collect();

    let mut notes = BTreeMap::new();
    for (asked, port) in iter::zip(&endpoint.spec.ports, &endpoint.ports).take(PORTS_MAX) {
        let note = match reach.of(asked, port.published_port) {
            Reach::AsPublished => continue,
            Reach::Localhost(why) => {
                format!("only on localhost, because {why}; to open it, {}", address_advice(port))
            }
            Reach::Nodes(nodes) => describe_nodes(state, &all_nodes, &nodes, asked, port),
        };
        if !note.is_empty() {
            notes.insert(format!("{}/{}", port.published_port, port.protocol.name()), note);
        }
    }
    notes
}

/// The text is empty for a port that is open on the only node.
fn describe_nodes(
    state: &State,
    all_nodes: &BTreeSet<NodeId>,
    nodes: &OpenNodes,
    asked: &PortConfig,
    port: &PortConfig,
) -> String {
    let open = all_nodes & &nodes.open;
    let firewalled = all_nodes & &nodes.firewalled;
    if open == *all_nodes {
        return if all_nodes.len() > 1 { "on all nodes".to_owned() } else { String::new() };
    }

    let mut parts = Vec::new();
    if !open.is_empty() && asked.publish_mode == PublishMode::Ingress {
        parts.push(format!("on {}", node_names(state, &open)));
    }
    for address in nodes.elsewhere.iter().filter(|address| !address.is_loopback()) {
        parts.push(format!("at {address}"));
    }
    if !firewalled.is_empty() {
        parts.push(format!(
            "closed by the firewall of {}; to open it, allow it there or {}",
            node_names(state, &firewalled),
            address_advice(port)
        ));
    }
    if open.len() + firewalled.len() < all_nodes.len() && !asked.is_scoped() {
        parts.push("`mode: ingress` adds the other nodes".to_owned());
    }
    parts.join("; ")
}

fn address_advice(port: &PortConfig) -> String {
    if port.publish_mode == PublishMode::Host {
        return "give it `host_ip: 0.0.0.0`".to_owned();
    }

    let protocol = format!("/{}", port.protocol.name());
    let suffix = protocol.trim_end_matches("/tcp");
    format!("write \"0.0.0.0:{}:{}{suffix}\"", port.published_port, port.target_port)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use test_state::World;
    use test_state::specs::{EditSpec, service};
    use types::port_set::{WITHOUT_ADDRESS_LABEL, WITHOUT_MODE_LABEL};
    use types::service::{Endpoint, EndpointSpec};
    use types::{Capability, EngineLabel, ServiceSpec};

    use super::*;

    /// Returns the note for `8080:80` in a cluster whose third node admits only SSH.
    fn note(nodes: u128, spec: ServiceSpec) -> Option<String> {
        let mut world = World::with_nodes(nodes);
        for number in 1..=nodes {
            world.edit_node(number, |node| {
                let engine = &mut Arc::make_mut(node.description.as_mut().unwrap()).engine;
                engine.plugins.push(Capability::OverlayNetworks);
                if number == 3 {
                    EngineLabel::AdmittedPorts.set(&mut engine.labels, "22/tcp");
                }
            });
        }
        world.deploy(
            spec.with_label(WITHOUT_ADDRESS_LABEL, "8080/tcp")
                .with_label(WITHOUT_MODE_LABEL, "8080/tcp"),
        );

        let ports =
            vec![PortConfig { target_port: 80, published_port: 8080, ..PortConfig::default() }];
        let asked = EndpointSpec { ports: ports.clone(), ..EndpointSpec::default() };
        let mut service = Service::clone(&world.service("web"));
        service.endpoint = Some(Arc::new(Endpoint { spec: asked, ports, virtual_ips: Vec::new() }));
        of(&world.state, &service).remove("8080/tcp")
    }

    #[test]
    fn a_note_names_the_nodes_and_how_to_open_the_port_further() {
        let web = || service("web");

        assert_eq!(note(1, web()), None);
        assert_eq!(note(2, web()).unwrap(), "on all nodes");
        assert_eq!(
            note(3, web().with_constraint("node.hostname==n2")).unwrap(),
            "on n2; `mode: ingress` adds the other nodes"
        );
        assert_eq!(
            note(3, web()).unwrap(),
            "on n1, n2; closed by the firewall of n3; to open it, allow it there or write \
             \"0.0.0.0:8080:80\""
        );
        assert_eq!(
            note(1, web().with_image("redis")).unwrap(),
            "only on localhost, because it belongs to a database; to open it, write \
             \"0.0.0.0:8080:80\""
        );
    }
}
