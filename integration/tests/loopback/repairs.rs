//! The way from a node's report of a failing check to the replacement of the task.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::Cluster;

const PATIENCE: Duration = Duration::from_secs(120);

#[test]
fn an_unhealthy_task_runs_until_its_replacement_does_and_has_then_failed() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let create = "service create -d --name web --label sim.healthy-ms=0 \
        --label sim.start-delay-ms=3000 --no-resolve-image web";
    cluster.ctl_ok(0, &create.split(' ').collect::<Vec<_>>())?;

    let unhealthy = cluster.wait("an unhealthy task beside a new one", PATIENCE, |cluster| {
        let mut tasks = cluster.list_tasks(0, "web")?;
        tasks.retain(|task| task.desired == "running");
        ensure!(tasks.len() == 2, "{tasks:?}");
        Ok(tasks.into_iter().find(|task| task.error.contains("its health check failed")))
    })?;

    cluster.wait("its failure", PATIENCE, |cluster| {
        let tasks = cluster.list_tasks(0, "web")?;
        let task = tasks.iter().find(|task| task.id == unhealthy.id);
        let has_failed = task.is_some_and(|task| {
            task.state == "failed" && task.error.contains("the simulated check failed")
        });
        ensure!(has_failed, "{tasks:?}");
        Ok(Some(()))
    })
}
