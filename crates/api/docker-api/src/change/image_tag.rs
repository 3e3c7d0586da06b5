//! Gives an image without a digest the meaning that it has in Docker's swarm mode.
//!
//! | The request | The stored image |
//! |---|---|
//! | Creates the service, changes its image or raises `ForceUpdate` | What the registry has now |
//! | The same, if the lookup fails | The tag. An error if the service has a digest for it |
//! | Changes anything else | Unchanged |
//!
//! If projects have built the name, a service of a stack gets the image that the name means there.
//!
//! [`plan`] decides, the server asks the registry, and [`pin`] stores the answer. `show_as_sent`
//! hides the digest again. See [`types::pinned_tag`].

use cluster_state::State;
use control::image::meaning;
use control_base::lookup::{image_named, image_versions};
use control_base::registry_login;
use run_options::RunOptions;
use types::{Service, ServiceSpec, pinned_tag};
use wire::api::{self, task_spec::Runtime};

use super::service::container;
use crate::ApiError;

/// A tag whose digest the server must look up.
#[derive(PartialEq, Eq)]
pub struct Lookup {
    /// The image as the client named it.
    pub tag: String,
    /// The login for its registry, or an empty string.
    pub registry_auth: String,
    /// The service's present image, if that is this tag with a digest.
    pub current_image: Option<String>,
}

/// Refuses a spec whose tag must be resolved, if that would pass over a newer build.
///
/// # Errors
/// With the projects, and what to do.
pub fn check_builds(
    state: &State,
    old: Option<&Service>,
    spec: &api::ServiceSpec,
) -> Result<(), ApiError> {
    let Ok(wanted) = control::service::spec(Some(spec.clone())) else {
        return Ok(());
    };
    let tag = wanted.task.container().map_or("", |container| container.image.as_str());

    match meaning::project_of(&wanted) {
        Some(project) if is_registry_tag(tag) && kept_image(old, &wanted, tag).is_none() => {
            meaning::refuse_passing_over(state, project, tag).map_err(ApiError::invalid)
        }
        _ => Ok(()),
    }
}

/// Returns the image of a service if an update neither changes its tag nor is forced.
fn kept_image<'a>(old: Option<&'a Service>, wanted: &ServiceSpec, tag: &str) -> Option<&'a str> {
    let old = &old?.spec;
    let image = old.task.container()?.image.as_str();
    let is_kept = pinned_tag::of(old).unwrap_or(image) == tag
        && wanted.task.force_update <= old.task.force_update;
    is_kept.then_some(image)
}

/// Returns the lookup that a new spec needs. If the image stays the same, restores its digest.
pub fn plan(state: &State, old: Option<&Service>, spec: &mut api::ServiceSpec) -> Option<Lookup> {
    // The leader explains what is wrong with an invalid spec.
    let wanted = control::service::spec(Some(spec.clone())).ok()?;
    let tag = wanted.task.container()?.image.as_str();
    let has_pull_policy =
        RunOptions::of(&wanted.task).ok()?.is_some_and(|options| options.pull.is_some());
    if !is_registry_tag(tag) {
        return None;
    }

    let old_image = old.and_then(|old| Some(old.spec.task.container()?.image.as_str()));
    if let Some(old_image) = kept_image(old, &wanted, tag) {
        if !has_pull_policy {
            pin(spec, tag, old_image);
        }
        return None;
    }

    // An image that was pushed to the cluster takes the place of the registry's.
    let is_built = image_versions(state, tag).any(|image| image.projects().next().is_some());
    let is_stored = match meaning::project_of(&wanted) {
        // Under the plain name, a node has the build of whichever project came last.
        Some(project) if is_built => {
            let stored = meaning::preferred(state, project, tag);
            if let Some(stored) = stored {
                container(spec)?.image = stored.reference();
            }
            stored.is_some()
        }
        _ => image_named(state, tag).is_some(),
    };
    if is_stored || has_pull_policy {
        return None;
    }

    let current_image = old_image.filter(|image| pinned_tag::label_value(tag, image).is_some());
    Some(Lookup {
        tag: tag.to_owned(),
        registry_auth: registry_login::effective(old, &wanted),
        current_image: current_image.map(str::to_owned),
    })
}

fn is_registry_tag(image: &str) -> bool {
    let is_id = types::image::Sha256::from_hex(image).is_some() || image.starts_with("sha256:");
    !is_id
        && !image.contains('@')
        && !types::image::is_stored(image)
        && validate::parse_image(image).is_ok()
}

/// Stores `image` in a spec, if it is `tag` with a digest.
pub fn pin(spec: &mut api::ServiceSpec, tag: &str, image: &str) {
    if let Some(value) = pinned_tag::label_value(tag, image)
        && let Some(container) = container(spec)
    {
        image.clone_into(&mut container.image);
        spec.annotations.get_or_insert_default().labels.insert(pinned_tag::LABEL.to_owned(), value);
    }
}

/// Reverses [`pin`].
pub(crate) fn show_as_sent(spec: &mut api::ServiceSpec) {
    if let (Some(annotations), Some(task)) = (&mut spec.annotations, &mut spec.task) {
        show_task_as_sent(&annotations.labels, task);
        annotations.labels.remove(pinned_tag::LABEL);
    }
}

/// Removes the digest that [`pin`] has added from a task spec.
pub(crate) fn show_task_as_sent(service_labels: &types::Labels, task: &mut api::TaskSpec) {
    if let Some(Runtime::Container(container)) = &mut task.runtime
        && let Some(tag) = pinned_tag::sent_name(service_labels, &container.image)
    {
        tag.clone_into(&mut container.image);
    }
}

#[cfg(test)]
mod tests {
    use types::container::PullOptions;
    use types::{Annotations, ServiceId};

    use super::*;

    const TAG: &str = "one.test/app";
    const PINNED: &str = "one.test/app:latest@sha256:01";

    fn sent(image: &str, force_update: u64) -> api::ServiceSpec {
        let mut spec =
            ServiceSpec { annotations: Annotations::named("app"), ..ServiceSpec::default() };
        spec.task.force_update = force_update;
        let container = spec.task.container_mut().unwrap();
        container.image = image.to_owned();
        container.pull_options = Some(PullOptions { registry_auth: "login".to_owned() });
        (&spec).into()
    }

    fn deployed() -> Service {
        let mut spec = sent(TAG, 1);
        pin(&mut spec, TAG, PINNED);
        Service::new(ServiceId::MAX, control::service::spec(Some(spec)).unwrap())
    }

    fn update(spec: &mut api::ServiceSpec) -> Option<Lookup> {
        plan(&State::default(), Some(&deployed()), spec)
    }

    #[test]
    fn a_spec_reads_back_as_sent_and_keeps_its_digest_when_it_is_sent_again() {
        let stored = api::ServiceSpec::from(&*deployed().spec);
        let mut spec = stored.clone();
        assert_eq!(container(&mut spec).unwrap().image, PINNED);

        show_as_sent(&mut spec);
        assert_eq!(spec, sent(TAG, 1));

        assert!(update(&mut spec).is_none());
        assert_eq!(spec, stored);
    }

    #[test]
    fn a_forced_update_looks_the_tag_up_and_knows_the_digest_that_it_would_replace() {
        let lookup = update(&mut sent(TAG, 2)).unwrap();
        assert_eq!(lookup.current_image.as_deref(), Some(PINNED));
        assert_eq!(lookup.registry_auth, "login");
    }

    #[test]
    fn another_registry_gets_neither_the_login_nor_the_digest() {
        let lookup = update(&mut sent("two.test/app", 1)).unwrap();
        assert_eq!(lookup.current_image, None);
        assert_eq!(lookup.registry_auth, "");
    }

    #[test]
    fn digests_ids_and_pull_policies_are_left_alone() {
        let id = "ab".repeat(32);
        for image in [format!("app@sha256:{id}"), format!("sha256:{id}"), id] {
            assert!(update(&mut sent(&image, 2)).is_none(), "{image}");
        }

        let mut spec = sent(TAG, 2);
        container(&mut spec).unwrap().labels.insert(run_options::label("pull"), "never".into());
        assert!(update(&mut spec).is_none());
    }
}
