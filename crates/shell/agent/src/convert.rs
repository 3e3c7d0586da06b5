//! Converts between the managers' messages and the worker's types.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use task_lifecycle::{Assignments, Change};
use types::{ServiceId, ServiceSpec, Task, TaskId, TaskStatus};
use wire::api::{
    self, assignment::Item, assignment_change::AssignmentAction, assignments_message::Type,
    update_task_status_request::TaskStatusUpdate,
};
use wire::convert::ConvertError;

/// An invalid message from a manager.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    /// A field has a value this agent does not know.
    #[error("cannot read {what} from the manager: {source}")]
    Convert {
        /// What was read.
        what: &'static str,
        /// Which field, and what is wrong with it.
        source: ConvertError,
    },
    /// The message kind or action is not known.
    #[error("cannot read assignments from the manager: unknown {what} {number}")]
    Unknown {
        /// What is unknown.
        what: &'static str,
        /// Its number.
        number: i32,
    },
    /// A required part is missing.
    #[error("cannot read {0} from the manager: it is empty")]
    Empty(&'static str),
}

/// Returns a function that converts a [`ConvertError`] into a [`MessageError`] about `what`.
pub(crate) fn unreadable(what: &'static str) -> impl Fn(ConvertError) -> MessageError {
    move |source| MessageError::Convert { what, source }
}

/// Lets the tasks of a service share one spec, as they do in the cluster state.
#[derive(Debug, Default)]
pub(crate) struct SpecCache {
    specs: BTreeMap<(ServiceId, u64), Weak<ServiceSpec>>,
}

/// The cache size at which unused specs are evicted.
const SPECS_MAX: usize = 256;

impl SpecCache {
    /// Makes `task` point to the cached copy of its spec, or caches its spec.
    fn share_spec(&mut self, task: Task) -> Task {
        let mut task = crate::ingress::with_routes(task);
        let (Some(service), Some(version)) = (task.service_id, task.spec_version) else {
            return task;
        };

        let key = (service, version);
        match self.specs.get(&key).and_then(Weak::upgrade) {
            Some(spec) if spec == task.service_spec => task.service_spec = spec,
            _ => {
                if self.specs.len() >= SPECS_MAX {
                    self.specs.retain(|_, spec| spec.strong_count() > 0);
                }
                self.specs.insert(key, Arc::downgrade(&task.service_spec));
            }
        }
        task
    }

    /// Reads an assignments message.
    ///
    /// # Errors
    /// If any part is invalid, because skipping it could stop a task.
    pub(crate) fn read_assignments(
        &mut self,
        message: api::AssignmentsMessage,
    ) -> Result<Assignments, MessageError> {
        let kind = Type::try_from(message.r#type)
            .map_err(|_| MessageError::Unknown { what: "kind", number: message.r#type })?;

        let mut changes = Vec::with_capacity(message.changes.len());
        for change in message.changes {
            changes.extend(self.read_change(change)?);
        }

        Ok(Assignments {
            complete: kind == Type::Complete,
            applies_to: message.applies_to,
            results_in: message.results_in,
            changes,
        })
    }

    fn read_change(
        &mut self,
        change: api::AssignmentChange,
    ) -> Result<Option<Change>, MessageError> {
        let action = AssignmentAction::try_from(change.action)
            .map_err(|_| MessageError::Unknown { what: "action", number: change.action })?;
        let item = change
            .assignment
            .and_then(|assignment| assignment.item)
            .ok_or(MessageError::Empty("an assignment"))?;

        let is_removal = action == AssignmentAction::Remove;
        Ok(match item {
            Item::Task(task) if is_removal => parse_id(&task.id).map(Change::RemoveTask),
            Item::Secret(secret) if is_removal => parse_id(&secret.id).map(Change::RemoveSecret),
            Item::Config(config) if is_removal => parse_id(&config.id).map(Change::RemoveConfig),
            Item::Task(task) => {
                let task = Task::try_from(task).map_err(unreadable("a task"))?;
                Some(Change::UpdateTask(Arc::new(self.share_spec(task))))
            }
            Item::Secret(secret) => {
                let secret = secret.try_into().map_err(unreadable("a secret"))?;
                Some(Change::UpdateSecret(Arc::new(secret)))
            }
            Item::Config(config) => {
                let config = config.try_into().map_err(unreadable("a config"))?;
                Some(Change::UpdateConfig(Arc::new(config)))
            }
            // No executor supports cluster volumes. The executor rejects a task that mounts one.
            Item::Volume(_) => None,
        })
    }
}

/// Parses the ID of a removed object. An invalid ID was never assigned, so it can be ignored.
fn parse_id<T: std::str::FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

/// Converts statuses for a report.
pub(crate) fn status_updates(statuses: &[(TaskId, TaskStatus)]) -> Vec<TaskStatusUpdate> {
    statuses
        .iter()
        .map(|(task, status)| TaskStatusUpdate {
            task_id: task.to_string(),
            status: Some(status.into()),
        })
        .collect()
}
