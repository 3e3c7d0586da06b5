//! The addresses at which other nodes may reach a node.
//!
//! A node is identified by its keys. An address is only a *candidate*: another site may use the
//! same private range, and an operator may advertise the wrong machine. Whoever tries a candidate
//! must therefore authenticate the peer before it sends anything. See `design/networks.md`.

use std::net::IpAddr;

use crate::data_path::LINKS_MAX;
use crate::{Node, NodeId, NodeState};

/// The maximum number of candidates of a node. Each costs an attempt while the node is unreachable.
pub const CANDIDATES_MAX: usize = 8;

/// Returns whether an address can lead to another machine.
pub fn is_remote(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    let is_link_scoped = match ip {
        IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    };
    !(is_link_scoped || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast())
}

impl Node {
    /// Returns the node's candidates, the most promising first: the data path address that its
    /// operator chose, the address that the managers see, the advertised ones, and those of its
    /// interfaces.
    pub fn candidate_ips(&self) -> Vec<IpAddr> {
        let local = self.data_path.links.iter().flat_map(|links| &links.addresses).copied();
        let all = (self.data_path.addr.into_iter())
            .chain(self.status.ip())
            .chain(self.conditions().advertised_addresses())
            .chain(local);

        let mut candidates = Vec::new();
        for ip in all.map(|ip| ip.to_canonical()).filter(|ip| is_remote(*ip)) {
            if !candidates.contains(&ip) && candidates.len() < CANDIDATES_MAX {
                candidates.push(ip);
            }
        }
        candidates
    }

    /// Returns whether the managers see the node at an address that it neither has nor advertises.
    /// Other nodes then usually cannot open a connection to it.
    pub fn is_behind_nat(&self) -> bool {
        let (Some(seen), Some(links)) = (self.status.ip(), &self.data_path.links) else {
            return false;
        };
        let seen = seen.to_canonical();

        // A full list may have been cut short.
        let is_own = links.addresses.contains(&seen) || links.addresses.len() >= LINKS_MAX;
        let is_advertised = self.conditions().advertised_addresses().any(|ip| ip == seen);
        is_remote(seen) && !is_own && !is_advertised
    }

    /// Returns the nodes whose proxies this node cannot reach. A node without a session has none,
    /// because its report may be stale.
    pub fn unreached_proxies(&self) -> impl Iterator<Item = NodeId> {
        let is_current = self.status.state == NodeState::Ready;
        self.conditions().unreached_proxies().filter(move |node| is_current && *node != self.id)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::data_path::Links;
    use crate::node::NodeDescription;
    use crate::{EngineLabel, NodeSpec};

    fn ips(text: &str) -> Vec<IpAddr> {
        text.split_whitespace().map(|ip| ip.parse().unwrap()).collect()
    }

    fn node(seen: &str, advertised: &str, local: &str) -> Node {
        let mut description = NodeDescription::default();
        EngineLabel::AdvertisedAddresses.set(&mut description.engine.labels, advertised);

        let mut node = Node::new(NodeId::MIN, NodeSpec::default());
        node.description = Some(Arc::new(description));
        node.status.addr = seen.to_owned();
        node.data_path.links = Some(Box::new(Links { addresses: ips(local), ..Links::default() }));
        node
    }

    #[test]
    fn candidates_are_ordered_and_distinct() {
        let mut node = node("::ffff:192.0.2.1", "192.0.2.2", "10.0.0.1 10.0.0.2 192.0.2.1");
        node.data_path.addr = ips("10.0.0.2").pop();

        assert_eq!(node.candidate_ips(), ips("10.0.0.2 192.0.2.1 192.0.2.2 10.0.0.1"));
    }

    #[test]
    fn an_address_that_cannot_lead_to_another_machine_is_no_candidate() {
        let node = node("127.0.0.1", "127.0.1.1 x 0.0.0.0", "::1 fe80::1 169.254.1.1 224.0.0.1");

        assert_eq!(node.candidate_ips(), ips(""));
    }

    #[test]
    fn a_node_is_behind_nat_if_it_neither_has_nor_advertises_the_address_that_managers_see() {
        assert!(node("192.0.2.1", "", "10.0.0.1").is_behind_nat());
        assert!(!node("192.0.2.1", "192.0.2.1", "10.0.0.1").is_behind_nat());
        assert!(!node("::ffff:10.0.0.1", "", "10.0.0.1").is_behind_nat());
        assert!(!node("127.0.0.1", "", "10.0.0.1").is_behind_nat());
    }
}
