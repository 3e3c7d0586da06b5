//! Lets admins take back a repository that the record of a stack should never have listed.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::State;
use privileges::escalation::{privilege, privileged_users};
use privileges::images::{self, image_of, repository_of};
use types::ServiceSpec;
use types::access::Stack;
use types::image::Manifest;

/// Returns the stack that loses a repository through an admin's push, given the state after it.
///
/// Stored by 0.3.0, a record may list the repositories of privileged services too. Admins take such
/// a one back as soon as it has no image but the pushed one and those that these services have.
pub(crate) fn reclaimed_from<'a>(state: &'a State, pushed: &Manifest) -> Option<&'a Arc<Stack>> {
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
