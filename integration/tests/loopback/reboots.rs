//! `node reboot` and the reboot window, on simulated machines.

use std::fs;

use anyhow::{Result, ensure};
use integration::{Cluster, wait_for};
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

use crate::advice::advice;
use crate::support::{SOON, allow_slow_restarts, sleepers};

/// Returns a manager, and a worker `n2` that requires a reboot.
fn cluster_with_due_worker() -> Result<Cluster> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 1)?;
    allow_slow_restarts(&cluster)?;
    cluster.allow_reboots(0, 1)?;

    ensure!(!cluster.ctl_ok(0, &["node", "ls"])?.contains("REBOOT"));
    fs::write(cluster.simulated_root(1).join("run/reboot-required"), "")?;
    wait_for_text(&cluster, &["node", "ls"], "reboot required")?;
    Ok(cluster)
}

fn wait_for_text(cluster: &Cluster, args: &[&str], text: &str) -> Result<()> {
    cluster
        .wait(text, 2 * SOON, |cluster| Ok(cluster.ctl(0, args)?.out.contains(text).then_some(())))
}

fn wait_for_status(cluster: &Cluster, text: &str) -> Result<()> {
    wait_for_text(cluster, &["node", "reboot", "--status"], text)
}

#[test]
fn a_window_reboots_the_node_that_requires_it() -> Result<()> {
    let mut cluster = cluster_with_due_worker()?;
    let set = |window| ["cluster", "update", "--reboot-window", window];
    assert!(cluster.ctl(0, &set("son 03:00-05:00"))?.err.contains("\"son\" is not a day"));
    assert!(cluster.ctl(0, &set("00:00-24:00"))?.refused(1)?.contains("--allow-downtime"));
    assert!(cluster.reboot(0, &["n1"])?.refused(1)?.contains("without --allow reboot"));
    let plan = cluster.ctl(0, &["node", "reboot", "--plan", "n1"])?.out;
    assert!(plan.contains("if it reboots: the control plane pauses"), "{plan}");
    wait_for_status(&cluster, "Reboot window: off\nNo reboots")?;

    cluster.ctl_ok(0, &["cluster", "update", "--reboot-window=00:00-24:00", "--allow-downtime"])?;
    assert_eq!(wait_for("the order", 2 * SOON, || cluster.carry_out_reboot())?, 1);
    wait_for_status(&cluster, "n2: rebooted")?;
    assert_eq!(cluster.carry_out_reboot()?, None);

    let again = advice("`swarmctl node reboot --all --if-needed` reboots such nodes");
    assert!(again.run(&mut cluster, 0)?.contains("No node requires a reboot"));
    Ok(())
}

#[test]
fn a_reboot_that_fails_stops_the_queue_until_it_is_canceled() -> Result<()> {
    let mut cluster = cluster_with_due_worker()?;
    fs::write(
        cluster.simulated_root(1).join("bin/systemctl"),
        "#!/bin/sh\necho inhibited >&2; exit 1",
    )?;
    let failure = cluster.reboot(0, &["n2"])?.refused(1)?;
    assert!(failure.contains("systemctl reboot failed: inhibited"), "{failure}");

    let refusal = cluster.reboot(0, &["n2"])?.refused(1)?;
    for status in [
        advice("`swarmctl node reboot --status` shows the queue, and").printed_in(&refusal)?,
        advice("`swarmctl node reboot --status` shows what it waits for"),
        advice("continues by itself; `swarmctl node reboot --status`"),
    ] {
        assert!(status.run(&mut cluster, 0)?.contains("n2: stalled"));
    }

    for cancel in [
        advice("and run `swarmctl node reboot --cancel`").printed_in(&failure)?,
        advice("`swarmctl node reboot --cancel` empties it").printed_in(&refusal)?,
    ] {
        cancel.run(&mut cluster, 0)?;
    }
    wait_for_status(&cluster, "n2: skipped (canceled)")
}

#[test]
#[ignore = "soak: waits for several reports of a node"]
fn a_reboot_waits_for_the_package_manager() -> Result<()> {
    let mut cluster = cluster_with_due_worker()?;
    let dpkg = cluster.simulated_root(1).join("var/lib/dpkg");
    fs::create_dir_all(&dpkg)?;
    let file = fs::File::create(dpkg.join("lock-frontend"))?;
    let lock = libc::flock {
        l_type: libc::F_WRLCK.try_into()?,
        l_whence: 0,
        l_start: 0,
        l_len: 0,
        l_pid: 0,
    };
    fcntl(&file, FcntlArg::F_SETLK(&lock))?;

    cluster.ctl_ok(0, &["node", "reboot", "--detach", "n2"])?;
    wait_for_status(&cluster, "its package manager is running")?;
    assert_eq!(cluster.carry_out_reboot()?, None);

    drop(file);
    wait_for("the order", 2 * SOON, || cluster.carry_out_reboot())?;
    wait_for_status(&cluster, "n2: rebooted")
}

#[test]
#[ignore = "soak: waits until a manager is down"]
fn a_plan_names_a_drained_manager_that_is_down() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(3, 0)?;
    cluster.allow_reboots(0, 1)?;
    cluster.allow_reboots(0, 2)?;
    cluster.ctl_ok(0, &["node", "update", "--availability=drain", "n3"])?;
    cluster.kill(2)?;
    wait_for_text(&cluster, &["node", "ls"], "Down")?;

    let warnings = cluster.ctl(0, &["node", "reboot", "--plan", "n2", "n3"])?.err;
    assert!(warnings.contains("must wait") && warnings.contains("n3"), "{warnings}");
    Ok(())
}

#[test]
#[ignore = "soak: reboots three managers"]
fn the_queue_and_its_command_outlast_the_reboot_of_every_manager() -> Result<()> {
    for managers in [3, 1] {
        let mut cluster = Cluster::loopback("process")?;
        cluster.form(managers, 3 - managers)?;
        allow_slow_restarts(&cluster)?;
        sleepers(&cluster, 0, "web", 3)?;

        let output = cluster.reboot_all(0)?;
        eprintln!("{output}");
        assert_eq!(output.contains("the control plane pauses"), managers == 1);
        for node in 0..3 {
            assert_eq!(cluster.reboots_of(node)?, 1);
        }

        cluster.wait("the tasks to be spread again", 3 * SOON, |cluster| {
            let tasks = cluster.list_tasks(0, "web")?;
            let has_task = |name| tasks.iter().any(|task| task.is_running() && task.node == name);
            Ok(["n1", "n2", "n3"].into_iter().all(has_task).then_some(()))
        })?;
    }
    Ok(())
}
