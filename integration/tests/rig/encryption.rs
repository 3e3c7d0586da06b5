//! Encrypted networks and the encrypted routing mesh, checked by packet capture on the switch.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Role};

use crate::overlay::{create, in_task};
use crate::support::{SOON, cluster, empty_cluster};

const PAYLOAD: &str = "a-known-payload";

/// Serves the payload and a large file, and echoes lines at port 7.
const SERVER: &str = "mkdir /www; echo a-known-payload >/www/index.html; seq 50000 >/www/large; \
                      nc -ll -p 7 -e cat & httpd -h /www; exec sleep 900";

/// Sends a ping in cleartext VXLAN packets. Arguments: host, VNI, source, target.
const PING_IN_CLEARTEXT: &str = r#"
import socket, struct, sys
host, vni, source, target = sys.argv[1], int(sys.argv[2]), *map(socket.inet_aton, sys.argv[3:])
def summed(data, at):
    total = sum(struct.unpack(f"!{len(data) // 2}H", data))
    return data[:at] + struct.pack("!H", 0xFFFF - total % 0xFFFF) + data[at + 2:]
ip = summed(struct.pack("!BBHIBBH", 0x45, 0, 28, 0, 64, 1, 0) + source + target, 10)
frame = b"\2\n" + target + b"\2\n" + source + b"\x08\0" + ip + summed(b"\x08" + bytes(7), 2)
for _ in range(3):
    packet = struct.pack("!II", 0x08000000, vni << 8) + frame
    socket.socket(socket.AF_INET, socket.SOCK_DGRAM).sendto(packet, (host, 4789))
"#;

fn ctl(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>())
}

fn wait_output(cluster: &Cluster, line: &str, text: &str) -> Result<()> {
    cluster.wait(text, 3 * SOON, |cluster| {
        let output = cluster.ctl(0, &line.split(' ').collect::<Vec<_>>())?;
        let output = output.out + &output.err;
        ensure!(output.contains(text), "{output}");
        eprintln!("$ swarmctl {line}\n{output}");
        Ok(Some(()))
    })
}

fn sh(cluster: &Cluster, host: usize, script: &str) -> Result<String> {
    cluster.rig()?.on(host, &["sh", "-c", script])
}

/// Runs a server on a node, with extra flags.
fn serve(cluster: &Cluster, name: &str, node: &str, flags: &str) -> Result<()> {
    let flags = format!("--update-monitor=10ms --constraint=node.hostname=={node} {flags}");
    create(cluster, name, &flags.split(' ').collect::<Vec<_>>(), SERVER)
}

/// Whether the payload crosses the switch's port of host 2 in cleartext while `fetch` gets it.
fn is_visible(cluster: &Cluster, fetch: impl Fn() -> Result<String>) -> Result<bool> {
    let (rig, file) = (cluster.rig()?, cluster.dir().join("capture"));
    let file = file.display();
    let start = format!(
        "timeout 60 tcpdump -Z root -i p2 -U --immediate-mode -w {file} udp \
         >/dev/null 2>{file}.log & \
         echo $!; for i in $(seq 300); do grep -q listening {file}.log && break; sleep 0.1; done"
    );
    let pid = rig.client(&["sh", "-c", &format!("rm -f {file}.log; {start}")])?;
    cluster.wait("the payload", SOON, |_| Ok(fetch()?.contains(PAYLOAD).then_some(())))?;
    let stop = format!("sleep 1; kill {pid}");
    rig.client(&["sh", "-c", &stop])?;
    let captured = std::fs::read(file.to_string())?;
    ensure!(captured.len() > 500, "nothing was captured");
    Ok(String::from_utf8_lossy(&captured).contains(PAYLOAD))
}

/// Whether cleartext VXLAN reaches a task on host 2, from the client or from another node.
fn accepts_cleartext(cluster: &Cluster, network: &str, service: &str) -> Result<bool> {
    let pings = || in_task(cluster, 1, service, "grep ^Icmp: /proc/net/snmp | cut -d' ' -f2");
    let shown = ctl(cluster, &format!("network inspect {network}"))?;
    let vni = shown.split("vxlanid_list").nth(1).and_then(|rest| rest.split('"').nth(2));
    let shown = in_task(cluster, 1, service, "ip -4 -o addr show dev eth0")?;
    let target = shown.split_whitespace().nth(3).and_then(|a| a.split('/').next());
    let (vni, target) = vni.zip(target).context("no VNI or no address")?;
    let source = format!("{}.200", target.rsplit_once('.').context("no address")?.0);
    let (before, rig) = (pings()?, cluster.rig()?);
    let host = rig.address(2);
    let ping = ["python3", "-c", PING_IN_CLEARTEXT, &host, vni, &source, target];
    rig.client(&ping)?;
    rig.on(1, &ping)?;
    Ok(pings()? != before)
}

fn get(cluster: &Cluster, from: &str, name: &str) -> Result<String> {
    in_task(cluster, 0, from, &format!("timeout 20 wget -qO- http://{name}/"))
}

fn keys(cluster: &Cluster, host: usize, what: &str) -> Result<String> {
    sh(cluster, host, &format!("ip netns exec swarmd-wg wg show swarmd-wg {what}"))
}

fn drop_input(cluster: &Cluster, host: usize, rule: &str) -> Result<()> {
    let script = format!(
        "table ip test; delete table ip test; \
         table ip test {{ chain input {{ type filter hook input priority 0; {rule} }}; }}"
    );
    cluster.rig()?.on(host, &["nft", &script]).map(drop)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn an_encrypted_network_shows_nothing_on_the_wire_and_takes_no_cleartext() -> Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let stack = cluster.dir().join("stack.yml");
    let file = "services:\n  idle:\n    image: busybox\n    networks: [safe]\n    \
                deploy: {replicas: 0}\nnetworks:\n  safe:\n    driver_opts: {encrypted: ''}\n";
    std::fs::write(&stack, file)?;
    ctl(&cluster, &format!("stack deploy --resolve-image=never -c {} s", stack.display()))?;
    ctl(&cluster, "network create open")?;
    serve(&cluster, "secret", "n2", "--network=s_safe")?;
    serve(&cluster, "public", "n2", "--network=open")?;
    serve(&cluster, "client", "n1", "--network=s_safe --network=open")?;
    wait_output(&cluster, "node ls", "WireGuard (")?;
    ensure!(is_visible(&cluster, || get(&cluster, "client", "public"))?);
    ensure!(!is_visible(&cluster, || get(&cluster, "client", "secret"))?);
    ensure!(get(&cluster, "client", "secret/large?")?.ends_with("50000\n"));
    ensure!(accepts_cleartext(&cluster, "open", "public")?);
    ensure!(!accepts_cleartext(&cluster, "s_safe", "secret")?);

    // The daemon restores a lost interface with the same key.
    let key = keys(&cluster, 2, "public-key")?;
    sh(&cluster, 2, "ip -n swarmd-wg link del swarmd-wg")?;
    ensure!(!is_visible(&cluster, || get(&cluster, "client", "secret"))?);
    ensure!(keys(&cluster, 2, "public-key")? == key);

    drop_input(&cluster, 2, "udp dport 4790 drop;")?;
    wait_output(&cluster, "doctor", "open 4790/udp between the nodes")?;
    drop_input(&cluster, 2, "")?;

    // The removed node keeps its interface and its task, because its daemon is not notified.
    cluster.kill(1)?;
    ctl(&cluster, "node rm --force n2")?;
    cluster.wait("the peer to go", SOON, |cluster| {
        Ok(keys(cluster, 1, "peers")?.trim().is_empty().then_some(()))
    })?;
    ensure!(in_task(&cluster, 1, "secret", "timeout 5 wget -qO- http://client/").is_err());
    ctl(&cluster, "service rm client")?;
    cluster.stop(0)?;
    cluster.swarmd(0, &["leave", "--force"])?.ok()?;
    ensure!(sh(&cluster, 1, "ip netns; ss -Hlun sport = 4790")?.trim().is_empty());
    Ok(())
}

/// Prints how many processes and threads a host starts during the longest period of a check.
const COUNT_STARTS: &str =
    "first=$(sh -c 'echo $$'); sleep 31; last=$(sh -c 'echo $$'); echo $((last - first))";

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn an_idle_node_pauses_its_checks_and_still_repairs_its_network() -> Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    serve(&cluster, "web", "n2", "-p=8080:80")?;
    ctl(&cluster, "cluster update --encrypt-traffic")?;

    let url = format!("http://{}:8080/", cluster.rig()?.address(1));
    for damage in ["nft delete table ip swarmd_mesh", "ip -n swarmd-wg link del swarmd-wg"] {
        // The engine starts up to 20 in order to describe itself. The checks would add about 80.
        cluster.wait("the checks to pause", Duration::from_secs(300), |cluster| {
            let starts: u32 = sh(cluster, 1, COUNT_STARTS)?.trim().parse()?;
            ensure!(starts < 35, "{starts} processes and threads have started");
            Ok(Some(()))
        })?;

        sh(&cluster, 1, damage)?;
        cluster.wait("the repair", Duration::from_secs(60), |cluster| {
            let page = cluster.rig()?.client(&["curl", "-sm2", &url])?;
            Ok(page.contains(PAYLOAD).then_some(()))
        })?;
    }
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn encryption_is_not_reported_as_on_while_a_node_may_send_cleartext() -> Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let turn_on = |cluster: &Cluster| {
        let output = cluster.ctl(0, &["cluster", "update", "--encrypt-traffic"])?;
        output.refused(3)
    };
    // A stopped node stays disconnected, instead of going down, only while it has a task.
    serve(&cluster, "web", "n2", "--replicas=1")?;
    cluster.stop(1)?;
    let waiting = turn_on(&cluster)?;
    let hint = "not connected to a manager: n2\nhint: start swarmd there";
    ensure!(waiting.contains(hint), "{waiting}");
    wait_output(&cluster, "alert ls", "encryption-pending")?;
    wait_output(&cluster, "doctor", "start swarmd on n2")?;
    ctl(&cluster, "cluster update --encrypt-traffic=false")?;

    cluster.resume(1)?;
    cluster.kill(1)?;
    wait_output(&cluster, "node ls", "Down")?;
    let (partly, doubt) = (turn_on(&cluster)?, "containers on n2 may still send cleartext");
    ensure!(partly.contains(doubt), "{partly}");
    wait_output(&cluster, "cluster status", doubt)?;
    wait_output(&cluster, "node ls", "Unconfirmed")?;
    wait_output(&cluster, "alert ls", "node-unencrypted")?;
    wait_output(&cluster, "doctor", "traffic only on the nodes that are up")?;

    // A node that has confirmed the switch keeps encrypting without its daemon.
    cluster.resume(1)?;
    cluster.wait("both nodes to encrypt", SOON, |cluster| {
        let listed = ctl(cluster, "node ls")?;
        Ok((listed.matches("WireGuard (").count() == 2).then_some(()))
    })?;
    cluster.kill(1)?;
    wait_output(&cluster, "node ls", "Down")?;
    ctl(&cluster, "cluster update --encrypt-traffic")?;
    wait_output(&cluster, "doctor", "all networks and the routing mesh")
}

/// A shell script that sends numbered lines over one connection until the file `stop` exists, and
/// records those that come back.
fn chatter(dir: &str, nc: &str, to: &str) -> String {
    format!(
        "cd {dir}; (n=0; until [ -e stop ] || [ $n = 3000 ]; do n=$((n+1)); \
         echo $n $(seq 900); sleep 0.2; done; echo end; sleep 10) 2>/dev/null </dev/null | \
         {nc} {to} >echoed 2>&1 &"
    )
}

/// Ends [`chatter`]. Unless every line came back, it shows how far the connection got and fails.
const CHECK_CHATTER: &str = "touch stop; tail -n 1 echoed | grep -qx end && \
                             awk '$1 != NR && $1 != \"end\" {exit 1}' echoed || \
                             { wc -l echoed; tail -n 1 echoed | cut -c-80; pgrep -l nc; exit 1; }";

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn connections_outlast_turning_encryption_on_rotating_keys_and_restarts() -> Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    ctl(&cluster, "network create front")?;
    serve(&cluster, "web", "n2", "--network=front -p=8080:80 -p=8007:7")?;
    serve(&cluster, "client", "n1", "--network=front")?;
    let entry = cluster.rig()?.address(1);
    let through_mesh = |cluster: &Cluster| {
        let url = format!("http://{entry}:8080/");
        cluster.rig()?.client(&["curl", "-sm20", &url])
    };
    ensure!(is_visible(&cluster, || through_mesh(&cluster))?);
    let [outside, own] = ["outside", "own"].map(|name| cluster.dir().join(name));
    [&outside, &own].into_iter().try_for_each(std::fs::create_dir)?;
    let (outside, own) = (outside.display().to_string(), own.display().to_string());
    let from_outside = chatter(&outside, "busybox nc", &format!("{entry} 8007"));
    cluster.rig()?.client(&["sh", "-c", &from_outside])?;
    sh(&cluster, 1, &chatter(&own, "busybox nc", "127.0.0.1 8007"))?;
    in_task(&cluster, 0, "client", &chatter("/", "nc", "web 7"))?;
    cluster.wait("the connections to open", SOON, |cluster| {
        in_task(cluster, 0, "client", "grep -q '^1 ' /echoed")?;
        let both = format!("grep -q '^1 ' {outside}/echoed && grep -q '^1 ' {own}/echoed");
        sh(cluster, 1, &both).map(Some)
    })?;

    // Encryption stays pending while the port is blocked, and then starts automatically.
    drop_input(&cluster, 2, "udp dport 4790 drop;")?;
    let stderr = cluster.ctl(0, &["cluster", "update", "--encrypt-traffic"])?.refused(3)?;
    ensure!(stderr.contains("open 4790/udp"), "{stderr}");
    wait_output(&cluster, "node ls", "traffic is not encrypted yet")?;
    drop_input(&cluster, 2, "")?;
    wait_output(&cluster, "doctor", "encrypts all networks and the routing mesh")?;
    ensure!(!is_visible(&cluster, || through_mesh(&cluster))?);
    ensure!(!is_visible(&cluster, || get(&cluster, "client", "web"))?);
    ensure!(!accepts_cleartext(&cluster, "front", "web")?);
    ensure!(get(&cluster, "client", "web/large?")?.ends_with("50000\n"));

    let old = keys(&cluster, 2, "public-key")?;
    ctl(&cluster, "cluster rotate-traffic-keys")?;
    let new = cluster.wait("a new key", SOON, |cluster| {
        Ok(Some(keys(cluster, 2, "public-key")?).filter(|key| *key != old))
    })?;
    for node in [1, 0] {
        cluster.stop(node)?;
        ensure!(through_mesh(&cluster)?.contains(PAYLOAD));
        cluster.resume(node)?;
    }
    ensure!(!is_visible(&cluster, || through_mesh(&cluster))?);
    ensure!(keys(&cluster, 1, "peers")? == new);
    ctl(&cluster, "cluster update --encrypt-traffic=false")?;
    cluster.wait("cleartext", SOON, |cluster| {
        Ok(is_visible(cluster, || through_mesh(cluster))?.then_some(()))
    })?;
    every_line_came_back(&cluster, &outside, &own)
}

fn every_line_came_back(cluster: &Cluster, outside: &str, own: &str) -> Result<()> {
    cluster.wait("every line to come back", SOON, |cluster| {
        let results = [
            in_task(cluster, 0, "client", &format!("cd /; {CHECK_CHATTER}")),
            sh(cluster, 1, &format!("cd {outside}; {CHECK_CHATTER}")),
            sh(cluster, 1, &format!("cd {own}; {CHECK_CHATTER}")),
        ];
        let failures = results.map(|result| result.err().map(|error| error.to_string()));
        ensure!(failures == [None, None, None], "task, outside, own: {failures:?}");
        Ok(Some(()))
    })
}

/// Gives some packets from port 7 a sequence number far outside the TCP window, which is how old
/// kernels see a delayed packet. One of the two numbers is always ahead of the window.
const STRAY_PACKETS: &str = "table ip stray { chain out { type filter hook output priority 0; \
    tcp sport 7 tcp flags & (syn | psh) == psh numgen inc mod 7 0 tcp sequence set 1; \
    tcp sport 7 tcp flags & (syn | psh) == psh numgen inc mod 7 3 tcp sequence set 2147483649; \
    }; }";

/// Conntrack marks such a packet invalid and skips NAT. A client that receives it has no matching
/// connection, and sends the task a reset.
#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn connections_outlast_packets_outside_the_tcp_window() -> Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    ctl(&cluster, "network create front")?;
    serve(&cluster, "web", "n1", "--network=front -p=8007:7")?;
    serve(&cluster, "client", "n1", "--network=front")?;
    let rig = cluster.rig()?;
    let server = rig.containers(1, "web")?.pop().context("no server")?;
    let enter = format!("nsenter -n -t $(docker inspect -f '{{{{.State.Pid}}}}' {server})");
    sh(&cluster, 1, &format!("{enter} nft '{STRAY_PACKETS}'"))?;
    let entry = format!("{} 8007", rig.address(2));
    cluster.wait("the mesh", SOON, |_| {
        let probe = format!("busybox nc -w 2 {entry} </dev/null");
        rig.client(&["sh", "-c", &probe]).map(Some)
    })?;
    let [outside, own] = ["outside", "own"].map(|name| cluster.dir().join(name));
    let (outside, own) = (outside.display().to_string(), own.display().to_string());
    sh(&cluster, 1, &format!("mkdir {outside} {own}"))?;
    rig.client(&["sh", "-c", &chatter(&outside, "busybox nc", &entry)])?;
    sh(&cluster, 1, &chatter(&own, "busybox nc", "127.0.0.1 8007"))?;
    in_task(&cluster, 0, "client", &chatter("/", "nc", "web 7"))?;
    cluster.wait("50 lines on each connection", SOON, |cluster| {
        let has_50 = |dir: &str| format!("grep -q '^50 ' {dir}/echoed");
        let has = [
            in_task(cluster, 0, "client", &has_50("")).is_ok(),
            sh(cluster, 1, &has_50(&outside)).is_ok(),
            sh(cluster, 1, &has_50(&own)).is_ok(),
        ];
        ensure!(has == [true; 3], "task, outside, own: {has:?}");
        Ok(Some(()))
    })?;
    every_line_came_back(&cluster, &outside, &own)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn nodes_use_the_chosen_address_and_port_also_behind_nat_and_never_without_wireguard() -> Result<()>
{
    let Some(mut cluster) = empty_cluster(3)? else {
        return Ok(());
    };
    sh(&cluster, 1, "ip addr add 198.18.0.101/24 dev eth0")?;
    // Host 2 is reached only through the connections that it opens, and from another port.
    let nat = "table ip test_nat { chain out { type nat hook postrouting priority 0; \
               udp sport 5001 snat to 198.18.0.2:40000; }; }";
    cluster.rig()?.on(2, &["nft", nat])?;
    drop_input(&cluster, 2, "iifname eth0 udp sport 5001 ct state new drop;")?;
    let first = cluster.add(&[]);
    let init = ["init", "--encrypt-traffic", "--data-path-port=5000"];
    let wrong = [&init[..], &["--data-path-addr=198.18.0.77"]].concat();
    let stderr = cluster.swarmd(first, &wrong)?.refused(1)?;
    ensure!(stderr.contains("not an address of this machine"), "{stderr}");
    cluster.start(first, &[&init[..], &["--data-path-addr=198.18.0.101"]].concat())?;
    cluster.ready(first)?;
    cluster.join(first, Role::Worker, &[])?;
    let third = cluster.join(first, Role::Worker, &[])?;
    cluster.stop(third)?;
    let tool = hide_wireguard(&cluster, 3)?;
    cluster.resume(third)?;

    ctl(&cluster, "network create front")?;
    serve(&cluster, "web", "n2", "--network=front")?;
    serve(&cluster, "client", "n1", "--network=front")?;
    ensure!(!is_visible(&cluster, || get(&cluster, "client", "web"))?);
    ensure!(keys(&cluster, 1, "endpoints")?.contains("198.18.0.2:40000"));
    wait_output(&cluster, "node ls --format {{.DataPathAddr}}", "198.18.0.101")?;
    ctl(&cluster, "cluster rotate-traffic-keys")?;
    ensure!(!is_visible(&cluster, || get(&cluster, "client", "web"))?);

    let waits = "service create -d --no-resolve-image --name=waits --network=front \
                 --constraint=node.hostname==n3 busybox sleep 900";
    ctl(&cluster, waits)?;
    wait_output(&cluster, "node ls", "install wireguard-tools")?;
    wait_output(&cluster, "task explain waits.1", "cannot encrypt traffic, which needs")?;
    sh(&cluster, 3, &format!("umount {tool}"))?;
    cluster.wait_running(0, "waits", 1, 2 * SOON)?;

    sh(&cluster, 1, "ip link set eth0 mtu 1400")?;
    cluster.wait("the MTU to follow", SOON, |cluster| {
        let link = sh(cluster, 1, "ip -n swarmd-wg link show swarmd-wg")?;
        Ok(link.contains(" mtu 1320 ").then_some(()))
    })
}

/// Makes `wg` unusable on a host, and returns the path to unmount.
fn hide_wireguard(cluster: &Cluster, host: usize) -> Result<String> {
    let tool = sh(cluster, host, "command -v wg")?.trim().to_owned();
    sh(cluster, host, &format!("mount --bind /dev/null {tool}"))?;
    Ok(tool)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_new_cluster_encrypts_and_refuses_a_join_that_could_not() -> Result<()> {
    let Some(mut cluster) = empty_cluster(2)? else {
        return Ok(());
    };
    let (first, second) = (cluster.add(&[]), cluster.add(&[]));
    let tool = hide_wireguard(&cluster, 1)?;
    hide_wireguard(&cluster, 2)?;
    cluster.node_mut(first).encrypts_by_default = true;
    cluster.start(first, &["init"])?;
    cluster.ready(first)?;
    ensure!(cluster.node(first).stdout_text().contains("install wireguard-tools"));
    ctl(&cluster, "network create front")?;
    serve(&cluster, "client", "n1", "--network=front")?;

    let (token, seed) = (cluster.token(first, Role::Worker)?, cluster.node(first).endpoint());
    let join = ["join", "--detach", "--token", &token, &seed];
    let refuses = |cluster: &Cluster, cause: &str| {
        let stderr = cluster.swarmd(second, &join)?.refused(1)?;
        ensure!(stderr.contains(cause), "{stderr}");
        ensure!(cluster.list_nodes(first)?.len() == 1, "the refused machine is a node");
        Ok(())
    };
    refuses(&cluster, "this machine needs swarmd with Docker, wireguard-tools")?;
    sh(&cluster, 2, &format!("umount {tool}"))?;
    refuses(&cluster, "node n1 needs")?;

    sh(&cluster, 1, &format!("umount {tool}"))?;
    drop_input(&cluster, 2, "udp dport 4790 drop;")?;
    refuses(&cluster, "open 4790/udp")?;
    drop_input(&cluster, 2, "")?;

    cluster.wait("n1 to find WireGuard", 3 * SOON, |cluster| {
        Ok(ctl(cluster, "node inspect n1")?.contains("swarmd-wireguard").then_some(()))
    })?;
    cluster.start(second, &["join", "--token", &token, &seed])?;
    cluster.ready(second)?;
    serve(&cluster, "web", "n2", "--network=front")?;
    ensure!(!is_visible(&cluster, || get(&cluster, "client", "web"))?);
    Ok(())
}
