//! The list of networks.

use wire::api;

use super::Snapshot;
use crate::view::{Cell, Page, Part, Table};

pub(crate) fn list(snapshot: &Snapshot, networks: Vec<api::Network>) -> Page {
    let row = |network: api::Network| {
        let spec = network.spec.unwrap_or_default();
        let name = spec.annotations.unwrap_or_default().name;
        let configs = network.ipam.unwrap_or_default().configs;
        let subnets: Vec<_> = configs.into_iter().map(|config| config.subnet).collect();
        let flags = [
            (spec.ingress, "routing mesh"),
            (spec.internal, "internal"),
            (spec.attachable, "attachable"),
        ];
        let flags: Vec<_> = flags.iter().filter(|f| f.0).map(|f| f.1).collect();
        let services = snapshot.overview.services.iter();
        let users = services.filter(|service| service.networks.contains(&name));
        let users: Vec<_> = users.map(|service| service.name.as_str()).collect();
        vec![
            Cell::styled("strong", &name),
            Cell::styled("mono", subnets.join(", ")),
            Cell::text(flags.join(", ")),
            Cell::text(users.join(", ")),
        ]
    };
    let empty = ("No networks yet.", "swarmctl network create backend");
    let head = ("", "Network,Subnets,Options,Services");
    let mut table = Table::new(head, networks.into_iter().map(row), empty);
    table.rows.sort_by(|a, b| a[0].text.cmp(&b[0].text));
    Page::new("networks", "Networks", vec![Part::Table(table)])
}
