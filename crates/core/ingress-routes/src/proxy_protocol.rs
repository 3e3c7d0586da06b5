//! Reads the header of HAProxy's PROXY protocol, versions 1 and 2.

use std::net::IpAddr;

const TEXT_START: &[u8] = b"PROXY ";
const TEXT_BYTES_MIN: usize = 15;
const TEXT_BYTES_MAX: usize = 107;

const BINARY_START: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const BINARY_HEAD_BYTES: usize = 16;

/// The maximum length of a version 2 header after its fixed part. It is enough for the addresses
/// and the extensions of common load balancers.
const BINARY_BYTES_MAX: usize = 4_096;

/// The result of parsing the first bytes of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Header {
    /// At least this many more bytes belong to the header.
    Needs(usize),
    /// The client's address, or `None` for the load balancer's own connection.
    Client(Option<IpAddr>),
    /// The bytes are not a valid header.
    Invalid,
}

/// Parses the bytes received so far. A caller that reads exactly the number of bytes in
/// [`Header::Needs`] before it calls again never reads beyond the header.
pub fn read(bytes: &[u8]) -> Header {
    let header = match bytes.len() {
        length @ ..TEXT_BYTES_MIN => Some(Header::Needs(TEXT_BYTES_MIN - length)),
        _ if bytes.starts_with(TEXT_START) => text(bytes),
        _ if bytes.starts_with(BINARY_START) => binary(bytes),
        _ => None,
    };
    header.unwrap_or(Header::Invalid)
}

fn text(bytes: &[u8]) -> Option<Header> {
    let Some(line) = bytes.strip_suffix(b"\r\n") else {
        return (bytes.len() < TEXT_BYTES_MAX).then_some(Header::Needs(1));
    };
    let words: Vec<_> = str::from_utf8(line).ok()?.split(' ').collect();
    match words[1..] {
        ["UNKNOWN", ..] => Some(Header::Client(None)),
        [family @ ("TCP4" | "TCP6"), from, to, from_port, to_port] => {
            let is_of_family = |address: &IpAddr| address.is_ipv4() == (family == "TCP4");
            let address = |text: &str| text.parse().ok().filter(is_of_family);
            address(to)?;
            from_port.parse::<u16>().and(to_port.parse::<u16>()).ok()?;
            Some(Header::Client(Some(address(from)?)))
        }
        _ => None,
    }
}

fn binary(bytes: &[u8]) -> Option<Header> {
    let Some(([.., command, family, high, low], rest)) =
        bytes.split_first_chunk::<BINARY_HEAD_BYTES>()
    else {
        return Some(Header::Needs(BINARY_HEAD_BYTES - bytes.len()));
    };
    let length = usize::from(u16::from_be_bytes([*high, *low]));
    if rest.len() < length {
        return (length <= BINARY_BYTES_MAX).then_some(Header::Needs(length - rest.len()));
    }
    // `command` is the version (2) followed by 0 for LOCAL or 1 for PROXY. `family` is 0x11 for TCP
    // over IPv4, 0x21 for TCP over IPv6, and 0 if unspecified.
    let client = match (command, family) {
        (0x20, _) | (0x21, 0x00) => None,
        (0x21, 0x11) if length >= 12 => Some(IpAddr::from(*rest.first_chunk::<4>()?)),
        (0x21, 0x21) if length >= 36 => Some(IpAddr::from(*rest.first_chunk::<16>()?)),
        _ => return None,
    };
    Some(Header::Client(client))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    /// Reads as a server does, from a stream that never ends. Also returns the bytes taken.
    fn take(stream: &[u8]) -> (Header, usize) {
        let mut stream = stream.iter().copied().chain(std::iter::repeat(b'x'));
        let mut taken = Vec::new();
        loop {
            match read(&taken) {
                Header::Needs(more) => taken.extend(stream.by_ref().take(more)),
                header => return (header, taken.len()),
            }
        }
    }

    fn headers(client: IpAddr, padding: u8) -> [Vec<u8>; 2] {
        let (name, family, octets) = match client {
            IpAddr::V4(address) => ("TCP4", 0x11, address.octets().to_vec()),
            IpAddr::V6(address) => ("TCP6", 0x21, address.octets().to_vec()),
        };
        let body = [octets.clone(), octets, vec![0; 4 + usize::from(padding)]].concat();
        let length = (body.len() as u16).to_be_bytes();
        [
            format!("PROXY {name} {client} {client} 50000 443\r\n").into_bytes(),
            [BINARY_START, &[0x21, family], &length, &body].concat(),
        ]
    }

    #[test]
    fn health_checks_name_no_client_and_other_protocols_are_invalid() {
        assert_eq!(take(b"PROXY UNKNOWN\r\n"), (Header::Client(None), 15));
        let local = [BINARY_START, &[0x20, 0, 0, 0]].concat();
        assert_eq!(take(&local), (Header::Client(None), 16));
        for other in ["GET / HTTP/1.1\r\n", "PROXY TCP4 ::1 ::1 1 2\r\n", "PROXY TCP4 "] {
            assert_eq!(take(other.as_bytes()).0, Header::Invalid, "{other}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn reads_exact_header_and_bounds_reads_of_corrupt_header(
            client: IpAddr, padding: u8, at: usize, damage: u8,
        ) {
            for mut header in headers(client, padding) {
                let length = header.len();
                prop_assert_eq!(take(&header), (Header::Client(Some(client)), length));
                header[at % length] = damage;
                prop_assert!(take(&header).1 <= BINARY_HEAD_BYTES + BINARY_BYTES_MAX);
            }
        }
    }
}
