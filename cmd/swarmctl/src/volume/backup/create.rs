//! `volume backup` and `cluster backup --target`: create a snapshot on a backup target.

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use manager_client::inner_volumes;
use wire::swarm::v1::start_operation_request::Kind;
use wire::swarm::v1::{OperationStatus, StartOperationRequest};

use super::RepositoryArgs;
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::out;
use crate::out::inspect::combine_errors;
use crate::parse::scalar;
use crate::volume::names;
use crate::volume::operation::{follow, list_operations, start_after_backups};

/// Flags of `volume backup`.
#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Read the files without a pause; only for files that do not change
    #[arg(long, conflicts_with = "max_pause")]
    live: bool,
    /// Pause the containers for at most this long, to get consistent files (default: 10s)
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    max_pause: Option<Duration>,
    /// Print the ID of the operation instead of waiting for it
    #[arg(short, long)]
    detach: bool,
    /// Volume names or absolute host paths; several on one node are captured at the same moment
    #[arg(required = true, value_name = "VOLUME")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    volumes: Vec<String>,
}

/// Backs up volumes, and prints the ID of each backup.
pub(crate) async fn run(client: &Client, mut args: BackupArgs) -> Result<()> {
    for volume in &mut args.volumes {
        *volume = names::resolve(client, volume).await?;
    }

    let requested = args.volumes.clone();
    add_inner_volumes(client, &mut args).await;

    let Some((first, others)) = args.volumes.split_first() else {
        return Ok(());
    };
    let request = StartOperationRequest {
        live: args.live,
        max_pause_secs: args.max_pause.map_or(0, |pause| pause.as_secs().max(1)),
        other_volumes: others.to_vec(),
        ..args.repository.request(Kind::Backup, first)
    };
    let attempt = format!("back up volume {}", args.volumes.join(", "));
    let started = start_after_backups(client, &attempt, &request).await?;
    if started.other_ids.len() != others.len() {
        return Err(CliError::Failed(format!(
            "cannot {attempt}: the leader has started only the backup of {first}\nhint: upgrade \
             the managers, or name one volume at a time"
        )));
    }
    let other_ids = started.other_ids.clone();
    let mut all = vec![started];
    for id in &other_ids {
        all.extend(list_operations(client, id).await?);
    }
    let mut errors = Vec::new();
    for status in all {
        let attempt = format!("back up volume {}", status.volume);
        // Scripts expect one line for each volume that they have named.
        let is_requested = requested.contains(&status.volume);
        if args.detach {
            if is_requested {
                out::print(&status.id)?;
            }
            continue;
        }

        match follow(client, &attempt, status).await {
            Ok(done) if is_requested => print_snapshot(done)?,
            Ok(done) => {
                let volume = done.volume.clone();
                let id = note_outcome(done);
                out::note(&format!("volume {volume} has backup {id}"));
            }
            Err(error) => errors.push(error),
        }
    }
    combine_errors(errors)
}

/// Adds the image volumes that are backed up with the named ones, and warns of the others.
async fn add_inner_volumes(client: &Client, args: &mut BackupArgs) {
    let found = inner_volumes::find(client, &args.volumes).await;
    for volume in found {
        // The slot of a request applies to all its volumes, and an image volume has only one.
        let can_join = volume.is_on_same_node && args.repository.slot.is_none();
        if volume.details.has_backups && can_join {
            let path = &volume.details.path;
            out::note(&format!("{path} is in volume {}, which is backed up too", volume.name));
            args.volumes.push(volume.name);
        } else if volume.details.holds_files {
            let warning = volume.missing_from_backup();
            out::note_with_hints(&format!("{warning}\nhint: back it up by its own name"));
        }
    }
}

/// Backs up the cluster state to a target, and prints the ID of the backup.
pub(crate) async fn backup_cluster(client: &Client, target: String) -> Result<()> {
    let (target, slot) = (Some(target), None);
    let request = RepositoryArgs { target, slot }.request(Kind::Backup, "");
    let attempt = "back up the cluster state";
    let started = start_after_backups(client, attempt, &request).await?;
    print_snapshot(follow(client, attempt, started).await?)
}

fn print_snapshot(done: OperationStatus) -> Result<()> {
    out::print(&note_outcome(done))
}

/// Describes a finished backup, and returns the short ID of the backup.
fn note_outcome(done: OperationStatus) -> String {
    let outcome = done.outcome.unwrap_or_default();
    let snapshot = outcome.snapshots.first().cloned().unwrap_or_default();
    let pause = match Duration::from_millis(outcome.paused_ms) {
        Duration::ZERO => String::new(),
        pause => format!("; containers were paused for {}", out::human::go_duration(pause)),
    };
    let size = out::human::bytes(snapshot.bytes);
    out::note(&format!("stored {size} on target {}{pause}", done.target));
    if !outcome.message.is_empty() {
        out::note_with_hints(&format!("warning: {}", outcome.message));
    }
    format!("{:.8}", snapshot.id)
}
