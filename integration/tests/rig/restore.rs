//! Restores on machines that have containers and volumes.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use integration::{Cluster, Role};

use crate::support::{IMAGE, SOON, cluster, service};

fn docker(cluster: &Cluster, node: usize, line: &str) -> Result<String> {
    let args: Vec<_> = line.split(' ').collect();
    let printed = cluster.rig()?.docker(node + 1, &args)?.ok()?;
    Ok(printed.trim().to_owned())
}

/// Creates a service on a node that writes its name to a volume. Returns the container name.
fn writer(cluster: &Cluster, node: usize, name: &str, mount: &str) -> Result<String> {
    let place = format!("--constraint=node.hostname=={}", cluster.node(node).name);
    // Without the label, the node would give an anonymous volume a name.
    let anonymous = "--container-label=swarm.volume.image=false";
    let flags = [&place, "--update-monitor=200ms", anonymous, "--mount", mount];
    let script = format!("echo {name} >> /d/log; sleep 900");
    service(cluster, 0, name, &flags, &["sh", "-c", &script])?;
    Ok(cluster.rig()?.containers(node + 1, name)?.concat())
}

/// Reads the log in the volume of a running or stopped container.
fn written(cluster: &Cluster, node: usize, container: &str) -> Result<String> {
    let line = format!("run --rm --network=none --volumes-from={container} {IMAGE} cat /d/log");
    docker(cluster, node, &line)
}

fn wait_docker(cluster: &Cluster, node: usize, line: &str, expected: &str) -> Result<()> {
    cluster.wait(line, SOON, |cluster| {
        let printed = docker(cluster, node, line)?;
        ensure!(printed == expected, "{printed:?} instead of {expected:?}");
        Ok(Some(()))
    })
}

fn restore(cluster: &mut Cluster, file: &str) -> Result<()> {
    cluster.start(0, &["restore", file])?;
    cluster.ready(0).map(drop)
}

#[test]
fn a_restore_runs_no_task_twice_and_deletes_no_volume() -> Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let (anonymous, named) = ("type=volume,target=/d", "type=volume,source=data,target=/d");
    let db = writer(&cluster, 0, "db", anonymous)?;
    let file = cluster.dir().join("backup").display().to_string();
    cluster.ctl_ok(0, &["cluster", "backup", &file])?;
    let later =
        [writer(&cluster, 0, "later0", anonymous)?, writer(&cluster, 1, "later1", anonymous)?];
    writer(&cluster, 1, "named", named)?;
    let (id, dir) = (cluster.row(0, 0)?.id, cluster.node(0).state_dir.clone());
    let is_unharmed = |cluster: &Cluster| {
        for (node, container) in later.iter().enumerate() {
            let kept = format!("container=\"{container}\"");
            cluster.wait("the container to be named", SOON, |cluster| {
                Ok(cluster.node(node).logged().contains(&kept).then_some(()))
            })?;
            assert_eq!(written(cluster, node, container)?, format!("later{node}"));
        }
        wait_docker(cluster, 0, "ps --format={{.Names}}", &db)?;
        wait_docker(cluster, 1, "ps -a --format={{.Names}}", &later[1])?;
        assert_eq!(docker(cluster, 1, "volume ls -q --filter=name=data")?, "data");
        assert_eq!(written(cluster, 0, &db)?, "db");
        let tasks = cluster.wait_running(0, "db", 1, SOON)?;
        ensure!(db.ends_with(&tasks[0].id) && cluster.row(0, 0)?.id == id);
        ensure!(cluster.list_nodes(0)?.len() == 2);
        Ok(())
    };

    // Restore in place, as the error suggests.
    cluster.stop(0)?;
    fs::remove_file(dir.join("keys"))?;
    let output = cluster.swarmd(0, &["run"])?.refused(5)?;
    ensure!(output.contains("`swarmd restore FILE`"), "{output}");
    restore(&mut cluster, &file)?;
    is_unharmed(&cluster)?;

    // Restore into an empty directory, on a host with another node's leftover container.
    cluster.kill(0)?;
    fs::remove_dir_all(&dir)?;
    let labels = "--label=com.docker.swarm.service.name=db --label=com.docker.swarm.node.id=";
    let stray = format!("run -d --name=stray --network=none {labels}{:0>25} {IMAGE} sleep 900", 1);
    docker(&cluster, 0, &stray)?;
    cluster.start(0, &["restore", &file])?;
    ensure!(cluster.ended(0, SOON)?.code() == Some(1));
    let output = cluster.node(0).log_tail(2);
    ensure!(output.contains("twice: stray\nhint: stop these"), "{output}");
    docker(&cluster, 0, "stop -t0 stray")?;
    restore(&mut cluster, &file)?;
    is_unharmed(&cluster)?;

    // Removing a service still deletes the anonymous volume of its task.
    let volume = docker(&cluster, 0, "ps --no-trunc --format={{.Mounts}}")?;
    ensure!(volume.len() == 64, "{volume}");
    cluster.ctl_ok(0, &["service", "rm", "db"])?;
    wait_docker(&cluster, 0, &format!("volume ls -q --filter=name={volume}"), "")
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_manager_with_an_old_disk_asks_the_nodes_that_it_knew_before_it_serves() -> Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let (dir, old) = (cluster.node(0).state_dir.clone(), cluster.dir().join("old"));
    cluster.stop(0)?;
    ensure!(Command::new("cp").arg("-a").args([&dir, &old]).status()?.success());
    cluster.resume(0)?;

    cluster.ctl_ok(0, &["node", "promote", &cluster.node(1).name])?;
    cluster.join(0, Role::Manager, &[])?;
    cluster.wait_voters(0, 3)?;
    cluster.kill(0)?;
    let name = cluster.node(0).name.clone();
    cluster.wait("the others to demote the node", SOON, |cluster| {
        Ok(cluster.ctl_ok(1, &["node", "demote", "--detach", &name]).ok())
    })?;
    cluster.wait_voters(1, 2)?;

    fs::remove_dir_all(dir.join("raft"))?;
    ensure!(Command::new("cp").arg("-aT").args([&old, &dir]).status()?.success());
    cluster.start(0, &["run"])?;
    ensure!(cluster.ended(0, SOON)?.code() == Some(5));
    let (output, other) = (cluster.node(0).log_tail(3), cluster.node(1).endpoint());
    ensure!(output.contains(&format!("run `swarmd run --manager {other}`")), "{output}");

    fs::rename(dir.join("raft"), dir.join("given-up"))?;
    cluster.start(0, &["run", "--manager", &other])?;
    cluster.wait("the node to return as a worker", SOON, |cluster| {
        Ok((cluster.row(1, 0)?.status == "Ready").then_some(()))
    })
}
