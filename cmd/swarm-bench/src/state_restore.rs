//! `swarm-bench restore`: compares a restore of the cluster state with a normal manager restart.
//!
//! The agents are killed first. Each time runs from the start of the process to its ready line.

use std::time::Instant;

use integration::Cluster;
use serde::Serialize;

use crate::stats::{self, median};
use crate::{Format, cluster, state_backup};

/// Arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Tasks in the cluster.
    #[arg(long, default_value_t = 100_000)]
    tasks: u64,
    /// Starts of each kind.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u8).range(1..=100))]
    turns: u8,
}

/// The medians over all rounds.
#[derive(Debug, Serialize)]
struct Report {
    tasks: u64,
    /// The restart of the original manager, which loads its snapshot and replays its log.
    start_secs: f64,
    restore_secs: f64,
    /// The restart of the restored manager, which has a snapshot and almost no log.
    start_from_snapshot_secs: f64,
    /// The restore time divided by the restart time, computed for each round.
    ratio: f64,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// If the cluster does not form, or a manager does not get ready.
pub(crate) async fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    let mut testbed = cluster::with_executor("sim")?;
    cluster::populate(&mut testbed, 1, args.tasks).await?;
    let file = testbed.dir().join("backup");
    state_backup::take(&testbed, 0, &file)?;
    (0..testbed.nodes().len()).try_for_each(|node| testbed.kill(node))?;
    let mut turns = Vec::new();
    for _ in 0..args.turns {
        let new = testbed.add(&["--availability", "drain"]);
        turns.push([
            time(&mut testbed, 0, &["run"])?,
            time(&mut testbed, new, &["restore", &file.to_string_lossy()])?,
            time(&mut testbed, new, &["run"])?,
        ]);
    }
    let of = |column: usize| median(turns.iter().map(|turn| turn[column]));
    let report = Report {
        tasks: args.tasks,
        start_secs: of(0),
        restore_secs: of(1),
        start_from_snapshot_secs: of(2),
        ratio: median(turns.iter().map(|[start, restore, _]| restore / start)),
    };
    stats::print(&report, format, |r| {
        println!("one manager, {} tasks", r.tasks);
        println!("start                 {:6.2} s", r.start_secs);
        println!("restore               {:6.2} s, {:.2} of that", r.restore_secs, r.ratio);
        println!("start after a restore {:6.2} s", r.start_from_snapshot_secs);
    })
}

/// Returns the seconds until a node is ready. Then kills it, before it marks its agents as down.
fn time(testbed: &mut Cluster, node: usize, verb: &[&str]) -> anyhow::Result<f64> {
    let start = Instant::now();
    testbed.start(node, verb)?;
    testbed.ready(node)?;
    let took = start.elapsed();
    testbed.kill(node)?;
    Ok(took.as_secs_f64())
}
