//! Overlay networks across hosts, and the routing mesh.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use integration::Cluster;

use crate::support::{SOON, cluster, service};

/// Serves the task's host name.
pub(crate) const SERVER: &str =
    "mkdir /www; hostname >/www/index.html; exec httpd -f -p 80 -h /www";

/// Enough requests to reach each of three tasks, except in about one run of 30,000.
const REQUESTS: usize = 30;

pub(crate) fn create(
    cluster: &Cluster,
    name: &str,
    flags: &[&str],
    command: &str,
) -> anyhow::Result<()> {
    service(cluster, 0, name, flags, &["sh", "-c", command])
}

/// Runs a shell command in a service's task on a node, and returns its output.
pub(crate) fn in_task(
    cluster: &Cluster,
    node: usize,
    service: &str,
    command: &str,
) -> anyhow::Result<String> {
    let (rig, host) = (cluster.rig()?, node + 1);
    let container = rig.containers(host, service)?.pop();
    let container = container.with_context(|| format!("no task of {service} on host {host}"))?;
    rig.docker(host, &["exec", &container, "sh", "-c", command])?.ok()
}

/// Returns the host names of all tasks that respond at `name` to the client on `node`.
fn backends(cluster: &Cluster, node: usize, name: &str) -> anyhow::Result<BTreeSet<String>> {
    let ask = format!(
        "for i in $(seq {REQUESTS}); do \
         who=$(printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 2 {name} 80 | tail -n 1); \
         [ -n \"$who\" ] || exit 1; echo $who; done"
    );
    let output = in_task(cluster, node, "client", &ask)?;
    Ok(output.lines().map(str::to_owned).collect())
}

fn address(cluster: &Cluster, node: usize, service: &str) -> anyhow::Result<String> {
    let shown = in_task(cluster, node, service, "ip -4 -o addr show dev eth0")?;
    let address = shown.split_whitespace().nth(3);
    Ok(address.with_context(|| format!("no address in {shown}"))?.to_owned())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn service_discovery_works_on_every_host_through_failures() -> anyhow::Result<()> {
    let Some(mut cluster) = cluster(1, 2)? else {
        return Ok(());
    };

    cluster.ctl_ok(0, &["network", "create", "front"])?;
    cluster.ctl_ok(0, &["network", "create", "back", "--internal"])?;

    let both = ["--replicas=3", "--network=front", "--network=name=back,alias=www"];
    create(&cluster, "web", &both, SERVER)?;
    create(&cluster, "client", &["--mode=global", "--network=back"], "exec sleep 900")?;
    let all_tasks = backends(&cluster, 0, "web")?;
    assert_eq!(all_tasks.len(), 3, "{all_tasks:?}");
    for node in [1, 2] {
        assert_eq!(backends(&cluster, node, "www")?, all_tasks);
    }

    // A replacement task inherits the addresses, possibly on different interfaces.
    let addresses = |cluster: &Cluster| {
        let list = "ip -4 -o addr | awk '$4 ~ /^10[.]/ {print $4}' | sort";
        in_task(cluster, 1, "web", list)
    };
    let (had, had_all) = (address(&cluster, 1, "web")?, addresses(&cluster)?);
    assert_eq!(had_all.lines().count(), 2, "{had_all}");
    let container = cluster.rig()?.containers(2, "web")?.remove(0);
    cluster.rig()?.docker(2, &["kill", &container])?.ok()?;
    cluster.wait("another task in its place", SOON, |cluster| {
        let again = cluster.rig()?.containers(2, "web")?.pop();
        Ok(again.is_some_and(|again| again != container).then_some(()))
    })?;
    assert_eq!(addresses(&cluster)?, had_all);

    // A stopped daemon leaves its last known state in place, so it must learn of the new task
    // first.
    cluster.wait("the new task to be asked", SOON, |cluster| {
        let all = backends(cluster, 2, "www")?;
        Ok((all.len() == 3 && all != all_tasks).then_some(()))
    })?;

    // Task traffic and DNS keep working while the node's daemon is stopped.
    let running = cluster.rig()?.containers(3, "web")?;
    cluster.stop(2)?;
    assert_eq!(backends(&cluster, 2, "www")?.len(), 3);
    let ping = format!("ping -c 1 -W 2 {}", had.trim_end_matches("/24"));
    in_task(&cluster, 2, "web", &ping)?;
    cluster.resume(2)?;
    cluster.wait("names on the node that is back", SOON, |cluster| {
        backends(cluster, 2, "www").map(|all| (all.len() == 3).then_some(()))
    })?;
    assert_eq!(cluster.rig()?.containers(3, "web")?, running);

    cluster.cut_power(2)?;
    cluster.wait("only living tasks to be asked", SOON, |cluster| {
        backends(cluster, 0, "web").map(Some)
    })?;

    let refused = cluster.ctl(0, &["network", "rm", "back"])?.refused(1)?;
    assert!(refused.contains("in use by service"), "{refused}");
    cluster.ctl_ok(0, &["service", "rm", "web", "client"])?;
    // Retry each separately: they may become unused at different times, and a second removal fails.
    for network in ["front", "back"] {
        cluster.wait(&format!("{network} to be removed"), SOON, |cluster| {
            cluster.ctl(0, &["network", "rm", network])?.ok().map(Some)
        })?;
    }
    Ok(())
}

/// Serves the client IP address and the task's host name.
pub(crate) const WHOAMI_SERVER: &str = "mkdir -p /www/cgi-bin; cd /www/cgi-bin; \
    printf '#!/bin/sh\\necho; echo $REMOTE_ADDR $(hostname)\\n' >who; chmod +x who; \
    exec httpd -f -p 80 -h /www";

/// Returns the host names of all tasks that respond to an external client on a published port.
fn published_backends(
    cluster: &Cluster,
    node: usize,
    port: u16,
) -> anyhow::Result<BTreeSet<String>> {
    let rig = cluster.rig()?;
    let url = format!("http://{}:{port}/cgi-bin/who", cluster.node(node).address);
    let client = format!("[::ffff:{}]", rig.client_address());
    let ask = |_| {
        let output = rig.client(&["wget", "-T", "2", "-qO-", &url])?;
        let (source, who) = output.trim().split_once(' ').context("no answer")?;
        ensure!(source == client, "the task takes {source} for {client}");
        Ok(who.to_owned())
    };
    (0..REQUESTS).map(ask).collect()
}

/// Opens connections to a port of several addresses, all from one port, and then uses them.
const FROM_ONE_PORT: &str = "
import socket, sys
port, held = 0, []
for host in sys.argv[2:]:
    held.append(s := socket.socket())
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    s.bind(('', port))
    port = s.getsockname()[1]
    s.settimeout(20)
    s.connect((host, int(sys.argv[1])))
for s in held:
    s.send(b'GET /cgi-bin/who HTTP/1.0\\r\\n\\r\\n')
    print(s.makefile().read())
";

/// Reuses one source port for all hosts, as the kernel of an external load balancer does. All
/// connections reach the same task.
fn check_source_port_reuse(cluster: &Cluster) -> anyhow::Result<()> {
    let rig = cluster.rig()?;
    let mut line = vec!["python3", "-c", FROM_ONE_PORT, "9090"];
    line.extend(cluster.nodes().iter().map(|node| node.address.as_str()));
    let output = rig.client(&line)?;
    ensure!(output.matches(&rig.client_address()).count() == 3, "{output}");
    Ok(())
}

/// Connects both from the host of the only `api` task and from the other hosts.
fn check_only_vip_traffic_is_tracked(cluster: &Cluster) -> anyhow::Result<()> {
    let rig = cluster.rig()?;
    let global = ["--mode=global", "--network=back"];
    create(cluster, "client", &global, "exec sleep 900")?;
    let resolve = |name: &str| {
        let ask = format!("nslookup -type=a {name} | awk '/^Address: / {{print $2}}'");
        anyhow::Ok(in_task(cluster, 0, "client", &ask)?.trim().to_owned())
    };
    let (virtual_ip, task) = (resolve("api")?, resolve("tasks.api")?);
    for node in 0..3 {
        let own = address(cluster, node, "client")?.replace("/24", "");
        let container = rig.containers(node + 1, "client")?.remove(0);
        let pid = rig.docker(node + 1, &["inspect", "-f", "{{.State.Pid}}", &container])?;
        let pid = pid.ok()?;
        let ask = |addresses: &[&str]| {
            let python = ["nsenter", "-n", "-t", pid.trim(), "python3", "-c"];
            let line = [&python[..], &[FROM_ONE_PORT, "80"], addresses].concat();
            let output = rig.on(node + 1, &line)?;
            let seen = output.matches(&format!(":{own}]")).count();
            ensure!(seen == addresses.len(), "{output}");
            let list = format!("ip -all netns exec conntrack -L -p tcp -s {own} --dport 80");
            let tracked = |host| rig.on(host, &["sh", "-c", &list]);
            let tracked = (1..=3).map(tracked).collect::<anyhow::Result<String>>()?;
            Ok(tracked.matches("dport=80 ").count())
        };
        assert_eq!(ask(&[&task])?, 0);
        // Both connections are tracked, and only on the client's node.
        assert_eq!(ask(&[&virtual_ip, &task])?, 2);
        ask(&[&task, &virtual_ip])?;
    }
    let has_it = |node: &usize| rig.containers(node + 1, "api").is_ok_and(|all| all.len() == 1);
    let node = (0..3).find(has_it).context("no task of api")?;
    let itself = "printf 'GET /cgi-bin/who HTTP/1.0\\r\\n\\r\\n' | nc -w 10 api 80";
    let output = in_task(cluster, node, "api", itself)?;
    ensure!(output.contains("[::ffff:"), "{output}");
    Ok(())
}

#[test]
fn the_routing_mesh_serves_on_every_host_and_keeps_the_client_ip() -> anyhow::Result<()> {
    let Some(mut cluster) = cluster(1, 2)? else {
        return Ok(());
    };
    create(
        &cluster,
        "web",
        &["--replicas=2", "--publish=8080:80", "--publish=127.0.0.1:8081:80"],
        WHOAMI_SERVER,
    )?;
    cluster.ctl_ok(0, &["network", "create", "back"])?;
    let on_network = ["--network=back", "--publish=published=9090,target=80"];
    create(&cluster, "api", &on_network, WHOAMI_SERVER)?;
    let all_tasks = published_backends(&cluster, 0, 8080)?;
    assert_eq!(all_tasks.len(), 2, "{all_tasks:?}");
    for node in [1, 2] {
        assert_eq!(published_backends(&cluster, node, 8080)?, all_tasks);
        assert_eq!(published_backends(&cluster, node, 9090)?.len(), 1);
    }
    check_source_port_reuse(&cluster)?;
    check_only_vip_traffic_is_tracked(&cluster)?;

    // Hosts can reach the port on themselves and on each other, wherever the tasks run.
    let at = |node: usize| cluster.node(node).address.clone();
    for (from, to) in [(0, "localhost".to_owned()), (0, at(0)), (1, at(0)), (0, at(1))] {
        let url = format!("http://{to}:8080/cgi-bin/who");
        for _ in 0..REQUESTS {
            let output = cluster.rig()?.on(from + 1, &["wget", "-T2", "-qO-", &url])?;
            ensure!(all_tasks.iter().any(|who| output.trim().ends_with(who)), "{output}");
        }
    }

    // A port published on localhost is open on every host, but only to local clients.
    for node in 0..3 {
        let ask = |address: &str| {
            let url = format!("http://{address}:8081/cgi-bin/who");
            cluster.rig()?.on(node + 1, &["wget", "-T2", "-qO-", &url])
        };
        ask("127.0.0.1")?;
        ensure!(ask(&at(node)).is_err() && ask(&at((node + 1) % 3)).is_err());
        ensure!(published_backends(&cluster, node, 8081).is_err());
    }

    cluster.cut_power(2)?;
    cluster.wait("only living tasks to be asked", SOON, |cluster| {
        Ok((published_backends(cluster, 0, 8080)?.len() == 2).then_some(()))
    })?;
    cluster.ctl_ok(0, &["service", "update", "--quiet", "--publish-rm=80", "web"])?;
    cluster.wait("the port to be closed", SOON, |cluster| {
        Ok(published_backends(cluster, 1, 8080).is_err().then_some(()))
    })
}

/// Replies `machine` to each datagram. It runs until its host is removed.
const UDP_SERVER: &str = "
import os, socket, sys
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind((sys.argv[1], int(sys.argv[2])))
if os.fork() == 0:
    os.setsid()
    os.closerange(0, 3)
    while True:
        server.sendto(b'machine', server.recvfrom(99)[1])
";

/// Sends a datagram to port 53 of an address, and prints the reply.
const UDP_CLIENT: &str = "
import socket, sys
client = socket.socket(type=socket.SOCK_DGRAM)
client.settimeout(2)
client.sendto(b'?', (sys.argv[1], 53))
print(client.recv(99).decode())
";

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_published_dns_server_leaves_the_resolver_of_the_machine_alone() -> anyhow::Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let rig = cluster.rig()?;
    rig.on(1, &["python3", "-c", UDP_SERVER, "127.0.0.53", "53"])?;
    rig.on(1, &["python3", "-c", UDP_SERVER, "0.0.0.0", "5353"])?;
    let ports = ["--publish=53:80/udp", "--publish=53:80"];
    create(&cluster, "dns", &ports, WHOAMI_SERVER)?;
    published_backends(&cluster, 0, 53)?;
    assert_eq!(rig.on(1, &["python3", "-c", UDP_CLIENT, "127.0.0.53"])?, "machine\n");

    // The report names the lowest shadowed port, so this also shows that 53 is not shadowed.
    let add = ["service", "update", "-q", "--publish-add=5353:81/udp", "dns"];
    cluster.ctl_ok(0, &add)?;
    cluster.wait("the hidden program to be reported", SOON, |cluster| {
        let node = cluster.ctl_ok(0, &["node", "inspect", "n1"])?;
        Ok(node.contains("published port 5353/udp takes").then_some(()))
    })
}
