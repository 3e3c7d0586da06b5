//! A running task is stopped only for a valid reason (O12). The absence of its node is not one,
//! unless its replacement serves. That also holds for a task that is still starting.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_state::{Diff, State};
use types::node::Membership;
use types::task::{Eviction, RestartCondition};
use types::{Availability, Node, Service, ServiceMode, SlotKey, Task, TaskState};

use crate::convergence::{constraints, reserved};
use crate::slots::records;
use crate::{Verdict, must};

/// How long a job's task outlives the absence of its node.
const JOB_ABSENCE: Duration = Duration::from_secs(60);

/// Checks that a reason exists when a running task is asked to stop. The reason may hold before or
/// after the transaction, because a later step of the transaction may have removed it. A
/// replacement task counts as a reason only if it exists after the transaction.
pub(crate) fn check((before, after): (&State, &State), diff: &Diff<Task>) -> Verdict {
    let (Some(old), Some(task)) = (&diff.old, &diff.new) else {
        return Ok(());
    };
    let is_absent = before.is_stranded(old) || old.status.is_unconfirmed();
    let is_protected = |t: &Task| match t.status.state {
        TaskState::Running => true,
        TaskState::Starting => is_absent && !takes_over_from_another(before, old),
        _ => false,
    };
    let stops = old.is_runnable() && task.desired_state > TaskState::Complete;
    if !stops || !is_protected(old) || !is_protected(task) {
        return Ok(());
    }
    let reason = |state: &State| {
        let service = task.service_id.and_then(|s| state.services().get(s));
        service.is_none_or(|s| service_justifies_stop(state, s, task))
            || node_justifies_stop(state, task)
    };
    let is_replaced = if is_absent {
        [before, after].iter().any(|state| absence_justifies_stop(state, task))
    } else {
        has_successor(after, task, Task::is_runnable)
    };
    must!(
        crate::volumes::is_held(before, task)
            || crate::volumes::is_superseded((before, after), task)
            || [before, after].iter().any(|s| crate::volumes::is_stopped_by_replication(s, task))
            || crate::volumes::is_pinned_elsewhere(before, after, task)
            || is_preempted(before, task)
            || (old.is_unhealthy_replica() && !is_absent)
            || reason(before)
            || reason(after)
            || is_replaced,
        "O12",
        "task {} of service {:?} runs as it should and is told to stop",
        task.id,
        task.service_id
    );
    Ok(())
}

/// Whether the task's slot has an older task that is still meant to run.
fn takes_over_from_another(state: &State, task: &Task) -> bool {
    let slot = task.service_id.map(|service| records(state, service, SlotKey::of(task)));
    slot.into_iter().flatten().any(|other| {
        other.id != task.id && other.is_runnable() && other.meta.created_at <= task.meta.created_at
    })
}

/// Whether a pending task validly preempts this one.
fn is_preempted(state: &State, task: &Task) -> bool {
    let Some(Eviction::PreemptedBy(urgent)) = task.eviction.as_deref().copied() else {
        return false;
    };
    state
        .tasks()
        .get(urgent)
        .is_some_and(|u| u.status.state == TaskState::Pending && may_displace(state, u, task))
}

/// Whether `urgent` may preempt `other`, which must have a lower priority and be reschedulable.
pub(crate) fn may_displace(state: &State, urgent: &Task, other: &Task) -> bool {
    let present = other.service_id.and_then(|s| state.services().get(s));
    let present = present.map_or(0, |s| s.spec.options.priority);
    let spec = &other.service_spec;
    let policy = spec.task.restart.clone().unwrap_or_default();
    state.cluster().is_some_and(|c| c.spec.options.preemption)
        && urgent.service_spec.options.priority > present.max(spec.options.priority)
        && !spec.mode.is_global()
        && !types::members::is_member(spec)
        && crate::volumes::sources(other).next().is_none()
        && policy.condition != RestartCondition::None
}

fn node_justifies_stop(state: &State, task: &Task) -> bool {
    let node = task.node_id.and_then(|n| state.nodes().get(n));
    node.is_none_or(|n| {
        n.effective_availability() == Availability::Drain
            || (task.eviction.as_deref() == Some(&Eviction::NodeUnfit)
                && no_longer_fits(state, n, task))
    })
}

/// Whether a task may be stopped while its node is down, or has not reported on it since.
fn absence_justifies_stop(state: &State, task: &Task) -> bool {
    let node = task.node_id.and_then(|id| state.nodes().get(id));
    let service = task.service_id.and_then(|id| state.services().get(id));
    let (Some(node), Some(service)) = (node, service) else {
        return true;
    };

    let serves = |other: &Task| other.is_runnable() && other.status.state == TaskState::Running;
    let policy = task.spec().restart.clone().unwrap_or_default();
    let is_only_attempt =
        policy.condition == RestartCondition::None && task.status.state < TaskState::Running;
    let has_waited = (service.spec.mode.is_job() || is_only_attempt)
        && state.time().since(node.meta.updated_at) >= JOB_ABSENCE;

    // A change of a set can replace its members, although their task spec is the same.
    let is_updated_member = types::members::is_member(&task.service_spec)
        && task.spec_version != Some(service.spec_version);

    has_successor(state, task, serves)
        || has_waited
        || is_updated_member
        || is_fenced(state, task)
        || node.is_in_maintenance()
}

/// Whether a task must not come back, because its claim or its identity passes to a successor.
fn is_fenced(state: &State, task: &Task) -> bool {
    let is_handed_over = if crate::volumes::sources(task).next().is_some() {
        !crate::volumes::is_pinned_to_its_node(state, task)
    } else {
        types::members::is_member(&task.service_spec)
            && !crate::members::is_irreplaceable(state, task)
    };
    crate::volumes::lacks_claim_here(state, task)
        || (is_handed_over && has_successor(state, task, Task::is_runnable))
}

/// Whether the node violates the service's constraints or is overcommitted.
fn no_longer_fits(state: &State, node: &Node, task: &Task) -> bool {
    let service = task.service_id.and_then(|s| state.services().get(s));
    let asked = constraints(service.map_or(task.spec(), |s| &s.spec.task));
    !constraint::check_all(&asked, node) || is_overbooked(state, node)
}

/// Whether a node's tasks reserve more than it has. Discrete resources that do not match exactly
/// count as overcommitted.
fn is_overbooked(state: &State, node: &Node) -> bool {
    let Some(has) = node.description.as_ref().map(|d| &d.resources) else {
        return false;
    };
    let there = || {
        let tasks = state.tasks().on_node(node.id);
        let live = tasks.filter(|t| t.is_active() && t.is_runnable());
        live.map(std::sync::Arc::as_ref)
    };
    let (cpus, memory) = reserved(there());
    let mut devices = there().flat_map(|t| &t.assigned_generic_resources);
    cpus > has.nano_cpus
        || memory > has.memory_bytes
        || devices.any(|device| !has.generic.contains(device))
}

/// Whether another task of the same slot and job run takes over or has completed.
fn has_successor(state: &State, task: &Task, takes_over: fn(&Task) -> bool) -> bool {
    let fills = |t: &Task| takes_over(t) || t.status.state == TaskState::Complete;
    let Some(service) = task.service_id else {
        return false;
    };
    let slot = records(state, service, SlotKey::of(task)).into_iter();
    let mut others = slot.filter(|t| t.id != task.id);
    others.any(|t| t.job_iteration == task.job_iteration && fills(t))
}

/// Whether the service no longer needs the task: it is outdated, surplus or past its deadline.
fn service_justifies_stop(state: &State, service: &Service, task: &Task) -> bool {
    let run = service.job_status.map(|j| j.iteration);
    let outdated = task.spec_version != Some(service.spec_version)
        && (task.service_spec.task != service.spec.task
            || task.service_spec.endpoint != service.spec.endpoint
            || task.service_spec.networks != service.spec.networks);
    let too_many = match (service.spec.mode, SlotKey::of(task)) {
        (ServiceMode::Replicated { replicas }, _) => {
            // Members are numbered without gaps, so a higher one never stands in for a lower one.
            slots(state, service) > replicas
                || (types::members::is_member(&service.spec) && task.slot > replicas)
        }
        (ServiceMode::ReplicatedJob { total_completions, .. }, SlotKey::Number(number)) => {
            task.job_iteration != run || number >= total_completions
        }
        (ServiceMode::Global | ServiceMode::GlobalJob, SlotKey::Node(node)) => {
            let node = state.nodes().get(node);
            task.job_iteration != run || node.is_none_or(|n| !belongs(n, service))
        }
        _ => true,
    };
    outdated || too_many || service.spec.options.stopped.is_some() || is_overdue(state, task)
}

/// Whether any task of this task's job run has exceeded the job deadline.
fn is_overdue(state: &State, task: &Task) -> bool {
    let all = task.service_id.into_iter().flat_map(|s| state.tasks().of_service(s));
    all.filter(|t| t.job_iteration == task.job_iteration).any(|t| {
        let deadline = t.service_spec.options.job_deadline;
        deadline.is_some_and(|allowed| t.meta.created_at.plus(allowed) <= state.time())
    })
}

/// Counts the slots of a service that are not being removed.
fn slots(state: &State, service: &Service) -> u64 {
    let tasks = state.tasks().of_service(service.id);
    let kept = tasks.filter(|t| t.desired_state < TaskState::Remove);
    kept.map(|t| t.slot).collect::<BTreeSet<_>>().len() as u64
}

fn belongs(node: &Node, service: &Service) -> bool {
    let asked = constraints(&service.spec.task);
    node.spec.membership == Membership::Accepted && constraint::check_all(&asked, node)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cluster_state::{Action, Change, NewTask, Object};
    use types::{NodeId, NodeSpec, NodeState, ServiceSpec, Timestamp};

    use super::*;
    use crate::testing::{applied, report, service, task, want};

    fn created(n: u128, slot: u64) -> Action {
        Action::NewTask(NewTask {
            id: task(n),
            service: service(),
            spec_version: 0,
            slot,
            node: Some(NodeId::MAX),
            desired_state: TaskState::Running,
            job_iteration: None,
        })
    }

    fn runs(n: u128) -> Action {
        report(n, TaskState::Running)
    }

    fn stop(n: u128) -> Action {
        want(n, TaskState::Shutdown)
    }

    fn apply(state: &mut State, actions: Vec<Action>) -> Verdict {
        let (commit, after) = applied(state, Timestamp::from_secs(1), actions);
        let before = std::mem::replace(state, after);
        let tasks = commit.changes.iter().filter_map(|change| match change {
            Change::Task(diff) => Some(diff),
            _ => None,
        });
        let mut verdicts = tasks.map(|diff| check((&before, state), diff));
        verdicts.find(Result::is_err).unwrap_or(Ok(()))
    }

    /// A service of two slots, in which tasks 1 and 2 run on a ready node.
    fn two_that_run() -> State {
        let mut state = State::default();
        let mut node = Node::new(NodeId::MAX, NodeSpec::default());
        node.status.state = NodeState::Ready;
        let spec =
            ServiceSpec { mode: ServiceMode::Replicated { replicas: 2 }, ..ServiceSpec::default() };
        let service = Service::new(service(), spec);
        let objects = [Object::from(node), Object::from(service)].map(Action::Create);
        let tasks = [created(1, 1), created(2, 2), runs(1), runs(2)];
        let all = objects.into_iter().chain(tasks).collect();
        assert_eq!(apply(&mut state, all), Ok(()));
        state
    }

    fn edit_service(state: &State, edit: impl FnOnce(&mut ServiceSpec)) -> Action {
        let mut service = Service::clone(state.services().get(service()).unwrap());
        edit(Arc::make_mut(&mut service.spec));
        service.spec_version = service.meta.version;
        Action::Update(Object::from(service))
    }

    fn edit_node(state: &State, edit: impl FnOnce(&mut Node)) -> Action {
        let mut node = Node::clone(state.nodes().get(NodeId::MAX).unwrap());
        edit(&mut node);
        Action::Update(Object::from(node))
    }

    /// Marks the node as down, and applies further actions.
    fn lose_node(state: &mut State, further: &[Action]) {
        let down = edit_node(state, |n| n.status.state = NodeState::Down);
        let actions = [&[down], further].concat();
        assert_eq!(apply(state, actions), Ok(()));
    }

    #[test]
    fn detects_unjustified_stop() {
        let mut state = two_that_run();
        let seen = apply(&mut state, vec![stop(1)]).map_err(|v| v.rule);
        assert_eq!(seen, Err("O12"));
    }

    #[test]
    fn a_task_may_be_stopped_for_its_node_its_service_or_its_successor() {
        let drained = |s: &State| edit_node(s, |n| n.spec.availability = Availability::Drain);
        let scaled =
            |s: &State| edit_service(s, |s| s.mode = ServiceMode::Replicated { replicas: 1 });
        let updated = |s: &State| edit_service(s, |s| s.task.force_update = 1);
        let followed = |_: &State| created(3, 1);
        let reasons: [&dyn Fn(&State) -> Action; 4] = [&drained, &scaled, &updated, &followed];
        for reason in reasons {
            let mut state = two_that_run();
            let given = reason(&state);
            assert_eq!(apply(&mut state, vec![given]), Ok(()));
            assert_eq!(apply(&mut state, vec![stop(1)]), Ok(()));
        }
    }

    #[test]
    fn the_last_replica_is_surplus_only_as_a_member_with_too_high_a_number() {
        let set = Some(types::members::Members::Replicas);
        for (members, last, verdict) in
            [(None, 2, Err("O12")), (set.clone(), 1, Err("O12")), (set, 2, Ok(()))]
        {
            let mut state = two_that_run();
            let scaled = edit_service(&state, |spec| {
                spec.mode = ServiceMode::Replicated { replicas: 1 };
                spec.options.members = members;
            });
            assert_eq!(apply(&mut state, vec![scaled]), Ok(()));
            assert_eq!(apply(&mut state, vec![want(3 - last, TaskState::Remove)]), Ok(()));

            assert_eq!(apply(&mut state, vec![stop(last)]).map_err(|v| v.rule), verdict);
        }
    }

    #[test]
    fn a_node_that_is_down_justifies_a_stop_only_once_the_replacement_runs() {
        let replacements: [(&[Action], _); 3] = [
            (&[], Err("O12")),
            (&[created(3, 1)], Err("O12")),
            (&[created(3, 1), runs(3)], Ok(())),
        ];
        for (replacement, verdict) in replacements {
            let mut state = two_that_run();
            lose_node(&mut state, replacement);
            assert_eq!(apply(&mut state, vec![stop(1)]).map_err(|v| v.rule), verdict);
        }
    }

    #[test]
    fn a_starting_task_on_a_node_that_is_down_is_protected_unless_it_is_a_replacement() {
        for (slot, verdict) in [(3, Err("O12")), (1, Ok(()))] {
            let mut state = two_that_run();
            lose_node(&mut state, &[created(3, slot), report(3, TaskState::Starting)]);
            let scaled = edit_service(&state, |s| s.mode = ServiceMode::Replicated { replicas: 3 });
            assert_eq!(apply(&mut state, vec![scaled]), Ok(()));
            assert_eq!(apply(&mut state, vec![stop(3)]).map_err(|v| v.rule), verdict);
        }
    }

    #[test]
    fn reverted_change_does_not_justify_stop() {
        let mut state = two_that_run();
        for replicas in [1, 2] {
            let scaled = edit_service(&state, |s| s.mode = ServiceMode::Replicated { replicas });
            assert_eq!(apply(&mut state, vec![scaled]), Ok(()));
        }
        let seen = apply(&mut state, vec![stop(1)]).map_err(|v| v.rule);
        assert_eq!(seen, Err("O12"));
    }
}
