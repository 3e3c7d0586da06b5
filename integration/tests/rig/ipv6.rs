//! IPv6 between nodes, on dual-stack networks, and at published ports.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use integration::{Cluster, Engine, Role, rig_with_or_skip};

use crate::backups::{assert_has, ctl};
use crate::overlay::{WHOAMI_SERVER, create, in_task};
use crate::support::{IMAGE, SOON, empty_cluster};

/// The benchmarking prefix (RFC 5180). The rig's switch has no uplink, so traffic stays inside.
const PREFIX: &str = "2001:2::";

/// The last group of the client's address.
const CLIENT: &str = "fe";

const STATIC_ADDRESS_PROJECT: &str = "
x-server: &server
  image: busybox:latest
  pull_policy: never
  stop_signal: SIGKILL
  command: httpd -f -h /etc
services:
  client:
    <<: *server
    deploy: {placement: {constraints: [node.hostname == n1]}}
  fixed:
    <<: *server
    deploy: {placement: {constraints: [node.hostname == NODE]}}
    networks:
      default: {ipv6_address: 'ADDRESS'}
networks:
  default:
    enable_ipv6: true
    ipam:
      config: [{subnet: 10.9.0.0/24}, {subnet: 'fd00:5::/64'}]
";

/// Gives the hosts and the client IPv6 addresses.
pub(crate) fn add_ipv6(cluster: &Cluster, hosts: usize) -> Result<()> {
    let rig = cluster.rig()?;
    let add = |last: &str, device: &str| {
        format!(
            "sysctl -qw net.ipv6.conf.{device}.disable_ipv6=0; \
             ip addr add {PREFIX}{last}/64 dev {device} nodad"
        )
    };
    rig.client(&["sh", "-ec", &add(CLIENT, "br0")])?;
    for host in 1..=hosts {
        let route = format!("ip -6 route add default via {PREFIX}{CLIENT}");
        let script = format!("{}; {route}", add(&host.to_string(), "eth0"));
        rig.on(host, &["sh", "-ec", &script])?;
    }
    Ok(())
}

/// Forms a cluster of hosts that have no IPv4 address.
pub(crate) fn form_without_ipv4(cluster: &mut Cluster, hosts: usize) -> Result<()> {
    add_ipv6(cluster, hosts)?;
    for host in 1..=hosts {
        cluster.rig()?.on(host, &["ip", "-4", "addr", "flush", "dev", "eth0"])?;
        let node = cluster.add(&[]);
        cluster.node_mut(node).address = format!("[{PREFIX}{host}]");
    }
    cluster.start(0, &["init"])?;
    cluster.ready(0)?;
    let (token, seed) = (cluster.token(0, Role::Worker)?, cluster.node(0).endpoint());
    for node in 1..hosts {
        cluster.start(node, &["join", "--token", &token, &seed])?;
        cluster.ready(node)?;
    }
    Ok(())
}

fn repeat_request(url: &str) -> String {
    format!("for i in $(seq 30); do busybox timeout 5 busybox wget -qO- '{url}' || exit 1; done")
}

/// Waits until two tasks answer, all of which see a client address that contains `client`.
fn both_answer(cluster: &Cluster, client: &str, ask: impl Fn() -> Result<String>) -> Result<()> {
    cluster.wait(&format!("two tasks to see {client}"), SOON, |_| {
        let output = ask()?;
        let lines: BTreeSet<_> = output.lines().collect();
        ensure!(lines.iter().all(|line| line.contains(client)), "{lines:?}");
        let tasks: BTreeSet<_> = lines.iter().map(|line| line.rsplit(' ').next()).collect();
        ensure!(tasks.len() == 2, "{lines:?}");
        Ok(Some(()))
    })
}

fn names_and_virtual_ips_have_ipv6(cluster: &Cluster) -> Result<()> {
    for node in 0..2 {
        let inside = |script: &str| in_task(cluster, node, "web", script);
        let addresses = |name: &str| inside(&format!("nslookup -type=aaaa {name} | grep fd00:5:"));
        cluster.wait("AAAA records", SOON, |_| {
            Ok((addresses("tasks.web")?.lines().count() == 2).then_some(()))
        })?;
        let service = addresses("web")?;
        let service = service.split_whitespace().last().unwrap_or_default();
        let url = format!("http://[{service}]/cgi-bin/who");
        both_answer(cluster, "[fd00:5::", || inside(&repeat_request(&url)))?;
        for task in addresses("tasks.web")?.lines().filter_map(|l| l.rsplit(' ').next()) {
            assert_has(inside(&format!("nslookup {task}"))?, "name = web.");
            let large = format!("timeout 20 wget -qO- 'http://[{task}]/large' | wc -l");
            assert_eq!(inside(&large)?.trim(), "50000");
        }
    }
    Ok(())
}

fn ports_are_open_to_ipv6_clients(cluster: &Cluster, hosts: usize) -> Result<()> {
    let rig = cluster.rig()?;
    for host in 1..=hosts {
        let url = format!("http://[{PREFIX}{host}]:8080");
        let ask = repeat_request(&format!("{url}/cgi-bin/who"));
        both_answer(cluster, &format!("[{PREFIX}{CLIENT}]"), || rig.client(&["sh", "-c", &ask]))?;
        let large = format!("for i in 1 2 3 4; do curl -sSm 20 '{url}/large'; done | wc -l");
        assert_eq!(rig.client(&["sh", "-c", &large])?.trim(), "200000");
        // Nodes and tasks are clients too.
        both_answer(cluster, "[", || rig.on(1, &["sh", "-c", &ask]))?;
        both_answer(cluster, "[", || in_task(cluster, 0, "web", &ask))?;
    }
    let local = repeat_request("http://localhost:8080/cgi-bin/who");
    both_answer(cluster, "[::ffff:", || rig.on(hosts, &["sh", "-c", &local]))
}

/// Runs `web` on the first two hosts, and checks it from inside and outside.
fn serves_over_ipv6(cluster: &Cluster, hosts: usize) -> Result<()> {
    ctl(cluster, 0, "network create --ipv6 --attachable --subnet fd00:5::/64 dual")?.ok()?;
    let flags = "--mode=global --constraint=node.hostname!=n3 --network=dual --publish=8080:80";
    let server = format!("mkdir -p /www; seq 50000 >/www/large; {WHOAMI_SERVER}");
    create(cluster, "web", &flags.split(' ').collect::<Vec<_>>(), &server)?;
    names_and_virtual_ips_have_ipv6(cluster)?;
    ports_are_open_to_ipv6_clients(cluster, hosts)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_dual_stack_network_serves_ipv6_on_nodes_that_meet_over_ipv4() -> Result<()> {
    let engines = [Engine::System, Engine::Docker28Containerd, Engine::System];
    let Some(rig) = rig_with_or_skip(&engines)? else {
        return Ok(());
    };
    let mut cluster = Cluster::on_rig(rig)?;
    add_ipv6(&cluster, 3)?;
    cluster.form(1, 2)?;
    serves_over_ipv6(&cluster, 3)?;
    let taken = ctl(&cluster, 0, "network create --ipv6 --subnet fd00:5::/48 other")?;
    assert_has(taken.refused(1)?, "overlaps with fd00:5::/64 of network dual");
    let own = format!("docker run --rm --network dual {IMAGE} ip -6 addr show dev eth0");
    assert_has(cluster.docker(1).ok(&own)?, "inet6 fd00:5::");

    // A task can connect to external hosts, which can reach only its published port.
    let (rig, client) = (cluster.rig()?, format!("{PREFIX}{CLIENT}"));
    in_task(&cluster, 0, "web", &format!("ping -c1 -W5 {client}"))?;
    let uplink = in_task(&cluster, 0, "web", "ip -6 addr show dev gw6 | grep -o 'fd53[^/]*'")?;
    let (uplink, via) = (uplink.trim(), format!("{PREFIX}1"));
    rig.client(&["ip", "-6", "route", "add", uplink, "via", &via])?;
    let direct = format!("http://[{uplink}]/cgi-bin/who");
    ensure!(rig.client(&["curl", "-sSm", "3", &direct]).is_err());
    rig.on(1, &["curl", "-sSm", "10", &direct])?;

    for node in 0..3 {
        cluster.kill(node)?;
        cluster.resume(node)?;
        cluster.ready(node)?;
    }
    ctl(&cluster, 0, "service update -q --force web")?.ok()?;
    names_and_virtual_ips_have_ipv6(&cluster)?;
    ports_are_open_to_ipv6_clients(&cluster, 3)?;

    cluster.stop(1)?;
    cluster.swarmd(1, &["leave", "--force"])?.ok()?;
    let left = "nft list tables; ip -6 rule; ip -o link; ip6tables -S";
    let left = cluster.rig()?.on(2, &["sh", "-c", left])?;
    let left = left.replace("swarmd_no_router", "");
    ensure!(!left.contains("swarmd") && !left.contains("5377"), "{left}");
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn nodes_without_ipv4_carry_networks_and_the_mesh_with_and_without_encryption() -> Result<()> {
    let Some(mut cluster) = empty_cluster(3)? else {
        return Ok(());
    };
    form_without_ipv4(&mut cluster, 3)?;
    serves_over_ipv6(&cluster, 3)?;
    let over_ipv4 = "wget -qO- http://$(nslookup -type=a web | grep -o '10[.].*')/cgi-bin/who";
    assert_has(in_task(&cluster, 0, "web", over_ipv4)?, "[::ffff:10.");
    // The only warning is about having a single manager.
    assert_has(ctl(&cluster, 0, "doctor")?.ok()?, "0 errors, 1 warning");

    // The probes between the nodes notice a closed port.
    let closed =
        "table ip6 t { chain i { type filter hook input priority 0; udp dport 4789 drop; }; }";
    cluster.rig()?.on(3, &["nft", closed])?;
    cluster.wait("the closed port to be reported", SOON * 3, |cluster| {
        let node = cluster.ctl_ok(0, &["node", "inspect", "n1"])?;
        Ok(node.contains(&format!("no answer from {PREFIX}3 ")).then_some(()))
    })?;
    ctl(&cluster, 0, "cluster update --encrypt-traffic")?.ok()?;
    names_and_virtual_ips_have_ipv6(&cluster)?;
    ports_are_open_to_ipv6_clients(&cluster, 3)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn nodes_of_different_ip_versions_say_so_and_send_each_other_nothing() -> Result<()> {
    let Some(mut cluster) = empty_cluster(2)? else {
        return Ok(());
    };
    add_ipv6(&cluster, 2)?;
    cluster.form(1, 0)?;
    cluster.join(0, Role::Worker, &["--data-path-addr", &format!("{PREFIX}2")])?;
    ctl(&cluster, 0, "network create front")?.ok()?;
    create(&cluster, "web", &["--mode=global", "--network=front"], WHOAMI_SERVER)?;
    cluster.wait("the difference to be reported", SOON * 2, |cluster| {
        let stderr = ctl(cluster, 0, "node ls")?.err;
        Ok(stderr.contains("--data-path-addr of one IP version").then_some(()))
    })?;
    for node in 0..2 {
        in_task(&cluster, node, "web", &repeat_request("http://web/cgi-bin/who"))?;
    }
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_chosen_ipv6_address_follows_its_task_to_another_node() -> Result<()> {
    let Some(cluster) = crate::support::cluster(1, 1)? else {
        return Ok(());
    };
    let file = cluster.dir().join("compose.yaml");
    let deploy = |address: &str, node: &str| {
        let project = STATIC_ADDRESS_PROJECT.replace("ADDRESS", address).replace("NODE", node);
        std::fs::write(&file, project)?;
        ctl(&cluster, 0, &format!("compose -p home -f {} up -d", file.display()))
    };
    let fetch_host_name = || {
        let request = "timeout 5 wget -qO- 'http://[fd00:5::99]/hostname'";
        cluster.wait("an answer", SOON, |_| in_task(&cluster, 0, "home_client", request).map(Some))
    };

    deploy("fd00:5::99", "n1")?.ok()?;
    assert_eq!(fetch_host_name()?, in_task(&cluster, 0, "home_fixed", "hostname")?);

    deploy("fd00:5::99", "n2")?.ok()?;
    let moved = in_task(&cluster, 1, "home_fixed", "hostname")?;
    assert_eq!(fetch_host_name()?, moved);

    let outside = deploy("fd00:6::99", "n2")?;
    ensure!(outside.code != 0 && outside.err.contains("fd00:5::/64"), "{outside:?}");
    assert_eq!(fetch_host_name()?, moved);
    Ok(())
}
