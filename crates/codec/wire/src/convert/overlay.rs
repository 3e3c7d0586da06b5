//! The network updates that managers send to nodes.
//!
//! The messages call a node of the routing mesh a *gate*. A gate, backend or reservation that has
//! only its ID stands for a removal, and is converted to `None`.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use overlay::{
    Backend, DirectoryEntry, MeshNode, MeshUpdate, NetworkUpdate, Reservation, ReservedNames,
};
use types::service::Endpoint;
use types::{Attachment, Network, NodeId, TaskId};

use super::{ConvertError, Problem, Result, id, list, message, previous, required};
use crate::swarm::v1::{self, mesh_changed, names_reserved, network_news::News as Payload};

/// Reads an address.
fn addr<T: std::str::FromStr>(field: &str, text: &str) -> Result<T> {
    let bad = |_| ConvertError::new(field, Problem::Address(text.to_owned()));
    text.parse().map_err(bad)
}

/// Reads an address that may be empty.
fn optional_addr(field: &str, text: &str) -> Result<Option<Ipv4Addr>> {
    let text = Some(text).filter(|text| !text.is_empty());
    text.map(|text| addr(field, text)).transpose()
}

/// Writes an address that may be absent.
fn addr_text(addr: Option<impl ToString>) -> String {
    addr.map(|addr| addr.to_string()).unwrap_or_default()
}

/// Parses a node's address from whichever of the two fields is set.
fn host(ipv4: &str, ipv6: &str) -> Result<Option<IpAddr>> {
    let text = [ipv4, ipv6].into_iter().find(|text| !text.is_empty());
    text.map(|text| addr("host", text)).transpose()
}

impl TryFrom<v1::NetworkEntry> for (Ipv4Addr, DirectoryEntry) {
    type Error = ConvertError;

    fn try_from(entry: v1::NetworkEntry) -> Result<Self> {
        let known = DirectoryEntry {
            node: id("node_id", &entry.node_id)?,
            host: host(&entry.host, &entry.ipv6_host)?,
            task: id("task_id", &entry.task_id)?,
            name: entry.name,
            service: entry.service,
            aliases: entry.aliases,
            virtual_ip: optional_addr("virtual_ip", &entry.virtual_ip)?,
            serves: entry.serves,
            is_fallback: entry.is_fallback,
            is_given_up: entry.is_given_up,
            member: entry.member.clone(),
            has_nameservers: entry.has_nameservers,
            hostname: entry.hostname,
            container: entry.container,
            stack: entry.stack,
            answers_probes: entry.answers_probes,
            endpoint: entry.endpoint_id,
            ports: list("ports", entry.ports)?,
        };
        Ok((addr("addr", &entry.addr)?, known))
    }
}

fn entry((addr, entry): &(Ipv4Addr, DirectoryEntry)) -> v1::NetworkEntry {
    v1::NetworkEntry {
        addr: addr.to_string(),
        node_id: entry.node.to_string(),
        host: addr_text(entry.host.filter(IpAddr::is_ipv4)),
        ipv6_host: addr_text(entry.host.filter(IpAddr::is_ipv6)),
        task_id: entry.task.to_string(),
        name: entry.name.clone(),
        service: entry.service.clone(),
        aliases: entry.aliases.clone(),
        virtual_ip: addr_text(entry.virtual_ip),
        serves: entry.serves,
        is_fallback: entry.is_fallback,
        is_given_up: entry.is_given_up,
        member: entry.member.clone(),
        has_nameservers: entry.has_nameservers,
        hostname: entry.hostname.clone(),
        container: entry.container.clone(),
        stack: entry.stack.clone(),
        answers_probes: entry.answers_probes,
        endpoint_id: entry.endpoint.clone(),
        ports: entry.ports.iter().map(Into::into).collect(),
    }
}

impl TryFrom<v1::AttachContainerRequest> for Attachment {
    type Error = ConvertError;

    fn try_from(request: v1::AttachContainerRequest) -> Result<Self> {
        Ok(Self {
            network: id("network_id", &request.network_id)?,
            container: request.container_id,
            endpoint: request.endpoint_id,
            name: request.name,
            aliases: request.aliases,
            address: optional_addr("addr", &request.addr)?,
            hostname: request.hostname,
            has_nameservers: request.has_nameservers,
        })
    }
}

impl From<Attachment> for v1::AttachContainerRequest {
    fn from(attachment: Attachment) -> Self {
        Self {
            network_id: attachment.network.to_string(),
            container_id: attachment.container,
            endpoint_id: attachment.endpoint,
            name: attachment.name,
            aliases: attachment.aliases,
            addr: addr_text(attachment.address),
            hostname: attachment.hostname,
            has_nameservers: attachment.has_nameservers,
        }
    }
}

impl TryFrom<mesh_changed::Gate> for (NodeId, Option<MeshNode>) {
    type Error = ConvertError;

    fn try_from(gate: mesh_changed::Gate) -> Result<Self> {
        let node = id("node_id", &gate.node_id)?;
        if gate.addr.is_empty() {
            return Ok((node, None));
        }
        let ipv6 = gate.ipv6_addresses.iter().map(|a| addr("ipv6_addresses", a));
        let known = MeshNode {
            address: addr("addr", &gate.addr)?,
            host: host(&gate.host, &gate.ipv6_host)?,
            ipv6_addresses: ipv6.collect::<Result<_>>()?,
            answers_probes: gate.answers_probes,
        };
        Ok((node, Some(known)))
    }
}

impl TryFrom<mesh_changed::Backend> for (TaskId, Option<Backend>) {
    type Error = ConvertError;

    fn try_from(mut backend: mesh_changed::Backend) -> Result<Self> {
        let task = id("task_id", &backend.task_id)?;
        if backend.node_id.is_empty() {
            return Ok((task, None));
        }

        let mut endpoint: Endpoint = message("endpoint", backend.endpoint.take())?;
        endpoint.ports.extend(previous::restricted_ports(&mut backend)?);

        let matching = |sent: mesh_changed::Matching| {
            let nodes = sent.node_ids.iter().map(|node| id("node_ids", node));
            Ok((sent.port_name, nodes.collect::<Result<_>>()?))
        };
        let known = Backend {
            node: id("node_id", &backend.node_id)?,
            endpoint: Arc::new(endpoint),
            serves: backend.serves,
            has_ipv6: backend.has_ipv6,
            matching: backend.matching.into_iter().map(matching).collect::<Result<_>>()?,
        };
        Ok((task, Some(known)))
    }
}

fn gate((node, gate): &(NodeId, Option<MeshNode>)) -> mesh_changed::Gate {
    let gate = gate.as_ref();
    let host = gate.and_then(|gate| gate.host);
    let ipv6 = gate.iter().flat_map(|gate| &gate.ipv6_addresses);
    mesh_changed::Gate {
        node_id: node.to_string(),
        addr: addr_text(gate.map(|gate| gate.address)),
        host: addr_text(host.filter(IpAddr::is_ipv4)),
        ipv6_host: addr_text(host.filter(IpAddr::is_ipv6)),
        ipv6_addresses: ipv6.map(ToString::to_string).collect(),
        answers_probes: gate.is_some_and(|gate| gate.answers_probes),
    }
}

fn backend((task, backend): &(TaskId, Option<Backend>)) -> mesh_changed::Backend {
    let known = backend.as_ref();

    let matching = known.iter().flat_map(|known| &known.matching);
    let matching = matching.map(|(name, nodes)| mesh_changed::Matching {
        port_name: name.clone(),
        node_ids: nodes.iter().map(NodeId::to_string).collect(),
    });
    mesh_changed::Backend {
        task_id: task.to_string(),
        node_id: known.map(|known| known.node.to_string()).unwrap_or_default(),
        endpoint: known.map(|known| (&*known.endpoint).into()),
        matching: matching.collect(),
        has_ipv6: known.is_some_and(|known| known.has_ipv6),
        serves: known.is_some_and(|known| known.serves),
        ..mesh_changed::Backend::default()
    }
}

impl TryFrom<names_reserved::Service> for Reservation {
    type Error = ConvertError;

    fn try_from(service: names_reserved::Service) -> Result<Self> {
        let (stack, names) = (service.stack, service.names);
        let names = (!names.is_empty()).then(|| Arc::new(ReservedNames { stack, names }));
        Ok((id("service_id", &service.service_id)?, names))
    }
}

fn reservation((service, names): &Reservation) -> names_reserved::Service {
    let names = names.as_deref();
    names_reserved::Service {
        service_id: service.to_string(),
        stack: names.map(|known| known.stack.clone()).unwrap_or_default(),
        names: names.map(|known| known.names.clone()).unwrap_or_default(),
    }
}

/// Converts a network update. Returns `None` for a message that only marks the end of a batch.
///
/// # Errors
/// If a field cannot be read.
pub fn network_news(message: v1::NetworkNews) -> Result<Option<NetworkUpdate>> {
    Ok(Some(match message.news {
        None => return Ok(None),
        Some(Payload::Encryption(news)) => NetworkUpdate::Encryption(news.try_into()?),
        Some(Payload::Senders(senders)) => {
            let subnets = senders.subnets.iter().map(|text| addr("senders.subnets", text));
            let accepted: overlay::Senders = subnets.collect::<Result<_>>()?;
            let addresses =
                senders.node_addresses.iter().map(|text| addr("senders.node_addresses", text));
            let addresses: Vec<std::net::IpAddr> = addresses.collect::<Result<_>>()?;
            NetworkUpdate::Senders(accepted.with_node_addresses(addresses))
        }
        Some(Payload::Left(network)) => NetworkUpdate::Left(id("left", &network)?),
        Some(Payload::Joined(joined)) => {
            let network: Network = required("joined.network", joined.network)?;
            let port = joined.vxlan_port;
            let range = |_| ConvertError::new("joined.vxlan_port", Problem::Range(port.into()));
            NetworkUpdate::Joined {
                network: Arc::new(network),
                vxlan_port: port.try_into().map_err(range)?,
            }
        }
        Some(Payload::Reserved(reserved)) => NetworkUpdate::Reserved {
            network: id("reserved.network_id", &reserved.network_id)?,
            services: list("reserved.services", reserved.services)?,
        },
        Some(Payload::Mesh(mesh)) => NetworkUpdate::Mesh(MeshUpdate {
            nodes: list("mesh.gates", mesh.gates)?,
            backends: list("mesh.backends", mesh.backends)?,
        }),
        Some(Payload::Changed(changed)) => {
            let gone = changed.gone.iter().map(|gone| addr("changed.gone", gone));
            NetworkUpdate::Changed {
                network: id("changed.network_id", &changed.network_id)?,
                entries: list("changed.entries", changed.entries)?,
                gone: gone.collect::<Result<_>>()?,
            }
        }
    }))
}

impl From<&NetworkUpdate> for v1::NetworkNews {
    fn from(news: &NetworkUpdate) -> Self {
        let news = match news {
            NetworkUpdate::Joined { network, vxlan_port } => Payload::Joined(v1::NetworkJoined {
                network: Some((&**network).into()),
                vxlan_port: (*vxlan_port).into(),
            }),
            NetworkUpdate::Changed { network, entries, gone } => {
                Payload::Changed(v1::NetworkChanged {
                    network_id: network.to_string(),
                    entries: entries.iter().map(entry).collect(),
                    gone: gone.iter().map(ToString::to_string).collect(),
                })
            }
            NetworkUpdate::Reserved { network, services } => Payload::Reserved(v1::NamesReserved {
                network_id: network.to_string(),
                services: services.iter().map(reservation).collect(),
            }),
            NetworkUpdate::Mesh(mesh) => Payload::Mesh(v1::MeshChanged {
                gates: mesh.nodes.iter().map(gate).collect(),
                backends: mesh.backends.iter().map(backend).collect(),
            }),
            NetworkUpdate::Encryption(news) => Payload::Encryption(news.into()),
            NetworkUpdate::Senders(senders) => Payload::Senders(v1::SendersChanged {
                subnets: senders.subnets().iter().map(ToString::to_string).collect(),
                node_addresses: senders.node_addresses().iter().map(ToString::to_string).collect(),
            }),
            NetworkUpdate::Left(network) => Payload::Left(network.to_string()),
        };
        Self { news: Some(news), more: false, version: 0 }
    }
}

#[cfg(test)]
mod tests {
    use types::service::{LOCALHOST_PORT, PortConfig};
    use types::{Meta, NetworkId, NetworkSpec, NodeId, TaskId};

    use super::*;

    #[test]
    fn restricted_ports_arrive_in_the_endpoint_or_beside_it() {
        let port = PortConfig {
            name: LOCALHOST_PORT.into(),
            published_port: 5432,
            ..PortConfig::default()
        };
        let scoped = PortConfig {
            name: "swarm.only:eth1;node.role==worker".into(),
            ..PortConfig::default()
        };
        let known = Backend {
            node: NodeId::MIN,
            endpoint: Arc::new(Endpoint {
                ports: vec![PortConfig::default(), port, scoped.clone()],
                ..Endpoint::default()
            }),
            serves: true,
            has_ipv6: true,
            matching: [(scoped.name, [NodeId::MIN].into())].into(),
        };
        let original = (TaskId::MIN, Some(known));
        let mut sent = backend(&original);
        assert_eq!(sent.clone().try_into(), Ok(original.clone()));

        let ports = &mut sent.endpoint.as_mut().unwrap().ports;
        sent.scoped_ports = ports.split_off(2);
        sent.localhost_ports = ports.split_off(1);
        assert_eq!(sent.try_into(), Ok(original));
    }

    #[test]
    fn ipv6_hosts_are_hidden_from_older_agents() {
        let known = MeshNode {
            address: Ipv4Addr::LOCALHOST,
            host: "fd00::2".parse().ok(),
            ipv6_addresses: Vec::new(),
            answers_probes: true,
        };
        assert_eq!(gate(&(NodeId::MIN, Some(known))).host, "");
    }

    #[test]
    fn network_updates_round_trip() {
        let network = Network {
            id: NetworkId::from_u128(7).unwrap(),
            meta: Meta::default(),
            spec: NetworkSpec::default(),
            driver_state: None,
            ipam: None,
            pending_delete: false,
        };
        let known = DirectoryEntry {
            node: NodeId::from_u128(1).unwrap(),
            host: "192.0.2.1".parse().ok(),
            task: TaskId::from_u128(2).unwrap(),
            name: "web.1.x".into(),
            service: "web".into(),
            aliases: vec!["www".into()],
            virtual_ip: Some("10.0.0.2".parse().unwrap()),
            serves: true,
            is_fallback: true,
            is_given_up: true,
            member: "db-1".to_owned(),
            has_nameservers: true,
            hostname: "web-1".into(),
            container: "0123456789ab".into(),
            stack: "shop".into(),
            answers_probes: true,
            endpoint: "e1".to_owned(),
            ports: vec![PortConfig { target_port: 80, ..PortConfig::default() }],
        };
        let bare = DirectoryEntry { host: None, virtual_ip: None, serves: false, ..known.clone() };
        let at = |n| Ipv4Addr::new(10, 0, 0, n);
        let gate = MeshNode {
            address: at(1),
            host: "fd00::2".parse().ok(),
            ipv6_addresses: vec!["fd00::3".parse().unwrap()],
            answers_probes: true,
        };
        let backend = Backend {
            node: known.node,
            endpoint: Arc::default(),
            serves: true,
            has_ipv6: false,
            matching: <_>::default(),
        };
        for news in [
            NetworkUpdate::Left(network.id),
            NetworkUpdate::Mesh(MeshUpdate {
                nodes: vec![(known.node, Some(gate)), (known.node, None)],
                backends: vec![(known.task, Some(backend)), (known.task, None)],
            }),
            NetworkUpdate::Changed {
                network: network.id,
                entries: vec![(at(3), known), (at(4), bare)],
                gone: vec![at(5)],
            },
            NetworkUpdate::Joined { network: Arc::new(network), vxlan_port: 4789 },
        ] {
            let read = network_news((&news).into()).unwrap();
            assert_eq!(read, Some(news));
        }
    }

    #[test]
    fn an_unknown_network_update_is_skipped_and_a_damaged_one_is_refused() {
        assert_eq!(network_news(v1::NetworkNews::default()), Ok(None));
        let cut =
            v1::NetworkNews { version: 0, news: Some(Payload::Left("x".into())), more: false };
        assert!(network_news(cut).is_err());
    }
}
