//! `swarm-bench scale`: measures the cost of common commands as a cluster grows.
//!
//! Each size gets a new cluster with simulated containers and drained managers. The benchmark runs
//! `swarmctl` against the leader.

mod meter;
mod report;

use std::time::Duration;

use anyhow::ensure;
use futures_util::future::try_join_all;

use crate::{Format, cluster, stats};
use meter::Meter;
use report::{Report, Run};

/// Clients that create and remove many services together.
const CLIENTS: usize = 6;

/// Services that are inspected, one after the other.
const NAMES: usize = 100;

/// Steps of the rolling update, whatever the size.
const UPDATE_STEPS: u64 = 100;

/// Arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Sizes of one large service, rising; 0 for none.
    #[arg(long, value_delimiter = ',', default_value = "1000,10000,100000")]
    tasks: Vec<u64>,
    /// Numbers of services of one task each, rising; 0 for none.
    #[arg(long, value_delimiter = ',', default_value = "100,1000,10000")]
    services: Vec<u64>,
    /// Managers.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    managers: u8,
    /// Agents that run the tasks.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=200))]
    agents: u8,
    /// Clusters of each size, in turns with the other sizes; costs are their medians.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=15))]
    turns: u8,
    /// Seconds between the last turn's removal and the last look at the managers' memory.
    #[arg(long, default_value_t = report::REST_SECS, value_name = "SECONDS")]
    rest: u64,
    /// Longest time for one command, in seconds.
    #[arg(long, default_value_t = 600, value_name = "SECONDS")]
    timeout: u64,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// Fails if a command fails or times out, a cost grows faster than the size, or the leader changes.
pub(crate) async fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    let (tasks, services) = (sizes(&args.tasks)?, sizes(&args.services)?);
    let mut report = Report {
        rest_secs: args.rest,
        tasks: run_interleaved(args, &tasks, one_service).await?,
        services: run_interleaved(args, &services, many_services).await?,
        missed_targets: Vec::new(),
    };
    report.missed_targets = report.violations();

    stats::print(&report, format, Report::print_table)?;
    ensure!(report.missed_targets.is_empty(), "{}", report.missed_targets.join("; "));
    Ok(())
}

/// Interleaves the sizes over several rounds, because small runs are short and the speed of a
/// shared machine varies by a third.
async fn run_interleaved(
    args: &Args,
    sizes: &[u64],
    measure: impl AsyncFn(&Args, u64) -> anyhow::Result<Meter>,
) -> anyhow::Result<Vec<Run>> {
    let mut runs: Vec<Vec<Run>> = sizes.iter().map(|_| Vec::new()).collect();
    for turn in 1..=args.turns {
        let rest = Duration::from_secs(if turn == args.turns { args.rest } else { 0 });
        for (size, runs) in sizes.iter().zip(&mut runs) {
            runs.push(measure(args, *size).await?.finish(rest).await?);
        }
    }
    Ok(runs.into_iter().map(Run::median).collect())
}

fn sizes(given: &[u64]) -> anyhow::Result<Vec<u64>> {
    ensure!(given.is_sorted_by(|a, b| a < b), "the sizes {given:?} do not rise");
    Ok(given.iter().copied().filter(|size| *size > 0).collect())
}

async fn one_service(args: &Args, size: u64) -> anyhow::Result<Meter> {
    let mut meter = Meter::new(args, size).await?;
    let create = format!(
        "service create -q --name big --replicas {size} --no-resolve-image --update-monitor 1ms \
         pretended sleep 100000"
    );
    meter.command("service create", &create).await?;
    for line in
        ["service ls", "service ps big", "service ps -q big", "task ls", "task inspect big.1"]
    {
        meter.command(line, line).await?;
    }
    let at_once = size.div_ceil(UPDATE_STEPS);
    let update = format!("service update -q --force --update-parallelism {at_once} big");
    meter.command("service update --force", &update).await?;
    remove(&mut meter, &["big".to_owned()]).await?;
    Ok(meter)
}

async fn many_services(args: &Args, size: u64) -> anyhow::Result<Meter> {
    let mut meter = Meter::new(args, size).await?;
    let names: Vec<_> = (0..size).map(|number| format!("s{number}")).collect();
    // Use the API, because one process for each service would dominate the measurement.
    let baseline = meter.begin()?;
    let create = async |names: &[String]| {
        let mut client = cluster::control(meter.leader()).await?;
        for name in names {
            cluster::create(&mut client, cluster::sleep_service(name, "pretended", 1)).await?;
        }
        anyhow::Ok(())
    };
    try_join_all(shares(&names).map(create)).await?;
    let last = names.last().map_or("", String::as_str);
    meter.until_all_run(size).await?;
    meter.end("create all", baseline, 0).await?;
    meter.command("service ls", "service ls").await?;
    let some: Vec<_> = names.iter().cycle().take(NAMES).cloned().collect();
    let inspect = format!("service inspect {}", some.join(" "));
    meter.command("service inspect, 100 names", &inspect).await?;
    let ps = format!("service ps {last}");
    meter.command("service ps of one", &ps).await?;
    meter.command("task ls", "task ls").await?;
    remove(&mut meter, &names).await?;
    Ok(meter)
}

/// Removes services, and waits until the last record of their tasks is gone.
async fn remove(meter: &mut Meter, names: &[String]) -> anyhow::Result<()> {
    let line = |names: &[String]| format!("service rm -q --detach=false {}", names.join(" "));
    let baseline = meter.begin()?;
    let lines: Vec<_> = shares(names).map(line).collect();
    let peaks = try_join_all(lines.iter().map(|line| meter.swarmctl(line))).await?;
    meter.until_no_task().await?;
    let peak = peaks.into_iter().max().unwrap_or(0);
    meter.end("service rm", baseline, peak).await
}

/// Splits the names among the clients.
fn shares(names: &[String]) -> impl Iterator<Item = &[String]> {
    names.chunks(names.len().div_ceil(CLIENTS).max(1))
}
