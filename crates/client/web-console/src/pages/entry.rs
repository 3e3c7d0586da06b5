//! How a site's name reaches a node that works: floating addresses and managed DNS records.

use wire::swarm::v1 as pb;

use super::Snapshot;
use crate::view::{Cell, Part, Table, tone};

/// Returns the parts of the routes' page, as far as the cluster uses these features.
pub(super) fn parts(snapshot: &Snapshot, ingress: &pb::IngressStatus) -> Vec<Part> {
    let zones = ingress.dns_zones.iter();
    let records = zones.flat_map(|zone| zone_rows(snapshot, zone));
    let head = ("DNS records", "Name,Status,Addresses,Zone,Last change");
    Vec::from_iter(Table::unless_empty(head, records))
}

/// Returns a row for each name of a zone, or one for the zone if it has none.
fn zone_rows(snapshot: &Snapshot, zone: &pb::DnsZone) -> Vec<Vec<Cell>> {
    let of_zone = || Cell::text(&zone.name).note(&zone.provider);
    let trouble = match (zone.paused, zone.problem.is_empty()) {
        (true, _) => Some(Cell::badge(tone::WARN, "paused").note(&zone.problem)),
        (_, false) => Some(Cell::badge(tone::BAD, "problem").note(&zone.problem)),
        _ => None,
    };
    if zone.names.is_empty() {
        let idle = match zone.manages_records {
            true => "no routed host",
            false => "certificates only",
        };
        let state = trouble.unwrap_or_else(|| Cell::badge(tone::IDLE, idle));
        let none = || Cell::text("");
        let name = Cell::styled("strong", &zone.name);
        return vec![vec![name, state, none(), of_zone(), none()]];
    }
    let row = |name: &pb::DnsName| {
        let state = match &trouble {
            _ if !name.problem.is_empty() => Cell::badge(tone::BAD, "problem").note(&name.problem),
            Some(trouble) => trouble.clone(),
            None if name.unrouted_at_ns > 0 => Cell::badge(tone::IDLE, "no route"),
            None if name.addresses.is_empty() => Cell::badge(tone::BUSY, "pending"),
            None => Cell::badge(tone::GOOD, "managed"),
        };
        vec![
            Cell::styled("strong", &name.host),
            state,
            Cell::styled("value", name.addresses.join("\n")),
            of_zone(),
            snapshot.ago(name.changed_at_ns).note(&name.reason),
        ]
    };
    zone.names.iter().map(row).collect()
}
