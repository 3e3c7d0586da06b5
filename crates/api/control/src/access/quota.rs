//! Limits the tasks, CPU and memory of a stack.
//!
//! Only writes are checked. A service therefore counts with the most that it can reach without
//! another write: through autoscaling, a canary, an automatic rollback, or outdated tasks.

use std::cmp::Reverse;

use cluster_state::{Record, State};
use types::access::{Quota, Stack};
use types::options::Concurrency;
use types::service::{FailureAction, UpdateState};
use types::{Resources, Service, ServiceMode, ServiceSpec};

use super::{Principal, Result, services_of};
use crate::error::ControlError;

/// How far deployers can grow a stack that has no quota of tasks. Every manager keeps all tasks in
/// memory, so a mistyped count would affect all stacks.
const DEPLOYER_TASKS_MAX: u64 = 10_000;

/// What a quota limits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Resource {
    Tasks,
    Cpu,
    Memory,
}

impl Resource {
    const ALL: [Self; 3] = [Self::Tasks, Self::Cpu, Self::Memory];

    fn limit(self, quota: Quota) -> Option<u64> {
        let limit = match self {
            Self::Tasks => quota.tasks,
            Self::Cpu => quota.nano_cpus,
            Self::Memory => quota.memory_bytes,
        };
        (limit > 0).then_some(limit)
    }

    /// Returns the amount in the limits or reservations of a task.
    fn amount(self, resources: Option<&Resources>) -> u64 {
        let amount = match self {
            Self::Tasks => 1,
            Self::Cpu => resources.map_or(0, |r| r.nano_cpus),
            Self::Memory => resources.map_or(0, |r| r.memory_bytes),
        };
        u64::try_from(amount).unwrap_or_default()
    }

    fn per_task(self, spec: &ServiceSpec) -> u64 {
        let limit = self.amount(spec.task.resources.limits.as_ref());
        limit.max(self.amount(spec.task.reservations()))
    }

    /// Returns why a spec could use any amount, if it could.
    fn unbounded(self, spec: &ServiceSpec) -> Option<&'static str> {
        let has_limit = self.amount(spec.task.resources.limits.as_ref()) > 0;
        let schedule = spec.options.schedule.as_ref();
        match self {
            _ if schedule.is_some_and(|s| s.concurrency == Concurrency::Allow) => {
                Some("must not allow concurrent runs")
            }
            Self::Cpu if !has_limit => Some("needs a CPU limit"),
            Self::Memory if !has_limit => Some("needs a memory limit"),
            _ => None,
        }
    }

    fn format(self, amount: u64) -> String {
        match self {
            Self::Tasks => format!("{amount} tasks"),
            Self::Cpu => format!("{} CPUs", amount as f64 / 1e9),
            Self::Memory => format!("{} MiB of memory", amount.div_ceil(1 << 20)),
        }
    }
}

/// Returns the most tasks that a spec has at a time.
fn task_count(state: &State, spec: &ServiceSpec) -> u64 {
    match spec.mode {
        ServiceMode::Replicated { replicas } => {
            spec.options.autoscale.map_or(replicas, |policy| policy.max)
        }
        ServiceMode::ReplicatedJob { max_concurrent, total_completions } => {
            max_concurrent.min(total_completions)
        }
        // Nodes that are down or drained count, because they return without a write to the stack.
        ServiceMode::Global | ServiceMode::GlobalJob => {
            let placement = spec.task.placement.as_ref();
            let nodes = state.nodes().iter();
            let fitting = nodes.filter(|node| {
                placement.is_none_or(|p| constraint::check_all(&p.constraints, node))
            });
            fitting.count() as u64
        }
    }
}

/// Returns the number and the size of the tasks that the leader may still create from the previous
/// spec: in an automatic rollback, or for the new replicas of a canary update.
fn previous_tasks(state: &State, service: &Service, resource: Resource) -> Option<(u64, u64)> {
    let (spec, previous) = (&service.spec, service.previous_spec.as_deref()?);
    let has_canary = spec.options.canary > 0;
    let action = spec.update.map(|policy| policy.failure_action);
    let rolls_back = spec.options.error_margin > 0 || action == Some(FailureAction::Rollback);
    let in_rollback = rolls_back.then(|| task_count(state, previous));
    let count = in_rollback.max(has_canary.then(|| task_count(state, spec)))?;
    let is_unfinished = match service.update_status.as_ref().map(|status| status.state) {
        Some(UpdateState::Updating) => true,
        Some(UpdateState::Paused) => has_canary,
        Some(_) => false,
        // Scaling clears the status too. An update starts only if a task is outdated.
        None => state.tasks().of_service(service.id).any(|task| {
            task.is_runnable() && orchestrator::replaces_tasks(&task.service_spec, spec)
        }),
    };
    (is_unfinished && !spec.mode.is_job()).then(|| (count, resource.per_task(previous)))
}

/// Returns what a service counts against a quota: each slot counts with its largest possible task.
fn demand(state: &State, service: &Service, resource: Resource) -> u64 {
    let spec = &service.spec;
    let mut specs = [
        (task_count(state, spec), resource.per_task(spec)),
        previous_tasks(state, service, resource).unwrap_or_default(),
    ];
    specs.sort_unstable();
    let [(fewer, of_fewer), (slots, of_all)] = specs;
    let largest = of_fewer.max(of_all);
    let mut sum =
        (fewer.saturating_mul(largest)).saturating_add((slots - fewer).saturating_mul(of_all));
    if resource == Resource::Tasks {
        return sum;
    }
    let tasks = state.tasks().of_service(service.id);
    let mut running: Vec<_> = tasks
        .filter(|task| task.is_runnable())
        .map(|task| resource.per_task(&task.service_spec))
        .collect();
    running.sort_unstable_by_key(|size| Reverse(*size));
    for (slot, size) in (0..slots).zip(running) {
        let counted = if slot < fewer { largest } else { of_all };
        sum = sum.saturating_add(size.saturating_sub(counted));
    }
    sum
}

fn total(state: &State, stack: &Stack, resource: Resource) -> u64 {
    let demands = services_of(state, stack).map(|service| demand(state, service, resource));
    demands.fold(0, u64::saturating_add)
}

/// Returns what a stack's services count against its quota.
pub(super) fn used(state: &State, stack: &Stack) -> Quota {
    let [tasks, nano_cpus, memory_bytes] = Resource::ALL.map(|r| total(state, stack, r));
    Quota { tasks, nano_cpus, memory_bytes }
}

/// Rejects a service that grows beyond the quota. `state` has the new service. A stack that already
/// exceeds its quota can still make all changes that need no more than before.
pub(super) fn check(
    state: &State,
    stack: &Stack,
    principal: &Principal,
    (old, new): (Option<&Service>, &Service),
) -> Result<()> {
    let refuse = |text| Err(ControlError::Precondition(text));
    let grows = |r| demand(state, new, r) > old.map_or(0, |old| demand(state, old, r));
    for resource in Resource::ALL {
        let is_capped = resource == Resource::Tasks && principal.is_confined();
        let quota = resource.limit(stack.quota);
        let Some(limit) = quota.or(is_capped.then_some(DEPLOYER_TASKS_MAX)) else {
            continue;
        };
        let (name, limit_text) = (stack.name(), resource.format(limit));
        if let Some(why) = resource.unbounded(&new.spec).filter(|_| quota.is_some())
            && (old.is_none_or(|old| resource.unbounded(&old.spec) != Some(why))
                || grows(Resource::Tasks))
        {
            return refuse(format!(
                "service {:?} {why}, because stack {name} has a quota of {limit_text}",
                new.name()
            ));
        }
        if grows(resource)
            && let needed = total(state, stack, resource)
            && needed > limit
        {
            return refuse(format!(
                "stack {name} would need {}, and may use {limit_text}\nhint: reduce its replicas \
                 or limits first, or ask an admin for a larger quota",
                resource.format(needed)
            ));
        }
    }
    Ok(())
}

/// Describes how a stack exceeds its quota, which happens if the quota shrinks or nodes join.
pub(super) fn violation(state: &State, stack: &Stack) -> Option<String> {
    Resource::ALL.into_iter().find_map(|resource| {
        let limit = resource.limit(stack.quota)?;
        let (needed, quota) = (total(state, stack, resource), resource.format(limit));
        if needed > limit {
            return Some(format!(
                "needs {}, and has a quota of {quota}\nhint: reduce its replicas or limits, or \
                 raise the quota",
                resource.format(needed)
            ));
        }
        services_of(state, stack).find_map(|service| {
            let (name, why) = (service.name(), resource.unbounded(&service.spec)?);
            Some(format!(
                "has a quota of {quota}, so service {name} {why}\nhint: update the service"
            ))
        })
    })
}
