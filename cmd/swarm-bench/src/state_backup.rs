//! `swarm-bench backup`: measures how a backup of the cluster state slows concurrent writes.
//!
//! Clients write to three managers at full speed. Each repeatedly updates its own config, so the
//! cluster state keeps its size. Each round measures while `swarmctl cluster backup` runs through a
//! follower, and then for the same time without it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use integration::Cluster;
use rpc::api::control_client::ControlClient;
use serde::Serialize;
use tokio::task::JoinSet;
use tonic::transport::Channel;
use wire::api;

use crate::stats::{self, median, mib};
use crate::{Format, cluster};

const MANAGERS: usize = 3;

/// Clients, each with one write in flight.
const CLIENTS: usize = 64;

/// The time for the write rate to stabilize.
const WARM_UP: Duration = Duration::from_secs(2);

/// Arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Tasks in the cluster.
    #[arg(long, default_value_t = 100_000)]
    tasks: u64,
    /// Backups beside the writes.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=1000))]
    turns: u16,
}

/// The medians over all rounds.
#[derive(Debug, Serialize)]
struct Report {
    tasks: u64,
    file_mib: f64,
    /// The duration of a backup without concurrent writes.
    idle_secs: f64,
    busy_secs: f64,
    writes_per_sec_with: f64,
    writes_per_sec_without: f64,
    /// The drop in the write rate, computed for each round.
    cost_percent: f64,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// If the cluster does not form, or a backup or a write fails.
pub(crate) async fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    let mut testbed = cluster::with_executor("sim")?;
    cluster::populate(&mut testbed, MANAGERS, args.tasks).await?;
    let leader = cluster::leader(&testbed, 0).await?;
    let (follower, file) = ((leader + 1) % MANAGERS, testbed.dir().join("backup"));
    let idle = take(&testbed, follower, &file)?;
    let (written, mut clients) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
    for n in 0..CLIENTS {
        let client = cluster::control(testbed.node(leader)).await?;
        clients.spawn(rewrite(client, format!("c{n}"), written.clone()));
    }
    tokio::time::sleep(WARM_UP).await;
    let mut turns = Vec::new();
    for _ in 0..args.turns {
        let before = written.load(Ordering::Relaxed);
        let took = take(&testbed, follower, &file)?;
        let between = written.load(Ordering::Relaxed);
        tokio::time::sleep(took).await;
        let rate = |writes: u64| writes as f64 / took.as_secs_f64();
        let without = rate(written.load(Ordering::Relaxed) - between);
        turns.push([took.as_secs_f64(), rate(between - before), without]);
    }
    if let Some(ended) = clients.try_join_next() {
        ended?.context("write beside the backups")?;
    }
    let of = |column: usize| median(turns.iter().map(|turn| turn[column]));
    let cost = |[_, with, without]: &[f64; 3]| (1.0 - with / without) * 100.0;
    let report = Report {
        tasks: args.tasks,
        file_mib: mib(file.metadata()?.len()),
        idle_secs: idle.as_secs_f64(),
        busy_secs: of(0),
        writes_per_sec_with: of(1),
        writes_per_sec_without: of(2),
        cost_percent: median(turns.iter().map(cost)),
    };
    ensure!(report.writes_per_sec_without > 0.0, "nothing was written");
    stats::print(&report, format, print_table)
}

/// Takes a backup with `swarmctl`, and returns its duration.
pub(crate) fn take(testbed: &Cluster, via: usize, file: &Path) -> anyhow::Result<Duration> {
    let start = Instant::now();
    testbed.ctl_ok(via, &["cluster", "backup", &file.to_string_lossy()])?;
    Ok(start.elapsed())
}

/// Creates a config, and updates it until an update fails or the task is aborted.
async fn rewrite(
    mut client: ControlClient<Channel>,
    name: String,
    written: Arc<AtomicU64>,
) -> anyhow::Result<()> {
    let spec = Some(cluster::small_config(&name));
    let created = client.create_config(api::CreateConfigRequest { spec });
    let mut config = created.await?.into_inner().config;
    while let Some(api::Config { id, meta, mut spec, .. }) = config {
        let count = written.fetch_add(1, Ordering::Relaxed).to_string();
        if let Some(annotations) = spec.as_mut().and_then(|spec| spec.annotations.as_mut()) {
            annotations.labels.insert("count".to_owned(), count);
        }
        let request = api::UpdateConfigRequest {
            config_id: id,
            config_version: meta.and_then(|meta| meta.version),
            spec,
        };
        config = client.update_config(request).await?.into_inner().config;
    }
    anyhow::bail!("an answer had no config")
}

fn print_table(r: &Report) {
    println!("{} tasks, {:.1} MiB, {MANAGERS} managers, {CLIENTS} clients", r.tasks, r.file_mib);
    println!("a backup          {:8.2} s alone, {:.2} s beside writes", r.idle_secs, r.busy_secs);
    println!("writes without it {:8.0} /s", r.writes_per_sec_without);
    println!("writes beside it  {:8.0} /s, {:+.1} %", r.writes_per_sec_with, -r.cost_percent);
}
