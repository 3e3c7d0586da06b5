//! The queue of status reports. One report is in flight at a time, and only the latest status of
//! each task is sent.

use std::collections::{BTreeMap, BTreeSet};

use types::{TaskId, Timestamp};

use crate::limits::{REPORT_RETRY_PAUSE, REPORT_TASKS_MAX};

/// The tasks whose statuses are pending or in flight.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    connected: bool,
    pending: BTreeSet<TaskId>,
    in_flight: Option<SentReport>,
    /// The number of the last report.
    serial: u64,
    not_before: Timestamp,
    /// A session ended during a report. Managers reject the whole report and end the session if a
    /// restore has assigned one of its tasks to another node. Reporting therefore pauses until the
    /// next complete set of assignments.
    awaits_assignments: bool,
}

#[derive(Debug)]
struct SentReport {
    number: u64,
    /// The revision of each status in the report.
    revisions: BTreeMap<TaskId, u64>,
}

impl Reports {
    pub(crate) fn connected(&mut self) {
        self.disconnected();
        self.connected = true;
        self.not_before = Timestamp::ZERO;
    }

    pub(crate) fn disconnected(&mut self) {
        self.connected = false;
        if let Some(sent) = self.in_flight.take() {
            self.pending.extend(sent.revisions.into_keys());
            self.awaits_assignments = true;
        }
    }

    /// Resumes reporting, after a manager has sent the complete set of the node's tasks.
    pub(crate) fn assignments_are_known(&mut self) {
        self.awaits_assignments = false;
    }

    /// Queues a task's status.
    pub(crate) fn add(&mut self, task: TaskId) {
        self.pending.insert(task);
    }

    /// Removes a status that the managers already have or no longer need.
    pub(crate) fn remove(&mut self, task: TaskId) {
        self.pending.remove(&task);
        if let Some(sent) = &mut self.in_flight {
            sent.revisions.remove(&task);
        }
    }

    /// Returns when the next report is due, or `None` if there is none or it cannot be sent.
    pub(crate) fn wake_at(&self) -> Option<Timestamp> {
        let can_send = self.connected && self.in_flight.is_none() && !self.pending.is_empty();
        (can_send && !self.awaits_assignments).then_some(self.not_before)
    }

    /// Takes the next report, and returns its number and tasks. `revision` gives the revision of a
    /// task's status, if it has one.
    pub(crate) fn take(
        &mut self,
        now: Timestamp,
        revision: impl Fn(TaskId) -> Option<u64>,
    ) -> Option<(u64, Vec<TaskId>)> {
        if self.wake_at()? > now {
            return None;
        }

        let mut revisions = BTreeMap::new();
        while revisions.len() < REPORT_TASKS_MAX {
            let Some(task) = self.pending.pop_first() else {
                break;
            };
            if let Some(revision) = revision(task) {
                revisions.insert(task, revision);
            }
        }
        if revisions.is_empty() {
            return None;
        }

        self.serial += 1;
        let ids = revisions.keys().copied().collect();
        self.in_flight = Some(SentReport { number: self.serial, revisions });
        Some((self.serial, ids))
    }

    /// Handles the response to a report, and requeues statuses that were rejected or have changed.
    pub(crate) fn handle_response(
        &mut self,
        report: u64,
        accepted: bool,
        now: Timestamp,
        revision: impl Fn(TaskId) -> Option<u64>,
    ) {
        let Some(sent) = self.in_flight.take_if(|sent| sent.number == report) else {
            return;
        };

        for (task, sent_revision) in sent.revisions {
            if !accepted || revision(task).is_some_and(|current| current != sent_revision) {
                self.pending.insert(task);
            }
        }
        if !accepted {
            self.not_before = now.plus(REPORT_RETRY_PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOVED: TaskId = TaskId::MIN;
    const OWN: TaskId = TaskId::MAX;

    fn next(reports: &mut Reports) -> Option<Vec<TaskId>> {
        let report = reports.take(Timestamp::ZERO, |_| Some(1));
        report.map(|(_, tasks)| tasks)
    }

    fn in_flight() -> Reports {
        let mut reports = Reports::default();
        reports.connected();
        reports.add(MOVED);
        reports.add(OWN);
        assert_eq!(next(&mut reports), Some(vec![MOVED, OWN]));
        reports
    }

    #[test]
    fn a_task_that_is_unassigned_during_its_report_is_not_reported_again() {
        let mut reports = in_flight();
        reports.remove(MOVED);
        reports.connected();
        reports.assignments_are_known();
        assert_eq!(next(&mut reports), Some(vec![OWN]));
    }

    #[test]
    fn interrupted_report_waits_for_assignments() {
        let mut reports = in_flight();
        reports.connected();
        assert_eq!(next(&mut reports), None);
        reports.remove(MOVED);
        reports.assignments_are_known();
        assert_eq!(next(&mut reports), Some(vec![OWN]));
    }
}
