//! Follows the committed transactions of a cluster and checks each.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use cluster_state::{Change, Commit, Diff, State};
use types::defaults::TASK_HISTORY_RETENTION_LIMIT;
use types::{Service, ServiceId, SlotKey, Task, TaskId, TaskState, Timestamp};

use crate::{Verdict, access, must, networks, releases, services, slots, stops, tasks, volumes};

/// O8: the maximum number of tasks created per slot and minute. A crash loop creates one per
/// second, and the rest allows for operators and lost nodes.
const CREATIONS_PER_MINUTE_MAX: usize = 75;

/// The extra tasks allowed for each new spec. The tasks of a new spec must fail three times before
/// the orchestrator treats them as a crash loop and slows their restarts.
const CREATIONS_PER_SPEC: usize = 3;

/// The limit per slot and minute when the task history is too short for the orchestrator to detect
/// a crash loop. It allows about ten tasks per second.
const BLIND_CREATIONS_PER_MINUTE_MAX: usize = 650;

/// The orchestrator can detect a crash loop only if the task history limit exceeds this number.
const LOOP_RECORDS_MIN: i64 = 3;

const MINUTE: Duration = Duration::from_secs(60);

/// A task's creation time and spec version.
type Creation = (Timestamp, Option<u64>);

/// Checks the invariants that depend on history. Pass it every commit in order.
#[derive(Debug, Clone, Default)]
pub struct Checker {
    /// Every task ever created, with the state version and a sequence number.
    pub(crate) created: BTreeMap<TaskId, (u64, u64)>,
    /// The update steps: tasks that replaced a task with a different workload.
    pub(crate) steps: BTreeSet<TaskId>,
    /// Tasks that were asked to stop before they ended.
    pub(crate) asked_to_stop: BTreeSet<TaskId>,
    /// Services that have used start-first, and when they stopped using it.
    starts_first: BTreeMap<ServiceId, Option<Timestamp>>,
    /// The start time and state version of each service's latest update.
    pub(crate) updates: BTreeMap<ServiceId, (Timestamp, u64)>,
    addresses: networks::Addresses,
    interference: releases::Interference,
    /// Creations in the last minute, by slot.
    creations: BTreeMap<(ServiceId, SlotKey), VecDeque<Creation>>,
}

impl Checker {
    /// Creates a checker for an empty cluster.
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether a service used start-first within the last `time`, so that a slot may run two tasks.
    pub fn starts_first_within(&self, time: Duration, now: Timestamp, service: ServiceId) -> bool {
        let ceased = self.starts_first.get(&service);
        ceased.is_some_and(|at| at.is_none_or(|at| now.since(at) <= time))
    }

    /// Checks one transaction. `now` is the true time, not a manager's clock.
    ///
    /// # Errors
    /// The first invariant that does not hold.
    pub fn check(&mut self, around: (&State, &State), commit: &Commit, now: Timestamp) -> Verdict {
        let (before, after) = around;
        self.interference.check(around, commit)?;
        self.addresses.check(after, commit)?;
        for change in &commit.changes {
            match change {
                Change::Service(diff) => {
                    services::check(before, after, diff, releases::is_of_release(commit))?;
                    if let Some(service) = &diff.new {
                        self.service(service, commit.version, now);
                    }
                }
                Change::Task(diff) => {
                    tasks::check(before, after, diff)?;
                    crate::members::check(before, after, diff)?;
                    stops::check(around, diff)?;
                    volumes::check_task(around, diff)?;
                    self.record_stop(diff);
                    if let (None, Some(task)) = (&diff.old, &diff.new) {
                        if slots::is_step(self, before, task) {
                            self.steps.insert(task.id);
                        }
                        self.record_evacuation(before, task, now);
                        self.record_creation(after, task, now)?;
                    }
                }
                Change::Ingress(diff) => crate::addresses::check_moves(before, diff)?,
                Change::Claim(diff) => volumes::check_claim(around, diff)?,
                Change::Node(diff) => {
                    access::check_role_change(diff)?;
                    crate::reboots::check(after, diff)?;
                }
                _ => {}
            }
        }
        for change in &commit.changes {
            if let Change::Task(diff) = change {
                slots::check(self, around, diff, commit)?;
            }
        }
        Ok(())
    }

    /// Before a reboot, a service may start tasks first whatever its update order.
    fn record_evacuation(&mut self, before: &State, task: &Task, now: Timestamp) {
        if let Some(service) = task.service_id
            && crate::reboots::replaces_evacuated_task(before, task)
            && let Some(ceased) = self.starts_first.entry(service).or_insert(Some(now))
        {
            // The overlap lasts until the new task has started.
            *ceased = now.plus(Duration::from_secs(15 * 60));
        }
    }

    fn record_stop(&mut self, diff: &Diff<Task>) {
        let is_stopping =
            |t: &Task| t.desired_state > TaskState::Complete && !t.status.state.is_terminal();
        if let Some(task) = diff.new.as_ref().filter(|t| is_stopping(t)) {
            self.asked_to_stop.insert(task.id);
        }
    }

    fn service(&mut self, service: &Service, version: u64, now: Timestamp) {
        if slots::may_start_first(service) {
            self.starts_first.insert(service.id, None);
        } else if let Some(ceased) = self.starts_first.get_mut(&service.id) {
            ceased.get_or_insert(now);
        }
        let status = service.update_status.as_ref();
        let started = status.map_or(Timestamp::ZERO, |s| s.started_at);
        if self.updates.get(&service.id).is_none_or(|u| u.0 != started) {
            self.updates.insert(service.id, (started, version));
        }
    }

    fn record_creation(&mut self, after: &State, task: &Task, now: Timestamp) -> Verdict {
        let serial = self.created.len() as u64;
        must!(
            self.created.insert(task.id, (after.version(), serial)).is_none(),
            "O2",
            "the id of task {} is used again",
            task.id
        );
        let Some(service) = task.service_id else {
            return Ok(());
        };
        let times = self.creations.entry((service, SlotKey::of(task)));
        let times = times.or_default();
        times.push_back((now, task.spec_version));
        while times.front().is_some_and(|(at, _)| now.since(*at) > MINUTE) {
            times.pop_front();
        }
        let specs: BTreeSet<_> = times.iter().map(|(_, version)| *version).collect();
        let tried = CREATIONS_PER_SPEC * (specs.len() - 1);
        must!(
            times.len() <= creations_max(after) + tried,
            "O8",
            "{} tasks in slot {:?} of service {service} within a minute",
            times.len(),
            SlotKey::of(task)
        );
        Ok(())
    }
}

fn creations_max(state: &State) -> usize {
    let kept = state
        .cluster()
        .map_or(TASK_HISTORY_RETENTION_LIMIT, |c| c.spec.task_history_retention_limit);
    if (0..=LOOP_RECORDS_MIN).contains(&kept) {
        BLIND_CREATIONS_PER_MINUTE_MAX
    } else {
        CREATIONS_PER_MINUTE_MAX
    }
}
