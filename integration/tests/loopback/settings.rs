//! Cluster settings apply to existing sessions and certificates, and have upper limits.

use std::time::Duration;

use integration::{Cluster, Role};

use crate::support::SOON;

#[test]
fn settings_that_are_corrected_reach_sessions_and_certificates() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    for flag in ["--dispatcher-heartbeat=9999h", "--max-snapshots=101"] {
        let stderr = cluster.ctl(0, &["cluster", "update", flag])?.refused(1)?;
        assert!(stderr.contains("at most"), "{stderr}");
    }
    cluster.ctl_ok(0, &["cluster", "update", "--dispatcher-heartbeat=10m"])?;
    let worker = cluster.join(0, Role::Worker, &[])?;
    cluster.ctl_ok(0, &["cluster", "update", "--dispatcher-heartbeat=1s"])?;
    cluster.wait("the worker to hear of it", SOON, |cluster| {
        Ok(cluster.node(worker).logged().contains("period was shortened").then_some(()))
    })?;

    cluster.ctl_ok(0, &["cluster", "update", "--cert-expiry=2h"])?;
    let chain = cluster.node(worker).state_dir.join("certificates/swarm-node.crt");
    cluster.wait("a shorter certificate", SOON, |_| {
        let own = pki::NodeChain::parse(&std::fs::read_to_string(&chain)?)?.claimed_identity()?;
        Ok((own.not_after.since(own.not_before) < Duration::from_hours(4)).then_some(()))
    })?;
    cluster.kill(worker)?;
    cluster.wait("the dead worker to be down", SOON, |cluster| {
        Ok((cluster.row(0, worker)?.status == "Down").then_some(()))
    })
}

#[test]
fn networks_get_their_subnets_from_the_pool_that_was_chosen() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    let node = cluster.add(&[]);
    for pool in ["10.9.0.0/25", "fd00::/8", "10.9"] {
        let stderr = cluster.swarmd(node, &["init", "--default-addr-pool", pool])?.refused(2)?;
        assert!(stderr.contains("--default-addr-pool"), "{stderr}");
    }
    cluster.start(
        node,
        &["init", "--default-addr-pool=172.30.8.0/22", "--default-addr-pool-mask-length=26"],
    )?;
    cluster.ready(node)?;
    cluster.ctl_ok(node, &["network", "create", "front"])?;
    let shown = cluster.ctl_ok(node, &["network", "inspect", "front"])?;
    assert!(shown.contains("172.30.8.") && shown.contains("/26"), "{shown}");
    Ok(())
}
