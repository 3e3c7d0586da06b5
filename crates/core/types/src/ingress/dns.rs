//! The DNS zones in which the cluster may write records.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use super::Ingress;
use crate::time::Timestamp;

/// The protocol or API through which a zone is changed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Provider {
    /// Dynamic updates, signed with a TSIG key.
    #[default]
    Rfc2136,
    /// Cloudflare's API.
    Cloudflare,
    /// The DNS part of the Hetzner Cloud API.
    Hetzner,
}

impl fmt::Display for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rfc2136 => "rfc2136",
            Self::Cloudflare => "cloudflare",
            Self::Hetzner => "hetzner",
        })
    }
}

impl FromStr for Provider {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.trim().to_ascii_lowercase().as_str() {
            "rfc2136" => Ok(Self::Rfc2136),
            "cloudflare" => Ok(Self::Cloudflare),
            "hetzner" => Ok(Self::Hetzner),
            _ => Err(format!("unknown DNS provider {text:?}; use cloudflare, hetzner or rfc2136")),
        }
    }
}

/// How the leader reaches a zone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ZoneAccess {
    /// The provider.
    pub provider: Provider,
    /// The primary name server, or the URL of the API. It is empty for the provider's own URL.
    pub server: String,
    /// The name of the secret with the token or the TSIG key.
    pub credentials: String,
}

/// A DNS zone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Zone {
    /// Its name, in lower case and without a final dot.
    pub name: String,
    /// How it is reached.
    pub access: ZoneAccess,
    /// Whether the cluster keeps the address records of the routed hosts.
    pub manages_records: bool,
    /// Whether its hosts are validated by DNS-01 unless a route says otherwise.
    pub prefers_dns_challenge: bool,
    /// Whether record management waits for an operator, because the cluster was restored.
    pub is_paused: bool,
    /// Orders the copies of one cluster. A copy leaves alone what a higher epoch has written.
    pub epoch: u64,
    /// When the credentials last proved that they can write.
    pub checked_at: Timestamp,
    /// Why the provider cannot be used; empty if it can.
    pub problem: String,
    /// The hosts whose records the cluster keeps, or would keep if they were its own.
    pub names: BTreeMap<String, ManagedName>,
}

/// The address records of one host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ManagedName {
    /// The addresses that the provider last confirmed. It is empty while the name is not ours.
    pub addresses: BTreeSet<IpAddr>,
    /// When the cluster last wrote them.
    pub changed_at: Timestamp,
    /// Why it did.
    pub reason: String,
    /// Why the records cannot be kept; empty if they can.
    pub problem: String,
    /// Whether an operator has allowed the next write to replace foreign records.
    pub is_adopting: bool,
    /// When the host lost its last route; zero while it has one.
    pub unrouted_at: Timestamp,
}

impl Zone {
    /// Returns whether a name is the zone's apex or below it.
    pub fn contains(&self, name: &str) -> bool {
        let rest = name.strip_suffix(&self.name);
        rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    }

    /// Returns whether the cluster writes address records in the zone now.
    pub fn is_managed(&self) -> bool {
        self.manages_records && !self.is_paused
    }
}

impl Ingress {
    /// Returns the most specific zone that contains a name.
    pub fn zone_of(&self, name: &str) -> Option<&Zone> {
        let zones = self.dns_zones.iter().filter(|zone| zone.contains(name));
        zones.max_by_key(|zone| zone.name.len())
    }

    /// Returns the records of a host, if they are the cluster's own and follow the entry nodes.
    pub fn managed_name(&self, host: &str) -> Option<&ManagedName> {
        let zone = self.zone_of(host).filter(|zone| zone.is_managed())?;
        let name = zone.names.get(host);
        name.filter(|name| !name.addresses.is_empty())
    }
}
