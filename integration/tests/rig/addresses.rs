//! A slot keeps its IP address when its task is replaced or rescheduled.

use std::collections::BTreeMap;

use anyhow::ensure;
use integration::Cluster;

use crate::overlay::in_task;
use crate::support::{SOON, cluster, service};

const REPLICAS: usize = 10;

/// Serves the task's slot and its actual IP address.
const SERVER: &str = "mkdir /www; set -- $(ip -4 -o addr show eth0); \
    echo $SLOT $4 >/www/index.html; exec httpd -f -p 80 -h /www";

/// Returns the address of each slot, by querying every task by DNS name from a task on `node`.
fn addresses(cluster: &Cluster, node: usize) -> anyhow::Result<BTreeMap<String, String>> {
    let ask = format!(
        "for i in $(seq {REPLICAS}); do printf 'GET / HTTP/1.0\\r\\n\\r\\n' \
         | nc -w 2 helloworld.$i 80 | tail -n 1 | grep \"^$i \" || exit 1; done"
    );
    cluster.wait("every slot to answer", 3 * SOON, |cluster| {
        cluster.wait_running(node, "helloworld", REPLICAS, SOON)?;
        let output = in_task(cluster, node, "helloworld", &ask)?;
        let pairs = output.lines().filter_map(|line| line.split_once(' '));
        let all: BTreeMap<_, _> = pairs.map(|(slot, at)| (slot.into(), at.into())).collect();
        ensure!(all.len() == REPLICAS, "{output}");
        Ok(Some(all))
    })
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn every_slot_has_its_first_address_after_drain_update_and_power_cuts() -> anyhow::Result<()> {
    let Some(mut cluster) = cluster(3, 0)? else {
        return Ok(());
    };
    cluster.ctl_ok(0, &["network", "create", "front"])?;
    let flags = [
        "--detach",
        "--replicas=10",
        "--network=front",
        "--env=SLOT={{.Task.Slot}}",
        "--update-parallelism=0",
        "--update-monitor=100ms",
    ];
    service(&cluster, 0, "helloworld", &flags, &["sh", "-c", SERVER])?;
    let first = addresses(&cluster, 0)?;

    cluster.ctl_ok(0, &["node", "update", "--availability=drain", "--wait", "n3"])?;
    assert_eq!(addresses(&cluster, 0)?, first, "after a drain");
    cluster.ctl_ok(0, &["node", "update", "--availability=active", "n3"])?;
    cluster.ctl_ok(0, &["service", "update", "--quiet", "--force", "helloworld"])?;
    assert_eq!(addresses(&cluster, 2)?, first, "after an update");

    let leader = cluster.leader(0)?;
    let others = [1, 2].map(|n| (leader + n) % 3);
    cluster.cut_power(leader)?;
    assert_eq!(addresses(&cluster, others[0])?, first, "without the leader");

    for node in others {
        cluster.cut_power(node)?;
    }
    for node in 0..3 {
        cluster.rig()?.boot(node + 1)?;
        cluster.start(node, &["run"])?;
    }
    let client_node = cluster.wait("a task to run again", 2 * SOON, |cluster| {
        let runs = |node: &usize| in_task(cluster, *node, "helloworld", "true").is_ok();
        Ok((0..3).find(runs))
    })?;
    assert_eq!(addresses(&cluster, client_node)?, first, "after all restarted");
    Ok(())
}
