//! Backup targets and the backup of the cluster state, with a real restic. Volumes need an engine,
//! and are backed up in `rig/backups.rs`.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Cluster, program_or_skip};

use super::advice;
use crate::commands::{assert_has, ctl};

const SLOW: Duration = Duration::from_secs(120);

fn sh(cluster: &Cluster, script: &str) -> Result<String> {
    let mut command = Command::new("sh");
    let done = command.args(["-ec", script]).current_dir(cluster.dir());
    let done = done.output()?;
    ensure!(done.status.success(), "{done:?}");
    Ok(String::from_utf8(done.stdout)?)
}

/// Starts a manager whose `PATH` is only `bin` in the cluster's directory.
fn manager() -> Result<Cluster> {
    let mut cluster = Cluster::loopback("sim")?;
    sh(&cluster, "mkdir bin store")?;
    let node = cluster.add(&[]);
    let path = cluster.dir().join("bin").display().to_string();
    let metrics = format!("--metrics-addr={}:9323", cluster.node(node).address);
    cluster.node_mut(node).environment = vec![("PATH".to_owned(), path)];
    cluster.start(node, &["init", &metrics])?;
    cluster.ready(node)?;
    Ok(cluster)
}

/// Installs a script as the manager's restic.
fn install(cluster: &Cluster, script: &str) -> Result<()> {
    let (new, path) = (cluster.dir().join("new"), cluster.dir().join("bin/restic"));
    std::fs::write(&new, format!("#!/bin/sh\n{script}\n"))?;
    std::fs::set_permissions(&new, std::fs::Permissions::from_mode(0o755))?;
    Ok(std::fs::rename(new, path)?)
}

#[test]
fn a_target_that_cannot_work_is_refused_with_the_cause() -> Result<()> {
    let mut own = manager()?;
    let cluster = &own;
    let store = cluster.dir().join("store").display().to_string();
    let refused = |line: &str| ctl(cluster, line)?.refused(1);
    for (rest, cause) in [
        ("store", "an absolute path"),
        ("s3:http://127.0.0.1:1", "a server and a bucket"),
        ("s3:http://a:b@127.0.0.1:1/c", "must not contain credentials"),
        ("s3:http://127.0.0.1:1/c", "needs AWS_ACCESS_KEY_ID"),
        ("/a --keep daily=0", "keep no backup"),
        ("/a --cron nightly", "not a cron expression"),
        (&store, "restic is not installed\nhint: install restic 0.17"),
    ] {
        assert_has(refused(&format!("backup target add a {rest}"))?, cause);
    }
    let add = format!("backup target add a {store}");
    install(cluster, "echo restic 0.14.0 compiled with go1.19")?;
    assert_has(refused(&add)?, "restic has version \"0.14.0\"");
    install(cluster, "echo restic 0.18.0")?;
    assert_has(refused(&format!("{add}/typo"))?, "does not exist on this node");

    let stderr = refused("cluster backup --target a")?;
    let list = advice("`swarmctl backup target ls` lists the targets").printed_in(&stderr)?;
    let mount = "src=data,dst=/d,volume-label=swarm.volume.backup.to=a";
    let create = format!("service create -d --no-resolve-image --mount={mount} image");
    assert_has(refused(&create)?, "backup target \"a\" of volume \"data\"");
    assert_has(list.run(&mut own, 0)?, "unverified");
    Ok(())
}

#[test]
fn a_mistyped_volume_is_refused_with_a_command_that_lists_the_names() -> Result<()> {
    let cluster = &mut manager()?;
    let stderr = ctl(cluster, "volume move shop_dta n1")?.refused(1)?;
    assert_has(&stderr, "no node is recorded for volume \"shop_dta\"");
    let list = advice("check its name and slot with `swarmctl volume ls`").printed_in(&stderr)?;
    assert_has(list.run(cluster, 0)?, "NAME");
    Ok(())
}

/// A hung backup blocks the next one until it is canceled. The cancellation raises an alert.
fn cancel_a_hanging_backup(cluster: &mut Cluster) -> Result<()> {
    install(cluster, "exec /bin/sleep 300")?;
    let often = ["backup", "target", "update", "disk", "--cron=*/5 * * * * *"];
    cluster.ctl_ok(0, &[&often[..], &["--keep=last=1"]].concat())?;
    let id = cluster.wait("a backup to hang", SLOW, |cluster| {
        let listed = ctl(cluster, "backup ps --format {{.State}}/{{.ID}}")?.ok()?;
        Ok(listed.lines().find_map(|line| line.strip_prefix("running/")).map(str::to_owned))
    })?;
    advice("wait for it, or run `swarmctl backup cancel {}`").with(&[&id]).run(cluster, 0)?;
    assert_has(ctl(cluster, "cluster status")?.err, "the cluster state failed: it was canceled");
    let output = ctl(cluster, "alert ls --format json")?.ok()?;
    let status = advice("`swarmctl cluster status` shows the cause").printed_in(&output)?;
    status.run(cluster, 0)?;
    let scrape = format!("curl -s --noproxy '*' {}:9323/metrics", cluster.node(0).address);
    assert_has(sh(cluster, &scrape)?, "target=\"disk\",kind=\"failed\"} 1");
    Ok(())
}

#[test]
#[ignore = "soak: runs restic many times"]
fn the_cluster_state_is_backed_up_on_a_schedule_and_restored_with_restic_alone() -> Result<()> {
    let Some(restic) = program_or_skip("restic")? else {
        return Ok(());
    };
    let cluster = &mut manager()?;
    let real = format!("exec '{}' \"$@\"", restic.display());
    install(cluster, &real)?;
    let store = cluster.dir().join("store").display().to_string();
    let stderr = ctl(cluster, "backup ls")?.refused(1)?;
    let password = advice("add one with `swarmctl backup target add NAME LOCATION`")
        .printed_in(&stderr)?
        .with(&["disk", &store])
        .run(cluster, 0)?;
    assert_eq!(ctl(cluster, "backup target password disk")?.ok()?, password);
    ctl(cluster, "network create kept")?.ok()?;
    let by_hand = ctl(cluster, "cluster backup --target disk")?.ok()?;

    cancel_a_hanging_backup(cluster)?;

    // The restarted daemon resumes the schedule. Retention keeps the latest scheduled backup and
    // the manual one.
    install(cluster, &real)?;
    cluster.kill(0)?;
    cluster.resume(0)?;
    let states = "backup ps --format {{.State}}";
    cluster.wait("two scheduled backups", SLOW, |cluster| {
        Ok((ctl(cluster, states)?.ok()?.matches("done").count() >= 3).then_some(()))
    })?;
    ctl(cluster, "backup target update disk --cluster-state=false")?.ok()?;
    cluster.wait("the last backup to end", SLOW, |cluster| {
        let states = ctl(cluster, states)?.ok()?;
        Ok(states.lines().all(|s| s == "done" || s == "failed").then_some(()))
    })?;
    let kept = ctl(cluster, "backup ls -q")?.ok()?;
    ensure!(kept.lines().count() == 2 && kept.ends_with(&by_hand), "{kept}");
    assert_eq!(ctl(cluster, "cluster status")?.err, "");

    let dump = "restic --no-cache -r store/cluster dump latest /_data/cluster.backup > file";
    sh(cluster, &format!("RESTIC_PASSWORD={} {dump}", password.trim()))?;
    let (drill, file) = (cluster.add(&[]), cluster.dir().join("file"));
    cluster.start(drill, &["restore", "--drill", &file.display().to_string()])?;
    cluster.ready(drill)?;
    assert_has(cluster.ctl_ok(drill, &["network", "ls"])?, "kept");
    assert_has(cluster.ctl_ok(drill, &["backup", "target", "ls"])?, "read-only");

    // Existing backups open only with their password.
    ctl(cluster, "backup target rm disk")?.ok()?;
    let add = format!("backup target add again {store}");
    assert_has(ctl(cluster, &add)?.refused(1)?, "--password-file");
    std::fs::write(&file, format!("\u{feff}{}\r\n", password.trim()))?;
    let added = ctl(cluster, &format!("{add} --password-file {}", file.display()))?;
    advice("still does, run `swarmctl backup target update {name} --read-only`")
        .printed_in(&added.err)?
        .run(cluster, 0)?;
    assert_eq!(ctl(cluster, "backup ls -q")?.ok()?, kept);

    advice("to store less, run `swarmctl backup target update`")
        .with(&["again", "--keep=last=3"])
        .run(cluster, 0)?;
    Ok(())
}
