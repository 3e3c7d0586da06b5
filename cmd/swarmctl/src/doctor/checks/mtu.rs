//! Checks that the largest packets of a node reach its peers, and that networks fit its link.

use types::dual_stack;
use wire::swarm::v1::{Examination, PeerProbe, SurveyedNetwork, SurveyedNode};

use super::{listed, name_of};
use crate::doctor::collect::Evidence;
use crate::doctor::report::{Check, DoctorReport};

pub(super) fn evaluate(
    evidence: &Evidence,
    id: &str,
    node: &Examination,
    report: &mut DoctorReport,
) {
    let name = name_of(evidence, id);
    check_paths(evidence, name, node, report);
    check_smaller_link(evidence, id, report);

    // The packets of a single node cross no link.
    if let Some(link_mtu) = link_mtu(evidence, id)
        && evidence.survey.nodes.len() > 1
    {
        check_networks(evidence, name, link_mtu, report);
    }
}

/// Returns a node's probes, with or without WireGuard, whose small packet was answered.
fn answered_probes(node: &Examination) -> impl Iterator<Item = &PeerProbe> {
    node.peers.iter().chain(&node.encrypted_peers).filter(|probe| probe.small_passes)
}

/// Returns whether a probe was too large for the link of its target. Its loss then says nothing
/// about the path, which the target's own probes measure.
fn exceeds_link(probe: &PeerProbe, target: &SurveyedNode) -> bool {
    (1..probe.large_bytes).contains(&target.link_mtu)
}

/// Warns if packets are lost only because this node's link is smaller. The cluster adapts to that.
fn check_smaller_link(evidence: &Evidence, id: &str, report: &mut DoctorReport) {
    let Some(target) = evidence.survey.nodes.iter().find(|node| node.id == id) else { return };
    let mut probes = evidence.examined.values().flat_map(answered_probes);
    if !probes.any(|p| p.ip == target.ip && !p.large_passes && exceeds_link(p, target)) {
        return;
    }

    let problem = format!(
        "the node's link of {} bytes is smaller than that of other nodes; TCP adapts, but large \
         UDP datagrams to published ports can be lost",
        target.link_mtu
    );
    let fix = "if your services receive such datagrams, give all nodes the same MTU";
    report.check(Check::Mtu, name_of(evidence, id)).warn(problem, fix);
}

/// Reports the peers that answer small probes but not large ones that fit both links.
fn check_paths(evidence: &Evidence, name: &str, node: &Examination, report: &mut DoctorReport) {
    let mut narrow_peers = Vec::new();
    let mut bytes = 0;
    for probe in answered_probes(node) {
        let Some(peer) = evidence.survey.nodes.iter().find(|n| n.ip == probe.ip) else {
            continue;
        };
        report.ran.insert(Check::Mtu);
        let is_narrow = !probe.large_passes && !exceeds_link(probe, peer);
        let peer = name_of(evidence, &peer.id);
        if is_narrow && !narrow_peers.contains(&peer) {
            narrow_peers.push(peer);
            bytes = probe.large_bytes;
        }
    }

    if !narrow_peers.is_empty() {
        let names = listed(&narrow_peers);
        let problem = format!("small packets reach {names}, but those of {bytes} bytes are lost");
        let fix = "lower the MTU of the nodes' interfaces to that of the path";
        report.check(Check::Mtu, name).fail(problem, fix);
    }
}

/// Returns the MTU of a node's link.
fn link_mtu(evidence: &Evidence, id: &str) -> Option<u32> {
    let surveyed = evidence.survey.nodes.iter().find(|it| it.id == id)?;
    Some(surveyed.link_mtu).filter(|mtu| *mtu > 0)
}

/// Reports the networks whose packets are too large for a node's link.
fn check_networks(evidence: &Evidence, name: &str, link_mtu: u32, report: &mut DoctorReport) {
    let largest_mtu = |network: &SurveyedNetwork| {
        let floor = if network.is_dual_stack { u32::from(dual_stack::MTU_MIN) } else { 0 };
        link_mtu.saturating_sub(network.overhead_bytes).max(floor)
    };
    let networks = evidence.survey.networks.iter();
    let too_large: Vec<_> = networks.filter(|network| network.mtu > largest_mtu(network)).collect();
    if too_large.is_empty() {
        return;
    }

    let names: Vec<_> = too_large.iter().map(|network| network.name.as_str()).collect();
    let problem = format!(
        "the MTU of these networks is too large for the node's link of {link_mtu} bytes: {}",
        listed(&names)
    );
    report.check(Check::Mtu, name).warn(
        format!("{problem}; TCP adapts, but large UDP datagrams can be lost"),
        "if your services send such datagrams, create the networks again; by default they \
             get an MTU that fits",
    )
}
