//! Ports restricted to an address, interface or node, and engines that block the routing mesh.

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::backups::{assert_has, ctl, file};
use crate::ipv6::add_ipv6;
use crate::overlay::{SERVER, create};
use crate::support::{SOON, cluster, empty_cluster};

const PROJECT: &str = r#"
services:
  web:
    image: busybox:latest
    command: [sh, -c, "mkdir /www; hostname >/www/index.html; exec httpd -f -p 80 -h /www"]
    stop_signal: SIGKILL
    deploy: {placement: {constraints: [node.hostname==n2]}}
    ports:
      - 198.18.0.101:8001:80
      - "[2001:2::1]:8002:80"
      - {published: 8003, target: 80, x-interface: eth0}
      - {published: 8004, target: 80, x-interface: eth9}
      - {published: 8005, target: 80, x-constraints: [node.labels.edge==true]}
      - 198.18.0.77:8006:80
networks:
  default: {enable_ipv6: true}
"#;

/// The addresses of the two hosts.
const ADDRESSES: [&str; 5] =
    ["198.18.0.1", "198.18.0.101", "[2001:2::1]", "198.18.0.2", "[2001:2::2]"];

/// Waits until a port answers the client at exactly these of [`ADDRESSES`], and is refused at the
/// others.
fn wait_open_at(cluster: &Cluster, port: u16, open: &[usize]) -> Result<()> {
    let ask = |at: &str| format!("curl -so /dev/null -m 3 'http://{at}:{port}/'; echo $?; ");
    let script: String = ADDRESSES.map(ask).concat();
    let code = |n| if open.contains(&n) { "0\n" } else { "7\n" };
    let expected: String = (0..ADDRESSES.len()).map(code).collect();
    cluster.wait(&format!("port {port} at {open:?}"), SOON, |cluster| {
        let codes = cluster.rig()?.client(&["sh", "-c", &script])?;
        ensure!(codes == expected, "{codes:?}");
        Ok(Some(()))
    })
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_port_is_open_only_at_its_address_its_interface_or_its_nodes() -> Result<()> {
    let Some(mut cluster) = empty_cluster(2)? else {
        return Ok(());
    };
    add_ipv6(&cluster, 2)?;
    let add = |cluster: &Cluster, address: &str| {
        let line = ["ip", "addr", "add", address, "dev", "eth0"];
        cluster.rig()?.on(1, &line)
    };
    add(&cluster, "198.18.0.101/24")?;
    cluster.form(1, 1)?;
    let project = file(&cluster, "compose.yaml", PROJECT)?;
    let deploy = format!("stack deploy --resolve-image=never -c {project} shop");
    let done = ctl(&cluster, 0, &deploy)?;
    for warning in [
        "port 8004 is closed: no node has eth9",
        "port 8005 is closed: no node matches node.labels.edge==true",
        "port 8006 is closed: no node has 198.18.0.77",
    ] {
        assert_has(&done.err, warning);
    }
    // Each warning is printed when it arises, and the summary only counts it.
    assert_eq!(done.err.matches("is closed").count(), 3);
    assert_has(&done.err, "3 printed above");
    done.ok()?;
    wait_open_at(&cluster, 8001, &[1])?;
    wait_open_at(&cluster, 8002, &[2])?;
    wait_open_at(&cluster, 8003, &[0, 1, 2, 3, 4])?;
    for closed in [8004, 8005, 8006] {
        wait_open_at(&cluster, closed, &[])?;
    }
    for (change, open) in [
        ("--label-add edge=true n1", &[0, 1, 2][..]),
        ("--label-add edge=true n2", &[0, 1, 2, 3, 4]),
        ("--label-rm edge n1", &[3, 4]),
    ] {
        ctl(&cluster, 0, &format!("node update {change}"))?.ok()?;
        wait_open_at(&cluster, 8005, open)?;
    }
    // A floating address needs no change in the cluster.
    add(&cluster, "198.18.0.77/24")?;
    cluster.rig()?.client(&["curl", "-sSm", "10", "http://198.18.0.77:8006/"])?;
    assert_has(ctl(&cluster, 0, "service ls")?.ok()?, "198.18.0.101:8001->80/tcp");
    Ok(())
}

const DEFAULTS: &str = r#"
x-server: &server
  image: busybox:latest
  pull_policy: never
  command: [sh, -c, "mkdir /www; hostname >/www/index.html; exec httpd -f -p 80 -h /www"]
  stop_signal: SIGKILL
services:
  home:
    <<: *server
    deploy: {placement: {constraints: [node.hostname==n2]}}
    ports: ["8001:80", {published: 8002, target: 80, mode: ingress}, "0.0.0.0:8003:80"]
  db:
    <<: *server
    image: redis:test
    ports: ["8004:80"]
"#;

#[test]
#[ignore = "soak: waits for nodes to look at their firewalls"]
fn compose_up_opens_a_port_only_where_it_was_meant_to() -> Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    for host in [1, 2] {
        cluster.rig()?.docker(host, &["tag", "busybox:latest", "redis:test"])?.ok()?;
    }

    let project = file(&cluster, "compose.yaml", DEFAULTS)?;
    let done = ctl(&cluster, 0, &format!("compose -f {project} -p shop up -d"))?;
    assert_has(&done.err, "home, on n2;");
    assert_has(&done.err, "127.0.0.1:8004->80/tcp");
    done.ok()?;

    let wait_answers = |port: u16, expected: &str| {
        let script = format!(
            "for host in 1 2; do curl -so /dev/null -m 3 http://198.18.0.$host:{port}/ \
             && printf n$host; done; true"
        );
        cluster.wait(&format!("port {port} on {expected:?}"), SOON * 3, |cluster| {
            let hosts = cluster.rig()?.client(&["sh", "-c", &script])?;
            ensure!(hosts == expected, "{hosts:?}");
            Ok(Some(()))
        })
    };
    for (port, hosts) in [(8002, "n1n2"), (8001, "n2"), (8003, "n2"), (8004, "")] {
        wait_answers(port, hosts)?;
    }
    for url in ["http://127.0.0.1:8001/", "http://127.0.0.1:8004/"] {
        cluster.rig()?.on(1, &["curl", "-sSm", "10", url])?;
    }

    // These are the rules of a ufw that denies two of the ports.
    let ufw = "iptables -N ufw-before-input; iptables -N ufw-user-input; \
               iptables -A ufw-before-input -j ufw-user-input; \
               iptables -A ufw-user-input -p tcp -m multiport --dports 8002,8003 -j DROP";
    cluster.rig()?.on(2, &["sh", "-ec", ufw])?;
    for (port, hosts) in [(8002, "n1"), (8001, "n2"), (8003, "n2")] {
        wait_answers(port, hosts)?;
    }
    Ok(())
}

/// Each port leads to port 80, except for that of the database behind `vpn`.
const ON_THE_HOST: &str = r#"
x-server: &server {stop_signal: SIGKILL, pull_policy: never, command: httpd -f -p 80}
services:
  web: {<<: *server, image: busybox, ports: [{published: 8001, target: 80, mode: host ADDRESS}]}
  db: {<<: *server, image: "redis:test", ports: [{published: 8002, target: 80, mode: host}]}
  vpn: {<<: *server, image: busybox, ports: ["8003:80", "8004:6379"]}
  inner: {<<: *server, image: "redis:test", command: httpd -f -p 6379, network_mode: "service:vpn"}
"#;

#[test]
#[ignore = "soak: waits for a node to look at its firewall"]
fn the_defaults_cover_ports_in_mode_host_and_shared_namespaces() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let rig = cluster.rig()?;
    rig.docker(1, &["tag", "busybox:latest", "redis:test"])?.ok()?;

    let up = |address: &str, flags: &str| {
        let project = file(&cluster, "compose.yaml", &ON_THE_HOST.replace("ADDRESS", address))?;
        ctl(&cluster, 0, &format!("compose -f {project} -p shop up -d{flags}"))
    };
    let answering = |host: &str| {
        format!(
            "for p in 1 2 3 4; do curl -so /dev/null -m 3 {host}:800$p && printf $p; done; true"
        )
    };
    let wait_open = |expected: &str| {
        cluster.wait(&format!("the ports {expected} to be open"), SOON * 4, |_| {
            let open = rig.client(&["sh", "-c", &answering(&rig.address(1))])?;
            let local = rig.on(1, &["sh", "-c", &answering("127.0.0.1")])?;
            ensure!(open == expected && local == "1234", "{open:?} and {local:?} answer");
            Ok(Some(()))
        })
    };

    up("", "")?.ok()?;
    wait_open("13")?;

    let deny = "iptables -A ufw-user-input -p tcp --dport 8001 -j DROP";
    let ufw = "iptables -N ufw-before-input; iptables -N ufw-user-input; \
               iptables -A ufw-before-input -j ufw-user-input";
    rig.on(1, &["sh", "-ec", &format!("{ufw}; {deny}")])?;
    wait_open("3")?;

    up(", host_ip: 0.0.0.0", "")?.ok()?;
    wait_open("13")?;

    assert_has(up("", "")?.refused(1)?, "8001/tcp closes on n1, where the firewall");
    assert_has(up("", " --accept")?.err, "closed by the firewall of n1");
    wait_open("3")?;

    rig.on(1, &["iptables", "-F", "ufw-user-input"])?;
    wait_open("13")
}

/// Simulates the nftables backend of Docker 29, which the rig's engines lack. It drops packets that
/// enter a bridge for a port that Docker has not published.
fn imitate_nftables_backend(cluster: &Cluster, accept: &str) -> Result<()> {
    let table = format!(
        "table ip docker-bridges; delete table ip docker-bridges; table ip docker-bridges {{ \
         chain forward {{ type filter hook forward priority 0; oifname != \"docker*\" accept; \
         ct state established,related accept; {accept} \
         counter drop comment \"UNPUBLISHED PORT DROP\"; }}; }}"
    );
    cluster.rig()?.on(2, &["nft", &table]).map(drop)
}

/// Waits until 30 consecutive requests to each host succeed and reach `tasks` distinct tasks.
fn all_are_answered_by(cluster: &Cluster, tasks: usize) -> Result<()> {
    let ask = "for i in $(seq 30); do for host in 1 2; do \
               curl -sSm 2 http://198.18.0.$host:8080/ || exit 1; done; done";
    cluster.wait(&format!("answers of {tasks} tasks"), SOON * 3, |cluster| {
        let output = cluster.rig()?.client(&["sh", "-c", ask])?;
        let names: std::collections::BTreeSet<_> = output.lines().collect();
        ensure!(names.len() == tasks, "{names:?}");
        Ok(Some(()))
    })
}

#[test]
#[ignore = "soak: waits for nodes to look at their firewalls"]
fn a_node_whose_engine_drops_the_mesh_gets_no_connections_until_it_accepts_them() -> Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    create(&cluster, "web", &["--replicas=2", "--publish=8080:80"], SERVER)?;
    all_are_answered_by(&cluster, 2)?;

    imitate_nftables_backend(&cluster, "")?;
    all_are_answered_by(&cluster, 1)?;
    let fix = "\"bridge-accept-fwmark\": \"0x53770000/0xffff0000\"";
    assert_has(ctl(&cluster, 0, "node ls")?.err, fix);
    ctl(&cluster, 0, "service scale -q web=4")?.ok()?;
    assert_eq!(cluster.rig()?.containers(1, "web")?.len(), 3);

    let accept = format!("meta mark and {} == {} accept;", 0xffff_0000_u32, 0x5377_0000);
    imitate_nftables_backend(&cluster, &accept)?;
    all_are_answered_by(&cluster, 4)
}
