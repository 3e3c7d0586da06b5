//! Dynamic updates (RFC 2136) at a zone's primary name server.

use std::time::SystemTime;

use hickory_proto::op::{Message, OpCode, ResponseCode, UpdateMessage};
use hickory_proto::rr::RecordType::{self, A, AAAA, ANY, CNAME, NS, SOA, TXT};
use hickory_proto::rr::{DNSClass, RData, Record, rdata};
use ingress_entry::records::{NameRecords, RecordChange, TTL};

use crate::error::{Error, Result};
use crate::exchange::over_tcp;
use crate::message::{Response, encode, parse_name, request};
use crate::tsig::Key;

/// The size of the strings of which a TXT record consists.
const TEXT_PART_BYTES_MAX: usize = 255;

pub(crate) struct Rfc2136 {
    pub(crate) zone: String,
    pub(crate) server: String,
    pub(crate) key: Key,
}

impl Rfc2136 {
    /// Sends a signed message about a name. The response says that it exists, or that it does not.
    async fn send(&self, mut message: Message, name: &str) -> Result<Response> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let signature = self.key.sign(&mut message, now.as_secs())?;

        let server = self.server.as_str();
        let zone = &self.zone;
        let response = over_tcp(server, &encode(&message)?).await.map_err(|error| {
            Error::of_zone(format!("no answer from the name server {server}: {error}"))
        })?;

        let verified = self.key.verify(&response, &signature);
        let is_signed = response.message.signature.is_some();
        if is_signed && let Err(error) = verified {
            return Err(error);
        }

        match response.code() {
            ResponseCode::NoError | ResponseCode::NXDomain => verified.map(|()| response),
            ResponseCode::Refused => Err(Error::of_name(format!(
                "the name server refuses the request for {name}; allow the key to update it"
            ))
            .denied()),
            ResponseCode::NotAuth | ResponseCode::NotZone => {
                Err(Error::of_zone(format!("{server} has no zone {zone} that the key may update"))
                    .denied())
            }
            code => Err(Error::of_zone(format!(
                "the name server {server} failed with response code {}",
                u16::from(code)
            ))),
        }
    }

    async fn query(&self, name: &str, kind: RecordType) -> Result<Response> {
        self.send(request(OpCode::Query, name, kind)?, name).await
    }

    /// A query cannot tell a name's own records from those of a wildcard, but a prerequisite can.
    async fn exists(&self, name: &str) -> Result<bool> {
        let mut update = request(OpCode::Update, &self.zone, SOA)?;
        update.add_pre_requisite(all_of_type(name, ANY)?);
        Ok(self.send(update, name).await?.code() == ResponseCode::NoError)
    }

    pub(crate) async fn read(&self, name: &str) -> Result<NameRecords> {
        let mut found = NameRecords::default();
        if self.exists(name).await? {
            for kind in [CNAME, A, AAAA, TXT] {
                if found.alias.is_none() {
                    self.query(name, kind).await?.collect(name, &mut found);
                }
            }
            found.has_other_types = found == NameRecords::default();
        }
        Ok(found)
    }

    /// The server applies all parts of one update, or none.
    pub(crate) async fn apply(&self, changes: &[RecordChange]) -> Result<()> {
        let mut update = request(OpCode::Update, &self.zone, SOA)?;
        for change in changes {
            update.add_updates(records_for(change)?);
        }

        let names: Vec<_> = changes.iter().map(RecordChange::name).collect();
        self.send(update, &names.join(", ")).await.map(drop)
    }

    /// Returns the names of the zone's servers, or an address for those that are in the zone. The
    /// leader's resolver may not know a private zone.
    pub(crate) async fn name_servers(&self) -> Result<Vec<String>> {
        let mut servers = self.query(&self.zone, NS).await?.name_servers(&self.zone);
        let suffix = format!(".{}", self.zone);
        for server in servers.iter_mut().filter(|name| name.ends_with(&suffix)) {
            if let Some(address) = self.read(server).await?.addresses.first() {
                *server = address.to_string();
            }
        }
        Ok(servers)
    }
}

/// Returns the records that make a change in the update section (RFC 2136, section 2.5).
fn records_for(change: &RecordChange) -> Result<Vec<Record>> {
    let name = change.name();
    let owner = parse_name(name)?;
    let addition = |data| Record::from_rdata(owner.clone(), TTL, data);

    Ok(match change {
        RecordChange::SetAddresses(_, addresses) => {
            let deletions = [CNAME, A, AAAA].into_iter().map(|kind| all_of_type(name, kind));
            let additions = addresses.iter().map(|address| Ok(addition(RData::from(*address))));
            deletions.chain(additions).collect::<Result<_>>()?
        }
        RecordChange::AddText(_, text) => vec![addition(text_data(text)?)],
        RecordChange::RemoveText(_, text) => {
            let mut deletion = Record::from_rdata(owner.clone(), 0, text_data(text)?);
            deletion.dns_class = DNSClass::NONE;
            vec![deletion]
        }
        RecordChange::AddAlias(_, target) => {
            vec![addition(RData::CNAME(rdata::CNAME(parse_name(target)?)))]
        }
    })
}

/// Stands for a name's records of a type. As a change it deletes them, and as a prerequisite it
/// requires that one exists.
fn all_of_type(name: &str, kind: RecordType) -> Result<Record> {
    let mut record = Record::update0(parse_name(name)?, 0, kind);
    record.dns_class = DNSClass::ANY;
    Ok(record)
}

fn text_data(text: &str) -> Result<RData> {
    let parts = text.as_bytes().chunks(TEXT_PART_BYTES_MAX);
    rdata::TXT::try_new(parts).map(RData::TXT).map_err(|error| Error::of_name(error.to_string()))
}
