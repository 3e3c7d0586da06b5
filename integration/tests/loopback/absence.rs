//! Node status after a graceful daemon shutdown, while its tasks run and after they exit.

use anyhow::{Context, ensure};
use integration::Cluster;
use nix::sys::signal::Signal;

use crate::support::{SOON, processes, sleepers};

const SERVICE: &str = "steady";

fn wait_status(cluster: &Cluster, node: usize, status: &str) -> anyhow::Result<()> {
    cluster.wait(&format!("a node to be {status}"), 2 * SOON, |cluster| {
        Ok((cluster.row(0, node)?.status == status).then_some(()))
    })
}

fn keep_alive_pid(cluster: &Cluster, node: usize) -> anyhow::Result<i32> {
    let file = cluster.node(node).state_dir.join("stand-in");
    Ok(std::fs::read_to_string(file)?.parse()?)
}

fn wait_ended(cluster: &Cluster, pid: i32) -> anyhow::Result<()> {
    cluster.wait("the stand-in to end", SOON, |_| {
        let program = std::fs::read_link(format!("/proc/{pid}/exe"));
        Ok(program.is_err().then_some(()))
    })
}

fn task_on(cluster: &Cluster, node: usize) -> anyhow::Result<i32> {
    let mut all = processes(cluster, SERVICE).into_iter();
    let found = all.find(|process| process.node == cluster.node(node).name);
    Ok(found.context("no task there")?.pid)
}

#[test]
fn a_stopped_node_is_not_down_while_its_tasks_run() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 2)?;
    sleepers(&cluster, 0, SERVICE, 3)?;
    let task = task_on(&cluster, 1)?;
    cluster.stop(1)?;
    let first = keep_alive_pid(&cluster, 1)?;
    wait_status(&cluster, 1, "Disconnected")?;
    // A node that crashes later is marked down while the stopped one is still disconnected.
    cluster.kill(2)?;
    wait_status(&cluster, 2, "Down")?;
    ensure!(cluster.row(0, 1)?.status == "Disconnected");
    for task in cluster.list_tasks(0, SERVICE)? {
        let is_unknown = task.error.contains("its node is down");
        ensure!(
            is_unknown == (task.node == cluster.node(2).name)
                && is_unknown == (task.state == "lost"),
            "{task:?}"
        );
    }
    cluster.resume(1)?;
    wait_ended(&cluster, first)?;
    ensure!(processes(&cluster, SERVICE).iter().any(|p| p.pid == task));

    cluster.wait_running(0, SERVICE, 3, SOON)?;
    cluster.stop(1)?;
    wait_status(&cluster, 1, "Disconnected")?;
    integration::signal(task, Signal::SIGKILL);
    wait_status(&cluster, 1, "Down")?;
    cluster.wait("all tasks to run on the manager's node", SOON, |cluster| {
        let tasks = cluster.wait_running(0, SERVICE, 3, SOON)?;
        let is_there = tasks.iter().all(|task| task.node == cluster.node(0).name);
        Ok(is_there.then_some(()))
    })
}
