//! The DNS zones within the record of the ingress.

use types::Timestamp;
use types::ingress::dns::{ManagedName, Zone, ZoneAccess};

use crate::record::field::{RecordError, Result};
use crate::swarm::v1;

impl From<&Zone> for v1::DnsZone {
    fn from(zone: &Zone) -> Self {
        let names = zone.names.iter().map(|(host, name)| v1::DnsName {
            host: host.clone(),
            addresses: name.addresses.iter().map(ToString::to_string).collect(),
            changed_at_ns: name.changed_at.0,
            reason: name.reason.clone(),
            problem: name.problem.clone(),
            adopting: name.is_adopting,
            unrouted_at_ns: name.unrouted_at.0,
        });
        Self {
            name: zone.name.clone(),
            provider: zone.access.provider.to_string(),
            server: zone.access.server.clone(),
            credentials: zone.access.credentials.clone(),
            manages_records: zone.manages_records,
            prefers_dns_challenge: zone.prefers_dns_challenge,
            paused: zone.is_paused,
            epoch: zone.epoch,
            checked_at_ns: zone.checked_at.0,
            problem: zone.problem.clone(),
            names: names.collect(),
        }
    }
}

pub(super) fn read_all(records: Vec<v1::DnsZone>) -> Result<Vec<Zone>> {
    records.into_iter().map(read).collect()
}

fn read(record: v1::DnsZone) -> Result<Zone> {
    let provider = record.provider.parse();
    let names = record.names.into_iter().map(read_name);
    Ok(Zone {
        name: record.name,
        access: ZoneAccess {
            provider: provider.map_err(|_| RecordError::Unknown("provider"))?,
            server: record.server,
            credentials: record.credentials,
        },
        manages_records: record.manages_records,
        prefers_dns_challenge: record.prefers_dns_challenge,
        is_paused: record.paused,
        epoch: record.epoch,
        checked_at: Timestamp(record.checked_at_ns),
        problem: record.problem,
        names: names.collect::<Result<_>>()?,
    })
}

fn read_name(record: v1::DnsName) -> Result<(String, ManagedName)> {
    let parse = |text: &String| text.parse().map_err(|_| RecordError::Unknown("addresses"));
    let name = ManagedName {
        addresses: record.addresses.iter().map(parse).collect::<Result<_>>()?,
        changed_at: Timestamp(record.changed_at_ns),
        reason: record.reason,
        problem: record.problem,
        is_adopting: record.adopting,
        unrouted_at: Timestamp(record.unrouted_at_ns),
    };
    Ok((record.host, name))
}
