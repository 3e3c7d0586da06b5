//! The steps of recovering a lost node's volumes, and the words that describe its plan.
//!
//! The leader's plan divides the node's volumes into *groups*, each of which is recovered together
//! on one destination. A *target* is a location that stores backups.

mod search;

use types::Timestamp;
use wire::swarm::v1::recovered_volume::Source;
use wire::swarm::v1::{
    AbandonNodeRequest, HeldVolume, OperationStatus, RecoveryGroup, RecoveryRequest,
};

pub use self::search::{Search, search_backups};
use crate::client::{Client, call};
use crate::error::Result;
use crate::out::human;

/// Ends the leader's wait for a node that the user has declared to be off.
///
/// # Errors
/// Fails if the leader rejects the call.
pub async fn abandon(client: &Client, node_id: &str) -> Result<()> {
    let request = AbandonNodeRequest { node_id: node_id.to_owned() };
    match call("mark the node as down", client.node_loss().abandon(request)).await {
        Err(error) if error.is_not_found() => Ok(()),
        answer => answer.map(drop),
    }
}

/// Takes the next step for a group of volumes, and returns the restores to wait for. Repeat it
/// after they have succeeded, until it returns none.
///
/// # Errors
/// Fails if the group cannot be recovered.
pub async fn advance(client: &Client, request: &RecoveryRequest) -> Result<Vec<OperationStatus>> {
    let attempt = format!("recover {}", request.volumes.join(", "));
    let progress = call(&attempt, client.node_loss().recover(request.clone())).await?;
    Ok(progress.operations)
}

/// Returns the volumes of a group, each with the source of its data.
pub fn volumes(group: &RecoveryGroup) -> impl Iterator<Item = (&HeldVolume, Source)> {
    let all = group.volumes.iter();
    all.filter_map(|one| Some((one.volume.as_ref()?, one.source())))
}

/// Returns the names of a group's volumes.
pub fn names(group: &RecoveryGroup) -> Vec<String> {
    volumes(group).map(|(one, _)| one.name.clone()).collect()
}

/// Whether a group has nothing to restore and no service waits for it. A recovery is complete
/// without such a group.
pub fn is_skipped(group: &RecoveryGroup) -> bool {
    !group.problem.is_empty()
        && volumes(group)
            .all(|(volume, source)| volume.services.is_empty() && source == Source::Empty)
}

/// Describes the age and the target of the backup that a volume is recovered from.
pub fn newest_backup(volume: &HeldVolume, now: Timestamp) -> String {
    let Some(backup) = &volume.backup else {
        return "none".to_owned();
    };
    let kind = if backup.dump { "a dump in " } else { "" };
    let age = human::ago(Timestamp(backup.time_ns), now).to_lowercase();
    format!("{age} ({kind}{})", backup.target)
}

/// Describes what a recovery does with a volume.
pub fn action(
    group: &RecoveryGroup,
    volume: &HeldVolume,
    source: Source,
    allow_empty: bool,
) -> String {
    if is_skipped(group) {
        return "skip".to_owned();
    }

    let to = &group.destination;
    match source {
        _ if !group.problem.is_empty() => "keep waiting".to_owned(),
        Source::Backup if group.is_active => format!("being restored on {to}"),
        Source::Backup => format!("restore on {to}"),
        Source::Restored => format!("use the restored copy on {to}"),
        _ if group.is_active && !allow_empty => "keep waiting".to_owned(),
        _ if volume.other_copies.contains(to) => format!("use the older copy on {to}"),
        Source::Empty | Source::Unspecified => format!("start empty on {to}"),
    }
}
