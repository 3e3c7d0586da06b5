//! The addresses of nodes on the link. They depend only on the node's ID, so they outlast any
//! cluster state. All releases must compute the same results.

use std::net::{Ipv6Addr, SocketAddrV6};

use overlay::replication_port;
use types::NodeId;

/// The interface index of the link, an arbitrary value. A socket names its device by the index, so
/// a fixed one lets connections continue when the device is created again.
pub(super) const INDEX: u32 = 5_377_000;

/// Returns the address at which a node replicates the replication group with this index.
pub fn replication_address(node: NodeId, index: u32) -> SocketAddrV6 {
    SocketAddrV6::new(ip(node), replication_port(index), 0, INDEX)
}

/// The prefix `fe80::/64`, followed by the last 64 bits of the ID, which are random.
pub(super) fn ip(node: NodeId) -> Ipv6Addr {
    Ipv6Addr::from_bits((0xfe80 << 112) | (node.get() & u128::from(u64::MAX)))
}

/// A locally administered MAC address with the last 40 bits of the ID.
pub(super) fn mac(node: NodeId) -> String {
    let [.., a, b, c, d, e] = node.to_bytes();
    format!("06:{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}")
}

#[cfg(test)]
mod tests {
    use types::replication::GROUPS_MAX;

    use super::*;

    #[test]
    fn addresses_are_the_same_in_every_release() {
        let node = NodeId::from_u128(0x8000_1111_2222_3333_4444_5555_6666_7777).unwrap();
        let first = replication_address(node, 0).to_string();
        assert_eq!(first, "[fe80::4444:5555:6666:7777%5377000]:61200");
        assert_eq!(mac(node), "06:55:66:66:77:77");
        let last = replication_address(node, GROUPS_MAX - 1);
        assert_eq!(last.port(), *overlay::REPLICATION_PORTS.end());
    }
}
