//! Dynamic updates (RFC 2136) at a zone's primary name server.

use std::net::IpAddr;
use std::time::SystemTime;

use ingress_entry::records::{NameRecords, RecordChange, TTL};

use crate::error::{Error, Result};
use crate::exchange::{over_tcp, request};
use crate::message::{
    A, AAAA, ANY, CLASS_IN, CLASS_NONE, CNAME, NAME_ERROR, NO_ERROR, NS, QUERY, Request, Response,
    SOA, Section, TSIG, TXT, UPDATE, encode_name, encode_text,
};
use crate::tsig::Key;

const PREREQUISITES: Section = Section::Answer;
const CHANGES: Section = Section::Authority;

const REFUSED: u16 = 5;
const NOT_AUTHORITATIVE: u16 = 9;
const NOT_IN_ZONE: u16 = 10;

pub(crate) struct Rfc2136 {
    pub(crate) zone: String,
    pub(crate) server: String,
    pub(crate) key: Key,
}

impl Rfc2136 {
    /// Sends a signed message about a name. The response says that it exists, or that it does not.
    async fn send(&self, mut message: Request, name: &str) -> Result<Response> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let signature = self.key.sign(&mut message, now.as_secs())?;

        let server = self.server.as_str();
        let zone = &self.zone;
        let response = over_tcp(server, &message).await.map_err(|error| {
            Error::of_zone(format!("no answer from the name server {server}: {error}"))
        })?;

        let verified = self.key.verify(&response, &signature);
        let is_signed = response.records.last().is_some_and(|record| record.kind == TSIG);
        if is_signed && let Err(error) = verified {
            return Err(error);
        }

        match response.code() {
            NO_ERROR | NAME_ERROR => verified.map(|()| response),
            REFUSED => Err(Error::of_name(format!(
                "the name server refuses the request for {name}; allow the key to update it"
            ))
            .denied()),
            NOT_AUTHORITATIVE | NOT_IN_ZONE => {
                Err(Error::of_zone(format!("{server} has no zone {zone} that the key may update"))
                    .denied())
            }
            code => Err(Error::of_zone(format!(
                "the name server {server} failed with response code {code}"
            ))),
        }
    }

    async fn query(&self, name: &str, kind: u16) -> Result<Response> {
        self.send(request(QUERY, name, kind)?, name).await
    }

    /// A query cannot tell a name's own records from those of a wildcard, but a prerequisite can.
    async fn exists(&self, name: &str) -> Result<bool> {
        let mut update = request(UPDATE, &self.zone, SOA)?;
        update.add(PREREQUISITES, name, (ANY, ANY, 0), &[])?;
        Ok(self.send(update, name).await?.code() == NO_ERROR)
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
        let mut update = request(UPDATE, &self.zone, SOA)?;
        for change in changes {
            match change {
                RecordChange::SetAddresses(name, addresses) => {
                    for kind in [CNAME, A, AAAA] {
                        update.add(CHANGES, name, (kind, ANY, 0), &[])?;
                    }
                    for address in addresses {
                        let (kind, data) = match address {
                            IpAddr::V4(v4) => (A, v4.octets().to_vec()),
                            IpAddr::V6(v6) => (AAAA, v6.octets().to_vec()),
                        };
                        update.add(CHANGES, name, (kind, CLASS_IN, TTL), &data)?;
                    }
                }
                RecordChange::AddText(name, text) => {
                    update.add(CHANGES, name, (TXT, CLASS_IN, TTL), &encode_text(text))?;
                }
                RecordChange::RemoveText(name, text) => {
                    update.add(CHANGES, name, (TXT, CLASS_NONE, 0), &encode_text(text))?;
                }
                RecordChange::AddAlias(name, target) => {
                    update.add(CHANGES, name, (CNAME, CLASS_IN, TTL), &encode_name(target)?)?;
                }
            }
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
