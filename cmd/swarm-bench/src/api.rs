//! `swarm-bench api`: measures the Engine API of three managers with many simulated nodes.
//!
//! First, many clients each create a service and wait for it. Then the benchmark creates many
//! single-task services and lists them. It sends the Docker CLI's requests itself, because the CLI
//! would use more CPU time than the managers.

mod client;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::ensure;
use clap::ValueEnum;
use futures_util::future::try_join_all;
use integration::{Cluster, Rig};
use serde::Serialize;
use serde::de::IgnoredAny;

use crate::stats::{self, median};
use crate::{Format, cluster, fleet};
use client::Client;

const MANAGERS: usize = 3;

/// Tasks of each service that is waited for.
const REPLICAS: usize = 3;

/// The number of clients that create services concurrently.
const CREATORS: usize = 6;

/// How often each list is read.
const TURNS: usize = 7;

/// Longest wait for the containers of all services.
const RUNNING_TIME_MAX: Duration = Duration::from_secs(600);

const SERVICE_LS: &str = "/services?status=true";
const PS: &str = "/containers/json";

/// Arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Simulated nodes.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(1..))]
    nodes: u16,
    /// Commands that wait at once, spread over the managers.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    commands: u16,
    /// Further services, of one task each.
    #[arg(long, default_value_t = 10_000)]
    services: usize,
    /// Read the list of services from this too, in turns.
    #[arg(long, value_enum)]
    peer: Option<Peer>,
}

/// What is measured beside it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Peer {
    /// A stock engine in swarm mode on a host of its own, whose services have no tasks. Needs root.
    Docker,
}

/// The total load that the waiting commands put on the managers.
#[derive(Debug, Serialize)]
struct Waiting {
    looks_per_sec: f64,
    cores: f64,
}

/// The median time of a list request, up to the last byte.
#[derive(Debug, Serialize)]
struct List {
    what: &'static str,
    rows: usize,
    secs: f64,
}

/// The benchmark results.
#[derive(Debug, Serialize)]
struct Report {
    nodes: u16,
    commands: u16,
    waiting: Waiting,
    lists: Vec<List>,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// If the cluster does not form, a request is refused, or tasks do not run in time.
pub(crate) async fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    let mut testbed = cluster::with_executor("sim")?;
    let sockets = form(&mut testbed)?;
    let fleet = fleet::join(&testbed, args.nodes).await?;
    let waiting = wait_at_once(&testbed, &sockets, args.commands).await?;
    create_many(&sockets[0], args.services, 1).await?;
    let containers = args.services + usize::from(args.commands) * REPLICAS;
    cluster::until("all containers", RUNNING_TIME_MAX, async || {
        Ok((read(&sockets[0], PS).await?.1 == containers).then_some(()))
    })
    .await?;
    let stock = match args.peer {
        Some(Peer::Docker) => Some(stock_engine(args.services).await?),
        None => None,
    };
    let leader = cluster::leader(&testbed, 0).await?;
    let [leader, follower] = [leader, leader + 1].map(|n| sockets[n % MANAGERS].as_path());
    let mut lists = vec![
        ("service ls, leader", leader, SERVICE_LS),
        ("service ls, follower", follower, SERVICE_LS),
        ("ps, leader", leader, PS),
        ("ps, follower", follower, PS),
    ];
    if let Some((_, socket)) = &stock {
        lists.push(("service ls, stock engine", socket, SERVICE_LS));
    }
    let report = Report {
        nodes: args.nodes,
        commands: args.commands,
        waiting,
        lists: read_interleaved(&lists).await?,
    };
    fleet.stop().await;
    stats::print(&report, format, print_table)
}

/// Starts drained managers, and returns their sockets for the cluster view.
fn form(testbed: &mut Cluster) -> anyhow::Result<Vec<PathBuf>> {
    let mut sockets = Vec::new();
    for n in 0..MANAGERS {
        let socket = testbed.dir().join(format!("view{n}.sock"));
        let api = format!("--api=unix://{},cluster", socket.display());
        let flags = ["--availability=drain", &api];
        match n {
            0 => testbed.form_with(1, 0, &flags)?,
            _ => drop(testbed.join(0, integration::Role::Manager, &flags)?),
        }
        sockets.push(socket);
    }
    Ok(sockets)
}

async fn wait_at_once(
    testbed: &Cluster,
    sockets: &[PathBuf],
    commands: u16,
) -> anyhow::Result<Waiting> {
    let command = async |(number, socket): (u16, &PathBuf)| {
        let mut client = Client::connect(socket).await?;
        let id = client.create(&format!("w{number}"), REPLICAS).await?;
        client.wait(&id, REPLICAS).await
    };
    let (start, before) = (Instant::now(), cluster::cpu_secs(testbed)?);
    let polls = try_join_all((0..commands).zip(sockets.iter().cycle()).map(command)).await?;
    let (took, used) = (start.elapsed(), cluster::cpu_secs(testbed)? - before);
    let polls = f64::from(polls.iter().sum::<u32>());
    Ok(Waiting { looks_per_sec: polls / took.as_secs_f64(), cores: used / took.as_secs_f64() })
}

async fn create_many(socket: &Path, services: usize, replicas: usize) -> anyhow::Result<()> {
    let creator = async |first: usize| {
        let mut client = Client::connect(socket).await?;
        for number in (first..services).step_by(CREATORS) {
            client.create(&format!("s{number}"), replicas).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..CREATORS).map(creator)).await.map(drop)
}

/// Starts a stock engine in swarm mode with `services` services, and returns its socket.
async fn stock_engine(services: usize) -> anyhow::Result<(Rig, PathBuf)> {
    let missing = Rig::missing().unwrap_or_default();
    ensure!(missing.is_empty(), "a stock engine {missing}");
    let rig = Rig::up(1)?;
    let (engine, addr) = (rig.engine(1)?, rig.address(1));
    engine.ok(&format!("docker swarm init --advertise-addr {addr}"))?;
    create_many(&engine.0, services, 0).await?;
    Ok((rig, engine.0))
}

/// Fetches a list. Returns the time in seconds and the number of rows.
async fn read(socket: &Path, path: &str) -> anyhow::Result<(f64, usize)> {
    let start = Instant::now();
    let list = Client::connect(socket).await?.get(path).await?;
    let took = start.elapsed();
    let rows: Vec<IgnoredAny> = serde_json::from_slice(&list)?;
    Ok((took.as_secs_f64(), rows.len()))
}

async fn read_interleaved(lists: &[(&'static str, &Path, &str)]) -> anyhow::Result<Vec<List>> {
    let mut times = vec![Vec::new(); lists.len()];
    for _ in 0..TURNS {
        for ((_, socket, path), times) in lists.iter().zip(&mut times) {
            times.push(read(socket, path).await?);
        }
    }
    let list = |(&(what, ..), times): (&(&'static str, _, _), Vec<(f64, usize)>)| List {
        what,
        rows: times.last().map_or(0, |(_, rows)| *rows),
        secs: median(times.iter().map(|(secs, _)| *secs)),
    };
    Ok(lists.iter().zip(times).map(list).collect())
}

fn print_table(r: &Report) {
    println!("{MANAGERS} managers, {} pretended nodes", r.nodes);
    println!(
        "{} waiting commands: {:.2} cores at {:.0} looks a second",
        r.commands, r.waiting.cores, r.waiting.looks_per_sec
    );
    for List { what, rows, secs } in &r.lists {
        println!("{what:26}{secs:6.3} s for {rows} rows");
    }
}
