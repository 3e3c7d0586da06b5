//! `swarm-bench upgrade`: upgrades three managers from the last release one at a time under a
//! steady write load, and then raises the feature level.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::ValueEnum;
use integration::{Binaries, Cluster};
use serde::Serialize;

use crate::write_load::SteadyWrites;
use crate::{Format, cluster, stats};

const MANAGERS: usize = 3;

/// How long writes are monitored after a step, while managers catch up, convert and encrypt.
const SETTLE: Duration = Duration::from_secs(5);

/// Arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Tasks in the cluster.
    #[arg(long, default_value_t = 10_000)]
    tasks: u64,
    /// When to upgrade the leader. The old release's programs are in $SWARM_RELEASED_DIR
    #[arg(long, value_enum, default_value_t = Turn::Last)]
    leader: Turn,
}

/// The initial leader's position in the order of upgrades.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Turn {
    First,
    Last,
}

#[derive(Debug, Serialize)]
struct Step {
    what: &'static str,
    /// Longest time without an acknowledged write.
    pause_secs: f64,
}

/// The benchmark results.
#[derive(Debug, Serialize)]
struct Report {
    tasks: u64,
    steps: Vec<Step>,
    acknowledged: usize,
    /// Acknowledged writes that are missing at the end; must be 0.
    lost: usize,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// If a step fails, or a write was lost.
pub(crate) async fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    let old = Binaries::released()?.context("there is nothing to upgrade from")?;
    let mut testbed = Cluster::loopback_with(old, "sim")?;
    cluster::populate(&mut testbed, MANAGERS, args.tasks).await?;
    testbed.install(&Binaries::beside_this_program()?);
    let writes = SteadyWrites::start(&testbed.nodes()[..MANAGERS]).await?;
    let first = cluster::leader(&testbed, 0).await? + args.leader as usize;
    let mut steps = Vec::new();
    for node in (first..first + MANAGERS).map(|n| n % MANAGERS) {
        let what = if cluster::leader(&testbed, node).await? == node {
            "the leader is replaced"
        } else {
            "a follower is replaced"
        };
        let replace = || testbed.stop(node).and_then(|_| testbed.resume(node));
        steps.push(step(what, &writes, replace).await?);
    }
    let level = format!("--feature-level={}", types::level::NEWEST);
    let rise = || testbed.ctl_ok(0, &["cluster", "update", &level]).map(drop);
    steps.push(step("the feature level rises", &writes, rise).await?);
    let status = testbed.ctl_ok(0, &["cluster", "status"])?;
    let risen = format!("level {}\n", types::level::NEWEST);
    ensure!(status.contains(&risen), "the level did not rise:\n{status}");
    let kept = writes.finish(testbed.node(0)).await?;
    let report =
        Report { tasks: args.tasks, steps, acknowledged: kept.acknowledged, lost: kept.lost };
    stats::print(&report, format, print_table)?;
    ensure!(kept.lost == 0, "{} acknowledged writes were lost", kept.lost);
    Ok(())
}

async fn step(
    what: &'static str,
    writes: &SteadyWrites,
    take: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<Step> {
    let start = Instant::now();
    take().context(what)?;
    tokio::time::sleep(SETTLE).await;
    let pause_secs = writes.longest_pause(start).as_secs_f64();
    Ok(Step { what, pause_secs })
}

fn print_table(r: &Report) {
    println!("{MANAGERS} managers, {} tasks; longest pause of writes", r.tasks);
    for step in &r.steps {
        println!("{:24} {:5.2} s", step.what, step.pause_secs);
    }
    println!("{} writes were acknowledged, {} of them lost", r.acknowledged, r.lost);
}
