//! `volume backup` and `cluster backup --target`: create a snapshot on a backup target.

use std::time::Duration;

use clap::Args;
use wire::swarm::v1::start_operation_request::Kind;
use wire::swarm::v1::{OperationStatus, StartOperationRequest};

use super::RepositoryArgs;
use crate::client::{Client, call};
use crate::error::Result;
use crate::out;
use crate::parse::scalar;
use crate::volume::operation::perform;

/// Flags of `volume backup`.
#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// Read the files without a pause; only for files that do not change
    #[arg(long, conflicts_with = "max_pause")]
    live: bool,
    /// Take a snapshot that pauses containers for at most this long (default: 10s)
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    max_pause: Option<Duration>,
    /// Print the ID of the operation instead of waiting for it
    #[arg(short, long)]
    detach: bool,
    /// Volume name, or an absolute host path
    #[arg(value_name = "VOLUME", value_parser = crate::volume::host_paths::volume_argument)]
    volume: String,
}

/// Backs up a volume, and prints the ID of the snapshot.
pub(crate) async fn run(client: &Client, args: BackupArgs) -> Result<()> {
    let request = StartOperationRequest {
        live: args.live,
        max_pause_secs: args.max_pause.map_or(0, |pause| pause.as_secs().max(1)),
        ..args.repository.request(Kind::Backup, &args.volume)
    };
    let attempt = format!("back up volume {}", args.volume);
    match args.detach {
        true => out::print(&call(&attempt, client.backups().start(request)).await?.id),
        false => print_snapshot(perform(client, &attempt, request).await?),
    }
}

/// Backs up the cluster state to a target, and prints the ID of the snapshot.
pub(crate) async fn backup_cluster(client: &Client, target: String) -> Result<()> {
    let (target, slot) = (Some(target), None);
    let request = RepositoryArgs { target, slot }.request(Kind::Backup, "");
    print_snapshot(perform(client, "back up the cluster state", request).await?)
}

fn print_snapshot(done: OperationStatus) -> Result<()> {
    let outcome = done.outcome.unwrap_or_default();
    let snapshot = outcome.snapshots.first().cloned().unwrap_or_default();
    let pause = match Duration::from_millis(outcome.paused_ms) {
        Duration::ZERO => String::new(),
        pause => format!(
            "; containers were paused for {}",
            out::human::go_duration(pause)
        ),
    };
    let size = out::human::bytes(snapshot.bytes);
    out::note(&format!("stored {size} on target {}{pause}", done.target));
    out::print(&format!("{:.8}", snapshot.id))
}
