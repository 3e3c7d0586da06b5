//! `volume …` and `backup …`: named volumes, their backups and replication, and moves.

pub(crate) mod backup;
mod engine;
mod host_paths;
pub(crate) mod moves;
mod names;
pub(crate) mod operation;
mod promote;
pub(crate) mod removed;
mod replication;
pub(crate) mod rm;
mod show;
pub(crate) mod warn;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use wire::swarm::v1::{ListLocalVolumesRequest, LocalVolume, PinVolumeRequest};

use self::backup::{create, restore};
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out::inspect::{self, InspectArgs};
use crate::out::listing::ListArgs;
use crate::{out, resolve};

/// Commands for volumes.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List named volumes and the nodes that hold them
    #[command(alias = "list")]
    Ls {
        /// List the removed volumes that can still be undeleted
        #[arg(long)]
        removed: bool,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Display detailed information on volumes
    Inspect {
        /// Volume names, or absolute host paths
        #[arg(required = true, value_name = "VOLUME")]
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        volumes: Vec<String>,
        #[command(flatten)]
        args: InspectArgs,
    },
    /// Pin a volume to a node and move its tasks there; no data is copied
    Pin(PinArgs),
    /// Copy a volume to another node while its tasks run, then restart them there
    #[command(alias = "mv")]
    Move(moves::MoveArgs),
    /// Make another node the primary of a replicated volume, and restart its tasks there
    Promote(promote::PromoteArgs),
    /// Show and verify the copies of replicated volumes
    #[command(subcommand)]
    Replication(replication::Command),
    /// Back up a volume to a backup target, and print the ID of the backup
    Backup(create::BackupArgs),
    /// Replace the data of a volume with a backup, on any node, and restart its tasks there
    Restore(restore::RestoreArgs),
    /// Remove volumes; their data is deleted after 72 hours, or the period that an admin has set
    #[command(alias = "remove")]
    Rm(rm::RmArgs),
    /// Bring removed volumes back, and restart their tasks on them
    Undelete(removed::UndeleteArgs),
}

/// Flags of `volume pin`.
#[derive(Debug, Args)]
pub(crate) struct PinArgs {
    /// Slot of the replica whose copy to pin, if each replica has one
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    slot: Option<u64>,
    /// Use the node's copy for all replicas; the other copies stay on their nodes
    #[arg(long, conflicts_with = "slot")]
    all_slots: bool,
    /// Allow a node that does not have the volume; tasks start with an empty one
    #[arg(long)]
    allow_empty: bool,
    /// Volume name, or an absolute host path
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: String,
    /// Hostname or ID of the node
    #[arg(value_name = "NODE")]
    node: String,
}

/// Runs a `volume` subcommand.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::Ls { list, removed: false } => show::ls(client, &list).await,
        Command::Ls { list, removed: true } => removed::ls(client, &list).await,
        Command::Inspect { volumes, args } => {
            let mut found = Vec::new();
            for name in &volumes {
                let volume = async { find(client, &names::resolve(client, name).await?).await };
                found.push(volume.await.map(|volume| show::value(&volume)));
            }
            inspect::print(found, &args)
        }
        Command::Pin(args) => pin(client, args).await,
        Command::Move(args) => moves::run(client, args).await,
        Command::Promote(args) => promote::run(client, args).await,
        Command::Replication(command) => replication::run(client, command).await,
        Command::Backup(args) => create::run(client, args).await,
        Command::Restore(args) => restore::run(client, args).await,
        Command::Rm(args) => rm::run(client, &args).await,
        Command::Undelete(args) => removed::undelete(client, args).await,
    }
}

/// The volumes that match a request, by name.
///
/// # Errors
/// If the cluster does not answer.
pub(crate) async fn list(
    client: &Client,
    request: ListLocalVolumesRequest,
) -> Result<Vec<LocalVolume>> {
    let mut volumes = client.volumes();
    let all = crate::listing::collect(volumes.list(request));
    call("list volumes", all).await
}

async fn find(client: &Client, name: &str) -> Result<LocalVolume> {
    let request = ListLocalVolumesRequest { name: name.to_owned(), problems_only: false };
    let mut found = list(client, request).await?.into_iter();
    let found = found.find(|volume| volume.name == name);
    found.ok_or_else(|| CliError::NoSuch { kind: "volume", wanted: name.to_owned() })
}

async fn pin(client: &Client, mut args: PinArgs) -> Result<()> {
    args.volume = names::resolve_relative_path(client, &args.volume).await?;

    let request = PinVolumeRequest {
        name: args.volume.clone(),
        node_id: resolve::node(client, &args.node).await?.id,
        slot: args.slot.unwrap_or_default(),
        allow_empty: args.allow_empty,
        all_slots: args.all_slots,
    };
    let attempt = format!("pin volume {}", args.volume);
    let answer = call(&attempt, client.volumes().pin(request)).await?;
    if !answer.warning.is_empty() {
        out::note(&format!("warning: {}", answer.warning));
    }
    for task in answer.replaced_tasks {
        out::note(&format!("task {task} will restart on node {}", args.node));
    }
    out::print(&args.volume)
}
