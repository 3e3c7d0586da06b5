//! The target cluster: finds the objects that exist, and creates the missing ones.

use std::collections::BTreeMap;

use docker_cli::spec::build::container_mut;
use manager_client::client::{Client, call};
use manager_client::error::Result;
use manager_client::list;
use manager_client::resolve::Named;
use wire::api;
use wire::swarm::v1::proposed_change::Change;

use crate::plan::{Item, Kind, Plan, Verdict};

pub(crate) struct Target<'a> {
    client: &'a Client,
    /// The IDs of all existing objects, by kind and name.
    ids: BTreeMap<(Kind, String), String>,
    networks: Vec<api::Network>,
    services: Vec<api::Service>,
}

impl<'a> Target<'a> {
    pub(crate) async fn read(client: &'a Client) -> Result<Self> {
        fn ids<T: Named>(kind: Kind, all: &[T]) -> impl Iterator<Item = ((Kind, String), String)> {
            all.iter().map(move |one| ((kind, one.name().to_owned()), one.id().to_owned()))
        }
        let networks = list::networks(client, <_>::default()).await?;
        let services = list::services(client, <_>::default()).await?;
        let configs = list::configs(client, <_>::default()).await?;
        let request = api::ListSecretsRequest::default();
        let listed = call("list the secrets", client.control().list_secrets(request)).await?;
        let ids = ids(Kind::Network, &networks)
            .chain(ids(Kind::Secret, &listed.secrets))
            .chain(ids(Kind::Config, &configs))
            .chain(ids(Kind::Service, &services))
            .collect();
        Ok(Self { client, ids, networks, services })
    }

    /// Marks the items whose name exists in the cluster. This includes refused items, so that users
    /// can create by hand what cannot be imported.
    pub(crate) async fn mark_present(&self, plan: &mut Plan) -> Result<()> {
        for item in &mut plan.items {
            if let Some(id) = self.ids.get(&item.key()) {
                let differs = self.differs(item, id).await?;
                item.verdict = Verdict::Present { differs };
            }
        }
        plan.propagate_refusals();
        Ok(())
    }

    async fn differs(&self, item: &Item, id: &str) -> Result<bool> {
        Ok(match &item.change {
            Some(Change::Service(spec)) => {
                let existing = self.services.iter().find(|service| service.id == id);
                existing.and_then(|existing| normalized(existing.spec.clone()?))
                    != normalized(self.with_ids(spec))
            }
            Some(Change::Network(spec)) => {
                let existing = self.networks.iter().find(|network| network.id == id);
                existing.and_then(|existing| existing.spec.as_ref()) != Some(spec)
            }
            Some(Change::Config(spec)) => {
                let config_id = id.to_owned();
                let mut control = self.client.control();
                let response = control.get_config(api::GetConfigRequest { config_id });
                let existing = call(&format!("read config {}", item.name), response).await?;
                existing.config.and_then(|existing| existing.spec).as_ref() != Some(spec)
            }
            // The value of a secret is not read just for a comparison.
            Some(Change::Secret(_)) => false,
            _ => true,
        })
    }

    /// Creates an item if it is wanted. A refusal affects only this item and its dependents; a
    /// transient error ends the import.
    pub(crate) async fn create_item(&mut self, plan: &mut Plan, at: usize) -> Result<()> {
        let item = &mut plan.items[at];
        let Some(change) = item.change.as_ref().filter(|_| item.is_wanted()) else {
            return Ok(());
        };
        let attempt = format!("create {} {}", item.kind, item.name);
        match self.create(&attempt, change).await {
            Ok(id) => drop(self.ids.insert(item.key(), id.unwrap_or_default())),
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => {
                item.verdict = Verdict::Refused(error.to_string());
                plan.propagate_refusals();
            }
        }
        Ok(())
    }

    async fn create(&self, attempt: &str, change: &Change) -> Result<Option<String>> {
        let mut control = self.client.control();
        Ok(match change.clone() {
            Change::Network(spec) => {
                let created =
                    control.create_network(api::CreateNetworkRequest { spec: Some(spec) });
                call(attempt, created).await?.network.map(|created| created.id)
            }
            Change::Secret(spec) => {
                let created = control.create_secret(api::CreateSecretRequest { spec: Some(spec) });
                call(attempt, created).await?.secret.map(|created| created.id)
            }
            Change::Config(spec) => {
                let created = control.create_config(api::CreateConfigRequest { spec: Some(spec) });
                call(attempt, created).await?.config.map(|created| created.id)
            }
            Change::Service(spec) => {
                // The services run like this already, even if two stacks share a volume.
                let accepts = true;
                let spec = self.with_ids(&spec);
                Some(manager_client::service::create(self.client, spec, accepts).await?.id)
            }
            Change::RemoveServiceId(_) | Change::RemoveNetworkId(_) | Change::LaterService(_) => {
                None
            }
        })
    }

    /// Replaces names with this cluster's IDs, as `docker stack deploy` does.
    fn with_ids(&self, spec: &api::ServiceSpec) -> api::ServiceSpec {
        let id = |kind, name: &String| self.ids.get(&(kind, name.clone())).cloned();
        let mut spec = spec.clone();
        let task = spec.task.get_or_insert_default();
        for attached in &mut task.networks {
            if let Some(id) = id(Kind::Network, &attached.target) {
                attached.target = id;
            }
        }
        if let Ok(container) = container_mut(task) {
            for secret in &mut container.secrets {
                secret.secret_id = id(Kind::Secret, &secret.secret_name).unwrap_or_default();
            }
            for config in &mut container.configs {
                config.config_id = id(Kind::Config, &config.config_name).unwrap_or_default();
            }
        }
        spec
    }
}

/// Returns a spec as managers store it, without the credentials, which the swarm does not return.
fn normalized(mut spec: api::ServiceSpec) -> Option<types::ServiceSpec> {
    container_mut(spec.task.as_mut()?).ok()?.pull_options = None;
    control::service::spec(Some(spec)).ok()
}
