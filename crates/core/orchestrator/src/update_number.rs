//! Which update a task belongs to.
//!
//! No two transactions have the same moment, and moments rise whatever clocks say. So the moment
//! at which an update began is its number, and a task carries a number too: when it was made.

use store::State;
use types::{Service, Task, Timestamp};

/// The number of an update, a rollback or a resumption: its `started_at`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UpdateNumber(pub(crate) Timestamp);

impl UpdateNumber {
    /// For one that is planned on `view`: above all that is there, and above nothing that follows.
    pub(crate) fn next(view: &State, now: Timestamp) -> Self {
        Self(view.next_moment(now))
    }

    /// That of a service's newest update. One that has yet to begin is above every task.
    pub(crate) fn of(service: &Service) -> Self {
        let status = service.update_status.as_ref();
        Self(status.map_or(Timestamp::MAX, |s| s.started_at))
    }

    /// Whether a task was made in this update, or since.
    pub(crate) fn has_made(self, task: &Task) -> bool {
        task.meta.created_at >= self.0
    }

    /// Whether a task's record was written in this update, or since.
    pub(crate) fn has_changed(self, task: &Task) -> bool {
        task.meta.updated_at >= self.0
    }
}
