//! A replica outlives the absence of its node, and its replacement hands the address back.
//!
//! Host 1 is the manager, host 2 gets the replacement, and host 3 has the original.

use anyhow::ensure;
use integration::Cluster;

use crate::overlay::in_task;
use crate::support::{SOON, cluster, service};

const MANAGER: usize = 0;
const SPARE: usize = 1;
const ABSENT: usize = 2;

const SERVER: &str = "mkdir /www; hostname >/www/index.html; exec httpd -f -p 80 -h /www";
const OWN_ADDRESS: &str = "set -- $(ip -4 -o addr show eth0); echo ${4%/*}";

/// Creates the service `web` on host 3. A task is starting until it has the file `/ready`, so a
/// replacement never serves.
pub(crate) fn start_original(cluster: &Cluster, flags: &[&str]) -> anyhow::Result<()> {
    cluster.ctl_ok(MANAGER, &["node", "update", "--availability=pause", "n1"])?;
    cluster.ctl_ok(MANAGER, &["node", "update", "--availability=pause", "n2"])?;

    let check = ["--health-cmd=test -e /ready", "--health-interval=1s", "--health-start-period=1h"];
    let flags = [&["--detach"], &check[..], flags].concat();
    service(cluster, MANAGER, "web", &flags, &["sh", "-c", SERVER])?;
    cluster.wait("the original to start", SOON, |cluster| {
        let tasks = cluster.list_tasks(MANAGER, "web")?;
        Ok(tasks.iter().any(|task| task.state == "starting").then_some(()))
    })?;

    cluster.ctl_ok(MANAGER, &["node", "update", "--availability=active", "n2"]).map(drop)
}

pub(crate) fn make_original_healthy(cluster: &Cluster) -> anyhow::Result<()> {
    wait_in_task(cluster, ABSENT, "touch /ready")?;
    cluster.wait_running(MANAGER, "web", 1, SOON).map(drop)
}

fn wait_in_task(cluster: &Cluster, node: usize, command: &str) -> anyhow::Result<String> {
    cluster.wait("a container of web", 2 * SOON, |cluster| {
        in_task(cluster, node, "web", command).map(Some)
    })
}

/// Cuts host 3 off until a replacement has started, and checks that only the original is left
/// afterwards. Returns the address that the replacement had.
pub(crate) fn outlive_absence(cluster: &Cluster) -> anyhow::Result<String> {
    let rig = cluster.rig()?;
    wait_in_task(cluster, ABSENT, "true")?;
    let original = rig.containers(ABSENT + 1, "web")?;

    rig.isolate(ABSENT + 1)?;
    let address = wait_in_task(cluster, SPARE, OWN_ADDRESS)?;
    rig.heal()?;

    cluster.wait("the replacement to be removed", 3 * SOON, |cluster| {
        let tasks = cluster.list_tasks(MANAGER, "web")?;
        ensure!(tasks.len() == 1 && tasks[0].error.is_empty(), "{tasks:?}");
        Ok(rig.containers(SPARE + 1, "web")?.is_empty().then_some(()))
    })?;
    ensure!(rig.containers(ABSENT + 1, "web")? == original, "the original was replaced");
    Ok(address)
}

/// Lets the original outlive one absence while it is starting, and one while it serves.
fn check_hand_back(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.ctl_ok(MANAGER, &["network", "create", "front"])?;
    let on_manager = ["--network=front", "--constraint=node.hostname==n1"];
    service(cluster, MANAGER, "client", &on_manager, &["sleep", "900"])?;
    start_original(cluster, &["--network=front"])?;
    let address = wait_in_task(cluster, ABSENT, OWN_ADDRESS)?;
    let hostname = wait_in_task(cluster, ABSENT, "hostname")?;

    for _ in 0..2 {
        ensure!(outlive_absence(cluster)? == address, "the replacement had another address");
        make_original_healthy(cluster)?;

        for destination in [address.trim(), "web"] {
            let ask = format!("printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 2 {destination} 80");
            cluster.wait(&format!("the original to answer at {destination}"), SOON, |cluster| {
                let answer = in_task(cluster, MANAGER, "client", &ask)?;
                Ok(answer.contains(hostname.trim()).then_some(()))
            })?;
        }
    }
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_replica_whose_node_returns_gets_its_address_back() -> anyhow::Result<()> {
    let Some(cluster) = cluster(1, 2)? else {
        return Ok(());
    };
    check_hand_back(&cluster)
}
