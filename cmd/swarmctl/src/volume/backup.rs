//! `backup …`: backup targets, backups and operations.

pub(crate) mod create;
mod defaults;
mod drill;
mod kit;
pub(super) mod restore;
pub(crate) mod show;
mod target;
mod verify;
pub(crate) mod volumes;

use clap::{Args, Subcommand};
use wire::swarm::v1::start_operation_request::Kind;
use wire::swarm::v1::{CancelOperationRequest, StartOperationRequest};

use super::operation;
use crate::client::{Client, call};
use crate::error::Result;
use crate::out;
use crate::out::listing::ListArgs;

/// Commands for backups.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Back up a volume now; the same as volume backup
    Create(create::BackupArgs),
    /// Replace the data of a volume with a backup; the same as volume restore
    Restore(restore::RestoreArgs),
    /// Manage the places that hold backups
    #[command(subcommand)]
    Target(target::Command),
    /// Show the schedule, the last backup and the problems of each volume
    Status(ListArgs),
    /// List the backups of a volume, or of the cluster state
    #[command(alias = "list")]
    Ls {
        /// Volume name (default: the cluster state)
        #[arg(value_name = "VOLUME")]
        volume: Option<String>,
        #[command(flatten)]
        repository: RepositoryArgs,
        #[command(flatten)]
        list: ListArgs,
    },
    /// List the volumes of which the targets have backups, including those that the cluster lacks
    Volumes(volumes::VolumesArgs),
    /// Write the one file that you need to restore the cluster on new machines
    Kit(kit::KitArgs),
    /// Test a backup of a volume, or of the cluster state, with a trial restore
    Verify(verify::VerifyArgs),
    /// Start an isolated copy of a project from its newest backups, test it, and remove it
    Drill {
        /// Name of the project
        #[arg(value_name = "PROJECT")]
        project: String,
        /// Return when the drill has started
        #[arg(short, long)]
        detach: bool,
    },
    /// List the backups, checks, restores and moves that are running or have ended lately
    #[command(visible_alias = "operations")]
    Ps(ListArgs),
    /// Cancel a backup, a restore or a move
    Cancel {
        /// ID of the operation, or a prefix of it
        #[arg(value_name = "ID")]
        id: String,
    },
}

/// Flags that select the repository of a volume.
#[derive(Debug, Default, Args)]
pub(crate) struct RepositoryArgs {
    /// Backup target (default: the volume's own, or the only one)
    #[arg(long, value_name = "NAME")]
    pub(crate) target: Option<String>,
    /// Slot of the replica, if each replica has a copy of the volume
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) slot: Option<u64>,
}

impl RepositoryArgs {
    /// A request for this repository of a volume, or of the cluster state for an empty name.
    fn request(&self, kind: Kind, volume: &str) -> StartOperationRequest {
        StartOperationRequest {
            volume: volume.to_owned(),
            slot: self.slot.unwrap_or_default(),
            target: self.target.clone().unwrap_or_default(),
            kind: kind.into(),
            ..<_>::default()
        }
    }
}

/// Runs a `backup` subcommand.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::Create(args) => create::run(client, args).await,
        Command::Restore(args) => restore::run(client, args).await,
        Command::Target(command) => target::run(client, command).await,
        Command::Status(list) => show::status(client, &list).await,
        Command::Ls { mut volume, repository, list } => {
            if let Some(volume) = &mut volume {
                *volume = super::names::resolve_path(client, volume).await?;
            }

            let request = repository.request(Kind::List, volume.as_deref().unwrap_or_default());
            let listed = operation::perform(client, "list the backups", request).await?;
            if volume.is_none() && !list.quiet {
                out::note("These are backups of the cluster state. Name a volume to see its own.");
            }
            let snapshots = listed.outcome.unwrap_or_default().snapshots;
            show::snapshots(&snapshots, &listed.origin, &list)
        }
        Command::Volumes(args) => volumes::run(client, args).await,
        Command::Kit(args) => kit::run(client, &args).await,
        Command::Verify(args) => verify::run(client, args).await,
        Command::Drill { project, detach } => drill::run(client, project, detach).await,
        Command::Ps(list) => show::operations(client, &list).await,
        Command::Cancel { id } => {
            let (attempt, request) = (format!("cancel {id}"), CancelOperationRequest { id });
            out::print(&call(&attempt, client.backups().cancel(request)).await?.id)
        }
    }
}
