//! Snapshots on small disks, with reflinks, across nodes, and after a move.

use anyhow::Result;
use integration::Cluster;

use super::{SLOW, ctl, undo, up};
use crate::node_loss::advice;
use crate::support::{IMAGE, cluster};

/// A database that appends its version to a file, and then keeps writing to another.
const DATABASE: &str = r#"
volumes: {data: {}, files: {}}
services:
  db: &db
    image: db:VERSION
    init: true
    command: [sh, -c, "echo -n VERSION >> /data/starts; while sleep 0.1; do date > /data/now; done"]
    deploy: {update_config: {monitor: 1ms}, rollback_config: {monitor: 1ms}}
    volumes: ["SOURCE:/data"]
"#;

fn hosts(count: usize) -> Result<Option<Cluster>> {
    let Some(cluster) = cluster(1, count - 1)? else {
        return Ok(None);
    };
    for host in 1..=count {
        for tag in ["db:1", "db:2", "db:3"] {
            cluster.rig()?.docker(host, &["tag", IMAGE, tag])?.ok()?;
        }
    }
    Ok(Some(cluster))
}

fn file(version: &str, source: &str) -> String {
    DATABASE.replace("VERSION", version).replace("SOURCE", source)
}

fn sh(cluster: &Cluster, script: &str) -> Result<String> {
    cluster.rig()?.on(1, &["sh", "-ec", script])
}

fn await_starts(cluster: &Cluster, expected: &str) -> Result<()> {
    cluster.wait(expected, SLOW, |cluster| {
        Ok((ctl(cluster, "exec shop_db cat /data/starts")?.ok()? == expected).then_some(()))
    })
}

#[test]
#[ignore = "soak: boots a host with its own engine"]
fn snapshots_never_fill_a_disk_and_a_lack_of_room_loses_nothing() -> Result<()> {
    let Some(cluster) = &hosts(1)? else {
        return Ok(());
    };
    sh(
        cluster,
        "mkdir /srv/disk; mount -t tmpfs -o size=100m tmpfs /srv/disk; mkdir /srv/disk/db",
    )?;
    sh(cluster, "head -c 35M /dev/urandom > /srv/disk/db/table")?;
    let deploy = |version| up(cluster, &file(version, "/srv/disk/db"));
    deploy("1")?.ok()?;
    deploy("2")?.ok()?;

    // The disk has room for two copies, but not for three.
    assert!(undo(cluster)?.refused(1)?.contains("not enough disk space"));
    await_starts(cluster, "12")?;
    let deployed = deploy("3")?;
    assert!(deployed.code == 0 && deployed.err.contains("not enough disk space"));
    await_starts(cluster, "123")?;

    sh(cluster, "head -c 22M /dev/urandom > /srv/disk/db/growth")?;
    cluster.wait("the snapshot to make room", SLOW, |cluster| {
        Ok(ctl(cluster, "compose -p shop snapshots")?.ok()?.contains("almost full").then_some(()))
    })?;
    sh(cluster, "head -c 30M /dev/urandom >> /srv/disk/db/growth").map(drop)
}

#[test]
#[ignore = "soak: boots a host with its own engine"]
fn with_reflinks_a_snapshot_and_its_restore_need_no_room() -> Result<()> {
    let Some(cluster) = &hosts(1)? else {
        return Ok(());
    };
    let script = "cd /var/lib/docker; truncate -s 320M xfs; mkfs.xfs -q xfs
        mkdir /srv/disk; mount -o loop xfs /srv/disk
        mkdir /srv/disk/db; head -c 150M /dev/zero > /srv/disk/db/table";
    sh(cluster, script)?;
    for version in ["1", "2"] {
        up(cluster, &file(version, "/srv/disk/db"))?.ok()?;
    }

    undo(cluster)?.ok()?;
    await_starts(cluster, "11")
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_dependency_on_another_node_returns_too_but_only_on_the_node_of_its_snapshot() -> Result<()> {
    let Some(cluster) = &hosts(2)? else {
        return Ok(());
    };
    let with_app = |version: &str| {
        format!(
            "{}  app: {{<<: *db, image: 'db:{version}', depends_on: [db], volumes: ['files:/data'],
                deploy: {{placement: {{constraints: [node.hostname==n2]}}}}}}",
            file("1", "data")
        )
    };
    cluster.rig()?.docker(1, &["volume", "create", "shop_data"])?.ok()?;
    cluster
        .wait("the volume", SLOW, |_| ctl(cluster, "volume pin shop_data n1")?.ok().map(Some))?;
    up(cluster, &with_app("1"))?.ok()?;
    up(cluster, &with_app("2"))?.ok()?;

    ctl(cluster, "volume move shop_data n2")?.ok()?;
    let refusal = undo(cluster)?.refused(1)?;
    let move_back = advice("move it back with `swarmctl volume move {volume} {node}`", &refusal)?;
    ctl(cluster, &move_back)?.ok()?;
    await_starts(cluster, "111")?;

    undo(cluster)?.ok()?;
    await_starts(cluster, "11")
}
