//! Decides which ports in mode host an engine opens only on localhost.
//!
//! The engine binds such a port when it creates a container. So the decision travels with the
//! task's assignment, and another decision needs a new task. See "Where a port is open" in
//! `design/networks.md`.

use std::iter;

use cluster_state::State;
use types::service::{PortConfig, PublishMode};
use types::{Capability, ServiceSpec, Task};

use crate::reach::{PortDefaults, effective_ports, localhost_name};

/// Returns the ports in mode host that a spec opens only on localhost, on every node.
pub fn confined(spec: &ServiceSpec) -> Vec<&PortConfig> {
    let mut ports: Vec<_> = asked_by(spec).collect();
    if !ports.is_empty() {
        let defaults = PortDefaults::of(spec);
        ports.retain(|port| defaults.confinement(port).is_some());
    }
    ports
}

/// Returns the ports of a task as its node must get them, unless it has none in mode host. A node
/// that would ignore the address of localhost does not get the port.
pub fn assigned(view: &State, task: &Task) -> Option<Vec<PortConfig>> {
    let endpoint = task.endpoint.as_ref()?;
    asked_by(&task.service_spec).next()?;

    let mut ports = effective_ports(&task.service_spec, endpoint);
    for (port, asked) in iter::zip(&mut ports, &endpoint.spec.ports) {
        if asked.publish_mode == PublishMode::Host && is_firewalled(view, task, asked) {
            port.name = localhost_name(asked);
        }
    }

    let node = task.node_id.and_then(|id| view.nodes().get(id));
    if !node.is_some_and(|node| node.has(Capability::HostPortsOnLocalhost)) {
        ports.retain(|port| port.publish_mode != PublishMode::Host || !port.is_on_localhost());
    }
    Some(ports)
}

/// Returns whether a running task has bound a port otherwise than its node's firewall now demands.
/// The ports that are [`confined`] are left to the update that changes them.
pub fn contradicts_firewall(view: &State, task: &Task) -> bool {
    let spec = &task.service_spec;
    task.status.ports.iter().any(|bound| {
        let with_number = |number: u32| {
            asked_by(spec).find(|asked| {
                (asked.protocol, asked.target_port, asked.published_port)
                    == (bound.protocol, bound.target_port, number)
            })
        };

        // The engine has chosen the number of a port that has none.
        with_number(bound.published_port).or_else(|| with_number(0)).is_some_and(|asked| {
            PortDefaults::of(spec).confinement(asked).is_none()
                && bound.is_on_localhost() != is_firewalled(view, task, asked)
        })
    })
}

fn asked_by(spec: &ServiceSpec) -> impl Iterator<Item = &PortConfig> {
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    ports.filter(|port| port.publish_mode == PublishMode::Host)
}

/// Whether the firewall of a task's node keeps one of its ports on localhost. A port gets an
/// address without a new task, so the service's current spec decides for as long as it has the
/// port.
fn is_firewalled(view: &State, task: &Task, asked: &PortConfig) -> bool {
    let node = task.node_id.and_then(|id| view.nodes().get(id));
    let Some(admitted) = node.and_then(|node| node.conditions().admitted_ports()) else {
        return false;
    };

    let current = task.service_id.and_then(|id| view.services().get(id)).map(|it| &it.spec);
    let spec = current.filter(|spec| asked_by(spec).any(|port| port == asked));
    PortDefaults::of(spec.unwrap_or(&task.service_spec)).lacks_address(asked)
        && !admitted.contains(asked.protocol, asked.published_port)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use test_state::World;
    use test_state::specs::{EditSpec, service};
    use types::port_set::WITHOUT_ADDRESS_LABEL;
    use types::service::{Endpoint, EndpointSpec};
    use types::{EngineLabel, TaskId};

    use super::*;

    fn spec(image: &str, without_address: &str) -> ServiceSpec {
        let port = |number| PortConfig {
            target_port: number,
            published_port: number,
            publish_mode: PublishMode::Host,
            ..PortConfig::default()
        };
        let asked = EndpointSpec { ports: vec![port(1), port(2)], ..EndpointSpec::default() };
        let spec = service("db").with_image(image).with(|spec| spec.endpoint = Some(asked));
        spec.with_label(WITHOUT_ADDRESS_LABEL, without_address)
    }

    fn running(spec: ServiceSpec, is_capable: bool) -> (World, TaskId) {
        let mut world = World::with_nodes(1);
        if is_capable {
            world.edit_node(1, |node| {
                let engine = &mut Arc::make_mut(node.description.as_mut().unwrap()).engine;
                engine.plugins.push(Capability::HostPortsOnLocalhost);
            });
        }

        let asked = spec.endpoint.clone().unwrap();
        let endpoint =
            Endpoint { ports: asked.ports.clone(), spec: asked, virtual_ips: Vec::new() };
        world.deploy(spec);
        let task = world.start_task("db", 1, 1);
        world.edit_task(task, |task| task.endpoint = Some(Arc::new(endpoint)));
        (world, task)
    }

    fn admit(world: &mut World, ports: &str) {
        world.edit_node(1, |node| {
            let engine = &mut Arc::make_mut(node.description.as_mut().unwrap()).engine;
            EngineLabel::AdmittedPorts.set(&mut engine.labels, ports);
        });
    }

    /// Binds the ports as the node would, and returns for each whether it is on localhost.
    fn bind(world: &mut World, task: TaskId) -> Vec<bool> {
        let ports = assigned(&world.state, &world.task(task)).unwrap();
        world.edit_task(task, |task| task.status.ports.clone_from(&ports));
        assert!(!contradicts_firewall(&world.state, &world.task(task)));
        ports.iter().map(PortConfig::is_on_localhost).collect()
    }

    #[test]
    fn the_port_of_a_database_is_on_localhost_or_closed_unless_it_has_an_address() {
        for (image, is_capable, expected) in [
            ("postgres", true, &[true, false][..]),
            ("nginx", true, &[false, false]),
            ("postgres", false, &[false]),
        ] {
            let (mut world, task) = running(spec(image, "1/tcp"), is_capable);
            assert_eq!(bind(&mut world, task), expected);
        }
    }

    #[test]
    fn a_port_follows_the_firewall_of_its_node_and_the_address_in_the_current_spec() {
        let (mut world, task) = running(spec("nginx", "1-2/tcp"), true);
        let is_outdated = |world: &World| contradicts_firewall(&world.state, &world.task(task));
        assert_eq!(bind(&mut world, task), [false, false]);

        admit(&mut world, "1-9/tcp");
        assert!(!is_outdated(&world));
        admit(&mut world, "2/tcp");
        assert!(is_outdated(&world));
        assert_eq!(bind(&mut world, task), [true, false]);

        world.deploy(spec("nginx", "2/tcp"));
        assert!(is_outdated(&world));
        assert_eq!(bind(&mut world, task), [false, false]);
    }
}
