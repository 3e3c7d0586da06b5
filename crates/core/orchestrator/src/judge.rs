//! How the stages judge the tasks of a service, for those who only show it.

use std::sync::Arc;

use store::State;
use types::{Service, SlotKey, Task, Timestamp};

use crate::deadline::Deadline;
use crate::mode::{takes_updates, want};
use crate::service_view::ServiceView;
use crate::settle::is_completed;
use crate::slot::Slot;
use crate::slot_index::SlotSummary;

/// Judges the tasks of one service in one view as the stages do.
#[derive(Debug)]
pub struct Judge<'a> {
    service_view: ServiceView<'a>,
}

impl<'a> Judge<'a> {
    /// Compares the specs of the service's tasks with the present one, each version once.
    pub fn new(view: &'a State, service: &'a Arc<Service>, tasks: &[&Arc<Task>]) -> Self {
        // No judgement here depends on the moment.
        let mut service_view = ServiceView::new(view, service, Timestamp::ZERO);
        service_view.learn(tasks.iter().copied());
        Self { service_view }
    }

    /// Whether a task that has not ended is not what its service asks for any more. Whatever it may
    /// keep running with, such as another placement that allows its node, makes no difference.
    pub fn is_outdated(&self, task: &Task) -> bool {
        self.service_view.is_outdated(task)
    }

    /// Whether an update has yet to replace a task. It leaves those of a global service on paused
    /// nodes alone, and is complete without them.
    pub fn awaits_update(&self, task: &Task) -> bool {
        self.is_outdated(task) && takes_updates(&self.service_view, SlotKey::of(task))
    }

    /// The last task of a slot that stays empty: neither the restart policy nor an update puts
    /// another one there. `None` for all other slots, for those that have a job's completion, and
    /// for those that a service has on paused nodes: it is complete without them.
    pub fn last_of_ended(&self, key: SlotKey) -> Option<&'a Arc<Task>> {
        if !self.service_view.service.spec.mode.is_job() && !takes_updates(&self.service_view, key)
        {
            return None;
        }
        let slot = Slot::read(&self.service_view, key);
        let facts = SlotSummary::of(
            &self.service_view,
            &slot,
            want(&self.service_view, key),
            None,
        );
        let is_filled = slot.tasks().any(|t| self.service_view.is_wanted(t));
        let has_turn = facts.outdated.is_some() || facts.owed;
        let last = slot.newest()?;
        let deadline = Deadline::of(&self.service_view, key);
        let has_expired = deadline.is_some_and(|deadline| deadline.at <= last.meta.updated_at);
        let stays = (facts.held || has_expired)
            && !is_filled
            && !has_turn
            && !is_completed(&self.service_view, &slot);
        (stays && last.status.state.is_terminal()).then_some(last)
    }

    /// The task that was to replace this outdated one and failed, if no other is going to be tried.
    pub fn failed_successor(&self, task: &Task) -> Option<&'a Arc<Task>> {
        let service_view = &self.service_view;
        let slot = Slot::read(service_view, SlotKey::of(task));
        let last = slot.newest()?;
        let is_final = last.status.has_failed()
            && !service_view.is_wanted(last)
            && !service_view.is_earlier(last)
            && !service_view.is_outdated(last);
        is_final.then_some(last)
    }
}
