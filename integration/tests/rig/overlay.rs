//! Overlay networks across hosts, and the routing mesh.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use integration::Cluster;

use crate::support::{SOON, cluster, service};

/// Serves the task's host name.
pub(crate) const SERVER: &str =
    "mkdir /www; hostname >/www/index.html; exec httpd -f -p 80 -h /www";

/// Enough requests to reach each of three tasks, except in about one run of 30,000.
const QUESTIONS: usize = 30;

pub(crate) fn create(
    cluster: &Cluster,
    name: &str,
    flags: &[&str],
    command: &str,
) -> anyhow::Result<()> {
    service(cluster, 0, name, flags, &["sh", "-c", command])
}

/// Runs a shell command in a service's task on a node, and returns its output.
pub(crate) fn within(
    cluster: &Cluster,
    node: usize,
    service: &str,
    command: &str,
) -> anyhow::Result<String> {
    let (rig, host) = (cluster.rig()?, node + 1);
    let container = rig.containers(host, service)?.pop();
    let container = container.with_context(|| format!("no task of {service} on host {host}"))?;
    rig.docker(host, &["exec", &container, "sh", "-c", command])?
        .ok()
}

/// Returns the host names of all tasks that respond at `name` to the client on `node`.
fn answering(cluster: &Cluster, node: usize, name: &str) -> anyhow::Result<BTreeSet<String>> {
    let ask = format!(
        "for i in $(seq {QUESTIONS}); do \
         who=$(printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 2 {name} 80 | tail -n 1); \
         [ -n \"$who\" ] || exit 1; echo $who; done"
    );
    let said = within(cluster, node, "client", &ask)?;
    Ok(said.lines().map(str::to_owned).collect())
}

fn address(cluster: &Cluster, node: usize, service: &str) -> anyhow::Result<String> {
    let shown = within(cluster, node, service, "ip -4 -o addr show dev eth0")?;
    let address = shown.split_whitespace().nth(3);
    Ok(address
        .with_context(|| format!("no address in {shown}"))?
        .to_owned())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn tasks_reach_a_service_by_its_name_from_every_host_whatever_becomes_of_its_tasks()
-> anyhow::Result<()> {
    let Some(mut cluster) = cluster(1, 2)? else {
        return Ok(());
    };
    cluster.ctl_ok(0, &["network", "create", "front"])?;
    cluster.ctl_ok(0, &["network", "create", "back", "--internal"])?;
    let both = [
        "--replicas=3",
        "--network=front",
        "--network=name=back,alias=www",
    ];
    create(&cluster, "web", &both, SERVER)?;
    create(
        &cluster,
        "client",
        &["--mode=global", "--network=back"],
        "exec sleep 900",
    )?;
    let everybody = answering(&cluster, 0, "web")?;
    assert_eq!(everybody.len(), 3, "{everybody:?}");
    for node in [1, 2] {
        assert_eq!(answering(&cluster, node, "www")?, everybody);
    }

    // A replacement task inherits the addresses, possibly on different interfaces.
    let addresses = |cluster: &Cluster| {
        let list = "ip -4 -o addr | awk '$4 ~ /^10[.]/ {print $4}' | sort";
        within(cluster, 1, "web", list)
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
        let all = answering(cluster, 2, "www")?;
        Ok((all.len() == 3 && all != everybody).then_some(()))
    })?;

    // Task traffic and DNS keep working while the node's daemon is stopped.
    let running = cluster.rig()?.containers(3, "web")?;
    cluster.stop(2)?;
    assert_eq!(answering(&cluster, 2, "www")?.len(), 3);
    let ping = format!("ping -c 1 -W 2 {}", had.trim_end_matches("/24"));
    within(&cluster, 2, "web", &ping)?;
    cluster.resume(2)?;
    cluster.wait("names on the node that is back", SOON, |cluster| {
        answering(cluster, 2, "www").map(|all| (all.len() == 3).then_some(()))
    })?;
    assert_eq!(cluster.rig()?.containers(3, "web")?, running);

    cluster.cut_power(2)?;
    cluster.wait("only living tasks to be asked", SOON, |cluster| {
        answering(cluster, 0, "web").map(Some)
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
pub(crate) const WITNESS: &str = "mkdir -p /www/cgi-bin; cd /www/cgi-bin; \
    printf '#!/bin/sh\\necho; echo $REMOTE_ADDR $(hostname)\\n' >who; chmod +x who; \
    exec httpd -f -p 80 -h /www";

/// Returns the host names of all tasks that respond to an external client on a published port.
fn answering_outside(
    cluster: &Cluster,
    node: usize,
    port: u16,
) -> anyhow::Result<BTreeSet<String>> {
    let rig = cluster.rig()?;
    let url = format!("http://{}:{port}/cgi-bin/who", cluster.node(node).address);
    let client = format!("[::ffff:{}]", rig.client_address());
    let ask = |_| {
        let said = rig.client(&["wget", "-T", "2", "-qO-", &url])?;
        let (asker, who) = said.trim().split_once(' ').context("no answer")?;
        ensure!(asker == client, "the task takes {asker} for {client}");
        Ok(who.to_owned())
    };
    (0..QUESTIONS).map(ask).collect()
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
fn one_port_of_a_client_asks_all_hosts(cluster: &Cluster) -> anyhow::Result<()> {
    let rig = cluster.rig()?;
    let mut line = vec!["python3", "-c", FROM_ONE_PORT, "9090"];
    line.extend(cluster.nodes().iter().map(|node| node.address.as_str()));
    let said = rig.client(&line)?;
    ensure!(said.matches(&rig.client_address()).count() == 3, "{said}");
    Ok(())
}

/// Connects both from the host of the only `api` task and from the other hosts.
fn only_what_meets_by_virtual_address_is_tracked(cluster: &Cluster) -> anyhow::Result<()> {
    let rig = cluster.rig()?;
    let global = ["--mode=global", "--network=back"];
    create(cluster, "client", &global, "exec sleep 900")?;
    let meaning = |name: &str| {
        let ask = format!("nslookup -type=a {name} | awk '/^Address: / {{print $2}}'");
        anyhow::Ok(within(cluster, 0, "client", &ask)?.trim().to_owned())
    };
    let (virtual_ip, task) = (meaning("api")?, meaning("tasks.api")?);
    for node in 0..3 {
        let own = address(cluster, node, "client")?.replace("/24", "");
        let container = rig.containers(node + 1, "client")?.remove(0);
        let pid = rig.docker(node + 1, &["inspect", "-f", "{{.State.Pid}}", &container])?;
        let pid = pid.ok()?;
        let ask = |addresses: &[&str]| {
            let python = ["nsenter", "-n", "-t", pid.trim(), "python3", "-c"];
            let line = [&python[..], &[FROM_ONE_PORT, "80"], addresses].concat();
            let said = rig.on(node + 1, &line)?;
            let seen = said.matches(&format!(":{own}]")).count();
            ensure!(seen == addresses.len(), "{said}");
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
    let has_it = |node: &usize| {
        rig.containers(node + 1, "api")
            .is_ok_and(|all| all.len() == 1)
    };
    let node = (0..3).find(has_it).context("no task of api")?;
    let itself = "printf 'GET /cgi-bin/who HTTP/1.0\\r\\n\\r\\n' | nc -w 10 api 80";
    let said = within(cluster, node, "api", itself)?;
    ensure!(said.contains("[::ffff:"), "{said}");
    Ok(())
}

#[test]
fn a_published_port_of_every_host_leads_to_the_tasks_which_see_who_asks() -> anyhow::Result<()> {
    let Some(mut cluster) = cluster(1, 2)? else {
        return Ok(());
    };
    create(
        &cluster,
        "web",
        &[
            "--replicas=2",
            "--publish=8080:80",
            "--publish=127.0.0.1:8081:80",
        ],
        WITNESS,
    )?;
    cluster.ctl_ok(0, &["network", "create", "back"])?;
    let on_network = ["--network=back", "--publish=published=9090,target=80"];
    create(&cluster, "api", &on_network, WITNESS)?;
    let everybody = answering_outside(&cluster, 0, 8080)?;
    assert_eq!(everybody.len(), 2, "{everybody:?}");
    for node in [1, 2] {
        assert_eq!(answering_outside(&cluster, node, 8080)?, everybody);
        assert_eq!(answering_outside(&cluster, node, 9090)?.len(), 1);
    }
    one_port_of_a_client_asks_all_hosts(&cluster)?;
    only_what_meets_by_virtual_address_is_tracked(&cluster)?;

    // Hosts can reach the port on themselves and on each other, wherever the tasks run.
    let at = |node: usize| cluster.node(node).address.clone();
    for (asks, asked) in [
        (0, "localhost".to_owned()),
        (0, at(0)),
        (1, at(0)),
        (0, at(1)),
    ] {
        let url = format!("http://{asked}:8080/cgi-bin/who");
        for _ in 0..QUESTIONS {
            let said = cluster
                .rig()?
                .on(asks + 1, &["wget", "-T2", "-qO-", &url])?;
            ensure!(
                everybody.iter().any(|who| said.trim().ends_with(who)),
                "{said}"
            );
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
        ensure!(answering_outside(&cluster, node, 8081).is_err());
    }

    cluster.cut_power(2)?;
    cluster.wait("only living tasks to be asked", SOON, |cluster| {
        Ok((answering_outside(cluster, 0, 8080)?.len() == 2).then_some(()))
    })?;
    cluster.ctl_ok(
        0,
        &["service", "update", "--quiet", "--publish-rm=80", "web"],
    )?;
    cluster.wait("the port to be closed", SOON, |cluster| {
        Ok(answering_outside(cluster, 1, 8080).is_err().then_some(()))
    })
}

/// Replies `machine` to each datagram. It runs until its host is removed.
const ANSWERS: &str = "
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
const ASKS: &str = "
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
    rig.on(1, &["python3", "-c", ANSWERS, "127.0.0.53", "53"])?;
    rig.on(1, &["python3", "-c", ANSWERS, "0.0.0.0", "5353"])?;
    let ports = ["--publish=53:80/udp", "--publish=53:80"];
    create(&cluster, "dns", &ports, WITNESS)?;
    answering_outside(&cluster, 0, 53)?;
    assert_eq!(
        rig.on(1, &["python3", "-c", ASKS, "127.0.0.53"])?,
        "machine\n"
    );

    // The report names the lowest shadowed port, so this also shows that 53 is not shadowed.
    let add = [
        "service",
        "update",
        "-q",
        "--publish-add=5353:81/udp",
        "dns",
    ];
    cluster.ctl_ok(0, &add)?;
    cluster.wait("the hidden program to be reported", SOON, |cluster| {
        let node = cluster.ctl_ok(0, &["node", "inspect", "n1"])?;
        Ok(node.contains("published port 5353/udp takes").then_some(()))
    })
}
