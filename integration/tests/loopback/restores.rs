//! Restores on a former node, and how the other nodes react to a recovery.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use integration::{Binaries, Cluster, Role};

use crate::advice::advice;
use crate::managers::{configs, resume_all, wait_status, write};
use crate::support::{SOON, processes, sleepers};

/// Takes a backup through the first node.
pub(crate) fn backup(cluster: &Cluster) -> Result<String> {
    let file = cluster.dir().join("backup").display().to_string();
    cluster.ctl_ok(0, &["cluster", "backup", &file])?;
    Ok(file)
}

fn restore(cluster: &mut Cluster, node: usize, args: &[&str]) -> Result<()> {
    cluster.start(node, &[&["restore"], args].concat())?;
    cluster.ready(node).map(drop)
}

/// Runs a start command that must fail, and returns its log. The command runs in the background,
/// because it would never exit if it succeeded.
pub(crate) fn refusal(
    cluster: &mut Cluster,
    node: usize,
    verb: &[&str],
    code: i32,
) -> Result<String> {
    let before = cluster.node(node).logged().len();
    cluster.start(node, verb)?;
    let ended = cluster.ended(node, 2 * SOON)?;
    let output = cluster.node(node).logged().split_off(before);
    ensure!(ended.code() == Some(code), "{ended}: {output}");
    Ok(output)
}

fn wait_state(cluster: &Cluster, via: usize, node: usize, state: &str) -> Result<()> {
    cluster.wait(&format!("the node to be {state}"), 2 * SOON, |cluster| {
        Ok((cluster.row(via, node)?.status == state).then_some(()))
    })
}

#[test]
fn a_manager_that_lost_its_log_is_restored_in_place_and_keeps_its_tasks() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    sleepers(&cluster, 0, "db", 1)?;
    let (file, before) = (backup(&cluster)?, processes(&cluster, "db"));
    let (id, dir) = (cluster.row(0, 0)?.id, cluster.node(0).state_dir.clone());
    let losses: [fn(&Path) -> std::io::Result<()>; 4] = [
        |dir| fs::remove_file(dir.join("keys")),
        |dir| fs::remove_dir_all(dir.join("raft/log")),
        |dir| fs::remove_dir_all(dir.join("raft")),
        |dir| {
            fs::remove_file(dir.join("cluster"))?;
            fs::remove_dir_all(dir.join("certificates"))?;
            fs::remove_dir_all(dir.join("raft/log"))
        },
    ];
    for lose in losses {
        cluster.stop(0)?;
        lose(&dir)?;
        let stderr = refusal(&mut cluster, 0, &["run"], 5)?;
        let remedy = advice("from a backup with `swarmd restore FILE`").printed_in(&stderr)?;
        remedy.with(&[&file]).run(&mut cluster, 0)?;
        sleepers(&cluster, 0, "later", 1)?;
        let rows: Vec<_> = cluster.list_nodes(0)?.into_iter().map(|n| n.id).collect();
        assert_eq!(rows, std::slice::from_ref(&id));
        assert_eq!(processes(&cluster, "db"), before);
        cluster.wait("what the last restore undid to end", SOON, |cluster| {
            Ok((processes(cluster, "later").len() == 1).then_some(()))
        })?;
    }
    cluster.stop(0)?;
    cluster.resume(0)?;
    assert_eq!(processes(&cluster, "db"), before);
    Ok(())
}

#[test]
fn intact_state_is_replaced_only_by_force_and_is_kept_until_the_node_leaves() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let file = backup(&cluster)?;
    write(&cluster, 0, "newer")?;
    cluster.stop(0)?;
    let stderr = cluster.swarmd(0, &["restore", "--detach", &file])?.refused(1)?;
    let resume = advice("hint: `swarmd run` continues with that state");
    resume.printed_in(&stderr)?.run(&mut cluster, 0)?;
    ensure!(configs(&cluster, 0)?.contains("newer"));

    cluster.stop(0)?;
    restore(&mut cluster, 0, &["--force", &file])?;
    ensure!(configs(&cluster, 0)?.is_empty());
    let kept = cluster.node(0).state_dir.join("state.replaced-1");
    ensure!(cluster.node(0).stdout_text().contains("state.replaced-1"));
    let mut recover = Command::new(Binaries::built()?.swarmd());
    let shown = recover.args(["recover", "--state-dir"]).arg(&kept).output()?;
    ensure!(String::from_utf8(shown.stdout)?.contains("1 configs"));
    cluster.stop(0)?;
    cluster.swarmd(0, &["leave", "--force"])?.ok()?;
    ensure!(!kept.exists(), "the cluster's keys stay on the machine");
    Ok(())
}

#[test]
fn a_restore_on_a_worker_promotes_it_and_lists_the_changes_to_repeat() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form_with(1, 2, &["--availability=drain"])?;
    cluster.ctl_ok(0, &["node", "update", "--label-add=disk=ssd", "n2"])?;
    cluster.ctl_ok(0, &["node", "update", "--availability=pause", "n3"])?;
    sleepers(&cluster, 0, "db", 1)?;
    let (file, before) = (backup(&cluster)?, processes(&cluster, "db"));
    let tokens = |cluster: &Cluster, via| {
        Ok::<_, anyhow::Error>([
            cluster.token(via, Role::Manager)?,
            cluster.token(via, Role::Worker)?,
        ])
    };
    let (leaked, id) = (tokens(&cluster, 0)?, cluster.row(0, 1)?.id);
    cluster.kill(2)?;
    cluster.ctl_ok(0, &["node", "rm", "--force", "n3"])?;
    cluster.kill(1)?;
    let stderr = refusal(&mut cluster, 1, &["restore", &file], 1)?;
    ensure!(stderr.contains("leads this cluster"), "{stderr}");
    ensure!(!cluster.node(1).state_dir.join("state.replaced-1").exists());

    cluster.kill(0)?;
    restore(&mut cluster, 1, &[&file])?;
    let (row, stderr) = (cluster.row(1, 1)?, cluster.node(1).stdout_text());
    ensure!(row.id == id && row.manager_status == "Leader", "{row:?}");
    ensure!(cluster.ctl_ok(1, &["node", "inspect", "n2"])?.contains("ssd"));
    let remove = advice("Remove each with `swarmctl node rm --force NODE`").printed_in(&stderr)?;
    remove.with(&["n3"]).run(&mut cluster, 1)?;
    ensure!(tokens(&cluster, 1)?.iter().all(|new| !leaked.contains(new)));
    let addr = cluster.node(1).endpoint();
    refusal(&mut cluster, 2, &["run", "--manager", &addr], 4)?;
    assert_eq!(processes(&cluster, "db"), before);
    Ok(())
}

#[test]
fn a_restore_that_was_killed_can_be_repeated() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    write(&cluster, 0, "kept")?;
    let (file, id) = (backup(&cluster)?, cluster.row(0, 0)?.id);
    let dir = cluster.node(0).state_dir.clone();
    let marker = dir.join("restore-in-progress");
    let mut interrupted = 0;
    // Kill the restore when the marker, the new log or the new certificate appears.
    for step in ["restore-in-progress", "raft/member", "certificates/swarm-root-ca.crt"].repeat(4) {
        cluster.kill(0)?;
        let aside = cluster.dir().join("aside");
        fs::rename(dir.join("raft"), &aside)?;
        fs::remove_dir_all(aside)?;
        fs::remove_file(dir.join("certificates/swarm-root-ca.crt"))?;
        cluster.start(0, &["restore", &file])?;
        let deadline = std::time::Instant::now() + SOON;
        while !dir.join(step).exists() && cluster.node(0).stdout_text().is_empty() {
            ensure!(std::time::Instant::now() < deadline, "no {step}");
            std::thread::yield_now();
        }
        cluster.kill(0)?;
        if marker.exists() {
            interrupted += 1;
            let stderr = refusal(&mut cluster, 0, &["run"], 5)?;
            let again = advice("hint: run `swarmd restore FILE` again").printed_in(&stderr)?;
            again.with(&[&file]).run(&mut cluster, 0)?;
        } else {
            cluster.resume(0)?;
        }
        ensure!(configs(&cluster, 0)?.contains("kept"));
        let rows: Vec<_> = cluster.list_nodes(0)?.into_iter().map(|n| n.id).collect();
        assert_eq!(rows, std::slice::from_ref(&id));
        if interrupted == 3 {
            break;
        }
    }
    ensure!(interrupted > 0, "every kill came too late");
    Ok(())
}

#[test]
fn a_restored_manager_reports_former_managers_that_come_back_and_takes_them_in() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(2, 0)?;
    let (file, new) = (backup(&cluster)?, cluster.add(&[]));
    (0..2).try_for_each(|node| cluster.kill(node))?;
    restore(&mut cluster, new, &[&file])?;
    write(&cluster, new, "restored")?;
    resume_all(&mut cluster, &[0, 1])?;
    rejoin_former(&mut cluster, &[0, 1], new)?;
    ensure!(configs(&cluster, 0)?.contains("restored"));
    Ok(())
}

#[test]
fn a_forced_manager_reports_the_majority_that_it_left() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(3, 0)?;
    cluster.stop(2)?;
    write(&cluster, 0, "missed")?;
    write(&cluster, 0, "later")?;
    (0..2).try_for_each(|node| cluster.kill(node))?;
    cluster.start(2, &["run", "--force-new-cluster"])?;
    cluster.ready(2)?;
    resume_all(&mut cluster, &[0, 1])?;
    rejoin_former(&mut cluster, &[0, 1], 2)
}

/// Rejoins the `former` managers by following the recovered manager's hint.
fn rejoin_former(cluster: &mut Cluster, former: &[usize], recovered: usize) -> Result<()> {
    let output = wait_status(cluster, recovered, "with an earlier state of the cluster")?;
    former.iter().try_for_each(|node| cluster.kill(*node))?;
    for &node in former {
        let dir = &cluster.node(node).state_dir;
        fs::rename(dir.join("raft"), dir.with_extension("raft"))?;
        let join = advice("and `swarmd run --manager ADDR`").printed_in(&output)?;
        let addr = cluster.node(recovered).endpoint();
        join.with(&[&addr]).run(cluster, node)?;
    }
    cluster.wait_voters(recovered, former.len() + 1)?;
    cluster.wait("the report to end", SOON, |cluster| {
        let status = cluster.ctl_ok(recovered, &["cluster", "status"])?;
        Ok((!status.contains("second-cluster")).then_some(()))
    })
}

#[test]
fn a_node_whose_tasks_run_without_its_daemon_is_removed_only_by_force() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form_with(1, 1, &["--availability=drain"])?;
    sleepers(&cluster, 0, "db", 1)?;
    cluster.stop(1)?;
    wait_state(&cluster, 0, 1, "Disconnected")?;
    let stderr = cluster.ctl(0, &["node", "rm", "n2"])?.refused(1)?;
    ensure!(stderr.contains("its tasks are still running"), "{stderr}");
    cluster.swarmd(1, &["leave"])?.ok()?;
    wait_state(&cluster, 0, 1, "Down")?;
    cluster.ctl_ok(0, &["node", "rm", "n2"]).map(drop)
}

#[test]
#[ignore = "soak: waits twice until lost managers are down"]
fn a_worker_that_is_slow_to_find_the_recovered_manager_keeps_its_tasks() -> Result<()> {
    for is_forced in [true, false] {
        let mut cluster = Cluster::loopback("process")?;
        cluster.form_with(3, 1, &["--availability=drain"])?;
        sleepers(&cluster, 0, "db", 1)?;
        let (file, before) = (backup(&cluster)?, processes(&cluster, "db"));
        cluster.freeze(3, true)?;
        (0..3).try_for_each(|node| cluster.kill(node))?;
        if is_forced {
            cluster.start(0, &["run", "--force-new-cluster"])?
        } else {
            cluster.start(0, &["restore", "--force", &file])?
        }
        cluster.ready(0)?;
        wait_state(&cluster, 0, 1, "Down")?;
        wait_state(&cluster, 0, 2, "Down")?;
        assert_eq!(cluster.row(0, 3)?.status, "Unknown");
        cluster.freeze(3, false)?;
        wait_state(&cluster, 0, 3, "Ready")?;
        assert_eq!(cluster.list_tasks(0, "db")?.len(), 1);
        assert_eq!(processes(&cluster, "db"), before);
    }
    Ok(())
}

#[test]
fn a_manager_that_joined_after_the_backup_is_admitted_as_a_worker() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let file = backup(&cluster)?;
    let later = cluster.join(0, Role::Manager, &[])?;
    (0..2).try_for_each(|node| cluster.kill(node))?;
    restore(&mut cluster, 0, &["--force", &file])?;
    cluster.start(later, &["run"])?;
    cluster.wait("it to be admitted", 2 * SOON, |cluster| {
        let admitted = cluster.ctl_ok(0, &["node", "admit", "--all"])?;
        Ok((!admitted.trim().is_empty()).then_some(()))
    })?;
    wait_state(&cluster, 0, later, "Ready")?;
    cluster.wait("its log to be deleted", SOON, |cluster| {
        Ok((!cluster.node(later).state_dir.join("raft/log").exists()).then_some(()))
    })
}
