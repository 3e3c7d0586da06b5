//! `volume backup` and `volume restore`: they start an operation and wait for its end.

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use tokio::time::{Instant, sleep};
use wire::swarm::v1::start_operation_request::Kind;
use wire::swarm::v1::{OperationPhase, OperationStatus, StartOperationRequest};

use super::{RepositoryArgs, show};
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::parse::scalar;
use crate::{out, resolve};

const POLL_PERIOD: Duration = Duration::from_millis(250);

/// How long the managers may be unavailable before a command stops waiting.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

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
    /// Volume name
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: String,
}

/// Flags of `volume restore`. An empty value, as from an unset variable, must not mean the default.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// ID of the snapshot, or a prefix of it (default: the newest)
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    snapshot: Option<String>,
    /// Restore into a new volume of this name, and leave the volume as it is
    #[arg(long = "as", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    new_name: Option<String>,
    /// Node to restore on (default: the node of the volume)
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Confirm that this unreachable node, which holds the volume, is off
    #[arg(long, value_name = "NODE")]
    abandon: Option<String>,
    /// Print the ID of the operation instead of waiting for it
    #[arg(short, long)]
    detach: bool,
    /// Name of the volume that was backed up
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: String,
}

/// Backs up a volume, and prints the ID of the snapshot.
pub(crate) async fn backup(client: &Client, args: BackupArgs) -> Result<()> {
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

/// Restores a volume, and prints its name.
pub(crate) async fn restore(client: &Client, args: RestoreArgs) -> Result<()> {
    let id_of = async |node: &Option<String>| match node {
        Some(name) => resolve::node(client, name).await.map(|node| node.id),
        None => Ok(String::new()),
    };
    let request = StartOperationRequest {
        snapshot: args.snapshot.unwrap_or_default(),
        new_name: args.new_name.unwrap_or_default(),
        node_id: id_of(&args.node).await?,
        abandoned_node_id: id_of(&args.abandon).await?,
        ..args.repository.request(Kind::Restore, &args.volume)
    };
    let attempt = format!("restore volume {}", args.volume);
    if args.detach {
        return out::print(&call(&attempt, client.backups().start(request)).await?.id);
    }
    let done = perform(client, &attempt, request).await?;
    let (outcome, node) = (done.outcome.unwrap_or_default(), done.hostname);
    for snapshot in &outcome.snapshots {
        let (id, time) = (&snapshot.id, show::time(snapshot.time_ns));
        out::note(&format!(
            "restored snapshot {id:.8} of {time} on node {node}"
        ));
    }
    if !outcome.previous_volume.is_empty() {
        let kept = outcome.previous_volume;
        out::note(&format!("the previous data is kept in volume {kept}"));
    }
    out::print(&done.volume)
}

/// Starts an operation, and waits until it has succeeded.
pub(crate) async fn perform(
    client: &Client,
    attempt: &str,
    request: StartOperationRequest,
) -> Result<OperationStatus> {
    let mut status = call(attempt, client.backups().start(request)).await?;
    let (mut last_line, mut last_contact) = (None::<String>, Instant::now());
    loop {
        if let Some(line) = step(&status).filter(|line| last_line.as_ref() != Some(line)) {
            out::note(last_line.insert(line));
        }
        match status.phase() {
            OperationPhase::Done => return Ok(status),
            OperationPhase::Failed => {
                let why = status.outcome.unwrap_or_default().message;
                return Err(CliError::Failed(format!("cannot {attempt}: {why}")));
            }
            _ => sleep(POLL_PERIOD).await,
        }
        match show::list_operations(client, &status.id).await {
            Ok(mut found) => {
                (status, last_contact) = (found.pop().unwrap_or(status), Instant::now())
            }
            Err(error) if error.is_passing() && last_contact.elapsed() < OUTAGE_TIMEOUT => {}
            Err(error) if error.is_passing() => {
                let text = format!("{error}; operation {} continues", status.id);
                return Err(CliError::NotConverged(text));
            }
            Err(error) => return Err(error),
        }
    }
}

fn step(status: &OperationStatus) -> Option<String> {
    let (id, kind, node) = (&status.id, status.kind.as_str(), &status.hostname);
    match (kind, status.phase()) {
        ("backup" | "restore", OperationPhase::Assigned) => {
            Some(format!("{kind} {id:.12} started on node {node}"))
        }
        ("move", OperationPhase::Assigned) => Some(format!(
            "move {id:.12} started: {} from node {} to node {node}",
            status.moved_volumes.join(", "),
            status.source_hostname
        )),
        ("move", OperationPhase::Running) => show::progress(status),
        ("move", OperationPhase::Stopping) => Some("copied; stopping the tasks".to_owned()),
        ("move", OperationPhase::Swapping) => Some("copying the last changes".to_owned()),
        (_, OperationPhase::Stopping) => Some("downloaded; stopping the volume's tasks".to_owned()),
        _ => None,
    }
}
