//! The index of services by the ports that they publish.

use std::ops::RangeInclusive;
use std::sync::Arc;

use imbl::OrdSet;
use types::service::Protocol;
use types::{Service, ServiceId};

use crate::state::State;

type Entry = (Protocol, u32, ServiceId);

/// The published ports that services request or were allocated, in either publish mode.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct PortIndex(OrdSet<Entry>);

impl PortIndex {
    pub(crate) fn insert(&mut self, service: &Service) {
        self.0.extend(entries(service));
    }

    pub(crate) fn remove(&mut self, service: &Service) {
        entries(service).for_each(|entry| _ = self.0.remove(&entry));
    }
}

fn entries(service: &Service) -> impl Iterator<Item = Entry> {
    let requested = service.spec.endpoint.iter().flat_map(|e| &e.ports);
    let allocated = service.endpoint.iter().flat_map(|e| &e.ports);
    let numbered = requested.chain(allocated).filter(|port| port.published_port != 0);
    numbered.map(|port| (port.protocol, port.published_port, service.id))
}

impl State {
    /// Returns each port in `ports` that a service requests or was allocated, with that service.
    /// The order is by port, then by service ID.
    pub fn services_publishing(
        &self,
        protocol: Protocol,
        ports: RangeInclusive<u32>,
    ) -> impl DoubleEndedIterator<Item = (u32, &Arc<Service>)> {
        let first = (protocol, *ports.start(), ServiceId::MIN);
        let last = (protocol, *ports.end(), ServiceId::MAX);
        let found = self.ports.0.range(first..=last);
        found.filter_map(|(_, port, id)| Some((*port, self.services.get(*id)?)))
    }
}
