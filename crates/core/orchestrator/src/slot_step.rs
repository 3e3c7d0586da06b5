//! Builds the step that changes one slot.
//!
//! A step is applied atomically, and only if the objects that *guard* it are unchanged. Each method
//! adds the guards that its action depends on.

use cluster_state::{Action, Guard, NewTask, Step};
use types::task::{TaskStatus, UNCONFIRMED, message};
use types::{Entropy, NodeId, Task, TaskId, TaskState};

use crate::restart::{Candidate, start_at};
use crate::service_view::ServiceView;
use crate::slot::Slot;
use crate::standby;

/// The step for one slot under construction.
pub(crate) struct SlotStep<'a, 'g> {
    service_view: &'g ServiceView<'a>,
    slot: &'g Slot<'a>,
    entropy: &'g mut dyn Entropy,
    step: Step,
}

impl<'a, 'g> SlotStep<'a, 'g> {
    pub(crate) fn new(
        service_view: &'g ServiceView<'a>,
        slot: &'g Slot<'a>,
        entropy: &'g mut dyn Entropy,
    ) -> Self {
        Self { service_view, slot, entropy, step: Step::default() }
    }

    /// Returns the step, guarded by the service and the relevant nodes, so that a change that is
    /// reverted immediately does not stop a task. It is empty if a member must keep running.
    pub(crate) fn finish(mut self) -> Step {
        if self.step.actions.is_empty() {
            return self.step;
        }

        self.guard_service();
        self.guard_nodes();
        crate::member_turns::permitted(self.service_view, self.slot, self.step)
    }

    /// Stops a task and keeps its record. An unassigned task is marked as shut down immediately.
    pub(crate) fn stop(&mut self, task: &Task) {
        let reason = self.service_view.loss_reason(task).unwrap_or_default();
        self.stop_because(task, &reason);
    }

    /// Like [`Self::stop`], and records a reason unless the task has ended.
    pub(crate) fn stop_because(&mut self, task: &Task, reason: &str) {
        self.guard_task(task);
        if task.desired_state < TaskState::Shutdown {
            self.set_desired_state(task, TaskState::Shutdown);
        }

        let status = if task.status.state < TaskState::Assigned {
            TaskStatus {
                timestamp: self.service_view.now,
                state: TaskState::Shutdown,
                message: message("stopped before it was placed"),
                ..TaskStatus::default()
            }
        } else if task.is_active() && !reason.is_empty() {
            task.status.clone()
        } else {
            return;
        };

        let status = Box::new(TaskStatus { err: reason.into(), ..status });
        self.step.actions.push(Action::Report { task: task.id, status });
    }

    /// Stops a task and marks its record for deletion.
    pub(crate) fn remove(&mut self, task: &Task) {
        if task.desired_state < TaskState::Remove {
            self.guard_task(task);
            self.set_desired_state(task, TaskState::Remove);
        }
    }

    /// Stops a task, provided that `other`, which replaces it, is unchanged.
    pub(crate) fn stop_beside(&mut self, task: &Task, other: &Task) {
        debug_assert_ne!(task.id, other.id, "another task does its work");
        self.guard_task(other);
        self.stop(task);
    }

    /// Applies the step only if this task is unchanged.
    pub(crate) fn rely_on(&mut self, task: &Task) {
        self.guard_task(task);
    }

    /// Removes a replacement that is not needed, provided that `original` and its node are
    /// unchanged. A record that stayed would hide the original from the restart policy.
    pub(crate) fn withdraw(&mut self, replacement: &Task, original: &Task) {
        self.guard_task(original);
        if let Some(node) = self.service_view.node_of(original) {
            self.push_guard(Guard::node(node));
        }
        self.remove(replacement);
    }

    /// Records that nothing is known of a started task until its node reports on it.
    pub(crate) fn mark_unconfirmed(&mut self, task: &Task) {
        self.set_error(task, UNCONFIRMED);
    }

    /// Reverts [`Self::mark_unconfirmed`].
    pub(crate) fn unmark_unconfirmed(&mut self, task: &Task) {
        self.set_error(task, "");
    }

    fn set_error(&mut self, task: &Task, error: &str) {
        self.guard_task(task);
        let status = Box::new(TaskStatus { err: error.into(), ..task.status.clone() });
        self.step.actions.push(Action::Report { task: task.id, status });
    }

    /// Marks all records of the slot for deletion.
    pub(crate) fn remove_slot(&mut self) {
        for task in &self.slot.records {
            self.remove(task);
        }
    }

    /// Starts a task that was held at `Ready`.
    pub(crate) fn start(&mut self, task: &Task) {
        self.guard_task(task);
        self.guard_unfinished_job_tasks();
        self.set_desired_state(task, self.service_view.goal());
    }

    /// Creates a task that starts once its restart delay has passed and the slot is free.
    pub(crate) fn create(&mut self, spec_version: u64) {
        let service = self.service_view.service;
        let Some(revision) = self.service_view.view.revision(service.id, spec_version) else {
            return self.create_as(service.spec_version, TaskState::Ready);
        };

        let candidate = Candidate {
            id: None,
            node: None,
            created_at: self.service_view.now,
            spec: &revision.spec,
        };
        let start = start_at(self.service_view, self.slot, &candidate);
        let is_due = start.is_some_and(|start| start <= self.service_view.now);
        let desired_state = if is_due { self.service_view.goal() } else { TaskState::Ready };
        self.create_as(spec_version, desired_state);
    }

    /// Creates a task that starts immediately, alongside `old`. If `old` exits first, the step is
    /// dropped and its restart policy applies.
    pub(crate) fn create_beside(&mut self, old: &Task, spec_version: u64) {
        debug_assert!(
            self.service_view.starts_first()
                || self.service_view.is_evacuated(old)
                || self.service_view.is_lost(old)
                || old.is_unhealthy_replica(),
            "two tasks of a slot run only where replacements start first"
        );
        self.guard_task(old);
        self.create_as(spec_version, self.service_view.goal());
    }

    /// Creates a task from the current spec that is prepared while `old` keeps running.
    pub(crate) fn create_standby(&mut self, old: &Task) {
        self.create_standby_on(old, standby::choose_node(self.service_view, old));
    }

    /// Creates a standby on the given node. `None` leaves the choice to the scheduler.
    pub(crate) fn create_standby_on(&mut self, old: &Task, node: Option<NodeId>) {
        self.guard_task(old);
        let node = self.slot.key.node().or(node);
        let version = self.service_view.service.spec_version;
        self.create_on(node, version, TaskState::Ready);
    }

    fn create_as(&mut self, spec_version: u64, desired_state: TaskState) {
        self.create_on(self.slot.key.node(), spec_version, desired_state);
    }

    fn create_on(&mut self, node: Option<NodeId>, spec_version: u64, desired_state: TaskState) {
        debug_assert!(
            !self.step.actions.iter().any(|action| matches!(action, Action::NewTask(_))),
            "a step makes one task in its slot"
        );

        let service = self.service_view.service;
        self.guard_unfinished_job_tasks();
        self.step.actions.push(Action::NewTask(NewTask {
            id: TaskId::random(self.entropy),
            service: service.id,
            spec_version,
            slot: self.slot.key.number(),
            node,
            desired_state,
            job_iteration: self.service_view.run,
        }));
    }

    fn set_desired_state(&mut self, task: &Task, state: TaskState) {
        debug_assert!(state > task.desired_state, "desired states only increase");
        debug_assert!(
            self.step.guards.contains(&Guard::task(task)),
            "a change of the desired state is guarded by its task"
        );
        self.step.actions.push(Action::Desire { task: task.id, state });
    }

    fn guard_service(&mut self) {
        self.push_guard(Guard::service(self.service_view.service));
    }

    /// Guards a job's unfinished tasks, because an abandoned one may still complete the slot.
    fn guard_unfinished_job_tasks(&mut self) {
        if self.service_view.service.spec.mode.is_job() {
            for task in self.slot.tasks().filter(|task| !task.status.state.is_terminal()) {
                self.guard_task(task);
            }
        }
    }

    /// Guards the down and drained nodes of the slot's tasks, which keep running if the node
    /// returns. For a global service, also guards the slot's own node.
    fn guard_nodes(&mut self) {
        let service_view = self.service_view;
        let unavailable_nodes = self
            .slot
            .records
            .iter()
            .filter(|task| task.is_active())
            .filter(|task| service_view.is_lost(task) || service_view.is_leaving(task))
            .filter_map(|task| service_view.node_of(task));
        let slot_node = self.slot.key.node().and_then(|id| service_view.view.nodes().get(id));

        for node in unavailable_nodes.chain(slot_node.map(AsRef::as_ref)) {
            self.push_guard(Guard::node(node));
        }
    }

    fn guard_task(&mut self, task: &Task) {
        self.push_guard(Guard::task(task));
    }

    fn push_guard(&mut self, guard: Guard) {
        if !self.step.guards.contains(&guard) {
            self.step.guards.push(guard);
        }
    }
}
