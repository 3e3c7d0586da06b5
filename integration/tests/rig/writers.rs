//! A volume has one writer at a time, whatever made its task stop.

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::support::{IMAGE, SOON, cluster};

/// Logs its start and its end. After its stop signal it keeps running until the test releases it.
const WRITER: &str = "trap 'until rm /data/release; do sleep 0.1; done; \
    echo end >>/data/log; exit' TERM; echo start >>/data/log; sleep 900 & wait";

/// Creates a writer on the node with this index.
fn create(cluster: &Cluster, node: usize, name: &str, mount: &str) -> Result<()> {
    let line = format!(
        "service create --detach --no-resolve-image --name={name} --stop-grace-period=10m \
         --constraint=node.hostname=={} --mount=source=data,target=/data{mount} {IMAGE} sh -c",
        cluster.node(node).name
    );
    let line: Vec<_> = line.split(' ').chain([WRITER]).collect();
    cluster.ctl_ok(0, &line).map(drop)
}

/// Runs a command in the volume's directory.
fn in_volume(cluster: &Cluster, node: usize, command: &str) -> Result<String> {
    let (rig, host) = (cluster.rig()?, node + 1);
    let line = ["volume", "inspect", "--format={{.Mountpoint}}", "data"];
    let dir = rig.docker(host, &line)?.ok()?;
    rig.on(host, &["sh", "-c", &format!("cd {} && {command}", dir.trim())])
}

/// Waits until `count` writers have started, each after its predecessor exited.
fn wait_for_writer(cluster: &Cluster, node: usize, count: usize) -> Result<()> {
    let expected = vec!["start\n"; count].join("end\n");
    cluster.wait("the writers to take turns", SOON, |cluster| {
        let log = in_volume(cluster, node, "cat log")?;
        ensure!(log == expected, "{log:?}");
        Ok(Some(()))
    })
}

fn wait_for_reason(cluster: &Cluster, service: &str, reason: &str) -> Result<()> {
    cluster.wait(reason, SOON, |cluster| {
        let tasks = cluster.list_tasks(0, service)?;
        ensure!(tasks.iter().any(|t| t.error.contains(reason)), "{tasks:?}");
        Ok(Some(()))
    })
}

#[test]
fn a_writer_waits_for_the_one_that_stops_also_across_restarts_of_the_daemon() -> Result<()> {
    let Some(mut cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    create(&cluster, 0, "db", "")?;
    wait_for_writer(&cluster, 0, 1)?;

    // To the managers, these two tasks are unrelated, so only the node keeps them apart.
    cluster.ctl_ok(0, &["service", "scale", "--detach", "db=0"])?;
    create(&cluster, 0, "postgres", "")?;
    wait_for_reason(&cluster, "postgres", "writes to volume \"data\", to stop")?;

    // Without its database, the agent has to learn again that the old container is stopping.
    cluster.kill(0)?;
    std::fs::remove_dir_all(cluster.node(0).state_dir.join("worker"))?;
    cluster.resume(0)?;
    wait_for_reason(&cluster, "postgres", "writes to volume \"data\", to stop")?;
    in_volume(&cluster, 0, "touch release")?;
    wait_for_writer(&cluster, 0, 2)?;

    create(&cluster, 0, "other", ",volume-label=swarm.volume.exclusive=true")?;
    wait_for_reason(&cluster, "other", "exclusive volume \"data\"")?;
    in_volume(&cluster, 0, "touch release")?;
    cluster.ctl_ok(0, &["service", "rm", "--detach", "postgres"])?;
    wait_for_writer(&cluster, 0, 3)?;

    // The leader already holds back the successor of a removed service.
    cluster.ctl_ok(0, &["service", "rm", "--detach", "other"])?;
    create(&cluster, 0, "renamed", "")?;
    wait_for_reason(&cluster, "renamed", "removed service other still writes to its data")?;
    in_volume(&cluster, 0, "touch release")?;
    wait_for_writer(&cluster, 0, 4)
}
