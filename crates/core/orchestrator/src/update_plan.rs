//! The changes that an update, a canary or a schedule requests in one pass over a service.

use cluster_state::{Action, Object, Step};
use types::{Service, SlotKey, Timestamp};

/// The next changes of an update.
#[derive(Debug, Default)]
pub(crate) struct UpdatePlan {
    /// The service with its new update status.
    pub(crate) status: Option<Step>,
    /// Why the update is to be rolled back, if it is.
    pub(crate) rollback_reason: Option<String>,
    /// Slots to empty, because their tasks are unschedulable.
    pub(crate) unplaced: Vec<SlotKey>,
    /// Slots to update.
    pub(crate) slots: Vec<SlotKey>,
    /// When to plan again if nothing changes.
    pub(crate) wake_at: Option<Timestamp>,
}

impl UpdatePlan {
    /// Returns a plan that only stores the changed service.
    pub(crate) fn status(service: Service) -> Self {
        Self {
            status: Some(Step::unguarded(Action::Update(Object::from(service)))),
            ..Self::default()
        }
    }

    /// Returns a plan that changes nothing, and asks to plan again at `until`.
    pub(crate) fn wait(until: Option<Timestamp>) -> Self {
        Self { wake_at: until, ..Self::default() }
    }
}
