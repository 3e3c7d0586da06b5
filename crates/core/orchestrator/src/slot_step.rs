//! Builds the step that changes one slot.

use cluster_state::{Action, Guard, NewTask, Step};
use types::task::{TaskStatus, message};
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
    /// reverted immediately does not stop a task.
    pub(crate) fn finish(mut self) -> Step {
        if !self.step.actions.is_empty() {
            self.guard_service();
            self.guard_nodes();
        }
        self.step
    }

    /// Stops a task and keeps its record. An unassigned task is marked as shut down immediately.
    pub(crate) fn stop(&mut self, task: &Task) {
        self.stop_because(task, "");
    }

    /// Like [`Self::stop`], and records a reason unless the task has ended.
    pub(crate) fn stop_because(&mut self, task: &Task, why: &str) {
        self.guard(task);
        if task.desired_state < TaskState::Shutdown {
            self.desire(task, TaskState::Shutdown);
        }
        let status = if task.status.state < TaskState::Assigned {
            TaskStatus {
                timestamp: self.service_view.now,
                state: TaskState::Shutdown,
                message: message("stopped before it was placed"),
                ..TaskStatus::default()
            }
        } else if task.is_active() && !why.is_empty() {
            task.status.clone()
        } else {
            return;
        };
        let err = why.into();
        self.step
            .actions
            .push(Action::Report { task: task.id, status: Box::new(TaskStatus { err, ..status }) });
    }

    /// Stops a task and marks its record for deletion.
    pub(crate) fn remove(&mut self, task: &Task) {
        if task.desired_state < TaskState::Remove {
            self.guard(task);
            self.desire(task, TaskState::Remove);
        }
    }

    /// Stops a task, provided that `other`, which replaces it, is unchanged.
    pub(crate) fn stop_beside(&mut self, task: &Task, other: &Task) {
        debug_assert_ne!(task.id, other.id, "another task does its work");
        self.guard(other);
        self.stop(task);
    }

    /// Marks all records of the slot for deletion.
    pub(crate) fn remove_slot(&mut self) {
        let slot = self.slot;
        slot.records.iter().for_each(|t| self.remove(t));
    }

    /// Starts a task that was held at `Ready`.
    pub(crate) fn start(&mut self, task: &Task) {
        self.guard(task);
        self.guard_open();
        self.desire(task, self.service_view.goal());
    }

    /// Creates a task that starts once its restart delay has passed and the slot is free.
    pub(crate) fn create(&mut self, spec_version: u64) {
        let spec = self.service_view.view.revision(self.service_view.service.id, spec_version);
        let Some(revision) = spec else {
            return self.create_as(self.service_view.service.spec_version, TaskState::Ready);
        };
        let candidate = Candidate {
            id: None,
            node: None,
            created_at: self.service_view.now,
            spec: &revision.spec,
        };
        let start = start_at(self.service_view, self.slot, &candidate);
        let due = start.is_some_and(|at| at <= self.service_view.now);
        let goal = self.service_view.goal();
        self.create_as(spec_version, if due { goal } else { TaskState::Ready });
    }

    /// Creates a task that starts immediately, alongside `old`. If `old` exits first, the step is
    /// dropped and its restart policy applies.
    pub(crate) fn create_beside(&mut self, old: &Task, spec_version: u64) {
        debug_assert!(
            self.service_view.starts_first(),
            "two tasks of a slot run only where replacements start first"
        );
        self.guard(old);
        self.create_as(spec_version, self.service_view.goal());
    }

    /// Creates a task from the current spec that is prepared while `old` keeps running.
    pub(crate) fn create_standby(&mut self, old: &Task) {
        self.create_standby_on(old, standby::node(self.service_view, old));
    }

    /// Creates a standby on the given node. `None` leaves the choice to the scheduler.
    pub(crate) fn create_standby_on(&mut self, old: &Task, node: Option<NodeId>) {
        self.guard(old);
        let node = self.slot.key.node().or(node);
        let version = self.service_view.service.spec_version;
        self.create_on(node, version, TaskState::Ready);
    }

    fn create_as(&mut self, spec_version: u64, desired_state: TaskState) {
        self.create_on(self.slot.key.node(), spec_version, desired_state);
    }

    fn create_on(&mut self, node: Option<NodeId>, spec_version: u64, desired_state: TaskState) {
        debug_assert!(
            !self.step.actions.iter().any(|a| matches!(a, Action::NewTask(_))),
            "a step makes one task in its slot"
        );
        let service = self.service_view.service;
        self.guard_open();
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

    fn desire(&mut self, task: &Task, state: TaskState) {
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
    fn guard_open(&mut self) {
        if self.service_view.service.spec.mode.is_job() {
            let open = self.slot.tasks().filter(|t| !t.status.state.is_terminal());
            open.for_each(|t| self.guard(t));
        }
    }

    /// Guards the down and drained nodes of the slot's tasks, which keep running if the node
    /// returns. For a global service, also guards the slot's own node.
    fn guard_nodes(&mut self) {
        let service_view = self.service_view;
        let active = self.slot.records.iter().filter(|t| t.is_active());
        let left = active.filter(|t| service_view.is_lost(t) || service_view.is_leaving(t));
        let left = left.filter_map(|t| service_view.node_of(t));
        let own = self.slot.key.node();
        let own = own.and_then(|id| service_view.view.nodes().get(id));
        for node in left.chain(own.map(AsRef::as_ref)) {
            self.push_guard(Guard::node(node));
        }
    }

    fn guard(&mut self, task: &Task) {
        self.push_guard(Guard::task(task));
    }

    fn push_guard(&mut self, guard: Guard) {
        if !self.step.guards.contains(&guard) {
            self.step.guards.push(guard);
        }
    }
}
