//! The mounts that a service keeps, although its new spec has others in their place or none.

use std::path::Path;

use cluster_state::State;
use types::container::{ConfigReference, ConfigTarget, Mount, MountKind, SecretReference};
use types::{ServiceSpec, Task, TaskState, image_volume, seed};

use super::data::{is_same_target, project_path, subpath};
use super::{
    Author, deployers, drops_image_label, holds_data, is_same_data, keep_stop_first, mount_at,
    mounts_data, mounts_of, node_path, protection,
};

/// Stands for the slot in the name that `compose up` gives an anonymous volume.
const SLOT: &str = "{{.Task.Slot}}";

/// Keeps the mounts whose entry in the compose file is the same, and that the author has only
/// converted differently.
pub(super) fn keep_unchanged(current: &ServiceSpec, wanted: &mut ServiceSpec, author: Author<'_>) {
    // A client that edits the stored spec keeps this label, and means each mount that it changes.
    let is_rebuilt = match author {
        Author::FullClient => drops_image_label(current, wanted),
        Author::LimitedClient => !image_volume::are_asked_for(wanted),
        Author::Rollback { .. } => false,
    };

    for mount in mounts_of(current).iter().filter(|mount| holds_data(mount)) {
        let Some(successor) = mount_at(wanted, &mount.target) else {
            if is_rebuilt && is_written_file(mount) && has_file_at(wanted, &mount.target) {
                keep_mount(current, wanted, mount.clone());
            }
            continue;
        };

        let is_unchanged = is_same_project_path(mount, successor, author)
            || (is_rebuilt && is_other_conversion(mount, successor));
        if is_unchanged && !is_same_data(mount, successor) {
            let mut kept = Mount { readonly: successor.readonly, ..mount.clone() };
            protection::apply_wanted(successor, &mut kept, author);
            keep_mount(current, wanted, kept);
        }
    }
}

/// Returns whether two mounts stand for one path in the project. A stored spec may have another
/// volume for that path than a deploy chooses today.
fn is_same_project_path(mount: &Mount, successor: &Mount, author: Author<'_>) -> bool {
    // If a deploy has switched the volume, a rollback is the way to return to the data.
    let is_rollback = matches!(author, Author::Rollback { .. });
    !is_rollback && project_path(mount).is_some_and(|path| Some(path) == project_path(successor))
}

/// Returns whether `successor` is what another deploy command makes of the entry that `mount`
/// comes from.
fn is_other_conversion(mount: &Mount, successor: &Mount) -> bool {
    if let Some(path) = project_path(mount) {
        return project_path(successor).is_none()
            && node_path(successor).is_some_and(|bound| Path::new(bound).ends_with(path));
    }

    let is_anonymous = mount.source.contains(SLOT) && successor.source.is_empty();
    let continues_image_volume = successor.source.ends_with(SLOT)
        && image_volume::parse(&mount.source.replace(SLOT, "1")).is_some();
    successor.kind == MountKind::Volume && (is_anonymous || continues_image_volume)
}

fn is_written_file(mount: &Mount) -> bool {
    !mount.readonly && project_path(mount).is_some() && !subpath(mount).is_empty()
}

/// Keeps the writable mounts that a rollback would remove, if a task has used them. A path for
/// which the restored spec has data of its own returns to that data.
pub(super) fn keep_used(
    state: &State,
    current: &ServiceSpec,
    wanted: &mut ServiceSpec,
    returned: &[Mount],
) {
    let is_removed = |mount: &&Mount| {
        !mounts_data(wanted, mount)
            && !has_data_at(state, wanted, &mount.target)
            && !returned.iter().any(|other| is_same_data(mount, other))
    };
    let kept: Vec<_> = mounts_of(current)
        .iter()
        .filter(|mount| !mount.readonly && holds_data(mount))
        .filter(is_removed)
        .filter(|mount| was_used(state, current, mount))
        .filter(|mount| deployers::may_gain(state, wanted, mount))
        .collect();

    for mount in kept {
        keep_mount(current, wanted, mount.clone());
    }
}

fn has_data_at(state: &State, spec: &ServiceSpec, target: &str) -> bool {
    if let Some(mount) = mount_at(spec, target) {
        return holds_data(mount);
    }

    let volume = image_volume::name(&spec.annotations.name, 1, target);
    image_volume::are_kept(spec) && state.claims_of(&volume).next().is_some()
}

/// Returns whether a task of the service may have written to a mount.
fn was_used(state: &State, spec: &ServiceSpec, mount: &Mount) -> bool {
    let tasks: Vec<_> = state
        .services()
        .by_name(&spec.annotations.name)
        .flat_map(|service| state.tasks().of_service(service.id))
        .collect();
    if tasks.iter().any(|task| mounts_data(&task.service_spec, mount) && may_have_run(task)) {
        return true;
    }

    // A task from before the mount shows that the records reach back far enough.
    if tasks.iter().any(|task| !mounts_data(&task.service_spec, mount)) {
        return false;
    }

    // Scaling down deletes records. Without a claim, nothing tells that the data is unused.
    let has_no_claim = node_path(mount).is_some() || mount.source.contains(SLOT);
    state.claims_of(&mount.source).any(|claim| claim.created)
        || (tasks.is_empty() && (has_no_claim || !crate::holders(state, &mount.source).is_empty()))
}

fn may_have_run(task: &Task) -> bool {
    task.node_id.is_some()
        && task.status.state >= TaskState::Starting
        && task.status.state != TaskState::Rejected
}

/// Puts a mount of the current spec into the wanted one, in place of whatever is at its target.
fn keep_mount(current: &ServiceSpec, wanted: &mut ServiceSpec, kept: Mount) {
    if !kept.readonly {
        keep_stop_first(current, wanted);
    }
    let Some((old, new)) = current.task.container().zip(wanted.task.container_mut()) else {
        return;
    };

    new.configs.retain(|config| !is_config_at(config, &kept.target));
    new.secrets.retain(|secret| !is_secret_at(secret, &kept.target));

    // The labels of the mount refer to the secrets with the volume's initial content.
    new.secrets.retain(|secret| !is_seed_of(secret, &kept));
    new.secrets.extend(old.secrets.iter().filter(|secret| is_seed_of(secret, &kept)).cloned());

    // The order of the mounts stays, because a different one would replace the tasks.
    let is_at_target = |mount: &Mount| is_same_target(&mount.target, &kept.target);
    if let Some(index) = new.mounts.iter().position(is_at_target) {
        let displaced = std::mem::replace(&mut new.mounts[index], kept);
        if !new.mounts.iter().any(|mount| mount.source == displaced.source) {
            new.secrets.retain(|secret| !is_seed_of(secret, &displaced));
        }
    } else {
        let index = old.mounts.iter().position(is_at_target).unwrap_or_default();
        new.mounts.insert(index.min(new.mounts.len()), kept);
    }
}

fn has_file_at(spec: &ServiceSpec, target: &str) -> bool {
    spec.task.container().is_some_and(|container| {
        container.configs.iter().any(|config| is_config_at(config, target))
            || container.secrets.iter().any(|secret| is_secret_at(secret, target))
    })
}

fn is_config_at(config: &ConfigReference, target: &str) -> bool {
    matches!(&config.target, ConfigTarget::File(file) if is_same_target(&file.name, target))
}

fn is_secret_at(secret: &SecretReference, target: &str) -> bool {
    secret.file.as_ref().is_some_and(|file| Path::new(&file.name) == Path::new(target))
}

fn is_seed_of(secret: &SecretReference, mount: &Mount) -> bool {
    secret.file.as_ref().is_some_and(|file| seed::is_target_of(&mount.source, &file.name))
}
