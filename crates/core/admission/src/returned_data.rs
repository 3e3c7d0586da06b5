//! The data that a rollback gives back to the services that had it before.

use cluster_state::State;
use control_base::lookup::service_named;
use control_base::release_record::active;
use types::ServiceSpec;
use types::container::Mount;
use types::naming::STACK_LABEL;
use volume_claims::continuity::{Author, is_same_data, keep_protection, mounts_of, written_mounts};

/// Returns the mounts that an automatic rollback of the stack of `spec` gives back to services from
/// which the failed release has taken them.
pub(crate) fn returned_mounts(state: &State, spec: &ServiceSpec) -> Vec<Mount> {
    let release = spec.annotations.labels.get(STACK_LABEL).and_then(|stack| active(state, stack));

    release
        .iter()
        .flat_map(|release| &release.members)
        .filter_map(|member| Some(regained(member.spec.as_deref(), member.before.as_deref()?)))
        .flatten()
        .collect()
}

/// Gives a restored spec the protection of the data that it gets back from `holder`, as when a
/// rename is undone. `restored_stack` has the specs that all services return to.
pub fn take_over_protection(
    state: &State,
    holder: &ServiceSpec,
    restored: &mut ServiceSpec,
    restored_stack: &[&ServiceSpec],
) {
    let name = &restored.annotations.name;
    let regained = regained(service_named(state, name).map(|service| &*service.spec), restored);
    if regained.is_empty() {
        return;
    }

    // A holder that continues to write to the data also continues to protect it.
    let restored_holder =
        restored_stack.iter().find(|spec| spec.annotations.name == holder.annotations.name);
    let changes_hands = |mount: &Mount| {
        let mut kept = restored_holder.into_iter().flat_map(|spec| written_mounts(spec));
        regained.iter().any(|other| is_same_data(mount, other))
            && !kept.any(|other| is_same_data(mount, other))
    };
    let mut handed_over = holder.clone();
    if let Some(container) = handed_over.task.container_mut() {
        container.mounts.retain(changes_hands);
    }

    let of_other_writers: Vec<_> = restored_stack
        .iter()
        .filter(|spec| spec.annotations.name != *name && !spec.mode.is_job())
        .flat_map(|spec| written_mounts(spec).cloned())
        .collect();
    keep_protection(&handed_over, restored, Author::Rollback { returned: &of_other_writers });
}

/// Returns the writable mounts of `restored` whose data `current` does not write to.
pub fn regained(current: Option<&ServiceSpec>, restored: &ServiceSpec) -> Vec<Mount> {
    let is_written = |mount: &Mount| {
        let mut current_mounts = current.into_iter().flat_map(mounts_of);
        current_mounts.any(|other| !other.readonly && is_same_data(other, mount))
    };

    mounts_of(restored)
        .iter()
        .filter(|mount| !mount.readonly && !is_written(mount))
        .cloned()
        .collect()
}
