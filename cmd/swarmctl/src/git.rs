//! `git …`: the repositories from which the cluster deploys stacks.

mod builder;
mod forge;
mod previews;
mod settings;
mod show;
mod sync;

use std::time::Duration;

use clap::{Args, Subcommand};
use types::access::Role;
use wire::swarm::v1 as pb;

use self::settings::SettingsArgs;
use crate::client::{Client, call};
use crate::compose::for_git;
use crate::error::{CliError, Result};
use crate::out;
use crate::out::listing::ListArgs;
use crate::wait::Wait;

/// How long `add` and `update` wait for the leader to check the repository.
const FIRST_CHECK_TIME_MAX: Duration = Duration::from_secs(60);

/// Commands about Git sources.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Deploy a stack from a branch, now and after every push
    ///
    /// This prints the deploy key to add to the repository, the server's fingerprints, and the age
    /// recipient for encrypted files. The source of a stack that exists begins paused.
    #[command(alias = "create")]
    Add(AddArgs),
    /// List the sources, with their newest and their deployed commits
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Show a source, its keys, its previews and the output of its last deploy
    Status(StackArg),
    /// Deploy the newest commit now, and wait for the result
    Sync(sync::SyncArgs),
    /// Stop deploying commits
    Pause(StackArg),
    /// Deploy commits again, beginning with the newest
    Resume(StackArg),
    /// Change the settings or the credentials of a source
    Update(UpdateArgs),
    /// Remove a source and its keys, and leave the stack running
    #[command(alias = "remove")]
    Rm(StackArg),
    /// Run a compose command in a checkout, for the leader
    #[command(hide = true)]
    Run(for_git::ForGitArgs),
}

/// The argument of most commands.
#[derive(Debug, Args)]
pub(crate) struct StackArg {
    /// Name of the stack
    stack: String,
}

/// Flags of `git add`.
#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    #[command(flatten)]
    settings: SettingsArgs,
    #[command(flatten)]
    builder: builder::BuilderArgs,
    /// deployer, or admin for files with host paths or privileges
    #[arg(long, default_value = "deployer")]
    role: Role,
    /// Allow the stack routes for a host, or for all hosts below *.DOMAIN (may be repeated)
    #[arg(long = "host", id = "granted_host", value_name = "HOST")]
    hosts: Vec<String>,
    /// Allow the stack a published port (may be repeated)
    #[arg(long = "port", value_name = "PORT")]
    ports: Vec<u32>,
    /// Name of the stack
    #[arg(value_parser = crate::compose::project_name)]
    stack: String,
    /// The repository: https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH
    url: String,
}

/// Flags of `git update`.
#[derive(Debug, Args)]
pub(crate) struct UpdateArgs {
    /// The new address of the repository
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    #[command(flatten)]
    settings: SettingsArgs,
    #[command(flatten)]
    builder: builder::BuilderArgs,
    /// deployer, or admin, which makes whoever can push an admin of the cluster
    #[arg(long)]
    role: Option<Role>,
    /// Trust the host key that the SSH server has now
    #[arg(long)]
    trust_new_host_key: bool,
    /// Name of the stack
    stack: String,
}

/// Runs a `git` subcommand.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    let mut sources = client.git_sources();
    let request = |stack: &str| pb::GitSourceRequest { stack: stack.to_owned() };
    match command {
        Command::Add(args) => add(client, args).await,
        Command::Update(args) => update(client, args).await,
        Command::Ls(args) => show::ls(client, &args).await,
        Command::Status(StackArg { stack }) => show::status(&get(client, &stack).await?),
        Command::Sync(args) => sync::run(client, &args).await,
        Command::Run(args) => Box::pin(for_git::run(client, args)).await,
        Command::Pause(StackArg { stack }) => {
            call("pause the source", sources.pause(request(&stack))).await?;
            out::print(&stack)
        }
        Command::Resume(StackArg { stack }) => {
            call("resume the source", sources.resume(request(&stack))).await?;
            out::print(&stack)
        }
        Command::Rm(StackArg { stack }) => {
            call("remove the source", sources.remove(request(&stack))).await?;
            out::print(&stack)
        }
    }
}

async fn add(client: &Client, args: AddArgs) -> Result<()> {
    if args.role == Role::Viewer {
        return Err(CliError::flag("role", "viewer", "expected deployer or admin"));
    }

    let defaults = pb::GitSettings { url: args.url, branch: "main".to_owned(), ..<_>::default() };
    let request = pb::AddGitSourceRequest {
        stack: args.stack.clone(),
        settings: Some(args.settings.apply_to(defaults)?),
        builder: args.builder.apply_to(client, None).await?,
        is_admin: args.role == Role::Admin,
        hosts: args.hosts,
        ports: args.ports,
        token: args.settings.token()?,
        forge: args.settings.forge.change()?,
        registry_logins: args.settings.registry_logins()?,
    };
    let added = call("add the source", client.git_sources().add(request)).await?;
    print_warnings(&added);
    show_first_check(client, &args.stack).await
}

fn print_warnings(source: &pb::GitSource) {
    for warning in &source.warnings {
        out::note_with_hints(&format!("warning: {warning}"));
    }
}

async fn update(client: &Client, args: UpdateArgs) -> Result<()> {
    let current = get(client, &args.stack).await?;
    let mut settings = current.settings.unwrap_or_default();
    if let Some(url) = args.url {
        settings.url = url;
    }
    let token = args.settings.new_token(&settings.url)?;

    let request = pb::UpdateGitSourceRequest {
        stack: args.stack.clone(),
        settings: Some(args.settings.apply_to(settings)?),
        builder: args.builder.apply_to(client, current.builder).await?,
        token,
        forge: args.settings.forge.change()?,
        role: args.role.map(|role| role.to_string()).unwrap_or_default(),
        registry_logins: args.settings.registry_logins()?,
        forgets_host_keys: args.trust_new_host_key,
    };
    let updated = call("update the source", client.git_sources().update(request)).await?;
    print_warnings(&updated);
    if args.role.is_some_and(|role| role.to_string() != updated.role) {
        let text = "the leader cannot change the role of a source\nhint: upgrade all managers";
        return Err(CliError::Failed(text.to_owned()));
    }
    show_first_check(client, &args.stack).await
}

/// Prints the keys, which the leader has once it has tried the repository.
async fn show_first_check(client: &Client, stack: &str) -> Result<()> {
    let is_checked =
        |source: &pb::GitSource| !source.newest_commit.is_empty() || source.outage.is_some();
    let source = wait(client, stack, Some(FIRST_CHECK_TIME_MAX), is_checked).await?;

    out::print(&show::keys(&source))?;
    if source.age_recipient.is_empty() {
        out::note("warning: the source has no age key until age is installed on the leader");
    }
    if let Some(outage) = &source.outage {
        out::note_with_hints(&format!("note: {}", outage.error));
    }
    if source.status == "paused" {
        out::note_with_hints(&show::pause_note(&source));
    }
    Ok(())
}

pub(crate) async fn get(client: &Client, stack: &str) -> Result<pb::GitSource> {
    let request = pb::ListGitSourcesRequest { stack: stack.to_owned() };
    let listed = call("look up the source", client.git_sources().list(request)).await?;
    let found = listed.sources.into_iter().find(|source| source.stack == stack);
    found.ok_or_else(|| CliError::NoSuch { kind: "Git source", wanted: stack.to_owned() })
}

/// Returns the source once it meets a condition.
async fn wait(
    client: &Client,
    stack: &str,
    limit: Option<Duration>,
    is_over: impl Fn(&pb::GitSource) -> bool,
) -> Result<pb::GitSource> {
    let mut wait = Wait::for_work("the work on the source").at_most(limit);
    loop {
        let source = wait.ask(|| get(client, stack)).await?;
        if is_over(&source) {
            return Ok(source);
        }

        if !wait.try_again().await {
            return Err(CliError::NotConverged(format!(
                "the leader has not finished yet\nhint: `swarmctl git status {stack}` shows its \
                 progress"
            )));
        }
    }
}
