//! What the projects that have built an image are: checkouts that only build, or environments.

use cluster_state::State;
use types::StoredImage;
use types::image::{Builder, ReplacedBuild, STAGING_TIME};
use types::one_off::OneOff;

use super::builds::is_released;
use super::meaning::project_of;

/// Returns whether a project has services now. The job of `compose run` is not one.
pub(super) fn is_deployed(state: &State, project: &str) -> bool {
    let mut specs = state.services().iter().map(|service| &service.spec);
    specs.any(|spec| project_of(spec) == Some(project) && OneOff::of(spec).is_none())
}

/// Returns whether anything shows that a project is deployed, or once was.
pub(super) fn was_deployed(state: &State, project: &str) -> bool {
    let remembers_it = |image: &StoredImage| {
        image.released_by.contains(project)
            || image.builds.get(project).is_some_and(|build| build.builder == Builder::Environment)
    };
    is_deployed(state, project)
        || !state.releases_of(project).is_empty()
        || state.stored_images().iter().any(|image| remembers_it(image))
}

/// Returns whether a release of a project has used an image.
pub(super) fn has_deployed(state: &State, project: &str, image: &StoredImage) -> bool {
    image.released_by.contains(project) || is_released(state, project, &image.reference())
}

/// Returns the build to which the tag of a project points, and then those that it has replaced,
/// as far as their pipelines may still be running.
pub(super) fn recent_builds(
    state: &State,
    project: &str,
    image: &StoredImage,
) -> Vec<ReplacedBuild> {
    let Some(build) = image.builds.get(project) else {
        return Vec::new();
    };

    let current = build.tagged_at.map(|tagged_at| ReplacedBuild {
        reference: image.reference(),
        revision: build.revision.clone(),
        checkout: build.checkout.clone(),
        tagged_at,
    });
    let builds = current.into_iter().chain(build.replaced.iter().cloned());
    builds.filter(|build| state.time() < build.tagged_at.plus(STAGING_TIME)).collect()
}
