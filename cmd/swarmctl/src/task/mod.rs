//! `task …`, and the lists of tasks that other commands show.

mod explain;
pub(crate) mod query;
mod rows;

use clap::Subcommand;
use wire::api;

use crate::client::{Client, call};
use crate::error::Result;
use crate::out::inspect::{self, InspectArgs, combine_errors};
use crate::{out, resolve, show};

/// Commands about tasks.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List the tasks of all services
    #[command(alias = "list")]
    Ls(query::QueryArgs),
    /// Show details of tasks
    Inspect {
        /// Task IDs, or SERVICE.SLOT
        #[arg(required = true, value_name = "TASK")]
        tasks: Vec<String>,
        #[command(flatten)]
        args: InspectArgs,
    },
    /// Explain why a task is on its node, or why it is not running
    Explain(explain::ExplainArgs),
    /// Remove tasks; their services replace them
    #[command(alias = "remove")]
    Rm {
        /// Task IDs, or SERVICE.SLOT
        #[arg(required = true, value_name = "TASK")]
        tasks: Vec<String>,
    },
}

/// Runs a `task` subcommand.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::Ls(args) => {
            let query = query::Query::new(client, &args).await?;
            query.print(client, &args).await
        }
        Command::Inspect { tasks, args } => {
            let mut found = Vec::new();
            for name in &tasks {
                found.push(resolve::task(client, name).await.map(|t| show::task::task(&t)));
            }
            inspect::print(found, &args)
        }
        Command::Explain(args) => {
            crate::cluster::status::warn(client).await;
            explain::run(client, &args).await
        }
        Command::Rm { tasks } => {
            let mut errors = Vec::new();
            for name in &tasks {
                match remove(client, name).await {
                    Ok(()) => out::print(name)?,
                    Err(error) => errors.push(error),
                }
            }
            combine_errors(errors)
        }
    }
}

async fn remove(client: &Client, name: &str) -> Result<()> {
    let task = resolve::task(client, name).await?;
    let request = api::RemoveTaskRequest { task_id: task.id };
    let attempt = format!("remove task {name}");
    call(&attempt, client.control().remove_task(request)).await.map(drop)
}
