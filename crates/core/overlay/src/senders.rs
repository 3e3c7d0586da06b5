//! The addresses from which nodes accept VXLAN packets outside WireGuard.
//!
//! VXLAN has no authentication, so whoever reaches its port can enter a network. Nodes therefore
//! drop the packets of other addresses than the members'. A missing address would cut a member off,
//! so nothing is dropped while one may be missing. See `design/networks.md`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use cluster_state::{Change, State};
use ingress_entry::eligibility::public_addresses;
use types::data_path::{LINKS_MAX, SOURCES_LABEL};
use types::{Node, Subnet};

/// Every node receives all addresses after each change, so larger clusters get no filter.
const NODES_MAX: usize = 500;

/// The prefix within which a machine makes up its temporary IPv6 addresses (RFC 8981).
const IPV6_LINK_PREFIX: u8 = 64;

/// The addresses of all members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Senders {
    /// Empty if any sender is accepted.
    subnets: Arc<[Subnet]>,
    node_addresses: Arc<[IpAddr]>,
}

/// Why the addresses of the members are not known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UnknownSenders {
    /// The cluster has too many nodes.
    TooManyNodes,
    /// The node with this name does not report all its addresses.
    Unreported(String),
    /// The node with this name is behind NAT, and may appear under yet another address.
    Translated(String),
}

impl Senders {
    /// Collects the addresses of the nodes that take part in overlay networks.
    ///
    /// # Errors
    /// If packets of a member may come from another address.
    pub fn of(view: &State) -> Result<Self, UnknownSenders> {
        if view.nodes().len() > NODES_MAX {
            return Err(UnknownSenders::TooManyNodes);
        }

        let mut subnets = Vec::new();
        for node in view.nodes().iter() {
            subnets.extend(sources(node)?);
        }

        // Nodes do not report floating addresses, but the kernel may send from one.
        if !subnets.is_empty() {
            let floating = view.ingress().into_iter().flat_map(|ingress| &ingress.addresses);
            subnets.extend(floating.map(|row| Subnet::single(row.address)));
        }
        Ok(subnets.into_iter().collect())
    }

    /// Returns what the nodes are told, also while some senders are unknown.
    pub(crate) fn for_nodes(view: &State) -> Self {
        let floating = view.ingress().into_iter().flat_map(|ingress| &ingress.addresses);
        let mut addresses: BTreeSet<_> = floating.map(|row| row.address).collect();
        if view.nodes().len() <= NODES_MAX {
            addresses.extend(view.nodes().iter().flat_map(|node| addresses_of(node)));
        }
        Self::of(view).unwrap_or_default().with_node_addresses(addresses)
    }

    /// Sets [`Self::node_addresses`].
    #[must_use]
    pub fn with_node_addresses(self, addresses: impl IntoIterator<Item = IpAddr>) -> Self {
        Self { node_addresses: addresses.into_iter().collect(), ..self }
    }

    /// Returns every known address at which a node may answer, including the floating ones.
    pub fn node_addresses(&self) -> &[IpAddr] {
        &self.node_addresses
    }

    /// Returns whether a change may alter the result of [`Self::for_nodes`].
    pub(crate) fn depend_on(change: &Change) -> bool {
        match change {
            Change::Node(diff) => {
                let (old, new) = (diff.old.as_deref(), diff.new.as_deref());
                old.map(sources) != new.map(sources)
                    || old.map(addresses_of) != new.map(addresses_of)
            }
            Change::Ingress(_) => true,
            _ => false,
        }
    }

    /// Returns the subnets in order. None contains another.
    pub fn subnets(&self) -> &[Subnet] {
        &self.subnets
    }
}

impl FromIterator<Subnet> for Senders {
    fn from_iter<I: IntoIterator<Item = Subnet>>(subnets: I) -> Self {
        let mut subnets = Vec::from_iter(subnets);
        subnets.sort_by_key(|subnet| (subnet.base(), subnet.prefix_len()));
        subnets.dedup_by(|later, earlier| earlier.includes(*later));
        Self { subnets: subnets.into(), ..Self::default() }
    }
}

impl std::fmt::Display for UnknownSenders {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::TooManyNodes => write!(f, "the cluster has more than {NODES_MAX} nodes"),
            Self::Unreported(node) => write!(
                f,
                "node {node} does not report all its addresses; list them in its label \
                 {SOURCES_LABEL}"
            ),
            Self::Translated(node) => write!(
                f,
                "node {node} is behind NAT; list the addresses from which its packets arrive in \
                 its label {SOURCES_LABEL}"
            ),
        }
    }
}

/// Parses the value of [`SOURCES_LABEL`].
///
/// # Errors
/// If it has too many entries, or one that is neither an address nor a subnet.
pub fn parse_sources(text: &str) -> Result<Vec<Subnet>, String> {
    if text.split(',').count() > LINKS_MAX {
        return Err(format!("the label {SOURCES_LABEL} has more than {LINKS_MAX} entries"));
    }

    let parse = |entry: &str| {
        let subnet = entry.parse().map(Subnet::single).ok().or_else(|| entry.parse().ok());
        subnet.ok_or_else(|| {
            format!("the label {SOURCES_LABEL} has {entry:?}, which is not an address or a subnet")
        })
    };
    text.split(',').map(str::trim).map(parse).collect()
}

/// Returns the addresses of a node's interfaces, and those under which others know it.
fn addresses_of(node: &Node) -> Vec<IpAddr> {
    let own = node.data_path.links.iter().flat_map(|links| &links.addresses).copied();
    own.chain(node.candidate_ips()).chain(public_addresses(node)).collect()
}

/// Returns the addresses from which a node's VXLAN packets may arrive.
fn sources(node: &Node) -> Result<Vec<Subnet>, UnknownSenders> {
    // Stock engines and nodes without Docker send none. A node that has reported its addresses
    // stays, because its containers may run on while it cannot ask its engine.
    if !node.carries_networks() && node.data_path.links.is_none() {
        return Ok(Vec::new());
    }

    let label = node.spec.annotations.labels.get(SOURCES_LABEL);
    let stated = label.and_then(|text| parse_sources(text).ok());
    if stated.is_none() {
        check_complete(node)?;
    }

    let own = node.data_path.links.as_ref().map_or(&[][..], |links| &links.addresses);
    let known = [observed(node), node.data_path_ip()].into_iter().flatten();
    let mut subnets = stated.unwrap_or_default();
    subnets.extend(known.filter(|ip| !ip.is_loopback()).map(Subnet::single));
    subnets.extend(own.iter().map(|address| with_temporary_addresses(*address, own)));
    Ok(subnets)
}

/// Checks that the node's record has every address under which other nodes may see it.
fn check_complete(node: &Node) -> Result<(), UnknownSenders> {
    let Some(links) = &node.data_path.links else {
        // A node reports right after it has joined. Opening every node for that moment would gain
        // nothing.
        return Ok(());
    };
    if links.addresses.len() >= LINKS_MAX {
        return Err(UnknownSenders::Unreported(node.hostname().to_owned()));
    }

    // Behind NAT, the managers have seen where its packets come from only if both take one way.
    let Some(observed) = observed(node) else { return Ok(()) };
    let data_path = node.data_path_ip().unwrap_or(observed);
    let is_direct = [observed, data_path].iter().all(|ip| links.addresses.contains(ip));
    if is_direct || observed == data_path {
        Ok(())
    } else {
        Err(UnknownSenders::Translated(node.hostname().to_owned()))
    }
}

/// Returns the address under which the managers see a node from another machine.
fn observed(node: &Node) -> Option<IpAddr> {
    node.status.ip().map(|ip| ip.to_canonical()).filter(|ip| !ip.is_loopback())
}

/// Widens an IPv6 address to its prefix if the machine has a second one there. That is the sign of
/// temporary addresses, and the kernel sends from a new one before the node has reported it.
fn with_temporary_addresses(address: IpAddr, own: &[IpAddr]) -> Subnet {
    let has_sibling =
        |prefix: &Subnet| own.iter().any(|other| *other != address && prefix.contains(*other));
    let prefix = Subnet::of(address, IPV6_LINK_PREFIX).filter(has_sibling);
    prefix.unwrap_or_else(|| Subnet::single(address))
}

#[cfg(test)]
mod tests {
    use ingress_entry::eligibility::PUBLIC_ADDRESS_LABEL;
    use types::data_path::Links;
    use types::node::NodeDescription;
    use types::{Capability, NodeId, NodeSpec};

    use super::*;

    /// Returns a node that managers see at `observed`.
    fn member(observed: &str, own: &[&str]) -> Node {
        let mut description = NodeDescription { hostname: "n1".into(), ..Default::default() };
        description.engine.plugins.push(Capability::OverlayNetworks);

        let mut node = Node::new(NodeId::MIN, NodeSpec::default());
        node.description = Some(Arc::new(description));
        node.status.addr = observed.to_owned();
        let addresses = own.iter().map(|address| address.parse().unwrap()).collect();
        node.data_path.links = Some(Box::new(Links { addresses, ..Links::default() }));
        node
    }

    fn listed(node: &Node) -> Result<String, UnknownSenders> {
        let senders: Senders = sources(node)?.into_iter().collect();
        Ok(senders.subnets().iter().map(Subnet::to_string).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn a_member_may_send_from_each_of_its_addresses() {
        let mut node = member("192.0.2.1", &["10.0.0.1", "192.0.2.1", "2001:db8::1"]);
        node.data_path.addr = "10.0.0.1".parse().ok();
        assert_eq!(listed(&node).unwrap(), "10.0.0.1/32 192.0.2.1/32 2001:db8::1/128");

        node.status.addr = "127.0.0.1".into();
        assert_eq!(listed(&node).unwrap(), "10.0.0.1/32 192.0.2.1/32 2001:db8::1/128");
    }

    #[test]
    fn a_member_behind_nat_counts_only_if_its_way_out_is_known() {
        let mut node = member("203.0.113.7", &["10.0.0.1"]);
        assert_eq!(listed(&node).unwrap(), "10.0.0.1/32 203.0.113.7/32");

        node.data_path.addr = "10.0.0.1".parse().ok();
        assert_eq!(listed(&node), Err(UnknownSenders::Translated("n1".into())));

        let stated = "10.9.0.0/24, 10.9.0.1".to_owned();
        node.spec.annotations.labels.insert(SOURCES_LABEL.into(), stated);
        assert_eq!(listed(&node).unwrap(), "10.0.0.1/32 10.9.0.0/24 203.0.113.7/32");
    }

    #[test]
    fn the_addresses_of_nodes_are_known_also_while_the_senders_are_not() {
        let mut behind_nat = member("203.0.113.7", &["10.0.0.1", "10.5.0.1"]);
        behind_nat.data_path.addr = "10.0.0.1".parse().ok();
        behind_nat.spec.annotations.labels.insert(PUBLIC_ADDRESS_LABEL.into(), "192.0.2.8".into());
        let mut world = test_state::World::with_nodes(0);
        world.create(behind_nat);

        let senders = Senders::for_nodes(&world.state);
        let listed: Vec<_> = senders.node_addresses().iter().map(IpAddr::to_string).collect();
        assert!(senders.subnets().is_empty());
        assert_eq!(listed, ["10.0.0.1", "10.5.0.1", "192.0.2.8", "203.0.113.7"]);
    }

    #[test]
    fn a_member_whose_engine_is_away_may_still_send() {
        let node = Node { description: None, ..member("10.0.0.1", &["10.0.0.1"]) };
        assert_eq!(listed(&node).unwrap(), "10.0.0.1/32");
    }

    #[test]
    fn temporary_ipv6_addresses_need_no_report() {
        let node = member("2001:db8::1", &["2001:db8::1", "2001:db8::a:b:c:d", "fd00::1"]);
        assert_eq!(listed(&node).unwrap(), "2001:db8::/64 fd00::1/128");
    }

    #[test]
    fn only_a_node_that_will_never_report_everything_turns_the_filter_off() {
        let many: Vec<_> = (0..LINKS_MAX).map(|n| format!("10.0.0.{n}")).collect();
        let mut node = member("10.0.0.1", &many.iter().map(String::as_str).collect::<Vec<_>>());
        assert_eq!(listed(&node), Err(UnknownSenders::Unreported("n1".into())));

        node.data_path.links = None;
        assert_eq!(listed(&node).unwrap(), "10.0.0.1/32", "it has just joined");

        node.description = Some(Arc::new(NodeDescription::default()));
        assert_eq!(listed(&node).unwrap(), "", "it is a stock engine");
    }

    #[test]
    fn the_label_takes_only_addresses_and_subnets() {
        for text in ["", "eth0", "10.0.0.1,", "10.0.0.0/33", &["10.0.0.1"; 33].join(",")] {
            assert!(parse_sources(text).is_err(), "{text}");
        }
    }
}
