//! `stack …`: deploys, lists and removes stacks.

mod deploy;

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use serde_json::json;

use ::deploy::services;
use compose::STACK_LABEL;

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::ingress::maintenance;
use crate::out;
use crate::out::inspect::combine_errors;
use crate::out::listing::{ListArgs, Listing, Row};
use crate::parse::filter::Filters;
use crate::resolve::Named;
use crate::service::{ls, ps};
use crate::task::query::QueryArgs;
use crate::wait::WaitArgs;

/// Commands about stacks.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Deploy or update a stack from compose files, and wait until it runs
    #[command(alias = "up")]
    Deploy(deploy::DeployArgs),
    /// Show or change the hosts, ports, quota and objects that the deployers of a stack may use
    Grant(crate::user::GrantArgs),
    /// List stacks
    #[command(alias = "list")]
    Ls(LsArgs),
    /// Show visitors a maintenance notice in place of a stack's sites; its tasks keep running
    Maintenance(maintenance::MaintenanceArgs),
    /// List the services of a stack
    Services {
        /// Name
        #[arg(value_parser = name)]
        stack: String,
        #[command(flatten)]
        list: ListArgs,
    },
    /// List the tasks of a stack and what they wait for
    Ps {
        /// Name
        #[arg(value_parser = name)]
        stack: String,
        #[command(flatten)]
        query: QueryArgs,
    },
    /// Remove stacks with their networks, secrets and configs; volumes are kept
    #[command(alias = "remove", alias = "down")]
    Rm {
        #[command(flatten)]
        wait: WaitArgs,
        /// Names
        #[arg(required = true, value_name = "STACK", value_parser = name)]
        stacks: Vec<String>,
    },
}

/// Flags of `stack ls`.
#[derive(Debug, Args)]
pub(crate) struct LsArgs {
    #[command(flatten)]
    list: ListArgs,
}

/// Parses a stack name. An empty one is rejected, because it would match every stack.
pub(crate) fn name(text: &str) -> Result<String, &'static str> {
    let is_usual = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if text.starts_with(|c: char| c.is_ascii_alphanumeric()) && text.chars().all(is_usual) {
        Ok(text.to_owned())
    } else {
        Err("a stack has a name of letters, digits and -_.")
    }
}

/// Runs a `stack` subcommand.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::Deploy(args) => deploy::run(client, &args).await,
        Command::Grant(args) => crate::user::grant(client, args).await,
        Command::Maintenance(args) => maintenance::run(client, args).await,
        Command::Ls(args) => stacks(client, &args.list).await,
        Command::Services { stack, mut list } => {
            stack_service_names(client, &stack).await?;
            list.filter.push(format!("label={STACK_LABEL}={stack}"));
            ls::run(client, &ls::LsArgs { list }).await
        }
        Command::Ps { stack, query } => {
            let services = stack_service_names(client, &stack).await?;
            ps::run(client, &ps::PsArgs { query, services }).await
        }
        Command::Rm { wait, stacks } => {
            let mut errors = Vec::new();
            for stack in &stacks {
                let removal = Box::pin(::deploy::remove(client, stack, &wait));
                let lease = ::deploy::release::Lease::new(client, stack, wait.timeout);
                if let Err(error) = lease.hold(removal).await {
                    errors.push(error);
                }
            }
            combine_errors(errors)
        }
    }
}

/// Returns the names of a stack's services. Fails if the stack does not exist.
async fn stack_service_names(client: &Client, stack: &str) -> Result<Vec<String>> {
    let services = services(client, Some(stack)).await?;
    if services.is_empty() {
        return Err(CliError::NoSuch { kind: "stack", wanted: stack.to_owned() });
    }
    Ok(services.iter().map(|s| s.name().to_owned()).collect())
}

/// Returns the number of services in each stack.
pub(crate) async fn sizes(client: &Client) -> Result<BTreeMap<String, usize>> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for service in services(client, None).await? {
        let labels = service.spec.and_then(|spec| spec.annotations);
        let stack = labels.and_then(|mut annotations| annotations.labels.remove(STACK_LABEL));
        *counts.entry(stack.unwrap_or_default()).or_default() += 1;
    }
    Ok(counts)
}

async fn stacks(client: &Client, args: &ListArgs) -> Result<()> {
    Filters::parse(&args.filter, &[])?;
    let counts = sizes(client).await?;
    let row = |(name, count): (String, usize)| {
        Row::from_iter([
            ("ID".to_owned(), json!(name)),
            ("Name".to_owned(), json!(name)),
            ("Services".to_owned(), json!(count.to_string())),
        ])
    };
    let listing = Listing {
        columns: &[("Name", "NAME"), ("Services", "SERVICES")],
        extra: &[],
        table: None,
        rows: counts.into_iter().map(row).collect(),
    };
    out::list(&listing, args)
}
