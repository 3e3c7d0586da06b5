//! Hosts that lose power.

mod interrupted;

use std::time::{Duration, Instant};

use integration::{Cluster, TaskRow};

use crate::support::{
    SOON, cluster, cluster_with_disks, count_on, sleepers, wait_containers_match,
};

/// Waits until all tasks run on nodes other than `away`, and prints the elapsed time. `swarm-bench
/// failover --power-cut` measures the documented failover times.
fn wait_rescheduled(cluster: &Cluster, via: usize, away: &str) -> anyhow::Result<()> {
    let start = Instant::now();
    let tasks = cluster.wait("the dead node's tasks to run elsewhere", SOON, |cluster| {
        let tasks = cluster.wait_running(via, "web", 10, Duration::ZERO)?;
        Ok((count_on(&tasks, away) == 0).then_some(tasks))
    })?;
    eprintln!("tasks of {away} run elsewhere {:.2} s after", start.elapsed().as_secs_f64());
    assert_eq!(tasks.len(), 10);
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn leader_worker_and_then_everything_lose_power_and_the_service_comes_back() -> anyhow::Result<()> {
    let Some(mut cluster) = cluster_with_disks(3, 2)? else {
        return Ok(());
    };
    sleepers(&cluster, 0, "web", 10)?;

    cluster.cut_power(4)?;
    wait_rescheduled(&cluster, 0, "n5")?;

    let leader = cluster.leader(0)?;
    let witness = (leader + 1) % 3;
    let start = Instant::now();
    cluster.cut_power(leader)?;
    let label = format!("cut={}", cluster.node(leader).name);
    let write = ["node", "update", "--label-add", &label, "n5"];
    // Each attempt is a new client. Like a user, the test retries if there is no leader or the
    // outcome of the write is unknown.
    cluster.wait("an acknowledged write", SOON, |cluster| {
        cluster.ctl(witness, &write)?.ok().map(Some)
    })?;
    eprintln!("the next write was acknowledged {:.2} s after", start.elapsed().as_secs_f64());
    assert_ne!(cluster.leader(witness)?, leader);
    let name = cluster.node(leader).name.clone();
    wait_rescheduled(&cluster, witness, &name)?;

    for node in [4, leader] {
        cluster.power_on(node)?;
    }
    cluster.wait("all nodes to be ready", SOON, |cluster| {
        let ready = cluster.list_nodes(witness)?.iter().filter(|n| n.status == "Ready").count();
        Ok((ready == 5).then_some(()))
    })?;

    let dead = cluster.wait_running(witness, "web", 10, SOON)?;
    let all = [0, 1, 2, 3, 4];
    cluster.cut_power_of(&all, None)?;
    cluster.power_on_all(&all)?;
    // Dead tasks are listed as running until their nodes report them.
    let tasks = cluster.wait("all tasks to be replaced", 2 * SOON, |cluster| {
        let tasks = cluster.wait_running(0, "web", 10, Duration::ZERO)?;
        let is_new = |task: &TaskRow| dead.iter().all(|old| old.id != task.id);
        Ok(tasks.iter().all(is_new).then_some(tasks))
    })?;
    wait_containers_match(&cluster, "web", &tasks)
}

#[test]
#[ignore = "soak: boots hosts with their own engines, and waits for a minute"]
fn only_a_down_worker_without_volumes_is_removed_automatically() -> anyhow::Result<()> {
    let Some(mut cluster) = cluster(1, 2)? else {
        return Ok(());
    };
    let set = |cluster: &Cluster, limit| {
        cluster.ctl(0, &["cluster", "update", "--remove-down-nodes-after", limit])
    };
    assert!(set(&cluster, "500ms")?.refused(1)?.contains("at least 1m"));
    set(&cluster, "1m")?.ok()?;
    cluster.rig()?.docker(3, &["volume", "create", "notes"])?.ok()?;
    cluster.wait("the volume to be reported", 2 * SOON, |cluster| {
        let listed = cluster.ctl_ok(0, &["volume", "ls"])?;
        Ok(listed.contains("notes").then_some(()))
    })?;
    cluster.kill(2)?;
    cluster.kill(1)?;
    // The setting survives a leader restart.
    cluster.stop(0)?;
    cluster.resume(0)?;
    let left = cluster.wait("a node to be removed", 5 * SOON, |cluster| {
        let nodes = cluster.ctl_ok(0, &["node", "ls", "--format={{.Hostname}}"])?;
        Ok(Some(nodes).filter(|nodes| !nodes.contains("n2")))
    })?;
    assert!(left.contains("n3"), "{left}");
    set(&cluster, "0")?.ok()?;
    let status = ["cluster", "status", "--format={{.RemoveDownNodesAfterSeconds}}"];
    assert_eq!(cluster.ctl_ok(0, &status)?.trim(), "0");
    Ok(())
}
