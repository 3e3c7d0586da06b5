//! A control API client that translates responses into outcomes for the linearizability checker.

use std::path::Path;
use std::time::Duration;

use cluster_state::{Object, SnapshotItem, State, StateBuilder};
use linearizability::models::{ObjectsInput, ObjectsOutput, ObservedObject};
use rpc::api::control_client::ControlClient;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};
use wire::api;

use crate::history::ObjectKind;

/// A call that times out has an unknown outcome. An election takes 2 s.
const CALL_TIME_MAX: Duration = Duration::from_secs(5);

/// Label that holds an object's value.
const VALUE: &str = "value";

/// The outcome of a call.
#[derive(Debug)]
pub enum CallOutcome {
    /// The call returned this result.
    Known(ObjectsOutput),
    /// The call may or may not have taken effect.
    Unknown(String),
}

/// A client of one manager.
pub struct ApiClient {
    control: ControlClient<Channel>,
    /// Marks the processes of this cluster's tasks.
    mark: String,
}

impl ApiClient {
    /// Connects to a manager's control socket. Returns `None` if that fails.
    pub async fn connect(socket: &Path, mark: &str) -> Option<Self> {
        let channel = timeout(CALL_TIME_MAX, transport::connect_local(socket)).await;
        Some(Self::over(channel.ok()?.ok()?, mark))
    }

    /// Creates a client on an existing channel.
    pub fn over(channel: Channel, mark: &str) -> Self {
        let control = ControlClient::new(channel);
        let mark = mark.to_owned();
        Self { control, mark }
    }

    /// Performs an operation and returns its outcome.
    pub async fn call(&mut self, kind: ObjectKind, input: &ObjectsInput) -> CallOutcome {
        let done = timeout(CALL_TIME_MAX, self.send(kind, input)).await;
        match done {
            Err(_) => CallOutcome::Unknown("no answer in time".to_owned()),
            Ok(Ok(output)) => CallOutcome::Known(output),
            Ok(Err(status)) => classify_error(&status),
        }
    }

    async fn send(
        &mut self,
        kind: ObjectKind,
        input: &ObjectsInput,
    ) -> Result<ObjectsOutput, Status> {
        match (kind, input) {
            (ObjectKind::Config, ObjectsInput::Create { name, value }) => {
                let spec = Some(config(name, value));
                let answer = self.control.create_config(api::CreateConfigRequest { spec });
                stored(answer.await?.into_inner().config.map(|c| (c.id, c.meta)))
            }
            (ObjectKind::Service, ObjectsInput::Create { name, value }) => {
                let spec = Some(self.service(name, value));
                let answer = self.control.create_service(api::CreateServiceRequest { spec });
                stored(answer.await?.into_inner().service.map(|s| (s.id, s.meta)))
            }
            (kind, ObjectsInput::Update { name, id, expected, value }) => {
                self.update(kind, (name, value), (id, *expected)).await
            }
            (ObjectKind::Config, ObjectsInput::Remove { id, .. }) => {
                let config_id = id.clone();
                let request = api::RemoveConfigRequest { config_id };
                self.control.remove_config(request).await?;
                Ok(ObjectsOutput::Removed)
            }
            (ObjectKind::Service, ObjectsInput::Remove { id, .. }) => {
                let service_id = id.clone();
                let request = api::RemoveServiceRequest { service_id };
                self.control.remove_service(request).await?;
                Ok(ObjectsOutput::Removed)
            }
            (kind, ObjectsInput::Read { name }) => {
                let mut found = self.list(kind, name).await?;
                if found.len() > 1 {
                    return Err(Status::internal(format!("{name} is there twice: {found:?}")));
                }
                Ok(ObjectsOutput::Found(found.pop().map(|(_, seen)| seen)))
            }
        }
    }

    async fn update(
        &mut self,
        kind: ObjectKind,
        (name, value): (&str, &str),
        (id, expected): (&str, u64),
    ) -> Result<ObjectsOutput, Status> {
        let version = Some(api::Version { index: expected });
        match kind {
            ObjectKind::Config => {
                let request = api::UpdateConfigRequest {
                    config_id: id.to_owned(),
                    config_version: version,
                    spec: Some(config(name, value)),
                };
                let answer = self.control.update_config(request).await?.into_inner();
                stored(answer.config.map(|c| (c.id, c.meta)))
            }
            ObjectKind::Service => {
                let request = api::UpdateServiceRequest {
                    service_id: id.to_owned(),
                    service_version: version,
                    spec: Some(self.service(name, value)),
                    ..Default::default()
                };
                let answer = self.control.update_service(request).await?.into_inner();
                stored(answer.service.map(|s| (s.id, s.meta)))
            }
        }
    }

    /// Lists the objects with the given name, or all objects if `name` is empty.
    ///
    /// # Errors
    /// Returns the manager's error.
    pub async fn list(
        &mut self,
        kind: ObjectKind,
        name: &str,
    ) -> Result<Vec<(String, ObservedObject)>, Status> {
        let names: Vec<_> = [name.to_owned()].into_iter().filter(|n| !n.is_empty()).collect();
        match kind {
            ObjectKind::Config => {
                let filters =
                    Some(api::list_configs_request::Filters { names, ..Default::default() });
                let request = api::ListConfigsRequest { filters };
                let answer = self.control.list_configs(request).await?.into_inner();
                let seen = |c: api::Config| seen(c.id, c.meta, c.spec.and_then(|s| s.annotations));
                Ok(answer.configs.into_iter().map(seen).collect())
            }
            ObjectKind::Service => {
                let filters =
                    Some(api::list_services_request::Filters { names, ..Default::default() });
                let request = api::ListServicesRequest { filters };
                let answer = self.control.list_services(request).await?.into_inner();
                let seen = |s: api::Service| seen(s.id, s.meta, s.spec.and_then(|s| s.annotations));
                Ok(answer.services.into_iter().map(seen).collect())
            }
        }
    }

    /// Returns the spec of a service whose processes sleep. The value has the form
    /// `…-REPLICAS-GENERATION`, and the generation becomes an environment variable.
    fn service(&self, name: &str, value: &str) -> api::ServiceSpec {
        let mut parts = value.rsplit('-');
        let generation = parts.next().unwrap_or("0");
        let replicas = parts.next().and_then(|r| r.parse().ok()).unwrap_or(1);
        let env = [
            format!("MARK={}", self.mark),
            format!("GENERATION={generation}"),
            format!("SERVICE={name}"),
            "SLOT={{.Task.Slot}}".to_owned(),
            "NODE={{.Node.Hostname}}".to_owned(),
            "TASK={{.Task.ID}}".to_owned(),
        ];
        let container = api::ContainerSpec {
            image: "busybox".to_owned(),
            // The process exits eventually, even if the test is killed before it cleans up.
            command: vec!["sleep".to_owned(), "3600".to_owned()],
            env: env.into(),
            ..Default::default()
        };
        let task = api::TaskSpec {
            runtime: Some(api::task_spec::Runtime::Container(container)),
            ..Default::default()
        };
        let replicated = api::ReplicatedService { replicas };
        api::ServiceSpec {
            annotations: Some(annotations(name, value)),
            task: Some(task),
            mode: Some(api::service_spec::Mode::Replicated(replicated)),
            ..Default::default()
        }
    }

    /// Fetches the nodes, services and tasks of the cluster state.
    ///
    /// # Errors
    /// Fails if a call fails or returns an invalid object.
    pub async fn cluster_state(&mut self) -> anyhow::Result<State> {
        let control = &mut self.control;
        let request = api::ListNodesRequest::default();
        let nodes = control.list_nodes(request).await?.into_inner().nodes;
        let request = api::ListServicesRequest::default();
        let services = control.list_services(request).await?.into_inner().services;
        let request = api::ListTasksRequest::default();
        let tasks = control.list_tasks(request).await?.into_inner().tasks;
        let mut image = StateBuilder::new();
        for node in nodes {
            image.add(item(types::Node::try_from(node)?))?;
        }
        for service in services {
            image.add(item(types::Service::try_from(service)?))?;
        }
        for task in tasks {
            image.add(item(types::Task::try_from(task)?))?;
        }
        Ok(image.finish(1))
    }

    /// Returns the underlying gRPC client.
    pub fn control(&mut self) -> &mut ControlClient<Channel> {
        &mut self.control
    }
}

fn item(object: impl Into<Object>) -> SnapshotItem {
    SnapshotItem::Object(object.into())
}

fn config(name: &str, value: &str) -> api::ConfigSpec {
    api::ConfigSpec {
        annotations: Some(annotations(name, value)),
        data: b"x".as_slice().into(),
        ..Default::default()
    }
}

fn annotations(name: &str, value: &str) -> api::Annotations {
    api::Annotations {
        name: name.to_owned(),
        labels: [(VALUE.to_owned(), value.to_owned())].into(),
        ..Default::default()
    }
}

fn version(meta: Option<api::Meta>) -> u64 {
    meta.and_then(|m| m.version).map_or(0, |v| v.index)
}

fn stored(object: Option<(String, Option<api::Meta>)>) -> Result<ObjectsOutput, Status> {
    let (id, meta) = object.ok_or_else(|| Status::internal("an answer without its object"))?;
    let version = version(meta);
    Ok(ObjectsOutput::Stored { id, version })
}

fn seen(
    id: String,
    meta: Option<api::Meta>,
    annotations: Option<api::Annotations>,
) -> (String, ObservedObject) {
    let mut annotations = annotations.unwrap_or_default();
    let value = annotations.labels.remove(VALUE).unwrap_or_default();
    let version = version(meta);
    (annotations.name, ObservedObject { id, version, value })
}

/// Classifies an error. Only an error about the object proves that nothing changed. An error about
/// the cluster may occur after the write was proposed.
fn classify_error(status: &Status) -> CallOutcome {
    let text = status.message();
    match status.code() {
        Code::AlreadyExists => CallOutcome::Known(ObjectsOutput::Taken),
        Code::NotFound => CallOutcome::Known(ObjectsOutput::Missing),
        Code::FailedPrecondition if text.contains("out of sequence") => {
            CallOutcome::Known(ObjectsOutput::Stale)
        }
        code => CallOutcome::Unknown(format!("{code:?}: {text}")),
    }
}
