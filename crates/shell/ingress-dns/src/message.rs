//! Builds DNS requests, and reads the records of their responses.

use hickory_proto::op::{Header, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinEncodable, BinEncoder, NameEncoding};
use ingress_entry::records::NameRecords;

use crate::error::{Error, Result, printable};

/// Converts a name without a final dot. Its labels may have any character, such as `*` and `_`.
pub(crate) fn parse_name(name: &str) -> Result<Name> {
    Name::from_labels(name.split('.').map(str::as_bytes))
        .map_err(|_| Error::of_name(format!("{} is not a valid DNS name", printable(name))))
}

/// Returns a name in lower case and without a final dot.
fn name_text(name: &Name) -> String {
    let labels: Vec<_> = name.iter().map(String::from_utf8_lossy).collect();
    labels.join(".").to_ascii_lowercase()
}

/// Begins a message with a random ID and its question, which in an update names the zone.
pub(crate) fn request(operation: OpCode, name: &str, kind: RecordType) -> Result<Message> {
    let mut message = Message::query();
    message.metadata.op_code = operation;
    message.add_query(Query::query(parse_name(name)?, kind));
    Ok(message)
}

/// Returns the bytes of a message. Names are not compressed, which every server understands.
pub(crate) fn encode(message: &Message) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let emitted = message
        .emit(&mut BinEncoder::new(&mut bytes).with_name_encoding(NameEncoding::Uncompressed));

    // The library drops the records that do not fit, but a part of an update must not be sent.
    let is_whole = Header::from_bytes(&bytes).is_ok_and(|header| !header.metadata.truncation);
    if emitted.is_err() || !is_whole {
        return Err(Error::of_zone("the request is too large for one DNS message"));
    }
    Ok(bytes)
}

#[derive(Debug)]
pub(crate) struct Response {
    /// The exact bytes, which a TSIG signature covers.
    pub(crate) bytes: Vec<u8>,
    pub(crate) message: Message,
}

impl Response {
    /// Returns `None` unless the bytes are a whole response to the encoded `request`.
    pub(crate) fn parse(bytes: Vec<u8>, request: &[u8]) -> Option<Self> {
        let asked = Header::from_bytes(request).ok()?.metadata;
        let message = Message::from_vec(&bytes).ok()?;

        let is_response = message.id == asked.id && message.message_type == MessageType::Response;
        (is_response && !message.truncation).then_some(Self { bytes, message })
    }

    pub(crate) fn code(&self) -> ResponseCode {
        self.message.response_code
    }

    /// Returns the answers for exactly this name, and so none for the target of a CNAME.
    fn answers(&self, name: &str) -> impl Iterator<Item = &RData> {
        let answers = self.message.answers.iter();
        answers.filter(move |record| name_text(&record.name) == name).map(|record| &record.data)
    }

    pub(crate) fn name_servers(&self, zone: &str) -> Vec<String> {
        let server = |data: &RData| match data {
            RData::NS(server) => Some(name_text(server)),
            _ => None,
        };
        self.answers(zone).filter_map(server).collect()
    }

    /// Adds the answers for a name to `found`.
    pub(crate) fn collect(&self, name: &str, found: &mut NameRecords) {
        // A referral has its NS records in the authority section.
        let delegates = |record: &Record| {
            record.record_type() == RecordType::NS && name_text(&record.name) == name
        };
        found.is_delegated |= self.message.all_sections().any(delegates);

        for data in self.answers(name) {
            match data {
                RData::CNAME(target) => found.alias = Some(printable(&name_text(target))),
                RData::TXT(text) => {
                    found.texts.insert(String::from_utf8_lossy_owned(text.txt_data.concat()));
                }
                other => found.addresses.extend(other.ip_addr()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use hickory_proto::rr::rdata::{CNAME, TXT};
    use types::Entropy;
    use types::entropy::SeededEntropy;

    use super::*;

    const NAME: &str = "a.example.org";

    /// Returns a response with compressed names.
    fn response() -> Vec<u8> {
        let mut message = request(OpCode::Query, NAME, RecordType::A).unwrap().into_response();
        message.metadata.id = 7;
        for (name, data) in [
            ("A.Example.org", IpAddr::from([192, 0, 2, 1]).into()),
            (NAME, RData::TXT(TXT::try_new([b'x'; 300].chunks(255)).unwrap())),
            (NAME, RData::CNAME(CNAME(parse_name("b.example.org").unwrap()))),
            ("b.example.org", IpAddr::from([192, 0, 2, 2]).into()),
        ] {
            message.add_answer(Record::from_rdata(parse_name(name).unwrap(), 60, data));
        }
        message.to_vec().unwrap()
    }

    fn read(bytes: Vec<u8>) -> Option<NameRecords> {
        let mut found = NameRecords::default();
        Response::parse(bytes, &response())?.collect(NAME, &mut found);
        Some(found)
    }

    #[test]
    fn only_the_answers_for_the_name_count() {
        let found = read(response()).unwrap();
        assert_eq!(found.describe(), ["A 192.0.2.1", "CNAME b.example.org"]);
        assert_eq!(Vec::from_iter(found.texts), ["x".repeat(300)]);
    }

    #[test]
    fn a_name_may_have_a_wildcard_and_underscores_but_no_empty_or_long_label() {
        for name in ["*.example.org", "_acme-challenge.a_b.example.org"] {
            assert_eq!(name_text(&parse_name(name).unwrap()), name);
        }
        for name in ["", "a..b", &"a".repeat(64), &["a"; 128].join(".")] {
            assert!(parse_name(name).is_err(), "{name}");
        }
    }

    #[test]
    fn a_request_that_does_not_fit_is_refused_instead_of_cut() {
        let mut update = request(OpCode::Update, "example.org", RecordType::SOA).unwrap();
        let change = Record::update0(parse_name(NAME).unwrap(), 0, RecordType::A);

        update.authorities = vec![change.clone(); 100];
        assert!(encode(&update).is_ok());
        update.authorities = vec![change; 5_000];
        assert!(encode(&update).is_err());
    }

    #[test]
    fn a_cut_response_and_a_loop_of_pointers_are_refused() {
        let whole = response();
        for length in 0..whole.len() {
            assert_eq!(read(whole[..length].to_vec()), None);
        }
        let mut looping = whole;
        looping[12..14].copy_from_slice(&[0xc0, 12]);
        assert_eq!(read(looping), None);
    }

    #[test]
    fn damaged_responses_never_panic() {
        let (mut entropy, mut accepted) = (SeededEntropy::new(1), 0);
        for _ in 0..4_000 {
            let mut bytes = response();
            for _ in 0..3 {
                let random = entropy.next_u128() as usize;
                let at = random % bytes.len();
                bytes[at] = [0, 1, 63, 0xc0, 0xff, (random >> 40) as u8][(random >> 20) % 6];
            }
            accepted += usize::from(read(bytes).is_some());
        }
        assert!((200..3_800).contains(&accepted), "{accepted}");
    }
}
