//! Backups that are known to restore: first backups, common moments, damage, dumps that hang, and
//! sparse files on small disks.

use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;

use nix::fcntl::OFlag;

use super::*;

const STATUS: &str = "backup status --format={{.Volume}}={{.Status}}";

/// The task counts in two files, first in `a` and then in `b`.
const COUNTER: &str = r#"
services:
  app:
    image: busybox:latest
    command: [sh, -c, "while usleep 1000; do echo >> /a/count; echo >> /b/count; done"]
    stop_signal: SIGKILL
    volumes: ["a:/a", "b:/b"]
volumes:
"#;

/// A cluster whose first node has the target `disk`, a directory.
fn with_target(workers: usize) -> Result<Option<Cluster>> {
    if program_or_skip("restic")?.is_none() {
        return Ok(None);
    }
    let Some(cluster) = cluster(1, workers)? else {
        return Ok(None);
    };
    let store = cluster.dir().join("store");
    std::fs::create_dir(&store)?;
    let add = format!("backup target add disk {} --cron=@yearly", store.display());
    ok(&cluster, &format!("{add} --check-cron=off"))?;
    Ok(Some(cluster))
}

fn ok(cluster: &Cluster, line: &str) -> Result<String> {
    ctl(cluster, 0, line)?.ok()
}

fn sh(cluster: &Cluster, host: usize, script: &str) -> Result<String> {
    let line = format!("cd /var/lib/docker/volumes; {script}");
    Ok(cluster.rig()?.on(host, &["sh", "-ec", &line])?.trim().to_owned())
}

/// Deploys the counter with these settings of its volumes.
fn deploy(cluster: &Cluster, a: &str, b: &str) -> Result<()> {
    let compose = format!("{COUNTER}  a: {a}\n  b: {b}\n");
    let compose = file(cluster, "compose.yaml", &compose)?;
    let line = format!("stack deploy -q --resolve-image=never -c {compose} shop");
    ok(cluster, &line).map(drop)
}

/// Creates the volume `data` on a host, runs a script in its directory, and pins it.
fn pinned_volume(cluster: &Cluster, host: usize, script: &str) -> Result<()> {
    cluster.rig()?.docker(host, &["volume", "create", "data"])?.ok()?;
    sh(cluster, host, &format!("cd data/_data; {script}"))?;
    wait_listed(cluster, 0, "volume ls -q", "data")?;
    ok(cluster, &format!("volume pin data n{host}")).map(drop)
}

/// Restores the newest snapshots of both volumes, and checks that they are of one moment.
fn assert_one_moment(cluster: &Cluster, copy: &str) -> Result<()> {
    let mut counts = Vec::new();
    for volume in ["a", "b"] {
        ok(cluster, &format!("volume restore shop_{volume} --as {copy}_{volume}"))?;
        let count = sh(cluster, 1, &format!("wc -l < {copy}_{volume}/_data/count"))?;
        counts.push(count.parse::<i64>()?);
    }
    assert!(matches!(counts[0] - counts[1], 0 | 1), "{counts:?}");
    Ok(())
}

#[test]
#[ignore = "soak: runs restic many times"]
fn adding_backups_restarts_nothing_and_captures_a_task_at_once_and_at_one_moment() -> Result<()> {
    let Some(cluster) = &with_target(0)? else {
        return Ok(());
    };
    wait_listed(cluster, 0, STATUS, "(cluster state)=ok")?;
    deploy(cluster, "{}", "{}")?;
    let running = cluster.rig()?.containers(1, "shop_app")?;
    // Captured one after the other, the volumes would differ by the time that these files take.
    sh(cluster, 1, "cd shop_a/_data; seq 2000 | xargs touch")?;
    let settings = "{x-backup: {to: disk, max-pause: 2m}}";
    deploy(cluster, settings, settings)?;
    wait_listed(cluster, 0, STATUS, "shop_a=ok\nshop_b=ok")?;
    assert_one_moment(cluster, "scheduled")?;
    assert_eq!(ok(cluster, "volume backup shop_a shop_b")?.lines().count(), 2);
    assert_one_moment(cluster, "requested")?;

    deploy(cluster, "{x-backup: {to: disk, cron: '@monthly'}}", "{}")?;
    let schedules = ok(cluster, "backup status --format={{.Volume}}={{.Schedule}}")?;
    assert_has(schedules, "shop_a=@monthly\nshop_b=@yearly\n");
    assert_eq!(cluster.rig()?.containers(1, "shop_app")?, running);
    ok(cluster, "backup verify").map(drop)
}

/// The largest pack file of the volume `data`.
fn largest_pack(cluster: &Cluster) -> Result<PathBuf> {
    let mut all = Vec::new();
    for dir in cluster.dir().join("store/volumes/data/data").read_dir()? {
        for pack in dir?.path().read_dir()? {
            let pack = pack?;
            all.push((pack.metadata()?.len(), pack.path()));
        }
    }
    Ok(all.into_iter().max().context("no pack file")?.1)
}

#[test]
#[ignore = "soak: runs restic many times"]
fn damage_is_reported_and_the_next_backup_is_whole() -> Result<()> {
    let Some(cluster) = &with_target(0)? else {
        return Ok(());
    };
    ok(cluster, "backup target update disk --cluster-state=false")?;
    let fill = "head -c 3000000 /dev/urandom > f";
    pinned_volume(cluster, 1, fill)?;
    ok(cluster, "volume backup --live data")?;

    // A backup notices a missing file by itself, even one that skips unchanged files.
    std::fs::remove_file(largest_pack(cluster)?)?;
    let healed = ctl(cluster, 0, "volume backup --live data")?;
    assert_has(&healed.err, "all backups are complete again");
    assert_has(ok(cluster, "alert ls")?, "backup-repaired");
    let old = ok(cluster, "backup verify data")?;

    // Only reading the data finds a changed file.
    let pack = std::fs::File::options().write(true).open(largest_pack(cluster)?)?;
    pack.write_all_at(&[0; 8], 5_000)?;
    cluster.ctl_ok(0, &["backup", "target", "update", "disk", "--check-cron=* * * * * *"])?;
    wait_listed(cluster, 0, "alert ls", "backup-damaged")?;
    ok(cluster, "backup target update disk --check-cron=off")?;
    sh(cluster, 1, &format!("cd data/_data; {fill}"))?;
    assert_has(ctl(cluster, 0, "volume backup data")?.err, "only older backups");
    ok(cluster, "backup verify data")?;
    let verify = format!("backup verify data --snapshot {}", old.trim());
    assert_has(ctl(cluster, 0, &verify)?.refused(1)?, "cannot be restored");
    assert_eq!(cluster.rig()?.docker(1, &["volume", "ls", "-q"])?.ok()?.trim(), "data");

    std::fs::remove_dir_all(cluster.dir().join("store/volumes/data"))?;
    assert_has(ctl(cluster, 0, "volume backup data")?.err, "the repository was gone");
    assert_has(ok(cluster, STATUS)?, "data=damaged");
    Ok(())
}

#[test]
#[ignore = "soak: runs restic many times"]
fn a_dump_that_hangs_blocks_no_other_volume_and_ends_at_its_timeout() -> Result<()> {
    let Some(cluster) = &with_target(0)? else {
        return Ok(());
    };
    let processes = |cluster: &Cluster| exec(cluster, 1, "shop_app", &["ps"]);
    let hangs = |wanted: bool| {
        cluster.wait("the dump to start or end", SLOW, |cluster| {
            Ok((processes(cluster)?.contains("sleep 777") == wanted).then_some(()))
        })
    };
    deploy(cluster, "{x-backup: {to: disk, command: sleep 777}}", "{}")?;
    let id = ok(cluster, "volume backup -d shop_a")?;
    hangs(true)?;
    ok(cluster, "volume backup shop_b")?;
    let limited = "{x-backup: {to: disk, command: sleep 777, timeout: 3s}}";
    deploy(cluster, limited, "{}")?;
    ok(cluster, &format!("backup cancel {}", id.trim()))?;
    let failed = ctl(cluster, 0, "volume backup shop_a")?.refused(1)?;
    assert_has(failed, "did not end within 3s");
    hangs(false)
}

#[test]
#[ignore = "soak: runs restic many times"]
fn a_backup_that_waits_says_for_what_and_a_foreign_lock_is_explained() -> Result<()> {
    let Some(cluster) = &with_target(0)? else {
        return Ok(());
    };
    wait_listed(cluster, 0, STATUS, "(cluster state)=ok")?;
    pinned_volume(cluster, 1, "echo rows > f")?;
    ok(cluster, "volume backup data")?;
    // This restic keeps an exclusive lock while it waits for a new password.
    let password = ok(cluster, "backup target password disk --volume data")?;
    let repository = cluster.dir().join("store/volumes/data");
    let fifo = cluster.dir().join("fifo");
    ensure!(Command::new("mkfifo").arg(&fifo).status()?.success());
    let mut restic = Command::new("restic");
    restic.args(["--no-cache", "--retry-lock=1m", "key", "passwd", "--new-password-file"]);
    restic.arg(&fifo);
    restic.env("RESTIC_PASSWORD", password.trim());
    let mut holder = restic.env("RESTIC_REPOSITORY", &repository).spawn()?;

    // The pipe opens once restic reads it. A file among the locks could still be a temporary one.
    let mut writer = std::fs::File::options();
    writer.write(true).custom_flags(OFlag::O_NONBLOCK.bits());
    let locked = cluster.wait("the lock", SLOW, |_| Ok(writer.open(&fifo).ok()));
    holder.kill()?;
    holder.wait()?;
    locked?;

    let id = ok(cluster, "volume backup -d data")?;
    let waited = cluster.wait("a backup to wait for the other", SLOW, |cluster| {
        ctl(cluster, 0, "volume backup -d data")?;
        let waited = ctl(cluster, 0, "cluster backup --target disk")?;
        Ok(Some(waited.err).filter(|text| text.contains(" of volume data")))
    })?;
    assert_has(waited, "waiting for backup");
    let all = ok(cluster, "backup ps --no-trunc")?;
    let failed = all.lines().find(|line| line.starts_with(id.trim()));
    let failed = failed.context("the backup is not listed")?;
    assert_has(failed, "cannot upload: the repository is locked by process");
    assert_has(failed, "expires 30 minutes later");
    Ok(())
}

#[test]
#[ignore = "soak: runs restic and rsync on two hosts"]
fn a_sparse_volume_is_restored_on_a_small_disk_and_moved_off_a_full_one() -> Result<()> {
    let Some(cluster) = &with_target(1)? else {
        return Ok(());
    };
    let rig = cluster.rig()?;
    sh(cluster, 2, "mount -t tmpfs -o size=40m disk $PWD")?;
    pinned_volume(cluster, 2, "truncate -s 100M f; echo end >> f")?;
    let sum = sh(cluster, 2, "cksum data/_data/f")?;
    let sparse = ok(cluster, "volume backup data")?;
    sh(cluster, 2, "head -c 25000000 /dev/urandom > data/_data/dense")?;
    ok(cluster, "volume backup --live data")?;
    let refused = ctl(cluster, 0, "volume restore data")?.refused(1)?;
    assert_has(refused, "not enough disk space");
    ok(cluster, &format!("volume restore data --snapshot {}", sparse.trim()))?;

    let journals = cluster.node(1).state_dir.join("worker/operations");
    let fill = format!(
        "mount -t tmpfs -o size=4k,nr_inodes=2 full {0}
         cp /dev/zero {0}/full || cp /dev/zero full || :",
        journals.display()
    );
    sh(cluster, 2, &fill)?;
    ok(cluster, "volume move data n1")?;
    assert_eq!(sh(cluster, 1, "cksum data/_data/f")?, sum);
    assert!(sh(cluster, 1, "stat -c %b data/_data/f")?.parse::<u64>()? < 2_048);
    cluster.wait("the temporary files to be removed", SLOW, |_| {
        Ok((!rig.on(2, &["ls", "/run"])?.contains("swarmd-move")).then_some(()))
    })
}
