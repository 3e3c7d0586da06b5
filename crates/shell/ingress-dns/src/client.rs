//! One interface to the zones of all providers.

use std::collections::BTreeMap;

use ingress_entry::records::{Ancestry, NameRecords, RecordChange};
use types::ingress::dns::{Provider, ZoneAccess};

use crate::api::Api;
use crate::cloudflare::{self, Cloudflare};
use crate::error::{Error, Result};
use crate::hetzner::{self, Hetzner};
use crate::rfc2136::Rfc2136;
use crate::tsig::Key;

const TEST_VALUE: &str = "swarmd tests its credentials";

const TESTED_HOSTS_MAX: usize = 20;

/// The number of names that Hetzner changes at once.
const CONCURRENT_ACTIONS: usize = 20;

/// A client for one zone. It connects only when it is used.
pub struct Client {
    pub(crate) zone: String,
    /// Some routed hosts of the zone, to whose challenges a key may be limited.
    hosts: Vec<String>,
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
                polling: ().into(),
                zone: zone.to_owned(),
            })),
        };

        let zone = zone.to_owned();
        Ok(Self { zone, hosts: Vec::new(), backend })
    }

    /// Tells [`Self::check`] the routed hosts of the cluster.
    #[must_use]
    pub fn with_hosts<'a>(self, hosts: impl IntoIterator<Item = &'a str>) -> Self {
        let suffix = format!(".{}", self.zone);
        let hosts = hosts
            .into_iter()
            .filter(|host| host.ends_with(&suffix))
            .map(|host| host.trim_start_matches("*.").to_owned())
            .take(TESTED_HOSTS_MAX);
        Self { hosts: hosts.collect(), ..self }
    }

    /// Returns how many names should be changed at once. Only Hetzner takes seconds for a change.
    pub(crate) fn concurrency(&self) -> usize {
        if matches!(self.backend, Backend::Hetzner(_)) { CONCURRENT_ACTIONS } else { 1 }
    }

    /// Reads the records that decide which wildcard covers a name.
    pub(crate) async fn ancestry(&self, name: &str) -> Result<Ancestry> {
        let mut ancestry = Ancestry::new(&self.zone, name);
        for name in ancestry.names() {
            let found = self.read(&name).await?;
            ancestry.records.insert(name, found);
        }
        Ok(ancestry)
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

    /// Makes changes in one transaction, or in their order if the provider has no transactions.
    pub(crate) async fn apply(&self, changes: &[RecordChange]) -> Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        match &self.backend {
            Backend::Rfc2136(server) => Box::pin(server.apply(changes)).await,
            Backend::Cloudflare(api) => Box::pin(api.apply(changes)).await,
            Backend::Hetzner(api) => Box::pin(api.apply(changes)).await,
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
            // A key for certificates alone is often limited to the names of challenges.
            Err(_) if !manages_records && matches!(self.backend, Backend::Rfc2136(_)) => {
                self.test_challenge_names().await
            }
            tested => tested,
        };
        tested.map_err(Error::widened)
    }

    async fn test_challenge_names(&self) -> Result<()> {
        let error = match self.write_test("_acme-challenge").await {
            Err(error) if error.is_denied => error,
            result => return result,
        };

        // A server also authorizes the removal of an absent value, which cannot hide a wildcard.
        for host in &self.hosts {
            let removal =
                RecordChange::RemoveText(format!("_acme-challenge.{host}"), TEST_VALUE.to_owned());
            if self.apply(&[removal]).await.is_ok() {
                return Ok(());
            }
        }
        Err(error)
    }

    async fn write_test(&self, label: &str) -> Result<()> {
        let name = format!("{label}.{}", self.zone);
        let value = TEST_VALUE.to_owned();

        // The removal also writes, in case an interrupted test has left the value behind.
        self.apply(&[RecordChange::AddText(name.clone(), value.clone())]).await?;
        let removal = RecordChange::RemoveText(name, value);
        match &self.backend {
            // A command waits for this test, and has no time for a second action.
            Backend::Hetzner(api) => Box::pin(api.begin(&removal)).await.map(drop),
            _ => self.apply(&[removal]).await,
        }
    }
}
