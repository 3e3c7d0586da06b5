//! The basic high availability scenario: ten replicas survive a drain and a leader failure.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use integration::Cluster;

use crate::support::{SOON, count_on, processes, sleepers, wait_processes_match};

/// A new leader waits 6 s for the node of an unresponsive manager, and 15 s for other nodes. This
/// is the highest limit that distinguishes the two.
const DOWN_SECS_MAX: f64 = 14.0;

const DAY_SECS: f64 = 86_400.0;

/// Returns the time of day of a log line, in seconds.
fn logged_at(line: &str) -> anyhow::Result<f64> {
    let time = line.split(['T', 'Z']).nth(1).context("find the time")?;
    let mut parts = time.split(':');
    parts.try_fold(0.0, |secs, part| Ok(secs * 60.0 + part.parse::<f64>()?))
}

/// Returns the time from a leader's election until it marked a node down. Both times come from its
/// log, which excludes elections, process starts and the test's polling.
fn secs_until_down(cluster: &Cluster, name: &str) -> anyhow::Result<f64> {
    let is_down =
        |line: &&str| line.contains("a node is down") && line.contains(&format!("{name:?}"));
    for node in cluster.nodes() {
        let log = node.logged();
        let mut earlier = log.lines().rev().skip_while(|line| !is_down(line));
        if let Some(down) = earlier.next() {
            let led = earlier.find(|line| line.contains("this manager leads"));
            let led = led.context("find the start of the leadership")?;
            return Ok((logged_at(down)? - logged_at(led)?).rem_euclid(DAY_SECS));
        }
    }
    bail!("no manager has logged that {name} is down")
}

#[test]
fn ten_replicas_survive_a_drain_and_the_death_of_the_leader() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(3, 0)?;
    sleepers(&cluster, 0, "helloworld", 10)?;
    let tasks = cluster.wait_running(1, "helloworld", 10, SOON)?;
    for node in cluster.nodes() {
        assert!((3..=4).contains(&count_on(&tasks, &node.name)), "not spread: {tasks:?}");
    }
    wait_processes_match(&cluster, "helloworld", &tasks)?;

    let leader = cluster.leader(0)?;
    let drained = (leader + 1) % 3;
    let name = cluster.node(drained).name.clone();
    cluster.ctl_ok(0, &["node", "update", "--availability", "drain", &name])?;
    let tasks = cluster.wait("the drained node's tasks to move", SOON, |cluster| {
        let tasks = cluster.wait_running(0, "helloworld", 10, Duration::ZERO)?;
        Ok((count_on(&tasks, &name) == 0).then_some(tasks))
    })?;
    wait_processes_match(&cluster, "helloworld", &tasks)?;

    cluster.ctl_ok(0, &["node", "update", "--availability", "active", &name])?;
    assert_eq!(cluster.row(0, drained)?.availability, "Active");

    let dead = cluster.leader(0)?;
    let witness = (dead + 1) % 3;
    let start = Instant::now();
    cluster.cut_power(dead)?;
    let dead_name = cluster.node(dead).name.clone();
    cluster.wait("another leader", SOON, |cluster| {
        Ok((cluster.leader(witness)? != dead).then_some(()))
    })?;
    eprintln!("another leader after {:.2} s", start.elapsed().as_secs_f64());
    let tasks = cluster.wait("ten tasks without the dead node", 3 * SOON, |cluster| {
        let tasks = cluster.wait_running(witness, "helloworld", 10, Duration::ZERO)?;
        Ok((count_on(&tasks, &dead_name) == 0).then_some(tasks))
    })?;
    eprintln!("ten of ten again after {:.2} s", start.elapsed().as_secs_f64());
    wait_processes_match(&cluster, "helloworld", &tasks)?;
    let waited = secs_until_down(&cluster, &dead_name)?;
    ensure!(waited < DOWN_SECS_MAX, "it was awaited for {waited:.1} s");

    cluster.power_on(dead)?;
    cluster.wait("the dead manager to be back", SOON, |cluster| {
        let row = cluster.row(witness, dead)?;
        Ok((row.status == "Ready" && row.manager_status == "Reachable").then_some(()))
    })?;
    let tasks = cluster.wait_running(dead, "helloworld", 10, SOON)?;
    wait_processes_match(&cluster, "helloworld", &tasks)?;
    assert_eq!(processes(&cluster, "helloworld").len(), 10);
    Ok(())
}
