//! Chooses the MTU of a new network.

use cluster_state::State;
use types::data_path::TrafficEncryption;
use types::mtu::{self, Encapsulation};
use types::network::MTU_DEFAULT;
use types::{NetworkSpec, dual_stack};

/// Returns how the packets of a network travel between the nodes of this cluster.
pub fn encapsulation(view: &State, spec: &NetworkSpec) -> Encapsulation {
    let mode = view.cluster().map(|cluster| cluster.traffic_encryption);
    let nodes = view.nodes().iter().filter(|node| !node.is_witness());
    let mut hosts = nodes.filter_map(|node| node.data_path_ip());
    if spec.is_encrypted() || mode == Some(TrafficEncryption::On) {
        Encapsulation::WireGuard
    } else if hosts.any(|ip| ip.is_ipv6() && !ip.is_loopback()) {
        Encapsulation::Ipv6
    } else {
        Encapsulation::Ipv4
    }
}

/// Returns the MTU that fits the smallest link of any node, or `None` if the default MTU fits.
pub(crate) fn reduced(view: &State, spec: &NetworkSpec) -> Option<u16> {
    // The ingress network outlives nodes and settings, so each node adjusts its MTU at run time.
    if spec.ingress {
        return None;
    }

    let smallest_link = view
        .nodes()
        .iter()
        .filter_map(|node| node.conditions().link_mtu())
        .fold(mtu::ETHERNET, u16::min);
    let fitting = encapsulation(view, spec).path_mtu(smallest_link);
    let usable = if spec.ipv6_enabled { fitting.max(dual_stack::MTU_MIN) } else { fitting };
    (usable < MTU_DEFAULT).then_some(usable)
}
