//! `volume restore`: restores a volume from a backup.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use manager_client::inner_volumes;
use manager_client::recovery::abandon;
use rpc::Refusal;
use wire::swarm::v1::start_operation_request::Kind;
use wire::swarm::v1::{OperationStatus, StartOperationRequest};

use super::RepositoryArgs;
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::member_sets::{MemberArgs, Scope};
use crate::out::inspect::combine_errors;
use crate::volume::moves::move_group;
use crate::volume::names;
use crate::volume::operation::{self, follow, list_operations};
use crate::{listing, out, resolve};

/// Flags of `volume restore`. An empty value, as from an unset variable, must not mean the default.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// ID of the backup, or a prefix of it (default: the newest that has the volume's data)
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
    #[command(flatten)]
    members: MemberArgs,
    /// Name of the volume that was backed up, or an absolute host path
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: String,
}

/// Restores a volume with the image volumes inside it, and prints its name.
pub(crate) async fn run(client: &Client, mut args: RestoreArgs) -> Result<()> {
    args.volume = names::resolve_path(client, &args.volume).await?;

    let id_of = async |node: &Option<String>| match node {
        Some(name) => resolve::node(client, name).await.map(|node| node.id),
        None => Ok(String::new()),
    };
    let mut request = StartOperationRequest {
        snapshot: args.snapshot.unwrap_or_default().to_ascii_lowercase(),
        new_name: args.new_name.unwrap_or_default(),
        node_id: id_of(&args.node).await?,
        abandoned_node_id: id_of(&args.abandon).await?,
        ..args.repository.request(Kind::Restore, &args.volume)
    };
    let gaps = inner_volumes::add_to_restore(client, &mut request).await?;

    args.members.give_for_slot(client, Scope::Volume, &args.volume, request.slot).await?;
    for volume in &request.other_volumes {
        args.members.give(client, Scope::Volume, volume).await?;
        out::note(&format!("volume {volume} lies inside it, and is restored too"));
    }
    let started = start(client, &format!("restore volume {}", args.volume), request).await?;
    for warning in gaps.warnings() {
        out::note_with_hints(&warning);
    }

    let warn_of_doubt = || gaps.doubt().into_iter().for_each(out::note_with_hints);
    if args.detach {
        warn_of_doubt();
        return out::print(&started.id);
    }

    let name = started.volume.clone();
    let result = finish_all(client, &args.volume, started).await;

    // A restore usually fails for the cause that made its snapshot unreadable, and then says so.
    let has_failed = matches!(result, Err(CliError::Failed(_)));
    if !has_failed {
        warn_of_doubt();
    }
    result?;
    out::print(&name)
}

/// Waits for a restore of `source`, and for those that have started with it.
async fn finish_all(client: &Client, source: &str, started: OperationStatus) -> Result<()> {
    let mut others = Vec::new();
    for id in &started.other_ids {
        others.extend(list_operations(client, id).await?);
    }

    let mut errors = Vec::from_iter(finish(client, source, started).await.err());
    for other in others {
        let source = other.volume.clone();
        errors.extend(finish(client, &source, other).await.err());
    }
    combine_errors(errors)
}

/// Waits for one restore, and describes its result.
async fn finish(client: &Client, source: &str, started: OperationStatus) -> Result<()> {
    let done = follow(client, &format!("restore volume {source}"), started).await?;
    let (outcome, node) = (done.outcome.unwrap_or_default(), done.hostname);
    for snapshot in &outcome.snapshots {
        let (id, time) = (&snapshot.id, listing::time(snapshot.time_ns));
        out::note(&format!("restored backup {id:.8} of {time} on node {node}"));
    }
    if !outcome.message.is_empty() {
        out::note_with_hints(&format!("warning: {}", outcome.message));
    }
    if !outcome.previous_volume.is_empty() {
        let kept = outcome.previous_volume;
        out::note(&format!("the previous data is kept in volume {kept}"));
        crate::volume::host_paths::note_paths(client, &node, &kept).await;
    }
    Ok(())
}

/// Starts the restore. Volumes that must be on the same node move to the new node first, with their
/// current data.
async fn start(
    client: &Client,
    attempt: &str,
    mut request: StartOperationRequest,
) -> Result<OperationStatus> {
    let started = match operation::start(client, attempt, request.clone()).await {
        Err(error) if error.is(Refusal::SplitsGroup) => {
            out::note("other volumes must be on the same node, so all of them move first");
            move_group(client, &request.volume, request.slot, &request.node_id).await?;
            request.abandoned_node_id.clear();
            call(attempt, client.backups().start(request.clone())).await?
        }
        answer => answer?,
    };
    if !request.abandoned_node_id.is_empty() {
        // This only shortens the wait for the new task. A deployer may not call it.
        let _optional = abandon(client, &request.abandoned_node_id).await;
    }
    Ok(started)
}
