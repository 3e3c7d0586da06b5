//! Allocates the explicit and dynamic published ports of the routing mesh.
//!
//! A spec that leaves the published port at zero gets a *dynamic* one from [`DYNAMIC_PORTS`].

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

/// A port of the routing mesh, which at most one service can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct MeshPort {
    protocol: Protocol,
    number: u32,
}

impl MeshPort {
    fn of(config: &PortConfig) -> Self {
        Self { protocol: config.protocol, number: config.published_port }
    }
}

/// Ports in use that the cluster state's index of services does not list.
#[derive(Debug, Default)]
pub(crate) struct PortsInUse {
    taken: BTreeMap<MeshPort, ServiceId>,
}

impl PortsInUse {
    /// Collects the ports of the tasks of updating services. Old tasks still serve the ports that
    /// the new spec has dropped.
    pub(crate) fn of(view: &State, updating: &BTreeSet<ServiceId>) -> Self {
        let mut ports = Self::default();
        for service in updating {
            let tasks = view.tasks().of_service(*service).filter(|task| task.is_active());
            for endpoint in tasks.filter_map(|task| task.endpoint.as_ref()) {
                ports.hold(*service, &endpoint.ports);
            }
        }
        ports
    }

    /// The service that a port is allocated to.
    fn holder(&self, view: &State, port: MeshPort) -> Option<ServiceId> {
        view.services_publishing(port.protocol, port.number..=port.number)
            .find(|(_, service)| owns_port(service, port))
            .map(|(_, service)| service.id)
            .or_else(|| self.taken.get(&port).copied())
    }

    /// Returns the highest allocated port in the dynamic range.
    fn highest_dynamic(&self, view: &State, protocol: Protocol) -> Option<u32> {
        let stored = view
            .services_publishing(protocol, DYNAMIC_PORTS)
            .rfind(|&(number, service)| owns_port(service, MeshPort { protocol, number }))
            .map(|(number, _)| number);
        let taken = self.taken.range(dynamic_range(protocol)).next_back();
        stored.max(taken.map(|(port, _)| port.number))
    }

    /// Records ports as allocated to a service. Its previous ports stay reserved until the change
    /// is observed, because its step may be dropped while another service's step is applied.
    pub(crate) fn hold(&mut self, service: ServiceId, ports: &[PortConfig]) {
        for port in ports.iter().filter(|port| is_ingress(port)) {
            self.taken.entry(MeshPort::of(port)).or_insert(service);
        }
    }

    /// Allocates the ports in a service's spec.
    ///
    /// # Errors
    /// If an explicit port belongs to another service or no dynamic one is left.
    pub(crate) fn allocate(&self, view: &State, service: &Service) -> Result<Endpoint, PortError> {
        let spec = service.spec.endpoint.clone().unwrap_or_default();
        let mut ports = spec.ports.clone();

        // The explicit ports come first, so that no dynamic port takes one of their numbers.
        let mut own_ports = BTreeSet::new();
        for port in ports.iter().filter(|port| is_ingress(port)) {
            if port.published_port != 0 {
                self.check_available(view, service.id, port)?;
            }
            own_ports.insert(MeshPort::of(port));
        }

        for port in &mut ports {
            if is_ingress(port) && port.published_port == 0 {
                port.published_port = self.choose_dynamic(view, service, port, &own_ports)?;
                debug_assert!(
                    self.check_available(view, service.id, port).is_ok(),
                    "a chosen port is free"
                );
                own_ports.insert(MeshPort::of(port));
            }
        }

        debug_assert!(
            ports.iter().all(|port| !is_ingress(port) || port.published_port != 0),
            "every port of the mesh has a number"
        );
        Ok(Endpoint { spec, ports, virtual_ips: Vec::new() })
    }

    fn check_available(
        &self,
        view: &State,
        id: ServiceId,
        port: &PortConfig,
    ) -> Result<(), PortError> {
        let Some(holder) = self.holder(view, MeshPort::of(port)).filter(|holder| *holder != id)
        else {
            return Ok(());
        };

        let by = match view.services().get(holder) {
            Some(service) => service.spec.annotations.name.clone(),
            None => holder.to_string(),
        };
        Err(PortError::Taken { port: port.published_port, protocol: port.protocol.name(), by })
    }

    /// Picks a dynamic port. Prefers the service's previous port for the same target, then the port
    /// after the highest in use (which delays reuse), then the lowest free one.
    fn choose_dynamic(
        &self,
        view: &State,
        service: &Service,
        wanted: &PortConfig,
        own_ports: &BTreeSet<MeshPort>,
    ) -> Result<u32, PortError> {
        let is_free = |number: u32| {
            let port = MeshPort { protocol: wanted.protocol, number };
            !own_ports.contains(&port)
                && self.holder(view, port).is_none_or(|id| id == service.id)
                && requester(view, port).is_none_or(|id| id == service.id)
        };

        let previous = service
            .endpoint
            .iter()
            .flat_map(|endpoint| &endpoint.ports)
            .filter(|port| is_same_target(port, wanted))
            .map(|port| port.published_port)
            .find(|number| *number != 0 && is_free(*number));
        if let Some(number) = previous {
            return Ok(number);
        }

        let own_highest =
            own_ports.range(dynamic_range(wanted.protocol)).next_back().map(|port| port.number);
        let highest = self.highest_dynamic(view, wanted.protocol).max(own_highest);
        let start = highest.map_or(*DYNAMIC_PORTS.start(), |number| number + 1);
        let mut candidates = (start..=*DYNAMIC_PORTS.end()).chain(DYNAMIC_PORTS);
        candidates.find(|number| is_free(*number)).ok_or(PortError::Exhausted {
            target: wanted.target_port,
            protocol: wanted.protocol.name(),
        })
    }
}

fn dynamic_range(protocol: Protocol) -> RangeInclusive<MeshPort> {
    let port = |number| MeshPort { protocol, number };
    port(*DYNAMIC_PORTS.start())..=port(*DYNAMIC_PORTS.end())
}

fn is_among(configs: &[PortConfig], port: MeshPort) -> bool {
    configs.iter().any(|config| is_ingress(config) && MeshPort::of(config) == port)
}

/// Whether a service was given a port of the mesh.
fn owns_port(service: &Service, port: MeshPort) -> bool {
    service.endpoint.iter().any(|endpoint| is_among(&endpoint.ports, port))
}

/// Returns a service whose spec names this port, which dynamic allocation must then avoid.
fn requester(view: &State, port: MeshPort) -> Option<ServiceId> {
    let requests_port = |service: &Service| {
        service.spec.endpoint.iter().any(|endpoint| is_among(&endpoint.ports, port))
    };
    view.services_publishing(port.protocol, port.number..=port.number)
        .find(|(_, service)| requests_port(service))
        .map(|(_, service)| service.id)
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
