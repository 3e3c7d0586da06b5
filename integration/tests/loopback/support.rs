//! Creates services of sleeping processes, and checks those processes.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use integration::{Cluster, TaskProcess, TaskRow};
use tokio::net::TcpSocket;

/// Long enough for a few process starts on a busy machine. Timing guarantees have their own limits.
pub(crate) const SOON: Duration = Duration::from_secs(20);

/// Binds a port on 127.0.0.1 without listening. The kernel does not hand it out as an ephemeral
/// port, but a server can still bind it explicitly.
pub(crate) fn reserve_port() -> anyhow::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    Ok(socket)
}

/// Returns the `MARK` value of a service's tasks, which is unique across clusters.
pub(crate) fn mark(cluster: &Cluster, service: &str) -> String {
    format!("{}:{service}", cluster.dir().display())
}

/// Lengthens the heartbeat period, so that tasks survive a killed daemon. By default they are
/// replaced after six seconds, and a restart can take longer on a busy machine.
pub(crate) fn allow_slow_restarts(cluster: &Cluster) -> anyhow::Result<()> {
    let update = ["cluster", "update", "--dispatcher-heartbeat=1m"];
    cluster.ctl_ok(0, &update).map(drop)
}

/// Creates a service of sleeping processes and waits until it has converged.
pub(crate) fn sleepers(
    cluster: &Cluster,
    via: usize,
    name: &str,
    replicas: usize,
) -> anyhow::Result<()> {
    let mark = format!("MARK={}", mark(cluster, name));
    let replicas = replicas.to_string();
    // The sleep is finite in case the test is killed before it can clean up.
    let line = [
        "service",
        "create",
        "--quiet",
        "--timeout",
        "30s",
        "--update-monitor=200ms",
        "--name",
        name,
        "--replicas",
        &replicas,
        "--env",
        &mark,
        "--env",
        "SLOT={{.Task.Slot}}",
        "--env",
        "NODE={{.Node.Hostname}}",
        "busybox",
        "sleep",
        "900",
    ];
    cluster.ctl_ok(via, &line).map(drop)
}

/// Returns the processes of a service's tasks.
pub(crate) fn processes(cluster: &Cluster, service: &str) -> Vec<TaskProcess> {
    cluster.task_processes(&mark(cluster, service))
}

/// Checks that no slot has two processes.
pub(crate) fn check_unique_slots(processes: &[TaskProcess]) -> anyhow::Result<()> {
    let slots: BTreeSet<_> = processes.iter().map(|p| &p.slot).collect();
    ensure!(slots.len() == processes.len(), "a slot runs twice: {processes:?}");
    Ok(())
}

/// Waits until the running processes match `tasks`: one per slot, on the listed node.
pub(crate) fn wait_processes_match(
    cluster: &Cluster,
    service: &str,
    tasks: &[TaskRow],
) -> anyhow::Result<()> {
    let listed: BTreeSet<_> = tasks.iter().map(|t| (slot(t), t.node.clone())).collect();
    cluster.wait("the processes to be those that are listed", SOON, |cluster| {
        let found = processes(cluster, service);
        let seen: BTreeSet<_> = found.iter().map(|p| (p.slot.clone(), p.node.clone())).collect();
        ensure!(seen == listed && found.len() == tasks.len(), "{found:?} instead of {listed:?}");
        Ok(Some(()))
    })
}

fn slot(task: &TaskRow) -> String {
    task.name.rsplit('.').next().unwrap_or_default().to_owned()
}

/// Returns the number of tasks on a node.
pub(crate) fn count_on(tasks: &[TaskRow], node: &str) -> usize {
    tasks.iter().filter(|task| task.node == node).count()
}

/// Returns the task IDs as a set, for comparisons.
pub(crate) fn ids(tasks: &[TaskRow]) -> BTreeSet<String> {
    tasks.iter().map(|task| task.id.clone()).collect()
}
