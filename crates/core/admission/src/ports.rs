//! Finds the ports of a running service that a change closes without being asked to.
//!
//! That happens when the defaults begin to apply to a port, as in the first `compose up` after an
//! upgrade, or when a route gets a login. A port that is removed, gets an address or follows a new
//! constraint closes because the file says so.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use cluster_state::State;
use control_base::lookup::service_named;
use overlay::reach::{PortDefaults, Reach, ServiceReach, has_defaults};
use types::port_set::PortSet;
use types::service::{PortConfig, Protocol, PublishMode};
use types::{Node, NodeId};

use super::{Effect, ServiceChange};

const GIVE_ADDRESS: &str = "to keep it open, write 0.0.0.0: before it";

/// Returns one effect for all ports that close in the same way.
pub(super) fn closed(before: &State, after: &State, change: &ServiceChange<'_>) -> Vec<Effect> {
    let (Some(old), Some(new)) = (change.old, change.new) else {
        return Vec::new();
    };
    let Some(service) = service_named(before, change.name) else {
        return Vec::new();
    };
    let is_running = || before.tasks().of_service(service.id).any(|task| task.is_active());
    if !has_defaults(new) || !is_running() {
        return Vec::new();
    }

    let old_reach = ServiceReach::new(before, Some(service.id), old);
    let new_reach = ServiceReach::new(after, Some(service.id), new);
    let kept: BTreeSet<_> = new.endpoint.iter().flat_map(|endpoint| &endpoint.ports).collect();
    let ports = service.endpoint.iter().flat_map(|both| iter::zip(&both.spec.ports, &both.ports));

    let mut by_cause: BTreeMap<String, Vec<(Protocol, u32)>> = BTreeMap::new();
    for (asked, port) in ports {
        if !kept.contains(asked)
            || has_same_rules(old_reach.defaults(), new_reach.defaults(), asked)
        {
            continue;
        }

        let number = port.published_port;
        let was_open = open_nodes(before, asked, old_reach.of(asked, number));
        for how in describe(after, asked, &was_open, new_reach.of(asked, number)) {
            by_cause.entry(how).or_default().push((port.protocol, number));
        }
    }

    let to_effect = |(how, ports): (String, Vec<(Protocol, u32)>)| Effect::PortsClosed {
        ports: PortSet::from_iter(ports),
        how,
    };
    by_cause.into_iter().map(to_effect).collect()
}

/// Returns the ports that a rollback opens, because its spec is from before the defaults applied.
pub(super) fn opened(before: &State, after: &State, change: &ServiceChange<'_>) -> Option<Effect> {
    let (old, new) = change.old.zip(change.new)?;
    let service = service_named(before, change.name)?;
    let old_reach = ServiceReach::new(before, Some(service.id), old);
    let new_reach = ServiceReach::new(after, Some(service.id), new);
    let kept: BTreeSet<_> = new.endpoint.iter().flat_map(|endpoint| &endpoint.ports).collect();
    let ports = service.endpoint.iter().flat_map(|both| iter::zip(&both.spec.ports, &both.ports));

    let mut numbers = Vec::new();
    let mut nodes = BTreeSet::new();
    for (asked, port) in ports {
        if !kept.contains(asked)
            || has_same_rules(old_reach.defaults(), new_reach.defaults(), asked)
        {
            continue;
        }

        let number = port.published_port;
        let was_open = open_nodes(before, asked, old_reach.of(asked, number));
        let gained = &open_nodes(after, asked, new_reach.of(asked, number)) - &was_open;
        if !gained.is_empty() {
            numbers.push((port.protocol, number));
            nodes.extend(gained);
        }
    }

    (!nodes.is_empty()).then(|| Effect::PortsOpened {
        ports: PortSet::from_iter(numbers),
        nodes: overlay::reach::node_names(after, &nodes),
    })
}

fn has_same_rules(old: &PortDefaults<'_>, new: &PortDefaults<'_>, asked: &PortConfig) -> bool {
    old.lacks_address(asked) == new.lacks_address(asked)
        && old.lacks_mode(asked) == new.lacks_mode(asked)
        && old.confinement(asked).is_some() == new.confinement(asked).is_some()
}

/// Returns the nodes at which other machines reach a port.
fn open_nodes(state: &State, asked: &PortConfig, reach: Reach) -> BTreeSet<NodeId> {
    let constraints = asked.scope().unwrap_or_default().constraints;
    let is_open = |node: &Node| match &reach {
        Reach::AsPublished => constraint::check_all(&constraints, node),
        Reach::Localhost(_) => false,
        Reach::Nodes(nodes) => nodes.open.contains(&node.id),
    };
    let in_mesh = state.nodes().iter().filter(|node| node.carries_networks() && !node.is_witness());
    in_mesh.filter(|node| is_open(node)).map(|node| node.id).collect()
}

/// Says where and why a port closes, and how to keep it open.
fn describe(
    state: &State,
    asked: &PortConfig,
    was_open: &BTreeSet<NodeId>,
    reach: Reach,
) -> Vec<String> {
    let advice = match asked.publish_mode {
        PublishMode::Host => "to keep it open, give it `host_ip: 0.0.0.0`",
        PublishMode::Ingress => GIVE_ADDRESS,
    };
    let nodes = match reach {
        Reach::Localhost(why) if !was_open.is_empty() => {
            return vec![format!("except on localhost, because {why}; {advice}")];
        }
        Reach::Localhost(_) | Reach::AsPublished => return Vec::new(),
        Reach::Nodes(nodes) => nodes,
    };

    let closed = was_open - &nodes.open;
    let firewalled = &closed & &nodes.firewalled;
    let others = &closed - &nodes.firewalled;

    let mut causes = Vec::new();
    if !firewalled.is_empty() {
        let names = overlay::reach::node_names(state, &firewalled);
        causes.push(format!("on {names}, where the firewall does not admit it; {advice}"));
    }
    if !others.is_empty() {
        let names = overlay::reach::node_names(state, &others);
        causes.push(format!(
            "on {names}, where the service cannot run; to keep it open, give it `mode: ingress`"
        ));
    }
    causes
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
    use crate::{Harms, review};

    fn published() -> ServiceSpec {
        let port = |published_port| PortConfig {
            target_port: 80,
            published_port,
            ..PortConfig::default()
        };
        let endpoint =
            EndpointSpec { ports: vec![port(8080), port(8081)], ..EndpointSpec::default() };
        service("web").with(|spec| spec.endpoint = Some(endpoint))
    }

    fn with_defaults(spec: ServiceSpec) -> ServiceSpec {
        let ports = "8080-8081/tcp";
        spec.with_label(WITHOUT_ADDRESS_LABEL, ports).with_label(WITHOUT_MODE_LABEL, ports)
    }

    /// Runs a spec in a cluster of two nodes.
    fn running(spec: ServiceSpec) -> World {
        let mut world = World::with_nodes(2);
        for number in [1, 2] {
            world.edit_node(number, |node| {
                let engine = &mut Arc::make_mut(node.description.as_mut().unwrap()).engine;
                engine.plugins.push(Capability::OverlayNetworks);
            });
        }

        let asked = spec.endpoint.clone().unwrap();
        let endpoint =
            Endpoint { ports: asked.ports.clone(), spec: asked, virtual_ips: Vec::new() };
        world.deploy(spec);
        let stored = world.service("web");
        world.edit(&stored, |stored| stored.endpoint = Some(Arc::new(endpoint)));
        world.start_task("web", 1, 2);
        world
    }

    fn harms(world: &World, new: &ServiceSpec) -> Vec<String> {
        let mut after = world.clone();
        after.deploy(new.clone());

        let stored = world.service("web");
        let old = Some(&*stored.spec);
        let changes = [ServiceChange { name: "web", old, wanted: None, new: Some(new) }];
        Harms::of(&review(&world.state, &after.state, &changes), &changes).sentences()
    }

    #[test]
    fn the_first_deploy_with_the_defaults_needs_consent_for_what_they_close() {
        let upgrade = |spec: ServiceSpec| harms(&running(spec.clone()), &with_defaults(spec));

        assert!(upgrade(published()).is_empty());
        assert_eq!(
            upgrade(published().with_image("redis")),
            ["service web: port 8080-8081/tcp closes except on localhost, because it belongs to \
                 a database; to keep it open, write 0.0.0.0: before it"]
        );
        assert_eq!(
            upgrade(published().with_constraint("node.hostname==n2")),
            ["service web: port 8080-8081/tcp closes on n1, where the service cannot run; to \
                 keep it open, give it `mode: ingress`"]
        );
    }

    #[test]
    fn a_return_to_a_spec_without_the_defaults_opens_what_they_have_closed() {
        let roll_back = |earlier: ServiceSpec| {
            let world = running(with_defaults(earlier.clone()));
            let stored = world.service("web");
            let old = Some(&*stored.spec);
            let change = ServiceChange { name: "web", old, wanted: None, new: Some(&earlier) };
            opened(&world.state, &world.state, &change).map(|effect| effect.to_string())
        };
        let opens_on =
            |nodes| format!("port 8080-8081/tcp opens to other machines again on {nodes}");

        assert_eq!(roll_back(published()), None);
        assert_eq!(roll_back(published().with_image("redis")), Some(opens_on("n1, n2")));
        assert_eq!(
            roll_back(published().with_constraint("node.hostname==n2")),
            Some(opens_on("n1"))
        );
    }

    #[test]
    fn a_firewall_closes_only_the_ports_that_it_does_not_admit() {
        let mut world = running(published());
        world.edit_node(1, |node| {
            let engine = &mut Arc::make_mut(node.description.as_mut().unwrap()).engine;
            EngineLabel::AdmittedPorts.set(&mut engine.labels, "8080/tcp");
        });

        let found = harms(&world, &with_defaults(published()));
        assert_eq!(found.len(), 1);
        assert!(found[0].contains("port 8081/tcp closes on n1, where the firewall"), "{found:?}");
    }

    #[test]
    fn a_firewall_closes_a_port_in_mode_host_only_where_a_task_runs() {
        let spec = published().with(|spec| {
            let ports = spec.endpoint.iter_mut().flat_map(|endpoint| &mut endpoint.ports);
            ports.for_each(|port| port.publish_mode = PublishMode::Host);
        });
        for (number, count) in [(1, 0), (2, 1)] {
            let mut world = running(spec.clone());
            world.edit_node(number, |node| {
                let engine = &mut Arc::make_mut(node.description.as_mut().unwrap()).engine;
                EngineLabel::AdmittedPorts.set(&mut engine.labels, "8080/tcp");
            });

            let found = harms(&world, &with_defaults(spec.clone()));
            assert_eq!(found.len(), count, "{found:?}");
            assert!(found.iter().all(|harm| harm.contains("8081/tcp closes on n2")), "{found:?}");
        }
    }

    #[test]
    fn a_new_login_needs_consent_and_what_the_file_asks_for_does_not() {
        let spec = || with_defaults(published());
        let world = running(spec());

        assert_eq!(harms(&world, &spec().with_route("shop.test:80,allow=10.0.0.0/8")).len(), 1);
        assert!(harms(&world, &spec().with_constraint("node.hostname==n2")).is_empty());
        assert!(harms(&world, &service("web")).is_empty());

        let database = spec().with_image("redis");
        assert!(harms(&running(database.clone()), &database.with_replicas(0)).is_empty());
    }

    #[test]
    fn a_service_without_tasks_has_no_port_to_close() {
        let database = published().with_image("redis");
        let mut world = running(database.clone());
        let task = world.state.tasks().iter().next().unwrap().id;
        world.end_task(task, types::TaskState::Shutdown);

        assert!(harms(&world, &with_defaults(database)).is_empty());
    }
}
