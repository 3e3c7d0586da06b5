//! The DNS names that the services of a stack reserve on their networks, even without a task.
//!
//! Without reservations, `db` would resolve to another stack's database while the database of the
//! client's own stack waits for a node.

use std::sync::Arc;

use cluster_state::State;
use imbl::OrdMap;
use types::members::{is_member, member_name, slots};
use types::naming::STACK_LABEL;
use types::{NetworkId, Service, ServiceId};

/// The names of one service of a stack on one network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReservedNames {
    /// The stack.
    pub stack: String,
    /// The name of the service and its aliases, in lower case.
    pub names: Vec<String>,
}

/// The reserved names on one network, by service.
pub(crate) type NetworkReservations = OrdMap<ServiceId, Arc<ReservedNames>>;

/// A service and its reserved names on a network, or `None` if the service has left the network.
pub type Reservation = (ServiceId, Option<Arc<ReservedNames>>);

/// The reserved names on all networks.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reservations {
    by_network: OrdMap<NetworkId, NetworkReservations>,
    by_service: OrdMap<ServiceId, Vec<(NetworkId, Arc<ReservedNames>)>>,
}

impl Reservations {
    /// Follows a service that was created, changed or removed. Returns whether its names changed.
    pub(crate) fn set(&mut self, id: ServiceId, service: Option<&Service>, view: &State) -> bool {
        let new = service.map(|s| names_of(s, view)).unwrap_or_default();
        if self.by_service.get(&id).map_or(&[][..], Vec::as_slice) == new {
            return false;
        }
        for (network, _) in self.by_service.remove(&id).unwrap_or_default() {
            let left = self.on(network).without(&id);
            if left.is_empty() {
                self.by_network.remove(&network)
            } else {
                self.by_network.insert(network, left)
            };
        }
        for (network, names) in &new {
            let services = self.by_network.entry(*network).or_default();
            services.insert(id, names.clone());
        }
        self.by_service.extend((!new.is_empty()).then_some((id, new)));
        true
    }

    /// The reserved names on a network.
    pub(crate) fn on(&self, network: NetworkId) -> NetworkReservations {
        self.by_network.get(&network).cloned().unwrap_or_default()
    }
}

fn names_of(service: &Service, view: &State) -> Vec<(NetworkId, Arc<ReservedNames>)> {
    let annotations = &service.spec.annotations;
    let Some(stack) = annotations.labels.get(STACK_LABEL) else {
        return Vec::new();
    };
    let mut members = Vec::new();
    if is_member(&service.spec) {
        members.extend(slots(&service.spec).map(|slot| member_name(&service.spec, slot)));
    }

    let attachments = service.spec.attachments().iter();
    let on_network = attachments.filter_map(|attachment| {
        let network = view.attached_network(&attachment.target)?;
        let names = attachment.aliases.iter().chain([&annotations.name]).chain(&members);
        let names = ReservedNames {
            stack: stack.clone(),
            names: names.map(|name| name.to_lowercase()).collect(),
        };
        Some((network.id, Arc::new(names)))
    });
    on_network.collect()
}
