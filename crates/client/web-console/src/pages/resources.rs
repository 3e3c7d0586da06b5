//! Networks, volumes with their backups, and routes with their certificates.

use manager_client::out::human;
use types::Timestamp;
use wire::api;
use wire::swarm::v1::{self as pb, OperationPhase, volume_location::Status};

use super::Snapshot;
use crate::view::{Cell, Page, Part, Table, tone};

pub(crate) fn networks(snapshot: &Snapshot, networks: Vec<api::Network>) -> Page {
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

fn volume_rows(snapshot: &Snapshot, volume: &pb::LocalVolume) -> Vec<Vec<Cell>> {
    let problems: Vec<_> = volume.problems.iter().map(|p| p.message.as_str()).collect();
    let row = |at: &pb::VolumeLocation| {
        let tone = match at.status() {
            Status::Pinned | Status::Preferred if at.node_is_up => tone::GOOD,
            Status::Pinned | Status::Missing => tone::BAD,
            Status::Unprotected | Status::Current => tone::WARN,
            _ => tone::IDLE,
        };
        let backup = |slot: &u64| {
            let name = volume.name.as_str();
            let mut cell = snapshot.button("Back up now", "volume/backup", (name, name))?;
            cell.href += &format!("&slot={slot}");
            Some(cell)
        };
        vec![
            Cell::styled("strong", &volume.name).note(problems.join("; ")),
            Cell::badge(tone, at.status().as_str_name().to_lowercase()),
            Cell::link(&at.hostname, "node", &at.node_id),
            Cell::text(volume.services.join(", ")),
            at.slots.first().and_then(backup).unwrap_or_default(),
        ]
    };
    volume.locations.iter().map(row).collect()
}

fn backup_name(volume: &str, slot: u64) -> String {
    match (volume, slot) {
        ("", _) => "cluster state".to_owned(),
        (_, ..=1) => volume.to_owned(),
        _ => format!("{volume} (slot {slot})"),
    }
}

fn backup_status(backup: &pb::BackupHealth) -> Cell {
    match (backup.problem.as_str(), backup.last_success_ns) {
        ("", 0) => Cell::badge(tone::WARN, "pending").note("no backup has been taken yet"),
        ("", _) => health(""),
        _ => health(&backup.message),
    }
}

fn health(problem: &str) -> Cell {
    match problem {
        "" => Cell::badge(tone::GOOD, "ok"),
        _ => Cell::badge(tone::BAD, "problem").note(problem),
    }
}

pub(crate) fn volumes(
    snapshot: &Snapshot,
    volumes: &[pb::LocalVolume],
    backups: &[pb::BackupHealth],
    mut operations: Vec<pb::OperationStatus>,
) -> Page {
    let empty = ("No volumes yet. They appear when a service mounts one.", "");
    let rows = volumes
        .iter()
        .flat_map(|volume| volume_rows(snapshot, volume));
    let volumes = Table::new(("", "Volume,Status,Node,Services,"), rows, empty);
    let backup = |one: &pb::BackupHealth| {
        vec![
            Cell::styled("strong", backup_name(&one.volume, one.slot)),
            backup_status(one),
            Cell::text(&one.target),
            Cell::styled("mono", &one.cron),
            snapshot.ago(one.last_success_ns),
            snapshot.ago(one.last_check_ns),
            snapshot.ago(one.last_verified_ns),
        ]
    };
    let head = (
        "Backups",
        "Of,Status,Target,Schedule,Last success,Checked,Verified",
    );
    let add = "swarmctl backup target add --help";
    let empty = ("Nothing is backed up yet. Add a target first.", add);
    let backups = Table::new(head, backups.iter().map(backup), empty);
    let operation = |one: pb::OperationStatus| {
        let phase = match one.phase() {
            OperationPhase::Done => Cell::badge(tone::GOOD, "done"),
            OperationPhase::Failed => Cell::badge(tone::BAD, "failed"),
            _ => Cell::badge(tone::BUSY, "running"),
        };
        vec![
            snapshot.ago(one.created_at_ns),
            Cell::text(format!(
                "{} of {}",
                one.kind,
                backup_name(&one.volume, one.slot)
            )),
            phase.note(one.outcome.unwrap_or_default().message),
            Cell::text(one.hostname),
        ]
    };
    operations.sort_by_key(|one| std::cmp::Reverse(one.created_at_ns));
    let head = ("Operations", "Started,Operation,Status,Node");
    let empty = ("No recent backups or restores.", "");
    let operations = Table::new(head, operations.into_iter().map(operation), empty);
    let parts = [volumes, backups, operations].map(Part::Table);
    Page::new("volumes", "Volumes and backups", parts.into())
}

pub(crate) fn routes(
    snapshot: &Snapshot,
    ingress: &pb::IngressStatus,
    routes: &[pb::RouteStatus],
) -> Page {
    let route = |route: &pb::RouteStatus| {
        let left = Timestamp(route.not_after_ns).since(snapshot.now);
        let expiry = match route.not_after_ns {
            0 => String::new(),
            _ if left.is_zero() => "expired".into(),
            _ => format!("expires in {}", human::duration(left).to_lowercase()),
        };
        vec![
            Cell::styled("strong", &route.route),
            health(&route.problem),
            match route.service.as_str() {
                "" => Cell::text("web console"),
                name => Cell::link(name, "service", name).note(&route.target),
            },
            Cell::text(route.ready_tasks),
            Cell::text(&route.issuer).note(expiry),
        ]
    };
    let empty = match ingress.enabled {
        true => ("No service has a route yet.", ""),
        false => ("The HTTPS ingress is off.", "swarmctl ingress enable"),
    };
    let head = ("", "Route,Status,Service,Ready tasks,Certificate");
    let mut parts = vec![Part::Table(Table::new(
        head,
        routes.iter().map(route),
        empty,
    ))];
    let proxy = |proxy: &pb::ProxyStatus| {
        let tone = if proxy.state == "ready" {
            tone::GOOD
        } else {
            tone::WARN
        };
        vec![
            Cell::link(&proxy.node, "node", &proxy.node),
            Cell::badge(tone, &proxy.state).note(proxy.problems.join("; ")),
            Cell::text(if proxy.entry { "yes" } else { "no" }),
        ]
    };
    if ingress.enabled {
        let (head, rows) = (("Proxies", "Node,Status,Entry node"), ingress.nodes.iter());
        parts.push(Part::Table(Table::new(
            head,
            rows.map(proxy),
            ("None.", ""),
        )));
    }
    Page::new("routes", "Routes and certificates", parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_ok_only_after_it_has_succeeded() {
        let status = |problem: &str, last_success_ns| {
            let backup = pb::BackupHealth {
                problem: problem.to_owned(),
                message: problem.to_owned(),
                last_success_ns,
                ..<_>::default()
            };
            backup_status(&backup).text
        };
        let all = [status("", 0), status("", 1), status("damaged", 1)];
        assert_eq!(all, ["pending", "ok", "problem"]);
    }
}
