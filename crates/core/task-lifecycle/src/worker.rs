//! The state machine of all tasks of a node: inputs in, effects out.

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
    /// Tasks that are due to start, keyed by the task that blocks them. The key is `None` until the
    /// executor has listed the existing tasks.
    waiting: BTreeMap<Option<TaskId>, BTreeSet<TaskId>>,
    /// Tasks to be advanced.
    dirty: BTreeSet<TaskId>,
    effects: Vec<Effect>,
}

impl Worker {
    /// Creates a worker from stored tasks. The first [`Input::Tick`] is due immediately and resumes
    /// them.
    pub fn new(stored: impl IntoIterator<Item = StoredTask>) -> Self {
        let mut this = Self::default();
        for s in stored {
            let id = s.task.id;
            this.interlock.add(&s.task);
            let machine = TaskMachine::restored(s.task, s.status, s.assigned, s.incomplete);
            this.machines.insert(id, machine);
            this.dirty.insert(id);
        }
        this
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
            Input::Done { task, attempt, outcome } => self.done(task, attempt, outcome, now),
            Input::Found(tasks) => self.found(tasks),
            Input::Adopted(tasks) => self.adopt(tasks),
            Input::Described { hostname, platform } => {
                self.interlock = Interlock::new(hostname, platform);
                let tasks = self.machines.values().filter_map(|m| m.assignment.as_ref());
                tasks.for_each(|task| self.interlock.add(task));
                self.wake_all();
            }
            Input::Reported { report, accepted } => {
                let machines = &self.machines;
                let revision = |id| machines.get(&id).map(|m| m.revision);
                self.reports.handle_response(report, accepted, now, revision);
            }
            Input::Tick => {}
        }
        while let Some(task) = self.timers.pop(now) {
            self.dirty.insert(task);
        }
        self.advance_all(now);
        self.report(now);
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
        let assigned = self.machines.values().filter(|m| m.assigned);
        assigned.filter_map(|m| Some((m.assignment.as_ref()?, &m.status)))
    }

    /// Returns a task as a manager last sent it, or `None` if no manager knows it.
    pub fn assignment(&self, task: TaskId) -> Option<&Task> {
        self.machines.get(&task)?.assignment.as_deref()
    }

    /// Returns the number of tasks, including those being removed.
    pub fn len(&self) -> usize {
        self.machines.len()
    }

    /// Whether no task is known.
    pub fn is_empty(&self) -> bool {
        self.machines.is_empty()
    }

    fn found(&mut self, tasks: Vec<TaskId>) {
        let is_unknown = |id: &TaskId| !self.machines.contains_key(id);
        self.found.extend(tasks.into_iter().filter(is_unknown));
        self.is_listed = true;
        self.remove_leftovers();
        self.wake_all();
    }

    fn adopt(&mut self, tasks: Vec<TaskId>) {
        for id in tasks {
            match self.machines.get_mut(&id) {
                Some(machine) => machine.adopt(),
                None => drop(self.adopted.insert(id)),
            }
        }
    }

    fn apply_assignments(&mut self, message: Assignments) {
        if !message.complete && self.last_message.as_ref() != Some(&message.applies_to) {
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
        let mut listed = BTreeSet::new();
        // Apply secrets and configs first, so that they exist before the tasks that need them.
        let (tasks, dependencies) = split(message.changes);
        let has_dependencies = !dependencies.is_empty();
        for change in dependencies {
            self.apply_dependency(change);
        }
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
            let is_gone = |(id, m): &(&TaskId, &TaskMachine)| m.assigned && !listed.contains(id);
            let gone: Vec<_> = self.machines.iter().filter(is_gone).collect();
            let gone: Vec<_> = gone.into_iter().map(|(id, _)| *id).collect();
            for id in gone {
                self.unassign(id);
            }
            self.remove_leftovers();
            self.wake_all();
        }
        if has_dependencies || message.complete {
            let awaits_dependency = self.machines.iter().filter(|(_, m)| m.awaits_dependency);
            self.dirty.extend(awaits_dependency.map(|(id, _)| *id));
        }
    }

    fn apply_dependency(&mut self, change: Change) {
        let dependencies = &mut self.dependencies;
        match change {
            Change::UpdateSecret(s) => drop(dependencies.secrets.insert(s.id, s)),
            Change::RemoveSecret(id) => drop(dependencies.secrets.remove(&id)),
            Change::UpdateConfig(c) => drop(dependencies.configs.insert(c.id, c)),
            Change::RemoveConfig(id) => drop(dependencies.configs.remove(&id)),
            Change::UpdateTask(_) | Change::RemoveTask(_) => {}
        }
    }

    fn assign(&mut self, task: Arc<Task>, complete: bool) {
        let id = task.id;
        self.found.remove(&id);
        self.dirty.insert(id);
        let mut machine = match self.machines.get_mut(&id) {
            Some(machine) if !machine.assigned => {
                machine.reassignment = Some(task);
                return;
            }
            Some(machine) => {
                let known = task.status.clone();
                let before = machine.revision;
                let old = machine.assignment.clone();
                if machine.update(task.clone()) {
                    old.inspect(|old| self.interlock.remove(old));
                    self.interlock.add(&task);
                    self.effects.push(persist(task, true));
                }
                if machine.revision != before {
                    self.effects.push(persist_status(id, machine));
                }
                if machine.status_matches(&known) {
                    self.reports.drop(id);
                } else if complete {
                    self.reports.add(id);
                }
                return;
            }
            None => TaskMachine::new(task.clone()),
        };
        if self.adopted.remove(&id) {
            machine.adopt();
        }
        self.interlock.add(&task);
        self.machines.insert(id, machine);
        self.effects.push(persist(task, true));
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
        self.reports.drop(id);
        if let Some(task) = machine.assignment.clone() {
            self.effects.push(persist(task, false));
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

    fn done(&mut self, id: TaskId, attempt: Attempt, outcome: CommandOutcome, now: Timestamp) {
        let Some(machine) = self.machines.get_mut(&id) else {
            return;
        };
        let before = machine.revision;
        let is_gone = machine.done(attempt, outcome, now);
        self.dirty.insert(id);
        if machine.revision != before {
            self.status_changed(id);
        }
        if is_gone {
            self.forget(id);
        }
    }

    fn forget(&mut self, id: TaskId) {
        debug_assert!(
            self.machines.get(&id).is_none_or(|m| !m.assigned),
            "what is assigned is never forgotten"
        );
        let (assignment, reassignment) = match self.machines.remove(&id) {
            Some(machine) => (machine.assignment, machine.reassignment),
            None => (None, None),
        };
        assignment.inspect(|task| self.interlock.remove(task));
        self.leftovers.remove(&id);
        self.wake(id);
        self.timers.clear(id);
        self.dirty.remove(&id);
        self.reports.drop(id);
        self.effects.push(Effect::Persist(Write::Forget(id)));
        if let Some(task) = reassignment {
            self.assign(task, true);
        }
    }

    fn advance_all(&mut self, now: Timestamp) {
        self.dependencies.is_complete = self.last_message.is_some();
        while let Some(id) = self.dirty.pop_first() {
            let clearance = self.clearance(id, now);
            self.wake(id);
            let Some(machine) = self.machines.get_mut(&id) else {
                continue;
            };
            let attempt = Attempt(self.attempts + 1);
            let before = machine.revision;
            let command = machine.advance(now, &self.dependencies, clearance, attempt);
            self.timers.set(id, machine.deadline());
            let has_changed = machine.revision != before;
            if has_changed {
                self.status_changed(id);
            }
            if let Some(command) = command {
                debug_assert!(
                    !matches!(command, crate::Command::Remove)
                        || self.machines.get(&id).is_some_and(|m| !m.assigned),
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
        let machine = self.machines.get(&id).filter(|m| m.is_due_to_start(now));
        let task = machine.and_then(|m| m.assignment.as_ref());
        let Some(task) = task.filter(|task| !task.is_unmanaged()) else {
            return Clearance::Granted;
        };
        let (awaited, clearance) = match self.conflict(task) {
            _ if !self.is_listed => (None, Clearance::Pending),
            Some(conflict) => (Some(conflict.with), Clearance::Denied(conflict.reason)),
            None => return Clearance::Granted,
        };
        self.waiting.entry(awaited).or_default().insert(id);
        clearance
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
    fn wake(&mut self, id: TaskId) {
        let waiting = self.waiting.remove(&Some(id));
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

    fn report(&mut self, now: Timestamp) {
        let machines = &self.machines;
        let revision = |id| machines.get(&id).filter(|m| m.assigned).map(|m| m.revision);
        let Some((report, tasks)) = self.reports.take(now, revision) else {
            return;
        };
        let status = |id: TaskId| machines.get(&id).map(|m| (id, m.status.clone()));
        let statuses = tasks.into_iter().filter_map(status).collect();
        self.effects.push(Effect::Report { report, statuses });
    }
}

fn persist(task: Arc<Task>, assigned: bool) -> Effect {
    Effect::Persist(Write::Task { task, assigned })
}

fn persist_status(task: TaskId, machine: &TaskMachine) -> Effect {
    let status = machine.status.clone();
    Effect::Persist(Write::Status { task, status })
}

/// Splits changes into those of tasks and those of secrets and configs.
fn split(changes: Vec<Change>) -> (Vec<Change>, Vec<Change>) {
    let is_task = |c: &Change| matches!(c, Change::UpdateTask(_) | Change::RemoveTask(_));
    changes.into_iter().partition(is_task)
}
