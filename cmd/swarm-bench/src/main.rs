//! `swarm-bench`: benchmarks of single components and of whole clusters.
//!
//! All benchmarks except `scheduler`, `orchestrator`, `leader-start`, `sealing` and `replication`
//! run the `swarmd` from the same directory as `swarm-bench`, on loopback or in network namespaces.
//! They have timeouts and clean up after themselves.

mod api;
mod cluster;
mod console;
mod converge;
mod docker;
mod etcd;
mod failover;
mod fleet;
mod image_push;
mod ingress;
mod log_encryption;
mod network_encryption;
mod scale;
mod scheduler;
mod stages;
mod state_backup;
mod state_restore;
mod stats;
mod upgrade;
mod usage;
mod volumes;
mod write_load;
mod writes;

use clap::{Parser, Subcommand, ValueEnum};

/// The same allocator as in `swarmd`, whose components are measured in this process.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Measures a cluster.
#[derive(Debug, Parser)]
#[command(version)]
struct Cli {
    /// How results are printed.
    #[arg(long, global = true, value_enum, default_value_t = Format::Table)]
    format: Format,
    #[command(subcommand)]
    benchmark: Benchmark,
}

/// How results are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Lines for people.
    Table,
    /// One JSON object.
    Json,
}

#[derive(Debug, Subcommand)]
enum Benchmark {
    /// Places tasks on nodes: the scheduler and the cluster state alone, without a log.
    Scheduler(scheduler::Args),
    /// Lets tasks of one huge service die one by one: what each costs the orchestrator.
    Orchestrator(stages::OrchestratorArgs),
    /// Starts the stages of a new leader and lets each look at everything once.
    LeaderStart(stages::LeaderArgs),
    /// Writes small objects through mTLS, each acknowledged once it is durable on a majority.
    Writes(writes::Args),
    /// Appends to a sealed log and to one in clear, in turns: what sealing costs.
    Sealing(log_encryption::Args),
    /// Creates services and waits until all their tasks run, with simulated containers.
    Converge(converge::Args),
    /// Gives the everyday commands to clusters of rising size; fails if a cost grows faster.
    Scale(scale::Args),
    /// Kills the leader again and again under steady writes.
    Failover(failover::Args),
    /// Takes backups of a large cluster, in turns with none: what they cost the writes.
    Backup(state_backup::Args),
    /// Restores a large cluster, in turns with a start of the manager that gave the backup.
    Restore(state_restore::Args),
    /// Moves a volume between hosts with their own engines, beside plain rsync. Needs root.
    Move(volumes::moves::Args),
    /// Backs up a growing volume: how long its task is paused. Needs root and restic.
    Snapshot(volumes::backup::Args),
    /// Changes the image of a service with and without a snapshot: the added downtime. Needs root.
    UpgradeSnapshot(volumes::upgrade::Args),
    /// Writes to a replicated volume of your own cluster, in turns with a local volume.
    Replication(volumes::replication::Args),
    /// Pushes images to the cluster, beside `docker save | docker load`. Needs root.
    Push(image_push::Args),
    /// Sends data over an encrypted network, beside a bare WireGuard tunnel. Needs root and iperf3.
    Encryption(network_encryption::Args),
    /// Replaces the managers of the last release one at a time: how long writes pause.
    Upgrade(upgrade::Args),
    /// Asks Docker's Engine API of a large cluster, as many docker commands do.
    Api(api::Args),
    /// Loads the pages of the web console, and counts what an open page writes to the log.
    Console(console::Args),
    /// Measures a node with many idle containers, whose usage it samples. Needs root.
    Usage(usage::Args),
    /// Starts containers through a service, and through the engine's API alone.
    Docker(docker::Args),
    /// Sends HTTPS requests through the ingress, in turns with nginx, Traefik and Caddy.
    Ingress(ingress::Args),
}

fn main() -> anyhow::Result<()> {
    let cli = Cli::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    match cli.benchmark {
        Benchmark::Scheduler(args) => scheduler::run(&args, cli.format),
        Benchmark::Orchestrator(args) => stages::orchestrator(&args, cli.format),
        Benchmark::LeaderStart(args) => stages::leader_start(&args, cli.format),
        Benchmark::Ingress(args) => ingress::run(&args, cli.format),
        Benchmark::Move(args) => volumes::moves::run(&args, cli.format),
        Benchmark::Snapshot(args) => volumes::backup::run(&args, cli.format),
        Benchmark::UpgradeSnapshot(args) => volumes::upgrade::run(&args, cli.format),
        Benchmark::Replication(args) => volumes::replication::run(&args, cli.format),
        Benchmark::Push(args) => image_push::run(&args, cli.format),
        Benchmark::Encryption(args) => network_encryption::run(&args, cli.format),
        Benchmark::Sealing(args) => log_encryption::run(&args, cli.format),
        Benchmark::Writes(args) => runtime.block_on(Box::pin(writes::run(&args, cli.format))),
        Benchmark::Converge(args) => runtime.block_on(Box::pin(converge::run(&args, cli.format))),
        Benchmark::Scale(args) => runtime.block_on(Box::pin(scale::run(&args, cli.format))),
        Benchmark::Failover(args) => runtime.block_on(Box::pin(failover::run(&args, cli.format))),
        Benchmark::Backup(args) => runtime.block_on(Box::pin(state_backup::run(&args, cli.format))),
        Benchmark::Restore(args) => {
            runtime.block_on(Box::pin(state_restore::run(&args, cli.format)))
        }
        Benchmark::Upgrade(args) => runtime.block_on(Box::pin(upgrade::run(&args, cli.format))),
        Benchmark::Api(args) => runtime.block_on(Box::pin(api::run(&args, cli.format))),
        Benchmark::Console(args) => runtime.block_on(Box::pin(console::run(&args, cli.format))),
        Benchmark::Usage(args) => runtime.block_on(Box::pin(usage::run(&args, cli.format))),
        Benchmark::Docker(args) => runtime.block_on(Box::pin(docker::run(&args, cli.format))),
    }
}
