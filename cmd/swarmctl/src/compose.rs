//! `compose …`: runs a compose file with the semantics and flags of `docker compose`.

mod build;
mod config;
mod down;
mod history;
mod ps;
pub(crate) mod report;
mod rollback;
mod up;
mod volumes;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use compose::{Host, Options, Project};
use wire::api::Service;

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::resolve::Named;
use crate::service::logs::ProjectLogsArgs;

/// Flags of `compose`.
#[derive(Debug, Args)]
pub(crate) struct ComposeArgs {
    #[command(flatten)]
    project: ProjectArgs,
    /// Check and show the changes of up or down without making them
    #[arg(long, global = true)]
    dry_run: bool,
    #[command(subcommand)]
    command: Command,
}

/// Flags that say which project is meant.
#[derive(Debug, Args)]
struct ProjectArgs {
    /// Compose file, or "-" (may be repeated; default: compose.yaml and its override file)
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Name of the project and its stack (default: the name of the project directory)
    #[arg(short = 'p', long, value_name = "NAME", value_parser = project_name)]
    project_name: Option<String>,
    /// Directory at which relative paths begin (default: that of the first file)
    #[arg(long, value_name = "DIR")]
    project_directory: Option<PathBuf>,
    /// File with variables to read instead of .env (may be repeated)
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<PathBuf>,
    /// Enable the services of a profile (may be repeated)
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create and update the services of the project
    Up(up::UpArgs),
    /// Remove the services, networks, secrets and configs of the project
    Down(down::DownArgs),
    /// List the releases of the project, or show one
    History(history::HistoryArgs),
    /// Return the project to an earlier release
    Rollback(rollback::RollbackArgs),
    /// List the tasks of the project
    Ps(ps::PsArgs),
    /// Show the output of the services
    Logs {
        #[command(flatten)]
        args: ProjectLogsArgs,
        /// Only these services
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Print the merged compose files with all variables resolved
    Config(config::ConfigArgs),
}

fn project_name(text: &str) -> Result<String, &'static str> {
    let is_usual = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    match text.starts_with(is_usual) && text.chars().all(|c| is_usual(c) || "-_".contains(c)) {
        true => Ok(text.to_owned()),
        false => Err("use lowercase letters, digits, - and _, and begin with a letter or digit"),
    }
}

/// Runs a `compose` subcommand. Only those that need a cluster call `connect`.
pub(crate) async fn run(
    connect: impl AsyncFn() -> Result<Client>,
    args: ComposeArgs,
) -> Result<()> {
    let ComposeArgs {
        project,
        dry_run,
        command,
    } = args;
    match command {
        Command::Config(args) => config::run(&project, &args),
        Command::Up(args) => Box::pin(up::run(connect().await, &project, &args, dry_run)).await,
        Command::Down(args) => {
            Box::pin(down::run(&connect().await?, &project, &args, dry_run)).await
        }
        Command::History(args) => Box::pin(history::run(&connect().await?, &project, &args)).await,
        Command::Rollback(args) => {
            Box::pin(rollback::run(&connect().await?, &project, &args, dry_run)).await
        }
        Command::Ps(args) => Box::pin(ps::run(&connect().await?, &project, &args)).await,
        Command::Logs { args, services } => {
            let client = connect().await?;
            let deployed = project.deployed(&client, &services).await?;
            let ids: Vec<_> = deployed
                .services
                .into_values()
                .map(|service| service.id)
                .collect();
            match ids.is_empty() {
                true => Ok(()),
                false => Box::pin(args.run(&client, ids)).await,
            }
        }
    }
}

/// The deployed services of a project.
struct Deployed {
    name: String,
    /// The loaded files, or `None` if `--project-name` was given without `--file`.
    project: Option<Project>,
    /// The services, keyed by their names in the compose files.
    services: BTreeMap<String, Service>,
}

impl ProjectArgs {
    fn load(&self, host: &Host, services: &[String], no_deps: bool) -> Result<Project> {
        let options = Options {
            files: self.files.clone(),
            name: self.project_name.clone(),
            project_directory: self.project_directory.clone(),
            env_files: self.env_files.clone(),
            profiles: self.profiles.clone(),
            services: services.to_vec(),
            no_deps,
            ..Options::default()
        };
        Project::load(host, &options).map_err(report::error)
    }

    /// Fetches the project's services that `wanted` names, or all its services if `wanted` is
    /// empty.
    async fn deployed(&self, client: &Client, wanted: &[String]) -> Result<Deployed> {
        let (name, project) = match &self.project_name {
            Some(name) if self.files.is_empty() => (name.clone(), None),
            _ => {
                let project = self.load(&Host::current(), &[], true)?;
                (project.name.clone(), Some(project))
            }
        };
        let names = project
            .as_ref()
            .map(Project::service_names)
            .unwrap_or_default();
        let mut services = BTreeMap::new();
        for service in deploy::services(client, Some(&name)).await? {
            let full = service.name();
            let short = full.strip_prefix(&format!("{name}_")).unwrap_or(full);
            services.insert(
                names.get(full).map_or(short, |name| name).to_owned(),
                service,
            );
        }
        let is_known =
            |name: &&String| services.contains_key(*name) || names.values().any(|n| n == *name);
        if let Some(unknown) = wanted.iter().find(|name| !is_known(name)) {
            return Err(CliError::NoSuch {
                kind: "service",
                wanted: unknown.clone(),
            });
        }
        services.retain(|name, _| wanted.is_empty() || wanted.contains(name));
        Ok(Deployed {
            name,
            project,
            services,
        })
    }
}
