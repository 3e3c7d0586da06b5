//! Containers that are stopped, removed or restarted outside the orchestrator.

use anyhow::{Context, ensure};
use integration::{Cluster, TaskRow};

use crate::support::{IMAGE, SOON, cluster};

/// Exits with 0 on `SIGTERM`. A failing health check passes again during the shutdown.
const GRACEFUL_SERVER: &str =
    "trap 'rm /tmp/bad && sleep 2; exit 0' TERM; touch /tmp/up; sleep 900 & wait";

fn create(cluster: &Cluster, name: &str, flags: &[&str]) -> anyhow::Result<()> {
    let line = [
        "service",
        "create",
        "--detach",
        "--no-resolve-image",
        "--restart-condition=on-failure",
        "--name",
        name,
    ];
    let line = [&line, flags, &[IMAGE, "sh", "-c", GRACEFUL_SERVER]].concat();
    cluster.ctl_ok(0, &line).map(drop)
}

fn docker(cluster: &Cluster, line: &[&str]) -> anyhow::Result<String> {
    cluster.rig()?.docker(1, line)?.ok()
}

/// Waits until a service's only container differs from `old` and its task is running.
fn container(cluster: &Cluster, service: &str, old: &str) -> anyhow::Result<String> {
    cluster.wait("one container, of a running task", SOON, |cluster| {
        let mut all = cluster.rig()?.containers(1, service)?;
        ensure!(all.len() == 1 && all[0] != old, "{all:?}");
        ensure!(task(cluster, service, &all[0])?.state == "running");
        docker(cluster, &["exec", &all[0], "test", "-f", "/tmp/up"])?;
        Ok(all.pop())
    })
}

fn task(cluster: &Cluster, service: &str, container: &str) -> anyhow::Result<TaskRow> {
    let mut tasks = cluster.list_tasks(0, service)?.into_iter();
    tasks.find(|task| container.ends_with(&task.id)).context("find its task")
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_slot_has_one_container_when_others_stop_prune_and_start_them() -> anyhow::Result<()> {
    let Some(mut cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    // A CPU limit above the node's capacity means no limit.
    create(&cluster, "db", &["--restart-delay=3s", "--limit-cpu=1000"])?;
    let first = container(&cluster, "db", "")?;
    docker(&cluster, &["stop", &first])?;
    // On a slow machine, the replacement may already be running.
    cluster.wait("the next task to be prepared", SOON, |cluster| {
        let mut tasks = cluster.list_tasks(0, "db")?.into_iter();
        let next = tasks.find(|task| !first.ends_with(&task.id)).context("find it")?;
        ensure!(["ready", "running"].contains(&next.state.as_str()));
        cluster.rig()?.docker(1, &["rm", &format!("db.1.{}", next.id)]).map(Some)
    })?;
    let second = container(&cluster, "db", &first)?;
    assert_eq!(cluster.list_tasks(0, "db")?.len(), 2, "no attempt is lost");

    docker(&cluster, &["start", &first])?;
    assert_eq!(container(&cluster, "db", &first)?, second);
    cluster.stop(0)?;
    docker(&cluster, &["start", &first])?;
    cluster.resume(0)?;
    container(&cluster, "db", &first).map(drop)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn an_unhealthy_container_that_exits_with_0_has_failed() -> anyhow::Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let check = [
        "--health-cmd=! cat /tmp/bad",
        "--health-interval=500ms",
        "--health-retries=1",
        "--restart-delay=0s",
    ];
    create(&cluster, "web", &check)?;

    let unhealthy = container(&cluster, "web", "")?;
    docker(
        &cluster,
        &["exec", &unhealthy, "sh", "-c", "echo no disk >/tmp/x; mv /tmp/x /tmp/bad"],
    )?;
    container(&cluster, "web", &unhealthy)?;
    let error = task(&cluster, "web", &unhealthy)?.error;
    ensure!(error.contains("its health check failed: no disk"), "{error}");
    cluster.ctl_ok(0, &["service", "rm", "web"]).map(drop)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_job_interrupted_by_an_engine_restart_is_not_complete() -> anyhow::Result<()> {
    let Some(mut cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    create(&cluster, "db", &["--restart-delay=3s"])?;
    create(&cluster, "job", &["--mode=replicated-job", "--restart-max-attempts=1"])?;
    container(&cluster, "db", "")?;

    // Interrupt the job more often than it may fail: first with the daemon running, then with the
    // daemon stopped, as in a reboot.
    for is_reboot in [false, true] {
        let interrupted = container(&cluster, "job", "")?;
        if is_reboot {
            cluster.stop(0)?;
        }
        let stop = "kill $(cat /run/docker.pid); while [ -e /run/docker.pid ]; do sleep 0.1; done";
        cluster.rig()?.on(1, &["timeout", "60", "sh", "-c", stop])?;
        cluster.rig()?.start_engine(1)?;
        if is_reboot {
            cluster.resume(0)?;
        }
        container(&cluster, "job", &interrupted)?;
        let ended = task(&cluster, "job", &interrupted)?;
        ensure!(ended.state == "shutdown" && ended.error.contains("restart"), "{ended:?}");
    }
    container(&cluster, "db", "").map(drop)
}
