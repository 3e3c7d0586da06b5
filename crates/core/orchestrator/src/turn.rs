//! What an update, a canary or a schedule asks for in one pass over a service.

use store::{Action, Object, Step};
use types::{Service, SlotKey, Timestamp};

/// What an update needs now.
#[derive(Debug, Default)]
pub(crate) struct Turn {
    /// The service with its new update status (and, for a rollback, its previous spec).
    pub(crate) status: Option<Step>,
    /// Slots to be emptied: their tasks fit nowhere.
    pub(crate) unplaced: Vec<SlotKey>,
    /// Slots whose turn it is.
    pub(crate) slots: Vec<SlotKey>,
    /// When to look again although nothing changed.
    pub(crate) wake_at: Option<Timestamp>,
}

impl Turn {
    /// Writes the service.
    pub(crate) fn status(service: Service) -> Self {
        Self {
            status: Some(Step::unguarded(Action::Update(Object::from(service)))),
            ..Self::default()
        }
    }

    /// Looks again at this moment.
    pub(crate) fn wait(until: Option<Timestamp>) -> Self {
        Self {
            wake_at: until,
            ..Self::default()
        }
    }
}
