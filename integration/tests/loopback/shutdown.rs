//! A daemon that systemd stops because the machine shuts down.

use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use integration::{Cluster, signal, wait_for};
use nix::sys::signal::Signal;
use nix::sys::stat::Mode;

use crate::support::{SOON, sleepers};

/// Longer than a daemon outside systemd waits for its keep-alive process.
const SLOW_START: Duration = Duration::from_secs(6);

/// The unit's `TimeoutStopSec`.
const UNIT_STOP_MAX: Duration = Duration::from_secs(60);

/// Restarts a node under a fake systemd that reports `state` as the system state.
fn restart_under_systemd(cluster: &mut Cluster, node: usize, state: &str) -> Result<()> {
    restart_under_slow_systemd(cluster, node, state, 0)
}

/// Like [`restart_under_systemd`], with a systemd that takes `seconds` to respond.
fn restart_under_slow_systemd(
    cluster: &mut Cluster,
    node: usize,
    state: &str,
    seconds: u32,
) -> Result<()> {
    let dir = cluster.dir().join(format!("systemd-{state}"));
    std::fs::create_dir_all(&dir)?;
    let program = dir.join("systemctl");
    let script = format!("#!/bin/sh\nsleep {seconds}\necho {state}\n");
    std::fs::write(&program, script)?;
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
    // Rule out missed heartbeats as the cause of rescheduling.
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
        let details = cluster.ctl_ok(0, &["node", "inspect", "--pretty", &id])?;
        ensure!(details.contains("the machine is shutting down"), "{details}");
        let tasks = cluster.wait_running(0, "web", 2, SOON)?;
        Ok(tasks.iter().all(|t| t.node == cluster.node(0).name).then_some(()))
    })?;
    cluster.resume(1)?;
    cluster.wait("the node to be ready again", SOON, |cluster| {
        Ok((cluster.row(0, 1)?.status == "Ready").then_some(()))
    })
}

#[test]
fn a_shutdown_is_announced_when_systemd_answers_slowly() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 1)?;
    restart_under_slow_systemd(&mut cluster, 1, "stopping", 4)?;
    sleepers(&cluster, 0, "web", 2)?;

    signal(cluster.pid(1)?, Signal::SIGTERM);
    ensure!(cluster.ended(1, UNIT_STOP_MAX)?.success());
    let log = cluster.node(1).logged();
    ensure!(log.contains("its tasks get no new connections"), "{log}");
    Ok(())
}

#[test]
fn a_daemon_under_systemd_waits_for_a_keep_alive_process_that_starts_slowly() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 1)?;
    restart_under_systemd(&mut cluster, 1, "running")?;
    let create = "service create -q --name all --mode global --update-monitor 200ms a sleep 900";
    cluster.ctl_ok(0, &create.split(' ').collect::<Vec<_>>())?;
    cluster.wait_running(0, "all", 2, SOON)?;
    // The keep-alive process is ready once it has written its PID here. A FIFO blocks that write.
    let pid_file = cluster.node(1).state_dir.join("stand-in");
    nix::unistd::mkfifo(&pid_file, Mode::S_IRWXU)?;

    signal(cluster.pid(1)?, Signal::SIGTERM);
    let stopped = Instant::now();
    let is_late = || Ok((stopped.elapsed() >= SLOW_START).then_some(()));
    wait_for("the start to be slow", SOON, is_late)?;
    // Move the FIFO first, so that the process does not block again when it reads the file.
    let moved = cluster.dir().join("pipe");
    std::fs::rename(&pid_file, &moved)?;
    let _reader = File::options().read(true).write(true).open(&moved)?;

    ensure!(cluster.ended(1, UNIT_STOP_MAX)?.success());
    let log = cluster.node(1).logged();
    ensure!(log.contains("started the keep-alive process"), "{log}");
    Ok(())
}
