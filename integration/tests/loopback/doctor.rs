//! `swarmctl doctor` in every role, with and without a quorum, and its bundle.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use anyhow::{Result, ensure};
use integration::{Cluster, Faketime, Role};
use serde_json::Value;

use crate::advice::advice;
use crate::commands::{assert_has, ctl};
use crate::support::SOON;

fn sim_cluster(managers: usize, workers: usize) -> Result<Cluster> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(managers, workers)?;
    Ok(cluster)
}

/// Repeats `doctor` on a node until it prints all `texts`, and returns its exit code.
fn wait_findings(cluster: &Cluster, node: usize, texts: &[&str]) -> Result<i32> {
    cluster.wait("the findings", 3 * SOON, |cluster| {
        let done = cluster.ctl(node, &["doctor"])?;
        ensure!(texts.iter().all(|text| done.out.contains(text)), "{done:?}");
        Ok(Some(done.code))
    })
}

#[test]
fn it_examines_all_nodes_and_its_advice_can_be_followed() -> Result<()> {
    let cluster = &mut sim_cluster(1, 2)?;
    let findings = ["Examined 3 nodes", "warning: the cluster has one manager"];
    wait_findings(cluster, 0, &findings)?;
    assert_eq!(cluster.ctl(0, &["doctor", "--strict"])?.code, 1);
    wait_findings(cluster, 1, &["Examined 1 node", "ports         ok", "is a worker"])?;
    cluster.ctl(1, &["node", "ls"])?.refused(1)?;

    for node in ["n2", "n3"] {
        let promote = advice("add one with `swarmctl node promote NODE`");
        promote.with(&[node]).run(cluster, 0)?;
    }
    wait_findings(cluster, 1, &["Examined 3 nodes", "quorum        ok"])?;
    let report: Value = serde_json::from_str(&ctl(cluster, "doctor --format=json")?.out)?;
    assert_eq!(report["Examined"], serde_json::json!(["n1", "n2", "n3"]));
    assert_eq!(report["Checks"]["engines"], "skipped");

    let renew = advice("then run `swarmctl node rotate-certificate NODE`");
    renew.with(&["n2"]).run(cluster, 0)?;
    let rotate = advice("before then with `swarmctl ca --rotate`");
    rotate.with(&["--detach"]).run(cluster, 0).map(drop)
}

#[test]
fn it_works_without_a_quorum_and_without_a_daemon() -> Result<()> {
    let cluster = &mut sim_cluster(2, 1)?;
    cluster.kill(1)?;
    let findings = [
        "the cluster has no quorum: it needs 2 of 2 managers",
        "clocks        ok",
        "Examined 1 node",
    ];
    assert_eq!(wait_findings(cluster, 0, &findings)?, 1);
    let closed = format!("n3: cannot reach the manager at {}", cluster.node(1).endpoint());
    assert_eq!(wait_findings(cluster, 2, &[&closed])?, 1);
    assert_eq!(wait_findings(cluster, 1, &["daemon        error", "quorum        skipped"])?, 1);
    Ok(())
}

#[test]
fn it_finds_a_wrong_clock() -> Result<()> {
    let Some(clock) = Faketime::find() else {
        test_skip::skip("needs faketime");
        return Ok(());
    };
    let cluster = &mut sim_cluster(1, 1)?;
    cluster.stop(1)?;
    clock.set(cluster, 1, "+600")?;
    cluster.resume(1)?;
    wait_findings(cluster, 0, &["warning: n2: the clock is ", "ahead of the manager"]).map(drop)
}

#[test]
fn a_bundle_is_private_has_no_secrets_and_replaces_no_file() -> Result<()> {
    let cluster = &mut sim_cluster(1, 0)?;
    let create = "service create --detach --no-resolve-image --name=shop --env=KEY=hunter2 \
                  --label=key=hunter2 nginx hunter2";
    ctl(cluster, create)?.ok()?;
    cluster.wait_running(0, "shop", 1, SOON)?;
    let token = cluster.token(0, Role::Manager)?;
    let log = format!("first line\nswarmd join --token {token}\n");
    std::fs::write(cluster.node(0).state_dir.join("swarmd.log"), log)?;
    let file = cluster.dir().join("a bundle: 1.tar.gz");
    let path = file.to_string_lossy();
    assert_has(cluster.ctl(0, &["doctor", "--bundle", &path])?.err, "Wrote");
    assert_eq!(file.metadata()?.permissions().mode() & 0o077, 0);
    let mut unpack = Command::new("tar");
    let unpacked = unpack.arg("-xzO").stdin(std::fs::File::open(&file)?).output()?;
    let all = String::from_utf8(unpacked.stdout)?;
    for expected in ["shop.1.", "first line", "Examined 1 node"] {
        assert!(all.contains(expected), "{expected}");
    }
    for secret in ["hunter2", &token[token.len() - 20..], "PRIVATE KEY"] {
        assert!(!all.contains(secret), "{secret}");
    }
    assert_has(cluster.ctl(0, &["doctor", "--bundle", &path])?.refused(1)?, "it exists");
    Ok(())
}
