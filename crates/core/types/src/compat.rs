//! Fallbacks for older releases.
//!
//! This module has its own copies of the released messages, so it still recognizes them if other
//! code rewords its messages.

use crate::route::{ANY_HOST, Route};
use crate::{TaskReason, TaskState, TaskStatus, UpdateOrigin, message};

/// Returns whether an error is that with which a leader of 0.1.0 rejects an attachable network.
pub fn rejects_attachable(error: &str) -> bool {
    error.contains("only tasks of services can be attached")
}

/// Returns whether an agent of this version does not report its volumes.
pub(crate) fn lacks_inventory(agent_version: &str) -> bool {
    ["0.1.", "0.2."].iter().any(|old| agent_version.starts_with(old))
}

/// Infers the reason of a status that has only a state and a message.
pub(crate) fn reason_from_message(status: &TaskStatus) -> Option<TaskReason> {
    let starts_with = |prefix: &str| status.err.starts_with(prefix);
    Some(match status.state {
        TaskState::New if !status.err.is_empty() => TaskReason::Unallocated,
        TaskState::Pending if !status.err.is_empty() => TaskReason::Unplaceable,
        TaskState::Complete => TaskReason::Finished,
        TaskState::Failed if starts_with("killed for using more memory") => TaskReason::OutOfMemory,
        TaskState::Failed if starts_with(message::UNHEALTHY) => TaskReason::Unhealthy,
        TaskState::Failed if status.err.ends_with("dockerexec: unhealthy container") => {
            TaskReason::Unhealthy
        }
        TaskState::Failed => TaskReason::Failed,
        TaskState::Rejected => TaskReason::Rejected,
        TaskState::Shutdown => TaskReason::Ordered,
        TaskState::Orphaned => TaskReason::Orphaned,
        _ => return None,
    })
}

/// Infers the trigger of an update that has only a message, as at feature level 1.
pub(crate) fn origin_from_message(message: &str) -> UpdateOrigin {
    match message {
        "update resumed" | "rollback resumed" => UpdateOrigin::Resumed,
        text if text.starts_with("update rolled back ") => UpdateOrigin::Failure,
        _ => UpdateOrigin::Asked,
    }
}

impl Route {
    /// Returns what a task's node needs to probe and drain the task. A node of release 0.3.0 would
    /// discard a route with any newer key.
    pub fn for_node(&self) -> Self {
        Self {
            host: match self.host.as_str() {
                ANY_HOST => "localhost".to_owned(),
                host => host.to_owned(),
            },
            path: self.path.clone(),
            port: self.port,
            h2c: self.h2c,
            tls: self.tls,
            check: self.check.clone(),
            drain: self.drain,
            ..Self::default()
        }
    }
}
