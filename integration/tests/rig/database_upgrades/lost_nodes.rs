//! Upgrades and undos whose node loses power, or is lost for good.

use std::process::Stdio;

use anyhow::Result;
use integration::{Cluster, program_or_skip};

use crate::backups::{SLOW, assert_has, ctl, exec, file, wait_listed};
use crate::support::{IMAGE, cluster, cluster_with_disks};

/// Each start appends its version to a file.
const PROJECT: &str = r#"
volumes: {data: {}}
services:
  db:
    image: db:VERSION
    restart: always
    command: [sh, -c, "echo VERSION >> /data/ran; sync /data/ran; exec sleep 3000"]
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: 1ms}, rollback_config: {monitor: 1ms}}
    volumes: ["data:/data"]
"#;

/// Returns the arguments of the deploy of a version.
fn up(cluster: &Cluster, version: &str, more: &str) -> Result<String> {
    let path = file(cluster, "compose.yaml", &(PROJECT.replace("VERSION", version) + more))?;
    Ok(format!("compose -p shop -f {path} up -d --pull never"))
}

/// Gives both hosts the images, and deploys the first version on the worker.
fn deploy_on_worker(cluster: &Cluster) -> Result<()> {
    for host in [1, 2] {
        for image in ["db:1", "db:2"] {
            cluster.rig()?.docker(host, &["tag", IMAGE, image])?.ok()?;
        }
    }

    ctl(cluster, 0, "node update --availability pause n1")?.ok()?;
    ctl(cluster, 0, &up(cluster, "1", "")?)?.ok()?;
    ctl(cluster, 0, "node update --availability active n1")?.ok().map(drop)
}

fn versions_on(cluster: &Cluster, host: usize) -> Result<String> {
    exec(cluster, host, "shop_db", &["sh", "-c", "echo $(sort -u /data/ran)"])
}

fn undo(cluster: &Cluster) -> Result<()> {
    ctl(cluster, 0, "compose -p shop rollback --with-data --yes 1")?.ok().map(drop)
}

fn upgrade_with_power_cut_at(trigger: &str) -> Result<()> {
    let Some(mut cluster) = cluster_with_disks(1, 1)? else {
        return Ok(());
    };
    deploy_on_worker(&cluster)?;
    let fill = "cd /data; seq 3000 | xargs mkdir; for n in $(seq 3000); do echo $n > $n/x; done";
    exec(&cluster, 2, "shop_db", &["sh", "-c", fill])?;
    cluster.rig()?.flush(2)?;

    let line = up(&cluster, "2", "")?;
    let mut command = cluster.ctl_command(0, &line.split(' ').collect::<Vec<_>>());
    let mut deploy = command.stdout(Stdio::null()).spawn()?;
    let cut = cluster.cut_power_of(&[1], Some(trigger));
    deploy.kill()?;
    deploy.wait()?;
    cut?;

    wait_listed(&cluster, 0, "node ls", "Down")?;
    cluster.power_on(1)?;
    wait_listed(&cluster, 0, "compose -p shop snapshots", "ready until")?;
    cluster.wait("the upgrade", SLOW, |cluster| {
        Ok((versions_on(cluster, 2)? == "1 2").then_some(()))
    })?;

    undo(&cluster)?;
    assert_eq!(versions_on(&cluster, 2)?, "1");
    assert_eq!(exec(&cluster, 2, "shop_db", &["cat", "/data/3000/x"])?, "3000");
    Ok(())
}

#[test]
#[ignore = "soak: cuts the power of a host"]
fn a_snapshot_is_taken_again_after_a_power_cut_before_its_capture() -> Result<()> {
    upgrade_with_power_cut_at("volumes/shop_data/swarmd-snapshot-*/pool")
}

#[test]
#[ignore = "soak: cuts the power of a host"]
fn a_snapshot_is_finished_after_a_power_cut_that_follows_its_capture() -> Result<()> {
    upgrade_with_power_cut_at("volumes/shop_data/swarmd-snapshot-*/_data")
}

#[test]
#[ignore = "soak: runs restic, and cuts the power of a host"]
fn a_recovery_keeps_an_undo_and_the_writes_of_the_lost_node_are_reported() -> Result<()> {
    let (Some(_), Some(mut cluster)) = (program_or_skip("restic")?, cluster(1, 1)?) else {
        return Ok(());
    };
    let store = cluster.dir().join("store");
    std::fs::create_dir(&store)?;
    let add = format!("backup target add disk {} --cron=@yearly", store.display());
    ctl(&cluster, 0, &format!("{add} --keep=last=9 --cluster-state=false"))?.ok()?;

    // The first backup has the upgraded data.
    deploy_on_worker(&cluster)?;
    ctl(&cluster, 0, &up(&cluster, "2", "")?)?.ok()?;
    ctl(&cluster, 0, &up(&cluster, "2", "x-backup: disk\n")?)?.ok()?;
    let images = "backup ls shop_data --format {{.Images}}";
    wait_listed(&cluster, 0, images, "db:2")?;
    wait_listed(&cluster, 0, "backup status --format {{.Status}}", "ok")?;

    undo(&cluster)?;
    wait_listed(&cluster, 0, images, "db:1\ndb:2")?;
    cluster.wait("the end of the backup", SLOW, |cluster| {
        let states = ctl(cluster, 0, "backup ps --format {{.State}}")?.ok()?;
        Ok((!states.contains("running")).then_some(()))
    })?;
    exec(&cluster, 2, "shop_db", &["sh", "-c", "echo row > /data/acknowledged; sync"])?;

    cluster.cut_power(1)?;
    wait_listed(&cluster, 0, "volume ls", "node unavailable")?;
    cluster.wait("the recovery", SLOW, |cluster| {
        ctl(cluster, 0, "node recover --yes n2")?.ok().map(Some)
    })?;
    assert_eq!(versions_on(&cluster, 1)?, "1");

    cluster.power_on(1)?;
    wait_listed(&cluster, 0, "alert ls", "the superseded copy of volume")?;

    // The user can still restore the discarded data, and is told what that means.
    let listed = ctl(&cluster, 0, "backup ls shop_data --format {{.ID}}")?.ok()?;
    let upgraded = listed.lines().last().unwrap_or_default();
    let restored = ctl(&cluster, 0, &format!("volume restore shop_data --snapshot {upgraded}"))?;
    assert_has(&restored.err, "written by db:2, but service shop_db runs db:1");
    wait_listed(&cluster, 0, "alert ls", "earlier image")
}
