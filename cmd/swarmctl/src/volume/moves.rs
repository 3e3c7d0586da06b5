//! `volume move`, and the moves of `node drain --move-volumes`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use manager_client::replication;
use wire::swarm::v1::start_operation_request::Kind;
use wire::swarm::v1::volume_location::Status;
use wire::swarm::v1::{ListLocalVolumesRequest, PromoteMirrorRequest, StartOperationRequest};

use super::operation::{perform, start};
use super::{host_paths, promote};
use crate::client::Client;
use crate::error::Result;
use crate::member_sets::{MemberArgs, Scope};
use crate::volume::names;
use crate::wait::WaitArgs;
use crate::{out, resolve};

/// Flags of `volume move`.
#[derive(Debug, Args)]
pub(crate) struct MoveArgs {
    /// Slot of the replica whose copy to move, if each replica has one
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    slot: Option<u64>,
    /// Print the ID of the operation instead of waiting for it
    #[arg(short, long)]
    detach: bool,
    #[command(flatten)]
    members: MemberArgs,
    /// Volume name, or an absolute host path
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: String,
    /// Hostname or ID of the destination (default: a node that can run the volume's tasks)
    #[arg(value_name = "NODE", value_parser = NonEmptyStringValueParser::new())]
    node: Option<String>,
}

fn request(volume: &str, slot: u64) -> StartOperationRequest {
    StartOperationRequest {
        kind: Kind::Move.into(),
        volume: volume.to_owned(),
        slot,
        ..<_>::default()
    }
}

/// Moves a volume, and prints its name.
pub(super) async fn run(client: &Client, mut args: MoveArgs) -> Result<()> {
    args.volume = names::resolve(client, &args.volume).await?;

    let mut request = request(&args.volume, args.slot.unwrap_or_default());
    if let Some(node) = &args.node {
        request.node_id = resolve::node(client, node).await?.id;
    }
    // A replicated volume moves by getting a new primary.
    if request.slot <= 1 && !replication::list(client, &args.volume).await?.is_empty() {
        let request =
            PromoteMirrorRequest { volume: args.volume, node_id: request.node_id, force: false };
        let wait = WaitArgs { detach: args.detach, ..WaitArgs::default() };
        return promote::promote(client, "move", request, &wait).await;
    }
    args.members.give_for_slot(client, Scope::Volume, &args.volume, request.slot).await?;
    if args.detach {
        let attempt = format!("move volume {}", args.volume);
        return out::print(&start(client, &attempt, request).await?.id);
    }
    move_and_wait(client, request).await?;
    out::print(&args.volume)
}

/// Moves a volume to a node, together with the volumes that must be on the same node.
pub(super) async fn move_group(client: &Client, volume: &str, slot: u64, to: &str) -> Result<()> {
    let request = StartOperationRequest { node_id: to.to_owned(), ..request(volume, slot) };
    move_and_wait(client, request).await
}

async fn move_and_wait(client: &Client, request: StartOperationRequest) -> Result<()> {
    let attempt = format!("move volume {}", request.volume);
    let done = perform(client, &attempt, request).await?;
    let (from, to) = (&done.source_hostname, &done.hostname);
    let volumes = done.moved_volumes.join(", ");
    out::note(&format!("moved {volumes} to node {to}; the old copy stays on node {from}"));
    let kept = done.outcome.unwrap_or_default().previous_volume;
    if !kept.is_empty() {
        out::note(&format!("what node {to} had before is kept in {kept}"));
        host_paths::note_paths(client, to, &kept).await;
    }
    Ok(())
}

/// Moves the pinned volumes of some nodes to other nodes, one after another.
///
/// # Errors
/// Fails at the first volume that cannot be moved.
pub(crate) async fn evacuate(client: &Client, node_ids: &[String]) -> Result<()> {
    // One move can include several volumes, so list the volumes again after each move.
    loop {
        let all = super::list(client, ListLocalVolumesRequest::default()).await?;
        let next = all.iter().find_map(|volume| {
            let mut there = volume
                .locations
                .iter()
                .filter(|at| at.status() == Status::Pinned && node_ids.contains(&at.node_id));
            there.find_map(|at| Some(request(&volume.name, *at.slots.first()?)))
        });
        let Some(mut request) = next else {
            return Ok(());
        };
        request.avoided_node_ids = node_ids.to_vec();
        move_and_wait(client, request).await?;
    }
}
