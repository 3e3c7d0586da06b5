//! Tells a node which ports in mode host its engine opens only on localhost.

use std::sync::Arc;

use cluster_state::State;
use overlay::reach::{confined_host_ports, effective_ports};
use types::service::PublishMode;
use types::{Capability, Task};

/// Gives those ports the address of localhost. A node that would ignore it does not get the ports.
pub(crate) fn limit_to_localhost(view: &State, assignment: &mut Arc<Task>) {
    let Some(endpoint) = &assignment.endpoint else {
        return;
    };
    if confined_host_ports(&assignment.service_spec).is_empty() {
        return;
    }

    let mut ports = effective_ports(&assignment.service_spec, endpoint);
    let node = assignment.node_id.and_then(|id| view.nodes().get(id));
    if !node.is_some_and(|node| node.has(Capability::HostPortsOnLocalhost)) {
        ports.retain(|port| port.publish_mode != PublishMode::Host || !port.is_on_localhost());
    }

    if let Some(endpoint) = &mut Arc::make_mut(assignment).endpoint {
        Arc::make_mut(endpoint).ports = ports;
    }
}

#[cfg(test)]
mod tests {
    use test_state::World;
    use test_state::specs::{EditSpec, service};
    use types::port_set::WITHOUT_ADDRESS_LABEL;
    use types::service::{Endpoint, EndpointSpec, PortConfig};

    use super::*;

    /// Returns for each port that a node gets whether it is on localhost.
    fn sent(image: &str, without_address: &str, is_capable: bool) -> Vec<bool> {
        let mut world = World::with_nodes(1);
        if is_capable {
            world.edit_node(1, |node| {
                let engine = &mut Arc::make_mut(node.description.as_mut().unwrap()).engine;
                engine.plugins.push(Capability::HostPortsOnLocalhost);
            });
        }

        let port = |number| PortConfig {
            target_port: number,
            published_port: number,
            publish_mode: PublishMode::Host,
            ..PortConfig::default()
        };
        let asked = EndpointSpec { ports: vec![port(1), port(2)], ..EndpointSpec::default() };
        let spec = service("db").with_image(image).with(|spec| spec.endpoint = Some(asked.clone()));
        world.deploy(spec.with_label(WITHOUT_ADDRESS_LABEL, without_address));
        let id = world.start_task("db", 1, 1);

        let mut task = world.task(id);
        let endpoint =
            Endpoint { ports: asked.ports.clone(), spec: asked, virtual_ips: Vec::new() };
        Arc::make_mut(&mut task).endpoint = Some(Arc::new(endpoint));
        limit_to_localhost(&world.state, &mut task);
        task.endpoint.as_ref().unwrap().ports.iter().map(PortConfig::is_on_localhost).collect()
    }

    #[test]
    fn the_port_of_a_database_is_on_localhost_unless_it_has_an_address() {
        assert_eq!(sent("postgres", "1/tcp", true), [true, false]);
        assert_eq!(sent("nginx", "1/tcp", true), [false, false]);
    }

    #[test]
    fn a_node_that_would_open_it_to_everybody_does_not_get_it() {
        assert_eq!(sent("postgres", "1/tcp", false), [false]);
    }
}
