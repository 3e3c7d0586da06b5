//! Machine-readable task reasons and update origins. Decisions use these, not the messages.
//!
//! Stock engines report only messages, and some stored tasks and updates have nothing else. This
//! module derives a reason from them. It has its own copies of the released messages, so it still
//! recognizes them if other code rewords its messages.

use crate::message;
use crate::service::{UpdateState, UpdateStatus};
use crate::task::TaskStatus;
use crate::task_state::TaskState;

/// Why a task waits for a node, or why it has ended. Each belongs to one state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskReason {
    /// It lacks a port, an address or a service that it depends on.
    Unallocated,
    /// No node fits it.
    Unplaceable,
    /// It exited successfully.
    Finished,
    /// It exited with an error, or could not be started.
    Failed,
    /// The kernel killed it at its memory limit, or when its node ran out of memory.
    OutOfMemory,
    /// Its health check failed and it was stopped.
    Unhealthy,
    /// It was stopped directly on its node, so its exit code does not show that it finished.
    Stopped,
    /// It disappeared while its agent was running.
    Lost,
    /// Its node cannot run it.
    Rejected,
    /// A manager ordered it to shut down.
    Ordered,
    /// Its engine or machine went down.
    Interrupted,
    /// Its node was removed, or was down for too long.
    Orphaned,
}

impl TaskReason {
    /// All reasons.
    pub const ALL: [Self; 12] = [
        Self::Unallocated,
        Self::Unplaceable,
        Self::Finished,
        Self::Failed,
        Self::OutOfMemory,
        Self::Unhealthy,
        Self::Stopped,
        Self::Lost,
        Self::Rejected,
        Self::Ordered,
        Self::Interrupted,
        Self::Orphaned,
    ];

    /// The state that a task is in for this reason.
    pub fn state(self) -> TaskState {
        match self {
            Self::Unallocated => TaskState::New,
            Self::Unplaceable => TaskState::Pending,
            Self::Finished => TaskState::Complete,
            Self::Failed | Self::OutOfMemory | Self::Unhealthy | Self::Stopped | Self::Lost => {
                TaskState::Failed
            }
            Self::Rejected => TaskState::Rejected,
            Self::Ordered | Self::Interrupted => TaskState::Shutdown,
            Self::Orphaned => TaskState::Orphaned,
        }
    }

    /// Returns whether this counts as a failure for restart policies, updates and node ranking.
    pub fn is_failure(self) -> bool {
        match self {
            Self::Failed | Self::OutOfMemory | Self::Unhealthy | Self::Stopped | Self::Lost => true,
            Self::Rejected => true,
            Self::Unallocated | Self::Unplaceable | Self::Finished => false,
            Self::Ordered | Self::Interrupted | Self::Orphaned => false,
        }
    }
}

impl TaskStatus {
    /// Why the task waits for a node or has ended.
    pub fn reason(&self) -> Option<TaskReason> {
        let stated = self.stated_reason.filter(|r| r.state() == self.state);
        stated.or_else(|| reason_from_message(self))
    }

    /// Returns whether the task's container runs, but fails the check of one of its routes. Nodes
    /// report that only as a message.
    pub fn fails_route_check(&self) -> bool {
        let prefixes = [message::WAITS_FOR_CHECK, message::WAITS_FOR_PORT];
        self.state == TaskState::Starting && prefixes.iter().any(|text| self.err.starts_with(text))
    }

    /// Returns whether a task of a drill has passed a health check or the probes of its routes.
    /// Nodes report that only as a message.
    pub fn has_proof_of_start(&self) -> bool {
        self.message.starts_with(message::STARTED_WITH_PROOF)
    }

    /// Returns whether the task keeps running although it fails its health check. Nodes report that
    /// only as a message.
    pub fn fails_health_check(&self) -> bool {
        matches!(self.state, TaskState::Starting | TaskState::Running)
            && self.err.starts_with(message::UNHEALTHY)
    }

    /// Returns whether the task was killed because its node ran out of memory. Nodes report that
    /// only as a message.
    pub fn has_exhausted_node_memory(&self) -> bool {
        self.state == TaskState::Failed && self.err.starts_with(message::NODE_OUT_OF_MEMORY)
    }

    /// Returns whether the kernel has killed any process of a failed task for lack of memory.
    pub fn has_lacked_memory(&self) -> bool {
        self.reason() == Some(TaskReason::OutOfMemory)
            || (self.err.starts_with(message::NON_ZERO_EXIT)
                && self.err.contains(message::PROCESS_KILLED))
    }

    /// Returns whether a node has stopped the task of a copy to protect a disk. Nodes report that
    /// only as a message.
    pub fn was_stopped_for_disk(&self) -> bool {
        self.state == TaskState::Failed && self.err.starts_with(message::STOPPED_FOR_DISK)
    }

    /// Returns whether a node has stopped or refused the task of a copy to protect a disk.
    pub fn has_lacked_disk(&self) -> bool {
        let refusals = [message::REFUSED_FOR_DISK, message::REFUSED_AFTER_FULL_DISK];
        self.was_stopped_for_disk() || refusals.iter().any(|refusal| self.err.starts_with(refusal))
    }

    /// Returns whether the task's node has seen that it has changed no existing file of its data.
    /// Nodes report that only as a message.
    pub fn has_kept_files(&self) -> bool {
        self.message.ends_with(message::KEPT_FILES) && self.state != TaskState::Orphaned
    }

    /// Returns whether the task runs, and passes its health check if it has one.
    pub fn is_healthy(&self) -> bool {
        self.state == TaskState::Running && !self.fails_health_check()
    }

    /// Returns whether the task completed successfully.
    pub fn has_finished(&self) -> bool {
        self.reason() == Some(TaskReason::Finished)
    }

    /// Returns whether the task ended with a failure.
    pub fn has_failed(&self) -> bool {
        self.reason().is_some_and(TaskReason::is_failure)
    }
}

/// The trigger of the current update or rollback.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateOrigin {
    /// A user requested it.
    Asked,
    /// The update or rollback was paused, and a user submitted the same task spec again.
    Resumed,
    /// An update failed, and its failure action is to roll back.
    Failure,
}

impl UpdateStatus {
    /// Returns the trigger of an update or rollback in progress.
    pub fn origin(&self) -> Option<UpdateOrigin> {
        let from_message = || origin_from_message(&self.message);
        matches!(self.state, UpdateState::Updating | UpdateState::RollbackStarted)
            .then(|| self.stated_origin.unwrap_or_else(from_message))
    }
}

/// Infers the reason of a status that has only a state and a message.
fn reason_from_message(status: &TaskStatus) -> Option<TaskReason> {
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

/// Infers the trigger of an update that has only a message.
fn origin_from_message(message: &str) -> UpdateOrigin {
    match message {
        "update resumed" | "rollback resumed" => UpdateOrigin::Resumed,
        text if text.starts_with("update rolled back ") => UpdateOrigin::Failure,
        _ => UpdateOrigin::Asked,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(state: TaskState, err: &str, stated_reason: Option<TaskReason>) -> TaskStatus {
        TaskStatus { state, err: err.into(), stated_reason, ..TaskStatus::default() }
    }

    #[test]
    fn stated_reason_overrides_the_message() {
        for reason in TaskReason::ALL {
            for err in ["", "its health check failed"] {
                let status = status(reason.state(), err, Some(reason));
                assert_eq!(status.reason(), Some(reason));
            }
        }
    }

    #[test]
    fn exit_without_a_stated_reason_is_classified_the_same() {
        for reason in TaskReason::ALL {
            let stated = status(reason.state(), "why", Some(reason));
            let inferred = status(reason.state(), "why", None);
            let judged = |s: &TaskStatus| (s.has_failed(), s.has_finished());
            assert_eq!(judged(&stated), judged(&inferred), "{reason:?}");
        }
    }

    #[test]
    fn infers_reasons_from_released_messages() {
        let stock = "task: non-zero exit (137): dockerexec: unhealthy container";
        let memory = "killed for using more memory than its limit (137)";
        for (state, err, reason) in [
            (TaskState::Failed, stock, Some(TaskReason::Unhealthy)),
            (TaskState::Failed, memory, Some(TaskReason::OutOfMemory)),
            (TaskState::Failed, "exit (3)", Some(TaskReason::Failed)),
            (TaskState::Pending, "no node", Some(TaskReason::Unplaceable)),
            (TaskState::Pending, "", None),
            (TaskState::Preparing, memory, None),
        ] {
            assert_eq!(status(state, err, None).reason(), reason, "{err}");
        }
    }

    #[test]
    fn ignores_a_reason_that_contradicts_the_state() {
        let status = status(TaskState::Failed, "", Some(TaskReason::Finished));
        assert_eq!(status.reason(), Some(TaskReason::Failed));
    }

    #[test]
    fn stated_update_origin_overrides_the_message() {
        let origin = |state, stated_origin| {
            let status = UpdateStatus {
                state,
                stated_origin,
                message: "update resumed".into(),
                ..UpdateStatus::default()
            };
            status.origin()
        };
        let (asked, resumed) = (Some(UpdateOrigin::Asked), Some(UpdateOrigin::Resumed));
        assert_eq!(origin(UpdateState::Updating, None), resumed);
        assert_eq!(origin(UpdateState::Updating, asked), asked);
        assert_eq!(origin(UpdateState::Paused, resumed), None);
    }
}
