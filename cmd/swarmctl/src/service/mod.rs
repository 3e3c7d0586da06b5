//! `service …`.

mod autoscale;
pub(crate) mod change;
pub(crate) mod create;
pub(crate) mod logs;
pub(crate) mod ls;
mod plan;
mod promote;
pub(crate) mod ps;
pub(crate) mod rm;
mod rollback;
mod scale;
pub(crate) mod update;

use clap::Subcommand;
use serde_json::Value;
use wire::api::{GetServiceRequest, list_tasks_request};

use crate::client::{Client, call};
use crate::error::Result;
use crate::out::human;
use crate::out::inspect::{self, InspectArgs};
use crate::spec::options;
use crate::{list, resolve, show};

/// Commands about services.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a service and wait until it is running
    Create(Box<create::CreateArgs>),
    /// Update a service and wait for the rolling update to finish
    Update(Box<update::UpdateArgs>),
    /// Preview an update of a service (same as `update --dry-run`)
    Plan(Box<update::UpdateArgs>),
    /// Set the number of replicas of one or more services
    Scale(scale::ScaleArgs),
    /// Roll back to the previous spec; a second rollback undoes the first
    Rollback(rollback::RollbackArgs),
    /// Let a canary update replace the remaining tasks
    Promote(promote::PromoteArgs),
    /// Show the autoscaled services, or why one of them was scaled
    Autoscale(autoscale::AutoscaleArgs),
    /// List services
    #[command(alias = "list")]
    Ls(ls::LsArgs),
    /// List the tasks of services
    Ps(ps::PsArgs),
    /// Show details of services
    Inspect {
        /// Names or IDs
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
        #[command(flatten)]
        args: InspectArgs,
    },
    /// Remove services and wait until their tasks have stopped
    #[command(alias = "remove")]
    Rm(rm::RmArgs),
    /// Show the logs of a service or task
    Logs(logs::LogsArgs),
}

impl Command {
    /// Validates the flags without contacting a manager.
    pub(crate) fn check(&self) -> Result<()> {
        match self {
            Self::Create(args) => args.check(),
            Self::Update(args) => args.plan.check().and_then(|()| args.check()),
            Self::Plan(args) => args.check(),
            _ => Ok(()),
        }
    }
}

/// Runs a `service` subcommand.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::Create(args) => create::run(client, *args).await,
        Command::Update(args) => update::run(client, &args).await,
        Command::Plan(args) => update::run(client, &args.with_dry_run()).await,
        Command::Scale(args) => scale::run(client, &args).await,
        Command::Rollback(args) => rollback::run(client, &args).await,
        Command::Promote(args) => promote::run(client, &args).await,
        Command::Autoscale(args) => autoscale::show(client, &args).await,
        Command::Ls(args) => ls::run(client, &args).await,
        Command::Ps(args) => ps::run(client, &args).await,
        Command::Rm(args) => rm::run(client, &args).await,
        Command::Logs(args) => logs::run(client, &args).await,
        Command::Inspect { services, args } => {
            let mut found = Vec::new();
            for name in &services {
                found.push(inspect_one(client, name).await);
            }
            inspect::print(found, &args)
        }
    }
}

async fn inspect_one(client: &Client, name: &str) -> Result<Value> {
    let request = GetServiceRequest {
        service_id: resolve::service(client, name).await?.id,
        insert_defaults: true,
    };
    let attempt = format!("read service {name}");
    let answer = call(&attempt, client.control().get_service(request)).await?;
    let service = answer.service.unwrap_or_default();
    let mut tasks = Vec::new();
    if options::next_run(&service, human::now()).is_some() {
        let filters =
            list_tasks_request::Filters { service_ids: vec![service.id.clone()], ..<_>::default() };
        tasks = list::tasks(client, &filters, true).await?;
    }
    Ok(show::service::service(&service, &tasks))
}
