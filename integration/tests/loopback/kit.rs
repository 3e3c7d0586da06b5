//! The recovery kit, with a real restic. Volumes need an engine, and are in `rig/node_loss.rs`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use integration::{Cluster, program_or_skip};

use crate::advice::advice;
use crate::commands::{assert_has, ctl};
use crate::disks::Disk;
use crate::images::archive;
use crate::restores::refusal;

const SLOW: Duration = Duration::from_secs(180);

fn path(cluster: &Cluster, name: &str) -> String {
    cluster.dir().join(name).display().to_string()
}

/// Adds a target in a directory of the same name. Returns the command's messages.
fn add_target(cluster: &Cluster, name: &str) -> Result<String> {
    let store = path(cluster, name);
    fs::create_dir(&store)?;
    let added = ctl(cluster, &format!("backup target add {name} {store} --cron=@yearly"))?;
    ensure!(added.code == 0, "{}", added.err);
    Ok(added.err)
}

/// Returns a cluster with the target `disk`, and the path of its kit.
fn with_kit() -> Result<Option<(Cluster, String)>> {
    if program_or_skip("restic")?.is_none() {
        return Ok(None);
    }
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let kit = path(&cluster, "kit");
    assert_has(ctl(&cluster, &format!("backup kit {kit}"))?.refused(1)?, "no backup target");

    let messages = add_target(&cluster, "disk")?;
    let write = advice("`swarmctl backup kit FILE` writes all").printed_in(&messages)?;
    write.with(&[&kit]).run(&mut cluster, 0)?;
    ensure!(fs::metadata(&kit)?.permissions().mode() & 0o777 == 0o600);
    Ok(Some((cluster, kit)))
}

#[test]
#[ignore = "soak: runs restic"]
fn a_kit_without_a_target_names_the_commands_that_give_it_one() -> Result<()> {
    if program_or_skip("restic")?.is_none() {
        return Ok(());
    }
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let write = format!("backup kit {}", path(&cluster, "kit"));
    let store = path(&cluster, "disk");
    fs::create_dir(&store)?;

    let error = ctl(&cluster, &write)?.refused(1)?;
    let add = advice("add a target with `swarmctl backup target add NAME LOCATION`");
    add.printed_in(&error)?.with(&["disk", &store]).run(&mut cluster, 0)?;
    ctl(&cluster, &write)?.ok()?;

    ctl(&cluster, "backup target update disk --cluster-state=false")?.ok()?;
    let error = ctl(&cluster, &write)?.refused(1)?;
    let update = advice("not read-only with `swarmctl backup target update NAME --cluster-state`");
    update.printed_in(&error)?.with(&["disk"]).run(&mut cluster, 0)?;
    ctl(&cluster, &write)?.ok().map(drop)
}

/// Returns what `swarmd restore --dry-run` says about the backup that a kit leads to.
fn describe(cluster: &Cluster, node: usize, kit: &str) -> Result<String> {
    cluster.swarmd(node, &["restore", "--dry-run", kit])?.ok()
}

#[test]
#[ignore = "soak: runs restic many times"]
fn a_kit_and_two_commands_bring_back_the_latest_release_and_the_images() -> Result<()> {
    let Some((mut cluster, kit)) = with_kit()? else {
        return Ok(());
    };
    let new = cluster.add(&[]);
    ctl(&cluster, "cluster backup --target disk")?.ok()?;
    assert_has(ctl(&cluster, "cluster recover --yes")?.refused(1)?, "no node has been missing");

    // Nothing but the release causes the next backup.
    cluster.ctl_ok(0, &["image", "push", "--file", &archive(&cluster, &[b"layer"])?])?;
    let compose = path(&cluster, "compose.yaml");
    fs::write(&compose, "services: {web: {image: web}}")?;
    ctl(&cluster, &format!("stack deploy --resolve-image=never -c {compose} shop"))?.ok()?;
    cluster.wait("a backup with the release", SLOW, |cluster| {
        Ok(describe(cluster, new, &kit)?.contains("1 services").then_some(()))
    })?;

    assert_has(refusal(&mut cluster, new, &["restore", &kit], 1)?, "leads this cluster");
    cluster.kill(0)?;
    fs::create_dir_all(cluster.dir().join("disk/volumes/later_data"))?;
    let leftover = cluster.node(new).state_dir.join("images/download");
    fs::create_dir_all(&leftover)?;

    cluster.start(new, &["restore", &kit])?;
    cluster.ready(new)?;
    ensure!(!leftover.exists());
    let printed = cluster.node(new).stdout_text();
    let recover = advice("restore the volumes: `swarmctl cluster recover`").printed_in(&printed)?;
    recover.with(&["--yes"]).run(&mut cluster, new)?;

    let again = cluster.ctl(new, &["cluster", "recover", "--yes"])?;
    ensure!(again.code == 0 && !again.err.contains("no manager has"), "{}", again.err);
    assert_has(&again.err, "has volume later_data, which the cluster state does not know");
    assert_has(cluster.ctl_ok(new, &["backup", "volumes"])?, "only on the target");
    ensure!(fs::read_dir(cluster.node(new).state_dir.join("images"))?.count() == 2);

    let status = ["backup", "status", "--format", "{{.Status}}"];
    let first = cluster.wait("the restored cluster's first backup", SLOW, |cluster| {
        let status = cluster.ctl_ok(new, &status)?.trim().to_owned();
        Ok((status == "ok" || status == "failed").then_some(status))
    })?;
    assert_eq!(first, "ok");
    Ok(())
}

#[test]
#[ignore = "soak: runs restic many times"]
fn a_damaged_kit_is_refused_and_an_outdated_one_finds_the_later_target() -> Result<()> {
    let Some((mut cluster, kit)) = with_kit()? else {
        return Ok(());
    };
    let new = cluster.add(&[]);
    let check = format!("backup kit --check {kit}");
    ctl(&cluster, &check)?.ok()?;

    let text = fs::read_to_string(&kit)?;
    let copy = path(&cluster, "copy");
    fs::write(&copy, text.replace("password=\"", "password=\"0"))?;
    assert_has(refusal(&mut cluster, new, &["restore", &copy], 1)?, "cut short or damaged");
    assert_has(ctl(&cluster, &format!("backup kit {copy}"))?.refused(1)?, "--force");

    // The first target learns of the second, and then gets no more backups.
    add_target(&cluster, "later")?;
    ctl(&cluster, "cluster backup --target disk")?.ok()?;
    ctl(&cluster, "backup target update disk --cluster-state=false")?.ok()?;
    ctl(&cluster, "cluster backup --target later")?.ok()?;
    assert_has(ctl(&cluster, &check)?.refused(1)?, "outdated");

    fs::write(&copy, format!("\u{feff}{}", text.replace('\n', "\r\n")))?;
    let described = describe(&cluster, new, &copy)?;
    assert_has(&described, "on target later");
    assert_has(&described, "the kit is outdated");

    let key = ctl(&cluster, "cluster update --autolock")?;
    ensure!(key.code == 0, "{}", key.err);
    ctl(&cluster, "cluster backup --target later")?.ok()?;
    let locked = cluster.swarmd(new, &["restore", "--dry-run", &kit])?.refused(1)?;
    assert_has(locked, "an unlock key that the kit does not have");
    ctl(&cluster, &format!("backup kit {kit}"))?.ok()?;
    describe(&cluster, new, &kit).map(drop)
}

#[test]
#[ignore = "soak: runs restic many times"]
fn a_kit_from_after_a_change_of_the_unlock_key_soon_opens_the_newest_backup() -> Result<()> {
    let Some((mut cluster, kit)) = with_kit()? else {
        return Ok(());
    };
    let new = cluster.add(&[]);
    ctl(&cluster, "cluster update --autolock")?.ok()?;
    ctl(&cluster, "cluster backup --target disk")?.ok()?;

    // The schedule is yearly, so only the change can cause the next backup.
    for change in ["cluster unlock-key --rotate", "cluster update --autolock=false"] {
        ctl(&cluster, change)?.ok()?;
        ctl(&cluster, &format!("backup kit {kit}"))?.ok()?;
        cluster.wait(&format!("a backup after {change}"), SLOW, |cluster| {
            Ok(describe(cluster, new, &kit).ok())
        })?;
    }
    Ok(())
}

#[test]
#[ignore = "soak: runs restic"]
fn a_kit_is_kept_if_its_successor_lacks_one_of_its_secrets() -> Result<()> {
    let Some((cluster, kit)) = with_kit()? else {
        return Ok(());
    };
    let rewrite = || ctl(&cluster, &format!("backup kit {kit}"))?.ok();

    // Nothing is forgotten yet.
    add_target(&cluster, "second")?;
    ctl(&cluster, "cluster update --autolock")?.ok()?;
    rewrite()?;
    ensure!(!fs::exists(format!("{kit}.earlier-1"))?);

    let changes = [
        "cluster unlock-key --rotate",
        "backup target rm second",
        "cluster update --autolock=false",
    ];
    for (number, change) in (1..).zip(changes) {
        let before = fs::read_to_string(&kit)?;
        cluster.wait(change, SLOW, |cluster| Ok(ctl(cluster, change)?.ok().ok()))?;
        rewrite()?;
        rewrite()?;

        let copy = format!("{kit}.earlier-{number}");
        assert_eq!(fs::read_to_string(&copy)?, before, "{change}");
        ensure!(fs::metadata(&copy)?.permissions().mode() & 0o777 == 0o600);
        ctl(&cluster, &format!("backup kit --check {kit}"))?.ok()?;
    }
    ensure!(!fs::exists(format!("{kit}.earlier-4"))?);
    Ok(())
}

#[test]
#[ignore = "soak: runs restic"]
fn a_deploy_needs_consent_if_it_cannot_search_for_the_backups_of_image_volumes() -> Result<()> {
    const WARNING: &str = "cannot tell whether the images of the new services";
    let Some((cluster, _)) = with_kit()? else {
        return Ok(());
    };
    let compose = path(&cluster, "compose.yaml");
    fs::write(&compose, "x-backup: disk\nservices: {web: {image: web}}")?;
    let deploy = |words: &str, code| {
        let done =
            ctl(&cluster, &format!("stack deploy --resolve-image=never -c {compose} {words}"))?;
        ensure!(done.code == code, "{}", done.err);
        Ok(done.err)
    };
    ensure!(!deploy("first", 0)?.contains(WARNING));

    fs::write(cluster.dir().join("disk/volumes"), "not a directory")?;
    assert_has(deploy("second", 1)?, WARNING);
    assert_has(deploy("--accept second", 0)?, WARNING);
    ensure!(!deploy("second", 0)?.contains(WARNING), "no service is new");

    fs::rename(path(&cluster, "disk/cluster/keys"), path(&cluster, "keys"))?;
    assert_has(deploy("third", 1)?, WARNING);
    Ok(())
}

#[test]
#[ignore = "soak: runs restic many times"]
fn a_restore_writes_the_state_to_no_temporary_directory() -> Result<()> {
    let Some((mut cluster, kit)) = with_kit()? else {
        return Ok(());
    };
    let new = cluster.add(&[]);
    ctl(&cluster, "cluster backup --target disk")?.ok()?;

    // Creating or removing an entry changes this time, so even a file of one moment shows.
    let temporary = path(&cluster, "temporary");
    fs::create_dir(&temporary)?;
    fs::File::open(&temporary)?.set_modified(UNIX_EPOCH)?;

    let mut restore = cluster.command(new, &["restore", "--dry-run", &kit]);
    let done = restore.env("TMPDIR", &temporary).output()?;

    ensure!(done.status.success(), "{done:?}");
    assert_eq!(fs::metadata(&temporary)?.modified()?, UNIX_EPOCH);
    Ok(())
}

#[test]
#[ignore = "soak: runs restic many times"]
fn requested_backups_wait_for_each_other_and_take_a_snapshot_each() -> Result<()> {
    let Some((cluster, _)) = with_kit()? else {
        return Ok(());
    };
    let start = || {
        let mut command = cluster.ctl_command(0, &["cluster", "backup", "--target", "disk"]);
        command.stdout(std::process::Stdio::piped()).spawn().context("start swarmctl")
    };

    let children = [start()?, start()?];
    let mut snapshots = Vec::new();
    for child in children {
        let done = child.wait_with_output()?;
        ensure!(done.status.success(), "{done:?}");
        snapshots.push(done.stdout);
    }
    assert_ne!(snapshots[0], snapshots[1]);
    Ok(())
}

/// Returns the IDs of the snapshots of the cluster state on the target `disk`.
fn snapshots(cluster: &Cluster, via: usize) -> Result<Vec<String>> {
    let listed = cluster.ctl_ok(via, &["backup", "ls", "-q"])?;
    Ok(listed.lines().map(str::to_owned).collect())
}

/// Causes a scheduled backup of the state by changing the retention, and waits until it has ended
/// and `backup status` shows `part`.
fn back_up_on_schedule(cluster: &Cluster, via: usize, keep: &str, part: &str) -> Result<()> {
    let done = |cluster: &Cluster| -> Result<Vec<String>> {
        let listed =
            cluster.ctl_ok(via, &["backup", "ps", "--format={{.Kind}}/{{.State}}/{{.ID}}"])?;
        Ok(listed.lines().filter(|line| line.starts_with("backup/done")).map(Into::into).collect())
    };
    let before = done(cluster)?;
    cluster.ctl_ok(via, &["backup", "target", "update", "disk", "--keep", keep])?;

    cluster.wait(&format!("a backup whose status says {part}"), SLOW, |cluster| {
        let is_new = done(cluster)?.iter().any(|backup| !before.contains(backup));
        let status = cluster.ctl(via, &["backup", "status"])?;
        ensure!((status.out.clone() + &status.err).contains(part), "{}{}", status.out, status.err);
        Ok(is_new.then_some(()))
    })
}

#[test]
#[ignore = "soak: runs restic many times"]
fn images_that_do_not_fit_fail_the_restore_and_stay_on_the_target_if_they_are_left_out()
-> Result<()> {
    let Some((mut cluster, kit)) = with_kit()? else {
        return Ok(());
    };
    let new = cluster.add(&[]);
    let store = cluster.node(new).state_dir.join("images");
    let Some(_disk) = Disk::mount(&store, 1)? else {
        return Ok(());
    };
    cluster.ctl_ok(0, &["image", "push", "--file", &archive(&cluster, &[&vec![7; 2 << 20]])?])?;
    ctl(&cluster, "cluster backup --target disk")?.ok()?;
    cluster.kill(0)?;

    let refused = refusal(&mut cluster, new, &["restore", &kit], 1)?;
    assert_has(&refused, "not enough disk space");
    assert_has(&refused, "--no-images");
    ensure!(fs::read_dir(&store)?.count() == 0);

    // Without --force, this succeeds only if the failure has left no cluster behind.
    cluster.start(new, &["restore", "--no-images", &kit])?;
    cluster.ready(new)?;
    let with_images = snapshots(&cluster, new)?;
    back_up_on_schedule(&cluster, new, "last=1", "missing")?;
    let kept = snapshots(&cluster, new)?;
    ensure!(with_images.iter().all(|id| kept.contains(id)), "{with_images:?} {kept:?}");
    Ok(())
}

#[test]
#[ignore = "soak: runs restic many times"]
fn a_restored_cluster_and_its_living_original_notice_each_other_and_delete_nothing() -> Result<()> {
    let Some((mut cluster, kit)) = with_kit()? else {
        return Ok(());
    };
    back_up_on_schedule(&cluster, 0, "last=1", "ok")?;
    let original = snapshots(&cluster, 0)?.pop().context("no snapshot")?;

    // The original is out of reach during the restore.
    cluster.kill(0)?;
    let new = cluster.add(&[]);
    cluster.start(new, &["restore", &kit])?;
    cluster.ready(new)?;
    back_up_on_schedule(&cluster, new, "last=1,daily=1", "ok")?;
    let before = snapshots(&cluster, new)?;
    ensure!(before.len() > 1 && before.contains(&original), "{before:?}");

    cluster.resume(0)?;
    back_up_on_schedule(&cluster, 0, "last=1,weekly=1", "node n2 of the other one")?;
    let second = snapshots(&cluster, 0)?;
    back_up_on_schedule(&cluster, new, "last=1", "node n1 of the other one")?;
    let kept = snapshots(&cluster, new)?;
    ensure!(second.contains(&original) && second.iter().all(|id| kept.contains(id)), "{kept:?}");
    Ok(())
}

/// Runs a command, and waits for the backup of the cluster state that it causes.
fn change_and_await_backup(cluster: &Cluster, line: &str) -> Result<()> {
    let finished = |cluster: &Cluster| -> Result<String> {
        let listed = cluster.ctl_ok(0, &["backup", "ps", "--format", "{{.State}}/{{.ID}}"])?;
        let is_idle = !listed.is_empty() && listed.lines().all(|row| row.starts_with("done/"));
        ensure!(is_idle, "{listed}");
        Ok(listed)
    };
    let before = cluster.wait("the last backup", SLOW, |cluster| finished(cluster).map(Some))?;

    ctl(cluster, line)?.ok()?;
    cluster.wait(&format!("a backup after {line}"), SLOW, |cluster| {
        Ok(finished(cluster)?.lines().any(|row| !before.contains(row)).then_some(()))
    })
}

#[test]
#[ignore = "soak: runs restic many times"]
fn the_worst_day_keeps_changes_of_access_and_names_what_does_not_run() -> Result<()> {
    let Some((mut cluster, kit)) = with_kit()? else {
        return Ok(());
    };
    let new = cluster.add(&[]);
    ctl(&cluster, "node update --label-add web=true n1")?.ok()?;
    let create = "service create -d --no-resolve-image --name";
    ctl(&cluster, &format!("{create} web --constraint node.labels.web==true web"))?.ok()?;
    ctl(&cluster, &format!("{create} worker worker"))?.ok()?;
    for line in [
        "user add ann --role admin --token",
        "compose -p shop env set MAIL_KEY=1",
        "alert webhook add chat http://127.0.0.1:9/",
        "user rm ann",
    ] {
        change_and_await_backup(&cluster, line)?;
    }
    cluster.kill(0)?;

    // The kit comes out of a mail, through a pipe.
    let restore = cluster.command(new, &["restore", "--dry-run", "-"]);
    let mailed = format!("(echo Subject: kit; fold -w 40 {kit}) | sed 's/^/> /' | \"$@\"");
    let mut piped = Command::new("sh");
    piped.args(["-c", &mailed, "sh"]).arg(restore.get_program()).args(restore.get_args());
    let described = piped.output()?;
    ensure!(described.status.success(), "{described:?}");

    cluster.start(new, &["restore", &kit])?;
    cluster.ready(new)?;
    let printed = cluster.node(new).stdout_text();
    let users = advice("check `swarmctl user ls` and do it again").printed_in(&printed)?;
    ensure!(!users.run(&mut cluster, new)?.contains("ann"));
    assert_has(cluster.ctl_ok(new, &["compose", "-p", "shop", "env", "ls"])?, "MAIL_KEY");
    assert_has(cluster.ctl_ok(new, &["alert", "webhook", "ls"])?, "chat");

    let report = cluster.ctl(new, &["cluster", "recover", "--yes"])?;
    ensure!(report.code == 0 && !report.err.contains("service worker"), "{}", report.err);
    assert_has(&report.err, "service web runs 0 of 1 tasks");
    let label = advice("add it with `swarmctl node update --label-add {label} {}`");
    label.printed_in(&report.err)?.run(&mut cluster, new)?;
    assert_has(cluster.ctl(new, &["cluster", "recover", "--yes"])?.err, "every service runs");
    Ok(())
}
