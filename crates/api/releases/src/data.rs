//! Facts about the jobs and the data of a release's services.

use cluster_state::State;
use control::service::conversion::may_be_half_converted;
pub(super) use control::service::conversion::tasks_on_image;
use types::release::Release;
use types::replication::MemberStage;
use types::task::RestartCondition;
use types::{Service, ServiceSpec, TaskState};
use volume_claims::applications::{has_kept_files, was_left_in_place};
use volume_claims::upgrades::{is_upgrade, written_places};
use volume_replication::{Conversion, conversion_of};

use super::image_of;
use super::monitor::Verdict;

/// Returns whether each update of a service with this spec runs its tasks to completion.
pub(super) fn is_one_time_job(spec: &ServiceSpec) -> bool {
    spec.mode.is_job() && spec.options.schedule.is_none()
}

/// Like [`is_one_time_job`], but also true for a service whose tasks have all completed. Many
/// compose files declare their migration as such a service.
pub(super) fn runs_once(state: &State, service: &Service) -> bool {
    if service.spec.mode.is_job() {
        return is_one_time_job(&service.spec);
    }

    let tasks = || state.tasks().of_service(service.id);
    let restart = service.spec.task.restart.as_ref();
    restart.is_some_and(|restart| restart.condition != RestartCondition::Any)
        && service.spec.options.stopped.is_none()
        && tasks().any(|task| task.status.has_finished())
        && !tasks().any(|task| task.is_runnable() && !task.status.state.is_terminal())
}

/// Returns whether a volume of the service is being copied to or from its replicated form, which
/// takes as long as its size requires.
pub(super) fn is_being_copied(state: &State, service: &Service) -> bool {
    let is_exported = volume_claims::named_volumes(&service.spec).any(|mount| {
        let group = state.replication_group_of(&mount.source);
        let member = group.and_then(|group| group.spec.volumes.get(&mount.source));
        member.is_some_and(|member| member.stage == MemberStage::Exporting)
    });
    is_exported || conversion_of(state, service) == Some(Conversion::Copying)
}

/// Corrects the verdict on a service whose data is being replicated. Its old tasks keep running
/// meanwhile, and the volume of an image needs no new ones, so the tasks do not show the progress.
pub(super) fn await_conversion(state: &State, service: &Service, verdict: Verdict) -> Verdict {
    match (conversion_of(state, service), verdict) {
        (_, failed @ Verdict::Failed(_)) => failed,
        (Some(Conversion::Blocked(why)), _) => Verdict::Failed(why),
        (Some(_), _) if state.tasks().of_service(service.id).any(|task| task.is_runnable()) => {
            Verdict::Starting
        }
        (_, verdict) => verdict,
    }
}

/// Returns whether the tasks of a spec write data that outlives them.
pub(super) fn has_data(state: &State, spec: &ServiceSpec) -> bool {
    !written_places(spec).is_empty() || volume_claims::has_image_volumes(state, spec)
}

/// Returns whether a service has started a different image from that of `earlier` on its data.
/// Without an earlier spec, the `superseded` release has created the service.
pub(super) fn may_have_upgraded(
    state: &State,
    service: &Service,
    earlier: Option<&ServiceSpec>,
    superseded: Option<&Release>,
) -> bool {
    let spec = &service.spec;
    let changes_image = match earlier {
        Some(earlier) => image_of(earlier) != image_of(spec) && has_data(state, spec),
        None => superseded.is_some_and(|release| {
            let member = release.member(&spec.annotations.name);
            member.is_some_and(|member| is_upgrade(state, release, member))
        }),
    };

    let runs = tasks_on_image(state, service).any(|task| task.status.state == TaskState::Running);
    changes_image
        && !has_kept_files(state, service, image_of(spec))
        && (runs
            || was_left_in_place(state, spec, image_of(spec))
            || may_be_half_converted(state, service))
}
