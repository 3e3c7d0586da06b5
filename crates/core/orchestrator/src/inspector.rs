//! Exposes the orchestrator's view of a service's tasks to code that reports status.

use std::sync::Arc;

use cluster_state::State;
use types::{Service, SlotKey, Task, Timestamp};

use crate::job_deadline::Deadline;
use crate::mode::{intent, takes_updates};
use crate::repair::beyond_repair;
use crate::service_view::ServiceView;
use crate::slot::Slot;
use crate::slot_index::SlotSummary;
use crate::slot_reconciler::is_completed;

/// Classifies the tasks of one service by the orchestrator's rules.
#[derive(Debug)]
pub struct TaskInspector<'a> {
    service_view: ServiceView<'a>,
}

impl<'a> TaskInspector<'a> {
    /// Creates an inspector, comparing each spec version of `tasks` with the current spec once.
    pub fn new(view: &'a State, service: &'a Arc<Service>, tasks: &[&Arc<Task>]) -> Self {
        // None of the answers depends on the time.
        let mut service_view = ServiceView::new(view, service, Timestamp::ZERO);
        service_view.cache_differences(tasks.iter().copied());
        Self { service_view }
    }

    /// Whether an unfinished task must be replaced to match its service. Changes that need no
    /// restart, such as a new placement that still allows its node, do not count.
    pub fn is_outdated(&self, task: &Task) -> bool {
        self.service_view.is_outdated(task)
    }

    /// Whether an update still has to replace the task. Updates of a global service skip paused
    /// nodes and complete without them.
    pub fn awaits_update(&self, task: &Task) -> bool {
        self.is_outdated(task) && takes_updates(&self.service_view, SlotKey::of(task))
    }

    /// Returns the last task of a slot that neither the restart policy nor an update will refill.
    /// Returns `None` for other slots, for completed job slots, and for a global service's slots on
    /// paused nodes.
    pub fn last_of_ended(&self, key: SlotKey) -> Option<&'a Arc<Task>> {
        let service_view = &self.service_view;
        if !service_view.service.spec.mode.is_job() && !takes_updates(service_view, key) {
            return None;
        }

        let slot = Slot::read(service_view, key);
        let last = slot.newest()?;
        let is_filled = slot.tasks().any(|task| service_view.is_wanted(task));
        let is_over = last.status.state.is_terminal() || last.status.is_lost_with_node();
        if is_filled || !is_over || is_completed(service_view, &slot) {
            return None;
        }

        let summary = SlotSummary::of(service_view, &slot, intent(service_view, key), None);
        let awaits_update = summary.outdated.is_some() || summary.deferred;
        let has_expired = Deadline::of(service_view, key)
            .is_some_and(|deadline| deadline.at <= last.meta.updated_at);
        let stays_empty = (summary.held || has_expired) && !awaits_update;
        stays_empty.then_some(last)
    }

    /// Whether a task is unhealthy, and neither its restart policy nor an update will replace it.
    pub fn is_beyond_repair(&self, task: &Task) -> bool {
        if !task.is_unhealthy_replica() || self.awaits_update(task) {
            return false;
        }

        let slot = Slot::read(&self.service_view, SlotKey::of(task));
        beyond_repair(&self.service_view, &slot).is_some_and(|kept| kept.id == task.id)
    }

    /// Returns the failed replacement of an outdated task, if there will be no further attempt.
    pub fn failed_successor(&self, task: &Task) -> Option<&'a Arc<Task>> {
        let service_view = &self.service_view;
        let slot = Slot::read(service_view, SlotKey::of(task));
        let last = slot.newest()?;

        let is_final = last.status.has_failed()
            && !service_view.is_wanted(last)
            && !service_view.predates_update(last)
            && !service_view.is_outdated(last);
        is_final.then_some(last)
    }
}
