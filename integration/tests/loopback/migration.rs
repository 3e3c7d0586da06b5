//! Clusters that are older than the last release are migrated, or refused before anything changes.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use integration::{Binaries, Cluster, Release, Role};
use types::level::PREVIOUS;

use crate::advice::advice;
use crate::commands::{assert_has, ctl};
use crate::disks::Disk;
use crate::managers::{configs, logged, make_leader, resume_all, wait_status, write};
use crate::support::{SOON, allow_slow_restarts, processes, sleepers};
use crate::upgrades::{LEADER_FIRST, LEADER_LAST, replace, upgrade};

/// Forms a cluster of a release, or returns `None` if the test is skipped.
fn form(release: Release, managers: usize, workers: usize) -> Result<Option<(Cluster, Binaries)>> {
    let Some(old) = release.programs()? else {
        return Ok(None);
    };
    let mut cluster = Cluster::loopback("process")?;
    cluster.install(&old);
    cluster.form(managers, workers)?;
    Ok(Some((cluster, old)))
}

fn wait_until_migrated(cluster: &Cluster, via: usize) -> Result<()> {
    wait_status(cluster, via, &format!("Features:  level {PREVIOUS}, ")).map(drop)
}

fn backups_dir(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.node(node).state_dir.join("state.before-upgrade")
}

/// Returns the content of every file below a directory, except the lock, which has a process ID.
fn contents(dir: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(contents(&path)?);
        } else if path.is_file() && !path.ends_with("lock") {
            files.insert(path.clone(), fs::read(path)?);
        }
    }
    Ok(files)
}

/// Starts this build on a stopped manager, and returns its log once it has refused to run.
fn refused_start(cluster: &mut Cluster, node: usize) -> Result<String> {
    let stored = |cluster: &Cluster| -> Result<_> {
        let dir = &cluster.node(node).state_dir;
        let mut files = contents(&dir.join("raft"))?;
        files.extend(contents(&dir.join("certificates"))?);
        files.insert("VERSION".into(), fs::read(dir.join("VERSION"))?);
        Ok(files)
    };
    let before = stored(cluster)?;

    cluster.install(&Binaries::built()?);
    cluster.start(node, &["run"])?;
    ensure!(cluster.ended(node, SOON)?.code() == Some(1));
    ensure!(stored(cluster)? == before, "the refused start has changed the state directory");
    Ok(cluster.node(node).logged())
}

/// Returns a cluster of the last release that is held at the level before that release's.
fn form_held_below_the_last_level() -> Result<Option<Cluster>> {
    let (Some((mut cluster, _)), Some(last)) =
        (form(Release::V0_6_0, 3, 1)?, Release::LAST.programs()?)
    else {
        return Ok(None);
    };
    ctl(&cluster, "cluster update --feature-level=hold")?.ok()?;
    (0..4).try_for_each(|node| replace(&mut cluster, node, &last))?;
    wait_status(&cluster, 0, "level 6, held")?;
    Ok(Some(cluster))
}

#[test]
fn a_held_cluster_is_upgraded_under_writes_leader_first() -> Result<()> {
    upgrade(form_held_below_the_last_level()?, LEADER_FIRST)
}

#[test]
#[ignore = "soak: the gate tries the other order"]
fn a_held_cluster_is_upgraded_under_writes_leader_last() -> Result<()> {
    upgrade(form_held_below_the_last_level()?, LEADER_LAST)
}

#[test]
fn the_client_refuses_a_held_cluster_and_says_how_to_raise_it() -> Result<()> {
    let (Some((mut cluster, _)), Some(last)) =
        (form(Release::V0_6_0, 1, 0)?, Release::LAST.programs()?)
    else {
        return Ok(());
    };
    ctl(&cluster, "cluster update --feature-level=hold")?.ok()?;
    replace(&mut cluster, 0, &last)?;

    cluster.install(&Binaries::built()?);
    let refusal = ctl(&cluster, "network create front")?.refused(1)?;
    advice("run `swarmctl cluster update --feature-level {PREVIOUS}`; `swarmctl cluster status`")
        .printed_in(&refusal)?
        .run(&mut cluster, 0)?;

    wait_status(&cluster, 0, &format!("Features:  level {PREVIOUS}\n"))?;
    ctl(&cluster, "network create front")?.ok().map(drop)
}

#[test]
fn a_majority_migrates_and_the_absent_manager_returns_once_it_is_upgraded() -> Result<()> {
    let Some((mut cluster, old)) = form(Release::V0_3_0, 3, 0)? else {
        return Ok(());
    };
    allow_slow_restarts(&cluster)?;
    sleepers(&cluster, 0, "web", 3)?;
    let before = processes(&cluster, "web");
    (0..3).try_for_each(|node| cluster.stop(node).map(drop))?;

    let new = Binaries::built()?;
    cluster.install(&new);
    resume_all(&mut cluster, &[0, 1])?;
    wait_until_migrated(&cluster, 0)?;
    write(&cluster, 0, "after-the-migration")?;

    cluster.install(&old);
    cluster.start(2, &["run"])?;
    ensure!(!cluster.ended(2, SOON)?.success());
    logged(&cluster, 2, "upgrade this manager")?;

    cluster.install(&new);
    cluster.resume(2)?;
    make_leader(&cluster, 2)?;
    ensure!(configs(&cluster, 2)?.contains("after-the-migration"));
    (0..3).try_for_each(|via| wait_status(&cluster, via, "as the leader's").map(drop))?;
    ensure!(processes(&cluster, "web") == before);
    Ok(())
}

#[test]
fn one_new_manager_among_older_ones_exits_and_the_old_program_continues() -> Result<()> {
    let Some((mut cluster, old)) = form(Release::V0_6_0, 3, 0)? else {
        return Ok(());
    };
    allow_slow_restarts(&cluster)?;
    sleepers(&cluster, 0, "web", 3)?;
    let before = processes(&cluster, "web");

    cluster.stop(2)?;
    let log = refused_start(&mut cluster, 2)?;
    assert_has(&log, "n1 runs swarmd 0.6.0");
    assert_has(&log, "stop swarmd on all nodes");

    cluster.install(&old);
    cluster.resume(2)?;
    wait_status(&cluster, 2, "Features:  level 6\n")?;

    // That is the step which the message names.
    cluster.upgrade_at_once()?;
    wait_until_migrated(&cluster, 2)?;
    ensure!(processes(&cluster, "web") == before);
    Ok(())
}

#[test]
fn a_worker_of_0_5_0_prevents_a_rolling_upgrade_and_keeps_its_tasks() -> Result<()> {
    let (Some((mut cluster, last)), Some(old)) =
        (form(Release::LAST, 3, 0)?, Release::V0_5_0.programs()?)
    else {
        return Ok(());
    };
    cluster.install(&old);
    let worker = cluster.join(0, Role::Worker, &[])?;
    cluster.install(&last);
    allow_slow_restarts(&cluster)?;
    sleepers(&cluster, 0, "web", 4)?;
    let before = processes(&cluster, "web");
    make_leader(&cluster, 0)?;

    cluster.stop(2)?;
    assert_has(refused_start(&mut cluster, 2)?, "n4 runs swarmd 0.5.0");

    let new = Binaries::built()?;
    replace(&mut cluster, worker, &new)?;
    cluster.resume(2)?;
    ensure!(processes(&cluster, "web") == before);
    Ok(())
}

#[test]
fn a_worker_that_was_left_behind_is_told_to_upgrade_and_keeps_its_tasks() -> Result<()> {
    let Some((mut cluster, _)) = form(Release::V0_5_0, 1, 1)? else {
        return Ok(());
    };
    ctl(&cluster, "node update --availability=pause n1")?.ok()?;
    sleepers(&cluster, 0, "web", 2)?;
    let before = processes(&cluster, "web");

    let new = Binaries::built()?;
    replace(&mut cluster, 0, &new)?;
    logged(&cluster, 1, types::message::NEEDS_UPGRADE)?;
    cluster.wait("the node's status to name the step", SOON, |cluster| {
        let node = ctl(cluster, "node inspect n2")?.ok()?;
        Ok(node.contains(types::message::NEEDS_UPGRADE).then_some(()))
    })?;
    ensure!(processes(&cluster, "web") == before);

    replace(&mut cluster, 1, &new)?;
    cluster.wait_running(0, "web", 2, SOON)?;
    ensure!(processes(&cluster, "web") == before);
    Ok(())
}

#[test]
fn a_full_disk_delays_the_migration_and_the_old_release_restores_its_backup() -> Result<()> {
    let Some((mut cluster, old)) = form(Release::V0_3_0, 1, 0)? else {
        return Ok(());
    };
    let Some(disk) = Disk::mount(&backups_dir(&cluster, 0), 1)? else {
        return Ok(());
    };
    write(&cluster, 0, "before")?;
    cluster.stop(0)?;
    disk.fill()?;

    cluster.install(&Binaries::built()?);
    cluster.start(0, &["run"])?;
    logged(&cluster, 0, "free some space on that disk")?;
    assert_eq!(fs::read_to_string(cluster.node(0).state_dir.join("VERSION"))?, "3\n");

    disk.empty()?;
    cluster.ready(0)?;
    wait_until_migrated(&cluster, 0)?;
    write(&cluster, 0, "after")?;
    cluster.stop(0)?;

    let backup = backups_dir(&cluster, 0).join("level-3.backup");
    assert_eq!(fs::metadata(&backup)?.permissions().mode() & 0o777, 0o600);
    cluster.install(&old);
    let restored = cluster.add(&[]);
    cluster.start(restored, &["restore", &backup.display().to_string()])?;
    cluster.ready(restored)?;
    assert_eq!(Vec::from_iter(configs(&cluster, restored)?), ["before"]);
    Ok(())
}

#[test]
fn a_demoted_manager_keeps_no_backup_of_the_old_state() -> Result<()> {
    let Some((mut cluster, _)) = form(Release::V0_6_0, 1, 0)? else {
        return Ok(());
    };
    cluster.upgrade_at_once()?;
    let backups = backups_dir(&cluster, 0);
    ensure!(backups.join("level-6.backup").is_file());

    let other = cluster.join(0, Role::Manager, &[])?;
    cluster.wait_voters(other, 2)?;
    make_leader(&cluster, other)?;
    cluster.ctl_ok(other, &["node", "demote", "n1"])?;
    cluster.wait("the backup to be deleted", SOON, |_| Ok((!backups.exists()).then_some(())))?;

    cluster.kill(0)?;
    let remove = advice("gone for good with `swarmctl node rm`").with(&["n1"]).lines()?;
    let arguments: Vec<_> = remove[0][1..].iter().map(String::as_str).collect();
    cluster.wait("the node to be removed", SOON, |cluster| {
        cluster.ctl(other, &arguments)?.ok().map(|_| Some(()))
    })
}

#[test]
#[ignore = "soak: upgrades a cluster of 0.2.0"]
fn a_cluster_of_0_2_0_takes_its_claims_from_running_tasks_and_pins_them() -> Result<()> {
    let Some(old) = Release::V0_2_0.programs()? else {
        return Ok(());
    };
    let mut cluster = Cluster::loopback("sim")?;
    cluster.install(&old);
    cluster.form_with(1, 1, &["--availability=pause"])?;
    let create = "service create -d --no-resolve-image --name=db --mount=src=data,dst=/d a";
    ctl(&cluster, create)?.ok()?;
    cluster.wait_running(0, "db", 1, SOON)?;
    let shows = |cluster: &Cluster, line: &str, part: &str| {
        cluster.wait(part, SOON, |cluster| {
            let output = ctl(cluster, line)?.ok()?;
            ensure!(output.contains(part), "{output}");
            Ok(Some(()))
        })
    };
    let volumes = "volume ls --format={{.Name}},{{.Node}},{{.Status}}";

    cluster.upgrade_at_once()?;
    shows(&cluster, volumes, "data,n2,pinned")?;
    cluster.wait_running(0, "db", 1, SOON)?;

    ctl(&cluster, "node update --availability=active n1")?.ok()?;
    cluster.kill(1)?;
    shows(&cluster, "service ps --no-trunc db", "waiting for node n2")?;
    shows(&cluster, volumes, "data,n2,pinned")
}
