//! `volume restore`: restores a volume from a snapshot.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use manager_client::recovery::abandon;
use rpc::Refusal;
use wire::swarm::v1::start_operation_request::Kind;
use wire::swarm::v1::{OperationStatus, StartOperationRequest};

use super::{RepositoryArgs, inner};
use crate::client::{Client, call};
use crate::error::Result;
use crate::member_sets::{MemberArgs, Scope};
use crate::volume::moves::move_group;
use crate::volume::names;
use crate::volume::operation::follow;
use crate::{listing, out, resolve};

/// Flags of `volume restore`. An empty value, as from an unset variable, must not mean the default.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    repository: RepositoryArgs,
    /// ID of the snapshot, or a prefix of it (default: the newest that has the volume's data)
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

/// Restores a volume, and prints its name.
pub(crate) async fn run(client: &Client, mut args: RestoreArgs) -> Result<()> {
    args.volume = names::resolve_path(client, &args.volume).await?;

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
    args.members.give_for_slot(client, Scope::Volume, &args.volume, request.slot).await?;
    let started = start(client, &attempt, request).await?;
    Box::pin(warn_of_inner_volumes(client, &args.volume)).await;
    if args.detach {
        return out::print(&started.id);
    }
    let done = follow(client, &attempt, started).await?;
    let (outcome, node) = (done.outcome.unwrap_or_default(), done.hostname);
    for snapshot in &outcome.snapshots {
        let (id, time) = (&snapshot.id, listing::time(snapshot.time_ns));
        out::note(&format!("restored snapshot {id:.8} of {time} on node {node}"));
    }
    if !outcome.previous_volume.is_empty() {
        let kept = outcome.previous_volume;
        out::note(&format!("the previous data is kept in volume {kept}"));
        Box::pin(crate::volume::host_paths::note_paths(client, &node, &kept)).await;
    }
    out::print(&done.volume)
}

/// Names the volumes inside this one, which the restore leaves as they are.
async fn warn_of_inner_volumes(client: &Client, volume: &str) {
    let found = inner::find(client, &[volume.to_owned()]).await;
    for volume in found.iter().filter(|volume| volume.details.holds_files) {
        out::note_with_hints(&format!(
            "{}; that volume keeps its current data\nhint: restore it by its own name",
            volume.missing_from_backup()
        ));
    }
}

/// Starts the restore. Volumes that must be on the same node move to the new node first, with their
/// current data.
async fn start(
    client: &Client,
    attempt: &str,
    mut request: StartOperationRequest,
) -> Result<OperationStatus> {
    let started = match call(attempt, client.backups().start(request.clone())).await {
        Err(error) if error.is(Refusal::SplitsGroup) => {
            out::note("other volumes must be on the same node, so all of them move first");
            move_group(client, &request.volume, request.slot, &request.node_id).await?;
            request.abandoned_node_id.clear();
            call(attempt, client.backups().start(request.clone())).await?
        }
        answer => answer?,
    };
    if !request.abandoned_node_id.is_empty() {
        // This only shortens the wait for the new task. A deployer may not call it, and an older
        // leader lacks it.
        let _optional = abandon(client, &request.abandoned_node_id).await;
    }
    Ok(started)
}
