//! `swarm-bench ingress`: compares the ingress proxy with nginx, Traefik and Caddy.
//!
//! All four have the same certificate, and forward HTTP/2 over TLS to the same task: an nginx that
//! answers with 1 kB. Times are processor time of the proxies' own processes.

mod load;
mod route_change;
mod setup;

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use integration::{Binaries, Cluster, cpu_secs};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde::Serialize;

use self::load::{Endpoint, HOST};
use crate::{Format, cluster, stats};

const TIMEOUT: Duration = Duration::from_secs(300);

const HTTPS_PORT: u16 = 18_443;

/// Arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Requests to each proxy in a turn.
    #[arg(long, default_value_t = 40_000, value_parser = clap::value_parser!(u32).range(16..))]
    requests: u32,
    /// Open requests on each of the 16 connections.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=100))]
    streams: u8,
    /// How often the proxies take turns.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=50))]
    rounds: u8,
    /// Open connections for the measurement of memory; 0 leaves it out.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u16).range(..=16_000))]
    connections: u16,
    /// Hundreds of routes, among which one is added and removed; 0 leaves that out.
    #[arg(long, default_value_t = 10)]
    route_hundreds: u8,
    /// Directory with another build of swarmd and swarmctl, whose proxy takes the same turns.
    #[arg(long, value_name = "DIR")]
    baseline: Option<PathBuf>,
}

/// A proxy under test, and the processes that handle its requests.
struct Contender {
    name: String,
    endpoint: Endpoint,
    pids: Vec<i32>,
}

#[derive(Debug, Serialize)]
struct Row {
    name: String,
    /// One value for each round.
    micros_per_request: Vec<f64>,
    median_micros: f64,
    idle: Memory,
    crowded: Memory,
}

#[derive(Debug, Clone, Copy, Default, Serialize)]
struct Memory {
    /// Resident memory that is not backed by a file on disk.
    private_mib: f64,
    resident_mib: f64,
}

#[derive(Debug, Serialize)]
struct Report {
    connections: u16,
    proxies: Vec<Row>,
    route_change: Option<route_change::Report>,
}

impl Memory {
    fn of(pid: i32) -> anyhow::Result<Self> {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let mib = |field: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(field));
            let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
            let mib = kib.map(|kib| stats::mib(kib * 1_024));
            mib.with_context(|| format!("find {field} of process {pid}"))
        };
        Ok(Self { private_mib: mib("RssAnon:")? + mib("RssShmem:")?, resident_mib: mib("VmRSS:")? })
    }
}

impl Contender {
    fn cpu_secs(&self) -> anyhow::Result<f64> {
        self.pids.iter().map(|pid| cpu_secs(*pid)).sum()
    }

    fn micros_per_request(&self, args: &Args) -> anyhow::Result<f64> {
        let before = self.cpu_secs()?;
        let sent = self.endpoint.send(args.requests, args.streams);
        sent.with_context(|| format!("send requests through {}", self.name))?;
        Ok((self.cpu_secs()? - before) * 1e6 / f64::from(args.requests))
    }

    fn crowded(&self, connections: u16) -> anyhow::Result<Memory> {
        let held = self.endpoint.hold(connections);
        let _held = held.with_context(|| format!("open connections to {}", self.name))?;
        Memory::of(self.pids[0])
    }
}

fn ctl(cluster: &Cluster, line: &str) -> anyhow::Result<String> {
    cluster.ctl_ok(0, &line.split_whitespace().collect::<Vec<_>>())
}

/// Starts two nodes, the ingress, and the task on the first node. Returns the task's port.
fn start_site(cluster: &mut Cluster) -> anyhow::Result<u16> {
    cluster.form(1, 1)?;
    ctl(cluster, "cluster update --dispatcher-heartbeat 20s")?;

    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let (task, pem) = (setup::task(cluster, port)?, setup::certificate(cluster)?);
    let enable = format!("ingress enable --http-port=18080 --https-port={HTTPS_PORT}");
    ctl(cluster, &enable)?;
    ctl(cluster, &format!("secret create bench {}", pem.display()))?;
    let create = format!(
        "service create -q --name task --update-monitor=100ms --constraint node.hostname==n1 \
         --route {HOST}:{port},certificate=bench none {task}"
    );
    ctl(cluster, &create).map(|_| port)
}

/// Starts the same site in a second cluster, with the programs in `dir`.
fn start_baseline(dir: &Path) -> anyhow::Result<Cluster> {
    let binaries = Binaries::in_dir(std::path::absolute(dir)?)?;
    let mut cluster = Cluster::loopback_with(binaries, "process")?;
    start_site(&mut cluster).context("start the baseline")?;
    Ok(cluster)
}

/// Returns two setups of the ingress proxy: with a local task, and with a hop to another node.
fn proxies_of(cluster: &Cluster, name: &str) -> anyhow::Result<[Contender; 2]> {
    let proxy = |node: usize| {
        let dir = cluster.node(node).state_dir.join("worker/proxy");
        let mut files = std::fs::read_dir(dir)?.flatten().map(|file| file.path());
        let file = files.find(|path| path.extension().is_some_and(|end| end == "pid"));
        let pid = std::fs::read_to_string(file.context("find the proxy's PID file")?)?;
        let endpoint = Endpoint::new(&cluster.node(node).address, HTTPS_PORT)?;
        anyhow::Ok((endpoint, pid.trim().parse::<i32>()?))
    };
    let ((near, local), (far, entry)) = (proxy(0)?, proxy(1)?);
    Ok([
        Contender { name: name.to_owned(), endpoint: near, pids: vec![local] },
        Contender { name: format!("{name}, hop"), endpoint: far, pids: vec![entry, local] },
    ])
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// If a program is missing, or a request fails.
pub(crate) fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most)?;

    let mut cluster = cluster::with_executor("process")?;
    let task_port = start_site(&mut cluster)?;
    let baseline = args.baseline.as_deref().map(start_baseline).transpose()?;
    let (others, _running) = setup::start(&cluster, task_port)?;

    let mut all = Vec::from(proxies_of(&cluster, "swarmd")?);
    if let Some(baseline) = &baseline {
        all.extend(proxies_of(baseline, "baseline")?);
    }
    all.extend(others);

    let mut rows = Vec::new();
    for one in &all {
        cluster.wait(&one.name, TIMEOUT, |_| one.endpoint.send(16, 1).map(Some))?;
        rows.push(Row {
            name: one.name.clone(),
            micros_per_request: Vec::new(),
            median_micros: 0.0,
            idle: Memory::of(one.pids[0])?,
            crowded: Memory::default(),
        });
    }

    for _ in 0..args.rounds {
        for (one, row) in all.iter().zip(&mut rows) {
            row.micros_per_request.push(one.micros_per_request(args)?);
            row.median_micros = stats::median(row.micros_per_request.iter().copied());
        }
    }

    // Run this before the connection test, which inflates the memory of a proxy.
    let route_change = (args.route_hundreds > 0)
        .then(|| route_change::measure(&cluster, &all[1], args.route_hundreds))
        .transpose()?;
    for (one, row) in all.iter().zip(&mut rows) {
        if args.connections > 0 {
            row.crowded = one.crowded(args.connections)?;
        }
    }

    let report = Report { connections: args.connections, proxies: rows, route_change };
    stats::print(&report, format, print_table)
}

fn print_table(report: &Report) {
    let crowd = format!("{} connections", report.connections);
    println!("memory in MiB, private (resident)");
    println!("{:14}{:>12}{:>18}{crowd:>20}", "", "µs/request", "idle");
    let shown = |memory: Memory| {
        if memory.resident_mib > 0.0 {
            format!("{:.1} ({:.1})", memory.private_mib, memory.resident_mib)
        } else {
            String::new()
        }
    };
    for row in &report.proxies {
        let (idle, crowded) = (shown(row.idle), shown(row.crowded));
        println!("{:14}{:12.1}{idle:>18}{crowded:>20}", row.name, row.median_micros);
    }
    if let Some(change) = &report.route_change {
        println!("{change}");
    }
}
