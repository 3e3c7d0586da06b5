//! The state machine of all tasks of a node.
//!
//! An input marks tasks as dirty. [`Worker::handle`] then advances the [`TaskMachine`] of each
//! dirty task, and sends the next status report if one is due.
//!
//! At startup, the executor lists the tasks that exist on the node. One without a stored record is
//! *found* until a manager sends the complete set of assignments. If that set does not include it,
//! it is a *leftover*, and is removed. See `design/agent.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use types::{Task, TaskId, TaskStatus, Timers, Timestamp};

use crate::dependencies::Dependencies;
use crate::input::{
    Assignments, Attempt, Change, CommandOutcome, Effect, Input, StoredTask, Write,
};
use crate::interlock::{Conflict, Interlock, Presence, writable_mounts};
use crate::machine::{Clearance, TaskMachine};
use crate::reports::Reports;

/// All tasks of a node. See the crate's documentation.
#[derive(Debug, Default)]
pub struct Worker {
    machines: BTreeMap<TaskId, TaskMachine>,
    dependencies: Dependencies,
    reports: Reports,
    timers: Timers<TaskId>,
    /// The number of the last executor command.
    attempts: u64,
    /// The ID of the last assignments message, or `None` until a complete set arrives.
    last_message: Option<String>,
    /// A complete set was received since the agent started.
    is_complete: bool,
    /// The executor has listed the existing tasks.
    is_listed: bool,
    /// Tasks that the executor found on the node, and that are neither stored nor assigned yet.
    found: BTreeSet<TaskId>,
    /// Tasks that were found running and have no state machine yet.
    adopted: BTreeSet<TaskId>,
    /// Found tasks that no manager knows of. Their slots and volumes are not known either.
    leftovers: BTreeSet<TaskId>,
    interlock: Interlock,
    /// Tasks that are due to start, by what blocks them.
    waiting: BTreeMap<Blocker, BTreeSet<TaskId>>,
    /// Tasks to be advanced.
    dirty: BTreeSet<TaskId>,
    effects: Vec<Effect>,
}

/// What keeps a task from starting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Blocker {
    /// The executor has not listed the existing tasks yet.
    Listing,
    Task(TaskId),
}

impl Worker {
    /// Creates a worker from stored tasks. The first [`Input::Tick`] is due immediately and resumes
    /// them.
    pub fn new(stored: impl IntoIterator<Item = StoredTask>) -> Self {
        let mut worker = Self::default();
        for record in stored {
            let id = record.task.id;
            worker.interlock.add(&record.task);
            let machine = TaskMachine::restored(record);
            worker.machines.insert(id, machine);
            worker.dirty.insert(id);
        }
        worker
    }

    /// Handles one input.
    pub fn handle(&mut self, input: Input, now: Timestamp) -> Vec<Effect> {
        match input {
            Input::Connected => {
                self.last_message = None;
                self.reports.connected();
            }
            Input::Disconnected => {
                self.last_message = None;
                self.reports.disconnected();
            }
            Input::Assignments(message) => self.apply_assignments(message),
            Input::Done { task, attempt, outcome } => {
                self.handle_outcome(task, attempt, outcome, now)
            }
            Input::Found(tasks) => self.handle_found(tasks),
            Input::Adopted(tasks) => self.adopt(tasks),
            Input::Described { hostname, platform } => {
                self.interlock = Interlock::new(hostname, platform);
                for task in self.machines.values().filter_map(|machine| machine.assignment.as_ref())
                {
                    self.interlock.add(task);
                }
                self.wake_all();
            }
            Input::Reported { report, accepted } => {
                let machines = &self.machines;
                let revision = |id| machines.get(&id).map(|machine| machine.revision);
                self.reports.handle_response(report, accepted, now, revision);
            }
            Input::Tick => {}
        }

        while let Some(task) = self.timers.pop(now) {
            self.dirty.insert(task);
        }
        self.advance_all(now);
        self.send_report(now);
        std::mem::take(&mut self.effects)
    }

    /// Returns when the next [`Input::Tick`] is due.
    pub fn wake_at(&self) -> Option<Timestamp> {
        if !self.dirty.is_empty() {
            return Some(Timestamp::ZERO);
        }
        let deadlines = [self.timers.next(), self.reports.wake_at()];
        deadlines.into_iter().flatten().min()
    }

    /// Returns the assigned tasks with their observed statuses.
    pub fn tasks(&self) -> impl Iterator<Item = (&Arc<Task>, &TaskStatus)> {
        let assigned = self.machines.values().filter(|machine| machine.assigned);
        assigned.filter_map(|machine| Some((machine.assignment.as_ref()?, &machine.status)))
    }

    /// Returns a task as a manager last sent it, or `None` if no manager knows it.
    pub fn assignment(&self, task: TaskId) -> Option<&Task> {
        self.machines.get(&task)?.assignment.as_deref()
    }

    /// Returns whether the status of a task says that it fails its health check.
    pub fn is_unhealthy(&self, task: TaskId) -> bool {
        self.machines.get(&task).is_some_and(|machine| machine.status.fails_health_check())
    }

    /// Returns whether the status of a task says that it has changed no existing file.
    pub fn has_kept_files(&self, task: TaskId) -> bool {
        self.machines.get(&task).is_some_and(|machine| machine.status.has_kept_files())
    }

    /// Returns the number of tasks, including those being removed.
    pub fn len(&self) -> usize {
        self.machines.len()
    }

    /// Whether no task is known.
    pub fn is_empty(&self) -> bool {
        self.machines.is_empty()
    }

    fn handle_found(&mut self, tasks: Vec<TaskId>) {
        let is_unknown = |id: &TaskId| !self.machines.contains_key(id);
        self.found.extend(tasks.into_iter().filter(is_unknown));
        self.is_listed = true;
        self.remove_leftovers();
        self.wake_all();
    }

    fn adopt(&mut self, tasks: Vec<TaskId>) {
        for id in tasks {
            if let Some(machine) = self.machines.get_mut(&id) {
                machine.adopt();
            } else {
                self.adopted.insert(id);
            }
        }
    }

    fn apply_assignments(&mut self, message: Assignments) {
        let is_out_of_sequence =
            !message.complete && self.last_message.as_ref() != Some(&message.applies_to);
        if is_out_of_sequence {
            // Request only one resync, and ignore messages until the complete set arrives.
            if self.last_message.take().is_some() {
                self.effects.push(Effect::Resync);
            }
            return;
        }
        self.last_message = Some(message.results_in);
        if message.complete {
            self.dependencies = Dependencies::default();
        }

        // Apply secrets and configs first, so that they exist before the tasks that need them.
        let (tasks, dependencies): (Vec<_>, Vec<_>) =
            message.changes.into_iter().partition(is_task_change);
        let has_dependencies = !dependencies.is_empty();
        for change in dependencies {
            self.apply_dependency(change);
        }

        let mut listed = BTreeSet::new();
        for change in tasks {
            match change {
                Change::UpdateTask(task) => {
                    listed.insert(task.id);
                    self.assign(task, message.complete);
                }
                Change::RemoveTask(id) => self.unassign(id),
                _ => {}
            }
        }

        if message.complete {
            self.is_complete = true;
            self.reports.assignments_are_known();
            let unlisted: Vec<_> = self
                .machines
                .iter()
                .filter(|(id, machine)| machine.assigned && !listed.contains(*id))
                .map(|(id, _)| *id)
                .collect();
            for id in unlisted {
                self.unassign(id);
            }
            self.remove_leftovers();
            self.wake_all();
        }

        if has_dependencies || message.complete {
            let awaits_dependency =
                self.machines.iter().filter(|(_, machine)| machine.awaits_dependency);
            self.dirty.extend(awaits_dependency.map(|(id, _)| *id));
        }
    }

    fn apply_dependency(&mut self, change: Change) {
        let dependencies = &mut self.dependencies;
        match change {
            Change::UpdateSecret(secret) => {
                dependencies.secrets.insert(secret.id, secret);
            }
            Change::RemoveSecret(id) => {
                dependencies.secrets.remove(&id);
            }
            Change::UpdateConfig(config) => {
                dependencies.configs.insert(config.id, config);
            }
            Change::RemoveConfig(id) => {
                dependencies.configs.remove(&id);
            }
            Change::UpdateTask(_) | Change::RemoveTask(_) => {}
        }
    }

    fn assign(&mut self, task: Arc<Task>, is_complete_set: bool) {
        let id = task.id;
        self.found.remove(&id);
        self.dirty.insert(id);

        let Some(machine) = self.machines.get_mut(&id) else {
            return self.add_task(task);
        };
        if !machine.assigned {
            // The task starts over once its removal has finished.
            machine.reassignment = Some(task);
            return;
        }

        let old_revision = machine.revision;
        let old_assignment = machine.assignment.clone();
        if machine.update(task.clone()) {
            if let Some(old) = old_assignment {
                self.interlock.remove(&old);
            }
            self.interlock.add(&task);
            self.effects.push(persist_task(task.clone(), true));
        }
        if machine.revision != old_revision {
            self.effects.push(persist_status(id, machine));
        }

        // A complete set shows which statuses the managers have missed.
        if machine.status_matches(&task.status) {
            self.reports.remove(id);
        } else if is_complete_set {
            self.reports.add(id);
        }
    }

    fn add_task(&mut self, task: Arc<Task>) {
        let id = task.id;
        let mut machine = TaskMachine::new(task.clone());
        if self.adopted.remove(&id) {
            machine.adopt();
        }
        self.interlock.add(&task);
        self.machines.insert(id, machine);
        self.effects.push(persist_task(task, true));
    }

    fn unassign(&mut self, id: TaskId) {
        self.dirty.insert(id);
        let Some(machine) = self.machines.get_mut(&id) else {
            return;
        };
        machine.reassignment = None;
        if !machine.assigned {
            return;
        }

        machine.assigned = false;
        self.reports.remove(id);
        if let Some(task) = machine.assignment.clone() {
            self.effects.push(persist_task(task, false));
        }
    }

    /// Removes found tasks that the complete set of assignments does not include.
    fn remove_leftovers(&mut self) {
        if !self.is_complete {
            return;
        }
        for id in std::mem::take(&mut self.found) {
            self.dirty.insert(id);
            self.adopted.remove(&id);
            self.leftovers.insert(id);
            self.machines.entry(id).or_insert_with(TaskMachine::leftover);
        }
    }

    fn handle_outcome(
        &mut self,
        id: TaskId,
        attempt: Attempt,
        outcome: CommandOutcome,
        now: Timestamp,
    ) {
        let Some(machine) = self.machines.get_mut(&id) else {
            return;
        };

        let old_revision = machine.revision;
        let is_removed = machine.handle_outcome(attempt, outcome, now);
        self.dirty.insert(id);
        if machine.revision != old_revision {
            self.status_changed(id);
        }
        if is_removed {
            self.forget(id);
        }
    }

    /// Deletes all state of a task whose resources were removed.
    fn forget(&mut self, id: TaskId) {
        debug_assert!(
            self.machines.get(&id).is_none_or(|machine| !machine.assigned),
            "what is assigned is never forgotten"
        );

        let machine = self.machines.remove(&id);
        if let Some(task) = machine.as_ref().and_then(|machine| machine.assignment.as_ref()) {
            self.interlock.remove(task);
        }
        self.leftovers.remove(&id);
        self.wake_blocked_by(id);
        self.timers.clear(id);
        self.dirty.remove(&id);
        self.reports.remove(id);
        self.effects.push(Effect::Persist(Write::Forget(id)));

        if let Some(task) = machine.and_then(|machine| machine.reassignment) {
            self.assign(task, true);
        }
    }

    fn advance_all(&mut self, now: Timestamp) {
        self.dependencies.is_complete = self.last_message.is_some();
        while let Some(id) = self.dirty.pop_first() {
            let clearance = self.clearance(id, now);
            self.wake_blocked_by(id);
            let Some(machine) = self.machines.get_mut(&id) else {
                continue;
            };

            let attempt = Attempt(self.attempts + 1);
            let old_revision = machine.revision;
            let command = machine.advance(now, &self.dependencies, clearance, attempt);
            self.timers.set(id, machine.deadline());
            if machine.revision != old_revision {
                self.status_changed(id);
            }

            if let Some(command) = command {
                debug_assert!(
                    !matches!(command, crate::Command::Remove)
                        || self.machines.get(&id).is_some_and(|machine| !machine.assigned),
                    "only what a manager took away is removed"
                );
                self.attempts = attempt.0;
                self.effects.push(Effect::Execute { task: id, attempt, command });
            }
        }
    }

    /// Decides whether a task may start now. If another task blocks it, the task is registered in
    /// `waiting`, and is checked again whenever the blocking task is advanced.
    fn clearance(&mut self, id: TaskId, now: Timestamp) -> Clearance {
        let machine = self.machines.get(&id).filter(|machine| machine.is_due_to_start(now));
        let task = machine.and_then(|machine| machine.assignment.as_ref());
        let Some(task) = task.filter(|task| !task.is_unmanaged()) else {
            return Clearance::Granted;
        };

        if !self.is_listed {
            self.waiting.entry(Blocker::Listing).or_default().insert(id);
            return Clearance::Pending;
        }
        if let Some(conflict) = self.conflict(task) {
            self.waiting.entry(Blocker::Task(conflict.with)).or_default().insert(id);
            return Clearance::Denied(conflict.reason);
        }
        Clearance::Granted
    }

    fn conflict(&self, task: &Task) -> Option<Conflict> {
        let look_up = |id| {
            let machine = self.machines.get(&id)?;
            Some((machine.assignment.as_deref()?, machine.presence()))
        };
        let known = self.interlock.conflict(task, self.is_complete, look_up);
        known.or_else(|| self.conflict_with_unknown(task))
    }

    /// Returns a conflict with a task that was found on the node but has no record. Such a task may
    /// use any slot and any volume, so it blocks every start. If it cannot be killed, it blocks
    /// only tasks that write to volumes, so that the node stays usable.
    fn conflict_with_unknown(&self, task: &Task) -> Option<Conflict> {
        let has_volumes = writable_mounts(task).next().is_some();
        let blocks = |id: &&TaskId| {
            self.machines.get(id).is_some_and(|machine| {
                machine.presence() == Presence::Stopping && (has_volumes || !machine.survived_kill)
            })
        };

        let (with, what) = match self.found.first() {
            Some(id) => (*id, "to be identified by a manager"),
            None => (*self.leftovers.iter().find(blocks)?, "to stop"),
        };
        let reason = format!("waiting for task {with}, which was found on this node, {what}");
        Some(Conflict { with, reason })
    }

    /// Marks the tasks that wait for task `id` to be advanced again.
    fn wake_blocked_by(&mut self, id: TaskId) {
        let waiting = self.waiting.remove(&Blocker::Task(id));
        self.dirty.extend(waiting.into_iter().flatten());
    }

    fn wake_all(&mut self) {
        let waiting = std::mem::take(&mut self.waiting);
        self.dirty.extend(waiting.into_values().flatten());
    }

    /// Persists a changed status, and reports it if the task is still assigned.
    fn status_changed(&mut self, id: TaskId) {
        let Some(machine) = self.machines.get(&id) else {
            return;
        };
        self.effects.push(persist_status(id, machine));
        if machine.assigned {
            self.reports.add(id);
        }
    }

    fn send_report(&mut self, now: Timestamp) {
        let machines = &self.machines;
        let revision = |id| {
            machines.get(&id).filter(|machine| machine.assigned).map(|machine| machine.revision)
        };
        let Some((report, tasks)) = self.reports.take(now, revision) else {
            return;
        };

        let status = |id: TaskId| machines.get(&id).map(|machine| (id, machine.status.clone()));
        let statuses = tasks.into_iter().filter_map(status).collect();
        self.effects.push(Effect::Report { report, statuses });
    }
}

fn persist_task(task: Arc<Task>, assigned: bool) -> Effect {
    Effect::Persist(Write::Task { task, assigned })
}

fn persist_status(task: TaskId, machine: &TaskMachine) -> Effect {
    let status = machine.status.clone();
    Effect::Persist(Write::Status { task, status })
}

fn is_task_change(change: &Change) -> bool {
    matches!(change, Change::UpdateTask(_) | Change::RemoveTask(_))
}
