//! `swarm-bench usage`: measures the CPU time that a node spends on sampling container usage.
//!
//! Sampling cannot be disabled, so this measures the whole daemon of an idle worker, first without
//! tasks and then with them. The difference includes any other cost of idle tasks.

use std::time::{Duration, Instant};

use anyhow::ensure;
use integration::{Cluster, Role};
use rpc::v1::usage_client::UsageClient;
use serde::Serialize;
use wire::swarm::v1::GetUsageRequest;

use crate::{Format, cluster, stats};

const START_TIME_MAX: Duration = Duration::from_secs(600);
const POLL_PERIOD: Duration = Duration::from_secs(1);

/// Arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Containers on the node.
    #[arg(long, default_value_t = 100)]
    containers: u32,
    /// Seconds of each of the two measurements.
    #[arg(long, default_value_t = 60)]
    secs: u64,
}

/// The processor time of the worker's daemon, in percent of one core.
#[derive(Debug, Serialize)]
struct Report {
    containers: u32,
    empty_percent: f64,
    loaded_percent: f64,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// Fails if the hosts or the containers do not start, or if no usage is reported.
pub(crate) async fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    stats::print(&Box::pin(measure(args)).await?, format, |report| {
        println!("without tasks   {:.2} % of a core", report.empty_percent);
        let (count, percent) = (report.containers, report.loaded_percent);
        println!("{count:>4} containers {percent:.2} % of a core");
    })
}

async fn measure(args: &Args) -> anyhow::Result<Report> {
    let mut testbed = cluster::on_engines(2)?;
    testbed.form_with(1, 0, &["--availability", "drain"])?;
    let worker = testbed.join(0, Role::Worker, &[])?;
    let empty_percent = percent(&testbed, worker, args.secs).await?;
    let mut control = cluster::control(testbed.node(0)).await?;
    let spec = cluster::sleep_service("idle", "busybox:latest", args.containers.into());
    let request = GetUsageRequest {
        service_id: cluster::create(&mut control, spec).await?,
        tasks_max: args.containers,
        ..<_>::default()
    };
    let mut usage = UsageClient::new(testbed.node(0).local_channel().await?);
    let mut is_sampled = async || {
        let tasks = usage.get(request.clone()).await?.into_inner().tasks;
        anyhow::Ok((tasks.len() == args.containers as usize).then_some(()))
    };
    let what = "figures of all containers";
    cluster::until_paced(what, START_TIME_MAX, POLL_PERIOD, &mut is_sampled).await?;
    let loaded_percent = percent(&testbed, worker, args.secs).await?;
    ensure!(is_sampled().await?.is_some(), "the figures have stopped");
    Ok(Report { containers: args.containers, empty_percent, loaded_percent })
}

async fn percent(testbed: &Cluster, node: usize, secs: u64) -> anyhow::Result<f64> {
    let pid = testbed.pid(node)?;
    let (before, start) = (integration::cpu_secs(pid)?, Instant::now());
    tokio::time::sleep(Duration::from_secs(secs)).await;
    Ok(100.0 * (integration::cpu_secs(pid)? - before) / start.elapsed().as_secs_f64())
}
