//! Machines that are up but sick are named, and get no new work.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::support::{SOON, cluster, service};

/// A replacement that waited for the end of the stuck task would take at least 90 seconds.
const MOVED: Duration = Duration::from_secs(85);

const LEAKED: Duration = Duration::from_secs(180);

/// Takes 600 MiB, after a pause in which the service converges.
const LEAK: &str = r#"BEGIN {
    system("sleep 15"); s = "x"; for (i = 0; i < 20; i++) s = s s
    for (i = 0; i < 600; i++) { a[i] = s i; system("usleep 50000") }
}"#;

fn signal_containerd(cluster: &Cluster, host: usize, signal: &str) -> Result<()> {
    let script = format!("kill -{signal} $(cat /run/docker/containerd/containerd.pid)");
    cluster.rig()?.on(host, &["sh", "-c", &script]).map(drop)
}

fn wait_for_alert(cluster: &Cluster, text: &str) -> Result<()> {
    cluster.wait(text, SOON, |cluster| {
        Ok(cluster.ctl(0, &["alert", "ls"])?.out.contains(text).then_some(()))
    })
}

fn ensure_all_ready(cluster: &Cluster) -> Result<()> {
    let states = cluster.ctl_ok(0, &["node", "ls", "--format", "{{.Status}}"])?;
    ensure!(states.lines().all(|state| state == "Ready"), "{states}");
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn tasks_leave_a_node_whose_containerd_hangs() -> Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    service(&cluster, 0, "web", &["--replicas=0"], &["sleep", "1d"])?;

    signal_containerd(&cluster, 2, "STOP")?;
    cluster.ctl_ok(0, &["service", "scale", "--detach", "web=2"])?;
    let tasks = cluster.wait_running(0, "web", 2, MOVED)?;
    ensure!(tasks.iter().all(|task| task.node == cluster.node(0).name), "{tasks:?}");
    wait_for_alert(&cluster, "is impaired: its Docker Engine or containerd")?;
    ensure_all_ready(&cluster)?;

    signal_containerd(&cluster, 2, "CONT")?;
    cluster.wait("the task that was left behind to end", MOVED, |cluster| {
        let tasks = cluster.list_tasks(0, "web")?;
        let mut left_behind = tasks.iter().filter(|task| task.desired == "shutdown");
        Ok(left_behind.all(|task| task.state == "shutdown").then_some(()))
    })?;
    cluster.wait_running(0, "web", 2, SOON).map(drop)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_task_that_uses_up_the_memory_of_its_node_is_named() -> Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    cluster.rig()?.leave_memory(2, 300)?;

    let on_worker = format!("--constraint=node.hostname=={}", cluster.node(1).name);
    service(&cluster, 0, "leak", &[&on_worker, "--restart-condition=none"], &["awk", LEAK])?;
    let error = cluster.wait("the kernel to kill the task", LEAKED, |cluster| {
        let mut tasks = cluster.list_tasks(0, "leak")?.into_iter();
        Ok(tasks.find(|task| task.state == "failed").map(|task| task.error))
    })?;

    ensure!(error.contains("than its node had left"), "{error}");
    wait_for_alert(&cluster, "ran out of memory, and the kernel killed task leak.1")?;
    ensure_all_ready(&cluster)
}
