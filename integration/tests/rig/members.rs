//! The names, the health and the data of members, with real engines.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Cluster, program_or_skip};

use crate::backups::{assert_has, ctl, exec, file};
use crate::node_loss::advice;
use crate::support::cluster;

const PATIENCE: Duration = Duration::from_secs(180);

const PROJECT: &str = r#"
x-member: &member
  image: busybox:latest
  command: sh -c 'echo $$HOSTNAME $$SWARM_MEMBER $$SWARM_MEMBERS >/index.html; exec httpd -f -h /'
  stop_signal: SIGKILL
  x-members: pair
  healthcheck: {test: "! ls /sick", interval: 2s, retries: 1}
  networks: {default: {aliases: [any]}}
services:
  a: {<<: *member, deploy: {placement: {constraints: [node.hostname==n1]}}}
  b: {<<: *member, hostname: bee, deploy: {placement: {constraints: [node.hostname==n2]}}}
"#;

fn in_a(cluster: &Cluster, script: &str) -> Result<String> {
    exec(cluster, 1, "app_a", &["sh", "-c", script])
}

/// Waits until the shared alias leads to this many members.
fn wait_for_balanced(cluster: &Cluster, count: &str) -> Result<()> {
    cluster.wait("load balancing to follow", PATIENCE, |cluster| {
        let found = in_a(cluster, "nslookup -type=a tasks.any. | grep -c ^Name")?;
        Ok((found.trim() == count).then_some(()))
    })
}

#[test]
#[ignore = "soak: needs two engines"]
fn an_unhealthy_member_leaves_load_balancing_and_keeps_its_task_and_name() -> Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let compose = file(&cluster, "compose.yaml", PROJECT)?;
    ctl(&cluster, 0, &format!("compose -p app -f {compose} up --no-wait --pull never"))?.ok()?;
    let task = cluster.wait_running(0, "app_b", 1, PATIENCE)?.remove(0);
    wait_for_balanced(&cluster, "2")?;
    assert_has(in_a(&cluster, "cat /index.html")?, "a 1 a,bee");

    exec(&cluster, 2, "app_b", &["touch", "/sick"])?;
    wait_for_balanced(&cluster, "1")?;
    for name in ["b", "bee", "b.1"] {
        assert_has(in_a(&cluster, &format!("timeout 20 wget -qO- http://{name}/"))?, "bee 2 a,bee");
    }
    assert_has(ctl(&cluster, 0, "node drain --timeout 2s n1")?.refused(3)?, "b is unhealthy");
    ctl(&cluster, 0, "node update --availability active n1")?.ok()?;

    // A new daemon neither stops the member nor misses its recovery.
    cluster.stop(1)?;
    cluster.resume(1)?;
    exec(&cluster, 2, "app_b", &["rm", "/sick"])?;
    wait_for_balanced(&cluster, "2")?;
    let tasks = cluster.list_tasks(0, "app_b")?;
    ensure!(tasks.len() == 1 && tasks[0].id == task.id, "the member was replaced: {tasks:?}");
    Ok(())
}

/// Creates a member of the set `pair` with a volume of the same name, and waits until it runs.
fn create_member(cluster: &Cluster, name: &str) -> Result<()> {
    let line = format!(
        "service create -d --name {name} --label swarm.update.members=pair --stop-signal SIGKILL \
         --mount src={name},dst=/data --no-resolve-image busybox:latest sleep 3600"
    );
    ctl(cluster, 0, &line)?.ok()?;
    cluster.wait_running(0, name, 1, PATIENCE)?;
    Ok(())
}

#[test]
#[ignore = "soak: needs two engines"]
fn a_move_separates_a_member_that_returned_to_the_node_of_its_successor() -> Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    ctl(&cluster, 0, "node update --availability pause n2")?.ok()?;
    create_member(&cluster, "old")?;
    exec(&cluster, 1, "old", &["touch", "/data/row"])?;
    ctl(&cluster, 0, "service scale old=0")?.ok()?;
    create_member(&cluster, "new")?;
    ctl(&cluster, 0, "node update --availability active n2")?.ok()?;

    cluster.stop(0)?;
    cluster.resume(0)?;
    let scaled = ctl(&cluster, 0, "service scale old=1")?;
    assert_has(&scaled.err, "both have their data on node n1");
    scaled.ok()?;

    cluster.wait("the worker", PATIENCE, |cluster| {
        Ok((cluster.row(0, 1)?.status == "Ready").then_some(()))
    })?;
    ctl(&cluster, 0, "volume move old n2")?.ok()?;
    cluster.wait_running(0, "old", 1, PATIENCE)?;
    assert_has(exec(&cluster, 2, "old", &["ls", "/data"])?, "row");

    let updated = ctl(&cluster, 0, "service update -d --label-add moved=true old")?;
    ensure!(!updated.err.contains("fail together"), "{}", updated.err);
    updated.ok()?;
    Ok(())
}

/// Leaves both members of `db` pinned to one copy on `n1`, which has a row. Returns the advice.
fn pin_members_to_one_copy(cluster: &Cluster) -> Result<String> {
    let create_db = |flag: &str, mount_options: &str| {
        let line = format!(
            "service create -d --name db --replicas 2 {flag} --stop-signal SIGKILL \
             --mount src=data,dst=/data{mount_options} --no-resolve-image busybox:latest sleep 3600"
        );
        ctl(cluster, 0, &line)?.ok()
    };

    // The label gives each replica a claim of its own.
    create_db("--constraint node.hostname==n1", ",volume-label=swarm.volume.pin=true")?;
    cluster.wait_running(0, "db", 2, PATIENCE)?;
    exec(cluster, 1, "db", &["touch", "/data/row"])?;
    ctl(cluster, 0, "service rm db")?.ok()?;

    create_db("--label swarm.update.members=true", "")?;
    cluster.wait("the advice for the second member", PATIENCE, |cluster| {
        let listed = ctl(cluster, 0, "volume ls")?;
        let text = listed.out + &listed.err;
        ensure!(text.contains("restore the waiting member"), "{text}");
        Ok(Some(text))
    })
}

#[test]
#[ignore = "soak: needs two engines"]
fn a_member_that_would_share_a_copy_can_start_empty() -> Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let hint = pin_members_to_one_copy(&cluster)?;

    let pin = advice("`swarmctl volume pin {volume} NODE --slot {slot} --allow-empty`", &hint)?;
    ctl(&cluster, 0, &pin.replace("NODE", "n2"))?.ok()?;

    cluster.wait_running(0, "db", 2, PATIENCE)?;
    assert_has(exec(&cluster, 1, "db", &["ls", "/data"])?, "row");
    assert_eq!(exec(&cluster, 2, "db", &["ls", "/data"])?.trim(), "");
    Ok(())
}

#[test]
#[ignore = "soak: needs two engines"]
fn a_member_that_would_share_a_copy_can_start_from_a_backup() -> Result<()> {
    let (Some(_), Some(cluster)) = (program_or_skip("restic")?, cluster(1, 1)?) else {
        return Ok(());
    };
    let hint = pin_members_to_one_copy(&cluster)?;

    let store = cluster.dir().join("store");
    std::fs::create_dir(&store)?;
    let add_target = format!("backup target add disk {} --cron=@yearly", store.display());
    ctl(&cluster, 0, &format!("{add_target} --cluster-state=false"))?.ok()?;
    exec(&cluster, 1, "db", &["true"])?;
    ctl(&cluster, 0, "volume backup data --slot 2")?.ok()?;

    let restore = advice("`swarmctl volume restore {volume} --slot {slot} --node NODE`", &hint)?;
    ctl(&cluster, 0, &restore.replace("NODE", "n2"))?.ok()?;

    cluster.wait_running(0, "db", 2, PATIENCE)?;
    for host in [1, 2] {
        assert_has(exec(&cluster, host, "db", &["ls", "/data"])?, "row");
    }
    Ok(())
}
