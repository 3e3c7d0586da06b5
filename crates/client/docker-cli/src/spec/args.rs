//! Flags with one value that `service create` and `service update` share, with Docker's names.

use std::time::Duration;

use clap::Args;

use super::container::{ContainerArgs, HealthArgs};
use super::options::OptionArgs;
use super::run::RunArgs;
use crate::parse::scalar;

/// Limits and reservations.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Resources and placement")]
pub struct ResourceArgs {
    /// CPU limit of a container, in cores
    #[arg(long, value_name = "CORES", value_parser = scalar::cpus)]
    pub limit_cpu: Option<i64>,
    /// Memory limit of a container
    #[arg(long, value_name = "SIZE", value_parser = scalar::size)]
    pub limit_memory: Option<i64>,
    /// Maximum number of processes in a container (0 for no limit)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    pub limit_pids: Option<i64>,
    /// CPU to reserve for each task, in cores
    #[arg(long, value_name = "CORES", value_parser = scalar::cpus)]
    pub reserve_cpu: Option<i64>,
    /// Memory to reserve for each task
    #[arg(long, value_name = "SIZE", value_parser = scalar::size)]
    pub reserve_memory: Option<i64>,
    /// Swap that a container may use (-1 for no limit)
    #[arg(long, value_name = "SIZE", value_parser = swap)]
    pub memory_swap: Option<i64>,
    /// Tendency to swap, from 0 to 100 (-1 for the default of the engine)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(-1..=100))]
    pub memory_swappiness: Option<i64>,
    /// Maximum number of tasks per node (0 for no limit)
    #[arg(long, value_name = "N")]
    pub replicas_max_per_node: Option<u64>,
}

/// What happens when a task ends.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Restart")]
pub struct RestartArgs {
    /// When to restart a task that has ended (default any)
    #[arg(long, value_name = "CONDITION", value_parser = ["none", "on-failure", "any"])]
    pub restart_condition: Option<String>,
    /// Delay before a restart (default 5s)
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    pub restart_delay: Option<Duration>,
    /// Maximum number of restarts (0 for no limit)
    #[arg(long, value_name = "N")]
    pub restart_max_attempts: Option<u64>,
    /// Period within which restarts are counted
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    pub restart_window: Option<Duration>,
}

/// All of them.
#[derive(Debug, Clone, Default, Args)]
pub struct SpecArgs {
    /// Number of replicas (default 1)
    #[arg(long, value_name = "N")]
    pub replicas: Option<u64>,
    /// Maximum number of a job's tasks that run concurrently (default: all)
    #[arg(long, value_name = "N")]
    pub max_concurrent: Option<u64>,
    /// Resolve the service name to a virtual IP (vip) or to its tasks (dnsrr)
    #[arg(long, value_name = "MODE", value_parser = ["vip", "dnsrr"])]
    pub endpoint_mode: Option<String>,
    /// Send your registry credentials to the nodes
    #[arg(long)]
    pub with_registry_auth: bool,
    /// Do not resolve the image tag to a digest; each node resolves it separately
    #[arg(long)]
    pub no_resolve_image: bool,
    /// How containers are made.
    #[command(flatten)]
    pub container: ContainerArgs,
    /// What `docker run` has and Docker's services lack.
    #[command(flatten)]
    pub run: RunArgs,
    /// Health checks.
    #[command(flatten)]
    pub health: HealthArgs,
    /// Limits and reservations.
    #[command(flatten)]
    pub resources: ResourceArgs,
    /// What happens when a task ends.
    #[command(flatten)]
    pub restart: RestartArgs,
    /// What SwarmKit's spec has no field for.
    #[command(flatten)]
    pub options: OptionArgs,
}

fn swap(text: &str) -> Result<i64, String> {
    if text == "-1" { Ok(-1) } else { scalar::size(text) }
}
