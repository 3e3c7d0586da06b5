//! Simulated agents, which move tasks towards their desired states.
//!
//! The agents visit only the tasks that have something to report. A scan of all tasks would distort
//! the instruction counts of the `growth` benchmark.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_state::{Change, State, Step};
use types::{NodeState, Task, TaskId, TaskState, Timestamp};

use crate::objects::status_report;

/// What the tasks of an image do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Behaviour {
    /// They run until they are stopped.
    #[default]
    Runs,
    /// They fail after [`Timing::run`].
    Crashes,
    /// They succeed after [`Timing::run`].
    Completes,
    /// They are rejected, because the image does not exist.
    Missing,
    /// They never finish preparing.
    Slow,
}

/// How long each phase of a task takes. By default, none takes any time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Timing {
    /// The time to prepare an assigned task.
    pub pull: Duration,
    /// The time to start a prepared task.
    pub start: Duration,
    /// The run time of a task that crashes or completes.
    pub run: Duration,
    /// The time to stop a task.
    pub stop: Duration,
}

/// The agents of all nodes.
#[derive(Debug, Default)]
pub struct Agents {
    /// The timing of images that have none of their own.
    pub timing: Timing,
    /// Whether reports replace a task's error with Docker's message.
    pub reports_errors: bool,
    /// Whether a task that may start reports `Running` without reporting `Ready` first.
    pub skips_ready: bool,
    /// The maximum number of reports per round, if any.
    pub reports_max: Option<usize>,
    behaviours: BTreeMap<String, Behaviour>,
    timings: BTreeMap<String, Timing>,
    /// The tasks that may have a next state.
    pending: BTreeSet<TaskId>,
    /// Whether a behaviour has changed, so that any task may have a next state.
    needs_scan: bool,
    /// When each task reaches its next state.
    due: BTreeMap<(TaskId, TaskState), Timestamp>,
}

impl Agents {
    /// Sets the behaviour of an image, also for its existing tasks.
    pub fn set_behaviour(&mut self, image: &str, behaviour: Behaviour) {
        self.behaviours.insert(image.to_owned(), behaviour);
        self.needs_scan = true;
    }

    /// Sets the timing of an image, for the phases that have not started.
    pub fn set_timing(&mut self, image: &str, timing: Timing) {
        self.timings.insert(image.to_owned(), timing);
    }

    pub(crate) fn observe(&mut self, change: &Change) {
        if let Change::Task(diff) = change
            && let Some(task) = &diff.new
            && self.next_state(task).is_some()
        {
            self.pending.insert(task.id);
        }
    }

    /// Returns when the next report after `now` is due.
    pub(crate) fn next_due(&self, now: Timestamp) -> Option<Timestamp> {
        self.due.values().copied().filter(|at| *at > now).min()
    }

    /// Returns the reports that are due from the nodes that are up.
    pub(crate) fn reports(&mut self, state: &State, now: Timestamp) -> Vec<Step> {
        if std::mem::take(&mut self.needs_scan) {
            self.pending.extend(state.tasks().iter().map(|t| t.id));
        }
        let (mut steps, mut waiting) = (Vec::new(), Vec::new());
        while self.reports_max.is_none_or(|max| steps.len() < max)
            && let Some(id) = self.pending.pop_first()
        {
            let task = state.tasks().get(id);
            let Some((task, (next, delay))) = task.zip(task.and_then(|t| self.next_state(t)))
            else {
                continue;
            };
            if is_up(state, task) && *self.due.entry((id, next)).or_insert(now.plus(delay)) <= now {
                self.due.retain(|(other, _), _| *other != id);
                let has_error = (self.reports_errors && !task.is_stopping_as_unhealthy())
                    || task.status.is_unconfirmed();
                let error = has_error.then(|| error(task, next));
                steps.push(Step::unguarded(status_report(task, next, error.as_deref(), now)));
            } else {
                waiting.push(id);
            }
        }
        self.pending.extend(waiting);
        steps
    }

    /// Returns a task's next state, and the time that it takes to reach it.
    fn next_state(&self, task: &Task) -> Option<(TaskState, Duration)> {
        use TaskState::{Complete, Failed, Preparing, Ready, Rejected, Running, Shutdown};
        if !task.is_active() {
            return None;
        }
        let (state, desired) = (task.status.state, task.desired_state);
        let timing = self.timings.get(image(task)).unwrap_or(&self.timing);
        let may_start = state == Ready || (state < Ready && self.skips_ready);
        match self.behaviours.get(image(task)).copied().unwrap_or_default() {
            _ if task.is_stopping_as_unhealthy() => Some((Failed, timing.stop)),
            _ if desired >= Shutdown => Some((Shutdown, timing.stop)),
            _ if task.status.is_unconfirmed() => Some((state, Duration::ZERO)),
            Behaviour::Slow => (state < Preparing).then_some((Preparing, Duration::ZERO)),
            Behaviour::Missing if state < Ready => Some((Rejected, Duration::ZERO)),
            _ if may_start && desired >= Running => Some((Running, timing.start)),
            _ if state < Ready => Some((Ready, timing.pull)),
            Behaviour::Crashes if state == Running => Some((Failed, timing.run)),
            Behaviour::Completes if state == Running => Some((Complete, timing.run)),
            _ => None,
        }
    }
}

fn image(task: &Task) -> &str {
    task.spec().container().map_or("", |c| &c.image)
}

fn is_up(state: &State, task: &Task) -> bool {
    let node = task.node_id.and_then(|id| state.nodes().get(id));
    node.is_some_and(|node| node.status.state != NodeState::Down)
}

fn error(task: &Task, state: TaskState) -> String {
    match state {
        TaskState::Rejected => format!("No such image: {}", image(task)),
        TaskState::Failed => "task: non-zero exit (1)".to_owned(),
        _ => String::new(),
    }
}
