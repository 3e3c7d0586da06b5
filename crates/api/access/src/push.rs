//! Who may push to a repository of the image store, and what a push does to its ownership.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Record, State};
use privileges::escalation::{privilege, privileged_users};
use privileges::images;
use privileges::images::{image_of, repository_of};
use privileges::verdict::ADOPT_HINT;
use types::ServiceSpec;
use types::access::Stack;
use types::image::{self, Manifest};

use super::{Principal, Result, forbid};

/// Returns the stack that owns the repository after a deployer's push.
pub(super) fn authorize<'a>(
    state: &'a State,
    principal: &Principal,
    manifest: &Manifest,
) -> Result<&'a Arc<Stack>> {
    let stack = require_writable(state, principal, &repository_of(manifest))?;

    // An engine that has an image does not read its layers again. A deployer who knows only the ID
    // of another stack's image could otherwise run it.
    let stored = state.stored_images().iter().map(|image| &image.manifest);
    let copies: Vec<_> =
        stored.filter(|other| other.config.digest == manifest.config.digest).collect();
    let is_own = |copy: &Manifest| {
        images::stack_of(state, &repository_of(copy)).is_some_and(|stack| principal.has(stack))
    };
    // An image stays the stack's own after an admin has copied it to another project.
    let repository = repository_of(manifest);
    if copies.iter().any(|copy| repository_of(copy) == repository) || copies.into_iter().all(is_own)
    {
        return Ok(stack);
    }

    let name = repository.trim_start_matches(image::PREFIX);
    forbid(format!("image {name:?} is an image of another stack under a new name"))
}

/// Returns the deployer's stack if they may change what the tags of a repository mean.
pub(super) fn require_writable<'a>(
    state: &'a State,
    principal: &Principal,
    repository: &str,
) -> Result<&'a Arc<Stack>> {
    let name = repository.trim_start_matches(image::PREFIX);
    let stack = images::recorded_in(state, repository).or_else(|| claimant(state, repository));
    let Some(stack) = stack.filter(|stack| principal.has(stack)) else {
        let named_stack =
            images::named_after(state, repository).filter(|stack| principal.has(stack));
        let hint = named_stack.and_then(|stack| images::sharing_hint(state, stack, repository));
        let hint = hint.as_deref().unwrap_or(ADOPT_HINT);
        return forbid(format!(
            "image {name:?} does not belong to any of your stacks; name a new image STACK-NAME\n\
             {hint}"
        ));
    };

    match privileged_users(state, stack, repository).next() {
        Some(service) => forbid(format!(
            "only an admin may change image {name:?}: service {:?} uses it with settings that are \
             for admins",
            service.name()
        )),
        None => Ok(stack),
    }
}

/// Returns the stack that may take a repository that has no owner: a new one, or a shared one.
fn claimant<'a>(state: &'a State, repository: &str) -> Option<&'a Arc<Stack>> {
    let mut stored = state.stored_images().iter();
    let stack = if stored.any(|image| repository_of(&image.manifest) == repository) {
        images::stack_of(state, repository)
    } else {
        images::named_after(state, repository)
    };
    stack.filter(|stack| !images::is_used_outside(state, stack, repository))
}

/// Returns the stack that loses a repository through an admin's push, given the state after it.
///
/// Release 0.3.0 recorded the repositories of privileged services too. Admins take such a one back
/// as soon as it has no image but the pushed one and those that these services already have.
pub(super) fn reclaimed_from<'a>(state: &'a State, pushed: &Manifest) -> Option<&'a Arc<Stack>> {
    let repository = repository_of(pushed);
    let stack = images::recorded_in(state, &repository)?;

    // A previous spec without privileges may be a deployer's, and its tag would become trusted.
    let is_from_admin = |spec: &ServiceSpec| {
        let stored = control_base::lookup::image_named(state, image_of(spec));
        stored.is_none_or(|image| !image.has_tag()) || privilege(state, stack, spec).is_some()
    };
    let in_use: BTreeSet<_> = privileged_users(state, stack, &repository)
        .flat_map(|service| std::iter::once(&service.spec).chain(&service.previous_spec))
        .filter(|spec| is_from_admin(spec))
        .map(|spec| image_of(spec))
        .collect();

    let mut references = images::pushed_to(state, &repository).map(|image| image.reference());
    let has_only_admin_images = references
        .all(|reference| reference == pushed.reference() || in_use.contains(reference.as_str()));
    (has_only_admin_images && !in_use.is_empty()).then_some(stack)
}
