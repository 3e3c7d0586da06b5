//! A daemon that systemd stops because the machine shuts down.

use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::support::{SOON, sleepers};

/// Restarts a node as a unit of a systemd that says `state` of the machine.
fn restart_under_systemd(cluster: &mut Cluster, node: usize, state: &str) -> Result<()> {
    let dir = cluster.dir().join(format!("systemd-{state}"));
    std::fs::create_dir_all(&dir)?;
    let program = dir.join("systemctl");
    std::fs::write(&program, format!("#!/bin/sh\necho {state}\n"))?;
    std::fs::set_permissions(&program, PermissionsExt::from_mode(0o755))?;
    let path = format!("{}:{}", dir.display(), std::env::var("PATH")?);
    cluster.stop(node)?;
    cluster.node_mut(node).environment =
        vec![("INVOCATION_ID".into(), "1".into()), ("PATH".into(), path)];
    cluster.resume(node)
}

#[test]
fn a_shutdown_is_announced_before_the_daemon_ends_and_a_restart_is_not() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 1)?;
    // Missed heartbeats cannot explain what follows.
    cluster.ctl_ok(0, &["cluster", "update", "--dispatcher-heartbeat=5m"])?;
    restart_under_systemd(&mut cluster, 1, "running")?;
    let log = cluster.node(1).logged();
    ensure!(log.contains("no task runs on this node"), "{log}");
    sleepers(&cluster, 0, "web", 2)?;

    restart_under_systemd(&mut cluster, 1, "stopping")?;
    ensure!(cluster.list_tasks(0, "web")?.len() == 2, "none is replaced");

    ensure!(cluster.stop(1)?.success());
    let log = cluster.node(1).logged();
    ensure!(log.contains("its tasks get no new connections"), "{log}");
    let id = cluster.row(0, 1)?.id;
    cluster.wait("the tasks to run on the manager", SOON, |cluster| {
        let told = cluster.ctl_ok(0, &["node", "inspect", "--pretty", &id])?;
        ensure!(told.contains("the machine is shutting down"), "{told}");
        let tasks = cluster.wait_running(0, "web", 2, SOON)?;
        Ok(tasks
            .iter()
            .all(|t| t.node == cluster.node(0).name)
            .then_some(()))
    })?;
    cluster.resume(1)?;
    cluster.wait("the node to be ready again", SOON, |cluster| {
        Ok((cluster.row(0, 1)?.status == "Ready").then_some(()))
    })
}
