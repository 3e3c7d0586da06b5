//! The certificates that an entry proxy serves.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use ingress_routes::{Entry, KeyedChain, wildcard_of};

use crate::tls::{self, PublicConfigs};

#[derive(Clone)]
struct Loaded {
    pem: KeyedChain,
    config: Arc<PublicConfigs>,
}

/// Certificates by host.
#[derive(Default)]
pub(crate) struct Certificates(HashMap<String, Loaded>);

impl Certificates {
    /// Loads the certificates of a table, and returns an error message for each unusable one. A
    /// routed host keeps its `old` certificate until it has another that can be used.
    pub(crate) fn load(
        entry: &Entry,
        old: Option<&Self>,
        tickets: &tls::Tickets,
    ) -> (Self, Vec<String>) {
        let mut loaded = Self::default();
        let mut problems = Vec::new();
        let before = |host: &str| old.and_then(|old| old.0.get(host));

        for (host, pem) in &entry.certificates {
            let unchanged =
                before(host).filter(|old| old.pem == *pem).map(|old| old.config.clone());
            match unchanged.map_or_else(|| tls::public(pem, tickets), Ok) {
                Ok(config) => {
                    let pem = pem.clone();
                    loaded.0.insert(host.clone(), Loaded { pem, config });
                }
                Err(why) => problems.push(format!("cannot use the certificate of {host}: {why}")),
            }
        }

        for host in entry.routes.iter().map(|route| &route.host) {
            if let Some(old) = before(host)
                && loaded.for_name(host).is_none()
            {
                loaded.0.insert(host.clone(), old.clone());
            }
        }
        (loaded, problems)
    }

    /// Returns the certificate of a host, or else that of its wildcard.
    pub(crate) fn for_name(&self, name: &str) -> Option<Arc<PublicConfigs>> {
        let found = self.0.get(name).or_else(|| self.0.get(&wildcard_of(name)?));
        found.map(|loaded| loaded.config.clone())
    }

    /// Returns the certificate for a client that connects to an IP address, and so sends no name.
    /// Behind NAT, the local address has no certificate. The certificate of the IP address that
    /// sorts first is then used.
    pub(crate) fn for_address(&self, local: IpAddr) -> Option<Arc<PublicConfigs>> {
        let addresses = self.0.keys().filter(|host| host.parse::<IpAddr>().is_ok());
        let exact = self.0.get(&local.to_string());
        let found = exact.or_else(|| self.0.get(addresses.min()?));
        found.map(|loaded| loaded.config.clone())
    }
}
