//! Follows services and tasks through the watch API, one transaction at a time. Unlike polling,
//! this misses no state, however briefly it lasts.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Instant;

use anyhow::{Result, bail};
use rpc::api::watch_client::WatchClient;
use tokio::runtime::{Builder, Runtime};
use types::{Service, ServiceId, ServiceMode, Task, TaskId, TaskState};
use wire::api::object::Object;
use wire::api::watch_message::Event;
use wire::api::watch_request::WatchEntry;
use wire::api::{WatchActionKind, WatchMessage, WatchRequest};

use crate::container::Container;

/// The cluster state after a transaction.
#[derive(Debug, Default)]
pub(crate) struct View {
    pub services: BTreeMap<ServiceId, Service>,
    pub tasks: BTreeMap<TaskId, Task>,
    /// The highest number that a node has had in its label `marker`.
    pub marker: u64,
}

pub(crate) struct Observer {
    pub view: View,
    messages: Receiver<WatchMessage>,
    _runtime: Runtime,
}

impl Observer {
    /// Starts to watch a cluster that has no services yet.
    pub(crate) fn start(manager: &integration::Node) -> Result<Self> {
        let entries = ["service", "task", "node"]
            .map(|kind| WatchEntry { kind: kind.into(), ..WatchEntry::default() });
        let request = WatchRequest { entries: entries.into(), ..WatchRequest::default() };

        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let mut client = WatchClient::new(runtime.block_on(manager.local_channel())?);
        let mut stream = runtime.block_on(client.watch(request))?.into_inner();

        let (sender, messages) = mpsc::channel();
        runtime.spawn(async move {
            while let Ok(Some(message)) = stream.message().await {
                if sender.send(message).is_err() {
                    break;
                }
            }
        });
        Ok(Self { view: View::default(), messages, _runtime: runtime })
    }

    /// Applies the next transaction to the view. Returns `false` if the deadline comes first.
    pub(crate) fn advance(&mut self, deadline: Instant) -> Result<bool> {
        let message =
            match self.messages.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(message) => message,
                Err(RecvTimeoutError::Timeout) => return Ok(false),
                Err(RecvTimeoutError::Disconnected) => bail!("the manager has ended the watch"),
            };

        for event in message.events {
            self.view.apply(event)?;
        }
        Ok(true)
    }
}

impl View {
    /// Returns the containers that the services specify, without jobs and one-off commands.
    pub(crate) fn containers(&self) -> Vec<Container> {
        self.services
            .values()
            .map(|service| Container::of(&service.spec))
            .filter(|container| !container.is_job)
            .collect()
    }

    /// Describes a task in transition, or a service whose current spec does not run.
    pub(crate) fn unsettled(&self) -> Option<String> {
        for task in self.tasks.values() {
            let container = Container::of(&task.service_spec);
            let has_ended = task.status.state > TaskState::Running;
            let never_starts = task.node_id.is_none() && task.desired_state > TaskState::Complete;
            let is_serving = self.is_current(task) && !container.is_job;
            if !(has_ended || never_starts || is_serving) {
                return Some(format!("a task of {} stays at {:?}", container.service, task.status));
            }
        }

        for service in self.services.values() {
            let container = Container::of(&service.spec);
            let mut tasks = self.tasks.values().filter(|task| task.service_id == Some(service.id));
            let needs_task = matches!(service.spec.mode, ServiceMode::Replicated { replicas: 1.. });
            if needs_task && !tasks.any(|task| self.is_current(task)) {
                return Some(format!("{} has no running task", container.service));
            }
        }
        None
    }

    /// Returns whether a task runs what its service specifies now, and is meant to continue.
    pub(crate) fn is_current(&self, task: &Task) -> bool {
        let Some(service) = task.service_id.and_then(|id| self.services.get(&id)) else {
            return false;
        };

        task.status.state == TaskState::Running
            && task.desired_state == TaskState::Running
            && task.spec().force_update == service.spec.task.force_update
            && Container::of(&task.service_spec).runs_like(&Container::of(&service.spec))
    }

    fn apply(&mut self, event: Event) -> Result<()> {
        let is_removed = event.action == WatchActionKind::WatchActionRemove as i32;

        match event.object.and_then(|wrapper| wrapper.object) {
            Some(Object::Service(message)) => {
                let service = Service::try_from(message)?;
                if is_removed {
                    self.services.remove(&service.id);
                } else {
                    self.services.insert(service.id, service);
                }
            }
            Some(Object::Task(message)) => {
                let task = Task::try_from(message)?;
                if is_removed {
                    self.tasks.remove(&task.id);
                } else {
                    self.tasks.insert(task.id, task);
                }
            }
            Some(Object::Node(node)) => {
                let annotations = node.spec.and_then(|spec| spec.annotations).unwrap_or_default();
                if let Some(marker) = annotations.labels.get("marker") {
                    self.marker = marker.parse()?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}
