//! Checks the cluster's ports between a new machine and the managers, before it joins.

use std::net::Ipv4Addr;

use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use manager_client::out;
use wire::swarm::v1 as pb;

use crate::address::is_private;
use crate::apply::Machine;
use crate::facts::Facts;
use crate::failed;
use crate::login::split_address;
use crate::session::Session;

const ATTEMPT: &str = "check the ports";

/// The manager through which a machine joins.
pub(crate) struct Seed {
    /// Its advertised address.
    pub addr: String,
    /// The addresses of the other managers that are up.
    pub others: Vec<String>,
    pub vxlan_port: u32,
    /// `None` unless the cluster uses WireGuard.
    pub wireguard_port: Option<u32>,
    /// Whether all traffic goes through WireGuard, so that the VXLAN port may be closed.
    pub is_encrypted: bool,
    pub has_ingress: bool,
    /// A session on the manager's machine, or `None` if the user cannot run `nft` as root there.
    pub machine: Option<(Session, Facts)>,
}

impl Seed {
    /// Reads whether the cluster uses WireGuard and the ingress, which need additional ports.
    /// Managers before 0.3.0 support neither.
    pub(crate) async fn read_features(&mut self, client: &Client) {
        let mut networks = client.networks();
        let mut ingress = client.ingress();
        if let Ok(status) =
            call(ATTEMPT, networks.get_encryption(pb::GetEncryptionRequest {})).await
        {
            self.wireguard_port = status.is_in_use.then_some(status.port);
            self.is_encrypted = status.mode() == pb::TrafficEncryption::On;
        }
        let status = call(ATTEMPT, ingress.get(pb::GetIngressRequest {})).await;
        self.has_ingress = status.is_ok_and(|status| status.enabled);
    }
}

/// One end of a probe.
#[derive(Clone, Copy)]
struct ProbeEnd<'a> {
    session: &'a Session,
    facts: &'a Facts,
    ip: Ipv4Addr,
}

/// Fails unless a witness and the managers reach each other. It needs no other port.
pub(crate) async fn check_witness(machine: &Machine, seed: &Seed) -> Result<()> {
    let seed_facts = seed.machine.as_ref().map(|(_, facts)| facts);
    let route = connect(machine, &seed.addr, seed_facts).await?;
    for addr in &seed.others {
        connect(machine, addr, None).await?;
    }

    let port = types::defaults::LISTEN_PORT;
    let (Some((machine_ip, manager_ip)), Some((session, facts))) = (route, &seed.machine) else {
        out::note(&format!(
            "warning: {}: port {port}/tcp was not checked, which needs IPv4 and root on the \
             manager",
            machine.login
        ));
        return Ok(());
    };
    let witness = ProbeEnd { session: &machine.session, facts: &machine.facts, ip: machine_ip };
    probe(ProbeEnd { session, facts, ip: manager_ip }, witness, "tcp", port.into()).await
}

/// Fails if a port is blocked in a direction that the cluster needs.
pub(crate) async fn check(machine: &Machine, seed: &Seed, is_manager: bool) -> Result<()> {
    let seed_facts = seed.machine.as_ref().map(|(_, facts)| facts);
    let route = connect(machine, &seed.addr, seed_facts).await?;
    for addr in &seed.others {
        connect(machine, addr, None).await?;
    }
    if let Some((machine_ip, _)) = route {
        machine.report(format_args!("reaches the managers from {machine_ip}"));
        if !seed.is_encrypted {
            warn_if_public(machine, machine_ip, seed.vxlan_port);
        }
    }

    let (Some((machine_ip, manager_ip)), Some((session, facts))) = (route, &seed.machine) else {
        out::note(&format!(
            "warning: {}: port {}/udp was not checked, which needs IPv4 and root on the manager",
            machine.login,
            seed.wireguard_port.unwrap_or(seed.vxlan_port)
        ));
        return Ok(());
    };
    let newcomer = ProbeEnd { session: &machine.session, facts: &machine.facts, ip: machine_ip };
    let manager = ProbeEnd { session, facts, ip: manager_ip };

    // A machine that reaches a public address from a private address is behind NAT. WireGuard needs
    // no inbound port on such a machine.
    let is_behind_nat = is_private(machine_ip) && !is_private(manager_ip);
    let vxlan_port = (!seed.is_encrypted).then_some(seed.vxlan_port);
    for port in vxlan_port.into_iter().chain(seed.wireguard_port) {
        probe(newcomer, manager, "udp", port).await?;
        if vxlan_port == Some(port) || !is_behind_nat {
            probe(manager, newcomer, "udp", port).await?;
        }
    }

    if seed.has_ingress {
        // Ingress proxies reach each other on the port after the manager's.
        let port = u32::from(types::defaults::LISTEN_PORT) + 1;
        let manager_port = split_address(&seed.addr).and_then(|(_, port)| port);
        probe(newcomer, manager, "tcp", manager_port.map_or(port, |port| u32::from(port) + 1))
            .await?;
        if !is_behind_nat {
            probe(manager, newcomer, "tcp", port).await?;
        }
    }

    if is_manager {
        probe(manager, newcomer, "tcp", types::defaults::LISTEN_PORT.into()).await?;
    }
    Ok(())
}

/// Connects to a manager. Returns the IPv4 addresses of the machine and of the manager.
async fn connect(
    machine: &Machine,
    addr: &str,
    manager: Option<&Facts>,
) -> Result<Option<(Ipv4Addr, Ipv4Addr)>> {
    let Some((host, Some(port))) = split_address(addr) else {
        let text = format!("a manager has the invalid address {addr:?}");
        return Err(CliError::Failed(text));
    };
    let words = ["connect", host, &port.to_string()];
    let reply = machine.session.run(ATTEMPT, &words).await?;
    let ip = |key| reply.get(key)?.parse::<Ipv4Addr>().ok();
    if reply.has("connected") {
        return Ok(ip("own").zip(ip("peer")));
    }
    let cause = format!("{}: cannot connect to the manager at {addr}", machine.login);
    let hint = match ip("own") {
        Some(own) => open_port_hint(host, manager, own, "tcp", port.into()),
        None => format!("the machine needs a route to {host}"),
    };
    Err(failed(cause, hint))
}

async fn probe(from: ProbeEnd<'_>, to: ProbeEnd<'_>, protocol: &str, port: u32) -> Result<()> {
    let number = port.to_string();
    let host = to.ip.to_string();
    let expect = ["expect", protocol, &number];

    // Keep sending, because the receiver may not be ready for the first packets.
    let send = async {
        loop {
            let words = ["probe", protocol, &number, &host];
            if let Err(error) = from.session.run(ATTEMPT, &words).await {
                break error;
            }
        }
    };
    let reply = tokio::select! {
        reply = to.session.run(ATTEMPT, &expect) => reply?,
        error = send => return Err(error),
    };
    if reply.has("arrived") {
        return Ok(());
    }

    let cause = format!("port {port}/{protocol} is blocked from {} to {host}", from.ip);
    let hint = open_port_hint(&host, Some(to.facts), from.ip, protocol, port);
    Err(failed(cause, hint))
}

/// Returns a hint that explains how to open a port on a host.
fn open_port_hint(
    host: &str,
    facts: Option<&Facts>,
    from: Ipv4Addr,
    protocol: &str,
    port: u32,
) -> String {
    let has = |command| facts.is_some_and(|facts| facts.has(command));
    let mut hint = format!(
        "allow {port}/{protocol} from {from} in the firewall of {host} and in that of your provider"
    );
    if has("ufw") {
        hint += &format!("\nhint: ufw allow from {from} to any port {port} proto {protocol}");
    }
    if has("firewall-cmd") {
        hint += &format!(
            "\nhint: firewall-cmd --permanent --add-rich-rule='rule family=ipv4 source \
             address={from} port port={port} protocol={protocol} accept' && firewall-cmd --reload"
        );
    }
    hint
}

/// Warns that unencrypted task traffic would cross the internet, if `ip` is a public address.
pub(crate) fn warn_if_public(machine: &Machine, ip: Ipv4Addr, vxlan_port: u32) {
    if !is_private(ip) {
        out::note_with_hints(&format!(
            "warning: {}: {ip} is a public address, and traffic between tasks is not encrypted\n\
             hint: allow {vxlan_port}/udp only from your nodes, for example with `ufw allow from \
             NODE_IP to any app swarmd` for each of them; see \"Firewalls\" in the manual",
            machine.login
        ));
    }
}
