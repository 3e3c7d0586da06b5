//! The audit log records each request once, on the manager that received it.

use std::fs;

use integration::{Cluster, Role, signal};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::support::SOON;

#[test]
fn the_receiving_manager_audits_changes_and_rejections() -> anyhow::Result<()> {
    integration::expect_problems(&[integration::Problems::Kind("join-token-expired")]);
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form_with(1, 0, &["--audit-log=stderr"])?;
    let path = cluster.dir().join("audit").display().to_string();
    let manager = cluster.join(0, Role::Manager, &["--audit-log", &path])?;
    fs::remove_file(&path)?;
    signal(cluster.pid(manager)?, Signal::SIGHUP);
    cluster.wait("the audit log to be reopened", SOON, |cluster| {
        Ok(cluster.node(manager).logged().contains("SIGHUP").then_some(()))
    })?;

    let create = ["service", "create", "-d", "--name=web", "--env=A=canary", "busybox"];
    let id = cluster.ctl_ok(manager, &create)?.trim().to_owned();
    cluster.ctl(manager, &create)?.refused(1)?;
    cluster.ctl_ok(manager, &["service", "rm", "web"])?;
    let mut token = cluster.token(manager, Role::Worker)?;
    let mistyped = if token.pop() == Some('0') { '1' } else { '0' };
    token.push(mistyped);
    let (joiner, seed) = (cluster.add(&[]), cluster.node(manager).endpoint());
    let stderr = cluster.swarmd(joiner, &["join", "--token", &token, &seed])?.refused(1)?;
    assert!(stderr.contains("mistyped"), "{stderr}");

    let text = fs::read_to_string(&path)?;
    assert!(!text.contains("canary") && !text.contains(&token), "{text}");
    let lines = text.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    let entries: Vec<_> = lines
        .iter()
        .map(|line| {
            ["who", "call", "object", "outcome"].map(|key| line[key].as_str().unwrap_or(""))
        })
        .collect();
    let me: &str = &format!("uid:{}", nix::unistd::geteuid());
    let expected = [
        [me, "Control/CreateService", "web", "Ok"],
        [me, "Control/CreateService", "web", "AlreadyExists"],
        [me, "Control/RemoveService", &id, "Ok"],
        ["anonymous", "NodeCA/IssueNodeCertificate", "", "InvalidArgument"],
    ];
    assert_eq!(entries, expected);
    assert!(lines[3]["from"].to_string().contains("127."), "{text}");
    let other = cluster.node(0).logged();
    assert!(other.contains("RaftMembership/Join") && !other.contains("Control/"), "{other}");
    Ok(())
}
