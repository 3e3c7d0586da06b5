//! Allocates the explicit and dynamic published ports of the routing mesh.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use cluster_state::State;
use types::service::{Endpoint, EndpointSpec, PortConfig, Protocol, PublishMode};
use types::{Service, ServiceId};

/// The range of dynamically allocated ports, as in SwarmKit.
pub const DYNAMIC_PORTS: RangeInclusive<u32> = 30_000..=32_767;

/// Why a service cannot have the ports it asks for.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PortError {
    /// Another service has the port.
    #[error("port {port}/{protocol} is published by service {by}, choose another or remove that")]
    Taken {
        /// Port.
        port: u32,
        /// Name of its protocol.
        protocol: &'static str,
        /// Name of the service that has it.
        by: String,
    },
    /// Every port that could be chosen is in use.
    #[error(
        "no {protocol} port is left in 30000-32767 for target port {target}, publish it on a \
         port of your choice"
    )]
    Exhausted {
        /// Port in the container.
        target: u32,
        /// Name of its protocol.
        protocol: &'static str,
    },
}

/// Ports in use that the cluster state's index of services does not list.
#[derive(Debug, Default)]
pub(crate) struct PortsInUse {
    taken: BTreeMap<(Protocol, u32), ServiceId>,
}

impl PortsInUse {
    /// Collects the ports of the tasks of updating services. Old tasks still serve the ports that
    /// the new spec has dropped.
    pub(crate) fn of(view: &State, updating: &BTreeSet<ServiceId>) -> Self {
        let mut ports = Self::default();
        for service in updating {
            let tasks = view.tasks().of_service(*service).filter(|t| t.is_active());
            for endpoint in tasks.filter_map(|task| task.endpoint.as_ref()) {
                ports.hold(*service, &endpoint.ports);
            }
        }
        ports
    }

    /// The service that a port is allocated to.
    fn holder(&self, view: &State, (protocol, port): (Protocol, u32)) -> Option<ServiceId> {
        let mut found = view.services_publishing(protocol, port..=port);
        let found = found.find(|(_, service)| owns_port(service, (protocol, port)));
        let found = found.map(|(_, service)| service.id);
        found.or_else(|| self.taken.get(&(protocol, port)).copied())
    }

    /// Returns the highest allocated port in the dynamic range.
    fn highest(&self, view: &State, protocol: Protocol) -> Option<(Protocol, u32)> {
        let found = view.services_publishing(protocol, DYNAMIC_PORTS);
        let mut found = found.map(|(port, service)| ((protocol, port), service));
        let found = found.rfind(|(key, service)| owns_port(service, *key));
        let taken = self.taken.range(dynamic(protocol)).next_back();
        found.map(|(key, _)| key).max(taken.map(|(key, _)| *key))
    }

    /// Records ports as allocated to a service. Its previous ports stay reserved until the change
    /// is observed, because its step may be dropped while another service's step is applied.
    pub(crate) fn hold(&mut self, service: ServiceId, ports: &[PortConfig]) {
        for port in ports.iter().filter(|p| is_ingress(p)) {
            let key = (port.protocol, port.published_port);
            self.taken.entry(key).or_insert(service);
        }
    }

    /// Allocates the ports in a service's spec.
    ///
    /// # Errors
    /// If an explicit port belongs to another service or no dynamic one is left.
    pub(crate) fn allocate(&self, view: &State, service: &Service) -> Result<Endpoint, PortError> {
        let spec = service.spec.endpoint.clone().unwrap_or_default();
        let mut ports = spec.ports.clone();
        let mut own = BTreeSet::new();
        for port in ports.iter().filter(|p| is_ingress(p)) {
            if port.published_port != 0 {
                self.check(view, service.id, port)?;
            }
            own.insert((port.protocol, port.published_port));
        }
        for port in &mut ports {
            if is_ingress(port) && port.published_port == 0 {
                port.published_port = self.choose(view, service, port, &own)?;
                debug_assert!(self.check(view, service.id, port).is_ok(), "a chosen port is free");
                own.insert((port.protocol, port.published_port));
            }
        }
        debug_assert!(
            ports.iter().all(|p| !is_ingress(p) || p.published_port != 0),
            "every port of the mesh has a number"
        );
        Ok(Endpoint { spec, ports, virtual_ips: Vec::new() })
    }

    fn check(&self, view: &State, id: ServiceId, port: &PortConfig) -> Result<(), PortError> {
        let key = (port.protocol, port.published_port);
        match self.holder(view, key).filter(|by| *by != id) {
            None => Ok(()),
            Some(by) => Err(PortError::Taken {
                port: port.published_port,
                protocol: port.protocol.name(),
                by: view
                    .services()
                    .get(by)
                    .map_or_else(|| by.to_string(), |s| s.spec.annotations.name.clone()),
            }),
        }
    }

    /// Picks a dynamic port. Prefers the service's previous port for the same target, then the port
    /// after the highest in use (which delays reuse), then the lowest free one.
    fn choose(
        &self,
        view: &State,
        service: &Service,
        wanted: &PortConfig,
        own: &BTreeSet<(Protocol, u32)>,
    ) -> Result<u32, PortError> {
        let free = |number: u32| {
            let key = (wanted.protocol, number);
            let is_other = |by: Option<ServiceId>| by.is_some_and(|by| by != service.id);
            !own.contains(&key)
                && !is_other(self.holder(view, key))
                && !is_other(requester(view, key))
        };
        let had = service.endpoint.iter().flat_map(|e| &e.ports);
        let had = had.filter(|p| is_same_target(p, wanted)).map(|p| p.published_port);
        let had = had.into_iter().find(|number| *number != 0 && free(*number));
        let own_highest = own.range(dynamic(wanted.protocol)).next_back().copied();
        let highest = self.highest(view, wanted.protocol).max(own_highest);
        let after = highest.map_or(*DYNAMIC_PORTS.start(), |(_, number)| number + 1);
        had.or_else(|| (after..=*DYNAMIC_PORTS.end()).find(|n| free(*n)))
            .or_else(|| DYNAMIC_PORTS.into_iter().find(|n| free(*n)))
            .ok_or(PortError::Exhausted {
                target: wanted.target_port,
                protocol: wanted.protocol.name(),
            })
    }
}

fn dynamic(protocol: Protocol) -> RangeInclusive<(Protocol, u32)> {
    (protocol, *DYNAMIC_PORTS.start())..=(protocol, *DYNAMIC_PORTS.end())
}

fn is_among(ports: &[PortConfig], key: (Protocol, u32)) -> bool {
    let mut ingress = ports.iter().filter(|port| is_ingress(port));
    ingress.any(|port| (port.protocol, port.published_port) == key)
}

/// Whether a service was given a port of the mesh.
fn owns_port(service: &Service, key: (Protocol, u32)) -> bool {
    service.endpoint.iter().any(|e| is_among(&e.ports, key))
}

/// Returns a service whose spec names this port, which dynamic allocation must then avoid.
fn requester(view: &State, key: (Protocol, u32)) -> Option<ServiceId> {
    let asks = |s: &Service| s.spec.endpoint.iter().any(|e| is_among(&e.ports, key));
    let mut found = view.services_publishing(key.0, key.1..=key.1);
    found.find(|(_, s)| asks(s)).map(|(_, s)| s.id)
}

/// Whether a service's allocated ports match its spec.
pub(crate) fn has_ports(service: &Service) -> bool {
    let empty = EndpointSpec::default();
    let wanted = service.spec.endpoint.as_ref().unwrap_or(&empty);
    match &service.endpoint {
        Some(endpoint) => endpoint.spec == *wanted,
        None => wanted.ports.is_empty(),
    }
}

pub(crate) fn is_updating(service: &Service) -> bool {
    let status = service.update_status.as_ref();
    status.is_some_and(|status| !status.state.is_over())
}

fn is_ingress(port: &PortConfig) -> bool {
    port.publish_mode == PublishMode::Ingress
}

fn is_same_target(a: &PortConfig, b: &PortConfig) -> bool {
    a.name == b.name
        && a.protocol == b.protocol
        && a.target_port == b.target_port
        && a.publish_mode == b.publish_mode
}
