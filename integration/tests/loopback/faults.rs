//! Crashes, frozen processes and power cuts.

use std::time::{Duration, Instant};

use integration::{Cluster, TaskProcess};

use crate::support::{
    SOON, allow_slow_restarts, check_unique_slots, count_on, ids, processes, sleepers,
    wait_processes_match,
};

const SERVICE: &str = "steady";

fn pids(processes: &[TaskProcess]) -> Vec<i32> {
    let mut pids: Vec<_> = processes.iter().map(|p| p.pid).collect();
    pids.sort_unstable();
    pids
}

#[test]
#[ignore = "soak: waits for a node to be called down"]
fn tasks_of_a_worker_without_power_run_elsewhere_in_seconds() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(3, 2)?;
    sleepers(&cluster, 0, SERVICE, 10)?;
    let before = cluster.wait_running(0, SERVICE, 10, SOON)?;
    let dead = cluster.node(4).name.clone();
    assert_eq!(count_on(&before, &dead), 2, "{before:?}");

    let start = Instant::now();
    cluster.cut_power(4)?;
    let after = cluster.wait("ten tasks elsewhere", SOON, |cluster| {
        let tasks = cluster.wait_running(0, SERVICE, 10, Duration::ZERO)?;
        Ok((count_on(&tasks, &dead) == 0).then_some(tasks))
    })?;
    eprintln!("the dead worker's tasks moved after {:.2} s", start.elapsed().as_secs_f64());
    assert_eq!(ids(&before).intersection(&ids(&after)).count(), 8, "other tasks were restarted");
    assert_eq!(cluster.row(0, 4)?.status, "Down");

    cluster.power_on(4)?;
    cluster.wait("the worker to be back", SOON, |cluster| {
        Ok((cluster.row(0, 4)?.status == "Ready").then_some(()))
    })?;
    wait_processes_match(&cluster, SERVICE, &cluster.wait_running(0, SERVICE, 10, SOON)?)
}

#[test]
fn an_agent_that_is_killed_and_started_again_finds_its_tasks() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 1)?;
    allow_slow_restarts(&cluster)?;
    sleepers(&cluster, 0, SERVICE, 6)?;
    let before = cluster.wait_running(0, SERVICE, 6, SOON)?;
    let running = pids(&processes(&cluster, SERVICE));
    cluster.kill(1)?;
    cluster.resume(1)?;
    cluster.wait("the worker to be ready", SOON, |cluster| {
        Ok((cluster.row(0, 1)?.status == "Ready").then_some(()))
    })?;
    let after = cluster.wait_running(0, SERVICE, 6, SOON)?;
    assert_eq!(ids(&after), ids(&before));
    assert_eq!(pids(&processes(&cluster, SERVICE)), running);
    // The restarted agent still receives new assignments.
    cluster.ctl_ok(0, &["service", "scale", "--quiet", "--timeout=30s", "steady=8"])?;
    wait_processes_match(&cluster, SERVICE, &cluster.wait_running(0, SERVICE, 8, SOON)?)
}

#[test]
fn all_daemons_killed_and_started_again_keep_every_task() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(3, 2)?;
    allow_slow_restarts(&cluster)?;
    sleepers(&cluster, 0, SERVICE, 10)?;
    let before = cluster.wait_running(0, SERVICE, 10, SOON)?;
    let running = pids(&processes(&cluster, SERVICE));
    (0..5).try_for_each(|node| cluster.kill(node))?;
    assert_eq!(pids(&processes(&cluster, SERVICE)), running, "tasks died with the daemons");

    start_all(&mut cluster)?;
    let after = cluster.wait_running(0, SERVICE, 10, SOON)?;
    assert_eq!(ids(&after), ids(&before));
    assert_eq!(pids(&processes(&cluster, SERVICE)), running);
    Ok(())
}

#[test]
fn a_cluster_wide_power_cut_restarts_every_task_once() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(3, 2)?;
    sleepers(&cluster, 0, SERVICE, 10)?;
    cluster.wait_running(0, SERVICE, 10, SOON)?;
    (0..5).try_for_each(|node| cluster.cut_power(node))?;
    assert_eq!(processes(&cluster, SERVICE), []);

    start_all(&mut cluster)?;
    let mut samples = Vec::new();
    let after = cluster.wait("ten tasks again", Duration::from_secs(30), |cluster| {
        samples.push(processes(cluster, SERVICE));
        let tasks = cluster.wait_running(0, SERVICE, 10, Duration::ZERO)?;
        Ok((processes(cluster, SERVICE).len() == 10).then_some(tasks))
    })?;
    samples.iter().try_for_each(|seen| check_unique_slots(seen))?;
    wait_processes_match(&cluster, SERVICE, &after)?;
    assert_eq!(cluster.list_services(1)?[0].replicas, "10/10");
    Ok(())
}

/// Starts all nodes at once, as after a site-wide power cut, and waits until they are ready.
fn start_all(cluster: &mut Cluster) -> anyhow::Result<()> {
    let all = cluster.nodes().len();
    (0..all).try_for_each(|node| cluster.start(node, &["run"]))?;
    (0..all).try_for_each(|node| cluster.ready(node).map(drop))?;
    cluster.wait("all nodes to be ready again", SOON, |cluster| {
        let ready = cluster.list_nodes(0)?.iter().filter(|n| n.status == "Ready").count();
        Ok((ready == all).then_some(()))
    })
}

#[test]
fn quorum_loss_rejects_writes_with_the_reason() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(3, 0)?;
    sleepers(&cluster, 0, SERVICE, 3)?;
    let running = pids(&processes(&cluster, SERVICE));
    cluster.kill(1)?;
    cluster.kill(2)?;
    let line = ["service", "create", "--detach", "--name", "late", "busybox", "sleep", "900"];
    let stderr = cluster.ctl(0, &line)?.refused(1)?;
    // Only the manager's error has these words. A client-side timeout has neither.
    assert!(stderr.contains("leader") || stderr.contains("majority"), "{stderr}");
    // `cluster status` works without a leader, and tasks keep running.
    cluster.ctl_ok(0, &["cluster", "status"])?;
    assert_eq!(pids(&processes(&cluster, SERVICE)), running);

    // The failed write is in this manager's log, so it may still be committed.
    cluster.resume(1)?;
    cluster.wait("the service to be made at last", SOON, |cluster| {
        let done = cluster.ctl(0, &line)?;
        Ok((done.code == 0 || done.err.contains("exist")).then_some(()))
    })?;
    cluster.resume(2)?;
    cluster.wait_running(2, "late", 1, SOON)?;
    assert_eq!(cluster.wait_running(2, SERVICE, 3, SOON)?.len(), 3);
    Ok(())
}

#[test]
fn a_frozen_leader_is_replaced_and_resumes_as_a_follower() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(3, 0)?;
    let frozen = cluster.leader(0)?;
    let witness = (frozen + 1) % 3;
    cluster.freeze(frozen, true)?;
    cluster.wait("another leader", SOON, |cluster| {
        Ok((cluster.leader(witness)? != frozen).then_some(()))
    })?;
    sleepers(&cluster, witness, SERVICE, 4)?;
    cluster.freeze(frozen, false)?;
    // The former leader catches up and serves the new state.
    let tasks = cluster.wait_running(frozen, SERVICE, 4, SOON)?;
    assert_eq!(cluster.leader(frozen)?, cluster.leader(witness)?);
    wait_processes_match(&cluster, SERVICE, &tasks)
}

#[test]
fn graceful_shutdown_is_timely_and_leaves_tasks_running() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(3, 0)?;
    sleepers(&cluster, 0, SERVICE, 3)?;
    let running = pids(&processes(&cluster, SERVICE));
    let leader = cluster.leader(0)?;
    let start = Instant::now();
    assert!(cluster.stop(leader)?.success());
    eprintln!("the leader stopped after {:.2} s", start.elapsed().as_secs_f64());
    let witness = (leader + 1) % 3;
    cluster.wait("another leader", SOON, |cluster| {
        Ok((cluster.leader(witness)? != leader).then_some(()))
    })?;
    assert_eq!(pids(&processes(&cluster, SERVICE)), running);
    let output = cluster.node(leader).stdout_text();
    let ready = output.lines().filter(|line| line.starts_with("node ready")).count();
    assert_eq!(ready, 1, "{output}");
    cluster.resume(leader)
}
