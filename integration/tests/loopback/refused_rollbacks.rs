//! A rollback passes the checks that protect data, whether a user or a failure starts it.

use std::time::Duration;

use anyhow::Result;
use integration::Cluster;

use crate::advice::advice;
use crate::commands::{assert_has, ctl};

const PATIENCE: Duration = Duration::from_secs(120);

#[test]
fn no_rollback_starts_a_second_writer_on_the_volume_of_a_member() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let create = "service create -q --no-resolve-image --update-monitor=100ms";
    let data = "--mount=src=data,dst=/data";
    ctl(&cluster, &format!("{create} --name=old --update-failure-action=rollback {data} app"))?
        .ok()?;

    // The update moves `old` to another volume, and waits for a node until its deadline is lowered.
    let leave = "--accept --mount-rm=/data --constraint-add=node.labels.missing==1";
    ctl(&cluster, &format!("service update -d {leave} old"))?.ok()?;
    ctl(&cluster, &format!("{create} -d --name=db --members=true {data} db"))?.ok()?;
    ctl(&cluster, "service update -d --update-progress-deadline=1s old")?.ok()?;

    let alerts = cluster.wait("the alert", PATIENCE, |cluster| {
        let alerts = ctl(cluster, "alert ls")?.ok()?;
        Ok(alerts.contains("rollback-refused").then_some(alerts))
    })?;
    assert_has(&alerts, "its previous volumes would put data at risk");

    let refused = ctl(&cluster, "service rollback -d old")?;
    assert_has(&refused.err, "a member needs its own volumes, but service db also mounts");
    let spec = ctl(&cluster, "service inspect --format={{.Spec.TaskTemplate}} old")?.ok()?;
    assert!(!spec.contains("/data"), "{spec}");

    let hints = ctl(&cluster, "alert ls --format {{.Hint}}")?.ok()?;
    ctl(&cluster, "service rm db")?.ok()?;
    advice("`swarmctl service rollback {name}` names the obstacle")
        .printed_in(&hints)?
        .run(&mut cluster, 0)?;
    cluster.wait_running(0, "old", 1, PATIENCE).map(drop)
}
