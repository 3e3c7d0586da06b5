//! Flags with one value that `service create` and `service update` share, with Docker's names.

use std::time::Duration;

use clap::Args;

use super::container::{ContainerArgs, HealthArgs};
use super::options::OptionArgs;
use crate::parse::scalar;

/// Limits and reservations.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Resources and placement")]
pub struct ResourceArgs {
    /// Most processor cores for a container
    #[arg(long, value_name = "CORES", value_parser = scalar::cpus)]
    pub limit_cpu: Option<i64>,
    /// Most memory for a container
    #[arg(long, value_name = "SIZE", value_parser = scalar::size)]
    pub limit_memory: Option<i64>,
    /// Most processes in a container (0 for no limit)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    pub limit_pids: Option<i64>,
    /// Processor cores set aside on a node
    #[arg(long, value_name = "CORES", value_parser = scalar::cpus)]
    pub reserve_cpu: Option<i64>,
    /// Memory set aside on a node
    #[arg(long, value_name = "SIZE", value_parser = scalar::size)]
    pub reserve_memory: Option<i64>,
    /// Swap that a container may use (-1 for no limit)
    #[arg(long, value_name = "SIZE", value_parser = swap)]
    pub memory_swap: Option<i64>,
    /// Tendency to swap, from 0 to 100 (-1 for the default of the engine)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(-1..=100))]
    pub memory_swappiness: Option<i64>,
    /// Most tasks of the service on one node (0 for no limit)
    #[arg(long, value_name = "N")]
    pub replicas_max_per_node: Option<u64>,
}

/// What happens when a task ends.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Restart")]
pub struct RestartArgs {
    /// When a task is replaced (default any)
    #[arg(long, value_name = "CONDITION", value_parser = ["none", "on-failure", "any"])]
    pub restart_condition: Option<String>,
    /// Pause before a task is replaced (default 5s)
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    pub restart_delay: Option<Duration>,
    /// Replacements before giving up (0 for no limit)
    #[arg(long, value_name = "N")]
    pub restart_max_attempts: Option<u64>,
    /// Time within which replacements are counted
    #[arg(long, value_name = "DURATION", value_parser = scalar::duration)]
    pub restart_window: Option<Duration>,
}

/// All of them.
#[derive(Debug, Clone, Default, Args)]
pub struct SpecArgs {
    /// Number of tasks (default 1)
    #[arg(long, value_name = "N")]
    pub replicas: Option<u64>,
    /// Tasks of a job that run at the same time (default: all)
    #[arg(long, value_name = "N")]
    pub max_concurrent: Option<u64>,
    /// How the name of the service is resolved
    #[arg(long, value_name = "MODE", value_parser = ["vip", "dnsrr"])]
    pub endpoint_mode: Option<String>,
    /// Send the registry credentials of this user to the nodes
    #[arg(long)]
    pub with_registry_auth: bool,
    /// Do not ask the registry which image the tag means now: each node finds out by itself
    #[arg(long)]
    pub no_resolve_image: bool,
    /// How containers are made.
    #[command(flatten)]
    pub container: ContainerArgs,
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
    if text == "-1" {
        Ok(-1)
    } else {
        scalar::size(text)
    }
}
