//! `swarm-bench console`: measures console page loads on one manager with simulated nodes.
//!
//! Pages are loaded through the control socket, and with the token of a viewer. A viewer's pages
//! use a masked copy of the state. The benchmark writes before each load, so that it is rebuilt.

mod browser;

use std::time::{Duration, Instant};

use anyhow::Context;
use integration::Cluster;
use serde::Serialize;
use wire::api;

use crate::stats::{self, Percentiles};
use crate::{Format, cluster, fleet};
use browser::Browser;

/// Tasks of each service.
const REPLICAS: u64 = 100;

const RUNNING_TIME_MAX: Duration = Duration::from_secs(1_200);

/// How long a page stays open while log growth is measured. It covers several usage reports.
const OPEN_TIME: Duration = Duration::from_secs(15);

/// Arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Simulated nodes.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    nodes: u16,
    /// Tasks, in services of a hundred.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(100..))]
    tasks: u64,
    /// How often each page is loaded.
    #[arg(long, default_value_t = 21, value_parser = clap::value_parser!(u32).range(1..))]
    turns: u32,
}

/// The load times of one page, up to the last byte.
#[derive(Debug, Serialize)]
struct Page {
    who: &'static str,
    path: String,
    bytes: usize,
    times: Percentiles,
    /// Processor time of the manager and the console for one load.
    cpu_ms: f64,
}

/// The benchmark results.
#[derive(Debug, Serialize)]
struct Report {
    nodes: u16,
    tasks: u64,
    pages: Vec<Page>,
    /// Entries that the log gained while the overview was open and was reloaded.
    entries_while_open: u64,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// If the cluster does not form, tasks do not run in time, or a page is refused.
pub(crate) async fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    let mut testbed = cluster::with_executor("sim")?;
    let port = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let api = format!("tcp://{port}");
    testbed.form_with(1, 0, &["--availability", "drain", "--api", &api])?;
    let fleet = fleet::join(&testbed, args.nodes).await?;
    populate(&testbed, args.tasks / REPLICAS).await?;
    testbed.ctl_ok(0, &["user", "add", "viewer", "--role", "viewer"])?;
    let token = testbed.ctl_ok(0, &["user", "token", "viewer"])?;
    let mut as_viewer = std::process::Command::new(testbed.ctl_command(0, &[]).get_program());
    as_viewer.args(["--host", &format!("https://{port}"), "console"]);
    let viewer = Browser::log_in(as_viewer.env("SWARMCTL_TOKEN", token)).await?;
    let admin = Browser::log_in(&mut testbed.ctl_command(0, &["console"])).await?;

    let entries_while_open = written_while_open(&testbed, &admin).await?;
    let tasks = testbed.list_tasks(0, "s0")?;
    let task = format!("/task?id={}", tasks.first().context("no task")?.id);
    let mut pages = Vec::new();
    for path in [
        "/",
        "/services",
        "/service?id=s0",
        &task,
        "/nodes",
        "/node?id=pretended-0",
        "/volumes",
        "/events",
    ] {
        pages.push(load(&testbed, ("socket", &admin), path, args.turns).await?);
    }
    for path in ["/", "/service?id=s0", &task] {
        pages.push(load(&testbed, ("viewer", &viewer), path, args.turns).await?);
    }
    fleet.stop().await;
    let report = Report {
        nodes: args.nodes,
        tasks: args.tasks / REPLICAS * REPLICAS,
        pages,
        entries_while_open,
    };
    stats::print(&report, format, print_table)
}

async fn populate(testbed: &Cluster, services: u64) -> anyhow::Result<()> {
    let mut control = cluster::control(testbed.node(0)).await?;
    let mut ids = Vec::new();
    for number in 0..services {
        let spec = cluster::sleep_service(&format!("s{number}"), "pretended", REPLICAS);
        ids.push(cluster::create(&mut control, spec).await?);
    }
    cluster::until("all tasks to run", RUNNING_TIME_MAX, async || {
        let services = ids.clone();
        let listed = control.list_service_statuses(api::ListServiceStatusesRequest { services });
        let statuses = listed.await?.into_inner().statuses;
        let are_running = statuses.iter().all(|one| one.running_tasks == REPLICAS);
        Ok(are_running.then_some(()))
    })
    .await
}

async fn written_while_open(testbed: &Cluster, browser: &Browser) -> anyhow::Result<u64> {
    let index = async || anyhow::Ok(cluster::status(testbed.node(0)).await?.commit_index);
    let _changes = browser.follow("/changes").await?;
    let (before, start) = (index().await?, Instant::now());
    while start.elapsed() < OPEN_TIME {
        browser.get("/").await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(index().await? - before)
}

async fn load(
    testbed: &Cluster,
    (who, browser): (&'static str, &Browser),
    path: &str,
    turns: u32,
) -> anyhow::Result<Page> {
    let mut control = cluster::control(testbed.node(0)).await?;
    let console = browser.pid();
    let cpu_secs = || anyhow::Ok(cluster::cpu_secs(testbed)? + integration::cpu_secs(console)?);
    let (before, mut times, mut bytes) = (cpu_secs()?, Vec::new(), 0);
    for _ in 0..turns {
        let version = cluster::status(testbed.node(0)).await?.commit_index;
        let spec = Some(cluster::small_config(&format!("c{version}")));
        control.create_config(api::CreateConfigRequest { spec }).await?;
        let start = Instant::now();
        bytes = browser.get(path).await?;
        times.push(start.elapsed());
    }
    Ok(Page {
        who,
        path: path.split('?').next().unwrap_or(path).to_owned(),
        bytes,
        times: Percentiles::of(times),
        cpu_ms: (cpu_secs()? - before) * 1e3 / f64::from(turns),
    })
}

fn print_table(report: &Report) {
    println!("{} nodes, {} tasks", report.nodes, report.tasks);
    println!("as      page          KiB  median ms  slowest ms  processor ms");
    for page in &report.pages {
        let Page { who, path, times, cpu_ms, .. } = page;
        let (size, median, most) = (page.bytes >> 10, times.p50_ms, times.max_ms);
        println!("{who:<7} {path:<10} {size:>6} {median:>10.1} {most:>11.1} {cpu_ms:>13.1}");
    }
    let entries = report.entries_while_open;
    println!("{entries} log entries while a page was open");
}
