//! The packets of ARP (RFC 826, RFC 5227) and of IPv6 neighbor discovery (RFC 4861).

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};

/// The EtherType of ARP, and the start of a packet for Ethernet and IPv4.
const ARP_HEADER: [u8; 8] = [0x08, 0x06, 0, 1, 0x08, 0x00, 6, 4];
const ARP_REQUEST: [u8; 2] = [0, 1];

const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
const SOLICITED: u8 = 0x40;
const OVERRIDE: u8 = 0x20;

/// The options with a link-layer address, each with its length in units of eight bytes.
const SOURCE_MAC: [u8; 2] = [1, 1];
const TARGET_MAC: [u8; 2] = [2, 1];

/// All nodes on the link.
pub(super) const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// A packet's statement that a machine has an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) mac: Mac,
    /// Whether nobody asked for it.
    pub(super) is_announcement: bool,
}

/// An Ethernet address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mac([u8; 6]);

impl Mac {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let bytes: Vec<u8> =
            text.split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect::<Option<_>>()?;
        bytes.try_into().ok().map(Self)
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

/// Returns a broadcast frame that asks for `target`. It is an announcement if the sender is the
/// target, and a probe, which changes no cache, if the sender is unspecified.
pub(super) fn arp_request(mac: Mac, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let broadcast = [0xff; 6];
    let unknown_mac = [0; 6];

    let parts: [&[u8]; 8] = [
        &broadcast,
        &mac.0,
        &ARP_HEADER,
        &ARP_REQUEST,
        &mac.0,
        &sender.octets(),
        &unknown_mac,
        &target.octets(),
    ];
    parts.concat()
}

/// Returns the claim of a frame whose sender has `address`.
pub(super) fn read_arp(frame: &[u8], address: Ipv4Addr) -> Option<Claim> {
    // Skip the frame's two MAC addresses, the header and the operation. What remains is the MAC
    // and IP address of the sender, and then those of the target.
    let packet = frame.get(12..)?.strip_prefix(&ARP_HEADER)?.get(2..22)?;
    let (sender_mac, rest) = packet.split_first_chunk()?;

    let is_sender = rest.starts_with(&address.octets());
    let is_target = rest.ends_with(&address.octets());
    is_sender.then_some(Claim { mac: Mac(*sender_mac), is_announcement: is_target })
}

/// Returns whether a frame asks all neighbors for `address`, in order to send to it.
pub(super) fn is_arp_question(frame: &[u8], address: Ipv4Addr) -> bool {
    let request = frame
        .get(12..)
        .and_then(|rest| rest.strip_prefix(&ARP_HEADER)?.strip_prefix(&ARP_REQUEST)?.get(..20));
    let Some(request) = request else {
        return false;
    };

    let sender = &request[6..10];
    let is_probe_or_announcement = sender == [0; 4] || sender == address.octets();
    frame.starts_with(&[0xff; 6])
        && request.ends_with(&address.octets())
        && !is_probe_or_announcement
}

/// Returns whether a message asks for `address`.
pub(super) fn is_solicitation(message: &[u8], address: Ipv6Addr) -> bool {
    message.first() == Some(&SOLICITATION) && message.get(8..24) == Some(&address.octets()[..])
}

/// Builds a neighbor discovery message. The kernel fills in the checksum.
fn icmp(kind: u8, flags: u8, target: Ipv6Addr, option: [u8; 2], mac: Mac) -> Vec<u8> {
    let header = [kind, 0, 0, 0, flags, 0, 0, 0];
    [&header[..], &target.octets(), &option, &mac.0].concat()
}

/// Returns an unsolicited advertisement, which replaces the entries in the neighbors' caches.
pub(super) fn advertisement(mac: Mac, target: Ipv6Addr) -> Vec<u8> {
    icmp(ADVERTISEMENT, OVERRIDE, target, TARGET_MAC, mac)
}

/// Returns a solicitation, and the multicast group that the owner of `target` has joined.
pub(super) fn solicitation(mac: Mac, target: Ipv6Addr) -> (Vec<u8>, Ipv6Addr) {
    let prefix = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0).to_bits();
    let group = Ipv6Addr::from_bits(prefix | (target.to_bits() & 0xff_ffff));
    (icmp(SOLICITATION, 0, target, SOURCE_MAC, mac), group)
}

/// Returns the claim of a message that advertises `address`.
pub(super) fn read_advertisement(message: &[u8], address: Ipv6Addr) -> Option<Claim> {
    let ([ADVERTISEMENT, 0, _, _, flags, ..], rest) = message.split_first_chunk::<8>()? else {
        return None;
    };

    let mut options = rest.strip_prefix(&address.octets())?;
    loop {
        if let Some(mac) = options.strip_prefix(&TARGET_MAC) {
            let is_announcement = flags & SOLICITED == 0;
            return Some(Claim { mac: Mac(*mac.first_chunk()?), is_announcement });
        }

        let length = options.get(1).filter(|length| **length > 0)?;
        options = options.get(usize::from(*length) * 8..)?;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MAC: Mac = Mac([2, 0, 0, 0, 0xab, 1]);
    const V4: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 50);
    const V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0x1234, 0x50);

    #[test]
    fn only_the_sender_of_an_arp_packet_claims_an_address() {
        let other = Ipv4Addr::new(192, 0, 2, 1);
        let read = |sender, target| read_arp(&arp_request(MAC, sender, target), V4);
        assert_eq!(read(V4, V4), Some(Claim { mac: MAC, is_announcement: true }));
        assert_eq!(read(V4, other), Some(Claim { mac: MAC, is_announcement: false }));
        assert_eq!(read(other, V4), None);
        assert_eq!(read(Ipv4Addr::UNSPECIFIED, V4), None);
        assert_eq!(Mac::parse(&MAC.to_string()), Some(MAC));
    }

    #[test]
    fn only_an_advertisement_claims_an_ipv6_address() {
        let mut message = advertisement(MAC, V6);
        assert_eq!(
            read_advertisement(&message, V6),
            Some(Claim { mac: MAC, is_announcement: true })
        );
        assert_eq!(read_advertisement(&message, Ipv6Addr::LOCALHOST), None);
        message[4] |= SOLICITED;
        message.splice(24..24, [14, 1, 0, 0, 0, 0, 0, 0]);
        assert_eq!(
            read_advertisement(&message, V6),
            Some(Claim { mac: MAC, is_announcement: false })
        );
        let (message, group) = solicitation(MAC, V6);
        assert_eq!(read_advertisement(&message, V6), None);
        assert_eq!(group.to_string(), "ff02::1:ff34:50");
    }

    #[test]
    fn probes_and_announcements_are_not_questions() {
        let other = Ipv4Addr::new(192, 0, 2, 1);
        let asks = |sender, target| is_arp_question(&arp_request(MAC, sender, target), V4);
        assert!(asks(other, V4));
        assert!(!asks(V4, V4) && !asks(Ipv4Addr::UNSPECIFIED, V4) && !asks(other, other));

        assert!(is_solicitation(&solicitation(MAC, V6).0, V6));
        assert!(!is_solicitation(&advertisement(MAC, V6), V6));
    }

    proptest! {
        #[test]
        fn a_truncated_packet_claims_nothing(length in 0..32_usize, tail in any::<Vec<u8>>()) {
            let (frame, message) = (arp_request(MAC, V4, V4), advertisement(MAC, V6));
            prop_assert_eq!(read_arp(&frame[..length + 10], V4), None);
            prop_assert_eq!(read_advertisement(&message[..length], V6), None);
            // Arbitrary options must neither panic nor loop.
            read_advertisement(&[&message[..24], &tail].concat(), V6);
        }
    }
}
