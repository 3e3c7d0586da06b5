//! Replaces a started replica whose node is down, and keeps it if that node returns first.
//!
//! The replica is the *original*. It stays wanted, and is marked as *unconfirmed* while a
//! *replacement* starts beside it. The mark is an error in its status. Every agent reports a status
//! that differs from the stored one, so the mark lasts until the node has said what the task does.
//!
//! ```text
//! started ─node down─> unconfirmed ─┬─ the replacement runs ──> the original is stopped
//!                                   ├─ reported as started ───> the replacement is removed
//!                                   └─ reported as ended ─────> the replacement continues
//! ```
//!
//! See "Absent nodes" in `design/orchestration.md`.

use std::sync::Arc;

use types::{ServiceMode, Task, TaskState};

use super::{SlotReconciler, TasksByCondition};
use crate::restart::{may_restart, wait_max};
use crate::slot::{age, version_after};

impl SlotReconciler<'_, '_> {
    /// Decides between an original and its replacement. Returns false if the usual rules apply to
    /// `tasks`, in which an original that is given up then counts as gone.
    pub(super) fn reconcile_absent_replica(&mut self, tasks: &mut TasksByCondition<'_>) -> bool {
        let has_replicas = matches!(self.service_view.mode, ServiceMode::Replicated { .. });
        if !has_replicas {
            return false;
        }

        let Some(original) = tasks.take_unconfirmed() else {
            return self.hand_back(&tasks.current) || self.hand_back(&tasks.outdated);
        };
        let running = tasks.live().find(|task| task.status.state == TaskState::Running).copied();
        if let Some(running) = running {
            self.step.rely_on(running);
        }
        if running.is_some() || self.is_superseded(original, tasks) {
            tasks.give_up(original);
            return false;
        }

        if self.service_view.is_lost(original) {
            self.replace_beside(original, tasks);
        } else {
            self.await_report(original, tasks);
        }
        true
    }

    /// Whether another task has done the original's work, or an update needs it out of the way.
    fn is_superseded(&self, original: &Task, tasks: &TasksByCondition<'_>) -> bool {
        let has_finished =
            |task: &&Arc<Task>| age(task) > age(original) && task.status.has_finished();
        if tasks.gone.iter().any(has_finished) {
            return true;
        }

        let has_standby = tasks.live().any(|task| task.desired_state < TaskState::Running);
        let can_start_again = version_after(self.service_view, original).is_some();
        self.service_view.is_lost(original) && (has_standby || !can_start_again)
    }

    /// Keeps one task starting beside an original whose node is down.
    fn replace_beside(&mut self, original: &Task, tasks: &TasksByCondition<'_>) {
        if !original.status.is_unconfirmed() {
            self.step.mark_unconfirmed(original);
        }
        self.stop_all(&tasks.gone);
        self.stop_all(&tasks.leaving);
        if tasks.live().next().is_some() {
            return;
        }

        let Some(version) = version_after(self.service_view, original) else {
            return;
        };
        // Attempts from an earlier absence must not use up those of this one.
        let down_since = self.service_view.node_of(original).map(|node| node.meta.updated_at);
        let last_attempt = self
            .last_attempt_beside(original, version)
            .filter(|last| Some(last.meta.created_at) >= down_since);
        if last_attempt.is_some_and(|last| !may_restart(last, self.slot)) {
            return;
        }

        // The replacement cannot be held back once it exists, because it would be taken for a
        // standby. An earlier one that is still stopping also has the slot's address.
        let service = self.service_view.service;
        let stopping = self.slot.records.iter().filter(|task| self.service_view.occupies(task));
        let due = stopping
            .map(|task| task.meta.updated_at.plus(wait_max(task, service)))
            .chain(last_attempt.map(|last| self.retry_at(last, version)))
            .max();
        match due {
            Some(due) if due > self.service_view.now => self.wake(due),
            _ => self.step.create_beside(original, version),
        }
    }

    /// Waits for a node that is back to report on the original, which a reboot may have ended. That
    /// is worth it only while a task is starting on another node.
    fn await_report(&mut self, original: &Task, tasks: &TasksByCondition<'_>) {
        let mut starting = tasks.current.iter().chain(&tasks.outdated);
        if starting.any(|task| task.is_active() && task.node_id != original.node_id) {
            return;
        }

        let is_outdated = self.service_view.is_outdated(original);
        for replacement in if is_outdated { &tasks.outdated } else { &tasks.current } {
            self.step.withdraw(replacement, original);
        }
        self.step.unmark_unconfirmed(original);
    }

    /// Removes the replacement among equivalent tasks, if the original has been reported as started
    /// since it was created. A start-first move has no such report, and has a second address.
    fn hand_back(&mut self, tasks: &[&Arc<Task>]) -> bool {
        let [original, replacement] = tasks else {
            return false;
        };

        let is_confirmed = original.status.applied_at > replacement.meta.created_at
            || original.shares_address_with(replacement);
        let is_overtaken = original.status.state < replacement.status.state;
        let is_back = original.status.has_process()
            && !is_overtaken
            && !self.service_view.is_lost(original)
            && is_confirmed;
        if is_back {
            self.step.withdraw(replacement, original);
        }
        is_back
    }
}

impl<'a> TasksByCondition<'a> {
    /// Takes out the task whose node is down or has not reported on it since. If there are several,
    /// the newest has superseded the others.
    fn take_unconfirmed(&mut self) -> Option<&'a Arc<Task>> {
        let mut unconfirmed = std::mem::take(&mut self.absent);
        for tasks in [&mut self.current, &mut self.outdated] {
            unconfirmed.extend(tasks.extract_if(.., |task| task.status.is_unconfirmed()));
        }
        unconfirmed.sort_by_key(|task| age(task));

        let newest = unconfirmed.pop();
        for task in unconfirmed {
            self.give_up(task);
        }
        newest
    }

    fn give_up(&mut self, task: &'a Arc<Task>) {
        self.gone.push(task);
        self.gone.sort_by_key(|task| age(task));
    }

    /// Returns the tasks that are neither gone nor absent.
    fn live(&self) -> impl Iterator<Item = &&'a Arc<Task>> {
        self.current.iter().chain(&self.outdated).chain(&self.leaving)
    }
}
