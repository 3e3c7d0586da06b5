//! Fencing: protects an assigned task's data against second writers and empty replacements.

use cluster_state::State;
use types::claim::EXTERNAL_LABEL;
use types::container::MountKind;
use types::one_off::OneOff;
use types::{ServiceSpec, Task};

use crate::continuity::{Place, writes, written_places};
use crate::image_data::ImageData;
use crate::mounts::{VolumeUse, is_exclusive, named_volumes, uses};
use crate::{servers, sole_writer, stock_engines};

/// Whether the task waits for this volume, and the volume is pinned to the task's node.
fn is_pinned_here(view: &State, task: &Task, used: &VolumeUse<'_>) -> bool {
    let claimed = used.claim(view).map(|claim| claim.node);
    used.waits && claimed.is_some() && claimed == task.node_id
}

/// Returns a volume that pins a task to its current node.
pub fn pinned_volume(view: &State, task: &Task) -> Option<String> {
    uses(view, task)
        .into_iter()
        .find(|used| is_pinned_here(view, task, used))
        .map(|used| used.volume)
}

/// Whether a task's data keeps it on its node, because no replacement could start elsewhere.
pub fn is_bound_by_data(view: &State, task: &Task) -> bool {
    pinned_volume(view, task).is_some() || stock_engines::awaited_data(view, task).is_some()
}

/// Whether a successor with this spec must wait until the node reports the end of the task, however
/// long that takes. The task may still write, even if its node is down.
pub fn blocks_successor(view: &State, task: &Task, successor: &ServiceSpec) -> bool {
    if !task.is_active() {
        return false;
    }
    if sole_writer::awaited_mount(view, task, successor).is_some() {
        return true;
    }

    uses(view, task).iter().any(|used| {
        let is_inherited = used.is_image()
            || (used.mount.kind == MountKind::Bind && writes(successor, &Place::of(used.mount)))
            || named_volumes(successor).any(|mount| mount.source == used.mount.source);
        is_inherited && is_fenced(view, task, used, successor)
    })
}

/// Whether a second task must stay off this volume while the first may still write to it.
fn is_fenced(view: &State, task: &Task, used: &VolumeUse<'_>, successor: &ServiceSpec) -> bool {
    if used.slot.is_some() {
        return is_pinned_here(view, task, used);
    }

    // An unclaimed volume may be shared storage, which a successor on any node can write to.
    is_exclusive(used.mount)
        && !named_volumes(successor).any(|mount| {
            mount.source == used.mount.source && sole_writer::may_fail_over(view, task, mount)
        })
}

/// Returns a task outside its slot that `task` waits for, because it still writes to its data.
pub fn stopping_writer<'a>(view: &'a State, task: &Task) -> Option<&'a Task> {
    removed_writer(view, task).or_else(|| servers::stopping_server(view, task))
}

/// Returns a task of a removed service that still writes to the claimed data of `task`, whose
/// service is newer. That is a rename by a client without releases, such as `docker stack deploy`.
fn removed_writer<'a>(view: &'a State, task: &Task) -> Option<&'a Task> {
    let service = view.services().get(task.service_id?)?;
    let places = written_places(&task.service_spec);
    let is_predecessor = |other: &&Task| {
        other.is_active()
            && other.meta.created_at <= service.meta.created_at
            && other.service_id.is_some_and(|id| !view.services().contains(id))
            && OneOff::of(&other.service_spec).is_none()
            && places.iter().any(|place| writes(&other.service_spec, place))
    };

    uses(view, task)
        .iter()
        .filter(|used| used.waits)
        .filter_map(|used| used.claim(view))
        .filter(|claim| !view.is_node_lost(claim.node))
        .flat_map(|claim| view.tasks().on_node(claim.node))
        .map(|other| &**other)
        .find(is_predecessor)
}

/// The sources of a task's mounts whose volumes its node must not create.
pub fn must_exist<'a>(view: &State, task: &'a Task) -> Vec<&'a str> {
    let mut named = named_volumes(&task.service_spec).peekable();
    if named.peek().is_none() {
        return Vec::new();
    }

    let external = named.filter(|mount| mount.volume_flag(EXTERNAL_LABEL) == Some(true));
    let with_data = uses(view, task)
        .into_iter()
        .filter(|used| !used.is_image() && used.mount.kind == MountKind::Volume)
        .filter(|used| is_pinned_here(view, task, used))
        .filter(|used| used.claim(view).is_some_and(|claim| claim.created))
        .map(|used| used.mount);

    external.chain(with_data).map(|mount| mount.source.as_str()).collect()
}

/// The names of a task's protected image volumes, which its node must not create again.
pub fn required_image_volumes(view: &State, task: &Task) -> Vec<String> {
    let has_lasting_data = |used: &VolumeUse<'_>| {
        let created = used.claim(view).filter(|claim| claim.created);
        created.and_then(|claim| ImageData::of(view, claim)).is_some_and(|data| data.is_protected())
    };

    crate::image::uses(view, task)
        .into_iter()
        .filter(|used| is_pinned_here(view, task, used) && has_lasting_data(used))
        .map(|used| used.volume)
        .collect()
}
