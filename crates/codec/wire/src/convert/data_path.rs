//! The data paths of nodes, and their WireGuard keys.

use std::net::IpAddr;

use bytes::Bytes;
use overlay::{EncryptionSettings, EncryptionUpdate, Peer};
use types::data_path::{
    DataPath, DataPathReport, Links, PublicKey, TrafficEncryption, Tunnel, TunnelReport,
};
use types::{NodeId, Timestamp};

use super::{ConvertError, Problem, Result, id, list};
use crate::swarm::v1::{self, encryption_changed};

impl From<TrafficEncryption> for v1::TrafficEncryption {
    fn from(mode: TrafficEncryption) -> Self {
        match mode {
            TrafficEncryption::Off => Self::Off,
            TrafficEncryption::Preparing => Self::Preparing,
            TrafficEncryption::On => Self::On,
        }
    }
}

impl From<v1::TrafficEncryption> for TrafficEncryption {
    fn from(mode: v1::TrafficEncryption) -> Self {
        match mode {
            v1::TrafficEncryption::Off => Self::Off,
            v1::TrafficEncryption::Preparing => Self::Preparing,
            v1::TrafficEncryption::On => Self::On,
        }
    }
}

fn out_of_range(field: &str, value: u16) -> ConvertError {
    ConvertError::new(field, Problem::Range(value.into()))
}

fn key(field: &str, bytes: &[u8]) -> Result<PublicKey> {
    let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
    let key = bytes.try_into().map(PublicKey);
    key.map_err(|_| out_of_range(&format!("{field}.length"), length))
}

fn key_bytes(key: Option<PublicKey>) -> Bytes {
    key.map_or_else(Bytes::new, |key| Bytes::copy_from_slice(&key.0))
}

fn ip(field: &str, text: &str) -> Result<Option<IpAddr>> {
    let bad = |_| ConvertError::new(field, Problem::Address(text.to_owned()));
    let read = || text.parse().map_err(bad);
    (!text.is_empty()).then(read).transpose()
}

fn ips(field: &str, texts: &[String]) -> Result<Vec<IpAddr>> {
    texts.iter().filter_map(|text| ip(field, text).transpose()).collect()
}

fn ip_text(ip: Option<IpAddr>) -> String {
    ip.map(|ip| ip.to_string()).unwrap_or_default()
}

impl From<&Tunnel> for v1::TunnelRecord {
    fn from(tunnel: &Tunnel) -> Self {
        Self {
            address: tunnel.address.to_bits(),
            public_key: key_bytes(Some(tunnel.key)),
            key_since_ns: tunnel.key_since.0,
            generation: tunnel.generation,
            is_userspace: tunnel.is_userspace,
            is_ready: tunnel.is_ready,
        }
    }
}

impl From<&Links> for v1::LinksRecord {
    fn from(links: &Links) -> Self {
        Self {
            interfaces: links.interfaces.clone(),
            addresses: links.addresses.iter().map(IpAddr::to_string).collect(),
        }
    }
}

fn links(record: v1::LinksRecord) -> Result<Links> {
    Ok(Links {
        addresses: ips("links.addresses", &record.addresses)?,
        interfaces: record.interfaces,
    })
}

impl From<&DataPath> for v1::DataPathRecord {
    fn from(path: &DataPath) -> Self {
        Self {
            addr: ip_text(path.addr),
            must_encrypt: path.must_encrypt,
            tunnel: path.tunnel.as_deref().map(Into::into),
            links: path.links.as_deref().map(Into::into),
        }
    }
}

impl TryFrom<v1::DataPathRecord> for DataPath {
    type Error = ConvertError;

    fn try_from(record: v1::DataPathRecord) -> Result<Self> {
        let tunnel = |tunnel: v1::TunnelRecord| -> Result<_> {
            Ok(Box::new(Tunnel {
                address: tunnel.address.into(),
                key: key("tunnel.public_key", &tunnel.public_key)?,
                key_since: Timestamp(tunnel.key_since_ns),
                generation: tunnel.generation,
                is_userspace: tunnel.is_userspace,
                is_ready: tunnel.is_ready,
            }))
        };
        Ok(Self {
            addr: ip("addr", &record.addr)?,
            must_encrypt: record.must_encrypt,
            tunnel: record.tunnel.map(tunnel).transpose()?,
            links: record.links.map(links).transpose()?.map(Box::new),
        })
    }
}

impl From<&TunnelReport> for v1::TunnelReport {
    fn from(report: &TunnelReport) -> Self {
        Self {
            public_key: key_bytes(Some(report.key)),
            next_public_key: key_bytes(report.next_key),
            is_userspace: report.is_userspace,
            answering_node_ids: report.answering.iter().map(NodeId::to_string).collect(),
        }
    }
}

impl TryFrom<v1::ReportDataPathRequest> for DataPathReport {
    type Error = ConvertError;

    fn try_from(request: v1::ReportDataPathRequest) -> Result<Self> {
        let tunnel = |report: v1::TunnelReport| -> Result<_> {
            let next = Some(&report.next_public_key).filter(|bytes| !bytes.is_empty());
            let answering = report.answering_node_ids.iter();
            let answering = answering.map(|node| id("answering_node_ids", node));
            Ok(TunnelReport {
                key: key("public_key", &report.public_key)?,
                next_key: next.map(|next| key("next_public_key", next)).transpose()?,
                is_userspace: report.is_userspace,
                answering: answering.collect::<Result<_>>()?,
                is_pending: false,
            })
        };

        Ok(Self {
            addr: ip("addr", &request.addr)?,
            tunnel: request.tunnel.map(tunnel).transpose()?,
            links: request.links.map(links).transpose()?,
        })
    }
}

/// A message without a key removes the peer, and becomes `None`.
impl TryFrom<encryption_changed::Peer> for (NodeId, Option<Peer>) {
    type Error = ConvertError;

    fn try_from(peer: encryption_changed::Peer) -> Result<Self> {
        let node = id("node_id", &peer.node_id)?;
        if peer.public_key.is_empty() {
            return Ok((node, None));
        }
        let known = Peer {
            key: key("public_key", &peer.public_key)?,
            address: peer.address.into(),
            endpoint: ip("endpoint", &peer.endpoint)?,
            other_endpoints: ips("other_endpoints", &peer.other_endpoints)?,
            is_behind_nat: peer.is_behind_nat,
            is_up: peer.is_up,
            is_key_due: peer.is_key_due,
        };
        Ok((node, Some(known)))
    }
}

fn peer_without_id(peer: &Peer) -> encryption_changed::Peer {
    encryption_changed::Peer {
        node_id: String::new(),
        public_key: key_bytes(Some(peer.key)),
        address: peer.address.to_bits(),
        endpoint: ip_text(peer.endpoint),
        other_endpoints: peer.other_endpoints.iter().map(IpAddr::to_string).collect(),
        is_behind_nat: peer.is_behind_nat,
        is_up: peer.is_up,
        is_key_due: peer.is_key_due,
    }
}

impl From<&EncryptionUpdate> for v1::EncryptionChanged {
    fn from(news: &EncryptionUpdate) -> Self {
        let peer = |(node, peer): &(NodeId, Option<Peer>)| encryption_changed::Peer {
            node_id: node.to_string(),
            ..peer.as_ref().map(peer_without_id).unwrap_or_default()
        };
        let mode = news.settings.map(|settings| settings.mode);
        Self {
            port: news.settings.map_or(0, |settings| settings.port.into()),
            mode: v1::TrafficEncryption::from(mode.unwrap_or_default()).into(),
            peers: news.peers.iter().map(peer).collect(),
        }
    }
}

impl TryFrom<v1::EncryptionChanged> for EncryptionUpdate {
    type Error = ConvertError;

    fn try_from(news: v1::EncryptionChanged) -> Result<Self> {
        let port = u16::try_from(news.port).map_err(|_| out_of_range("port", u16::MAX))?;
        // An unknown mode from a newer release must not turn encryption off.
        let mode = v1::TrafficEncryption::try_from(news.mode);
        let mode = mode.map_or(TrafficEncryption::On, Into::into);
        Ok(Self {
            settings: (port != 0).then_some(EncryptionSettings { mode, port }),
            peers: list("peers", news.peers)?,
        })
    }
}
