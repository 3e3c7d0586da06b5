//! Preserves parts of a service's spec across deploys, so that only a real change replaces tasks.

pub(crate) mod stored_specs;

use std::collections::HashSet;
use std::hash::Hash;

use compose::{IMAGE_LABEL, PLATFORM_LABEL};
use control_base::registry_login;
use control_base::stacks::UNAPPROVED_LABEL;
use docker_cli::spec::build::container_mut;
use types::image::qualified;
use types::route::{LABEL_PREFIX, Route};
use wire::api::update_status::UpdateState;
use wire::api::{ContainerSpec, Service, ServiceSpec};

use crate::Result;
use crate::spec::{container, label, normalized};

/// The values to preserve from the deployed service.
#[derive(Clone, Copy)]
pub(crate) struct Kept {
    /// The digest, if the file names the same image.
    pub image: bool,
    /// The registry login.
    pub credentials: bool,
}

/// Copies the values that the file omits, and the order of unchanged lists, from the deployed spec.
pub(crate) fn keep(kept: Kept, before: &ServiceSpec, spec: &mut ServiceSpec) -> Result<()> {
    let keeps_image = kept.image && names_same_image(before, spec);
    keep_replicas(before, spec);
    keep_derived_routes(before, spec);
    if let (Some(old), Some(new)) = (&before.endpoint, &mut spec.endpoint) {
        keep_order(&old.ports, &mut new.ports, Clone::clone);
    }

    let mut old = before.task.clone().unwrap_or_default();
    let new = spec.task.get_or_insert_default();
    new.force_update = old.force_update;

    stored_specs::keep_implied_log_driver(&old, new);

    keep_order(&old.networks, &mut new.networks, |network| {
        let mut aliases = network.aliases.clone();
        aliases.sort();
        let preferred = network.driver_attachment_opts.get(types::static_address::PREFERRED_OPTION);
        (network.target.clone(), aliases, network.addresses.clone(), preferred.cloned())
    });
    if let Some(placement) = old.placement.take()
        && keeps_image
        && !placement.platforms.is_empty()
    {
        new.placement.get_or_insert_default().platforms = placement.platforms;
    }

    let old = container_mut(&mut old)?;
    let new = container_mut(new)?;
    if keeps_image {
        new.image.clone_from(&old.image);
    }
    if kept.credentials {
        new.pull_options = old.pull_options.take();
    }

    let declared = new.mounts.clone();
    keep_lists(old, new);
    // Labels that were not worth a restart are added when the tasks are replaced anyway.
    if normalized(spec).map(|spec| spec.task) != normalized(before).map(|spec| spec.task) {
        container_mut(spec.task.get_or_insert_default())?.mounts = declared;
    }
    Ok(())
}

/// Copies the routes that the leader derived from Traefik's labels, so that their absence from the
/// file is not seen as a change. The leader discards them and derives them again.
fn keep_derived_routes(before: &ServiceSpec, spec: &mut ServiceSpec) {
    let is_derived = |(key, text): &(&String, &String)| {
        key.starts_with(LABEL_PREFIX) && text.parse().is_ok_and(|r: Route| r.router.is_some())
    };
    let labels = before.annotations.iter().flat_map(|old| &old.labels);
    for (key, text) in labels.filter(is_derived) {
        let labels = &mut spec.annotations.get_or_insert_default().labels;
        labels.entry(key.clone()).or_insert_with(|| text.clone());
    }
}

/// Keeps the number of replicas that the autoscaler has chosen.
fn keep_replicas(before: &ServiceSpec, spec: &mut ServiceSpec) {
    if let Some(mut new) = normalized(spec).filter(|new| new.options.autoscale.is_some()) {
        control::service::scaling::keep_replicas(normalized(before).as_ref(), &mut new);
        spec.mode = Some(new.mode.into());
    }
}

fn keep_lists(old: &ContainerSpec, new: &mut ContainerSpec) {
    keep_order(&old.env, &mut new.env, Clone::clone);
    keep_order(&old.groups, &mut new.groups, Clone::clone);
    keep_order(&old.ulimits, &mut new.ulimits, Clone::clone);
    keep_order(&old.secrets, &mut new.secrets, Clone::clone);
    keep_order(&old.configs, &mut new.configs, Clone::clone);
    let ignored = stored_specs::labels_to_ignore(&old.mounts);
    keep_order(&old.mounts, &mut new.mounts, |mount| stored_specs::without_labels(mount, ignored));
    // If a name has two addresses, the first wins, so the order matters.
    let names: HashSet<_> = new.hosts.iter().map(|line| line.split(' ').nth(1)).collect();
    if names.len() == new.hosts.len() {
        keep_order(&old.hosts, &mut new.hosts, Clone::clone);
    }
}

/// Tells the leader whether a spec may have a deployer's values. One that is deployed already has
/// the values that it had, so the label alone is never a change, whoever deploys.
pub(crate) fn label_approval(before: Option<&Service>, spec: &mut ServiceSpec, is_approved: bool) {
    // Comparing the specs is costly, and matters only if the label would change.
    let keeps_label = before.is_some_and(|service| {
        has_approval(service) != is_approved && is_unchanged_but_for_approval(service, spec)
    });
    set_approval(spec, if keeps_label { !is_approved } else { is_approved });
}

fn is_unchanged_but_for_approval(service: &Service, spec: &ServiceSpec) -> bool {
    let mut spec = spec.clone();
    set_approval(&mut spec, has_approval(service));

    let deployed = service.spec.as_ref().and_then(normalized);
    deployed.is_some_and(|old| Some(old) == normalized(&spec)) || refreshes_login(service, &spec)
}

fn has_approval(service: &Service) -> bool {
    let annotations = service.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    annotations.is_none_or(|annotations| !annotations.labels.contains_key(UNAPPROVED_LABEL))
}

fn set_approval(spec: &mut ServiceSpec, is_approved: bool) {
    let labels = &mut spec.annotations.get_or_insert_default().labels;
    if is_approved {
        labels.remove(UNAPPROVED_LABEL);
    } else {
        labels.insert(UNAPPROVED_LABEL.to_owned(), true.to_string());
    }
}

/// Whether the files of two deploys name the same image for the same platform, and the deployed
/// service still has it.
pub fn names_same_image(before: &ServiceSpec, spec: &ServiceSpec) -> bool {
    let named = |spec: &ServiceSpec| {
        let labels = &spec.annotations.as_ref()?.labels;
        let image = labels.get(IMAGE_LABEL)?.trim_end_matches(":latest");
        Some((image.to_owned(), labels.get(PLATFORM_LABEL).cloned()))
    };
    named(before) == named(spec) && has_named_image(before)
}

/// Whether a service has a version of the image in its label. `service update --image` leaves that
/// label as it is.
fn has_named_image(spec: &ServiceSpec) -> bool {
    let (Some(named), Some(container)) = (label(spec, IMAGE_LABEL), container(spec)) else {
        return false;
    };

    match named.split_once('@') {
        Some((_, digest)) => container.image.ends_with(digest),
        None => qualified(named) == qualified(&container.image),
    }
}

/// Returns whether a service is up to date. An unsuccessful update does not count, so it is
/// retried.
pub(crate) fn is_up_to_date(service: &Service, spec: &ServiceSpec) -> bool {
    let update = service.update_status.as_ref();
    let is_equal =
        normalized(spec).is_some_and(|new| Some(new) == service.spec.as_ref().and_then(normalized));
    // After its own failure action, a service has no previous spec, and reports that failure.
    let has_succeeded = |state| {
        state == UpdateState::Completed
            || (state == UpdateState::RollbackCompleted && service.previous_spec.is_some())
    };
    update.is_none_or(|update| has_succeeded(update.state()))
        && (is_equal || refreshes_login(service, spec))
}

/// Returns whether the only difference is a login that may equal the service's hidden one.
pub(crate) fn refreshes_login(service: &Service, spec: &ServiceSpec) -> bool {
    let old = service.spec.as_ref().and_then(normalized).filter(registry_login::is_hidden);
    old.zip(normalized(spec))
        .is_some_and(|(old, new)| old != new && registry_login::is_refresh(&old, &new))
}

/// Replaces `new` with `old` if both have the same items, as compared by their `normalized` form.
fn keep_order<T: Clone, K: Eq + Hash>(old: &[T], new: &mut Vec<T>, normalized: impl Fn(&T) -> K) {
    let set = |items: &[T]| items.iter().map(&normalized).collect::<HashSet<_>>();
    if set(old) == set(new) {
        old.clone_into(new);
    }
}
