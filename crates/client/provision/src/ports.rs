//! Checks the cluster's ports between a new machine and the managers, before it joins.

use std::net::Ipv4Addr;

use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use manager_client::out;
use wire::swarm::v1 as pb;

use crate::address::is_private;
use crate::apply::{Machine, Values};
use crate::facts::Facts;
use crate::failed;
use crate::login::split_address;
use crate::session::Session;

const ATTEMPT: &str = "check the ports";

/// The manager through which a machine joins.
pub(crate) struct Seed {
    /// Its advertised address.
    pub addr: String,
    /// The host at which the user logs in to it, unless it is this machine.
    pub login_host: Option<String>,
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
    /// The address that the other end uses for it.
    ip: Ipv4Addr,
}

/// Returns the address at which a worker can join. That is the advertised one, unless the worker
/// reaches the manager only where the user logs in to it, as behind 1:1 NAT.
pub(crate) async fn join_addr(machine: &Machine, seed: &Seed) -> Result<String> {
    let (Some(login_host), Some((host, Some(port)))) =
        (&seed.login_host, split_address(&seed.addr))
    else {
        return Ok(seed.addr.clone());
    };

    let connects = async |host: &str| {
        let words = ["connect", host, &port.to_string()];
        Ok::<_, CliError>(machine.session.run(ATTEMPT, &words).await?.has("connected"))
    };
    // An IPv6 address would need brackets, and is never behind NAT.
    let is_alternative = login_host != host && !login_host.contains(':');
    if !is_alternative || connects(host).await? || !connects(login_host).await? {
        return Ok(seed.addr.clone());
    }

    machine.report(format_args!("cannot reach {}, and joins at {login_host}", seed.addr));
    Ok(format!("{login_host}:{port}"))
}

/// Returns the IPv4 address that a machine will advertise, if the user has chosen it.
async fn advertised_ip(machine: &Machine, given: &str) -> Result<Option<Ipv4Addr>> {
    if let Some((_, ip)) = machine.facts.addresses.iter().find(|(name, _)| name == given) {
        return Ok(Some(*ip));
    }
    if given.is_empty() || given.parse::<Ipv4Addr>().is_ok() {
        return Ok(given.parse().ok());
    }

    let reply = machine.session.run(ATTEMPT, &["resolve", given]).await?;
    let resolved = reply.get("peer").and_then(|ip| ip.parse::<Ipv4Addr>().ok());
    Ok(resolved.filter(|ip| !ip.is_loopback()))
}

/// Fails unless a witness and the managers reach each other. It needs no other port.
pub(crate) async fn check_witness(
    machine: &Machine,
    seed: &Seed,
    values: &Values<'_>,
) -> Result<()> {
    let route = connect_to_managers(machine, seed, values).await?;

    let port = types::defaults::LISTEN_PORT;
    let (Some((machine_ip, manager_ip)), Some((session, facts))) = (route, &seed.machine) else {
        out::note(&format!(
            "warning: {}: port {port}/tcp was not checked, which needs IPv4 and root on the \
             manager",
            machine.login
        ));
        return Ok(());
    };

    let ip = advertised_ip(machine, values.advertise_addr).await?.unwrap_or(machine_ip);
    let witness = ProbeEnd { session: &machine.session, facts: &machine.facts, ip };
    probe_manager_port(ProbeEnd { session, facts, ip: manager_ip }, witness).await
}

/// Fails if a port is blocked in a direction that the cluster needs.
pub(crate) async fn check(
    machine: &Machine,
    seed: &Seed,
    values: &Values<'_>,
    is_manager: bool,
) -> Result<()> {
    let route = connect_to_managers(machine, seed, values).await?;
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
    check_task_ports(newcomer, manager, seed).await?;

    if is_manager {
        let ip = advertised_ip(machine, values.advertise_addr).await?.unwrap_or(machine_ip);
        probe_manager_port(manager, ProbeEnd { ip, ..newcomer }).await?;
    }
    Ok(())
}

/// Checks the ports of VXLAN, WireGuard and the ingress.
async fn check_task_ports(
    newcomer: ProbeEnd<'_>,
    manager: ProbeEnd<'_>,
    seed: &Seed,
) -> Result<()> {
    // Other nodes use the address that the manager sees.
    let mut seen = newcomer;
    let vxlan_port = (!seed.is_encrypted).then_some(seed.vxlan_port);
    for port in vxlan_port.into_iter().chain(seed.wireguard_port) {
        seen.ip = probe(newcomer, manager, "udp", port).await?.unwrap_or(seen.ip);

        // WireGuard needs no inbound port on a machine behind NAT.
        if seen.ip == newcomer.ip {
            probe(manager, seen, "udp", port).await?;
        } else if vxlan_port == Some(port) {
            let hint = "the machine is behind NAT, and needs no open port once you turn on \
                        --encrypt-traffic for the cluster";
            probe(manager, seen, "udp", port).await.map_err(|error| with_hint(&error, hint))?;
        }
    }

    if seed.has_ingress {
        // Ingress proxies reach each other on the port after the manager's.
        let port = u32::from(types::defaults::LISTEN_PORT) + 1;
        let manager_port = split_address(&seed.addr).and_then(|(_, port)| port);
        probe(newcomer, manager, "tcp", manager_port.map_or(port, |port| u32::from(port) + 1))
            .await?;

        let uses_tunnel = seen.ip != newcomer.ip && seed.wireguard_port.is_some();
        if !uses_tunnel {
            probe(manager, seen, "tcp", port).await?;
        }
    }
    Ok(())
}

async fn probe_manager_port(manager: ProbeEnd<'_>, newcomer: ProbeEnd<'_>) -> Result<()> {
    let hint = "behind NAT, name the machine's public address with --advertise-addr";
    let probed = probe(manager, newcomer, "tcp", types::defaults::LISTEN_PORT.into()).await;
    probed.map(drop).map_err(|error| with_hint(&error, hint))
}

fn with_hint(error: &CliError, hint: &str) -> CliError {
    CliError::Failed(format!("{error}\nhint: {hint}"))
}

/// Connects to every manager. Returns the IPv4 addresses of the machine and of the seed.
async fn connect_to_managers(
    machine: &Machine,
    seed: &Seed,
    values: &Values<'_>,
) -> Result<Option<(Ipv4Addr, Ipv4Addr)>> {
    let seed_facts = seed.machine.as_ref().map(|(_, facts)| facts);
    let route = connect(machine, values.manager_addr, seed_facts).await?;
    for addr in &seed.others {
        connect(machine, addr, None).await?;
    }
    Ok(route)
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
    let nat_hint = "a manager behind NAT must advertise its public address with --advertise-addr";
    Err(failed(cause, format!("{hint}\nhint: {nat_hint}")))
}

/// Fails unless a probe arrives. Returns the source address that it then has, which for TCP may be
/// that of any other connection.
async fn probe(
    from: ProbeEnd<'_>,
    to: ProbeEnd<'_>,
    protocol: &str,
    port: u32,
) -> Result<Option<Ipv4Addr>> {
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
        return Ok(reply.get("source").and_then(|ip| ip.parse().ok()));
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
