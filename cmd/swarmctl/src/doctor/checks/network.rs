//! Checks a node's connectivity to other nodes, and its kernel's network settings.

use ingress_entry::eligibility::is_public;
use wire::swarm::v1::{Examination, KernelFacts, PeerProbe, SurveyedNode};

use super::{listed, name_of};
use crate::doctor::collect::Evidence;
use crate::doctor::report::{Check, DoctorReport, Recorder, Severity};

/// The value of the `rp_filter` sysctl that selects strict reverse-path filtering.
const STRICT: u32 = 1;

/// The check warns when this percentage of the connection tracking table is in use.
const CONNTRACK_PERCENT_MAX: u64 = 90;

pub(super) fn evaluate(
    evidence: &Evidence,
    name: &str,
    node: &Examination,
    report: &mut DoctorReport,
) {
    manager_ports(evidence, name, node, report);
    check_data_path(evidence, name, node, report);
    proxy_ports(evidence, name, node, report);
    if let Some(facts) = &node.kernel {
        kernel(facts, &mut report.check(Check::Network, name));
    }
    if !node.network_problem.is_empty() {
        reported(name, &node.network_problem, report);
    }
}

/// Checks the data path addresses and the encryption of task traffic.
pub(super) fn evaluate_cluster(evidence: &Evidence, report: &mut DoctorReport) {
    let survey = &evidence.survey;
    let live_nodes = || survey.nodes.iter().filter(|node| !node.is_down);
    for node in live_nodes() {
        let name = name_of(evidence, &node.id);
        let advertised = evidence.examined.get(&node.id).map(|e| &e.advertised_ip);
        if let Some(ip) = advertised.filter(|ip| !ip.is_empty() && **ip != node.ip) {
            let problem =
                format!("the node advertises {ip}, but its tasks' traffic uses {}", node.ip);
            let fix = format!("restart it with --data-path-addr {ip}, or with the address in use");
            report.check(Check::Network, name).warn(problem, &fix);
        }

        if let Some((problem, fix)) = node.proxy_problem.split_once("; ") {
            report.check(Check::Ports, name).fail(problem.into(), fix);
        }

        if survey.wireguard_port != 0 && node.lacks_wireguard && node.network_problem.is_empty() {
            let problem = "the node cannot encrypt, so it gets no tasks on encrypted networks";
            let fix = format!("it needs {}", types::data_path::REQUIREMENTS);
            report.check(Check::Network, name).warn(problem.into(), &fix);
        }
    }

    report.notes.extend(cleartext_note(evidence));

    if survey.wireguard_port == 0 {
        return;
    }
    let port = format!("{}/udp", survey.wireguard_port);
    let names_where = |predicate: fn(&SurveyedNode) -> bool| -> Vec<_> {
        let nodes = survey.nodes.iter().filter(|node| predicate(node));
        nodes.map(|node| name_of(evidence, &node.id)).collect()
    };

    if survey.prepares_encryption {
        let problem =
            "traffic is not encrypted yet: not all nodes reach each other through WireGuard";
        let fix = match names_where(|node| node.is_disconnected)[..] {
            [] => format!("open {port} between the nodes"),
            ref stopped => format!("start swarmd on {}", listed(stopped)),
        };
        report.check(Check::Network, "").warn(problem.into(), &fix);
    }

    let unconfirmed = names_where(|node| node.may_send_cleartext);
    for name in &unconfirmed {
        let problem = "the node has not confirmed that traffic is encrypted, so its containers may \
                       still send cleartext";
        let fix = "start swarmd there, or turn the machine off and remove the node";
        report.check(Check::Network, name).fail(problem.into(), fix);
    }

    let count = |kind| live_nodes().filter(|node| node.wireguard == kind).count();
    let scope = if !survey.encrypts_traffic {
        "the networks with the option \"encrypted\""
    } else if unconfirmed.is_empty() {
        "all networks and the routing mesh"
    } else {
        "traffic only on the nodes that are up"
    };
    report.notes.push(format!(
        "WireGuard on {port} encrypts {scope} (nodes: {} kernel, {} userspace).",
        count("kernel"),
        count("userspace")
    ));
}

/// Names the nodes that accept unauthenticated VXLAN packets at a public address. It is only a
/// note, because a firewall in front of them cannot be seen from inside the cluster.
fn cleartext_note(evidence: &Evidence) -> Option<String> {
    let survey = &evidence.survey;
    let is_exposed =
        |node: &&SurveyedNode| node.has_public_interface || node.ip.parse().is_ok_and(is_public);
    let exposed = survey.nodes.iter().filter(is_exposed);
    let names: Vec<_> = exposed.map(|node| name_of(evidence, &node.id)).collect();
    if survey.encrypts_traffic || names.is_empty() {
        return None;
    }

    let risk = match survey.unfiltered_reason.as_deref() {
        Some("") => "whoever forges the address of a node can send into your networks".to_owned(),
        Some(reason) => format!("anybody can enter your networks ({reason})"),
        None => "anybody can enter your networks".to_owned(),
    };
    Some(format!(
        "Traffic between tasks is accepted at the public address of {} without encryption. Unless \
         a firewall closes {}/udp there, {risk}; see \"Encrypt traffic between tasks\" in the \
         manual.",
        listed(&names),
        survey.data_path_port
    ))
}

fn proxy_ports(evidence: &Evidence, name: &str, node: &Examination, report: &mut DoctorReport) {
    for addr in &node.silent_proxy_addrs {
        let peer = evidence.survey.nodes.iter().find(|n| n.proxy_addr == *addr);
        let port = format!("{}/tcp", addr.rsplit(':').next().unwrap_or_default());
        let fix = firewall_hint(evidence, &[peer.map_or(addr, |peer| &peer.id)], &port);
        let problem = format!("cannot reach the ingress proxy at {addr}");
        report.check(Check::Ports, name).fail(problem, &fix);
    }
}

/// Adds the problems that a node has reported itself, in the form "problem; fix".
pub(super) fn reported(name: &str, text: &str, report: &mut DoctorReport) {
    for sentence in text.split("; also: ") {
        let (problem, fix) = sentence
            .rsplit_once("; ")
            .unwrap_or((sentence, "see \"Containers cannot reach each other\" in the manual"));
        report.check(Check::Network, name).fail(problem.into(), fix);
    }
}

/// How to open a port on a node, with the command of its firewall if that is known.
fn firewall_hint(evidence: &Evidence, ids: &[&str], port: &str) -> String {
    let firewall = |id: &&str| Some(evidence.examined.get(*id)?.firewall.as_str());
    let command = match ids.iter().filter_map(firewall).find(|name| !name.is_empty()) {
        Some("ufw") => format!(" (`ufw allow from NODE_ADDRESS to any port {}`)", ufw(port)),
        Some("firewalld") => {
            format!(" (`firewall-cmd --permanent --add-port={port} && firewall-cmd --reload`)")
        }
        _ => String::new(),
    };
    let names: Vec<_> = ids.iter().map(|id| name_of(evidence, id)).collect();
    format!(
        "allow {port} from the other nodes in the firewall of {}{command} and in your \
         provider's firewall",
        listed(&names)
    )
}

/// Converts `4789/udp` to the syntax of ufw, `4789 proto udp`.
fn ufw(port: &str) -> String {
    port.replace('/', " proto ")
}

fn manager_ports(evidence: &Evidence, name: &str, node: &Examination, report: &mut DoctorReport) {
    for probe in &node.managers {
        let mut found = report.check(Check::Ports, name);
        let mut members = evidence.status.iter().flat_map(|status| &status.members);
        let id = members.find(|m| m.addr == probe.addr).map(|m| &*m.node_id);
        let is_down = |other: &SurveyedNode| Some(&*other.id) == id && other.is_down;
        // Skip managers that are down, because the node check already reports them.
        if probe.error.is_empty() || evidence.survey.nodes.iter().any(is_down) {
            continue;
        }
        let addr = &probe.addr;
        let why = &probe.error;
        let port = format!("{}/tcp", addr.rsplit(':').next().unwrap_or_default());
        let firewall_hint = firewall_hint(evidence, &[id.unwrap_or(addr)], &port);
        let problem = format!("cannot reach the manager at {addr}: {why}");
        let fix = format!(
            "if that manager is running, {firewall_hint}; if it is on another network, restart it \
             with an --advertise-addr that all nodes reach"
        );
        found.fail(problem, &fix);
    }
}

fn check_data_path(evidence: &Evidence, name: &str, node: &Examination, report: &mut DoctorReport) {
    let mut silent = Vec::new();
    let mut severity = Severity::Warning;
    for probe in &node.peers {
        let peer = evidence.survey.nodes.iter().find(|n| n.ip == probe.ip);
        let Some(peer) = peer.filter(|peer| is_conclusive(evidence, peer, probe)) else {
            continue;
        };
        if !probe.small_passes {
            silent.push(peer.id.as_str());
            // Only a lost probe inside the VXLAN tunnel is an error. A probe outside the tunnel
            // relies on an ICMP reply, which a firewall may drop even though the port is open.
            if probe.is_tunneled {
                severity = Severity::Error;
            }
        }
    }

    if !silent.is_empty() {
        let port = format!("{}/udp", evidence.survey.data_path_port);
        let names: Vec<_> = silent.iter().map(|id| name_of(evidence, id)).collect();
        let problem = format!("no answer from {} at {port}", listed(&names));
        let fix = firewall_hint(evidence, &silent, &port);
        let fix = format!("{fix}; overlay networks need it in both directions");
        report.check(Check::Ports, name).add(severity, problem, &fix);
    }
}

/// Returns whether a probe's result shows if the peer is reachable.
///
/// A probe outside the VXLAN tunnel expects an ICMP "port unreachable" reply, which the peer sends
/// only if nothing is bound to the data path port. A missing reply therefore counts only if that
/// port is known to be unused.
fn is_conclusive(evidence: &Evidence, peer: &SurveyedNode, probe: &PeerProbe) -> bool {
    let kernel = evidence.examined.get(&peer.id).and_then(|e| e.kernel.as_ref());
    probe.is_tunneled || probe.small_passes || kernel.is_some_and(|k| !k.uses_data_path_port)
}

fn kernel(kernel: &KernelFacts, found: &mut Recorder<'_>) {
    if !kernel.forwards_ipv4 {
        let problem = "IPv4 forwarding is off, so tasks have no published ports or outside access";
        let fix = "run `sysctl -w net.ipv4.ip_forward=1`, and correct /etc/sysctl.d";
        found.fail(problem.into(), fix);
    }
    if kernel.mesh_rp_filter == STRICT {
        let problem = "strict reverse-path filtering drops the traffic of the routing mesh";
        let fix = "run `sysctl -w net.ipv4.conf.vxmesh.rp_filter=2`, and correct /etc/sysctl.d";
        found.fail(problem.into(), fix);
    }
    let count = kernel.conntrack_count;
    let max = kernel.conntrack_max;
    if max > 0 && count.saturating_mul(100) / max >= CONNTRACK_PERCENT_MAX {
        let problem = format!("the connection tracking table holds {count} of {max} entries");
        let more = max.saturating_mul(2);
        let fix = format!("run `sysctl -w net.netfilter.nf_conntrack_max={more}`");
        found.warn(problem, &fix);
    }
}
