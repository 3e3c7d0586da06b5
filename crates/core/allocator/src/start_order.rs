//! Start order (`depends_on`): holds back a service's tasks until its dependencies are met.
//!
//! Only the first start of a slot is held back, regardless of what happens to the dependencies
//! later. A job waits again in each run. A job that will never run holds nothing back.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use cluster_state::State;
use types::message::{NOT_RUN_YET, WAITS_FOR_SERVICE, WRONG_MODE, quote_status};
use types::naming::STACK_LABEL;
use types::options::{Dependency, DependencyCondition};
use types::release::{MemberAction, RELEASES_KEPT};
use types::service::UpdateState;
use types::{Service, ServiceMode, ServiceSpec, SlotKey, Task, TaskState};

/// A dependency that is not met.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnmetDependency {
    /// The name of the service that is depended on.
    pub service: String,
    /// The required condition.
    pub condition: DependencyCondition,
    /// What is missing.
    pub missing: UnmetReason,
    /// How many other dependencies are unmet too.
    pub others: usize,
}

/// The reason why a dependency is not met.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UnmetReason {
    /// The service does not exist.
    Service,
    /// The condition is impossible: a job is never healthy, and a service never completes.
    OtherMode,
    /// The scheduled job has not run yet.
    FirstRun,
    /// Too few tasks meet the condition.
    Tasks {
        /// The number of tasks that meet it.
        have: u64,
        /// The required number, or `None` for a global service without tasks.
        wanted: Option<u64>,
        /// The name, state and error of the first task that does not meet it.
        first: Option<String>,
    },
}

/// Returns the first unmet dependency of a spec, or `None` if its tasks may start.
pub fn unmet_dependency(view: &State, spec: &ServiceSpec) -> Option<UnmetDependency> {
    let mut unmet = spec.options.depends_on.iter().filter_map(|dependency| {
        let reason = missing(view, dependency)?;
        (!will_never_run(view, spec, dependency)).then_some((dependency, reason))
    });

    let (dependency, missing) = unmet.next()?;
    Some(UnmetDependency {
        service: dependency.service.clone(),
        condition: dependency.condition,
        missing,
        others: unmet.count(),
    })
}

fn missing(view: &State, dependency: &Dependency) -> Option<UnmetReason> {
    let Some(service) = view.services().by_name(&dependency.service).next() else {
        return Some(UnmetReason::Service);
    };

    let is_job = service.spec.mode.is_job();
    match dependency.condition {
        DependencyCondition::Healthy if is_job => Some(UnmetReason::OtherMode),
        DependencyCondition::Completed if !is_job => Some(UnmetReason::OtherMode),
        DependencyCondition::Started if is_for_no_node(view, &service.spec) => None,
        DependencyCondition::Healthy => {
            missing_tasks(view, service, TaskState::Running..=TaskState::Running)
        }
        DependencyCondition::Completed | DependencyCondition::Started => {
            let run = service.job_status.unwrap_or_default().iteration;
            let scheduled = service.spec.options.schedule.is_some();
            if scheduled && run == 0 {
                return Some(UnmetReason::FirstRun);
            }

            let first = match dependency.condition {
                DependencyCondition::Started => TaskState::Starting,
                _ => TaskState::Complete,
            };
            missing_tasks(view, service, first..=TaskState::Complete)
        }
    }
}

/// Whether a dependency is a job that its stack has given up. A rollback neither runs a job nor
/// creates one again, so the restored version of the application must not wait for it.
fn will_never_run(view: &State, dependent: &ServiceSpec, dependency: &Dependency) -> bool {
    match view.services().by_name(&dependency.service).next() {
        Some(job) => dependency.condition != DependencyCondition::Healthy && is_cancelled(job),
        None => is_job_of_earlier_release(view, dependent, dependency),
    }
}

/// Whether a rollback has stopped a one-time job. A stop by hand leaves no rollback status.
fn is_cancelled(service: &Service) -> bool {
    let spec = &service.spec;
    let update = service.update_status.as_ref().map(|status| status.state);

    spec.mode.is_job()
        && spec.options.schedule.is_none()
        && spec.options.stopped.is_some()
        && matches!(update, Some(UpdateState::RollbackStarted | UpdateState::RollbackCompleted))
}

/// Whether a missing dependency is a job of the dependent's stack that its releases no longer have.
fn is_job_of_earlier_release(view: &State, dependent: &ServiceSpec, job: &Dependency) -> bool {
    let Some(stack) = dependent.annotations.labels.get(STACK_LABEL) else {
        return false;
    };
    let releases = view.releases_of(stack);
    if let Some(member) = releases.iter().find_map(|release| release.member(&job.service)) {
        return member.runs_once && member.action == MemberAction::Remove;
    }

    // Each release lists all services of its stack, so the job is older than the kept history.
    releases.len() >= RELEASES_KEPT
        && job.condition == DependencyCondition::Completed
        && job.service.starts_with(&format!("{stack}_"))
}

/// Whether no node satisfies the constraints of a global service. It then counts as a service with
/// zero replicas.
fn is_for_no_node(view: &State, spec: &ServiceSpec) -> bool {
    let placement = spec.task.placement.as_ref().filter(|_| spec.mode.is_global());
    let mut nodes = view.nodes().iter().filter(|node| !node.is_witness());
    placement.is_some_and(|p| !nodes.any(|node| constraint::check_all(&p.constraints, node)))
}

/// Checks that every slot of a service has a task in one of the `goal` states.
fn missing_tasks(
    view: &State,
    service: &Service,
    goal: RangeInclusive<TaskState>,
) -> Option<UnmetReason> {
    let mut reached = BTreeSet::new();
    let mut live = Vec::new();
    for task in view.tasks().of_service(service.id).filter(|task| counts(service, task)) {
        if view.is_absent_global(task) {
            continue;
        }
        let lacks_health = *goal.start() == TaskState::Running && task.is_unhealthy_replica();
        if goal.contains(&task.status.state) && !view.is_stranded(task) && !lacks_health {
            reached.insert(SlotKey::of(task));
        } else if task.desired_state <= TaskState::Complete || task.status.has_failed() {
            live.push(task);
        }
    }
    live.retain(|task| !reached.contains(&SlotKey::of(task)));

    let have = reached.len() as u64;
    let wanted = match service.spec.mode {
        ServiceMode::Replicated { replicas } => Some(replicas),
        ServiceMode::ReplicatedJob { total_completions, .. } => Some(total_completions),
        // The orchestrator creates a task on every eligible node, so count the slots with tasks.
        ServiceMode::Global | ServiceMode::GlobalJob => {
            let open: BTreeSet<_> = live.iter().map(|task| SlotKey::of(task)).collect();
            Some(have + open.len() as u64).filter(|n| *n > 0)
        }
    };

    let newest = |task: &&&Arc<Task>| (SlotKey::of(task), Reverse(task.meta.created_at));
    let first = live.iter().min_by_key(newest).map(|task| describe(task));
    (wanted.is_none_or(|wanted| have < wanted)).then_some(UnmetReason::Tasks {
        have,
        wanted,
        first,
    })
}

/// Whether a task counts toward its service's condition: it is not stopping or, for a job, belongs
/// to the current run.
fn counts(service: &Service, task: &Task) -> bool {
    if service.spec.mode.is_job() {
        task.job_iteration == Some(service.job_status.unwrap_or_default().iteration)
            && task.desired_state < TaskState::Remove
    } else {
        task.desired_state <= TaskState::Running
    }
}

fn describe(task: &Task) -> String {
    let service = &task.service_annotations().name;
    let state = task.status.state;
    let name = format!("{service}.{}", SlotKey::of(task));
    quote_status(&name, state, &task.status.err)
}

/// Whether an earlier task of the slot was allocated. For a job, only the same run counts.
pub(crate) fn has_started_before(view: &State, task: &Task) -> bool {
    let Some(service) = task.service_id else {
        return true;
    };
    let mut earlier = view.tasks().of_slot(service, task.slot).filter(|t| {
        t.id != task.id
            && SlotKey::of(t) == SlotKey::of(task)
            && t.job_iteration == task.job_iteration
            // Skip failed tasks that remain as history after a scale to 0.
            && !(t.desired_state == TaskState::Remove && t.status.has_failed())
    });
    earlier.any(was_allocated)
}

/// Whether a task is known to have been allocated. One that was shut down before any agent reported
/// on it may not have been.
fn was_allocated(task: &Arc<Task>) -> bool {
    match task.status.state {
        TaskState::New => false,
        TaskState::Shutdown => {
            let is_numbered = !task.service_spec.mode.is_global();
            task.status.applied_at.is_set() || (is_numbered && task.node_id.is_some())
        }
        _ => true,
    }
}

impl fmt::Display for UnmetDependency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = &self.service;
        let goal = self.condition;
        match &self.missing {
            UnmetReason::Service => {
                write!(f, "{WAITS_FOR_SERVICE}{service}, which does not exist")?
            }
            UnmetReason::OtherMode => {
                let (is, instead) = match goal {
                    DependencyCondition::Completed => ("not a job", DependencyCondition::Healthy),
                    _ => ("a job", DependencyCondition::Completed),
                };
                write!(
                    f,
                    "{WAITS_FOR_SERVICE}{service} to be {goal}{WRONG_MODE}{is}: depend on \
                     {service}:{instead}"
                )?;
            }
            UnmetReason::FirstRun => {
                write!(f, "{WAITS_FOR_SERVICE}{service} to be {goal}: {NOT_RUN_YET}")?
            }
            UnmetReason::Tasks { have, wanted, first } => {
                write!(f, "{WAITS_FOR_SERVICE}{service} to be {goal}: ")?;
                match wanted {
                    Some(wanted) => write!(f, "{have} of {wanted} tasks are")?,
                    None => f.write_str("it has no task yet")?,
                }
                if let Some(first) = first {
                    write!(f, ", {first}")?;
                }
            }
        }

        match self.others {
            0 => Ok(()),
            1 => f.write_str(" (and for 1 other service)"),
            n => write!(f, " (and for {n} other services)"),
        }
    }
}
