//! Docker Engines that start late, restart under a running node, or stay down.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use integration::{Cluster, TaskRow};

use crate::support::{SOON, cluster, count_on, sleepers, wait_containers_match};

/// The node whose engine fails, and its host.
const NODE: usize = 1;
const HOST: usize = 2;

/// A node gives up on its engine after 30 s. The rest allows for detection.
const NODE_DOWN_TIME_MAX: Duration = Duration::from_secs(75);

fn on_node(cluster: &Cluster, tasks: &[TaskRow]) -> BTreeSet<String> {
    let name = &cluster.node(NODE).name;
    let own = tasks.iter().filter(|task| task.node == *name);
    own.map(|task| task.id.clone()).collect()
}

fn containers(cluster: &Cluster) -> anyhow::Result<BTreeSet<String>> {
    let line = ["ps", "-q", "--no-trunc"];
    let ids = cluster.rig()?.docker(HOST, &line)?.ok()?;
    Ok(ids.lines().map(str::to_owned).collect())
}

/// Waits until the node is down and `node inspect` names its engine as the cause.
fn wait_for_engine_error(cluster: &Cluster, limit: Duration) -> anyhow::Result<()> {
    cluster.wait("the node to be down for its engine", limit, |cluster| {
        let row = cluster.row(0, NODE)?;
        let details = cluster.ctl_ok(0, &["node", "inspect", "--pretty", &row.id])?;
        let details = details.contains("docker.sock does not answer");
        Ok((row.status == "Down" && details).then_some(()))
    })
}

fn wait_until_ready(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.wait("the node to be ready again", SOON, |cluster| {
        Ok((cluster.row(0, NODE)?.status == "Ready").then_some(()))
    })
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_node_that_had_docker_waits_for_it_instead_of_running_processes() -> anyhow::Result<()> {
    let Some(mut cluster) = crate::support::empty_cluster(2)? else {
        return Ok(());
    };
    cluster.form_with(1, 0, &["--executor", "auto"])?;
    let worker = cluster.join(0, integration::Role::Worker, &["--executor", "auto"])?;
    ensure!(worker == NODE);
    sleepers(&cluster, 0, "web", 4)?;
    cluster.stop(NODE)?;
    cluster.rig()?.kill_engine(HOST)?;
    cluster.start(NODE, &["run"])?;
    wait_for_engine_error(&cluster, SOON)?;
    let log = cluster.node(NODE).log_tail(20);
    ensure!(log.contains("waits for its executor"), "{log}");
    ensure!(cluster.node(NODE).stdout_text().is_empty(), "it is not ready");
    // Its tasks move to the node that has an engine.
    cluster.wait("the tasks to run elsewhere", SOON, |cluster| {
        let tasks = cluster.wait_running(0, "web", 4, Duration::ZERO)?;
        Ok((count_on(&tasks, "n1") == 4).then_some(()))
    })?;

    cluster.rig()?.start_engine(HOST)?;
    cluster.ready(NODE)?;
    wait_until_ready(&cluster)?;
    // The node accepts tasks again, and runs no duplicates of the old ones.
    cluster.ctl_ok(0, &["service", "scale", "--quiet", "--timeout=60s", "web=6"])?;
    let tasks = cluster.wait_running(0, "web", 6, SOON)?;
    ensure!(count_on(&tasks, "n2") == 2, "{tasks:?}");
    wait_containers_match(&cluster, "web", &tasks)?;
    // Leaving also needs the engine, to remove the containers.
    cluster.stop(NODE)?;
    let output = cluster.swarmd(NODE, &["leave"])?.ok()?;
    ensure!(output.contains("tasks were stopped and removed"), "{output}");
    ensure!(containers(&cluster)?.is_empty());
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn tasks_of_a_restarted_engine_are_replaced_or_live_on_with_live_restore() -> anyhow::Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let before = sleepers(&cluster, 0, "web", 4)?;
    let died = on_node(&cluster, &before);
    ensure!(died.len() == 2, "{before:?}");
    // Without live restore, a restarted engine stops the existing containers.
    cluster.rig()?.kill_engine(HOST)?;
    cluster.rig()?.start_engine_with(HOST, "")?;
    let after = cluster.wait("the tasks to be replaced", SOON, |cluster| {
        let tasks = cluster.wait_running(0, "web", 4, Duration::ZERO)?;
        let is_gone = tasks.iter().all(|task| !died.contains(&task.id));
        Ok(is_gone.then_some(tasks))
    })?;
    wait_containers_match(&cluster, "web", &after)?;
    let kept = before.iter().filter(|task| !died.contains(&task.id));
    for task in kept {
        ensure!(after.iter().any(|t| t.id == task.id), "{task:?} was replaced");
    }

    // With live restore, the containers keep running and the node adopts them.
    cluster.rig()?.kill_engine(HOST)?;
    cluster.rig()?.start_engine_with(HOST, "--live-restore")?;
    let (alive, running) = (on_node(&cluster, &after), containers(&cluster)?);
    cluster.rig()?.kill_engine(HOST)?;
    cluster.rig()?.start_engine_with(HOST, "--live-restore")?;
    wait_until_ready(&cluster)?;
    let line = ["service", "scale", "--quiet", "--timeout=60s", "web=5"];
    cluster.ctl_ok(0, &line)?;
    let tasks = cluster.wait_running(0, "web", 5, SOON)?;
    ensure!(on_node(&cluster, &tasks).is_superset(&alive), "{tasks:?}");
    ensure!(containers(&cluster)?.is_superset(&running));
    wait_containers_match(&cluster, "web", &tasks)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_long_engine_outage_reschedules_the_tasks_of_its_node() -> anyhow::Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    sleepers(&cluster, 0, "web", 4)?;
    cluster.rig()?.kill_engine(HOST)?;
    wait_for_engine_error(&cluster, NODE_DOWN_TIME_MAX)?;
    let tasks = cluster.wait("the tasks to run elsewhere", SOON, |cluster| {
        let tasks = cluster.wait_running(0, "web", 4, Duration::ZERO)?;
        Ok((count_on(&tasks, "n1") == 4).then_some(tasks))
    })?;
    cluster.rig()?.start_engine_with(HOST, "--live-restore")?;
    wait_until_ready(&cluster)?;
    // The surviving containers must stop, because their tasks were replaced.
    wait_containers_match(&cluster, "web", &tasks)
}

/// Delays the daemon's next start beyond the heartbeat timeout, by blocking its first host check
/// for 20 seconds.
fn delay_next_start(cluster: &Cluster, host: usize) -> anyhow::Result<()> {
    let script = "wg=$(command -v wg); cp $wg /run/wg.real; touch /run/slow
        printf '%s\\n' '#!/bin/sh' 'rm /run/slow 2>/dev/null && sleep 20' \
            'exec /run/wg.real \"$@\"' > /run/wg
        chmod +x /run/wg; mount --bind /run/wg $wg";
    cluster.rig()?.on(host, &["sh", "-ec", script]).map(drop)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_slow_start_without_a_keep_alive_process_replaces_no_task() -> anyhow::Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let ids = |tasks: Vec<TaskRow>| tasks.into_iter().map(|t| t.id).collect::<BTreeSet<_>>();
    let before = ids(sleepers(&cluster, 0, "web", 4)?);
    // Neither a single manager that stops nor a killed daemon leaves a keep-alive process.
    for node in [0, NODE] {
        delay_next_start(&cluster, node + 1)?;
        match node {
            NODE => cluster.kill(node)?,
            _ => _ = cluster.stop(node)?,
        }
        cluster.start(node, &["run"])?;
        for status in ["Disconnected", "Ready"] {
            cluster.wait(&format!("the node to be {status}"), SOON, |cluster| {
                Ok((cluster.row(0, node)?.status == status).then_some(()))
            })?;
        }
        let log = cluster.node(0).logged();
        ensure!(!log.contains("a node is down"), "{log}");
        assert_eq!(ids(cluster.wait_running(0, "web", 4, SOON)?), before);
    }
    Ok(())
}
