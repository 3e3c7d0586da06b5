//! Parses DNS queries and builds the responses, without I/O.

use std::net::{Ipv4Addr, Ipv6Addr};

use overlay::{NodeNetworks, Upstream};
use simple_dns::rdata::{A, AAAA, OPT, PTR, RData, SRV};
use simple_dns::{CLASS, Name, Packet, PacketFlag, QTYPE, RCODE, ResourceRecord, TYPE};
use types::NetworkId;

use super::search::Search;

/// The TTL of records. It is short, because tasks change often.
const TTL_SECS: u32 = 5;

/// The maximum size of a UDP response without EDNS (RFC 1035).
const DATAGRAM_BYTES: usize = 512;

/// The advertised EDNS payload size, which fits the MTU of all common networks.
const EDNS_BYTES: u16 = 1_232;

/// The sender of a query.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Client {
    pub(crate) network: NetworkId,
    pub(crate) address: Ipv4Addr,
}

/// The handling of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Send this response.
    Reply(Vec<u8>),
    /// Forward the query to the upstream servers.
    Forward,
}

/// Decides how to handle a query. `is_datagram` limits the response size. Queries from clients
/// without external access are never forwarded, because they could leak data.
pub(crate) fn verdict(
    query: &[u8],
    attached: &NodeNetworks,
    client: Client,
    is_datagram: bool,
    search: &Search<'_>,
) -> Verdict {
    if let Some(reply) = answer(query, attached, client, is_datagram, search) {
        return Verdict::Reply(reply);
    }

    match attached.upstream(client.network, client.address) {
        Upstream::Node => Verdict::Forward,
        // On SERVFAIL, the engine tries the task's next server, if it has one.
        Upstream::Task | Upstream::Blocked => Verdict::Reply(servfail(query)),
    }
}

/// Builds the response, or returns `None` for a name outside the cluster.
fn answer(
    query: &[u8],
    attached: &NodeNetworks,
    client: Client,
    is_datagram: bool,
    search: &Search<'_>,
) -> Option<Vec<u8>> {
    let packet = Packet::parse(query).ok()?;
    let question = packet.questions.first()?;
    let name = question.qname.to_string();
    let kind = question.qtype;

    let size = packet.opt().map_or(DATAGRAM_BYTES, |opt| opt.udp_packet_size.into());
    // Values below 512 count as 512 (RFC 6891, 6.2.3).
    let size_max = if is_datagram { size.max(DATAGRAM_BYTES) } else { u16::MAX.into() };

    if kind == QTYPE::TYPE(TYPE::PTR) {
        let address =
            parse_reverse_ipv4(&name).or_else(|| attached.ipv4_of(parse_reverse_ipv6(&name)?))?;
        let found = attached.name_of(client.network, client.address, address)?;
        let record = RData::PTR(PTR(Name::new(&found).ok()?));
        return reply(packet.clone(), &name, vec![record], size_max);
    }

    if kind == QTYPE::TYPE(TYPE::SRV)
        && let Some(found) = attached.resolve_srv(client.network, client.address, &name)
    {
        let records = found.iter().filter_map(|record| {
            let target = Name::new(&record.target).ok()?;
            Some(RData::SRV(SRV { priority: 0, weight: 1, port: record.port, target }))
        });
        return reply(packet.clone(), &name, records.collect(), size_max);
    }

    let found = attached.resolve(client.network, client.address, &name);
    let addresses = search.filter(client.address, &name, found)?;
    let mut records: Vec<_> = match kind {
        QTYPE::TYPE(TYPE::A) | QTYPE::ANY => {
            addresses.iter().map(|address| RData::A(A::from(*address))).collect()
        }
        QTYPE::TYPE(TYPE::AAAA) => {
            let ipv6 = attached.ipv6_of(&addresses).into_iter();
            ipv6.map(|address| RData::AAAA(AAAA::from(address))).collect()
        }
        _ => Vec::new(),
    };

    if !records.is_empty() {
        // Rotate the records, because most programs use the first.
        let offset = usize::from(packet.id()) % records.len();
        records.rotate_left(offset);
    }
    reply(packet, &name, records, size_max)
}

/// Builds a SERVFAIL response, or returns no bytes for a malformed query.
pub(crate) fn servfail(query: &[u8]) -> Vec<u8> {
    let Ok(query) = Packet::parse(query) else {
        return Vec::new();
    };

    let mut packet = empty_reply(query);
    *packet.rcode_mut() = RCODE::ServerFailure;
    packet.build_bytes_vec().unwrap_or_default()
}

/// Starts a response. It uses EDNS if the query does (RFC 6891, 6.1.1).
fn empty_reply(query: Packet<'_>) -> Packet<'_> {
    let opt = query.opt().map(|_| OPT {
        opt_codes: Vec::new(),
        udp_packet_size: EDNS_BYTES,
        version: 0,
        flags: 0,
    });

    let mut packet = query.into_reply();
    *packet.opt_mut() = opt;
    packet
}

/// Builds an authoritative response of at most `size_max` bytes.
fn reply(
    query: Packet<'_>,
    name: &str,
    records: Vec<RData<'_>>,
    size_max: usize,
) -> Option<Vec<u8>> {
    let name = Name::new(name).ok()?;
    let mut packet = empty_reply(query);
    packet.set_flags(PacketFlag::AUTHORITATIVE_ANSWER | PacketFlag::RECURSION_AVAILABLE);
    let record = |data| ResourceRecord::new(name.clone(), CLASS::IN, TTL_SECS, data);
    packet.answers = records.into_iter().map(record).collect();

    let whole = packet.build_bytes_vec_compressed().ok()?;
    if whole.len() <= size_max {
        return Some(whole);
    }

    // Keep as many records as fit: not every resolver retries over TCP.
    let mut answers = std::mem::take(&mut packet.answers);
    let header_bytes = packet.build_bytes_vec_compressed().ok()?.len();
    let record_bytes = (whole.len() - header_bytes).checked_div(answers.len())?;
    answers.truncate(size_max.saturating_sub(header_bytes) / record_bytes);
    packet.answers = answers;
    packet.set_flags(PacketFlag::TRUNCATION);

    // SRV records differ in size, so their average may have let too many stay.
    loop {
        let truncated = packet.build_bytes_vec_compressed().ok()?;
        if truncated.len() <= size_max || packet.answers.pop().is_none() {
            return Some(truncated);
        }
    }
}

/// The address in `5.1.0.10.in-addr.arpa`.
fn parse_reverse_ipv4(name: &str) -> Option<Ipv4Addr> {
    let name = name.to_ascii_lowercase();
    let address: Ipv4Addr = name.strip_suffix(".in-addr.arpa")?.parse().ok()?;
    let [a, b, c, d] = address.octets();
    Some(Ipv4Addr::new(d, c, b, a))
}

/// The address in a name of 32 hexadecimal digits below `ip6.arpa`, the last one first.
fn parse_reverse_ipv6(name: &str) -> Option<Ipv6Addr> {
    let name = name.to_ascii_lowercase();
    let digits: Vec<_> = name.strip_suffix(".ip6.arpa")?.rsplit('.').collect();
    let is_digit = |digit: &&str| matches!(digit.as_bytes(), [byte] if byte.is_ascii_hexdigit());
    if digits.len() != 32 || !digits.iter().all(is_digit) {
        return None;
    }

    u128::from_str_radix(&digits.concat(), 16).ok().map(Ipv6Addr::from_bits)
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};
    use std::time::Instant;

    use overlay::{DirectoryEntry, NetworkUpdate};
    use simple_dns::Question;
    use types::{Annotations, Meta, Network, NetworkSpec, NodeId, TaskId};

    use super::*;

    /// The verdict on a query that follows no other.
    fn verdict(
        query: &[u8],
        attached: &NodeNetworks,
        client: Client,
        is_datagram: bool,
    ) -> Verdict {
        let search =
            Search { empty: &Mutex::default(), now: Instant::now(), resolv_conf: String::new };
        super::verdict(query, attached, client, is_datagram, &search)
    }

    const NETWORK: u128 = 7;

    fn network() -> NetworkId {
        NetworkId::from_u128(NETWORK).unwrap()
    }

    fn ip(n: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, 0, n)
    }

    /// A network with `count` tasks of `web` and, at 10.0.0.200, one that has name servers.
    fn attached(count: u8) -> NodeNetworks {
        let entry = |n: u8, service: &str| DirectoryEntry {
            node: NodeId::from_u128(1).unwrap(),
            host: Some(ip(1).into()),
            task: TaskId::from_u128(n.into()).unwrap(),
            name: format!("{service}.{n}.x"),
            service: service.into(),
            aliases: Vec::new(),
            virtual_ip: None,
            serves: true,
            is_fallback: false,
            is_given_up: false,
            member: String::new(),
            has_nameservers: service == "own",
            hostname: String::new(),
            container: String::new(),
            stack: String::new(),
            answers_probes: false,
            endpoint: String::new(),
            ports: Vec::new(),
        };
        let network = Arc::new(Network {
            id: network(),
            meta: Meta::default(),
            spec: NetworkSpec {
                annotations: Annotations::named("front"),
                ..NetworkSpec::default()
            },
            driver_state: None,
            ipam: None,
            pending_delete: false,
        });
        let web = (1..=count).map(|n| (ip(n + 1), entry(n, "web")));
        let mut attached = NodeNetworks::new(NodeId::from_u128(1).unwrap());
        let changed = NetworkUpdate::Changed {
            network: network.id,
            entries: web.chain([(ip(200), entry(200, "own"))]).collect(),
            gone: Vec::new(),
        };
        attached.apply(NetworkUpdate::Joined { network, vxlan_port: 4789 });
        attached.apply(changed);
        attached
    }

    fn ask(id: u16, name: &str, kind: TYPE) -> Vec<u8> {
        let mut packet = Packet::new_query(id);
        let name = Name::new(name).unwrap();
        packet.questions.push(Question::new(name, kind.into(), CLASS::IN.into(), false));
        packet.build_bytes_vec().unwrap()
    }

    fn got(count: u8, query: &[u8], is_datagram: bool) -> (RCODE, Vec<Ipv4Addr>, bool) {
        let client = Client { network: network(), address: ip(2) };
        let Verdict::Reply(bytes) = verdict(query, &attached(count), client, is_datagram) else {
            panic!("it is passed on");
        };
        let packet = Packet::parse(&bytes).unwrap();
        let addresses = packet.answers.iter().filter_map(|record| match &record.rdata {
            RData::A(a) => Some(Ipv4Addr::from_bits(a.address)),
            _ => None,
        });
        let is_cut = packet.has_flags(PacketFlag::TRUNCATION);
        (packet.rcode(), addresses.collect(), is_cut)
    }

    #[test]
    fn rotates_records_round_robin() {
        let first = |id| got(3, &ask(id, "web", TYPE::A), true).1[0];
        assert_eq!([first(0), first(1), first(2)], [ip(2), ip(3), ip(4)]);
        let (code, none, _) = got(3, &ask(0, "web", TYPE::AAAA), true);
        assert_eq!((code, none), (RCODE::NoError, Vec::new()));
    }

    #[test]
    fn srv_records_of_different_sizes_fit_into_a_datagram() {
        let client = Client { network: network(), address: ip(2) };
        let query = ask(0, "_80._tcp.web", TYPE::SRV);
        for count in 1..150 {
            let Verdict::Reply(bytes) = verdict(&query, &attached(count), client, true) else {
                panic!("it is forwarded");
            };
            let packet = Packet::parse(&bytes).unwrap();
            let is_complete = packet.answers.len() == usize::from(count);

            assert!(bytes.len() <= DATAGRAM_BYTES, "{count}");
            assert_ne!(packet.has_flags(PacketFlag::TRUNCATION), is_complete);
            assert!(matches!(packet.answers[0].rdata, RData::SRV(SRV { port: 80, .. })));
        }
    }

    #[test]
    fn truncates_udp_response_but_not_tcp() {
        let query = ask(0, "tasks.web", TYPE::A);
        let (_, addresses, is_cut) = got(100, &query, true);
        assert_eq!((is_cut, addresses.len()), (true, 30));
        let (_, addresses, is_cut) = got(100, &query, false);
        assert!(!is_cut && addresses.len() == 100);
    }

    #[test]
    fn search_domain_does_not_resolve_service_without_healthy_tasks() {
        let mut attached = attached(1);
        let mut web = DirectoryEntry::clone(&attached.networks[&network()].entries()[&ip(2)]);
        web.serves = false;
        attached.apply(NetworkUpdate::Changed {
            network: network(),
            entries: [(ip(2), web)].into_iter().collect(),
            gone: Vec::new(),
        });
        let search = Search {
            empty: &Mutex::default(),
            now: Instant::now(),
            resolv_conf: || "search example.com".to_owned(),
        };
        let is_ended = |name| {
            let (query, client) =
                (ask(0, name, TYPE::A), Client { network: network(), address: ip(200) });
            let is_answered = answer(&query, &attached, client, true, &search).is_some();
            is_answered && attached.resolve(client.network, client.address, name).is_none()
        };
        assert!(!is_ended("web.example.com"), "asked for in its own right");
        assert!(!is_ended("own") && !is_ended("own.example.com"));
        assert!(!is_ended("Web") && is_ended("web.example.com"));
        assert!(!is_ended("web.1"), "a name of the cluster");
    }

    #[test]
    fn forwards_unknown_names_unless_task_has_own_servers() {
        let query = ask(0, "example.com", TYPE::A);
        let from = |client| {
            verdict(&query, &attached(1), Client { network: network(), address: client }, true)
        };
        assert_eq!(from(ip(2)), Verdict::Forward);
        let Verdict::Reply(bytes) = from(ip(200)) else {
            panic!("the engine would not ask the next server");
        };
        assert_eq!(Packet::parse(&bytes).unwrap().rcode(), RCODE::ServerFailure);
        assert_eq!(
            verdict(b"?", &attached(1), Client { network: network(), address: ip(2) }, true),
            Verdict::Forward
        );
    }

    #[test]
    fn internal_network_forwards_no_queries() {
        let mut inside = attached(1);
        let directory = Arc::make_mut(inside.networks.get_mut(&network()).unwrap());
        Arc::make_mut(&mut directory.network).spec.internal = true;
        let questions = [
            ask(0, "secret.example.com", TYPE::A),
            ask(0, "secret.example.com", TYPE::PTR),
            ask(0, "9.9.9.9.in-addr.arpa", TYPE::PTR),
            b"secret".to_vec(),
        ];
        for query in questions {
            // Try a task's address and a spoofed one.
            for client in [ip(2), ip(99)] {
                let result =
                    verdict(&query, &inside, Client { network: network(), address: client }, true);
                assert_ne!(result, Verdict::Forward);
            }
        }
    }

    #[test]
    fn resolves_ptr_queries() {
        let query = ask(0, "3.0.0.10.in-addr.arpa", TYPE::PTR);
        let Verdict::Reply(bytes) =
            verdict(&query, &attached(2), Client { network: network(), address: ip(2) }, true)
        else {
            panic!("it is passed on");
        };
        let packet = Packet::parse(&bytes).unwrap();
        let RData::PTR(name) = &packet.answers[0].rdata else {
            panic!("no name");
        };
        let id = network().to_string();
        assert_eq!(name.0.to_string(), format!("web.2.x.front.{id:.12}"));
    }

    #[test]
    fn honors_edns_payload_size() {
        for (announced, limit) in [(0, 512), (100, 512), (1_232, 1_232)] {
            let plain = ask(0, "tasks.web", TYPE::A);
            let mut query = Packet::parse(&plain).unwrap();
            *query.opt_mut() = Some(OPT {
                opt_codes: Vec::new(),
                udp_packet_size: announced,
                version: 0,
                flags: 0,
            });
            let query = query.build_bytes_vec().unwrap();
            let result = verdict(
                &query,
                &attached(100),
                Client { network: network(), address: ip(2) },
                true,
            );
            let Verdict::Reply(bytes) = result else {
                panic!("it is passed on");
            };
            assert!((limit - 15..=limit).contains(&bytes.len()), "{}", bytes.len());
            for reply in [bytes, servfail(&query)] {
                assert!(Packet::parse(&reply).unwrap().opt().is_some());
            }
        }
    }
}
