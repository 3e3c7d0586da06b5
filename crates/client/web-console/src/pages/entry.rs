//! How a site's name reaches a node that works: floating addresses and managed DNS records.

use types::ingress::address::Health;
use wire::swarm::v1 as pb;

use super::Snapshot;
use crate::view::{Cell, Part, Table, tone};

/// Returns the parts of the routes' page, as far as the cluster uses these features.
pub(super) fn parts(snapshot: &Snapshot, ingress: &pb::IngressStatus) -> Vec<Part> {
    let zones = ingress.dns_zones.iter();
    let records = zones.flat_map(|zone| zone_rows(snapshot, zone));
    let head = ("DNS records", "Name,Status,Addresses,Zone,Last change");
    let records = Table::unless_empty(head, records);
    let addresses = ingress.addresses.iter().map(|a| address_row(snapshot, a));
    let head = ("Floating addresses", "Address,Status,Holder,Standby,Provider,Last change");
    let addresses = Table::unless_empty(head, addresses);
    let all = [unprotected(ingress), addresses, records];
    all.into_iter().flatten().collect()
}

/// Warns of the sites whose name depends on one machine.
fn unprotected(ingress: &pb::IngressStatus) -> Option<Part> {
    let hosts = &ingress.unprotected_hosts;
    let listed = ingress.unprotected_hosts.len();
    let more = match (ingress.unprotected_count as usize).saturating_sub(listed) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let text = format!(
        "No floating address or managed DNS record protects {}{more}. If the machine that such a \
         name points to fails, its visitors do not reach another one.\nSee `swarmctl ingress \
         address add --help`.",
        hosts.join(", ")
    );
    (listed > 0).then_some(Part::Banner(tone::WARN, text))
}

fn address_row(snapshot: &Snapshot, address: &pb::AddressStatus) -> Vec<Cell> {
    let tone = match Health::from_name(&address.state) {
        Some(Health::Active) if address.problem.is_empty() => tone::GOOD,
        Some(Health::Moving | Health::Probing | Health::Verifying) => tone::BUSY,
        Some(Health::Unavailable | Health::Refused) => tone::BAD,
        Some(Health::Disabled) => tone::IDLE,
        _ => tone::WARN,
    };
    let note = format!("{}\n{}", address.problem, address.hint);
    let provider = match address.provider.as_str() {
        "" => "announced on its link",
        name => name,
    };

    vec![
        Cell::styled("mono strong", &address.address),
        Cell::badge(tone, &address.state).note(note.trim()),
        Cell::link(&address.holder, "node", &address.holder),
        Cell::text(address.standby.join(", ")),
        Cell::text(provider),
        snapshot.ago(address.changed_at_ns).note(&address.reason),
    ]
}

/// Returns a row for each name of a zone, or one for the zone if it has none.
fn zone_rows(snapshot: &Snapshot, zone: &pb::DnsZone) -> Vec<Vec<Cell>> {
    let zone_cell = || Cell::text(&zone.name).note(&zone.provider);
    let zone_badge = if zone.paused {
        Some(Cell::badge(tone::WARN, "paused").note(&zone.problem))
    } else if !zone.problem.is_empty() {
        Some(Cell::badge(tone::BAD, "problem").note(&zone.problem))
    } else {
        None
    };

    if zone.names.is_empty() {
        let idle = if zone.manages_records { "no routed host" } else { "certificates only" };
        let state = zone_badge.unwrap_or_else(|| Cell::badge(tone::IDLE, idle));
        let blank = || Cell::text("");
        let name = Cell::styled("strong", &zone.name);
        return vec![vec![name, state, blank(), zone_cell(), blank()]];
    }

    let row = |name: &pb::DnsName| {
        let state = if !name.problem.is_empty() {
            Cell::badge(tone::BAD, "problem").note(&name.problem)
        } else if let Some(badge) = &zone_badge {
            badge.clone()
        } else if name.unrouted_at_ns > 0 {
            Cell::badge(tone::IDLE, "no route")
        } else if name.addresses.is_empty() {
            Cell::badge(tone::BUSY, "pending")
        } else {
            Cell::badge(tone::GOOD, "managed")
        };
        vec![
            Cell::styled("strong", &name.host),
            state,
            Cell::styled("value", name.addresses.join("\n")),
            zone_cell(),
            snapshot.ago(name.changed_at_ns).note(&name.reason),
        ]
    };
    zone.names.iter().map(row).collect()
}
