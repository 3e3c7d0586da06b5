//! Managers that restart at a different address.

use std::collections::BTreeSet;
use std::time::Duration;

use integration::{Cluster, Role};

use crate::support::{SOON, allow_slow_restarts, processes, sleepers};

/// Assigns a stopped node a different address in its subnet.
fn readdress(cluster: &mut Cluster, node: usize) {
    let node = cluster.node_mut(node);
    let (network, host) = node.address.rsplit_once('.').expect("an IPv4 address");
    let host: u8 = host.parse().expect("a number");
    node.address = format!("{network}.{}", host + 100);
}

fn restart_at_new_address(cluster: &mut Cluster, node: usize) -> anyhow::Result<()> {
    cluster.stop(node)?;
    readdress(cluster, node);
    cluster.resume(node)
}

/// Returns the manager addresses that `cluster status` lists.
fn manager_addresses(cluster: &Cluster, via: usize) -> anyhow::Result<BTreeSet<String>> {
    let output = cluster.ctl_ok(via, &["cluster", "status"])?;
    let is_address = |word: &&str| word.starts_with("127.") && word.ends_with(":2377");
    let words = output.split_whitespace().filter(is_address);
    Ok(words.map(str::to_owned).collect())
}

/// Waits until each of `managers` lists the current addresses of the first `all` nodes.
fn wait_addresses(cluster: &Cluster, managers: &[usize], all: usize) -> anyhow::Result<()> {
    let expected: BTreeSet<_> = (0..all).map(|node| cluster.node(node).endpoint()).collect();
    for &via in managers {
        let what = format!("{} to name the new addresses", cluster.node(via).name);
        cluster.wait(&what, SOON, |cluster| {
            Ok((manager_addresses(cluster, via)? == expected).then_some(()))
        })?;
    }
    Ok(())
}

#[test]
fn a_manager_that_comes_back_at_another_address_is_found_there() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(3, 1)?;
    let leader = cluster.leader(0)?;
    let (moved, other) = ((leader + 1) % 3, (leader + 2) % 3);
    restart_at_new_address(&mut cluster, moved)?;
    wait_addresses(&cluster, &[0, 1, 2], 3)?;
    let (name, endpoint) = (cluster.node(moved).name.clone(), cluster.node(moved).endpoint());
    let shown = cluster.ctl_ok(other, &["node", "inspect", &name])?;
    assert!(shown.contains(&endpoint), "{shown}");
    assert_eq!(cluster.row(other, moved)?.manager_status, "Reachable");

    // With the third manager down, the quorum depends on the one that moved.
    cluster.kill(other)?;
    sleepers(&cluster, moved, "after", 2)?;
    cluster.resume(other)?;
    wait_addresses(&cluster, &[0, 1, 2], 3)
}

#[test]
#[ignore = "soak: moves three managers in turn"]
fn all_managers_move_one_after_another_and_agents_follow() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(3, 1)?;
    sleepers(&cluster, 0, "steady", 3)?;
    let before = cluster.wait_running(0, "steady", 3, SOON)?;
    // The current leader is the hardest case, so it moves last.
    let mut left = vec![0, 1, 2];
    while let Some(&some) = left.first() {
        let leader = cluster.leader(some)?;
        let follower = left.iter().copied().find(|&m| m != leader);
        let next = follower.unwrap_or(some);
        restart_at_new_address(&mut cluster, next)?;
        wait_addresses(&cluster, &[0, 1, 2], 3)?;
        left.retain(|&m| m != next);
    }
    // No manager remains at the address that the worker joined through.
    cluster.stop(3)?;
    cluster.resume(3)?;
    let leader = cluster.leader(0)?;
    cluster.kill(leader)?;
    let via = (leader + 1) % 3;
    cluster.wait("another manager to lead", SOON, |cluster| {
        Ok(cluster.leader(via).ok().filter(|&m| m != leader))
    })?;
    sleepers(&cluster, via, "after", 1)?;
    cluster.resume(leader)?;
    cluster.wait_voters(via, 3)?;
    cluster.join(via, Role::Worker, &[])?;
    let after = cluster.wait_running(via, "steady", 3, SOON)?;
    assert_eq!(before.len(), after.len());
    Ok(())
}

#[test]
fn two_of_three_managers_that_move_at_once_find_the_third_and_are_found() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(3, 0)?;
    for node in [1, 2] {
        cluster.kill(node)?;
        readdress(&mut cluster, node);
    }
    for node in [1, 2] {
        cluster.start(node, &["run"])?;
    }
    // One moved manager may become leader at an address that the other does not know. The other
    // learns it from the third manager, through which its agent finds the leader.
    for node in [1, 2] {
        let what = format!("{} to be ready", cluster.node(node).name);
        cluster.wait(&what, Duration::from_secs(90), |cluster| {
            let output = cluster.node(node).stdout_text();
            Ok(output.contains("node ready").then_some(()))
        })?;
    }
    wait_addresses(&cluster, &[0, 1, 2], 3)
}

#[test]
fn readdressing_all_managers_at_once_keeps_all_tasks() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(3, 1)?;
    allow_slow_restarts(&cluster)?;
    sleepers(&cluster, 0, "steady", 4)?;
    let before = processes(&cluster, "steady");
    for node in 0..4 {
        cluster.kill(node)?;
        readdress(&mut cluster, node);
    }
    let first = cluster.node(0).address.clone();
    for node in (0..4).rev() {
        cluster.start(node, &["run", "--manager", &first])?;
    }
    for node in 0..4 {
        cluster.ready(node)?;
    }
    wait_addresses(&cluster, &[0, 1, 2], 3)?;
    cluster.wait_running(0, "steady", 4, SOON)?;
    assert_eq!(processes(&cluster, "steady"), before);
    Ok(())
}

#[test]
fn a_worker_accepts_a_recovered_manager_at_the_address_of_another() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(2, 1)?;
    for node in (0..3).rev() {
        cluster.stop(node)?;
    }
    cluster.node_mut(0).address = cluster.node(1).address.clone();
    cluster.start(0, &["run", "--force-new-cluster"])?;
    cluster.ready(0)?;
    cluster.resume(2)
}
