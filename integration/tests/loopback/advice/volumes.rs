//! Hints about volumes. Those that need a real engine are tested in `rig/volumes.rs`.

use anyhow::{Result, ensure};
use integration::Cluster;

use super::advice;
use crate::commands::{assert_has, ctl};
use crate::support::SOON;

const CREATE: &str = "service create -d --no-resolve-image";

/// A manager `n1` and a worker `n2`, with service `db` and its volume `data` on the worker.
fn with_database() -> Result<Cluster> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 1)?;
    ctl(&cluster, "volume pin data n2")?.ok()?;
    ctl(&cluster, &format!("{CREATE} --name=db --mount=src=data,dst=/d a"))?.ok()?;
    wait_on(&cluster, "db", "n2")?;
    Ok(cluster)
}

fn wait_on(cluster: &Cluster, service: &str, node: &str) -> Result<()> {
    cluster.wait(&format!("{service} to run on {node}"), SOON, |cluster| {
        let tasks = cluster.wait_running(0, service, 1, SOON)?;
        Ok((tasks[0].node == node).then_some(()))
    })
}

/// Repeats a command until its combined output contains `part`, and returns that output.
fn wait_output(cluster: &Cluster, line: &str, part: &str) -> Result<String> {
    cluster.wait(&format!("{line} to say {part}"), SOON, |cluster| {
        let output = ctl(cluster, line)?;
        let output = output.out + &output.err;
        ensure!(output.contains(part), "{output}");
        Ok(Some(output))
    })
}

#[test]
fn a_task_that_waits_for_its_volume_says_so_everywhere_and_each_remedy_works() -> Result<()> {
    let cluster = &mut with_database()?;
    let drained = ctl(cluster, "node drain n2")?;
    assert_has(&drained.err, "task db.1 will stop and wait for node n2");
    drained.ok()?;
    let reason = "volume \"data\" is on node n2, whose availability is drain";
    wait_output(cluster, "service ps --no-trunc db", "is on node n2, whose availability is drain")?;
    wait_output(cluster, "cluster status", reason)?;
    let output = wait_output(cluster, "task explain db", reason)?;
    advice("copy the data to another node and run `swarmctl volume pin {volume} NODE`")
        .printed_in(&output)?
        .with(&["n1"])
        .run(cluster, 0)?;
    wait_on(cluster, "db", "n1")?;

    ctl(cluster, "node update --availability=active n2")?.ok()?;
    ctl(cluster, "volume pin data n2")?.ok()?;
    wait_on(cluster, "db", "n2")?;
    cluster.kill(1)?;
    let reason = "waiting for node n2, which is down and holds volume";
    for line in ["service ps --no-trunc db", "task explain db", "volume ls"] {
        wait_output(cluster, line, reason)?;
    }
    wait_output(cluster, "service ls", "0/1")?;
    assert_has(&ctl(cluster, "node rm n2")?.refused(1)?, "pinned volumes: data\nhint: ");
    assert_has(&ctl(cluster, "volume rm data")?.refused(1)?, "n2, which is unavailable");
    let output = wait_output(cluster, "cluster status", reason)?;
    advice("start empty, run `swarmctl node recover --allow-empty {host}`")
        .printed_in(&output)?
        .with(&["--yes"])
        .run(cluster, 0)?;
    wait_on(cluster, "db", "n1")
}

#[test]
fn a_service_that_could_never_reach_its_volumes_is_refused_with_a_remedy() -> Result<()> {
    let cluster = &mut with_database()?;
    let elsewhere = "service update -d --constraint-add=node.hostname==n1 db";
    let stderr = ctl(cluster, elsewhere)?.refused(1)?;
    advice("satisfies them and run `swarmctl volume pin {volume} NODE`;")
        .printed_in(&stderr)?
        .with(&["n1"])
        .run(cluster, 0)?;
    ctl(cluster, elsewhere)?.ok()?;
    wait_on(cluster, "db", "n1")?;

    ctl(cluster, "volume pin logs n2")?.ok()?;
    let both = format!("{CREATE} --name=both --mount=src=data,dst=/d --mount=src=logs,dst=/l a");
    let stderr = ctl(cluster, &both)?.refused(1)?;
    advice("`swarmctl volume pin {volume} NODE`")
        .printed_in(&stderr)?
        .with(&["n1"])
        .run(cluster, 0)?;
    ctl(cluster, &both)?.ok()?;
    wait_on(cluster, "both", "n1")?;

    // A simulated node never loses a volume, so this one is removed after its service.
    ctl(cluster, "service rm both")?.ok()?;
    advice("or run `swarmctl volume rm {volume}` to start empty")
        .with(&["logs", "--force"])
        .run(cluster, 0)?;
    assert_eq!(ctl(cluster, "volume ls -q")?.ok()?.trim(), "data");
    Ok(())
}

/// These problems need an engine, or the state of an earlier release.
#[test]
fn the_commands_for_data_on_another_node_or_on_a_stock_engine_work() -> Result<()> {
    let cluster = &mut with_database()?;
    advice("run `swarmctl volume pin {volume} NODE` with the node whose")
        .with(&["data", "n1"])
        .run(cluster, 0)?;
    wait_on(cluster, "db", "n1")?;
    advice("select the copy to use with `swarmctl volume pin {volume} NODE`;")
        .with(&["data", "n2"])
        .run(cluster, 0)?;
    wait_on(cluster, "db", "n2")?;

    advice("`swarmctl service update --container-label-add {label} {service}`")
        .with(&["swarm.volume.image=false", "db", "--detach"])
        .run(cluster, 0)?;
    assert_has(ctl(cluster, "service inspect db")?.ok()?, "\"swarm.volume.image\": \"false\"");
    Ok(())
}

/// Generations need an engine, so `rig/generations.rs` triggers these messages.
#[test]
fn the_commands_for_a_superseded_copy_work() -> Result<()> {
    let cluster = &mut with_database()?;
    advice("`swarmctl volume pin {volume} {node}`").with(&["data", "n1"]).run(cluster, 0)?;
    wait_on(cluster, "db", "n1")?;
    let copies =
        advice("`swarmctl volume ls` shows the copies, and how to continue").run(cluster, 0)?;
    assert_has(&copies, "pinned");
    Ok(())
}
