//! Tests the link between real data planes, with plain TCP in place of DRBD.

use std::io::{self, Read, Write};
use std::net::{Ipv6Addr, SocketAddrV6, TcpListener, TcpStream};
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};

use super::machine::{DAEMON, Machine, Process, eventually, node, serve};
use super::replication_address;
use crate::namespace::Namespace;

const SECRET: &[u8] = b"a block of a replicated volume. ";

/// Three nodes on a switch. Nodes 1 and 2 share a replication group, and node 3 only claims to.
struct Cluster {
    machines: [Machine; 3],
    switch: Machine,
}

fn within<T: Send + 'static>(
    machine: &Machine,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let namespace = Namespace::of_process(machine.pid());
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(namespace.within(|| Ok(work()))).unwrap()
}

fn connect(from: &Machine, to: SocketAddrV6) -> io::Result<TcpStream> {
    let connect = move || TcpStream::connect_timeout(&to.into(), Duration::from_secs(2));
    within(from, connect)
}

fn listen(on: &Machine, at: SocketAddrV6) -> TcpListener {
    within(on, move || TcpListener::bind(at)).unwrap()
}

/// Sends enough for full-size packets in each direction.
fn exchange([one, other]: &[TcpStream; 2]) {
    let sent = SECRET.repeat(500);
    for (mut from, mut to) in [(one, other), (other, one)] {
        to.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        from.write_all(&sent).unwrap();
        let mut received = vec![0; sent.len()];
        to.read_exact(&mut received).unwrap();
        assert!(received == sent);
    }
}

impl Cluster {
    /// Returns `None` in a process that has served as the daemon of a machine.
    fn start() -> Option<Self> {
        if let Ok(number) = std::env::var(DAEMON) {
            serve(number.parse().unwrap());
            return None;
        }
        let switch = Machine::new(0);
        switch.sh("ip link add br0 up type bridge");
        let machines = [1, 2, 3].map(|number| Self::boot(&switch, number));
        let mut cluster = Self { machines, switch };
        cluster.publish_keys();
        Some(cluster)
    }

    /// Starts a machine on a link with a small MTU, with IPv6 off for new interfaces, and with a
    /// firewall that drops all of IPv6, as ufw does without IPv6.
    fn boot(switch: &Machine, number: u8) -> Machine {
        let mut machine = Machine::new(number);
        let pid = machine.pid();
        switch.sh(&format!(
            "ip link add p{pid} mtu 1450 master br0 up type veth peer name eth0 netns {pid}"
        ));
        machine.sh(&format!(
            "ip link set eth0 address 02:00:00:00:00:0{number} mtu 1450 up
             ip addr add 198.18.0.{number}/24 dev eth0
             ip -6 route add default dev eth0
             echo 1 >/proc/sys/net/ipv6/conf/default/disable_ipv6
             ip6tables -P INPUT DROP; ip6tables -P OUTPUT DROP"
        ));
        machine.start_wireguard();
        machine.start_daemon();
        let peer = if number == 1 { 2 } else { 1 };
        machine.ask(&json!({"keys": [], "replication_peers": [peer]}));
        machine.status("has_link");
        machine
    }

    fn keys(&mut self) -> Vec<Value> {
        self.machines.iter_mut().map(|m| m.status("key")).collect()
    }

    fn publish_keys(&mut self) {
        let request = json!({"keys": self.keys()});
        for machine in &mut self.machines {
            machine.ask(&request);
        }
    }

    /// Connects machine 2 to machine 1.
    fn pair(&self) -> [TcpStream; 2] {
        let address = replication_address(node(1), 0);
        let listener = listen(&self.machines[0], address);
        let client = eventually("the link", || connect(&self.machines[1], address).ok());
        let pair = [listener.accept().unwrap().0, client];
        exchange(&pair);
        pair
    }
}

#[test]
#[ignore = "soak: needs root and wireguard-go"]
fn a_connection_outlasts_a_restart_a_restored_state_and_a_rotation() {
    let Some(mut cluster) = Cluster::start() else {
        return;
    };
    let pair = cluster.pair();
    let mut keys = cluster.keys();
    let first = &mut cluster.machines[0];
    first.start_daemon();
    first.ask(&json!({}));
    exchange(&pair);
    // A leader that knows no group answers before the node has read its copies.
    first.ask(&json!({"keys": null}));
    assert_eq!(first.status("key"), keys[0]);
    first.ask(&json!({"replication_peers": [2]}));
    first.status("has_link");
    exchange(&pair);

    first.ask(&json!({"keys": keys, "is_key_due": true}));
    keys[0] = first.status("next_key");
    for machine in &mut cluster.machines {
        machine.ask(&json!({"keys": keys}));
    }
    eventually("the new key", || (cluster.keys() == keys).then_some(()));
    exchange(&pair);

    cluster.machines[0].sh("ip link del swarmd-mirror");
    exchange(&pair);
}

#[test]
#[ignore = "soak: needs root and wireguard-go"]
fn the_link_returns_after_a_reboot_and_goes_with_the_last_peer() {
    let Some(mut cluster) = Cluster::start() else {
        return;
    };
    drop(cluster.pair());
    cluster.machines[1].sh("ip link del eth0");
    cluster.machines[1] = Cluster::boot(&cluster.switch, 2);
    cluster.publish_keys();
    cluster.pair();

    let first = &mut cluster.machines[0];
    let has_mtu = "ip link show swarmd-mirror | grep ' mtu 1320 '";
    eventually("the MTU", || first.try_sh(has_mtu).ok());
    assert_eq!(first.ask(&json!({}))["problem"], Value::Null);
    first.ask(&json!({"keys": null, "replication_peers": []}));
    let remains = "ip link; ip -n swarmd-wg link; ip6tables -S
                   ip netns exec swarmd-wg nft list ruleset";
    let is_clean = || !first.sh(remains).contains("swarmd");
    eventually("the removal", || is_clean().then_some(()));
}

#[test]
#[ignore = "soak: needs root and wireguard-go"]
fn only_peers_reach_the_ports_and_nothing_leaves_in_cleartext() {
    let Some(cluster) = Cluster::start() else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let capture = dir.path().join("capture");
    let mut tcpdump = cluster.switch.command("tcpdump");
    tcpdump.args(["-Z", "root", "-U", "--immediate-mode", "-i", "br0", "-w"]);
    let _tcpdump = Process(tcpdump.arg(&capture).stderr(Stdio::null()).spawn().unwrap());
    eventually("tcpdump", || capture.exists().then_some(()));
    let pair = cluster.pair();
    let [first, second, third] = &cluster.machines;
    for machine in &cluster.machines {
        machine.sh("ip6tables -P INPUT ACCEPT; ip6tables -P OUTPUT ACCEPT; nft flush ruleset");
    }

    let address = replication_address(node(1), 1);
    let _listener = listen(first, address);
    connect(second, address).unwrap();
    let tunnel = "ip netns exec swarmd-wg wg show swarmd-wg latest-handshakes | grep -v '\t0$'";
    eventually("the stranger's tunnel", || third.try_sh(tunnel).ok());
    connect(third, address).unwrap_err();
    let ip = *address.ip();
    third.sh(&format!("ip neigh add {ip} lladdr 02:00:00:00:00:01 dev eth0"));
    let eth0 = third.sh("ip -o link show eth0 | cut -d: -f1");
    let direct = SocketAddrV6::new(ip, address.port(), 0, eth0.trim().parse().unwrap());
    connect(third, direct).unwrap_err();
    let _sshd = listen(first, SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, 22, 0, 0));
    connect(second, SocketAddrV6::new(ip, 22, 0, address.scope_id())).unwrap_err();

    // The default route is all that is left, until the data plane repairs the link.
    first.sh("ip link set swarmd-mirror down");
    exchange(&pair);
    let captured = std::fs::read(&capture).unwrap();
    assert!(captured.len() > 1_000 * SECRET.len());
    assert!(!captured.windows(SECRET.len()).any(|part| part == SECRET));
}
