//! Fencing: protects an assigned task's data against second writers and empty replacements.

use cluster_state::State;
use types::claim::EXTERNAL_LABEL;
use types::container::Mount;
use types::{ServiceSpec, Task};

use crate::mounts::{VolumeUse, is_exclusive, named_volumes, uses};

/// Whether the task waits for this volume, and the volume is pinned to the task's node.
fn is_pinned_here(view: &State, task: &Task, one: &VolumeUse<'_>) -> bool {
    let claimed = one.claim(view).map(|claim| claim.node);
    view.pins_volumes() && one.waits && claimed.is_some() && claimed == task.node_id
}

/// Returns a volume that pins a task to its current node.
pub fn pinned_volume(view: &State, task: &Task) -> Option<String> {
    let mut all = uses(view, task).into_iter();
    let pinned = all.find(|one| is_pinned_here(view, task, one));
    pinned.map(|one| one.volume)
}

/// Whether a successor with this spec must wait until the node reports the end of the task, however
/// long that takes. The task may still write, even if its node is down.
pub fn blocks_successor(view: &State, task: &Task, successor: &ServiceSpec) -> bool {
    let is_inherited = |mount: &Mount| named_volumes(successor).any(|m| m.source == mount.source);
    let is_fenced = |one: &VolumeUse<'_>| match one.slot {
        Some(_) => is_pinned_here(view, task, one),
        // An unclaimed volume may be shared storage, which a successor on any node can write to.
        None => is_exclusive(one.mount),
    };
    let blocks =
        |one: &VolumeUse<'_>| (one.is_image() || is_inherited(one.mount)) && is_fenced(one);
    task.is_active() && uses(view, task).iter().any(blocks)
}

/// The sources of a task's mounts whose volumes its node must not create.
pub fn must_exist<'a>(view: &State, task: &'a Task) -> Vec<&'a str> {
    let mut named = named_volumes(&task.service_spec).peekable();
    if named.peek().is_none() || !view.pins_volumes() {
        return Vec::new();
    }
    let external = named.filter(|mount| mount.volume_flag(EXTERNAL_LABEL) == Some(true));
    let had_data = |one: &VolumeUse<'_>| {
        is_pinned_here(view, task, one) && one.claim(view).is_some_and(|claim| claim.created)
    };
    let claimed = uses(view, task).into_iter().filter(had_data);
    let mounted = claimed.filter(|one| !one.is_image());
    let all = external.chain(mounted.map(|one| one.mount));
    all.map(|mount| mount.source.as_str()).collect()
}
