//! Sensitive data is erased after use.

use std::fs;
use std::path::Path;
use std::process::Command;

use integration::{Cluster, Role};

use crate::support::{SOON, processes, sleepers};

/// Returns whether a file, or any file under a directory, contains `text`.
pub(crate) fn contains_text(path: impl AsRef<Path>, text: &str) -> anyhow::Result<bool> {
    let status = Command::new("grep").args(["-rqaF", text]).arg(path.as_ref()).status()?;
    anyhow::ensure!(status.code() != Some(2), "cannot search");
    Ok(status.success())
}

#[test]
fn a_join_token_is_in_neither_arguments_nor_environment_however_it_came() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let (token, seed) = (cluster.token(0, Role::Worker)?, cluster.node(0).endpoint());
    let file = cluster.dir().join("token").display().to_string();
    fs::write(&file, format!("\u{feff}\r\n{token} \r\n"))?;
    let joined = format!("--token={token}");
    let variants: [&[&str]; 4] = [&["--token", &token], &[&joined], &["--token-file", &file], &[]];
    for flags in variants {
        let node = cluster.add(flags);
        if flags.is_empty() {
            cluster.node_mut(node).environment = vec![("SWARMD_JOIN_TOKEN".into(), token.clone())];
        }
        cluster.start(node, &["join", &seed])?;
        cluster.ready(node)?;
        for shown in ["cmdline", "environ"] {
            let path = format!("/proc/{}/{shown}", cluster.pid(node)?);
            assert!(!contains_text(path, &token)?, "{flags:?}: {shown}");
        }
    }
    Ok(())
}

#[test]
fn the_environment_of_a_service_leaves_the_disks_of_workers_and_of_managers_that_left()
-> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form_with(1, 1, &["--availability=drain"])?;
    let [manager, worker] = [0, 1].map(|node| cluster.node(node).state_dir.clone());
    cluster.ctl_ok(
        0,
        &[
            "service",
            "create",
            "-d",
            "--name=db",
            "--env=PASSWORD=canary",
            "busybox",
            "sleep",
            "900",
        ],
    )?;
    let database = worker.join("worker/tasks.db");
    cluster
        .wait("it to be stored", SOON, |_| Ok(contains_text(&database, "canary")?.then_some(())))?;
    cluster.ctl_ok(0, &["service", "rm", "db"])?;
    sleepers(&cluster, 0, "steady", 1)?;
    let before = processes(&cluster, "steady");
    cluster.wait("it to go, and the rest to stay", 2 * SOON, |_| {
        Ok((!contains_text(&worker, "canary")? && contains_text(&database, "steady")?)
            .then_some(()))
    })?;
    cluster.stop(1)?;
    cluster.resume(1)?;
    assert_eq!(processes(&cluster, "steady"), before);
    assert!(!cluster.node(1).logged().contains("database"));

    cluster.stop(0)?;
    assert!(!contains_text(&manager, "canary")? && manager.join("keys").exists());
    cluster.swarmd(0, &["leave", "--force"])?.ok()?;
    assert!(!contains_text(&manager, "canary")? && !contains_text(&manager, "PRIVATE KEY")?);
    assert!(!manager.join("keys").exists() && !manager.join("raft/log").exists());
    Ok(())
}
