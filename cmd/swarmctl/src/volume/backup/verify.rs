//! `backup verify`: restores a snapshot into temporary files, and deletes them again.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use wire::swarm::v1::StartOperationRequest;
use wire::swarm::v1::start_operation_request::Kind;

use super::RepositoryArgs;
use crate::client::Client;
use crate::error::Result;
use crate::volume::names;
use crate::volume::operation::{follow, start_after_backups};
use crate::{listing, out, resolve};

/// Flags of `backup verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// ID of the backup, or a prefix of it (default: the one that a restore would take)
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    snapshot: Option<String>,
    /// Node that holds the temporary copy (default: the node of the volume)
    #[arg(long, value_name = "NODE", requires = "volume")]
    node: Option<String>,
    /// Print the ID of the operation instead of waiting for it
    #[arg(short, long)]
    detach: bool,
    /// Volume name, or an absolute host path (default: the cluster state)
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: Option<String>,
}

/// Makes a trial restore, and prints the ID of the backup.
pub(super) async fn run(client: &Client, mut args: VerifyArgs) -> Result<()> {
    if let Some(volume) = &mut args.volume {
        *volume = names::resolve_path(client, volume).await?;
    }

    let node_id = match &args.node {
        Some(name) => resolve::node(client, name).await?.id,
        None => String::new(),
    };
    let volume = args.volume.as_deref().unwrap_or_default();
    let request = StartOperationRequest {
        snapshot: args.snapshot.unwrap_or_default(),
        node_id,
        ..args.repository.request(Kind::Verify, volume)
    };
    let what = match volume {
        "" => "the cluster state".to_owned(),
        name => format!("volume {name}"),
    };
    let attempt = format!("verify the backup of {what}");
    let started = start_after_backups(client, &attempt, &request).await?;
    if args.detach {
        return out::print(&started.id);
    }

    let done = follow(client, &attempt, started).await?;
    let mut snapshots = done.outcome.unwrap_or_default().snapshots;
    let snapshot = snapshots.pop().unwrap_or_default();
    let (time, size) = (listing::time(snapshot.time_ns), out::human::bytes(snapshot.bytes));
    out::note(&format!(
        "the backup of {what} from {time} can be restored; {size} were verified on node {}",
        done.hostname
    ));
    out::print(&format!("{:.8}", snapshot.id))
}
