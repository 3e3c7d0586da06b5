//! The way from a node's report of a failing check to the replacement of the task.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Cluster, Problems, expect_problems};

const PATIENCE: Duration = Duration::from_secs(120);

#[test]
fn an_unhealthy_task_fails_when_it_is_replaced_and_stays_when_it_is_not() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let create = "service create -d --name web --label sim.healthy-ms=0 \
        --restart-max-attempts 1 --no-resolve-image web";
    cluster.ctl_ok(0, &create.split(' ').collect::<Vec<_>>())?;

    // The second task has no attempts left, so this state is final.
    cluster.wait("one failed task and one that runs", PATIENCE, |cluster| {
        let tasks = cluster.list_tasks(0, "web")?;
        let has_unhealthy = |desired: &str, state: &str| {
            tasks.iter().any(|task| {
                task.desired == desired
                    && task.state == state
                    && task.error.contains("the simulated check failed")
            })
        };
        ensure!(tasks.len() == 2 && has_unhealthy("shutdown", "failed"), "{tasks:?}");
        ensure!(has_unhealthy("running", "running"), "{tasks:?}");
        Ok(Some(()))
    })
}
