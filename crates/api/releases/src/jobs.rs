//! Ends the attempts of a migration when its release is rolled back.
//!
//! A rollback runs no job, and does not interrupt an attempt. It *cancels* a run that has not
//! completed: the job gets its earlier spec and is stopped. The allocator does not wait for such a
//! job, and the next deploy starts it again.

use std::sync::Arc;

use cluster_state::State;
use control::service::progress::Progress;
use control_base::lookup::service_named;
use types::release::{MemberState, Release};
use types::task::RestartCondition;
use types::{Service, ServiceSpec, Task, TaskState};

use super::editor::{Edit, Editor};

/// How far the current run of a migration is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Run {
    /// No task has been started.
    NotBegun,
    UnderWay,
    /// An attempt has failed, and no other is running.
    Failing,
    /// It has completed, or the job is stopped.
    Over,
}

impl Run {
    pub(super) fn of(state: &State, service: &Service) -> Self {
        if service.spec.options.stopped.is_some() || service.spec.options.schedule.is_some() {
            return Self::Over;
        }

        let is_attempt = |task: &Arc<Task>| {
            task.is_active() && task.is_runnable() && task.desired_state >= TaskState::Running
        };
        if state.tasks().of_service(service.id).any(is_attempt) {
            return Self::UnderWay;
        }

        let progress = Progress::new(service.id).message(&Arc::new(state.clone()), 1);
        if progress.converged {
            Self::Over
        } else if progress.tasks_failed > 0 {
            Self::Failing
        } else if progress.tasks_completed > 0 {
            Self::UnderWay
        } else {
            Self::NotBegun
        }
    }
}

/// Returns the edit that cancels the run of a job. It keeps its current spec if it has no earlier
/// one of the same kind.
pub(super) fn cancel(service: &Service, earlier: Option<&Arc<ServiceSpec>>) -> Edit {
    let is_same_kind = |spec: &&Arc<ServiceSpec>| {
        spec.mode.is_job() == service.spec.mode.is_job() && spec.options.schedule.is_none()
    };
    Edit::Cancel(earlier.filter(is_same_kind).unwrap_or(&service.spec).clone())
}

/// Cancels the unfinished migrations in a manual rollback. Returns whether it has to wait for an
/// attempt that another one could follow.
pub(super) fn cancel_unfinished(editor: &mut Editor<'_>, release: &mut Release) -> bool {
    let state = editor.draft.state().clone();
    let mut edits = Vec::new();
    let mut must_wait = false;

    for (index, member) in release.members.iter().enumerate() {
        let is_left = matches!(member.state, MemberState::KeptJob | MemberState::Unchanged);
        if member.runs_once
            && is_left
            && let Some(service) = service_named(&state, &member.name)
        {
            match Run::of(&state, service) {
                Run::NotBegun | Run::Failing => {
                    edits.push((index, cancel(service, member.spec.as_ref())))
                }
                Run::UnderWay => {
                    let is_later_version = member.state == MemberState::KeptJob;
                    must_wait |= has_failed_attempt(&state, service)
                        || (is_later_version && retries(&service.spec));
                }
                Run::Over => {}
            }
        }
    }

    for (edit, _) in editor.apply_all(release, edits) {
        release.members[edit.0].error = editor.explain(release, &edit);
        release.members[edit.0].state = MemberState::Failed;
    }
    must_wait
}

fn retries(spec: &ServiceSpec) -> bool {
    spec.task.restart.as_ref().is_none_or(|policy| policy.condition != RestartCondition::None)
}

fn has_failed_attempt(state: &State, service: &Service) -> bool {
    let Some(run) = service.job_status else {
        return false;
    };
    let mut tasks = state.tasks().of_service(service.id);
    tasks.any(|task| task.job_iteration == Some(run.iteration) && task.status.has_failed())
}
