//! A single replica chooses its address.

use anyhow::{Result, ensure};
use integration::{Cluster, Output};

use crate::support::SOON;

/// `web` starts first, and would get the address that `db` chooses.
const PROJECT: &str = "
services:
  web:
    image: nginx
    deploy: {update_config: {monitor: 10ms}}
  db:
    image: postgres
    depends_on: [web]
    deploy: {replicas: REPLICAS, update_config: {monitor: 10ms}}
    networks:
      default: {ipv4_address: ADDRESS}
networks:
  default:
    ipam:
      config: [{subnet: 10.9.0.0/24}]
";

/// Addresses and numbers of replicas that cannot be used, with the reason.
const UNUSABLE: [(&str, u32, &str); 4] = [
    ("10.8.0.2", 1, "not a host address in subnet 10.9.0.0/24"),
    ("10.9.0.1", 1, "taken by the gateway"),
    ("10.9.0.9/24", 1, "is not an IP address"),
    ("10.9.0.9", 2, "only a single replica"),
];

fn write_project(cluster: &Cluster, address: &str, replicas: u32) -> Result<String> {
    let file = cluster.dir().join("compose.yaml");
    let text = PROJECT.replace("ADDRESS", address).replace("REPLICAS", &replicas.to_string());
    std::fs::write(&file, text)?;
    Ok(file.display().to_string())
}

fn compose_up(cluster: &Cluster, address: &str, replicas: u32) -> Result<Output> {
    let file = write_project(cluster, address, replicas)?;
    cluster.ctl(0, &["compose", "-p", "shop", "-f", &file, "up", "-d"])
}

/// Waits until `db` runs with an address, and returns the ID of its task.
fn wait_for_address(cluster: &Cluster, address: &str) -> Result<String> {
    let request = r#"GET /tasks?filters={"service":["shop_db"],"desired-state":["running"]}"#;
    cluster.wait(address, SOON, |cluster| {
        let tasks = cluster.docker(0).http(request, "")?.1;
        let task = &tasks[0];
        ensure!(task["NetworksAttachments"][0]["Addresses"][0] == address, "{tasks}");
        Ok((task["Status"]["State"] == "running").then(|| task["ID"].to_string()))
    })
}

#[test]
fn a_compose_project_gets_its_address_or_is_refused_and_keeps_running() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 1)?;
    compose_up(&cluster, "10.9.0.2", 1)?.ok()?;
    let task = wait_for_address(&cluster, "10.9.0.2/24")?;

    let taken = [("10.9.0.3", 1, "is taken by"), ("10.9.0.4", 1, "is taken by")];
    for (address, replicas, reason) in UNUSABLE.into_iter().chain(taken) {
        let refusal = compose_up(&cluster, address, replicas)?;
        assert!(refusal.code != 0 && refusal.err.contains(reason), "{refusal:?}");
    }
    assert_eq!(wait_for_address(&cluster, "10.9.0.2/24")?, task);

    // The address follows the task to another node.
    let node = cluster.wait_running(0, "shop_db", 1, SOON)?.remove(0).node;
    cluster.ctl_ok(0, &["node", "update", "--availability", "drain", &node])?;
    cluster.wait("the task to move", SOON, |cluster| {
        Ok((wait_for_address(cluster, "10.9.0.2/24")? != task).then_some(()))
    })?;

    compose_up(&cluster, "10.9.0.200", 1)?.ok()?;
    wait_for_address(&cluster, "10.9.0.200/24").map(drop)
}

#[test]
fn a_stack_deploys_with_a_warning_if_its_address_is_unusable() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let deploy = |address: &str, replicas: u32| {
        let file = write_project(&cluster, address, replicas)?;
        cluster.ctl(0, &["stack", "deploy", "--detach=false", "-c", &file, "shop"])
    };

    deploy("10.9.0.2", 1)?.ok()?;
    wait_for_address(&cluster, "10.9.0.2/24")?;

    for (address, replicas, reason) in UNUSABLE {
        let deployed = deploy(address, replicas)?;
        assert!(deployed.code == 0 && deployed.err.contains(reason), "{deployed:?}");
    }
    cluster.wait_running(0, "shop_db", 2, SOON).map(drop)
}
