//! Replaces the unhealthy tasks of a service, one at a time.
//!
//! A check often fails because a dependency stalls, and then in all replicas at once. Nodes
//! therefore only report a failing check. A *repair* is the replacement of such a task:
//!
//! ```text
//! unhealthy ─its turn─┬─ start-first ─┬─ the replacement runs ──> the task is stopped
//!                     │               ├─ the task recovers ─────> the replacement is removed
//!                     │               └─ the replacement fails ─> it waits for another turn
//!                     └─ stop-first, unless it recovers within `RECOVERY_TIME`
//! ```
//!
//! A task whose restart policy allows no replacement is kept, because it may still recover.
//!
//! [`plan`] gives out the turns, and the slot reconciler decides between the two tasks of a slot.
//! Nothing is stored, so a new leader continues. See "Unhealthy tasks" in
//! `design/orchestration.md`.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::Step;
use types::{Entropy, Task, TaskReason, TaskState, Timestamp};

use crate::evacuation::{moves_without_gap, writes_files};
use crate::mode::{self, SlotIntent};
use crate::restart::{may_restart_after_failure, retry_at};
use crate::service_view::ServiceView;
use crate::slot::{Slot, ended_by_itself, is_unschedulable, reached_at, version_after};
use crate::slot_reconciler::SlotPlan;
use crate::slot_step::SlotStep;
use crate::standby::may_lack_capacity;

/// How long a task may take to recover if it has to stop before its replacement can start.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

/// How long a replacement that does not run holds up the next repair.
const TURN_MAX: Duration = Duration::from_secs(5 * 60);

/// How long a service's only unhealthy task outlasts replacements that do not run. It may hold a
/// lock that they need. Several unhealthy tasks point to a dependency instead, and are kept.
const OVERLAP_MAX: Duration = Duration::from_secs(15 * 60);

/// The next step for an unhealthy task.
#[derive(Debug, Clone, Copy)]
struct Repair {
    method: Method,
    due: Timestamp,
}

#[derive(Debug, Clone, Copy)]
enum Method {
    /// A task of this spec version starts beside it.
    StartFirst(u64),
    /// It is stopped, and then a task of this spec version starts.
    StopFirst(u64),
    /// It is stopped, because it is in the way of its replacement or its spec cannot start again.
    Stop,
}

/// The slots whose tasks are starting, for which the next repair waits.
#[derive(Debug)]
struct Turns {
    /// When the turn of the newest task that starts beside an unhealthy one ends.
    taken_until: Timestamp,
    /// The number of slots in which nothing runs. Their tasks may be restarted again and again, so
    /// their turns are measured from the time at which the waiting task turned unhealthy.
    empty_slots: u32,
}

/// Returns the oldest unhealthy task of a slot that is still meant to run.
pub(crate) fn unhealthy_task<'a>(slot: &Slot<'a>) -> Option<&'a Arc<Task>> {
    slot.tasks().find(|task| task.is_runnable() && task.is_unhealthy_replica())
}

/// Returns the only wanted task of a slot, if it is unhealthy and gets no replacement.
pub(crate) fn beyond_repair<'a>(
    service_view: &ServiceView<'_>,
    slot: &Slot<'a>,
) -> Option<&'a Arc<Task>> {
    let task = unhealthy_task(slot)?;
    let is_alone = slot.tasks().all(|other| other.id == task.id || !service_view.is_wanted(other));
    (is_alone && !may_restart_after_failure(task, slot)).then_some(task)
}

/// Plans the step that is due first. Returns `None` if no task is unhealthy.
pub(crate) fn plan(service_view: &ServiceView<'_>, entropy: &mut dyn Entropy) -> Option<SlotPlan> {
    let mut slots = Slot::read_all(service_view);
    let unhealthy_count = slots.iter().filter_map(unhealthy_task).count();
    if unhealthy_count == 0 {
        return None;
    }

    slots.retain(|slot| mode::intent(service_view, slot.key) == SlotIntent::Keep);
    let planner = Planner {
        service_view,
        turns: Turns::of(service_view, &slots),
        is_isolated_fault: unhealthy_count == 1,
    };
    let repairs = slots.iter().filter_map(|slot| {
        let task = unhealthy_task(slot)?;
        Some((slot, task, planner.next_step(slot, task)?))
    });

    // A slot whose replacement has just failed comes after those that have had no turn.
    let last_attempt = |slot: &Slot<'_>| slot.newest().map(|task| reached_at(task));
    let first = repairs.min_by_key(|(slot, _, repair)| (repair.due, last_attempt(slot)));
    let Some((slot, task, repair)) = first else {
        return Some(SlotPlan { step: Step::default(), wake_at: None });
    };
    if repair.due > service_view.now {
        return Some(SlotPlan { step: Step::default(), wake_at: Some(repair.due) });
    }

    let mut step = SlotStep::new(service_view, slot, entropy);
    match repair.method {
        Method::StartFirst(version) => step.create_beside(task, version),
        Method::StopFirst(version) => {
            step.stop(task);
            step.create(version);
        }
        Method::Stop => step.stop(task),
    }
    Some(SlotPlan { step: step.finish(), wake_at: None })
}

struct Planner<'a, 'g> {
    service_view: &'g ServiceView<'a>,
    turns: Turns,
    /// Whether only one task of the service is unhealthy.
    is_isolated_fault: bool,
}

impl Planner<'_, '_> {
    /// Returns the next step for an unhealthy task, unless another rule is replacing it.
    fn next_step(&self, slot: &Slot<'_>, task: &Task) -> Option<Repair> {
        if self.service_view.is_lost(task) || self.service_view.is_leaving(task) {
            return None;
        }

        let mut wanted = slot.tasks().filter(|other| self.service_view.is_wanted(other));
        match wanted.find(|other| other.id != task.id) {
            Some(replacement) => self.give_way(slot, task, replacement),
            None if !may_restart_after_failure(task, slot) => None,
            None => Some(self.begin(slot, task)),
        }
    }

    fn begin(&self, slot: &Slot<'_>, task: &Task) -> Repair {
        let unhealthy_since = reached_at(task);
        let turn = self.turns.next_for(unhealthy_since);
        let stop_at = turn.max(unhealthy_since.plus(RECOVERY_TIME));

        let Some(version) = version_after(self.service_view, task) else {
            return Repair { method: Method::Stop, due: stop_at };
        };
        if !self.starts_first(task) {
            return Repair { method: Method::StopFirst(version), due: stop_at };
        }

        let failed_attempt = slot.newest().filter(|newest| ended_by_itself(newest));
        let due = failed_attempt
            .map_or(turn, |last| turn.max(retry_at(self.service_view, slot, last, version)));
        Repair { method: Method::StartFirst(version), due }
    }

    /// Returns when a task stops for a replacement that does not start beside it.
    fn give_way(&self, slot: &Slot<'_>, task: &Task, replacement: &Task) -> Option<Repair> {
        let due = if may_lack_capacity(self.service_view.view, replacement, slot) {
            replacement.meta.created_at.plus(RECOVERY_TIME)
        } else if self.is_isolated_fault && replacement.status.state != TaskState::Running {
            reached_at(task).plus(OVERLAP_MAX)
        } else {
            return None;
        };
        Some(Repair { method: Method::Stop, due })
    }

    /// Whether the replacement may run beside the task: it writes no data, or its service says so.
    fn starts_first(&self, task: &Task) -> bool {
        let service_view = self.service_view;
        let (view, spec) = (service_view.view, &task.service_spec);
        let is_stateless = moves_without_gap(view, task) && !writes_files(spec);

        // The order of a newer spec says nothing about the data that an outdated task writes.
        let is_ordered = service_view.starts_first() && !service_view.restarts_with_own_spec(task);

        (is_stateless || is_ordered)
            && !service_view.mode.is_global()
            && !volume_claims::blocks_successor(view, task, spec)
    }
}

impl Turns {
    fn of(service_view: &ServiceView<'_>, slots: &[Slot<'_>]) -> Self {
        let mut turns = Self { taken_until: Timestamp::ZERO, empty_slots: 0 };
        for slot in slots {
            let is_starting = |task: &&Arc<Task>| {
                service_view.is_wanted(task)
                    && task.status.state != TaskState::Running
                    && !service_view.is_lost(task)
            };
            let Some(starting) = slot.tasks().rfind(is_starting) else {
                continue;
            };

            if unhealthy_task(slot).is_some() {
                turns.taken_until = turns.taken_until.max(starting.meta.created_at.plus(TURN_MAX));
            } else if !is_unschedulable(starting) || was_unhealthy(slot) {
                // A surplus replica that fits no node is nothing to wait for.
                turns.empty_slots += 1;
            }
        }
        turns
    }

    /// Returns when a task gets its turn if none of the starting tasks runs before.
    fn next_for(&self, unhealthy_since: Timestamp) -> Timestamp {
        self.taken_until.max(unhealthy_since.plus(TURN_MAX.saturating_mul(self.empty_slots)))
    }
}

/// Whether a task of the slot is or was stopped as unhealthy.
fn was_unhealthy(slot: &Slot<'_>) -> bool {
    slot.tasks().any(|task| {
        task.is_stopping_as_unhealthy() || task.status.reason() == Some(TaskReason::Unhealthy)
    })
}
