//! The endpoints and DNS names of one network, as a node knows them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use imbl::OrdMap;
use types::{Network, NodeId, TaskId};

use crate::engine_names::{attached_network_name, engine_network_name};
use crate::reserved::NetworkReservations;

/// A task or standalone container on a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryEntry {
    /// The node that runs it.
    pub node: NodeId,
    /// The data path address of its node, if known.
    pub host: Option<IpAddr>,
    /// Task.
    pub task: TaskId,
    /// Its name, such as `web.1.9glogtc6m7sbjzd`. Without the ID, this names its slot.
    pub name: String,
    /// Name of its service.
    pub service: String,
    /// Other names of the service on this network.
    pub aliases: Vec<String>,
    /// The virtual IP of its service on this network, if any.
    pub virtual_ip: Option<Ipv4Addr>,
    /// Whether load balancing sends it new connections.
    pub serves: bool,
    /// Whether its service's name leads to it only for want of a healthy task. It is then starting,
    /// or serves as a [last endpoint](cluster_state::State::last_endpoints).
    pub is_fallback: bool,
    /// Whether its node is down, and it is no longer meant to run.
    pub is_given_up: bool,
    /// Its name as a member of a set, which leads to it whatever its health; empty for other tasks.
    pub member: String,
    /// Whether its spec sets upstream DNS servers.
    pub has_nameservers: bool,
    /// The host name that its spec gives it; empty if there is none.
    pub hostname: String,
    /// Short id of its container, which is the host name by default; empty until it runs.
    pub container: String,
    /// The stack of its service; empty if there is none.
    pub stack: String,
    /// Whether its node is up and answers probes of the UDP port.
    pub answers_probes: bool,
    /// The engine's endpoint ID for a standalone container; empty for tasks.
    pub endpoint: String,
    /// The ports that it listens on, for SRV records.
    pub ports: Vec<types::service::PortConfig>,
}

/// One network as a node knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directory {
    /// The network.
    pub network: Arc<Network>,
    /// UDP port of the traffic between nodes.
    pub vxlan_port: u16,
    pub(crate) entries: OrdMap<Ipv4Addr, DirectoryEntry>,
    /// The addresses of each lowercase DNS name.
    pub(crate) names: OrdMap<String, OrdMap<Ipv4Addr, NameKind>>,
    pub(crate) reserved: NetworkReservations,
}

impl Directory {
    /// Creates an empty directory.
    pub fn new(network: Arc<Network>, vxlan_port: u16) -> Self {
        Self {
            network,
            vxlan_port,
            entries: OrdMap::new(),
            names: OrdMap::new(),
            reserved: OrdMap::new(),
        }
    }

    /// Returns the endpoints, by address.
    pub fn entries(&self) -> &OrdMap<Ipv4Addr, DirectoryEntry> {
        &self.entries
    }

    /// Returns each virtual IP with the addresses of its serving tasks.
    pub fn virtual_ips(&self) -> BTreeMap<Ipv4Addr, Vec<Ipv4Addr>> {
        let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (address, entry) in &self.entries {
            if let Some(virtual_ip) = entry.virtual_ip {
                let serving = all.entry(virtual_ip).or_default();
                serving.extend(entry.serves.then_some(*address));
            }
        }
        all
    }

    pub(crate) fn insert(&mut self, address: Ipv4Addr, entry: DirectoryEntry) {
        self.remove(address);
        for (name, kind) in entry.names(&self.network) {
            self.names.entry(name).or_default().insert(address, kind);
        }
        self.entries.insert(address, entry);
    }

    pub(crate) fn remove(&mut self, address: Ipv4Addr) {
        debug_assert!(
            !self.entries.is_empty() || self.names.is_empty(),
            "names go with their tasks"
        );
        let Some(entry) = self.entries.remove(&address) else {
            return;
        };
        for (name, _) in entry.names(&self.network) {
            if let Some(addresses) = self.names.get_mut(&name) {
                addresses.remove(&address);
                if addresses.is_empty() {
                    self.names.remove(&name);
                }
            }
        }
    }
}

/// The kind of a DNS name, which determines the address that an endpoint contributes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameKind {
    Task,
    Service,
    AllTasks,
    Host,
}

impl DirectoryEntry {
    /// Whether this is a standalone container.
    pub fn is_attachment(&self) -> bool {
        !self.endpoint.is_empty()
    }

    /// Returns the name of the network in this endpoint's engine.
    pub fn engine_network_name(&self, network: &Network) -> String {
        if self.is_attachment() {
            return attached_network_name(network);
        }
        engine_network_name(network, &self.service, !self.hostname.is_empty())
    }

    pub(crate) fn reverse_name(&self, network: &Network) -> String {
        format!("{}.{}", self.name, self.engine_network_name(network))
    }

    /// Returns all DNS names of the endpoint, in lowercase. A later duplicate takes precedence.
    pub(crate) fn names(&self, network: &Network) -> Vec<(String, NameKind)> {
        let mut names = Vec::new();
        let mut add = |name: &str, kind| {
            if !name.is_empty() {
                names.push((name.to_lowercase(), kind));
            }
        };

        add(&self.hostname, NameKind::Host);
        add(&self.container, NameKind::Host);

        if self.is_attachment() {
            for name in self.aliases.iter().chain([&self.name]) {
                add(name, NameKind::Service);
            }
            add(&self.reverse_name(network), NameKind::Task);
            return names;
        }

        let slot = self.name.rsplit_once('.').map_or("", |(slot, _)| slot);
        add(&self.compose_name(slot).unwrap_or_default(), NameKind::Task);
        for service in self.aliases.iter().chain([&self.service]) {
            add(service, NameKind::Service);
            add(&format!("tasks.{service}"), NameKind::AllTasks);
        }
        for name in [
            slot,
            self.short_slot_name(slot),
            &self.member,
            &self.name,
            &self.reverse_name(network),
        ] {
            add(name, NameKind::Task);
        }
        names
    }

    /// Returns `web.1` for `shop_web.1`, or an empty name outside a stack.
    fn short_slot_name<'a>(&self, slot: &'a str) -> &'a str {
        slot.strip_prefix(&self.stack).and_then(|rest| rest.strip_prefix('_')).unwrap_or_default()
    }

    /// Returns `shop-web-1`, the name that Docker Compose gives to the container of `shop_web.1`.
    fn compose_name(&self, slot: &str) -> Option<String> {
        let (service, number) = slot.rsplit_once('.')?;
        let service = service.strip_prefix(&self.stack)?.strip_prefix('_')?;
        let number: u64 = number.parse().ok()?;
        Some(format!("{}-{service}-{number}", self.stack))
    }
}
