//! What becomes of a task while its node is down.
//!
//! `Down` is a guess: the machine may only be paused or cut off, with its tasks still running.
//! Stopping a task cannot be undone, and has no effect before the node returns. A task is therefore
//! given up only when something else has to do its work. See "Absent nodes" in
//! `design/orchestration.md`.

use std::time::Duration;

use cluster_state::State;
use types::task::{LOST_WITH_NODE, RestartCondition};
use types::{Availability, Task, TaskState, Timestamp};

use crate::node_fit;
use crate::restart::restart_policy;
use crate::service_view::ServiceView;
use crate::slot::age;

/// How long a job waits for its node. That outlasts a pause or a flapping link, and delays the next
/// attempt or the next run on a dead machine by little.
pub const JOB_ABSENCE_MAX: Duration = Duration::from_secs(60);

/// How long a new leader waits for a node that was already down. The node may have returned while
/// there was no leader, and its agent needs this long to find one.
const NEW_LEADER_WAIT: Duration = Duration::from_secs(15);

/// How an unfinished task is treated while its node is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absence {
    /// It waits for its node, because its data, constraints or set let no replacement start.
    Bound,
    /// It stays, because it gets no replacement: it is global, or never restarted.
    Kept,
    /// It waits for [`JOB_ABSENCE_MAX`], and is then lost.
    Timed,
    /// A replacement starts beside it, and it is stopped once that runs.
    Replaced,
    /// It is stopped, and replaced if its restart policy allows.
    Lost,
}

/// Returns how a service's task is treated, if it is meant to run on a node that is down.
pub fn absence(view: &State, task: &Task) -> Option<Absence> {
    if !view.is_stranded(task) {
        return None;
    }

    // The answer does not depend on the time.
    let service = view.services().get(task.service_id?)?;
    ServiceView::new(view, service, Timestamp::ZERO).absence(task)
}

impl ServiceView<'_> {
    /// Returns how an unfinished task is treated, or `None` unless its node is down or removed.
    pub(crate) fn absence(&self, task: &Task) -> Option<Absence> {
        if !self.is_lost(task) {
            return None;
        }

        let may_return = self
            .node_of(task)
            .is_some_and(|node| node.effective_availability() != Availability::Drain);
        if !may_return {
            return Some(Absence::Lost);
        }

        if !self.mode.is_global() && (self.is_pinned(task) || !self.has_available_node()) {
            return Some(Absence::Bound);
        }
        if !task.is_active() {
            return Some(Absence::Lost);
        }
        Some(self.absence_of_unpinned(task))
    }

    fn absence_of_unpinned(&self, task: &Task) -> Absence {
        if self.mode.is_global() {
            return if self.mode.is_job() { Absence::Timed } else { Absence::Kept };
        }

        // A task must not continue on a copy of its data that another has superseded.
        let volumes = volume_claims::uses(self.view, task);
        let mut claims = volumes.iter().filter_map(|used| used.claim(self.view));
        if claims.any(|claim| Some(claim.node) != task.node_id) {
            return Absence::Lost;
        }
        if volume_claims::blocks_successor(self.view, task, &task.service_spec) {
            return Absence::Bound;
        }

        let is_running = task.status.state == TaskState::Running;
        let is_last = restart_policy(&task.service_spec).condition == RestartCondition::None;
        // Placing a replacement moves the slot's claims.
        let has_claims = volumes.iter().any(|used| used.slot.is_some());

        if self.mode.is_job() || (is_last && !is_running) {
            Absence::Timed
        } else if is_last {
            Absence::Kept
        } else if has_claims || !task.status.has_process() {
            Absence::Lost
        } else if types::members::is_member(&task.service_spec) {
            // A replacement takes the member's identity, so the two must never meet.
            if self.has_node_for_member(task) { Absence::Lost } else { Absence::Bound }
        } else if is_running || !self.has_older_sibling(task) {
            Absence::Replaced
        } else {
            Absence::Lost
        }
    }

    /// Whether a node that could take a member's replacement has no other member of its set.
    fn has_node_for_member(&self, task: &Task) -> bool {
        let occupied = members::occupied_nodes(self.view, task);
        let mut free = self.view.nodes().iter().filter(|node| !occupied.contains_key(&node.id));
        free.any(|node| node_fit::is_available(node, &self.service.spec.task))
    }

    /// Whether a replica is starting in order to take over from another, which has the better claim
    /// to the slot.
    fn has_older_sibling(&self, task: &Task) -> bool {
        let mut slot = self.view.tasks().of_slot(self.service.id, task.slot);
        slot.any(|other| other.is_runnable() && age(other) < age(task))
    }

    /// Returns when an unfinished task is lost, if it waits for its node for a limited time. Going
    /// down changes a node's record, so the node has been down at least since its last change.
    pub(crate) fn lost_at(&self, task: &Task) -> Option<Timestamp> {
        if !task.is_active() || self.absence(task) != Some(Absence::Timed) {
            return None;
        }

        let after_absence = self.node_of(task)?.meta.updated_at.plus(JOB_ABSENCE_MAX);
        Some(after_absence.max(self.leading_since.plus(NEW_LEADER_WAIT)))
    }

    /// Whether a task has waited for its node in vain.
    pub(crate) fn has_waited_in_vain(&self, task: &Task) -> bool {
        self.lost_at(task).is_some_and(|at| at <= self.now)
    }

    /// Whether a job's task may be doing its work on a node that is lost, and so gets no successor.
    /// Once it is stopped, its error says the same to [`Task::has_unknown_outcome`].
    pub(crate) fn may_run_unobserved(&self, task: &Task) -> bool {
        task.needs_known_outcome()
            && task.is_active()
            && task.desired_state == TaskState::Complete
            && self.is_lost(task)
    }

    /// Returns the error of a task that is given up with its node.
    pub(crate) fn loss_reason(&self, task: &Task) -> Option<String> {
        let detail = if self.has_waited_in_vain(task) {
            format!("was down for more than {} seconds", JOB_ABSENCE_MAX.as_secs())
        } else if self.may_run_unobserved(task) && self.absence(task) == Some(Absence::Lost) {
            "was drained or removed while it was down".to_owned()
        } else {
            return None;
        };

        let node = self.view.node_name(task.node_id?);
        Some(format!("{LOST_WITH_NODE}{node}, which {detail}"))
    }
}
