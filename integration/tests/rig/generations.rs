//! Superseded copies of volumes, and backups of empty and foreign copies.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Role, program_or_skip};

use crate::backups::{SLOW, assert_has, ctl, exec, file, wait_listed};
use crate::node_loss::advice;
use crate::support::{IMAGE, cluster, empty_cluster, service};

const MOUNT: &str = "--mount=source=data,target=/data";

/// Appends a row at every start, so a copy shows whether a task has started on it.
const COUNTS_STARTS: [&str; 3] = ["sh", "-c", "echo row >> /data/rows; exec sleep 900"];

const COPIES: &str = "volume ls --format {{.Name}}@{{.Node}}={{.Status}}";

/// Starts the service `db` on the worker `n2`, without a constraint.
fn database(cluster: &Cluster, mount: &str, command: &[&str]) -> Result<()> {
    ctl(cluster, 0, "volume pin --allow-empty data n2")?.ok()?;
    let flags = [mount, "--update-monitor=100ms", "--restart-delay=100ms"];
    service(cluster, 0, "db", &flags, command)
}

/// Runs a shell command with the copy of `data` on a host.
fn on_copy(cluster: &Cluster, host: usize, script: &str) -> Result<String> {
    let run = ["run", "--rm", "--network=none", "-v", "data:/data", IMAGE];
    let line = [&run[..], &["sh", "-c", script]].concat();
    Ok(cluster.rig()?.docker(host, &line)?.ok()?.trim().to_owned())
}

/// Waits until `db` runs on a host, and has started this often on the data there.
fn wait_starts(cluster: &Cluster, host: usize, starts: usize) -> Result<()> {
    cluster.wait(&format!("{starts} starts on host {host}"), SLOW, |cluster| {
        let rows = exec(cluster, host, "db", &["cat", "/data/rows"])?;
        ensure!(rows.lines().count() == starts, "{rows}");
        Ok(Some(()))
    })
}

/// Waits until a command's warnings contain `part`, and returns them.
fn wait_warning(cluster: &Cluster, line: &str, part: &str) -> Result<String> {
    cluster.wait(&format!("{line} to warn of {part}"), SLOW, |cluster| {
        let warnings = cluster.ctl(0, &line.split(' ').collect::<Vec<_>>())?.err;
        ensure!(warnings.contains(part), "{warnings}");
        Ok(Some(warnings))
    })
}

/// Runs the first command that a hint suggests.
fn follow(cluster: &Cluster, via: usize, hint: &str) -> Result<()> {
    let command = hint.split_once("`swarmctl ").context("no command")?.1;
    let command = command.split_once('`').context("no end")?.0;
    ctl(cluster, via, command)?.ok().map(drop)
}

fn add_target(cluster: &Cluster, via: usize, flags: &str) -> Result<integration::Output> {
    let store = cluster.dir().join("store");
    std::fs::create_dir_all(&store)?;
    let add = format!("backup target add disk {} {flags}", store.display());
    ctl(cluster, via, &add)
}

/// Rebuilds the manager from a backup.
fn restore_manager(cluster: &mut Cluster, backup: &str) -> Result<()> {
    cluster.kill(0)?;
    std::fs::remove_dir_all(&cluster.node(0).state_dir)?;
    cluster.start(0, &["restore", backup])?;
    cluster.ready(0).map(drop)
}

#[test]
#[ignore = "soak: moves a volume, and restores the cluster state"]
fn a_restored_cluster_state_waits_for_the_node_of_the_newer_copy() -> Result<()> {
    let Some(mut cluster) = cluster(1, 2)? else {
        return Ok(());
    };
    database(&cluster, MOUNT, &COUNTS_STARTS)?;
    let backup = cluster.dir().join("backup").display().to_string();
    cluster.ctl_ok(0, &["cluster", "backup", &backup])?;
    ctl(&cluster, 0, "volume move data n3")?.ok()?;
    wait_starts(&cluster, 3, 2)?;

    cluster.cut_power(2)?;
    restore_manager(&mut cluster, &backup)?;
    // The task waits for n3, whether or not n2 has heard of the move.
    wait_listed(&cluster, 0, "service ps --no-trunc db", "node n3")?;
    cluster.power_on(2)?;
    wait_starts(&cluster, 3, 3)?;
    assert_eq!(on_copy(&cluster, 2, "cat /data/rows")?, "row");
    wait_listed(&cluster, 0, COPIES, "data@n2=superseded\ndata@n3=pinned")
}

#[test]
#[ignore = "soak: cuts the power of two nodes, and restores the cluster state"]
fn a_copy_that_was_superseded_while_its_node_was_off_is_not_started_on() -> Result<()> {
    let Some(mut cluster) = cluster(1, 2)? else {
        return Ok(());
    };
    database(&cluster, MOUNT, &COUNTS_STARTS)?;
    let backup = cluster.dir().join("backup").display().to_string();
    cluster.ctl_ok(0, &["cluster", "backup", &backup])?;
    cluster.cut_power(1)?;
    wait_listed(&cluster, 0, "volume ls", "node unavailable")?;
    ctl(&cluster, 0, "volume pin --allow-empty data n3")?.ok()?;
    wait_starts(&cluster, 3, 1)?;

    cluster.cut_power(2)?;
    restore_manager(&mut cluster, &backup)?;
    cluster.power_on(1)?;
    let waits = "node n3 has not reported its volumes";
    wait_listed(&cluster, 0, "service ps --no-trunc db", waits)?;
    assert_has(ctl(&cluster, 0, "volume move data")?.refused(1)?, waits);
    cluster.power_on(2)?;
    wait_starts(&cluster, 3, 2)?;
    assert_eq!(on_copy(&cluster, 2, "cat /data/rows")?, "row");
    Ok(())
}

#[test]
#[ignore = "soak: restores one backup of the cluster state twice"]
fn a_second_restore_does_not_give_up_the_copy_that_was_used_after_the_first() -> Result<()> {
    let Some(mut cluster) = cluster(1, 2)? else {
        return Ok(());
    };
    database(&cluster, MOUNT, &COUNTS_STARTS)?;
    let backup = cluster.dir().join("backup").display().to_string();
    cluster.ctl_ok(0, &["cluster", "backup", &backup])?;

    // The container on n2 keeps running without its daemon, which does not hear of the pin.
    cluster.kill(1)?;
    wait_listed(&cluster, 0, "volume ls", "node unavailable")?;
    ctl(&cluster, 0, "volume pin --allow-empty data n3")?.ok()?;
    wait_starts(&cluster, 3, 1)?;

    cluster.cut_power(2)?;
    restore_manager(&mut cluster, &backup)?;
    cluster.resume(1)?;
    ctl(&cluster, 0, "service update --detach --force db")?.ok()?;
    wait_starts(&cluster, 2, 2)?;

    // n3 reports first, so the claim has gone there when n2 returns.
    cluster.cut_power(1)?;
    restore_manager(&mut cluster, &backup)?;
    cluster.power_on(2)?;
    cluster.power_on(1)?;
    wait_warning(&cluster, "volume ls", "tasks may have written to both copies")?;

    ctl(&cluster, 0, "volume pin data n2")?.ok()?;
    wait_starts(&cluster, 2, 3)?;
    assert_eq!(on_copy(&cluster, 3, "cat /data/rows")?, "row");
    Ok(())
}

#[test]
#[ignore = "soak: moves a volume, and forces a new cluster"]
fn a_forced_cluster_follows_a_lost_move_and_old_copies_can_be_pinned_and_removed() -> Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    database(&cluster, MOUNT, &COUNTS_STARTS)?;
    let (state, old) = (cluster.node(0).state_dir.clone(), cluster.dir().join("old"));
    cluster.stop(0)?;
    ensure!(Command::new("cp").arg("-a").args([&state, &old]).status()?.success());
    cluster.resume(0)?;
    wait_listed(&cluster, 0, "node ls --format {{.Status}}", "Ready\nReady")?;
    ctl(&cluster, 0, "volume move data n1")?.ok()?;
    wait_starts(&cluster, 1, 2)?;

    cluster.stop(0)?;
    std::fs::remove_dir_all(&state)?;
    std::fs::remove_dir_all(old.join("worker"))?;
    std::fs::rename(&old, &state)?;
    cluster.start(0, &["run", "--force-new-cluster"])?;
    cluster.ready(0)?;
    wait_starts(&cluster, 1, 3)?;
    assert_eq!(on_copy(&cluster, 2, "cat /data/rows")?, "row");
    wait_listed(&cluster, 0, COPIES, "data@n1=pinned\ndata@n2=superseded")?;

    let pinned = ctl(&cluster, 0, "volume pin data n2")?;
    assert_has(&pinned.err, "warning: the copy on node n2 was superseded");
    wait_starts(&cluster, 2, 2)?;
    // The container of the ended task still refers to the volume.
    cluster.wait("the task on n1 to end", SLOW, |cluster| {
        let ended = ["ps", "-q", "--filter=volume=data", "--filter=status=exited"];
        Ok((!cluster.rig()?.docker(1, &ended)?.ok()?.is_empty()).then_some(()))
    })?;
    cluster.wait("the old copy to be removed", SLOW, |cluster| {
        ctl(cluster, 0, "volume rm --now --node n1 data")?.ok().map(Some)
    })?;
    assert_eq!(cluster.rig()?.docker(1, &["volume", "ls", "-q"])?.ok()?, "");
    wait_starts(&cluster, 2, 2)
}

#[test]
#[ignore = "soak: a node leaves and joins again"]
fn the_data_of_a_node_that_joined_again_is_current_and_the_hint_pins_it() -> Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    database(&cluster, MOUNT, &COUNTS_STARTS)?;
    cluster.stop(1)?;
    cluster.swarmd(1, &["leave"])?.ok()?;
    let (token, seed) = (cluster.token(0, Role::Worker)?, cluster.node(0).endpoint());
    cluster.start(1, &["join", "--token", &token, &seed])?;
    cluster.ready(1)?;

    let warnings = wait_warning(&cluster, "volume ls", "has joined again")?;
    assert_has(ctl(&cluster, 0, COPIES)?.ok()?, "data@n2=current");
    let refused = ctl(&cluster, 0, "volume rm --force data")?.refused(1)?;
    assert_has(&refused, "has the current data");
    ensure!(!refused.contains("--all-nodes"), "{refused}");
    let pin = advice("by running `swarmctl volume pin {volume} {new}`", &warnings)?;
    ctl(&cluster, 0, &pin)?.ok()?;
    wait_starts(&cluster, 2, 2)
}

#[test]
#[ignore = "soak: restores a volume, and its former machine joins again"]
fn writes_that_a_restore_left_behind_are_reported_when_their_machine_joins_again() -> Result<()> {
    let (Some(_), Some(mut cluster)) = (program_or_skip("restic")?, cluster(1, 1)?) else {
        return Ok(());
    };
    add_target(&cluster, 0, "--cluster-state=false")?.ok()?;
    let mount = format!("{MOUNT},volume-label=swarm.volume.backup.to=disk");
    database(&cluster, &mount, &COUNTS_STARTS)?;
    cluster
        .wait("a backup", SLOW, |cluster| ctl(cluster, 0, "volume backup data")?.ok().map(Some))?;

    cluster.kill(1)?;
    wait_listed(&cluster, 0, "volume ls", "node unavailable")?;
    on_copy(&cluster, 2, "echo late >> /data/rows")?;
    ctl(&cluster, 0, "volume restore data --node n1 --abandon n2")?.ok()?;
    wait_starts(&cluster, 1, 2)?;
    ctl(&cluster, 0, "node rm n2")?.ok()?;

    cluster.swarmd(1, &["leave"])?.ok()?;
    let (token, seed) = (cluster.token(0, Role::Worker)?, cluster.node(0).endpoint());
    cluster.start(1, &["join", "--token", &token, &seed])?;
    cluster.ready(1)?;
    let warning = wait_warning(&cluster, "volume ls", "on node n2 was written to until")?;

    follow(&cluster, 0, &warning)?;
    assert_eq!(ctl(&cluster, 0, "volume ls")?.err, "");
    assert_eq!(on_copy(&cluster, 2, "cat /data/rows")?, "row\nlate");
    wait_starts(&cluster, 1, 2)
}

#[test]
#[ignore = "soak: waits for several scheduled backups"]
fn backups_of_an_empty_copy_neither_displace_the_data_nor_replace_it() -> Result<()> {
    let (Some(_), Some(cluster)) = (program_or_skip("restic")?, cluster(1, 1)?) else {
        return Ok(());
    };
    add_target(&cluster, 0, "--cluster-state=false --keep-at-least=0")?.ok()?;
    let labels = ["to=disk", "cron=* * * * *", "keep=last=1"];
    let labels = labels.map(|label| format!(",volume-label=swarm.volume.backup.{label}"));
    let mount = format!("{MOUNT}{}", labels.concat());
    database(&cluster, &mount, &["sleep", "900"])?;
    on_copy(&cluster, 2, "echo precious > /data/f")?;
    let snapshots = "backup ls data --format {{.Size}}/{{.Origin}}";
    wait_listed(&cluster, 0, snapshots, "9B/current")?;

    on_copy(&cluster, 2, "rm /data/f")?;
    wait_warning(&cluster, "backup status", "the volume is empty, but backup")?;

    ctl(&cluster, 0, "volume pin --allow-empty data n1")?.ok()?;
    wait_listed(&cluster, 0, snapshots, "0B/current")?;
    cluster.wait("the retention of the empty copy", SLOW, |cluster| {
        Ok(ctl(cluster, 0, "backup status")?.err.is_empty().then_some(()))
    })?;
    assert_has(ctl(&cluster, 0, snapshots)?.ok()?, "9B/earlier copy");
    cluster.wait("a restore between two backups", SLOW, |cluster| {
        ctl(cluster, 0, "volume restore data")?.ok().map(Some)
    })?;
    assert_eq!(exec(&cluster, 1, "db", &["cat", "/data/f"])?, "precious");
    Ok(())
}

#[test]
#[ignore = "soak: runs restic in two clusters"]
fn a_restore_does_not_take_the_data_of_another_cluster() -> Result<()> {
    let (Some(_), Some(mut cluster)) = (program_or_skip("restic")?, empty_cluster(2)?) else {
        return Ok(());
    };
    let mut flags = "--cluster-state=false".to_owned();
    let mut warnings = Vec::new();
    for via in 0..2 {
        cluster.add(&[]);
        cluster.start(via, &["init"])?;
        cluster.ready(via)?;
        let added = add_target(&cluster, via, &flags)?;
        warnings.push(added.err.clone());
        let password = file(&cluster, "password", &added.ok()?)?;
        flags = format!("{flags} --password-file {password}");
        on_copy(&cluster, via + 1, &format!("echo cluster {via} > /data/f"))?;
        wait_listed(&cluster, via, "volume ls", "unclaimed")?;
        ctl(&cluster, via, &format!("volume pin data n{}", via + 1))?.ok()?;
        ctl(&cluster, via, "volume backup data")?.ok()?;
    }
    ensure!(!warnings[0].contains("warning"), "{warnings:?}");
    assert_has(&warnings[1], "already holds backups");
    let origins = ctl(&cluster, 0, "backup ls data --format {{.Origin}}")?.ok()?;
    assert_eq!(origins, "other\ncurrent\n");

    on_copy(&cluster, 1, "rm /data/f")?;
    ctl(&cluster, 0, "volume restore data")?.ok()?;
    assert_eq!(on_copy(&cluster, 1, "cat /data/f")?, "cluster 0");
    // The second cluster looks like one that was created to replace the first.
    let refused = ctl(&cluster, 1, "volume restore data")?.refused(1)?;
    assert_has(refused, "select one with --snapshot");
    follow(&cluster, 1, &warnings[1])?;
    wait_listed(&cluster, 1, "backup target ls", "read-only")
}
