//! Reports the services that run an earlier image on newer data, whether the image has returned or
//! the data.

use std::time::Duration;

use admission::former_writers;
use admission::left_data::written_volumes;
use cluster_state::State;
use control::hint;
use types::naming::STACK_LABEL;
use types::operation::Phase;
use types::service::UpdateState;
use types::{Service, ServiceSpec, Timestamp};
use volume_claims::applications::{can_return, has_kept_files, may_have_run};
use volume_claims::upgrades::{changes_image_on_data, compare_versions, image_of};
use volume_claims::writers::Trail;
use wire::swarm::v1::Problem;

use super::problem::problem;

/// For how long a downgrade is reported, unless the service is updated earlier.
const REPORT_TIME: Duration = Duration::from_secs(24 * 3600);

pub(super) fn problems(state: &State, now: Timestamp) -> impl Iterator<Item = Problem> {
    let downgraded =
        state.services().iter().filter(move |service| is_downgraded(state, service, now));
    downgraded.map(|service| {
        let name = &service.spec.annotations.name;
        let text = format!(
            "service {name} has returned to an earlier image, on data that a later one may have \
             changed\nhint: {}; if the data is damaged, restore a backup or a snapshot",
            hint::logs(name)
        );
        problem("image-downgraded", false, ("service", name), &text)
    })
}

fn is_downgraded(state: &State, service: &Service, now: Timestamp) -> bool {
    if service.spec.mode.is_job() {
        return false;
    }

    let trails = Trail::all(state, &service.spec);
    if trails.is_empty() {
        return do_specs_show_downgrade(state, service, now);
    }
    trails.iter().any(|trail| ends_in_downgrade(state, service, trail, now))
}

/// Returns whether the service's image has recently started after a later one.
fn ends_in_downgrade(state: &State, service: &Service, trail: &Trail<'_>, now: Timestamp) -> bool {
    let image = image_of(&service.spec);
    let Some(last) = trail.last().filter(|last| last.image == image) else {
        return false;
    };
    if is_updated_since(state, service, trail) || now.since(last.started_at) > REPORT_TIME {
        return false;
    }

    let images: Vec<_> = trail.writers.iter().map(|writer| writer.image.as_str()).collect();
    let &[.., replaced, _] = images.as_slice() else {
        return false;
    };
    if can_return(state, service, image, replaced) {
        return false;
    }

    match compare_versions(image, replaced) {
        Some(order) => order.is_lt(),
        None => {
            is_used_before(&images, image, replaced)
                || was_released_before(state, &service.spec, replaced)
        }
    }
}

/// Returns whether the service has been updated after its image had returned to the data.
fn is_updated_since(state: &State, service: &Service, trail: &Trail<'_>) -> bool {
    let (Some(update), [.., replaced, last]) = (&service.update_status, trail.writers.as_slice())
    else {
        return false;
    };

    // A task that has outlived a one-off command counts as the writer from the next change of its
    // service. The update that follows from that change is the first start on the migrated data.
    let is_between =
        |created_at| replaced.started_at < created_at && created_at < update.started_at;
    let has_started_before = replaced.has_run
        || state.tasks().of_service(service.id).any(|task| is_between(task.meta.created_at));
    update.started_at > last.started_at && has_started_before
}

/// Decides for data that has no record of its writers.
fn do_specs_show_downgrade(state: &State, service: &Service, now: Timestamp) -> bool {
    let spec = &service.spec;
    let update = service.update_status.as_ref();
    let changed_at = update.map_or(service.meta.created_at, |update| update.started_at);
    if now.since(changed_at) > REPORT_TIME || has_returned_with_data(state, spec, changed_at) {
        return false;
    }
    let Some(update) = update else {
        return former_writers::had_later_image(state, spec);
    };

    let Some(replaced) = spec_that_ran_before(state, service, changed_at) else {
        return false;
    };
    if !changes_image_on_data(state, replaced, spec)
        || has_kept_files(state, service, image_of(replaced))
    {
        return false;
    }

    let is_rollback = matches!(
        update.state,
        UpdateState::RollbackStarted | UpdateState::RollbackPaused | UpdateState::RollbackCompleted
    );
    match compare_versions(image_of(spec), image_of(replaced)) {
        Some(order) => order.is_lt(),
        None => is_rollback || was_released_before(state, spec, image_of(replaced)),
    }
}

/// Returns whether a rollback has restored all volumes of the service, with its change or later.
fn has_returned_with_data(state: &State, spec: &ServiceSpec, changed_at: Timestamp) -> bool {
    let stack = spec.annotations.labels.get(STACK_LABEL);
    let mut releases = stack.into_iter().flat_map(|stack| state.releases_of(stack));

    releases.any(|release| {
        let is_restored = |volume: &String| {
            state
                .snapshot_restores(release.id)
                .any(|restore| restore.volume == *volume && restore.phase == Phase::Done)
        };
        let volumes = written_volumes(state, Some(spec));
        (release.is_active() || changed_at <= release.finished_at)
            && !volumes.is_empty()
            && volumes.iter().all(is_restored)
    })
}

/// Returns the spec of the last task that ran before `time`.
fn spec_that_ran_before<'a>(
    state: &'a State,
    service: &'a Service,
    time: Timestamp,
) -> Option<&'a ServiceSpec> {
    let earlier_tasks =
        || state.tasks().of_service(service.id).filter(|task| task.meta.created_at < time);
    if earlier_tasks().next().is_some() {
        let last = earlier_tasks()
            .filter(|task| may_have_run(task))
            .max_by_key(|task| task.meta.created_at);
        return last.map(|task| &*task.service_spec);
    }

    // An image that crashes on the data soon pushes those tasks out of the task history. An
    // automatic rollback keeps no previous spec, but its release has the spec that failed.
    let previous = service.previous_spec.as_deref().filter(|previous| **previous != *service.spec);
    previous.or_else(|| released_specs(state, &service.spec).pop())
}

/// Returns whether the releases of a service had the image of `spec` before the `other` image.
fn was_released_before(state: &State, spec: &ServiceSpec, other: &str) -> bool {
    let released: Vec<_> = released_specs(state, spec).into_iter().map(image_of).collect();
    is_used_before(&released, image_of(spec), other)
}

/// Returns whether the first use of an image in a history precedes that of the `other` image.
fn is_used_before(history: &[&str], image: &str, other: &str) -> bool {
    let first_use = |wanted: &str| history.iter().position(|used| *used == wanted);
    first_use(image).zip(first_use(other)).is_some_and(|(first, second)| first < second)
}

/// Returns the specs that a service has in the kept releases, oldest first.
fn released_specs<'a>(state: &'a State, spec: &ServiceSpec) -> Vec<&'a ServiceSpec> {
    let Some(stack) = spec.annotations.labels.get(STACK_LABEL) else {
        return Vec::new();
    };

    let releases = state.releases_of(stack).into_iter().rev();
    releases.filter_map(|release| release.member(&spec.annotations.name)?.spec.as_deref()).collect()
}
