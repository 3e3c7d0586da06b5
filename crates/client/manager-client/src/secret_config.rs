//! Operations that secrets and configs have in common.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use docker_cli::parse::filter::Filters;
use docker_cli::show;
use rpc::Refusal;
use serde_json::Value;
use types::Timestamp;
use wire::api;

use crate::client::{Client, call};
use crate::error::Result;
use crate::out::human;
use crate::{list, resolve};

/// Selects secrets or configs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A secret, whose value cannot be read back.
    Secret,
    /// A config, whose value can be read back.
    Config,
}

/// The spec of a new secret or config.
#[derive(Default)]
pub struct NewEntry {
    /// Name.
    pub name: String,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// Value.
    pub data: Vec<u8>,
    /// Template language of the value.
    pub templating: Option<String>,
}

impl NewEntry {
    /// Converts this to a config spec.
    pub fn config(&self) -> api::ConfigSpec {
        api::ConfigSpec {
            annotations: Some(api::Annotations {
                name: self.name.clone(),
                labels: self.labels.clone(),
                ..<_>::default()
            }),
            data: self.data.clone().into(),
            templating: self.templating.clone().map(driver),
        }
    }

    /// Converts this to a secret spec.
    pub fn secret(&self) -> api::SecretSpec {
        let config = self.config();
        api::SecretSpec {
            annotations: config.annotations,
            data: config.data,
            templating: config.templating,
            driver: None,
        }
    }
}

/// An existing secret or config.
pub struct Entry {
    /// Id.
    pub id: String,
    /// Name.
    pub name: String,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// The plugin that provides the value, or an empty string.
    pub driver: String,
    /// When it was created.
    pub created: Timestamp,
    /// When its labels were changed.
    pub updated: Timestamp,
    meta: Option<api::Meta>,
    spec: Value,
}

macro_rules! entry {
    ($from:ty, $driver:expr, $show:expr) => {
        impl From<$from> for Entry {
            fn from(object: $from) -> Self {
                let spec = object.spec.unwrap_or_default();
                let annotations = spec.annotations.clone().unwrap_or_default();
                let time = |of: fn(&api::Meta) -> Option<&prost_types::Timestamp>| {
                    human::to_timestamp(object.meta.as_ref().and_then(of))
                };
                Self {
                    id: object.id,
                    driver: $driver(&spec),
                    created: time(|m| m.created_at.as_ref()),
                    updated: time(|m| m.updated_at.as_ref()),
                    spec: $show(&spec),
                    name: annotations.name,
                    labels: annotations.labels,
                    meta: object.meta,
                }
            }
        }
    };
}

entry!(
    api::Secret,
    |spec: &api::SecretSpec| spec.driver.as_ref().map(|d| d.name.clone()).unwrap_or_default(),
    show::secret_config::secret_spec
);
entry!(api::Config, |_: &api::ConfigSpec| String::new(), show::secret_config::config_spec);

fn driver(name: String) -> api::Driver {
    api::Driver { name, ..api::Driver::default() }
}

impl Entry {
    /// Renders the object as JSON. `is_pretty` shows a config's value as text instead of base64.
    pub fn shown(&self, is_pretty: bool) -> Value {
        let mut spec = self.spec.clone();
        if is_pretty
            && let Some(Value::String(data)) = spec.get_mut("Data")
            && let Ok(bytes) = STANDARD.decode(&*data)
        {
            *data = String::from_utf8_lossy(&bytes).into_owned();
        }
        show::begin(&self.id, self.meta.as_ref()).with("Spec", spec).done()
    }
}

impl Kind {
    /// Finds an object by name or ID.
    ///
    /// # Errors
    /// Fails unless exactly one object matches.
    pub async fn find(self, client: &Client, name: &str) -> Result<Entry> {
        match self {
            Self::Secret => resolve::secret(client, name).await.map(Entry::from),
            Self::Config => resolve::config(client, name).await.map(Entry::from),
        }
    }

    /// Lists the objects that match the filters.
    ///
    /// # Errors
    /// Fails if the request fails.
    pub async fn list(self, client: &Client, filters: &Filters) -> Result<Vec<Entry>> {
        let ids = filters.get("id").to_vec();
        let names = filters.get("name").to_vec();
        let labels = filters.labels("label")?;

        match self {
            Self::Secret => {
                let filters = api::list_secrets_request::Filters {
                    id_prefixes: ids,
                    name_prefixes: names,
                    labels,
                    ..Default::default()
                };
                let request = api::ListSecretsRequest { filters: Some(filters) };
                let mut control = client.control();
                let listed = call("list the secrets", control.list_secrets(request)).await?;
                Ok(listed.secrets.into_iter().map(Entry::from).collect())
            }
            Self::Config => {
                let filters = api::list_configs_request::Filters {
                    id_prefixes: ids,
                    name_prefixes: names,
                    labels,
                    ..Default::default()
                };
                let listed = list::configs(client, filters).await?;
                Ok(listed.into_iter().map(Entry::from).collect())
            }
        }
    }

    /// Creates an object and returns its ID.
    ///
    /// # Errors
    /// If the cluster refuses.
    pub async fn create(self, client: &Client, new: &NewEntry) -> Result<String> {
        let attempt = format!("create {} {}", self.name(), new.name);
        match self {
            Self::Secret => {
                let request = api::CreateSecretRequest { spec: Some(new.secret()) };
                let created = call(&attempt, client.control().create_secret(request)).await?;
                Ok(created.secret.unwrap_or_default().id)
            }
            Self::Config => {
                let request = api::CreateConfigRequest { spec: Some(new.config()) };
                let created = call(&attempt, client.control().create_config(request)).await?;
                Ok(created.config.unwrap_or_default().id)
            }
        }
    }

    /// Returns whether the object with an ID has the value of `new`. Managers never return a
    /// secret, but they check an update's value before its version. An update with version 0
    /// therefore compares the values without changing anything.
    ///
    /// # Errors
    /// Fails if the request fails.
    pub async fn has_value(self, client: &Client, id: &str, new: &NewEntry) -> Result<bool> {
        match self.update(client, id, Some(api::Version { index: 0 }), new).await {
            Err(error) if error.is(Refusal::Immutable) => Ok(false),
            Err(error) if !error.is(Refusal::Outdated) => Err(error),
            _ => Ok(true),
        }
    }

    /// Replaces the labels of `found` with those of `new`.
    ///
    /// # Errors
    /// Fails if the values differ, because they are immutable.
    pub async fn relabel(self, client: &Client, found: &Entry, new: &NewEntry) -> Result<()> {
        if found.labels == new.labels {
            return Ok(());
        }
        let version = found.meta.as_ref().and_then(|meta| meta.version);
        self.update(client, &found.id, version, new).await
    }

    async fn update(
        self,
        client: &Client,
        id: &str,
        version: Option<api::Version>,
        new: &NewEntry,
    ) -> Result<()> {
        let attempt = format!("keep {} {}", self.name(), new.name);

        match self {
            Self::Secret => {
                let request = api::UpdateSecretRequest {
                    secret_id: id.to_owned(),
                    secret_version: version,
                    spec: Some(new.secret()),
                };
                call(&attempt, client.control().update_secret(request)).await?;
            }
            Self::Config => {
                let request = api::UpdateConfigRequest {
                    config_id: id.to_owned(),
                    config_version: version,
                    spec: Some(new.config()),
                };
                call(&attempt, client.control().update_config(request)).await?;
            }
        }
        Ok(())
    }

    /// Removes an object.
    ///
    /// # Errors
    /// Fails if it does not exist or a service uses it.
    pub async fn remove(self, client: &Client, name: &str) -> Result<()> {
        let id = self.find(client, name).await?.id;
        let attempt = format!("remove {} {name}", self.name());
        match self {
            Self::Secret => {
                let request = api::RemoveSecretRequest { secret_id: id };
                call(&attempt, client.control().remove_secret(request)).await.map(drop)
            }
            Self::Config => {
                let request = api::RemoveConfigRequest { config_id: id };
                call(&attempt, client.control().remove_config(request)).await.map(drop)
            }
        }
    }

    /// Returns `secret` or `config`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pretty_output_decodes_a_config() {
        let spec = api::ConfigSpec { data: b"a=1\n".to_vec().into(), ..<_>::default() };
        let entry = Entry::from(api::Config { spec: Some(spec), ..<_>::default() });
        assert_eq!(entry.shown(true)["Spec"]["Data"], "a=1\n");
        assert_eq!(entry.shown(false)["Spec"]["Data"], "YT0xCg==");
    }
}
