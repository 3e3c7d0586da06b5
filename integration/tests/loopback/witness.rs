//! Two managers and a witness.

use std::fs;

use anyhow::Result;
use integration::{Cluster, Output, Role};

use crate::images::archive;
use crate::support::SOON;
use crate::users::Site;

/// The index of the witness. The full managers are 0 and 1.
const WITNESS: usize = 2;

/// Starts `swarmd join --witness` on a new node. Its later starts lack the flag.
fn start_witness(cluster: &mut Cluster, role: Role) -> Result<usize> {
    let (token, seed) = (cluster.token(0, role)?, cluster.node(0).endpoint());
    let node = cluster.add(&[]);
    cluster.start(node, &["join", "--witness", "--token", &token, &seed])?;
    Ok(node)
}

fn two_and_a_witness() -> Result<Cluster> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(2, 0)?;
    let witness = start_witness(&mut cluster, Role::Manager)?;
    cluster.ready(witness)?;
    cluster.wait_voters(0, 3)?;
    Ok(cluster)
}

fn push(cluster: &Cluster, via: usize, layer: &[u8]) -> Result<Output> {
    cluster.ctl(via, &["image", "push", "--file", &archive(cluster, &[layer])?])
}

fn wait_leader(cluster: &Cluster, leader: usize) -> Result<()> {
    cluster.wait(&format!("node {leader} to lead"), SOON, |cluster| {
        Ok((cluster.leader(WITNESS)? == leader).then_some(()))
    })
}

/// Checks that a witness which joins with this role's token ends with the message.
fn check_refused(cluster: &mut Cluster, role: Role, message: &str) -> Result<()> {
    let node = start_witness(cluster, role)?;
    assert!(!cluster.ended(node, SOON)?.success());
    let log = cluster.node(node).logged();
    assert!(log.contains(message), "{log}");
    assert_eq!(cluster.list_nodes(0)?.len(), 1);
    Ok(())
}

#[test]
fn a_witness_gets_no_work_and_stays_one() -> Result<()> {
    let mut cluster = two_and_a_witness()?;
    cluster.stop(WITNESS)?;
    cluster.resume(WITNESS)?;
    let listed =
        cluster.ctl_ok(0, &["node", "ls", "--format", "{{.Hostname}} {{.EngineVersion}}"])?;
    assert!(listed.contains("n3 witness-"), "{listed}");

    cluster.ctl_ok(0, &["service", "create", "-d", "--name=all", "--mode=global", "busybox"])?;
    cluster.wait_running(0, "all", 2, SOON)?;

    let pushed = push(&cluster, WITNESS, b"app")?;
    assert!(pushed.code == 0 && !pushed.err.contains("only one manager"), "{pushed:?}");
    let copies = cluster.ctl_ok(0, &["image", "ls", "--format", "{{.Copies}}"])?;
    assert_eq!(copies.trim(), "2/2");
    let images = cluster.node(WITNESS).state_dir.join("images");
    assert_eq!(fs::read_dir(images).map_or(0, Iterator::count), 0);

    let refusals: [(&[&str], &str); 3] = [
        (&["node", "update", "--availability=active", "n3"], "stays drained"),
        (&["node", "update", "--label-rm=swarm.witness", "n3"], "cannot be changed"),
        (&["cluster", "transfer-leadership", "n3"], "is a witness"),
    ];
    for (line, cause) in refusals {
        let refused = cluster.ctl(0, line)?.refused(1)?;
        assert!(refused.contains(cause), "{refused}");
    }
    Ok(())
}

#[test]
fn a_deployer_works_beside_a_witness() -> Result<()> {
    let mut site = Site::new()?;
    let witness = start_witness(&mut site.cluster, Role::Manager)?;
    site.cluster.ready(witness)?;

    site.ok("root user token ci > ci.token")?;
    site.eventually("as ci service create -d --name shop_all --mode global busybox")?;
    site.cluster.wait_running(0, "shop_all", 2, SOON)?;

    // A node that runs host processes would get no new session now.
    site.cluster.stop(witness)?;
    site.cluster.resume(witness)?;
    Ok(())
}

#[test]
fn the_last_full_manager_cannot_be_demoted() -> Result<()> {
    let cluster = two_and_a_witness()?;
    cluster.ctl_ok(0, &["node", "demote", "n2"])?;

    let refused = cluster.ctl(0, &["node", "demote", "n1"])?.refused(1)?;
    assert!(refused.contains("only witnesses would remain"), "{refused}");
    Ok(())
}

#[test]
fn a_witness_leads_only_until_a_manager_has_caught_up_and_a_push_warns() -> Result<()> {
    let mut cluster = two_and_a_witness()?;
    wait_leader(&cluster, 0)?;

    // The second manager misses a write, so only the witness can win the next election.
    cluster.kill(1)?;
    cluster.ctl_ok(0, &["service", "create", "-d", "--name=idle", "--replicas=0", "busybox"])?;
    cluster.kill(0)?;
    cluster.resume(1)?;
    wait_leader(&cluster, 1)?;
    assert!(cluster.node(WITNESS).logged().contains("hands its leadership over"));
    assert_eq!(cluster.list_services(1)?.len(), 1);

    let pushed = push(&cluster, 1, b"app")?;
    assert!(pushed.code == 0 && pushed.err.contains("only one manager has a copy"), "{pushed:?}");

    cluster.resume(0)?;
    cluster.wait("the second copy", SOON, |cluster| {
        let copies = cluster.ctl(1, &["image", "ls", "--format", "{{.Copies}}"])?.ok()?;
        Ok((copies.trim() == "2/2").then_some(()))
    })
}

#[test]
fn a_witness_needs_the_manager_token() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    check_refused(&mut cluster, Role::Worker, "join it with the manager token")
}
