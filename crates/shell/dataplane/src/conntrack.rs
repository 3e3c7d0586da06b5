//! Deletes stale connection tracking entries over netlink.
//!
//! NAT picks a task for the first packet of a connection, and the kernel's entry then sends all
//! later packets there, even after the task has gone. [`forget`] therefore deletes such UDP flows,
//! and [`Attempts`] the TCP connections that were never answered.
//!
//! An entry is a tree of netlink attributes. It has two *tuples* of addresses and ports: the
//! original one as the client sent it, and that of the reply, whose source is the task. Either
//! identifies the entry. The constants are from `linux/netfilter/nfnetlink_conntrack.h`.

use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use nix::libc::{AF_NETLINK, ENOENT, NETLINK_NETFILTER};
use socket2::{Socket, Type};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::family::Family;

const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const CT_GET: u16 = 0x101;
const CT_DELETE: u16 = 0x102;

const NLM_F_REQUEST: u16 = 1;
const NLM_F_ACK: u16 = 4;
const NLM_F_DUMP: u16 = 0x300;
const NLA_F_NESTED: u16 = 0x8000;
const NLA_TYPE_MASK: u16 = 0x3fff;

const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_STATUS: u16 = 3;
const CTA_PROTOINFO: u16 = 4;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const CTA_MARK: u16 = 8;
const CTA_FILTER: u16 = 25;
const CTA_STATUS_MASK: u16 = 26;
const CTA_FILTER_ORIG_FLAGS: u16 = 1;
const CTA_FILTER_REPLY_FLAGS: u16 = 2;
const CTA_FILTER_F_IP_SRC: u32 = 1;
const CTA_FILTER_F_PROTO_NUM: u32 = 1 << 3;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_PROTO_NUM: u16 = 1;

/// The attributes that hold one end of a tuple.
#[derive(Clone, Copy)]
struct TupleEnd {
    address: u16,
    port: u16,
}

const SOURCE: TupleEnd = TupleEnd { address: 1, port: 2 };
const DESTINATION: TupleEnd = TupleEnd { address: 2, port: 3 };

/// The path to the TCP state of an entry.
const TCP_STATE: [u16; 3] = [CTA_PROTOINFO, CTA_PROTOINFO_TCP, CTA_PROTOINFO_TCP_STATE];

/// The offset from an IPv4 address attribute to its IPv6 counterpart.
const IPV6_OFFSET: u16 = 2;

/// The status bits of an entry, from `linux/netfilter/nf_conntrack_common.h`.
const IPS_SEEN_REPLY: u32 = 1 << 1;
const IPS_DST_NAT: u32 = 1 << 5;

const TCP: u8 = 6;
const UDP: u8 = 17;
const TCP_SYN_SENT: u8 = 1;
const TCP_TIME_WAIT: u8 = 7;
const TCP_CLOSE: u8 = 8;
const HEADER_BYTES: usize = 16;

/// Netfilter's own header: the family, and version 0.
const NFGENMSG_BYTES: usize = 4;
const NFPROTO_IPV4: u8 = 2;
const NFPROTO_IPV6: u8 = 10;

/// The size of the receive buffer. The kernel sends at most 32 KiB at a time.
const BUFFER_BYTES: usize = 64 << 10;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a task that has left load balancing may take to answer a SYN that is in flight. This is
/// longer than most round trips, and shorter than the second after which a client retransmits.
const ANSWER_TIME: Duration = Duration::from_millis(300);

/// A UDP flow or a TCP connection attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Flow {
    /// The original destination.
    pub(crate) original: SocketAddr,
    /// The destination after NAT.
    pub(crate) target: SocketAddr,
    pub(crate) mark: u32,
}

/// Deletes stale UDP flows in the current namespace. NAT picks a task only for the first packet,
/// and the flow of a busy sender never expires. A failure is only logged, once.
pub(crate) fn forget(family: Family, is_stale: impl Fn(&Flow) -> bool) {
    static WARNED: std::sync::Once = std::sync::Once::new();

    let is_stale = |entry: &[u8]| parse_flow(entry, UDP).is_some_and(|flow| is_stale(&flow));
    if let Err(error) = delete_stale(family, &only_protocol(UDP), is_stale, CTA_TUPLE_ORIG) {
        WARNED.call_once(|| {
            tracing::warn!(
                %error,
                "UDP senders stay with tasks that have gone; try `modprobe nf_conntrack_netlink`"
            );
        });
    }
}

/// Unanswered TCP connection attempts. Every retransmitted SYN follows the entry of the first, so a
/// client waits for a dead task until that entry is deleted.
#[derive(Debug)]
pub(crate) struct Attempts {
    socket: Socket,
    family: Family,
    /// The reply tuples. They name the task, so they cannot match a later attempt at another one.
    tuples: Vec<Vec<u8>>,
}

impl Attempts {
    /// Returns the stale attempts in the current namespace, if any. A failure is only logged, once.
    pub(crate) fn find(family: Family, is_stale: impl Fn(&Flow) -> bool) -> Option<Self> {
        let is_stale = |entry: &[u8]| parse_attempt(entry).is_some_and(|flow| is_stale(&flow));
        let socket = open_socket().inspect_err(warn_about_attempts).ok()?;
        let tuples = list_stale(&socket, family, &only_unanswered(), is_stale, CTA_TUPLE_REPLY)
            .inspect_err(warn_about_attempts)
            .ok()?;

        (!tuples.is_empty()).then_some(Self { socket, family, tuples })
    }

    /// Deletes the attempts in the background, after [`ANSWER_TIME`]. A draining task still
    /// answers, and the kernel cannot make a deletion depend on the TCP state.
    pub(crate) fn forget(self) {
        tokio::spawn(async move {
            sleep(ANSWER_TIME).await;
            if let Ok(Err(error)) = spawn_blocking(move || self.delete_unanswered()).await {
                warn_about_attempts(&error);
            }
        });
    }

    /// Reads each entry again, and deletes it at once if it is still unanswered.
    fn delete_unanswered(&self) -> io::Result<()> {
        for tuple in &self.tuples {
            let mut is_unanswered = false;
            call_for_entry(&self.socket, self.family, CT_GET, tuple, |entry| {
                is_unanswered = parse_attempt(entry).is_some();
            })?;
            if is_unanswered {
                call_for_entry(&self.socket, self.family, CT_DELETE, tuple, |_| {})?;
            }
        }
        Ok(())
    }
}

fn warn_about_attempts(error: &io::Error) {
    static WARNED: std::sync::Once = std::sync::Once::new();
    WARNED.call_once(|| {
        tracing::warn!(
            %error,
            "cannot redirect TCP connection attempts; try `modprobe nf_conntrack_netlink`"
        );
    });
}

/// An answered TCP connection whose destination is translated.
#[derive(Debug, Clone)]
pub(crate) struct Translated {
    pub(crate) client: SocketAddr,
    pub(crate) flow: Flow,
    /// The reply tuple, which cannot match a later connection to another task.
    tuple: Vec<u8>,
}

/// Lists the open connections of the current namespace that have a translated destination.
pub(crate) fn translated_connections() -> io::Result<Vec<Translated>> {
    let socket = open_socket()?;
    let mut found = Vec::new();
    for family in [Family::V4, Family::V6] {
        call(&socket, family, CT_GET, NLM_F_DUMP, &only_protocol(TCP), |entry| {
            found.extend(parse_translated(entry));
        })?;
    }
    Ok(found)
}

/// Deletes the entries of connections of the current namespace.
pub(crate) fn delete(connections: &[Translated]) -> io::Result<()> {
    let socket = open_socket()?;
    connections.iter().try_for_each(|Translated { client, tuple, .. }| {
        call_for_entry(&socket, Family::of(client.ip()), CT_DELETE, tuple, |_| {})
    })
}

fn parse_translated(entry: &[u8]) -> Option<Translated> {
    let status = u32::from_be_bytes(*find(entry, CTA_STATUS)?.first_chunk()?);
    let is_closed = matches!(find_nested(entry, TCP_STATE), Some([TCP_TIME_WAIT | TCP_CLOSE]));
    if is_closed || status & IPS_DST_NAT == 0 || status & IPS_SEEN_REPLY == 0 {
        return None;
    }

    Some(Translated {
        client: parse_end(find(entry, CTA_TUPLE_ORIG)?, SOURCE, TCP)?,
        flow: parse_flow(entry, TCP)?,
        tuple: nested(CTA_TUPLE_REPLY, find(entry, CTA_TUPLE_REPLY)?),
    })
}

/// Deletes the closed TCP connections of a container that no longer gets new ones.
///
/// The engine does the same when the container stops, but deletes each entry by the client's
/// address and port. That breaks the new connection of a client that has reused the port. This
/// function deletes by the container's end instead.
pub(crate) fn forget_closed(container: Ipv4Addr) -> io::Result<()> {
    let is_stale = |entry: &[u8]| is_closed_at(entry, container);
    delete_stale(Family::V4, &only_from(container), is_stale, CTA_TUPLE_REPLY)
}

/// Deletes the stale entries that match `filter`, identifying each by the tuple `tuple_kind`.
fn delete_stale(
    family: Family,
    filter: &[u8],
    is_stale: impl Fn(&[u8]) -> bool,
    tuple_kind: u16,
) -> io::Result<()> {
    let socket = open_socket()?;
    for tuple in list_stale(&socket, family, filter, is_stale, tuple_kind)? {
        call_for_entry(&socket, family, CT_DELETE, &tuple, |_| {})?;
    }
    Ok(())
}

/// Opens a socket, which stays in the current namespace whichever thread uses it.
fn open_socket() -> io::Result<Socket> {
    let socket = Socket::new(AF_NETLINK.into(), Type::RAW, Some(NETLINK_NETFILTER.into()))?;
    socket.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    Ok(socket)
}

/// Returns the tuple `tuple_kind` of each stale entry that matches `filter`.
fn list_stale(
    socket: &Socket,
    family: Family,
    filter: &[u8],
    is_stale: impl Fn(&[u8]) -> bool,
    tuple_kind: u16,
) -> io::Result<Vec<Vec<u8>>> {
    let mut stale = Vec::new();
    call(socket, family, CT_GET, NLM_F_DUMP, filter, |entry| {
        if is_stale(entry) {
            stale.extend(find(entry, tuple_kind).map(|tuple| nested(tuple_kind, tuple)));
        }
    })?;
    Ok(stale)
}

/// Sends a request about one entry, which may have disappeared since it was listed.
fn call_for_entry(
    socket: &Socket,
    family: Family,
    kind: u16,
    tuple: &[u8],
    on_entry: impl FnMut(&[u8]),
) -> io::Result<()> {
    match call(socket, family, kind, NLM_F_ACK, tuple, on_entry) {
        Err(error) if error.raw_os_error() == Some(ENOENT) => Ok(()),
        result => result,
    }
}

/// Builds a filter for TCP entries with DNAT and without a reply. Kernels before 5.15 ignore the
/// status. It names no address, because many kernels invert the comparison of IPv6 addresses.
fn only_unanswered() -> Vec<u8> {
    let mask = IPS_DST_NAT | IPS_SEEN_REPLY;
    [
        only_protocol(TCP),
        attribute(CTA_STATUS, &IPS_DST_NAT.to_be_bytes()),
        attribute(CTA_STATUS_MASK, &mask.to_be_bytes()),
    ]
    .concat()
}

/// Builds a filter for a protocol. Kernels before 5.8 ignore filters and list everything.
fn only_protocol(number: u8) -> Vec<u8> {
    let protocol = nested(CTA_TUPLE_PROTO, &attribute(CTA_PROTO_NUM, &[number]));
    let flags = attribute(CTA_FILTER_ORIG_FLAGS, &CTA_FILTER_F_PROTO_NUM.to_ne_bytes());
    [nested(CTA_TUPLE_ORIG, &protocol), nested(CTA_FILTER, &flags)].concat()
}

/// Builds a filter for the source address of replies.
fn only_from(address: Ipv4Addr) -> Vec<u8> {
    let source = nested(CTA_TUPLE_IP, &attribute(SOURCE.address, &address.octets()));
    let flags = attribute(CTA_FILTER_REPLY_FLAGS, &CTA_FILTER_F_IP_SRC.to_ne_bytes());
    [nested(CTA_TUPLE_REPLY, &source), nested(CTA_FILTER, &flags)].concat()
}

/// Sends a request, and calls `on_entry` with the attributes of every entry in the response.
fn call(
    mut socket: &Socket,
    family: Family,
    kind: u16,
    flags: u16,
    attributes: &[u8],
    mut on_entry: impl FnMut(&[u8]),
) -> io::Result<()> {
    let length = (HEADER_BYTES + NFGENMSG_BYTES + attributes.len()) as u32;
    let flags = flags | NLM_F_REQUEST;
    let sequence_and_port = [0; 8];
    let header =
        [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &sequence_and_port]
            .concat();
    let family = match family {
        Family::V4 => NFPROTO_IPV4,
        Family::V6 => NFPROTO_IPV6,
    };
    socket.send(&[&header[..], &[family, 0, 0, 0], attributes].concat())?;

    // The last message has an error code, which is 0 in an acknowledgement.
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let length = socket.read(&mut buffer)?;
        for (kind, body) in messages(&buffer[..length]) {
            if matches!(kind, NLMSG_ERROR | NLMSG_DONE) {
                return match body.first_chunk().map(|code| i32::from_ne_bytes(*code)) {
                    Some(code @ ..0) => Err(io::Error::from_raw_os_error(-code)),
                    _ => Ok(()),
                };
            }
            on_entry(body.get(NFGENMSG_BYTES..).unwrap_or_default());
        }
    }
}

/// Splits a datagram into netlink messages, and returns the kind and the body of each.
fn messages(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = u32::from_ne_bytes(*bytes.first_chunk()?) as usize;
        let kind = u16::from_ne_bytes(*bytes.get(4..)?.first_chunk()?);
        let body = bytes.get(HEADER_BYTES..length)?;

        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, body))
    })
}

/// Encodes an attribute: two bytes of length, two of kind, and the value, padded to four bytes.
fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = (4 + value.len()) as u16;
    let mut bytes = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

fn nested(kind: u16, attributes: &[u8]) -> Vec<u8> {
    attribute(kind | NLA_F_NESTED, attributes)
}

/// Returns the value of the first attribute of this kind.
fn find(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16::from_ne_bytes(*attributes.first_chunk()?));
        let kind_and_flags = u16::from_ne_bytes(*attributes.get(2..)?.first_chunk()?);
        let value = attributes.get(4..length)?;
        if kind_and_flags & NLA_TYPE_MASK == kind {
            return Some(value);
        }

        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

/// Returns the value at the end of a path of nested attributes.
fn find_nested(entry: &[u8], path: [u16; 3]) -> Option<&[u8]> {
    path.into_iter().try_fold(entry, find)
}

/// Whether an entry is a closed TCP connection whose server has this address.
fn is_closed_at(entry: &[u8], address: Ipv4Addr) -> bool {
    matches!(find_nested(entry, TCP_STATE), Some([TCP_TIME_WAIT | TCP_CLOSE]))
        && find_nested(entry, [CTA_TUPLE_REPLY, CTA_TUPLE_IP, SOURCE.address])
            == Some(&address.octets())
}

/// Parses an entry, or returns `None` unless it is a translated SYN that has had no reply. The
/// status alone would also match an established connection that conntrack has picked up midway.
fn parse_attempt(entry: &[u8]) -> Option<Flow> {
    let status = u32::from_be_bytes(*find(entry, CTA_STATUS)?.first_chunk()?);
    let is_unanswered = status & (IPS_DST_NAT | IPS_SEEN_REPLY) == IPS_DST_NAT
        && matches!(find_nested(entry, TCP_STATE), Some([TCP_SYN_SENT]));

    if is_unanswered { parse_flow(entry, TCP) } else { None }
}

/// Parses an entry, or returns `None` if it has another protocol.
fn parse_flow(entry: &[u8], protocol: u8) -> Option<Flow> {
    let mark = find(entry, CTA_MARK).and_then(<[u8]>::first_chunk);
    Some(Flow {
        original: parse_end(find(entry, CTA_TUPLE_ORIG)?, DESTINATION, protocol)?,
        target: parse_end(find(entry, CTA_TUPLE_REPLY)?, SOURCE, protocol)?,
        mark: mark.map_or(0, |mark| u32::from_be_bytes(*mark)),
    })
}

/// Parses one end of a tuple, or returns `None` if it has another protocol.
fn parse_end(tuple: &[u8], end: TupleEnd, protocol: u8) -> Option<SocketAddr> {
    let transport = find(tuple, CTA_TUPLE_PROTO)?;
    if find(transport, CTA_PROTO_NUM)? != [protocol] {
        return None;
    }
    let port = u16::from_be_bytes(*find(transport, end.port)?.first_chunk()?);

    let addresses = find(tuple, CTA_TUPLE_IP)?;
    let address = match find(addresses, end.address) {
        Some(ipv4) => IpAddr::from(*ipv4.first_chunk::<4>()?),
        None => IpAddr::from(*find(addresses, end.address + IPV6_OFFSET)?.first_chunk::<16>()?),
    };
    Some(SocketAddr::new(address, port))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn matches_only_closed_connections_of_the_container() {
        let (container, other) = (Ipv4Addr::new(172, 18, 0, 2), Ipv4Addr::new(172, 18, 0, 3));
        let entry = |at, state| {
            let tcp = nested(CTA_PROTOINFO_TCP, &attribute(1, &[state]));
            [only_from(at), nested(CTA_PROTOINFO, &tcp)].concat()
        };
        let closed = (0..10).filter(|state| is_closed_at(&entry(container, *state), container));
        assert!(closed.eq([TCP_TIME_WAIT, TCP_CLOSE]));
        assert!(!is_closed_at(&entry(other, TCP_CLOSE), container));
    }

    fn tcp_entry(of: &Flow, status: u32, state: u8) -> Vec<u8> {
        let tuple = |kind, TupleEnd { address, port }, end: SocketAddr| {
            let address = match end.ip() {
                IpAddr::V4(ip) => attribute(address, &ip.octets()),
                IpAddr::V6(ip) => attribute(address + IPV6_OFFSET, &ip.octets()),
            };
            let port = attribute(port, &end.port().to_be_bytes());
            let protocol = [attribute(CTA_PROTO_NUM, &[TCP]), port].concat();
            let ip = nested(CTA_TUPLE_IP, &address);
            nested(kind, &[ip, nested(CTA_TUPLE_PROTO, &protocol)].concat())
        };
        let state = attribute(CTA_PROTOINFO_TCP_STATE, &[state]);
        [
            tuple(CTA_TUPLE_ORIG, DESTINATION, of.original),
            tuple(CTA_TUPLE_REPLY, SOURCE, of.target),
            attribute(CTA_STATUS, &status.to_be_bytes()),
            attribute(CTA_MARK, &of.mark.to_be_bytes()),
            nested(CTA_PROTOINFO, &nested(CTA_PROTOINFO_TCP, &state)),
        ]
        .concat()
    }

    #[test]
    fn only_a_translated_syn_without_a_reply_is_an_attempt() {
        for (original, target) in
            [("10.0.0.3:80", "10.0.0.7:8080"), ("[fd00::3]:80", "[fd00::7]:8080")]
        {
            let sent = Flow {
                original: original.parse().unwrap(),
                target: target.parse().unwrap(),
                mark: 7,
            };
            // The kernel also sets the bits for a confirmed entry and for finished NAT.
            let entry = |status: u32, state| tcp_entry(&sent, status | 0x188, state);
            for state in 0..10 {
                let expected = (state == TCP_SYN_SENT).then_some(sent);
                assert_eq!(parse_attempt(&entry(IPS_DST_NAT, state)), expected);
                assert_eq!(parse_attempt(&entry(IPS_DST_NAT | IPS_SEEN_REPLY, state)), None);
                assert_eq!(parse_attempt(&entry(0, state)), None);
                assert_eq!(parse_flow(&entry(IPS_DST_NAT, state), UDP), None);
            }
        }
    }

    proptest! {
        #[test]
        fn attributes_of_any_length_are_found_again(values in vec(vec(any::<u8>(), 0..9), 0..6)) {
            let all: Vec<_> = (1..).zip(&values).flat_map(|(n, v)| nested(n, v)).collect();
            for (kind, value) in (1..).zip(&values) {
                prop_assert_eq!(find(&all, kind), Some(&value[..]));
            }
            prop_assert_eq!(find(&all, 0), None);
        }

        #[test]
        fn parsing_arbitrary_bytes_terminates(bytes in vec(prop_oneof![Just(0), 0..40u8], 0..48)) {
            prop_assert!(messages(&bytes).count() <= bytes.len() / HEADER_BYTES);
            prop_assert_eq!(parse_flow(&bytes, UDP), None);
            prop_assert_eq!(parse_attempt(&bytes), None);
            prop_assert!(!is_closed_at(&bytes, Ipv4Addr::UNSPECIFIED));
        }
    }
}
