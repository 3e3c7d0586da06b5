//! Unencrypted networks take packets only from the members of the cluster.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Binaries, Cluster, Release, Role};

use crate::overlay::{SERVER, create, in_task};
use crate::support::{SOON, empty_cluster};

/// Longer than two periods of a node's check of its rules, and than that of its reports.
const CHECKED: Duration = Duration::from_secs(120);

const SOURCES: &str = "swarmd.data-path-sources";

/// Gives the rig's client a VXLAN interface on the network `back`, and returns the address of `db`.
fn connect_client(cluster: &Cluster) -> Result<String> {
    let shown =
        in_task(cluster, 0, "db", "echo $(hostname -i) $(cat /sys/class/net/eth0/address)")?;
    let (address, mac) = shown.trim().split_once(' ').context("no address")?;
    let network = cluster.ctl_ok(0, &["network", "inspect", "back"])?;
    let (_, option) = network.split_once("vxlanid_list\": \"").context("no VNI")?;
    let vni: String = option.chars().take_while(char::is_ascii_digit).collect();

    let script = format!(
        "ip link add vx up type vxlan id {vni} remote {} dstport 4789 \
         && ip route add {address} dev vx && ip neigh add {address} lladdr {mac} dev vx \
         && sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.br0.rp_filter=0",
        cluster.node(0).address
    );
    cluster.rig()?.client(&["sh", "-c", &script])?;
    Ok(address.to_owned())
}

/// Waits until the task at `address` answers the rig's client, or no longer does.
fn wait_for_client(cluster: &Cluster, address: &str, is_answered: bool) -> Result<()> {
    cluster.wait(&format!("the client to be answered: {is_answered}"), CHECKED, |cluster| {
        let answer = cluster.rig()?.client(&["curl", "--noproxy", "*", "-fsm", "3", address]);
        Ok((answer.is_ok() == is_answered).then_some(()))
    })
}

fn wait_for_member(cluster: &Cluster) -> Result<()> {
    cluster.wait("the worker's task to reach the database", CHECKED, |cluster| {
        in_task(cluster, 1, "web", "timeout 3 wget -qO- db").map(|_| Some(()))
    })
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn only_members_reach_an_unpublished_service() -> Result<()> {
    let (Some(old), Some(mut cluster)) = (Release::LAST.programs()?, empty_cluster(2)?) else {
        return Ok(());
    };
    cluster.form(1, 0)?;
    assert!(cluster.node(0).stdout_text().contains("has the public address 198.18.0.1"));
    cluster.install(&old);
    cluster.join(0, Role::Worker, &[])?;
    cluster.install(&Binaries::built()?);

    cluster.ctl_ok(0, &["network", "create", "back"])?;
    create(&cluster, "db", &["--network=back", "--constraint=node.hostname==n1"], SERVER)?;
    create(&cluster, "web", &["--network=back", "--constraint=node.hostname==n2"], SERVER)?;
    wait_for_member(&cluster)?;

    // The label lets the client in, which proves that only the filter keeps it out.
    let db = connect_client(&cluster)?;
    let rig = cluster.rig()?;
    let label = format!("{SOURCES}={}", rig.client_address());
    cluster.ctl_ok(0, &["node", "update", "--label-add", &label, "n2"])?;
    wait_for_client(&cluster, &db, true)?;
    cluster.ctl_ok(0, &["node", "update", "--label-rm", SOURCES, "n2"])?;
    wait_for_client(&cluster, &db, false)?;

    let mistyped = format!("{SOURCES}=eth0");
    let refusal =
        cluster.ctl(0, &["node", "update", "--label-add", &mistyped, "n2"])?.refused(1)?;
    assert!(refusal.contains("not an address or a subnet"), "{refusal}");

    // The worker begins to send VXLAN from a second address, and a firewall removes the rules.
    let second = rig.address(102);
    rig.on(2, &["ip", "addr", "add", &format!("{second}/24"), "dev", "eth0"])?;
    rig.on(2, &["ip", "route", "add", &rig.address(1), "dev", "eth0", "src", &second])?;
    rig.on(1, &["nft", "flush table inet swarmd_senders"])?;
    wait_for_client(&cluster, &db, false)?;
    wait_for_member(&cluster)?;

    // The rules outlive the daemon, but not the membership.
    cluster.stop(0)?;
    wait_for_client(&cluster, &db, false)?;
    cluster.swarmd(0, &["leave", "--force"])?.ok()?;
    cluster.wait("the rules to be removed", SOON, |cluster| {
        let tables = cluster.rig()?.on(1, &["nft", "list tables"])?;
        ensure!(!tables.contains("swarmd_senders"), "{tables}");
        Ok(Some(()))
    })
}

/// Makes a host's VXLAN packets arrive from an address that it does not have, as a gateway does
/// that translates only the traffic between two sites.
fn translate(cluster: &Cluster, host: usize, source: usize) -> Result<()> {
    let rig = cluster.rig()?;
    let rule = format!("udp dport 4789 ip saddr set {}", rig.address(source));
    let chain = format!("chain out {{ type filter hook postrouting priority 200; {rule}; }}");
    let table =
        format!("table ip gateway; delete table ip gateway; table ip gateway {{ {chain}; }}");
    rig.on(host, &["nft", &table]).map(drop)
}

/// Stored by 0.6.0, a node has proven no address, because nothing was filtered.
#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn an_upgrade_keeps_members_whose_packets_come_from_an_address_that_no_manager_sees() -> Result<()>
{
    let (Some(old), Some(mut cluster)) = (Release::V0_6_0.programs()?, empty_cluster(2)?) else {
        return Ok(());
    };
    translate(&cluster, 1, 101)?;
    translate(&cluster, 2, 102)?;
    cluster.install(&old);
    cluster.form(1, 1)?;
    cluster.ctl_ok(0, &["network", "create", "back"])?;
    create(&cluster, "db", &["--network=back", "--constraint=node.hostname==n1"], SERVER)?;
    create(&cluster, "web", &["--network=back", "--constraint=node.hostname==n2"], SERVER)?;
    wait_for_member(&cluster)?;
    let db = connect_client(&cluster)?;
    wait_for_client(&cluster, &db, true)?;

    cluster.upgrade_at_once()?;
    wait_for_client(&cluster, &db, false)?;
    wait_for_member(&cluster)?;

    // Both nodes filter, and neither knows the other's next address.
    cluster.wait("the worker to filter", SOON, |cluster| {
        cluster.rig()?.on(2, &["nft", "list table inet swarmd_senders"]).map(Some)
    })?;
    translate(&cluster, 1, 103)?;
    translate(&cluster, 2, 104)?;
    wait_for_member(&cluster)?;

    // What was proven outlives the daemons, and includes no neighbor.
    cluster.stop(1)?;
    cluster.stop(0)?;
    wait_for_member(&cluster)?;
    wait_for_client(&cluster, &db, false)
}
