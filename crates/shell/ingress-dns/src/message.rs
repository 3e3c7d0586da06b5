//! The few parts of the DNS wire format that queries and dynamic updates need (RFC 1035, RFC 2136).
//!
//! The parser keeps the offset of each record, because a TSIG signature covers the exact bytes
//! before it.

use std::net::IpAddr;

use ingress_entry::records::NameRecords;

use crate::error::{Error, Result, printable};

pub(crate) const A: u16 = 1;
pub(crate) const NS: u16 = 2;
pub(crate) const CNAME: u16 = 5;
pub(crate) const SOA: u16 = 6;
pub(crate) const TXT: u16 = 16;
pub(crate) const AAAA: u16 = 28;
pub(crate) const TSIG: u16 = 250;

/// The type and the class that match all others.
pub(crate) const ANY: u16 = 255;
pub(crate) const CLASS_IN: u16 = 1;
pub(crate) const CLASS_NONE: u16 = 254;

pub(crate) const NO_ERROR: u16 = 0;
pub(crate) const NAME_ERROR: u16 = 3;

pub(crate) const QUERY: u16 = 0;
pub(crate) const RECURSIVE_QUERY: u16 = 1 << 8;
pub(crate) const UPDATE: u16 = 5 << 11;

const IS_RESPONSE: u16 = 1 << 15;
const IS_TRUNCATED: u16 = 1 << 9;
const NAME_BYTES_MAX: usize = 253;

/// A section after the question. In an update, the first two hold prerequisites and changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Answer = 1,
    Authority = 2,
    Additional = 3,
}

/// A message that is being written. Records must be added in the order of their sections.
#[derive(Debug, Clone)]
pub(crate) struct Request(pub(crate) Vec<u8>);

/// Returns a name in wire format, without compression.
pub(crate) fn encode_name(name: &str) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for label in name.split('.') {
        if !(1..=63).contains(&label.len()) || name.len() > NAME_BYTES_MAX {
            let name = printable(name);
            return Err(Error::of_name(format!("{name} is not a valid DNS name")));
        }
        bytes.push(label.len() as u8);
        bytes.extend(label.bytes());
    }
    bytes.push(0);
    Ok(bytes)
}

/// Returns the data of a TXT record.
pub(crate) fn encode_text(text: &str) -> Vec<u8> {
    let chunks = text.as_bytes().chunks(255);
    let with_length = |chunk: &[u8]| [&[chunk.len() as u8][..], chunk].concat();
    chunks.flat_map(with_length).collect()
}

impl Request {
    /// Begins a message with its question, which in an update names the zone.
    pub(crate) fn new(id: u16, flags: u16, name: &str, kind: u16) -> Result<Self> {
        // The ID and the flags are followed by the number of entries in each section.
        let header = [id, flags, 1, 0, 0, 0];
        let mut bytes: Vec<_> = header.into_iter().flat_map(u16::to_be_bytes).collect();
        bytes.extend(encode_name(name)?);
        bytes.extend([kind, CLASS_IN].into_iter().flat_map(u16::to_be_bytes));
        Ok(Self(bytes))
    }

    pub(crate) fn id(&self) -> [u8; 2] {
        [self.0[0], self.0[1]]
    }

    pub(crate) fn add(
        &mut self,
        section: Section,
        name: &str,
        (kind, class, ttl): (u16, u16, u32),
        data: &[u8],
    ) -> Result<()> {
        let bytes = &mut self.0;
        bytes.extend(encode_name(name)?);
        bytes.extend([kind, class].into_iter().flat_map(u16::to_be_bytes));
        bytes.extend(ttl.to_be_bytes());
        bytes.extend((data.len() as u16).to_be_bytes());
        bytes.extend(data);

        // Count the record in the header.
        let offset = 4 + 2 * section as usize;
        let count = u16::from_be_bytes([bytes[offset], bytes[offset + 1]]).saturating_add(1);
        bytes[offset..offset + 2].copy_from_slice(&count.to_be_bytes());
        Ok(())
    }
}

/// A position in a message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reader<'a> {
    bytes: &'a [u8],
    offset: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let taken = self.bytes.get(self.offset..self.offset + count)?;
        self.offset += count;
        Some(taken)
    }

    pub(crate) fn number(&mut self) -> Option<u16> {
        Some(u16::from_be_bytes(self.take(2)?.try_into().ok()?))
    }

    /// Reads a name, in lower case and without a final dot.
    pub(crate) fn name(&mut self) -> Option<String> {
        let mut labels = Vec::new();
        let mut cursor = *self;
        // In a compressed name, reading continues after the first pointer.
        let mut end = None;

        // A name has at most 127 labels, so more steps than these mean a loop of pointers.
        for _ in 0..256 {
            match cursor.take(1)?[0] {
                0 => {
                    self.offset = end.unwrap_or(cursor.offset);
                    return Some(labels.join(".").to_ascii_lowercase());
                }
                length @ 1..=63 => {
                    labels.push(String::from_utf8_lossy(cursor.take(length.into())?));
                }
                high @ 0xc0.. => {
                    let target = u16::from_be_bytes([high & 0x3f, cursor.take(1)?[0]]);
                    end.get_or_insert(cursor.offset);
                    cursor.offset = target.into();
                }
                _ => return None,
            }
        }
        None
    }
}

#[derive(Debug)]
pub(crate) struct Record {
    section: Section,
    name: String,
    pub(crate) kind: u16,
    /// The offset of the record in its message.
    pub(crate) start: usize,
    data: std::ops::Range<usize>,
}

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) bytes: Vec<u8>,
    flags: u16,
    pub(crate) records: Vec<Record>,
}

impl Response {
    /// Returns `None` unless the bytes are a whole response to `request`.
    pub(crate) fn parse(bytes: Vec<u8>, request: &Request) -> Option<Self> {
        let mut reader = Reader { bytes: &bytes, offset: 0 };
        let id = reader.take(2)?;
        let flags = reader.number()?;
        if id != request.id() || flags & IS_RESPONSE == 0 || flags & IS_TRUNCATED != 0 {
            return None;
        }

        let questions = reader.number()?;
        let counts = [
            (Section::Answer, reader.number()?),
            (Section::Authority, reader.number()?),
            (Section::Additional, reader.number()?),
        ];

        for _ in 0..questions {
            reader.name()?;
            let _type_and_class = reader.take(4)?;
        }

        let mut records = Vec::new();
        for (section, count) in counts {
            for _ in 0..count {
                let start = reader.offset;
                let name = reader.name()?;
                let kind = reader.number()?;
                let _class_and_ttl = reader.take(6)?;
                let length = reader.number()?.into();
                reader.take(length)?;
                records.push(Record {
                    section,
                    name,
                    kind,
                    start,
                    data: reader.offset - length..reader.offset,
                });
            }
        }

        Some(Self { bytes, flags, records })
    }

    pub(crate) fn code(&self) -> u16 {
        self.flags & 0xf
    }

    /// Returns a reader at the data of a record, which cannot read beyond its end.
    pub(crate) fn data(&self, record: &Record) -> Reader<'_> {
        Reader { bytes: &self.bytes[..record.data.end], offset: record.data.start }
    }

    /// Returns the answers for exactly this name, and so none for the target of a CNAME.
    fn answers(&self, name: &str) -> impl Iterator<Item = &Record> {
        let records = self.records.iter();
        records.filter(move |record| record.section == Section::Answer && record.name == name)
    }

    pub(crate) fn name_servers(&self, zone: &str) -> Vec<String> {
        let records = self.answers(zone).filter(|record| record.kind == NS);
        records.filter_map(|record| self.data(record).name()).collect()
    }

    /// Adds the answers for a name to `found`.
    pub(crate) fn collect(&self, name: &str, found: &mut NameRecords) {
        // A referral has its NS records in the authority section.
        found.is_delegated |=
            self.records.iter().any(|record| record.kind == NS && record.name == name);

        for record in self.answers(name) {
            let data = &self.bytes[record.data.clone()];
            let mut reader = self.data(record);
            match record.kind {
                A => found.addresses.extend(<[u8; 4]>::try_from(data).map(IpAddr::from)),
                AAAA => found.addresses.extend(<[u8; 16]>::try_from(data).map(IpAddr::from)),
                CNAME => found.alias = Some(printable(&reader.name().unwrap_or_default())),
                TXT => {
                    let mut text = Vec::new();
                    while let Some(&[length]) = reader.take(1) {
                        text.extend(reader.take(length.into()).unwrap_or_default());
                    }
                    let text = String::from_utf8_lossy(&text);
                    found.texts.insert(text.into_owned());
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use types::Entropy;
    use types::entropy::SeededEntropy;

    use super::*;

    const NAME: &str = "a.example.org";

    /// A response whose CNAME record points into the question.
    fn response() -> Request {
        let mut message = Request::new(7, IS_RESPONSE, NAME, A).unwrap();
        let text = encode_text(&"x".repeat(300));
        for (name, kind, data) in [
            ("A.Example.org", A, &[192, 0, 2, 1][..]),
            (NAME, TXT, &text[..]),
            (NAME, CNAME, &[1, b'b', 0xc0, 14][..]),
            ("b.example.org", A, &[192, 0, 2, 2][..]),
        ] {
            let head = (kind, CLASS_IN, 60);
            message.add(Section::Answer, name, head, data).unwrap();
        }
        message
    }

    fn read(bytes: Vec<u8>) -> Option<NameRecords> {
        let mut found = NameRecords::default();
        Response::parse(bytes, &response())?.collect(NAME, &mut found);
        Some(found)
    }

    #[test]
    fn only_the_answers_for_the_name_count() {
        let found = read(response().0).unwrap();
        assert_eq!(found.describe(), ["A 192.0.2.1", "CNAME b.example.org"]);
        assert_eq!(Vec::from_iter(found.texts), ["x".repeat(300)]);
    }

    #[test]
    fn a_cut_response_and_a_loop_of_pointers_are_refused() {
        let whole = response().0;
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
            let mut bytes = response().0;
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
