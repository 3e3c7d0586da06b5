//! The backups that no file has asked for, and the backups that must not count.

use anyhow::Result;
use integration::{Cluster, Output, program_or_skip};

use super::{SLOW, assert_has, ctl, exec, file, wait_listed};
use crate::support::cluster;

const STATUS: &str = "backup status --format={{.Volume}}:{{.Status}}:{{.Size}}";

/// Returns a cluster of one host, unless a test cannot have one, or cannot take backups.
fn host() -> Result<Option<Cluster>> {
    if program_or_skip("restic")?.is_none() {
        return Ok(None);
    }
    cluster(1, 0)
}

/// Returns an idle service with these further keys.
fn service(keys: &str) -> String {
    format!(
        "{{image: busybox, pull_policy: never, command: [sleep, '900'], stop_signal: SIGKILL, \
         restart: always, {keys}}}"
    )
}

fn up(cluster: &Cluster, content: &str) -> Result<Output> {
    let path = file(cluster, "compose.yaml", content)?;
    ctl(cluster, 0, &format!("compose -p shop -f {path} up -d"))
}

fn write(cluster: &Cluster, script: &str) -> Result<()> {
    exec(cluster, 1, "shop_db", &["sh", "-ec", script]).map(drop)
}

/// Adds a target whose next scheduled time is far away.
fn add_target(cluster: &Cluster, location: &str) -> Result<Output> {
    cluster.rig()?.on(1, &["mkdir", "-p", location])?;
    ctl(cluster, 0, &format!("backup target add disk {location} --cron=@yearly"))
}

fn schedule_every_minute(cluster: &Cluster) -> Result<()> {
    cluster.ctl_ok(0, &["backup", "target", "update", "disk", "--cron", "* * * * *"]).map(drop)
}

fn store(cluster: &Cluster) -> String {
    cluster.dir().join("store").display().to_string()
}

#[test]
#[ignore = "soak: waits for a time of the schedule"]
fn a_target_backs_up_a_running_project_without_replacing_its_tasks() -> Result<()> {
    let Some(cluster) = host()? else { return Ok(()) };
    let db = service("volumes: ['data:/data', 'cache:/cache']");
    let agent = service("volumes: ['spool:/spool'], deploy: {mode: global}");
    let project = |spool: &str| {
        format!(
            "services: {{db: {db}, agent: {agent}}}\n\
             volumes: {{data: {{}}, cache: {{x-backup: false}}, spool: {spool}}}"
        )
    };
    up(&cluster, &project("{}"))?.ok()?;
    write(&cluster, "head -c 3145728 /dev/urandom > /data/rows; echo page > /cache/page")?;
    let containers = || cluster.rig()?.docker(1, &["ps", "-aq"])?.ok();
    let before = containers()?;

    let added = add_target(&cluster, &store(&cluster))?;
    assert_has(&added.err, "  shop_data: 3MiB");
    assert_has(&added.err, "the backups leave out /spool of service shop_agent");
    assert!(!added.err.contains("shop_cache"));
    assert_has(ctl(&cluster, 0, STATUS)?.ok()?, "shop_data:pending");
    wait_listed(&cluster, 0, "alert ls --format={{.Kind}}", "backup-missing")?;

    // The project's own x-backup leaves nothing out either.
    let refused = up(&cluster, &format!("x-backup: disk\n{}", project("{}")))?;
    assert_ne!(refused.code, 0);
    assert_has(&refused.err, "cannot cover this mount, because a global service is never pinned");
    up(&cluster, &project("{x-backup: false}"))?.ok()?;

    schedule_every_minute(&cluster)?;
    wait_listed(&cluster, 0, STATUS, "shop_data:ok:3MiB")?;
    let status = ctl(&cluster, 0, STATUS)?.ok()?;
    assert!(!status.contains("shop_cache") && !status.contains("shop_spool"), "{status}");
    assert_eq!(containers()?, before);
    ctl(&cluster, 0, "backup verify shop_data")?.ok().map(drop)
}

#[test]
#[ignore = "soak: waits for three times of the schedule"]
fn default_backups_delete_only_each_other() -> Result<()> {
    let Some(cluster) = host()? else { return Ok(()) };
    add_target(&cluster, &store(&cluster))?.ok()?;
    ctl(&cluster, 0, "backup target update disk --keep=last=1 --keep-at-least=0")?.ok()?;
    let db = service("volumes: ['data:/data']");
    let project = |data: &str| format!("services: {{db: {db}}}\nvolumes: {{data: {data}}}");
    let backups = || -> Result<Vec<String>> {
        let listed = ctl(&cluster, 0, "backup ls shop_data --format={{.ID}}")?.ok()?;
        Ok(listed.lines().map(str::to_owned).collect())
    };

    // The first backup is empty, and another follows when the volume has data.
    up(&cluster, &project("{x-backup: {to: disk, keep: {last: 1, yearly: 10}}}"))?.ok()?;
    wait_listed(&cluster, 0, STATUS, "shop_data:ok:0B")?;
    write(&cluster, "echo row > /data/rows")?;
    wait_listed(&cluster, 0, STATUS, "shop_data:ok:4B")?;
    let requested = backups()?;

    let deployed = up(&cluster, &project("{}"))?;
    assert!(deployed.code == 0 && !deployed.err.contains("backups"), "{}", deployed.err);
    schedule_every_minute(&cluster)?;
    for size in ["8B", "12B"] {
        write(&cluster, "echo row >> /data/rows")?;
        wait_listed(&cluster, 0, STATUS, &format!("shop_data:ok:{size}"))?;
    }

    cluster.wait("one default backup beside the requested ones", SLOW, |_| {
        Ok((backups()?.get(1..) == Some(&requested)).then_some(()))
    })
}

#[test]
#[ignore = "soak: boots a host with its own engine"]
fn a_dump_fails_with_the_first_part_of_its_pipeline() -> Result<()> {
    let Some(cluster) = host()? else { return Ok(()) };
    add_target(&cluster, &store(&cluster))?.ok()?;
    let db = service("volumes: ['data:/data']");
    let data = "{x-backup: {to: disk, command: 'cat /data/rows | gzip'}}";
    up(&cluster, &format!("services: {{db: {db}}}\nvolumes: {{data: {data}}}"))?.ok()?;

    let failed = ctl(&cluster, 0, "volume backup shop_data")?.refused(1)?;
    assert_has(failed, "a part of its pipeline exited with code 1");

    write(&cluster, "echo row > /data/rows")?;
    ctl(&cluster, 0, "volume backup shop_data")?.ok().map(drop)
}

#[test]
#[ignore = "soak: waits for a time of the schedule, and for a full target"]
fn a_default_backup_leaves_room_to_write_and_names_a_full_target() -> Result<()> {
    let Some(cluster) = host()? else { return Ok(()) };
    let disks = "mkdir /srv/disk /srv/target; mount -t tmpfs -o size=100M tmpfs /srv/disk; \
                 mount -t tmpfs -o size=8M tmpfs /srv/target; mkdir /srv/disk/data";
    cluster.rig()?.on(1, &["sh", "-ec", disks])?;
    let db = service("volumes: ['/srv/disk/data:/data']");
    up(&cluster, &format!("services: {{db: {db}}}"))?.ok()?;

    // A copy would fit, but leave only 10 MiB.
    write(&cluster, "head -c 47185920 /dev/urandom > /data/rows")?;
    add_target(&cluster, "/srv/target")?.ok()?;
    schedule_every_minute(&cluster)?;
    let messages = "backup ps --format={{.Message}}";
    wait_listed(&cluster, 0, messages, "20 MiB are left to running tasks; hint: free disk space")?;

    write(&cluster, "truncate -s 20971520 /data/rows")?;
    wait_listed(&cluster, 0, messages, "no space left on device")?;
    assert_has(ctl(&cluster, 0, "backup status")?.err, "hint: make room on the target");
    write(&cluster, "head -c 73400320 /dev/zero > /data/more")
}
