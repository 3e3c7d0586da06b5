//! A host reports missing network prerequisites, and removes its network state when it leaves.

use anyhow::ensure;
use integration::{Cluster, Role};

use crate::overlay::{SERVER, create};
use crate::support::{SOON, empty_cluster};

/// Lists all state that cluster networks may leave on a host.
const LIST_NETWORK_STATE: &str = "nft list tables | grep swarmd; iptables -S | sort; ip rule; \
    ip -o link | cut -d: -f2; ls /run/netns /run/docker/plugins /run/swarmd | grep swarmd[-.]; \
    docker network ls -q; docker ps -aq; cat /proc/sys/net/ipv4/conf/docker0/route_localnet";

const BLOCK_VXLAN: &str = "add table ip wall { chain way_in { type filter hook input priority 0; \
    udp dport 4789 drop; }; }";

const METRICS: &str = "127.0.0.1:9100";

fn network_state(cluster: &Cluster, node: usize) -> anyhow::Result<String> {
    cluster.rig()?.on(node + 1, &["sh", "-c", LIST_NETWORK_STATE])
}

/// Waits until a node's problem appears in `node ls`, `cluster status` and `task explain`.
fn wait_reported(cluster: &Cluster, node: usize, task: &str, words: &str) -> anyhow::Result<()> {
    let node = cluster.node(node);
    let prefix = format!("node {}: ", node.name);
    for line in [&["node", "ls"][..], &["cluster", "status"], &["task", "explain", task]] {
        cluster.wait(&format!("{line:?} to tell"), 3 * SOON, |cluster| {
            let output = cluster.ctl(0, line)?;
            let mut lines = output.out.lines().chain(output.err.lines());
            ensure!(lines.any(|l| l.contains(&prefix) && l.contains(words)), "{output:?}");
            Ok(Some(()))
        })?;
    }
    assert_eq!(node.log_tail(1_000).matches(words).count(), 1);
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn network_problems_are_reported_and_leaving_cleans_up_the_host() -> anyhow::Result<()> {
    let Some(mut cluster) = empty_cluster(4)? else {
        return Ok(());
    };
    let before = [network_state(&cluster, 0)?, network_state(&cluster, 1)?];
    cluster.rig()?.on(2, &["nft", BLOCK_VXLAN])?;
    // Only this host sees the mount.
    cluster.rig()?.on(4, &["sh", "-c", "mount --bind /dev/null $(command -v nft)"])?;
    cluster.form_with(1, 0, &["--metrics-addr", METRICS])?;
    for _ in 0..3 {
        cluster.join(0, Role::Worker, &[])?;
    }
    cluster.ctl_ok(0, &["network", "create", "front"])?;
    for n in [1, 2, 4] {
        let (on, port) =
            (format!("--constraint=node.hostname==n{n}"), format!("--publish=808{n}:80"));
        let flags = ["--detach", "--network=front", &on, &port];
        create(&cluster, &format!("web{n}"), &flags, SERVER)?;
    }
    wait_reported(&cluster, 3, "web4.1", "install nftables, then restart swarmd")?;
    // The third host is reachable, so the report does not list it.
    let closed = format!("no answer from {} at UDP port 4789", cluster.node(1).address);
    wait_reported(&cluster, 0, "web1.1", &closed)?;
    let metrics = cluster.rig()?.on(1, &["wget", "-qO-", &format!("http://{METRICS}/metrics")])?;
    let count =
        metrics.lines().find_map(|l| l.strip_prefix("swarm_manager_nodes_network_trouble "));
    ensure!(matches!(count, Some("2" | "3" | "4")), "{metrics}");

    cluster.rig()?.on(2, &["nft", "delete table ip wall"])?;
    cluster.wait("the trouble to be over", SOON, |cluster| {
        Ok(cluster
            .node(0)
            .log_tail(1_000)
            .contains("problem of this node is resolved")
            .then_some(()))
    })?;

    assert_ne!(network_state(&cluster, 1)?, before[1]);
    cluster.ctl_ok(0, &["node", "rm", "--force", "n2"])?;
    assert_eq!(cluster.ended(1, SOON)?.code(), Some(4));
    assert_eq!(network_state(&cluster, 1)?, before[1], "after its removal");

    // Simulate an earlier cleanup that was interrupted after its first step.
    cluster.kill(0)?;
    cluster.rig()?.on(1, &["ip", "link", "del", "vxmesh"])?;
    let output = cluster.swarmd(0, &["leave", "--force"])?.ok()?;
    assert_eq!(network_state(&cluster, 0)?, before[0], "{output}");
    Ok(())
}
