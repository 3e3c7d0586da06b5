//! What a compose file gets for free on one machine still holds on two.

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::support::{SOON, cluster};

/// Every check passes only if a name of another service works before that service is healthy.
const NAMES: &str = r#"
x-web: &web
  image: busybox
  stop_signal: SIGKILL
  command: sh -c 'echo ok > /tmp/index.html; exec httpd -f -p 80 -h /tmp'
x-check: &check {interval: 1s, timeout: 10s, retries: 120}
services:
  a: {<<: *web, healthcheck: {<<: *check, test: "timeout 3 wget -qO- http://b/"}}
  b: {<<: *web, healthcheck: {<<: *check, test: "timeout 3 wget -qO- http://a/"}}
  old: {<<: *web, network_mode: bridge}
  linked:
    <<: *web
    network_mode: bridge
    links: ["old:legacy"]
    healthcheck: {<<: *check, test: "timeout 3 wget -qO- http://legacy/ http://shop-a-1/"}
  exporter:
    <<: *web
    volumes: ["/:/host:ro"]
    healthcheck: {<<: *check, test: "test -d /host/etc"}
"#;

const ORDER: &str = r#"
services:
  db:
    image: busybox
    stop_signal: SIGKILL
    ports: ["8090:80"]
    command: sh -c 'echo db > /tmp/index.html; exec httpd -f -p 80 -h /tmp'
  app:
    image: busybox
    depends_on: [db]
    stop_grace_period: 30s
    volumes: ["log:/log"]
    command:
      - sh
      - -c
      - |
        trap 'sleep 4; timeout 9 wget -qO- http://db/ >> /log/index.html; exit' TERM
        echo start >> /log/index.html
        httpd -p 80 -h /log
        while :; do sleep 0.2; done
volumes: {log: }
"#;

fn compose(cluster: &Cluster, text: &str, command: &str) -> Result<String> {
    let file = cluster.dir().join("compose.yaml");
    std::fs::write(&file, text)?;
    let line = format!("compose -p shop -f {} {command}", file.display());
    cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>())
}

const UP: &str = "up -d --pull never --wait-timeout 240";

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn names_work_before_health_checks_pass_and_across_bridges() -> Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    compose(&cluster, NAMES, UP)?;
    for service in ["a", "b", "linked", "exporter"] {
        let tasks = cluster.list_tasks(0, &format!("shop_{service}"))?;
        assert!(tasks.len() == 1 && tasks[0].is_running(), "{tasks:?}");
    }
    Ok(())
}

fn wait_page(cluster: &Cluster, expected: &str) -> Result<()> {
    cluster.wait("the port to answer", 2 * SOON, |cluster| {
        // The port of a service with a volume is open only on that volume's node.
        let rig = cluster.rig()?;
        let get = |host| {
            let url = format!("http://{}:8090/", rig.address(host));
            rig.client(&["timeout", "3", "busybox", "wget", "-qO-", &url])
        };
        let page = get(1).or_else(|_| get(2))?;
        ensure!(page == expected, "{page}");
        Ok(Some(()))
    })
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_database_outlives_its_client_and_a_port_moves_between_them() -> Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let port = "    ports: [\"8090:80\"]\n";
    let moved = ORDER.replace(port, "");
    let moved = moved.replace("  app:\n", &format!("  app:\n{port}"));
    compose(&cluster, &moved, UP)?;
    wait_page(&cluster, "start\n")?;
    compose(&cluster, &moved, "down")?;
    compose(&cluster, &moved, UP)?;
    wait_page(&cluster, "start\ndb\nstart\n")?;
    // The service that takes the port comes first in the file.
    compose(&cluster, ORDER, UP)?;
    wait_page(&cluster, "db\n")
}
