//! Tells the nodes where the ports are open that a compose file leaves to the defaults.
//!
//! The leader gives such a port a scope in the [`crate::Backend`] that it sends, and stores
//! nothing. The scope has one constraint, `@NUMBER ADDRESS…`, which is invalid in a spec. The nodes
//! that match it open the port at all their addresses, and the others at the listed ones. An agent
//! that does not know the form closes the port on the others.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::net::IpAddr;
use std::sync::Arc;

use cluster_state::State;
use types::port_scope::{PREFIX, PortScope};
use types::service::{Endpoint, PortConfig, PublishMode};
use types::{NodeId, ServiceSpec, Task};

use crate::reach::{OpenNodes, Reach, ServiceReach, has_defaults, localhost_name};

const MARK: char = '@';

/// The endpoint of a task, with the scopes that the defaults give its ports.
pub(crate) struct ScopedEndpoint {
    pub(crate) endpoint: Arc<Endpoint>,
    /// The nodes that match each of these scopes, by the port's name.
    pub(crate) matching: BTreeMap<String, BTreeSet<NodeId>>,
}

/// Applies the defaults to the ports of a task.
///
/// Labels and routes change without a new task, so the service's current spec decides. A port that
/// it has dropped follows the latest spec that had it, until its last task has ended.
pub(crate) fn apply(view: &State, task: &Task, endpoint: &Arc<Endpoint>) -> ScopedEndpoint {
    let mut scoped = ScopedEndpoint { endpoint: endpoint.clone(), matching: BTreeMap::new() };
    let service = task.service_id.and_then(|id| view.services().get(id));
    let of_service = service
        .into_iter()
        .flat_map(|service| iter::once(&service.spec).chain(&service.previous_spec));
    let specs: Vec<&ServiceSpec> =
        of_service.chain([&task.service_spec]).map(|spec| &**spec).collect();
    if !specs.iter().any(|spec| has_defaults(spec)) {
        return scoped;
    }

    let mut undecided: BTreeMap<usize, &PortConfig> =
        endpoint.spec.ports.iter().enumerate().collect();
    undecided.retain(|_, asked| asked.publish_mode == PublishMode::Ingress);
    let mut known_scopes: Vec<OpenNodes> = Vec::new();
    let ports = &mut Arc::make_mut(&mut scoped.endpoint).ports;
    for spec in specs {
        if undecided.is_empty() {
            break;
        }

        let reach = ServiceReach::new(view, task.service_id, spec);
        let published: BTreeSet<_> = spec.endpoint.iter().flat_map(|asked| &asked.ports).collect();
        for (index, asked) in undecided.extract_if(.., |_, asked| published.contains(*asked)) {
            let Some(port) = ports.get_mut(index) else { continue };
            match reach.of(asked, port.published_port) {
                Reach::AsPublished => {}
                Reach::Localhost(_) => port.name = localhost_name(asked),
                Reach::Nodes(nodes) => {
                    // Ports with equal scopes share a name, so a range lists its nodes once.
                    let number = known_scopes.iter().position(|known| *known == nodes);
                    port.name = scope_name(number.unwrap_or(known_scopes.len()), &nodes.elsewhere);
                    if number.is_none() {
                        scoped.matching.insert(port.name.clone(), nodes.open.clone());
                        known_scopes.push(nodes);
                    }
                }
            }
        }
    }
    scoped
}

fn scope_name(number: usize, elsewhere: &[IpAddr]) -> String {
    let words: Vec<_> =
        iter::once(number.to_string()).chain(elsewhere.iter().map(IpAddr::to_string)).collect();
    format!("{PREFIX}*;{MARK}{}", words.join(" "))
}

/// Returns the addresses at which a port is open on the nodes that do not match its scope.
pub(crate) fn addresses_elsewhere(scope: &PortScope) -> Vec<IpAddr> {
    let text = scope.constraints.first().and_then(|first| first.strip_prefix(MARK));
    text.unwrap_or_default().split(' ').filter_map(|word| word.parse().ok()).collect()
}
