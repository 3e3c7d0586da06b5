//! SRV records (RFC 2782), which list the tasks of a service with their ports.
//!
//! | Name | Has a record for each task of `tasks.web` and |
//! |---|---|
//! | `web`, `tasks.web` | each of its ports, or port 0 if it has none |
//! | `_http._tcp.web` | each TCP port with that name |
//! | `_8080._tcp.web` | that port, whether the spec names it or not |

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use types::service::{PortConfig, Protocol};
use types::{NetworkId, ServiceSpec};

use crate::node_networks::NodeNetworks;

/// The most ports of a task that get records. Every node on the network stores them.
const PORTS_MAX: usize = 32;

/// Begins the service labels that name ports, as in `swarmctl.srv.metrics=9100/tcp`.
const LABEL_PREFIX: &str = "swarmctl.srv.";

/// A port of a task.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SrvRecord {
    /// The name of the task, which resolves to its address.
    pub target: String,
    /// The port in the container.
    pub port: u16,
}

/// Returns the container ports that a spec names in labels, routes and published ports.
pub(crate) fn listening_ports(spec: &ServiceSpec) -> Vec<PortConfig> {
    let port = |name: &str, protocol, target_port| PortConfig {
        name: name.to_lowercase(),
        protocol,
        target_port,
        ..PortConfig::default()
    };

    let labelled = spec.annotations.labels.iter().filter_map(|(key, value)| {
        let name = key.strip_prefix(LABEL_PREFIX)?;
        let (number, protocol) = value.trim().split_once('/').unwrap_or((value.trim(), "tcp"));
        Some(port(name, parse_protocol(protocol)?, number.parse::<u16>().ok()?.into()))
    });
    let routed = spec.options.routes.values().filter(|route| route.has_tasks()).map(|route| {
        port(if route.tls { "https" } else { "http" }, Protocol::Tcp, route.port.into())
    });
    let published = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports).map(|config| {
        // The name of such a port encodes where it is open.
        let is_unnamed = config.is_scoped() || config.is_on_localhost();
        port(if is_unnamed { "" } else { &config.name }, config.protocol, config.target_port)
    });

    let mut seen = BTreeSet::new();
    let ports = labelled.chain(routed).chain(published);
    ports.filter(|port| seen.insert(port.clone())).take(PORTS_MAX).collect()
}

fn parse_protocol(text: &str) -> Option<Protocol> {
    let mut protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter();
    protocols.find(|protocol| protocol.name().eq_ignore_ascii_case(text))
}

/// A name of the form `_PORT._PROTOCOL.SERVICE`.
struct PortQuery<'a> {
    port: &'a str,
    protocol: Protocol,
    service: &'a str,
}

impl<'a> PortQuery<'a> {
    fn parse(name: &'a str) -> Option<Self> {
        let (port, rest) = name.strip_prefix('_')?.split_once("._")?;
        let (protocol, service) = rest.split_once('.')?;
        Some(Self { port, protocol: parse_protocol(protocol)?, service })
    }

    fn select(&self, ports: &[PortConfig]) -> Vec<u32> {
        if let Ok(number) = self.port.parse() {
            return vec![number];
        }
        ports
            .iter()
            .filter(|port| port.name == self.port && port.protocol == self.protocol)
            .map(|port| port.target_port)
            .collect()
    }
}

impl NodeNetworks {
    /// Returns the SRV records of a name, or `None` unless it names a service. The client sees the
    /// same tasks as with [`Self::resolve`].
    pub fn resolve_srv(
        &self,
        network: NetworkId,
        client: Ipv4Addr,
        name: &str,
    ) -> Option<BTreeSet<SrvRecord>> {
        let name = name.to_lowercase();
        let query = PortQuery::parse(&name);
        let service = query.as_ref().map_or(name.as_str(), |query| query.service);
        let all_tasks = format!("tasks.{}", service.strip_prefix("tasks.").unwrap_or(service));

        let mut records = BTreeSet::new();
        for address in self.resolve(network, client, &all_tasks)? {
            let mut directories = self.networks_of(network, client);
            let entry = directories.find_map(|directory| directory.entries.get(&address))?;
            let ports = match &query {
                Some(query) => query.select(&entry.ports),
                None if entry.ports.is_empty() => vec![0],
                None => entry.ports.iter().map(|port| port.target_port).collect(),
            };

            // Members of a set identify each other by their stable names.
            let target = if entry.member.is_empty() { &entry.name } else { &entry.member };
            let valid = ports.into_iter().filter_map(|port| u16::try_from(port).ok());
            records.extend(valid.map(|port| SrvRecord { target: target.clone(), port }));
        }

        // An alias may be a public domain, whose own records, such as those for mail, must resolve.
        let may_be_public = query.is_some() && service.contains('.');
        if records.is_empty() && may_be_public { None } else { Some(records) }
    }
}
