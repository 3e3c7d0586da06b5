//! `swarmctl machine` and `swarmctl context`.
//!
//! A command reads the facts of a machine, a pure function turns them into steps, and `steps.sh`
//! carries each step out over the user's own `ssh`. The steps that are done are not stored, so
//! running a command again continues wherever the machine is.
//!
//! - `login`, `session`: who to log in as, and how a step reaches a machine.
//! - `facts`, `source`, `release`, `files`: what a machine has, and what can be installed.
//! - `plan`, `address`: the decisions. `apply`, `ports`: their execution.
//! - `enroll`, `upgrade`, `remove`, `list`, `inspect`, `environment`: commands.
//! - `restore`: the kit of `machine init --kit`. `cluster`: calls to a manager.
//! - `provider`: machines that a driver creates. [`reboot`]: reboots and patches, one at a time.
//! - `config`, [`context`]: the settings that are stored on the user's machine.

mod address;
mod apply;
mod buildah;
mod builds;
mod cluster;
mod config;
pub mod context;
mod deb;
mod enroll;
mod environment;
mod facts;
mod files;
mod inspect;
mod list;
mod login;
mod plan;
mod ports;
mod previous;
mod provider;
pub mod reboot;
mod release;
mod remove;
mod replication;
mod restore;
mod session;
mod source;
mod upgrade;

use manager_client::error::{CliError, Result};
use manager_client::out::listing::ListArgs;

use crate::context::Selection;

/// Commands for machines.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Set up a machine over SSH, and create or restore a cluster on it
    Init(enroll::InitArgs),
    /// Set up machines over SSH and join them to the cluster
    Add(enroll::AddArgs),
    /// Create machines at a provider, and join them or create a cluster on them
    Create(provider::create::CreateArgs),
    /// List the nodes with their SSH logins and versions
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Log in to a node, or run a command on it
    Ssh(list::SshArgs),
    /// Copy files to, from or between machines
    Scp(inspect::ScpArgs),
    /// Print the IP addresses of machines
    Ip {
        /// Host names or node IDs
        #[arg(required = true, value_name = "MACHINE")]
        machines: Vec<String>,
    },
    /// Show details of machines
    Inspect(inspect::MachineInspectArgs),
    /// Print the shell commands that point Docker's clients at a machine
    Env(environment::EnvArgs),
    /// Print the machine that Docker's clients use in this shell
    Active,
    /// Start created machines
    Start(provider::power::StartArgs),
    /// Drain created machines and shut them down
    Stop(provider::power::StopArgs),
    /// Cut the power of created machines, without a drain or a shutdown
    Kill(provider::power::KillArgs),
    /// Upgrade the distribution's packages one machine at a time, and reboot where needed
    Patch(reboot::patch::PatchArgs),
    /// Upgrade nodes one at a time; their tasks keep running
    Upgrade(upgrade::UpgradeArgs),
    /// Drain nodes, take them out of the cluster and remove them
    #[command(alias = "remove")]
    Rm(remove::RmArgs),
}

/// Runs one of the commands.
///
/// # Errors
/// Fails if the command does.
pub async fn run(selection: &Selection, command: Command) -> Result<()> {
    match command {
        Command::Init(args) => enroll::init(selection, &args).await,
        Command::Add(args) => enroll::add(selection, &args).await,
        Command::Ls(args) => list::ls(selection, &args).await,
        Command::Ssh(args) => list::ssh(selection, &args).await,
        Command::Upgrade(args) => upgrade::run(selection, &args).await,
        Command::Create(args) => provider::create::run(selection, &args).await,
        Command::Scp(args) => inspect::scp(selection, &args).await,
        Command::Inspect(args) => inspect::inspect(selection, &args).await,
        Command::Start(args) => provider::power::start(selection, &args).await,
        Command::Stop(args) => provider::power::stop(selection, &args).await,
        Command::Kill(args) => provider::power::kill(selection, &args).await,
        Command::Env(args) => environment::env(selection, &args).await,
        Command::Active => environment::active(selection).await,
        Command::Patch(args) => reboot::patch::run(selection, &args).await,
        Command::Ip { machines } => inspect::ip(selection, &machines).await,
        Command::Rm(args) if args.destroy => provider::destroy::run(selection, &args).await,
        Command::Rm(args) => remove::run(selection, &args).await,
    }
}

/// Creates an error with a hint.
fn failed(cause: impl std::fmt::Display, hint: impl std::fmt::Display) -> CliError {
    CliError::Failed(format!("{cause}\nhint: {hint}"))
}
