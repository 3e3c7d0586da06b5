//! Translates create, update and remove requests into control API calls.

pub mod image_tag;
pub mod lenient;
mod logins;
mod service;

use cluster_state::{Record, State, Table};
use docker_json::read::{self, FromJson, Json};
use serde_json::Value;
use types::{Service, Timestamp};
use wire::api;

pub use self::service::warnings;
use crate::route::Change;
use crate::{Query, Result, find};

/// A call of `Control`.
#[derive(Debug)]
#[expect(missing_docs, reason = "named as the calls are")]
pub enum Call {
    CreateService(Box<api::CreateServiceRequest>),
    UpdateService(Box<api::UpdateServiceRequest>),
    RemoveService(api::RemoveServiceRequest),
    CreateSecret(api::CreateSecretRequest),
    UpdateSecret(api::UpdateSecretRequest),
    RemoveSecret(api::RemoveSecretRequest),
    CreateConfig(api::CreateConfigRequest),
    UpdateConfig(api::UpdateConfigRequest),
    RemoveConfig(api::RemoveConfigRequest),
    UpdateNode(api::UpdateNodeRequest),
    RemoveNode(api::RemoveNodeRequest),
    UpdateCluster(Box<api::UpdateClusterRequest>),
}

/// The new spec in a call that creates or updates a service.
pub struct NewSpec<'a> {
    /// The spec.
    pub spec: &'a mut api::ServiceSpec,
    /// The service, if it exists.
    pub old: Option<&'a Service>,
}

impl Call {
    /// Returns the kind and the name of the object that this call creates, such as `service web`.
    pub fn new_object(&self) -> Option<String> {
        let (kind, annotations) = match self {
            Self::CreateService(request) => ("service", &request.spec.as_ref()?.annotations),
            Self::CreateSecret(request) => ("secret", &request.spec.as_ref()?.annotations),
            Self::CreateConfig(request) => ("config", &request.spec.as_ref()?.annotations),
            _ => return None,
        };
        Some(format!("{kind} {}", annotations.as_ref()?.name))
    }

    /// Returns the service spec that this call stores. A rollback has none.
    pub fn new_spec<'a>(&'a mut self, state: &'a State) -> Option<NewSpec<'a>> {
        use api::update_service_request::Rollback;
        match self {
            Self::CreateService(request) => {
                Some(NewSpec { spec: request.spec.as_mut()?, old: None })
            }
            Self::UpdateService(request) if request.rollback() == Rollback::None => {
                let old = state.services().get(request.service_id.parse().ok()?)?;
                Some(NewSpec { spec: request.spec.as_mut()?, old: Some(old) })
            }
            _ => None,
        }
    }
}

/// A mutating request, and the cluster state in which its names are resolved.
pub struct Input<'a> {
    /// The cluster state.
    pub state: &'a State,
    /// The query parameters.
    pub query: &'a Query,
    /// The body; `null` if there is none.
    pub body: &'a Value,
    /// The header `X-Registry-Auth`; empty if there is none.
    pub registry_auth: &'a str,
    /// The current time.
    pub now: Timestamp,
}

impl Input<'_> {
    /// Returns the control API call for `change`.
    ///
    /// # Errors
    /// Fails if the request is invalid or the object does not exist.
    pub fn call(&self, change: &Change) -> Result<Call> {
        let state = self.state;
        Ok(match change {
            Change::CreateService => Call::CreateService(service::create(self)?.into()),
            Change::UpdateService(name) => Call::UpdateService(service::update(self, name)?.into()),
            Change::RemoveService(name) => Call::RemoveService(api::RemoveServiceRequest {
                service_id: id(state.services(), name)?,
            }),
            Change::CreateSecret => {
                Call::CreateSecret(api::CreateSecretRequest { spec: self.spec()? })
            }
            Change::UpdateSecret(name) => Call::UpdateSecret(api::UpdateSecretRequest {
                secret_id: id(state.secrets(), name)?,
                secret_version: Some(self.query.version()?),
                spec: self.spec()?,
            }),
            Change::RemoveSecret(name) => Call::RemoveSecret(api::RemoveSecretRequest {
                secret_id: id(state.secrets(), name)?,
            }),
            Change::CreateConfig => {
                Call::CreateConfig(api::CreateConfigRequest { spec: self.spec()? })
            }
            Change::UpdateConfig(name) => Call::UpdateConfig(self.update_config(name)?),
            Change::RemoveConfig(name) => Call::RemoveConfig(api::RemoveConfigRequest {
                config_id: id(state.configs(), name)?,
            }),
            Change::UpdateNode(name) => Call::UpdateNode(self.update_node(name)?),
            Change::RemoveNode(name) => Call::RemoveNode(api::RemoveNodeRequest {
                node_id: id(state.nodes(), name)?,
                force: self.query.flag("force"),
            }),
            Change::UpdateCluster => Call::UpdateCluster(self.update_cluster()?.into()),
        })
    }

    fn spec<T: FromJson>(&self) -> Result<T> {
        Ok(T::from_json(&Json::new(self.body))?)
    }

    fn update_config(&self, name: &str) -> Result<api::UpdateConfigRequest> {
        let config = find::object(self.state.configs(), name)?;
        let mut spec: api::ConfigSpec = self.spec()?;
        if spec.data.is_empty() {
            spec.data = config.spec.data.to_vec().into();
        }
        Ok(api::UpdateConfigRequest {
            config_id: config.id.to_string(),
            config_version: Some(self.query.version()?),
            spec: Some(spec),
        })
    }

    fn update_node(&self, name: &str) -> Result<api::UpdateNodeRequest> {
        let node = find::object(self.state.nodes(), name)?;
        Ok(api::UpdateNodeRequest {
            node_id: node.id.to_string(),
            node_version: Some(self.query.version()?),
            spec: Some(read::node_spec(&Json::new(self.body), &(&node.spec).into())?),
        })
    }

    fn update_cluster(&self) -> Result<api::UpdateClusterRequest> {
        let cluster = control::cluster::to_api(find::cluster(self.state)?);
        let present = cluster.spec.unwrap_or_default();
        Ok(api::UpdateClusterRequest {
            cluster_id: cluster.id,
            cluster_version: Some(self.query.version()?),
            spec: Some(read::cluster_spec(&Json::new(self.body), present)?),
            rotation: Some(api::KeyRotation {
                worker_join_token: self.query.flag("rotateWorkerToken"),
                manager_join_token: self.query.flag("rotateManagerToken"),
                manager_unlock_key: self.query.flag("rotateManagerUnlockKey"),
            }),
        })
    }
}

fn id<T: Record>(table: &Table<T>, wanted: &str) -> Result<String> {
    Ok(find::object(table, wanted)?.id().to_string())
}
