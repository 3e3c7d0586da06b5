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
        let options: Vec<_> =
            flags.into_iter().filter_map(|(is_set, label)| is_set.then_some(label)).collect();
        let users: Vec<_> = snapshot
            .overview
            .services
            .iter()
            .filter(|service| service.networks.contains(&name))
            .map(|service| service.name.as_str())
            .collect();

        vec![
            Cell::styled("strong", &name),
            Cell::styled("mono", subnets.join(", ")),
            Cell::text(options.join(", ")),
            Cell::text(users.join(", ")),
        ]
    };

    let empty = ("No networks yet.", "swarmctl network create backend");
    let head = ("", "Network,Subnets,Options,Services");
    let mut table = Table::new(head, networks.into_iter().map(row), empty);
    table.rows.sort_by(|a, b| a[0].text.cmp(&b[0].text));
    Page::new("networks", "Networks", vec![Part::Table(table)])
}
