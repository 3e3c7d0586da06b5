//! `node …`.

mod ls;
pub(crate) mod problems;
pub(crate) mod recover;
mod update;

use clap::Subcommand;
use provision::context::Selection;
use types::message::MUST_BE_DEMOTED;
use wire::api;
use wire::swarm::v1::AdmitRequest;

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out::inspect::{self, InspectArgs, combine_errors};
use crate::task::query::{self, Query};
use crate::{out, resolve, show};

/// Commands about nodes.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List nodes
    #[command(alias = "list")]
    Ls(ls::LsArgs),
    /// Show details of nodes
    Inspect {
        /// Host names or IDs, or "self"
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
        #[command(flatten)]
        args: InspectArgs,
    },
    /// List the tasks of nodes
    Ps {
        #[command(flatten)]
        query: query::QueryArgs,
        /// Host names or IDs
        #[arg(value_name = "NODE", default_value = "self")]
        nodes: Vec<String>,
    },
    /// Promote workers to managers
    Promote(update::RoleArgs),
    /// Demote managers to workers
    Demote(update::RoleArgs),
    /// Rotate the certificates of nodes
    RotateCertificate(update::RoleArgs),
    /// After a restore, admit as workers the nodes that joined after the backup was taken
    Admit {
        /// Admit all nodes that have tried to connect within the last minute
        #[arg(long)]
        all: bool,
        /// Full node IDs, as shown in the nodes' logs
        #[arg(required_unless_present = "all", value_name = "ID")]
        node_ids: Vec<String>,
    },
    /// Update the availability, role or labels of a node
    Update(update::UpdateArgs),
    /// Move all tasks off nodes and wait until they have stopped
    Drain(update::DrainArgs),
    /// Reboot machines one at a time, each only when the others can carry the load
    Reboot(provision::reboot::RebootArgs),
    /// Restore the volumes of a lost node from their backups, and restart their tasks elsewhere
    Recover(recover::RecoverArgs),
    /// Remove nodes that are down
    #[command(alias = "remove")]
    Rm {
        /// Remove nodes even if they are not down
        #[arg(short, long)]
        force: bool,
        /// Host names or IDs
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
}

/// Runs a `node` subcommand.
pub(crate) async fn run(client: &Client, selection: &Selection, command: Command) -> Result<()> {
    match command {
        Command::Ls(args) => {
            crate::cluster::status::warn(client).await;
            ls::run(client, &args).await
        }
        Command::Inspect { nodes, args } => {
            let mut found = Vec::new();
            let mut ids = Vec::new();
            for name in &nodes {
                let node = resolve::node(client, name).await;
                ids.extend(node.iter().map(|node| node.id.clone()));
                found.push(node.map(|n| show::node::node(&n)));
            }

            problems::warn_if_impaired(client, &ids).await;
            inspect::print(found, &args)
        }
        Command::Ps { query: args, nodes } => {
            let mut query = Query::new(client, &args).await?;
            let mut missing = Vec::new();
            for name in &nodes {
                match resolve::node(client, name).await {
                    Ok(node) => query.filters.node_ids.push(node.id),
                    Err(error) => missing.push(error),
                }
            }
            if !query.filters.node_ids.is_empty() {
                query.print(client, &args).await?;
            }
            combine_errors(missing)
        }
        Command::Promote(args) => update::role(client, &args, api::NodeRole::Manager).await,
        Command::Demote(args) => update::role(client, &args, api::NodeRole::Worker).await,
        Command::RotateCertificate(args) => update::rotate(client, &args).await,
        Command::Admit { all, node_ids } => admit(client, AdmitRequest { node_ids, all }).await,
        Command::Update(args) => update::run(client, &args).await,
        Command::Drain(args) => update::drain(client, &args).await,
        Command::Reboot(args) => provision::reboot::run(selection, client.clone(), &args).await,
        Command::Recover(args) => recover::run(client, &args).await,
        Command::Rm { force, nodes } => {
            let mut errors = Vec::new();
            for name in &nodes {
                match remove(client, name, force).await {
                    Ok(()) => out::print(name)?,
                    Err(error) => errors.push(error),
                }
            }
            combine_errors(errors)
        }
    }
}

async fn admit(client: &Client, request: AdmitRequest) -> Result<()> {
    let done = call("admit nodes", client.authority().admit(request)).await?;
    if done.node_ids.is_empty() {
        out::note("No node was waiting to be admitted.");
    }
    done.node_ids.iter().try_for_each(|id| out::print(id))
}

async fn remove(client: &Client, name: &str, force: bool) -> Result<()> {
    let node = resolve::node(client, name).await?;
    let request = api::RemoveNodeRequest { node_id: node.id.clone(), force };
    match manager_client::removed_manager::remove_node(client, name, request).await {
        // The manager returns Docker's message, which has no hint.
        Err(error) if error.to_string().contains(MUST_BE_DEMOTED) => Err(CliError::Failed(
            format!("{error}; make it a worker first with `swarmctl node demote {name}`"),
        )),
        outcome => outcome,
    }
}
