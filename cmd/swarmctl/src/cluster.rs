//! `cluster …`.

mod autolock;
pub(crate) mod encryption;
mod rebalance;
pub(crate) mod state_backup;
pub(crate) mod status;
mod unlock_key_change;
mod update;
mod what_if;

use clap::Subcommand;

use crate::client::{Client, call};
use crate::error::Result;
use crate::out::inspect::{self, InspectArgs};
pub(crate) use crate::resolve::current_cluster;
use crate::{out, resolve, show};

/// Commands about the cluster.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the settings of the cluster
    Inspect(InspectArgs),
    /// Update the settings of the cluster
    Update(Box<update::UpdateArgs>),
    /// Show the quorum and the health of the managers; works without a leader
    Status(status::StatusArgs),
    /// Show what the loss of each node would mean for services, routes and data
    WhatIf(what_if::WhatIfArgs),
    /// Show which managers keep logs and history, and how much they have
    Logs(out::listing::ListArgs),
    /// Spread tasks evenly across the nodes and wait until they are running
    Rebalance(rebalance::RebalanceArgs),
    /// Back up the cluster state, including keys and secrets, for `swarmd restore`
    Backup(state_backup::BackupArgs),
    /// Restore the volumes of all lost nodes, after the cluster state was restored on a new machine
    Recover(crate::node::recover::Choices),
    /// Show or rotate the root CA of the nodes; the same as the top-level ca
    Ca(crate::ca::CaArgs),
    /// Unlock a manager with the key from the terminal or standard input
    Unlock,
    /// Show or rotate the key that unlocks managers
    UnlockKey(autolock::UnlockKeyArgs),
    /// Rotate the WireGuard keys that encrypt the traffic between tasks
    RotateTrafficKeys,
    /// Transfer leadership to another manager
    TransferLeadership {
        /// Host name or ID (default: the most up-to-date manager)
        #[arg(value_name = "NODE")]
        node: Option<String>,
    },
}

/// Runs a `cluster` subcommand.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::Inspect(args) => {
            let cluster = current_cluster(client).await?;
            inspect::print(vec![Ok(show::cluster::cluster(&cluster))], &args)
        }
        Command::Update(args) => update::run(client, &args).await,
        Command::Logs(args) => crate::history::retention::show(client, &args).await,
        Command::Rebalance(args) => rebalance::run(client, &args).await,
        Command::Backup(args) => state_backup::run(client, args).await,
        Command::Recover(args) => crate::node::recover::all::run(client, &args).await,
        Command::Ca(args) => crate::ca::run(client, &args).await,
        Command::Unlock => autolock::unlock(client).await,
        Command::UnlockKey(args) => autolock::unlock_key(client, &args).await,
        Command::RotateTrafficKeys => encryption::rotate(client).await,
        Command::Status(args) => status::run(client, &args).await,
        Command::WhatIf(args) => what_if::run(client, &args).await,
        Command::TransferLeadership { node } => transfer(client, node.as_deref()).await,
    }
}

async fn transfer(client: &Client, node: Option<&str>) -> Result<()> {
    let node_id = match node {
        Some(name) => resolve::node(client, name).await?.id,
        None => String::new(),
    };
    let request = wire::swarm::v1::TransferLeadershipRequest { node_id };
    let done = call("transfer leadership", client.cluster().transfer_leadership(request)).await?;
    out::print(&format!("{} leads in term {}", done.leader_node_id, done.term))
}
