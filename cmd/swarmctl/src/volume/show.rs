//! `volume ls` and `volume inspect`.

use manager_client::replication::{REPLICATED, state_of};
use serde_json::{Value, json};
use wire::swarm::v1::volume_location::Status;
use wire::swarm::v1::{BackupHealth, LocalVolume, VolumeLocation};

use super::backup;
use crate::client::Client;
use crate::error::Result;
use crate::out::listing::{ListArgs, Listing, Row};
use crate::parse::filter::Filters;
use crate::{out, show};

fn status(location: &VolumeLocation) -> String {
    show::dashed(location.status().as_str_name())
}

/// Prints one row for each node that holds a volume.
pub(super) async fn ls(client: &Client, args: &ListArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["name", "node", "service", "status"])?;
    let passes = |key: &str, matches: &dyn Fn(&str) -> bool| {
        filters.get(key).is_empty() || filters.get(key).iter().any(|wanted| matches(wanted))
    };

    let mut volumes = super::list(client, <_>::default()).await?;
    volumes.retain(|volume| {
        passes("name", &|prefix| volume.name.starts_with(prefix))
            && passes("service", &|name| volume.services.iter().any(|s| s == name))
    });
    let mut backups = backup::show::health(client).await;
    backups.retain(|health| volumes.iter().any(|volume| volume.name == health.volume));

    let mut rows = Vec::new();
    for volume in &mut volumes {
        volume.locations.sort_by(|a, b| a.hostname.cmp(&b.hostname));
        let listed = volume.locations.iter().filter(|location| {
            passes("node", &|node| location.hostname == node || location.node_id.starts_with(node))
                && passes("status", &|wanted| status(location) == wanted)
        });
        let rows_max = if args.quiet { 1 } else { usize::MAX };
        rows.extend(listed.take(rows_max).map(|location| row(volume, location, &backups)));
    }

    let listing = Listing {
        columns: &[
            ("Name", "VOLUME NAME"),
            ("Node", "NODE"),
            ("Status", "STATUS"),
            ("Services", "SERVICES"),
            ("LastBackup", "LAST BACKUP"),
        ],
        extra: &[("ID", "ID"), ("NodeID", "NODE ID")],
        table: None,
        rows,
    };
    out::list(&listing, args)?;

    super::warn::print_problems(&volumes);
    backup::show::warn(&backups);
    Ok(())
}

fn row(volume: &LocalVolume, location: &VolumeLocation, backups: &[BackupHealth]) -> Row {
    let last_backup = backup::show::last_backup(backups, &volume.name, &location.slots);
    let is_copy = matches!(location.status(), Status::Primary | Status::Standby);
    let detail = if !location.node_is_up {
        Some("node unavailable".to_owned())
    } else if is_copy {
        volume.mirror.as_ref().map(|group| state_of(group, &volume.name))
    } else {
        None
    };
    let status = match detail.filter(|detail| detail != REPLICATED) {
        Some(detail) => format!("{} ({detail})", status(location)),
        None => status(location),
    };

    Row::from_iter([
        // A volume is identified by its name, and `--quiet` prints this field.
        ("ID".to_owned(), json!(volume.name)),
        ("Name".to_owned(), json!(volume.name)),
        ("Node".to_owned(), json!(location.hostname)),
        ("NodeID".to_owned(), json!(location.node_id)),
        ("Status".to_owned(), json!(status)),
        ("Services".to_owned(), json!(volume.services.join(","))),
        ("LastBackup".to_owned(), json!(last_backup)),
    ])
}

/// A volume as `inspect` shows it.
pub(super) fn value(volume: &LocalVolume) -> Value {
    let mut shown = json!({
        "Name": volume.name,
        "Locations": show::each(&volume.locations, |at| json!({
            "NodeID": at.node_id, "Hostname": at.hostname, "NodeAvailable": at.node_is_up,
            "Status": status(at), "Slots": at.slots, "Tasks": at.tasks,
        })),
        "Services": volume.services,
        "Problems": show::each(&volume.problems, |problem| json!({
            "Kind": problem.kind, "Message": problem.message, "Hint": problem.hint,
        })),
    });
    if let Some(group) = &volume.mirror {
        shown["Replication"] = super::replication::value(group, &volume.name);
    }
    shown
}
