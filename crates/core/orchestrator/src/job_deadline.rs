//! The deadline of a job run.
//!
//! The deadline follows from the creation time and the spec of the run's first task. An update
//! therefore affects only later runs, and an expired run stays expired. In a global job, each node
//! counts from its own first task.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::State;
use types::task::DEADLINE_EXCEEDED;
use types::{Service, SlotKey, Task, Timestamp};

use crate::service_view::ServiceView;
use crate::slot::{age, records};

/// When the tasks of a run are stopped.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deadline {
    pub(crate) at: Timestamp,
    allowed: Duration,
}

impl Deadline {
    /// Returns the deadline of a slot in the selected run.
    pub(crate) fn of(service_view: &ServiceView<'_>, key: SlotKey) -> Option<Self> {
        let run = service_view.run?;

        // In a replicated job, slot 0 is filled first, so it has the run's first task.
        let key = key.node().map_or(SlotKey::Number(0), SlotKey::Node);
        let first_task = records(service_view.view, service_view.service.id, key)
            .into_iter()
            .filter(|task| task.job_iteration == Some(run))
            .min_by_key(|task| age(task))?;
        Self::after(first_task)
    }

    /// Returns the deadline if it has passed.
    pub(crate) fn passed(service_view: &ServiceView<'_>, key: SlotKey) -> Option<Self> {
        Self::of(service_view, key).filter(|deadline| deadline.at <= service_view.now)
    }

    /// Returns the deadline of a run whose first task is `first`.
    pub(crate) fn after(first: &Task) -> Option<Self> {
        let allowed = first.service_spec.options.job_deadline?;
        let at = first.meta.created_at.plus(allowed);
        Some(Self { at, allowed })
    }

    /// Returns the error message for the stopped tasks.
    pub(crate) fn reason(self) -> String {
        format!("{DEADLINE_EXCEEDED} of {:?}", self.allowed)
    }
}

/// Whether a run of a replicated job has passed its deadline, so that it gets no more tasks.
pub(crate) fn has_expired(service_view: &ServiceView<'_>) -> bool {
    !service_view.mode.is_global() && Deadline::passed(service_view, SlotKey::Number(0)).is_some()
}

/// Returns an error message if the current run of a replicated job had passed its deadline when the
/// cluster state last changed.
pub fn exceeded_deadline(view: &State, service: &Arc<Service>) -> Option<String> {
    if service.spec.mode.is_global() {
        return None;
    }

    let service_view = ServiceView::new(view, service, view.time());
    Deadline::passed(&service_view, SlotKey::Number(0)).map(Deadline::reason)
}
