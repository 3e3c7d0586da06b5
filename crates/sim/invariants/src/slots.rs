//! Invariants of the tasks in one slot (O5, O7, O8, O9).

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Commit, Diff, State};
use types::defaults::{OLD_TASK_WAIT_MAX, STOP_GRACE_PERIOD, STOP_WAIT_SLACK};
use types::service::{UpdateConfig, UpdateOrder, UpdateState};
use types::task::RestartCondition;
use types::{
    NodeState, Service, ServiceId, ServiceMode, ServiceSpec, SlotKey, Task, TaskSpec, TaskState,
};

use crate::{Checker, Verdict, must};

pub(crate) fn check(
    checker: &Checker,
    (before, after): (&State, &State),
    diff: &Diff<Task>,
    commit: &Commit,
) -> Verdict {
    let Some(task) = diff.new.as_ref() else {
        return Ok(());
    };
    let Some(service) = task.service_id.and_then(|s| after.services().get(s)) else {
        return Ok(());
    };
    let slot = records(after, service.id, SlotKey::of(task));
    let goal = goal(service);
    let created = diff.old.is_none();
    let held = diff.old.as_ref().is_some_and(|t| t.desired_state < goal);
    // Start-first is accepted if the service used it before or after the transaction, because a
    // later step of the transaction may have changed the policy in effect.
    let known = before.services().get(service.id);
    let starts_first = known.into_iter().chain([service]).any(|s| may_start_first(s));
    let repairs = slot.iter().any(|t| t.is_runnable() && t.is_unhealthy_replica());
    let beside = created
        && (starts_first || repairs || crate::reboots::replaces_evacuated_task(before, task));
    if task.desired_state == goal && (created || held) && !beside {
        slot_is_free(after, task, &slot, commit)?;
    }
    if created {
        let has_absent = slot.iter().any(|t| is_absent_replica(after, t));
        one_runnable(service, task, &slot, beside || has_absent || is_standby(task, &slot))?;
        not_done_yet(service, task, &slot)?;
        if !retries_earlier_version(checker, before, service, task) {
            let is_replaced = |t: &&Arc<Task>| {
                let old = before.tasks().get(t.id);
                old.is_some_and(|old| old.is_runnable()) && !t.is_runnable()
            };
            // Replacing a runnable task is not a restart attempt, whatever failed alongside it.
            if !slot.iter().any(is_replaced) {
                may_be_replaced(checker, task, &slot)?;
            }
        }
        respects_parallelism(checker, after, service, task)?;
    }
    Ok(())
}

/// Whether a service asks for replacements that run before the old task stops.
pub(crate) fn may_start_first(service: &Service) -> bool {
    let configs = [service.spec.update, service.spec.rollback];
    let first = |c: &UpdateConfig| c.order == UpdateOrder::StartFirst;
    configs.iter().flatten().any(first)
}

/// Whether a task is a standby: it waits at desired state `Ready` while an active task of its slot,
/// with a different image, is still meant to run.
pub(crate) fn is_standby(task: &Task, slot: &[&Arc<Task>]) -> bool {
    let serves = |old: &Task| old.desired_state == TaskState::Running && old.is_active();
    task.desired_state == TaskState::Ready
        && slot.iter().any(|old| serves(old) && has_other_image(old, task))
}

/// Whether a replica that had started stays on a node that is down, while it is being replaced.
pub(crate) fn is_absent_replica(state: &State, task: &Task) -> bool {
    task.status.is_unconfirmed() && state.is_stranded(task)
}

fn has_other_image(a: &Task, b: &Task) -> bool {
    a.spec().container().map(|c| &c.image) != b.spec().container().map(|c| &c.image)
}

/// Whether `next` shares the ports and reservations of `old` on their node. That is allowed if
/// `next` is a newer task of the slot with a different image, as a standby is, and the two are not
/// meant to run at the same time.
pub(crate) fn inherits(next: &Task, old: &Task) -> bool {
    let slot = |task: &Task| (task.service_id, SlotKey::of(task));
    let may_run = |task: &Task| task.desired_state == TaskState::Running;
    slot(next) == slot(old)
        && next.meta.created_at > old.meta.created_at
        && has_other_image(old, next)
        && !(may_run(next) && may_run(old))
}

fn goal(service: &Service) -> TaskState {
    if service.spec.mode.is_job() { TaskState::Complete } else { TaskState::Running }
}

/// The tasks of one slot.
pub(crate) fn records(state: &State, service: ServiceId, key: SlotKey) -> Vec<&Arc<Task>> {
    let all = state.tasks().of_service(service);
    all.filter(|t| SlotKey::of(t) == key).collect()
}

/// O5: a slot has one runnable task, or two with start-first, a standby or an absent replica.
///
/// This is checked when a task is created, the only change that makes a task runnable. A slot may
/// therefore keep two tasks after its service stops using start-first, but never gets a third.
fn one_runnable(service: &Service, task: &Task, slot: &[&Arc<Task>], beside: bool) -> Verdict {
    // Only tasks of the same job run count. Starting a run writes only the service, so the earlier
    // run's tasks stay runnable until the next plan. `slot_is_free` checks that the new run waits
    // for those tasks, and L1 checks that they stop.
    let same_run = |t: &&&Arc<Task>| t.job_iteration == task.job_iteration;
    let runnable: Vec<_> = slot.iter().filter(same_run).collect();
    let runnable: Vec<_> = runnable.iter().filter(|t| t.is_runnable()).collect();
    let max = 1 + usize::from(beside);
    must!(
        runnable.len() <= max,
        "O5",
        "{} runnable tasks in slot {:?} of service {}: {}",
        runnable.len(),
        SlotKey::of(task),
        service.id,
        describe(slot)
    );
    Ok(())
}

/// O5: a task may start only when the slot's other tasks have ended, lost their node or timed out.
/// A task that is created to start first is exempt, but one that was held at `Ready` is not.
/// Nothing waits for a task that was evicted from a stuck engine before it ran.
fn slot_is_free(after: &State, task: &Task, slot: &[&Arc<Task>], commit: &Commit) -> Verdict {
    // The replacement of an absent replica is never held, so its wait precedes its creation.
    let has_waited_first =
        task.meta.created_at == commit.at && slot.iter().any(|t| is_absent_replica(after, t));

    for other in slot.iter().filter(|t| t.id != task.id && t.is_active()) {
        let node = other.node_id.and_then(|n| after.nodes().get(n));
        let lost = node.is_none_or(|n| n.status.state == NodeState::Down);
        let is_left_behind = other.status.state <= TaskState::Starting
            && other.eviction.is_some()
            && !other.has_lan_address()
            && node.is_some_and(|n| n.conditions().engine_impairment().is_some());
        let container = other.spec().container();
        let grace = container.and_then(|c| c.stop_grace_period);
        let grace = grace.unwrap_or(STOP_GRACE_PERIOD) + STOP_WAIT_SLACK;
        let since = if has_waited_first { other.meta.updated_at } else { task.meta.created_at };
        let until = since.plus(OLD_TASK_WAIT_MAX.max(grace));
        must!(
            lost || is_left_behind || commit.at >= until,
            "O5",
            "task {} may start beside task {}, which is {}: {}",
            task.id,
            other.id,
            other.status.state,
            describe(slot)
        );
    }
    Ok(())
}

/// O9: a completed slot of a job does not run again in the same run.
fn not_done_yet(service: &Service, task: &Task, slot: &[&Arc<Task>]) -> Verdict {
    if !service.spec.mode.is_job() {
        return Ok(());
    }
    let same_run = |t: &&&Arc<Task>| t.job_iteration == task.job_iteration;
    let done = |t: &&&Arc<Task>| t.status.state == TaskState::Complete;
    must!(
        !slot.iter().filter(same_run).any(|t| done(&t)),
        "O9",
        "slot {:?} of job {} is run again after it completed",
        SlotKey::of(task),
        service.id
    );
    Ok(())
}

/// Whether an update retries a version that only earlier updates tried in this slot. Returning to a
/// version resets its attempts.
fn retries_earlier_version(
    checker: &Checker,
    before: &State,
    service: &Service,
    task: &Task,
) -> bool {
    let slot = records(before, service.id, SlotKey::of(task));
    let outdated = |t: &&&Arc<Task>| t.is_runnable() && t.spec_version != task.spec_version;
    let tried = |t: &&&Arc<Task>| t.spec_version == task.spec_version;
    let newest = slot.iter().filter(tried).filter_map(|t| checker.created.get(&t.id));
    let began = checker.updates.get(&service.id).map_or(0, |u| u.1);
    slot.iter().any(|t| outdated(&t)) && newest.max().is_some_and(|created| created.0 < began)
}

/// O8: a task that exited is replaced only as its restart policy allows. This applies if the slot's
/// last task has the same spec and run, and was not stopped or scaled away. With a restart window,
/// old attempts may be deleted, so only the limit on creations per minute applies.
fn may_be_replaced(checker: &Checker, task: &Task, slot: &[&Arc<Task>]) -> Verdict {
    let mut earlier: Vec<_> = slot.iter().filter(|t| t.id != task.id).collect();
    earlier.sort_by_key(|t| checker.created.get(&t.id));
    let same =
        |t: &Task| t.spec_version == task.spec_version && t.job_iteration == task.job_iteration;
    let Some(last) = earlier.last().filter(|t| same(t)) else {
        return Ok(());
    };
    let by_itself = |t: &Task| {
        let ended = [TaskState::Complete, TaskState::Failed, TaskState::Rejected];
        let given_up = t.desired_state == TaskState::Remove;
        ended.contains(&t.status.state) && !given_up && !checker.asked_to_stop.contains(&t.id)
    };
    if !by_itself(last) {
        return Ok(());
    }
    let policy = task.spec().restart.clone().unwrap_or_default();
    let allowed = match policy.condition {
        RestartCondition::None => false,
        RestartCondition::OnFailure => last.status.state != TaskState::Complete,
        RestartCondition::Any => true,
    };
    must!(
        allowed,
        "O8",
        "task {} replaces {}, which is {}, against the policy {:?}",
        task.id,
        last.id,
        last.status.state,
        policy.condition
    );
    let deaths = earlier.iter().filter(|t| same(t) && by_itself(t)).count() as u64;
    let limited = policy.max_attempts > 0 && policy.window.is_none_or(|w| w.is_zero());
    must!(
        !limited || deaths <= policy.max_attempts,
        "O8",
        "task {} is attempt {deaths} in its slot, {} are allowed",
        task.id,
        policy.max_attempts
    );
    Ok(())
}

/// O7: an update respects its parallelism. O9: a job respects its concurrency. Both are checked
/// when a task is created. The orchestrator's tests cover the update `delay`.
fn respects_parallelism(
    checker: &Checker,
    after: &State,
    service: &Service,
    task: &Task,
) -> Verdict {
    if let ServiceMode::ReplicatedJob { max_concurrent, .. } = service.spec.mode {
        let run = service.job_status.map_or(0, |j| j.iteration);
        let busy = after.tasks().of_service(service.id);
        let busy = busy.filter(|t| t.is_runnable() && t.job_iteration == Some(run));
        let busy = busy.count() as u64;
        must!(
            busy <= max_concurrent,
            "O9",
            "{busy} tasks of job {} at once, {max_concurrent} allowed",
            service.id
        );
    }
    let state = service.update_status.as_ref().map(|s| s.state);
    let config = match state {
        // S1 limits the updates of a set, which replace all members that are away at once.
        _ if service.spec.mode.is_job() || service.spec.options.members.is_some() => return Ok(()),
        Some(UpdateState::Updating) => service.spec.update,
        Some(UpdateState::RollbackStarted) => service.spec.rollback,
        _ => return Ok(()),
    };
    let parallelism = config.unwrap_or_default().parallelism;
    if parallelism == 0 || !is_step_of_current_update(checker, service, task) {
        return Ok(());
    }
    let tasks = after.tasks().of_service(service.id);
    let in_flight = tasks.filter(|t| {
        t.status.state < TaskState::Running
            && t.desired_state < TaskState::Shutdown
            && !after.is_absent_global(t)
            && is_step_of_current_update(checker, service, t)
    });
    // A slot has two such tasks while one that was starting on an absent node is being replaced.
    let in_flight = in_flight.map(|t| SlotKey::of(t)).collect::<BTreeSet<_>>().len() as u64;
    must!(
        in_flight <= parallelism,
        "O7",
        "{in_flight} slots of service {} are in flight, {parallelism} allowed",
        service.id
    );
    Ok(())
}

/// Whether a new task is an update step: it replaces a task that has a different workload and was
/// meant to run. Filling an empty slot is not a step, because it costs no availability. Neither is
/// replacing a task with an equal workload, such as one that a rollback made current again.
pub(crate) fn is_step(checker: &Checker, before: &State, task: &Task) -> bool {
    let Some(service) = task.service_id else {
        return false;
    };
    let slot = records(before, service, SlotKey::of(task));
    let other = |t: &Task| workload_differs(&t.service_spec, &task.service_spec);
    let last = slot.iter().max_by_key(|t| checker.created.get(&t.id));
    let takes_over = last.is_some_and(|t| t.desired_state <= TaskState::Running && other(t));
    takes_over && !slot.iter().any(|t| t.is_runnable() && !other(t))
}

/// Whether two specs differ in what they run, ignoring placement, replicas and pull credentials. If
/// only the placement differs, the enforcer may evict tasks independently of the update.
pub(crate) fn workload_differs(a: &ServiceSpec, b: &ServiceSpec) -> bool {
    let bare = |s: &ServiceSpec| {
        let mut task = TaskSpec { placement: None, ..s.task.clone() };
        if let Some(container) = task.container_mut() {
            container.pull_options = None;
        }
        task
    };
    a.endpoint != b.endpoint || bare(a) != bare(b)
}

/// Whether this task is a step of the current update. Specs are compared by content, because
/// scaling during an update creates a new version.
fn is_step_of_current_update(checker: &Checker, service: &Service, task: &Task) -> bool {
    let began = checker.updates.get(&service.id).map_or(0, |u| u.1);
    let is_new = checker.created.get(&task.id).is_some_and(|b| b.0 >= began);
    let is_current = || !workload_differs(&task.service_spec, &service.spec);
    is_new && checker.steps.contains(&task.id) && is_current()
}

pub(crate) fn describe(slot: &[&Arc<Task>]) -> String {
    let one = |t: &&Arc<Task>| {
        let (id, state, wanted) = (t.id, t.status.state, t.desired_state);
        let version = t.spec_version.unwrap_or(0);
        let (slot, node) = (SlotKey::of(t), t.node_id);
        format!("\n    {id} {state}, wanted {wanted}, spec {version}, {slot:?} on {node:?}")
    };
    slot.iter().map(one).collect()
}

#[cfg(test)]
mod tests;
