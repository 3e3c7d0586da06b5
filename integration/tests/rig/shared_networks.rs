//! Services that share a network namespace, on real engines.

use anyhow::{Result, ensure};
use integration::{Cluster, Engine, program_or_skip, rig_with_or_skip};

use crate::support::{SOON, cluster};

/// The "tunnel" is a route that keeps the namespace from reaching the rig's client. Like a VPN
/// client, `vpn` needs a moment to set it up, and removes it when it is asked to stop. The
/// application ignores the stop signal, and records every packet that gets past the tunnel.
const TUNNEL: &str = r#"
services:
  app:
    image: busybox
    network_mode: service:vpn
    depends_on: {vpn: {condition: service_healthy}}
    stop_grace_period: 3s
    volumes: ["log:/log"]
    command:
      - sh
      - -c
      - |
        echo start >> /log/index.html
        httpd -p 80 -h /log
        while :; do
          ping -c1 -W1 198.18.0.254 >/dev/null 2>&1 && echo leak >> /log/index.html
          sleep 0.1
        done
  vpn:
    image: busybox
    cap_add: [NET_ADMIN]
    ports: ["8092:80"]
    environment: {VERSION: "1"}
    healthcheck: {test: test -e /tmp/up, interval: 1s, retries: 60}
    deploy: {restart_policy: {delay: 1s}}
    command:
      - sh
      - -ec
      - |
        trap 'ip route del blackhole 198.18.0.254; sleep 2; exit' TERM
        until ping -c1 -W1 198.18.0.254; do sleep 1; done
        sleep 2
        ip route add blackhole 198.18.0.254
        touch /tmp/up
        while :; do sleep 0.2; done
volumes: {log: }
"#;

const CHAIN: &str = r#"
x-base: &base {image: busybox, stop_signal: SIGKILL, command: sleep 900}
services:
  app: {<<: *base, network_mode: "container:middle", deploy: {replicas: 2}}
  proxy: {<<: *base, network_mode: "service:vpn", container_name: middle}
  vpn: *base
"#;

fn run(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>())
}

fn up(cluster: &Cluster, text: &str) -> Result<String> {
    let file = cluster.dir().join("compose.yaml");
    std::fs::write(&file, text)?;
    let file = file.display();
    let line = format!("compose -p shop -f {file} up -d --pull never --wait-timeout 240");
    run(cluster, &line)
}

/// Waits until all tasks of `app` run in the namespace of `vpn`. Returns their host and the owner's
/// container.
fn wait_joined(cluster: &Cluster, replicas: usize) -> Result<(usize, String)> {
    cluster.wait("the services to share a namespace", 4 * SOON, |cluster| {
        let tasks = cluster.wait_running(0, "shop_app", replicas, SOON)?;
        let (rig, host) = (cluster.rig()?, cluster.index_of(&tasks[0].node)? + 1);
        let namespace =
            |id: &str| rig.docker(host, &["exec", id, "readlink", "/proc/1/ns/net"])?.ok();
        let (owners, members) =
            (rig.containers(host, "shop_vpn")?, rig.containers(host, "shop_app")?);
        ensure!(owners.len() == 1 && members.len() == replicas);
        for member in &members {
            ensure!(namespace(member)? == namespace(&owners[0])?);
        }
        Ok(Some((host, owners[0].clone())))
    })
}

/// Waits until the owner's port serves the application's log with this many starts and no leak.
fn wait_starts(cluster: &Cluster, starts: usize) -> Result<(usize, String)> {
    cluster.wait("the application to start", 4 * SOON, |cluster| {
        let get = ["timeout", "3", "busybox", "wget", "-qO-", "http://198.18.0.1:8092/"];
        let log = cluster.rig()?.on(2, &get)?;
        assert!(!log.contains("leak"), "{log}");
        ensure!(log == "start\n".repeat(starts), "{log}");
        Ok(Some(()))
    })?;
    wait_joined(cluster, 1)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_member_follows_its_owner_and_sends_nothing_past_the_tunnel() -> Result<()> {
    if program_or_skip("rsync")?.is_none() {
        return Ok(());
    }
    let Some(mut cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    up(&cluster, TUNNEL)?;
    let (host, first) = wait_starts(&cluster, 1)?;
    assert_eq!(up(&cluster, TUNNEL)?.matches("unchanged").count(), 2);

    up(&cluster, &TUNNEL.replace("\"1\"", "\"2\""))?;
    let (after_update, second) = wait_starts(&cluster, 2)?;
    assert!(after_update == host && second != first);

    cluster.stop(host - 1)?;
    cluster.resume(host - 1)?;
    assert_eq!(wait_starts(&cluster, 2)?, (host, second.clone()));

    cluster.rig()?.docker(host, &["kill", &second])?.ok()?;
    assert_eq!(wait_starts(&cluster, 3)?.0, host);
    let tasks = cluster.list_tasks(0, "shop_app")?;
    assert!(tasks.iter().all(|t| t.state != "failed"), "{tasks:?}");

    // Only the member has data, and the owner follows it.
    run(&cluster, "volume move shop_log")?;
    assert_ne!(wait_starts(&cluster, 4)?.0, host);
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn members_move_with_their_owner_and_stop_without_a_manager() -> Result<()> {
    let Some(rig) = rig_with_or_skip(&[Engine::Docker28, Engine::System])? else {
        return Ok(());
    };
    let mut cluster = Cluster::on_rig(rig)?;
    cluster.form(1, 1)?;
    let [manager, worker] = [0, 1].map(|node| cluster.node(node).name.clone());
    let on_worker = format!("placement: {{constraints: [node.hostname=={worker}]}}, replicas");
    up(&cluster, &CHAIN.replace("replicas", &on_worker))?;
    let (host, owner) = wait_joined(&cluster, 2)?;
    assert_eq!(host, 2);

    cluster.stop(0)?;
    cluster.rig()?.docker(2, &["kill", &owner])?.ok()?;
    cluster.wait("the members to stop", SOON, |cluster| {
        let members = cluster.rig()?.containers(2, "shop_app")?;
        Ok(members.is_empty().then_some(()))
    })?;
    cluster.resume(0)?;
    wait_joined(&cluster, 2)?;

    up(&cluster, CHAIN)?;
    run(&cluster, &format!("node drain {worker}"))?;
    cluster.wait("the services to move", 3 * SOON, |cluster| {
        Ok((wait_joined(cluster, 2)?.0 == 1).then_some(()))
    })?;
    let proxy = cluster.wait_running(0, "shop_proxy", 1, SOON)?;
    assert_eq!(proxy[0].node, manager);
    Ok(())
}
