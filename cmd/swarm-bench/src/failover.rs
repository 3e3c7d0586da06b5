//! `swarm-bench failover`: repeatedly kills the leader under a steady write load.
//!
//! With `--power-cut`, each node has its own host and network link on this machine. The leader's
//! host loses power, so its link goes silent and no connection is closed. This case is harder,
//! because the peers are not notified.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use integration::{Cluster, Node};
use serde::Serialize;
use wire::api;

use crate::cluster::until;
use crate::stats;
use crate::write_load::{SteadyWrites, WriteCounts};
use crate::{Format, cluster};

/// Managers; all of them run tasks too.
const MANAGERS: usize = 3;

/// The number of tasks in the monitored service.
const TASKS: u64 = 12;

/// The timeout of each wait. It far exceeds the targets, so that a miss is still measured.
const ROUND_TIME_MAX: Duration = Duration::from_secs(60);

/// The pause between two power cuts. Elections that follow each other sooner take longer.
const BETWEEN_POWER_CUTS: Duration =
    Duration::from_millis(consensus::REPEATED_ELECTION_TICKS * consensus::TICK_MS);

/// Arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// How often the leader is killed.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1000))]
    rounds: u16,
    /// Cut the power of the leader's host instead of killing its process. Needs root, network
    /// namespaces and cgroups of version 1
    #[arg(long)]
    power_cut: bool,
}

/// The results of one failover.
#[derive(Debug, Clone, Copy, Serialize)]
struct Round {
    /// The time until a write that was sent after the failure was acknowledged.
    write_secs: f64,
    /// The time until the failed node's tasks ran elsewhere.
    moved_secs: f64,
    /// The number of rescheduled tasks.
    moved_tasks: usize,
    /// The time from the node's restart until it was ready.
    back_secs: f64,
    /// Tasks on other nodes that stopped running; must be 0.
    disturbed_tasks: usize,
}

/// The benchmark results.
#[derive(Debug, Serialize)]
struct Report {
    power_cut: bool,
    rounds: Vec<Round>,
    write_secs_median: f64,
    write_secs_max: f64,
    moved_secs_median: f64,
    moved_secs_max: f64,
    acknowledged: usize,
    /// Acknowledged writes that are missing at the end; must be 0.
    lost: usize,
    disturbed_tasks: usize,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// Fails if the cluster does not recover, loses a write, or stops a task on another node.
pub(crate) async fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    let mut testbed =
        if args.power_cut { cluster::on_hosts(MANAGERS)? } else { cluster::with_executor("sim")? };
    testbed.form(MANAGERS, 0)?;
    let mut client = cluster::control(testbed.node(0)).await?;
    let spec = cluster::sleep_service("watched", "pretended", TASKS);
    let service = cluster::create(&mut client, spec).await?;
    until("the tasks to run", ROUND_TIME_MAX, async || {
        Ok((cluster::running(&mut client, &service).await? == TASKS).then_some(()))
    })
    .await?;
    let writes = SteadyWrites::start(testbed.nodes()).await?;
    let mut rounds = Vec::new();
    for n in 0..args.rounds {
        if args.power_cut && n > 0 {
            tokio::time::sleep(BETWEEN_POWER_CUTS).await;
        }
        let round = round(&mut testbed, &service, &writes).await;
        let round = round.with_context(|| format!("round {}", n + 1))?;
        eprintln!("round {:>2}: {round:?}", n + 1);
        rounds.push(round);
    }
    let mut report = report(rounds, writes.finish(testbed.node(0)).await?);
    report.power_cut = args.power_cut;
    stats::print(&report, format, print_table)?;
    ensure!(report.lost == 0, "{} acknowledged writes were lost", report.lost);
    ensure!(report.disturbed_tasks == 0, "{} tasks were disturbed", report.disturbed_tasks);
    Ok(())
}

async fn round(
    testbed: &mut Cluster,
    service: &str,
    writes: &SteadyWrites,
) -> anyhow::Result<Round> {
    let dead = until("a leader that all agree on", ROUND_TIME_MAX, async || {
        let leader = cluster::leader(testbed, 0).await?;
        let agree = cluster::leader(testbed, 1).await? == leader;
        Ok((agree && cluster::leader(testbed, 2).await? == leader).then_some(leader))
    })
    .await?;
    let witness = (dead + 1) % MANAGERS;
    let before = tasks(testbed.node(witness), service).await?;
    let dead_id = node_id(testbed, dead).await?;
    let killed = Instant::now();
    testbed.cut_power(dead)?;
    // The old leader may still have acknowledged earlier writes.
    let is_dead = Instant::now();

    let written = until("a write after the death", ROUND_TIME_MAX, async || {
        Ok(writes.first_answer_after(is_dead))
    })
    .await?;
    let moved = until("the dead node's tasks to run elsewhere", ROUND_TIME_MAX, async || {
        let now = tasks(testbed.node(witness), service).await?;
        let elsewhere = now.values().filter(|node| **node != dead_id).count() as u64;
        Ok((elsewhere == TASKS).then_some((killed.elapsed(), now)))
    })
    .await?;
    let (moved_after, now) = moved;
    let lives_on = |(id, node): &(&String, &String)| **node == dead_id || now.contains_key(*id);
    let disturbed = before.iter().filter(|pair| !lives_on(pair)).count();

    let restart = Instant::now();
    testbed.power_on(dead)?;
    Ok(Round {
        write_secs: (written - killed).as_secs_f64(),
        moved_secs: moved_after.as_secs_f64(),
        moved_tasks: before.values().filter(|node| **node == dead_id).count(),
        back_secs: restart.elapsed().as_secs_f64(),
        disturbed_tasks: disturbed,
    })
}

async fn node_id(testbed: &Cluster, node: usize) -> anyhow::Result<String> {
    let status = cluster::status(testbed.node((node + 1) % MANAGERS)).await?;
    let name = &testbed.node(node).name;
    let member = status.members.into_iter().find(|m| m.hostname == *name);
    Ok(member.context("find the leader among the members")?.node_id)
}

/// Maps each task whose desired and observed states are both running to its node.
async fn tasks(via: &Node, service: &str) -> anyhow::Result<BTreeMap<String, String>> {
    let filters = api::list_tasks_request::Filters {
        service_ids: vec![service.to_owned()],
        desired_states: vec![api::TaskState::Running.into()],
        ..Default::default()
    };
    let request = api::ListTasksRequest { filters: Some(filters) };
    let mut client = cluster::control(via).await?;
    let listed = client.list_tasks(request).await?.into_inner().tasks;
    let runs = |task: &api::Task| {
        task.status.as_ref().is_some_and(|status| status.state() == api::TaskState::Running)
    };
    Ok(listed.into_iter().filter(runs).map(|task| (task.id, task.node_id)).collect())
}

fn report(rounds: Vec<Round>, kept: WriteCounts) -> Report {
    let writes = spread(rounds.iter().map(|r| r.write_secs));
    // A leader that has just restarted has no tasks to reschedule.
    let moving = rounds.iter().filter(|r| r.moved_tasks > 0);
    let moves = spread(moving.map(|r| r.moved_secs));
    Report {
        power_cut: false,
        write_secs_median: writes.0,
        write_secs_max: writes.1,
        moved_secs_median: moves.0,
        moved_secs_max: moves.1,
        acknowledged: kept.acknowledged,
        lost: kept.lost,
        disturbed_tasks: rounds.iter().map(|r| r.disturbed_tasks).sum(),
        rounds,
    }
}

/// Returns the median and the maximum.
fn spread(values: impl Iterator<Item = f64> + Clone) -> (f64, f64) {
    (stats::median(values.clone()), values.fold(0.0, f64::max))
}

fn print_table(r: &Report) {
    let death =
        if r.power_cut { "the power of the leader's host cut" } else { "the leader killed" };
    println!("{MANAGERS} managers, {death} {} times", r.rounds.len());
    println!(
        "next acknowledged write  {:>7.2} s median, {:.2} s longest",
        r.write_secs_median, r.write_secs_max
    );
    println!(
        "tasks run elsewhere      {:>7.2} s median, {:.2} s longest",
        r.moved_secs_median, r.moved_secs_max
    );
    println!("acknowledged writes      {:>7}, {} of them lost", r.acknowledged, r.lost);
    println!("other tasks disturbed    {:>7}", r.disturbed_tasks);
}
