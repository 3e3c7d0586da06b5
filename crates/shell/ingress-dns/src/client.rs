//! One interface to the zones of all providers.

use std::collections::BTreeMap;

use ingress_entry::records::{NameRecords, RecordChange};
use types::ingress::dns::{Provider, ZoneAccess};

use crate::api::Api;
use crate::cloudflare::{self, Cloudflare};
use crate::error::{Error, Result};
use crate::hetzner::{self, Hetzner};
use crate::rfc2136::Rfc2136;
use crate::tsig::Key;

const TEST_VALUE: &str = "swarmd tests its credentials";

/// A client for one zone. It connects only when it is used.
pub struct Client {
    zone: String,
    backend: Backend,
}

enum Backend {
    Rfc2136(Box<Rfc2136>),
    Cloudflare(Box<Cloudflare>),
    Hetzner(Box<Hetzner>),
}

impl Client {
    /// Creates a client. `credentials` is a TSIG key, or a token that is valid in a header.
    ///
    /// # Errors
    /// If the key or the URL is invalid, or the machine has no root certificates.
    pub fn new(zone: &str, access: &ZoneAccess, credentials: &str) -> Result<Self> {
        let api = |provider, default| {
            let given = Some(access.server.as_str()).filter(|url| !url.is_empty());
            Api::new(provider, given.unwrap_or(default), credentials)
        };
        let unusable = |why| Error::of_zone(format!("secret {:?} {why}", access.credentials));

        let backend = match access.provider {
            Provider::Rfc2136 => Backend::Rfc2136(Box::new(Rfc2136 {
                zone: zone.to_owned(),
                server: access.server.clone(),
                key: Key::parse(credentials).map_err(unusable)?,
            })),
            Provider::Cloudflare => {
                let api = api("Cloudflare", cloudflare::URL)?;
                Backend::Cloudflare(Box::new(Cloudflare::new(api, zone)))
            }
            Provider::Hetzner => Backend::Hetzner(Box::new(Hetzner {
                api: api("Hetzner", hetzner::URL)?,
                zone: zone.to_owned(),
            })),
        };

        let zone = zone.to_owned();
        Ok(Self { zone, backend })
    }

    /// Reads the records of a name in the zone. Those of a wildcard that covers it do not count.
    ///
    /// # Errors
    /// If the provider cannot be reached or refuses.
    pub async fn read(&self, name: &str) -> Result<NameRecords> {
        let mut names = match &self.backend {
            Backend::Rfc2136(server) => return Box::pin(server.read(name)).await,
            Backend::Cloudflare(api) => Box::pin(api.list(Some(name))).await?,
            Backend::Hetzner(api) => Box::pin(api.list(Some(name))).await?,
        };
        Ok(names.remove(name).unwrap_or_default())
    }

    /// Reads the whole zone, if the provider can list it. A listing may miss a record while the
    /// zone changes, so no write may rest on it.
    pub(crate) async fn list(&self) -> Result<Option<BTreeMap<String, NameRecords>>> {
        match &self.backend {
            Backend::Rfc2136(_) => Ok(None),
            Backend::Cloudflare(api) => Box::pin(api.list(None)).await.map(Some),
            Backend::Hetzner(api) => Box::pin(api.list(None)).await.map(Some),
        }
    }

    pub(crate) async fn apply(&self, change: &RecordChange) -> Result<()> {
        match &self.backend {
            Backend::Rfc2136(server) => Box::pin(server.apply(change)).await,
            Backend::Cloudflare(api) => Box::pin(api.apply(change)).await,
            Backend::Hetzner(api) => Box::pin(api.apply(change)).await,
        }
    }

    /// Returns the authoritative servers of the zone, as names or addresses.
    pub(crate) async fn name_servers(&self) -> Result<Vec<String>> {
        match &self.backend {
            Backend::Rfc2136(server) => Box::pin(server.name_servers()).await,
            Backend::Cloudflare(api) => Box::pin(api.name_servers()).await,
            Backend::Hetzner(api) => Box::pin(api.name_servers()).await,
        }
    }

    /// Tests the credentials by adding a TXT record and removing it.
    ///
    /// # Errors
    /// If the provider cannot be reached or refuses.
    pub async fn check(&self, manages_records: bool) -> Result<()> {
        let tested = match self.write_test("_swarmd-check").await {
            // A key for certificates alone is often limited to this name.
            Err(_) if !manages_records && matches!(self.backend, Backend::Rfc2136(_)) => {
                self.write_test("_acme-challenge").await
            }
            tested => tested,
        };
        tested.map_err(Error::widened)
    }

    async fn write_test(&self, label: &str) -> Result<()> {
        let name = format!("{label}.{}", self.zone);
        let value = TEST_VALUE.to_owned();

        // The removal also writes, in case an interrupted test has left the value behind.
        self.apply(&RecordChange::AddText(name.clone(), value.clone())).await?;
        self.apply(&RecordChange::RemoveText(name, value)).await
    }
}
