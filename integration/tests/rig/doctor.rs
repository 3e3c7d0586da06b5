//! `swarmctl doctor` on hosts with misconfigured firewalls, links and kernels.

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::support::{SOON, cluster, service};

fn wait_findings(cluster: &Cluster, texts: &[&str]) -> Result<()> {
    cluster.wait("the findings", 2 * SOON, |cluster| {
        let output = cluster.ctl(0, &["doctor"])?.out;
        ensure!(texts.iter().all(|text| output.contains(text)), "{output}");
        eprintln!("{output}");
        Ok(Some(()))
    })
}

/// Replaces the worker's test firewall rule. An empty rule drops nothing.
fn drop_input(cluster: &Cluster, rule: &str) -> Result<()> {
    let script = format!(
        "table ip test; delete table ip test; \
         table ip test {{ chain input {{ type filter hook input priority 0; {rule} }}; }}"
    );
    cluster.rig()?.on(2, &["nft", &script]).map(drop)
}

fn finds_closed_port_and_small_mtu(cluster: &Cluster, severity: &str) -> Result<()> {
    drop_input(cluster, "udp dport 4789 drop;")?;
    wait_findings(cluster, &[&format!("{severity}: n1: no answer from n2 at 4789/udp")])?;
    drop_input(cluster, "udp dport 4789 ip length > 1400 drop;")?;
    wait_findings(cluster, &["n1: small packets reach n2, but those of 1500 bytes"])?;
    drop_input(cluster, "")?;
    wait_findings(cluster, &["ports         ok", "mtu           ok", "network       ok"])
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn faults_of_the_data_path_are_found_before_and_after_the_first_deployment() -> Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    finds_closed_port_and_small_mtu(&cluster, "warning")?;
    let flags = ["--update-monitor=10ms", "--publish=8080:80"];
    service(&cluster, 0, "web", &flags, &["sleep", "900"])?;
    finds_closed_port_and_small_mtu(&cluster, "error")?;

    cluster.ctl_ok(0, &["ingress", "enable"])?;
    drop_input(&cluster, "tcp dport 2378 drop;")?;
    let blocked = "n1: cannot reach the ingress proxy at 198.18.0.2:2378";
    wait_findings(&cluster, &[blocked])?;
    drop_input(&cluster, "")?;
    wait_findings(&cluster, &["ports         ok"])?;

    let rig = cluster.rig()?;
    rig.on(2, &["sysctl", "-w", "net.ipv4.ip_forward=0"])?;
    rig.on(2, &["nft", "flush ruleset"])?;
    // The machine's `iptables` may be the legacy one, whose rules `nft` does not see.
    rig.on(2, &["iptables", "-t", "nat", "-F"])?;
    let flushed = "n2: the firewall rules of the Docker Engine were flushed";
    wait_findings(&cluster, &["n2: IPv4 forwarding is off", flushed])
}
