//! Which update a task belongs to.
//!
//! Transaction times increase strictly, regardless of clocks. An update's start time therefore
//! identifies it, and comparing that with a task's creation time is exact.

use cluster_state::State;
use types::{Service, Task, Timestamp};

/// The number of an update, a rollback or a resumption: its `started_at`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UpdateNumber(pub(crate) Timestamp);

impl UpdateNumber {
    /// Returns a number that is above every time in `view`, and not above any later transaction's.
    pub(crate) fn next(view: &State, now: Timestamp) -> Self {
        Self(view.next_timestamp(now))
    }

    /// Returns the number of the latest update. If that has not started, it is above every task.
    pub(crate) fn of(service: &Service) -> Self {
        let status = service.update_status.as_ref();
        Self(status.map_or(Timestamp::MAX, |status| status.started_at))
    }

    pub(crate) fn started_at(self) -> Timestamp {
        self.0
    }

    /// Whether a task was created in this update or later.
    pub(crate) fn has_created(self, task: &Task) -> bool {
        task.meta.created_at >= self.0
    }

    /// Whether a task's record was written in this update, or since.
    pub(crate) fn has_changed(self, task: &Task) -> bool {
        task.meta.updated_at >= self.0
    }
}
