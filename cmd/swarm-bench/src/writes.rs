//! `swarm-bench writes`: durable writes per second.
//!
//! Every client writes one config after the other over its own mTLS connection to the leader, with
//! a manager's certificate, and waits for each acknowledgement: the config is then durable on a
//! majority of the managers. Names are random, contents too.

mod baseline;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::ValueEnum;
use integration::{Binaries, Cluster};
use rpc::api::control_client::ControlClient;
use serde::Serialize;
use tokio::task::JoinSet;
use tonic::transport::Channel;
use types::entropy::{Entropy, SeededEntropy};
use wire::api;

use crate::stats::{self, Percentiles};
use crate::{Format, cluster, etcd};

/// The time to open connections and to warm up caches and threads.
const WARM_UP: Duration = Duration::from_secs(1);

/// Arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Managers.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    managers: u8,
    /// Clients, each with one write in flight.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..=4096))]
    clients: u16,
    /// Connections that the clients share; by default each has its own.
    #[arg(long)]
    connections: Option<u16>,
    /// Bytes of a write, at most 500 KiB.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=512_000))]
    size: u32,
    /// Seconds of measuring.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=600))]
    seconds: u16,
    /// Measure this beside it, in the same run on the same disk.
    #[arg(long, value_enum)]
    peer: Option<Peer>,
    /// Directory with another build of swarmd and swarmctl, which takes turns with this one.
    #[arg(long, value_name = "DIR", conflicts_with = "peer")]
    baseline: Option<PathBuf>,
    /// How often the two builds take turns.
    #[arg(long, default_value_t = 11, requires = "baseline")]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=99))]
    rounds: u8,
}

/// What is measured beside it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Peer {
    /// Three members of etcd without TLS, by its own `etcdctl check perf`.
    Etcd,
}

/// The benchmark results.
#[derive(Debug, Serialize)]
struct Report {
    managers: u8,
    clients: u16,
    connections: u16,
    size_bytes: u32,
    seconds: f64,
    writes: u64,
    failed: u64,
    writes_per_sec: f64,
    #[serde(flatten)]
    times: Percentiles,
    leader_rss_mib: f64,
    /// Processor time for each write, in microseconds: of all managers, and the leader's part.
    managers_cpu_us: f64,
    leader_cpu_us: f64,
    /// The number of log entries, which is lower than that of writes if they were batched.
    log_entries: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    etcd: Option<etcd::Report>,
    #[serde(skip_serializing_if = "Option::is_none")]
    times_etcd: Option<f64>,
}

/// The state that all clients share.
struct Shared {
    size: usize,
    measuring: AtomicBool,
    ended: AtomicBool,
    next: AtomicU64,
    failed: AtomicU64,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// If the cluster does not form or a client loses its connection.
pub(crate) async fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    if let Some(dir) = &args.baseline {
        return baseline::run(args, dir, format).await;
    }

    let mut report = measure(args, Binaries::beside_this_program()?).await?;
    if args.peer == Some(Peer::Etcd) {
        let etcd = etcd::check_perf().await?;
        report.times_etcd = Some(report.writes_per_sec / etcd.writes_per_sec);
        report.etcd = Some(etcd);
    }
    stats::print(&report, format, print_table)
}

async fn measure(args: &Args, binaries: Binaries) -> anyhow::Result<Report> {
    let mut testbed = Cluster::loopback_with(binaries, "sim")?;
    testbed.form_with(args.managers.into(), 0, &["--availability", "drain"])?;
    let leader = cluster::leader(&testbed, 0).await?;
    let connections = args.connections.unwrap_or(args.clients).clamp(1, args.clients);
    let channels = connect(&testbed, leader, connections).await?;
    let shared = Arc::new(Shared {
        size: args.size as usize,
        measuring: AtomicBool::new(false),
        ended: AtomicBool::new(false),
        next: AtomicU64::new(0),
        failed: AtomicU64::new(0),
    });
    let mut clients = JoinSet::new();
    for client in 0..args.clients {
        let channel = channels[usize::from(client) % channels.len()].clone();
        clients.spawn(write(ControlClient::new(channel), shared.clone()));
    }
    tokio::time::sleep(WARM_UP).await;
    let before = cluster::status(testbed.node(leader)).await?.commit_index;
    let cpu_before = cpu_secs(&testbed, leader)?;
    let start = Instant::now();
    shared.measuring.store(true, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(args.seconds.into())).await;
    shared.measuring.store(false, Ordering::Relaxed);
    let took = start.elapsed();
    let cpu_after = cpu_secs(&testbed, leader)?;
    let after = cluster::status(testbed.node(leader)).await?.commit_index;
    shared.ended.store(true, Ordering::Relaxed);
    let leader_rss = integration::resident_bytes(testbed.pid(leader)?)?;
    let times: Vec<_> = clients.join_all().await.into_iter().flatten().collect();
    ensure!(!times.is_empty(), "no write was acknowledged");
    Ok(Report {
        managers: args.managers,
        clients: args.clients,
        connections,
        size_bytes: args.size,
        seconds: took.as_secs_f64(),
        writes: times.len() as u64,
        failed: shared.failed.load(Ordering::Relaxed),
        writes_per_sec: times.len() as f64 / took.as_secs_f64(),
        managers_cpu_us: (cpu_after.0 - cpu_before.0) * 1e6 / times.len() as f64,
        leader_cpu_us: (cpu_after.1 - cpu_before.1) * 1e6 / times.len() as f64,
        times: Percentiles::of(times),
        leader_rss_mib: leader_rss as f64 / f64::from(1 << 20),
        log_entries: after.saturating_sub(before),
        etcd: None,
        times_etcd: None,
    })
}

/// Processor time of all managers so far, and of the leader.
fn cpu_secs(testbed: &Cluster, leader: usize) -> anyhow::Result<(f64, f64)> {
    let of = |node| integration::cpu_secs(testbed.pid(node)?);
    let all = (0..testbed.nodes().len()).map(of);
    Ok((all.sum::<anyhow::Result<_>>()?, of(leader)?))
}

/// Opens channels to the leader, authenticated with the leader's own certificate.
async fn connect(testbed: &Cluster, leader: usize, count: u16) -> anyhow::Result<Vec<Channel>> {
    let node = testbed.node(leader);
    let dialer = node.dialer()?;
    let mut channels = Vec::new();
    for _ in 0..count {
        let channel = dialer.connect(&node.endpoint()).await;
        channels.push(channel.context("connect to the leader")?);
    }
    Ok(channels)
}

/// Writes until stopped. Returns the latencies of the writes acknowledged during the measurement.
async fn write(mut client: ControlClient<Channel>, shared: Arc<Shared>) -> Vec<Duration> {
    let mut times = Vec::new();
    while !shared.ended.load(Ordering::Relaxed) {
        let number = shared.next.fetch_add(1, Ordering::Relaxed);
        let request = config(number, shared.size);
        let start = Instant::now();
        let done = client.create_config(request).await;
        let took = start.elapsed();
        if !shared.measuring.load(Ordering::Relaxed) {
            continue;
        }
        match done {
            Ok(_) => times.push(took),
            Err(status) => {
                if shared.failed.fetch_add(1, Ordering::Relaxed) == 0 {
                    eprintln!("a write failed: {status}");
                }
            }
        }
    }
    times
}

/// Returns a request for a config with incompressible data and a pseudorandom name.
fn config(number: u64, size: usize) -> api::CreateConfigRequest {
    let mut entropy = SeededEntropy::new(number);
    let name = format!("{:016x}-{number}", entropy.next_u64());
    let mut data: Vec<u8> = Vec::with_capacity(size + 8);
    while data.len() < size {
        data.extend(entropy.next_u64().to_le_bytes());
    }
    data.truncate(size);
    let annotations = api::Annotations { name, ..Default::default() };
    let spec =
        api::ConfigSpec { annotations: Some(annotations), data: data.into(), ..Default::default() };
    api::CreateConfigRequest { spec: Some(spec) }
}

fn print_table(r: &Report) {
    println!(
        "{} managers, {} clients on {} mTLS connections, {} bytes, {:.1} s",
        r.managers, r.clients, r.connections, r.size_bytes, r.seconds
    );
    println!(
        "writes       {:>10.0} /s   ({} acknowledged, {} failed)",
        r.writes_per_sec, r.writes, r.failed
    );
    println!(
        "latency      {:>10.2} ms  median, {:.2} ms p99, {:.2} ms longest",
        r.times.p50_ms, r.times.p99_ms, r.times.max_ms
    );
    println!(
        "processor    {:>10.0} µs  of all managers for each write, {:.0} µs of the leader",
        r.managers_cpu_us, r.leader_cpu_us
    );
    println!("log entries  {:>10}", r.log_entries);
    println!("leader       {:>10.0} MiB resident", r.leader_rss_mib);
    if let (Some(etcd), Some(times)) = (&r.etcd, r.times_etcd) {
        println!(
            "etcd {}  {:>10.0} /s   (etcdctl check perf --load=xl, no TLS)",
            etcd.version, etcd.writes_per_sec
        );
        println!("ratio        {times:>10.2}");
    }
}
