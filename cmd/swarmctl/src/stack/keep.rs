//! What a service keeps when its stack is deployed again, so that only a change of meaning
//! replaces tasks.

use std::collections::HashSet;
use std::hash::Hash;

use compose::{IMAGE_LABEL, STACK_LABEL};
use wire::api::update_status::UpdateState;
use wire::api::{Mount, Service, ServiceSpec};

use crate::error::Result;
use crate::service::create::CreateArgs;
use crate::spec::build::container_mut;
use crate::spec::mode;

/// Takes over what a file does not say, or says in another order.
pub(super) fn keep(line: &CreateArgs, before: &ServiceSpec, spec: &mut ServiceSpec) -> Result<()> {
    let keeps_image = names_image(before, line.image()) && line.spec.no_resolve_image;
    if let (Some(old), Some(new)) = (&before.endpoint, &mut spec.endpoint) {
        keep_order(&old.ports, &mut new.ports, Clone::clone);
    }
    let mut old = before.task.clone().unwrap_or_default();
    let new = spec.task.get_or_insert_default();
    new.force_update = old.force_update;
    // Release 0.1.0 stored this for options without a driver; the same file must replace no task.
    if let (Some(old), Some(new)) = (&old.log_driver, &mut new.log_driver)
        && new.name.is_empty()
        && old.name == "json-file"
        && old.options == new.options
    {
        new.name.clone_from(&old.name);
    }
    keep_order(&old.networks, &mut new.networks, |network| {
        let mut aliases = network.aliases.clone();
        aliases.sort();
        (network.target.clone(), aliases)
    });
    if let Some(placement) = old
        .placement
        .take()
        .filter(|p| keeps_image && !p.platforms.is_empty())
    {
        new.placement.get_or_insert_default().platforms = placement.platforms;
    }
    let (old, new) = (container_mut(&mut old)?, container_mut(new)?);
    if keeps_image {
        new.image.clone_from(&old.image);
    }
    if !line.spec.with_registry_auth {
        new.pull_options = old.pull_options.take();
    }
    keep_order(&old.env, &mut new.env, Clone::clone);
    keep_order(&old.groups, &mut new.groups, Clone::clone);
    keep_order(&old.ulimits, &mut new.ulimits, Clone::clone);
    keep_order(&old.secrets, &mut new.secrets, Clone::clone);
    keep_order(&old.configs, &mut new.configs, Clone::clone);
    keep_order(&old.mounts, &mut new.mounts, without_stack_label);
    // Of two addresses for one name the first counts.
    let names: HashSet<_> = new
        .hosts
        .iter()
        .map(|line| line.split(' ').nth(1))
        .collect();
    if names.len() == new.hosts.len() {
        keep_order(&old.hosts, &mut new.hosts, Clone::clone);
    }
    Ok(())
}

/// Whether the file that a service was deployed from named this image.
pub(super) fn names_image(before: &ServiceSpec, image: &str) -> bool {
    let named = before
        .annotations
        .as_ref()
        .and_then(|all| all.labels.get(IMAGE_LABEL));
    named
        .is_some_and(|named| named.trim_end_matches(":latest") == image.trim_end_matches(":latest"))
}

/// Whether an update to this spec would do nothing. That of a job runs it again, and that of a
/// service whose last update did not succeed tries again.
pub(super) fn is_unchanged(service: &Service, spec: &ServiceSpec) -> bool {
    let meaning = |spec: Option<&ServiceSpec>| control::service::spec(spec.cloned()).ok();
    let update = service.update_status.as_ref();
    !mode::is_job(spec.mode.as_ref())
        && update.is_none_or(|update| update.state() == UpdateState::Completed)
        && meaning(Some(spec)).is_some_and(|new| Some(new) == meaning(service.spec.as_ref()))
}

fn keep_order<T: Clone, K: Eq + Hash>(old: &[T], new: &mut Vec<T>, meaning: impl Fn(&T) -> K) {
    let set = |items: &[T]| items.iter().map(&meaning).collect::<HashSet<_>>();
    if set(old) == set(new) {
        old.clone_into(new);
    }
}

/// A volume gets its labels when it is made: new tasks would not give it the one that it lacks.
fn without_stack_label(mount: &Mount) -> String {
    let mut mount = mount.clone();
    mount
        .volume_options
        .get_or_insert_default()
        .labels
        .remove(STACK_LABEL);
    format!("{mount:?}")
}
