//! Finds what a change does to the data of a service.

use cluster_state::{Record, State};
use types::container::{Mount, MountKind};
use types::{ServiceMode, ServiceSpec, image_volume};
use volume_claims::continuity::{
    holds_data, is_plain_anonymous, is_same_data, mount_at, mounts_data, mounts_of, node_path,
};
use volume_claims::{ImageData, default_backups, stock_engines};

use super::{Data, Effect, Protection, ServiceChange};

/// Returns the data that the service has written and no longer mounts.
pub(super) fn left(before: &State, after: &State, change: &ServiceChange<'_>) -> Vec<Effect> {
    let mut effects = Vec::new();
    for mount in left_mounts(after, change) {
        effects.push(Effect::DataLeft {
            data: Data::of(mount),
            target: mount.target.clone(),
            successor: successor_at(change, &mount.target).map(Data::of),
        });
    }
    for ImageVolume { name, target } in left_image_volumes(before, change) {
        let successor = successor_at(change, &target).map(Data::of);
        effects.push(Effect::DataLeft { data: Data::whole_volume(&name), target, successor });
    }

    effects
}

/// Returns the data that is lost because the change replaces or removes a task on a stock engine.
pub(super) fn dropped(before: &State, change: &ServiceChange<'_>) -> Option<Effect> {
    let (old, new) = change.old.zip(change.new)?;
    let is_stopped =
        new.options.stopped.is_some() || new.mode == ServiceMode::Replicated { replicas: 0 };
    let ends_tasks = is_stopped || stock_engines::replaces_tasks(old, new);
    if !image_volume::are_kept(new) || (!ends_tasks && old.mode == new.mode) {
        return None;
    }

    let service = before.services().by_name(change.name).next()?;
    let data = stock_engines::data_of(before, service.id)?;

    // More replicas leave a running task alone, but only a single one waits for an ended task.
    if !ends_tasks && data.task.is_runnable() {
        return None;
    }

    Some(Effect::DataDropped { what: data.what, node: before.node_name(data.node) })
}

/// Returns the writable mounts that get other data, or whose data no service mounts any more.
pub(super) fn left_mounts<'a>(after: &State, change: &ServiceChange<'a>) -> Vec<&'a Mount> {
    let is_left = |mount: &&Mount| match successor_at(change, &mount.target) {
        Some(successor) => !is_same_data(mount, successor),
        None => !mounts_after(after, change).any(|other| is_same_data(mount, other)),
    };

    data_mounts(change.old).filter(|mount| !mount.readonly).filter(is_left).collect()
}

/// Returns the protections that end, because no service of the application states them any more.
pub(super) fn unprotected(after: &State, change: &ServiceChange<'_>) -> Vec<Effect> {
    let mut effects = Vec::new();
    for mount in data_mounts(change.old) {
        let is_same_place =
            |other: &&Mount| other.source == mount.source || is_same_data(mount, other);
        let remaining: Vec<_> = mounts_after(after, change).filter(is_same_place).collect();

        for protection in Protection::ALL {
            let is_kept = remaining.iter().any(|other| protection.covers(other));
            let has_ended = match protection {
                Protection::Backups => !is_kept && loses_backups(after, mount, &remaining),
                Protection::Pinning if waits_by_default(change, &remaining) => false,
                // Data that nobody mounts needs no rules for its tasks.
                _ => !is_kept && protection.covers(mount) && !remaining.is_empty(),
            };
            if has_ended {
                effects.push(Effect::ProtectionEnded(Data::of(mount), protection));
            }
        }
    }

    effects
}

/// Whether one of the `remaining` mounts is a host path that tasks wait for without a label.
fn waits_by_default(change: &ServiceChange<'_>, remaining: &[&Mount]) -> bool {
    change.new.is_some_and(|spec| !spec.mode.is_global())
        && remaining.iter().any(|mount| node_path(mount).is_some() && !mount.has_chosen_placement())
}

/// Whether the data of a mount had backups, and gets none through the `remaining` mounts, which ask
/// for none.
fn loses_backups(after: &State, mount: &Mount, remaining: &[&Mount]) -> bool {
    let takes_default = |mount: &Mount| {
        default_backups::target(after).is_some()
            && default_backups::is_left_open(mount)
            && volume_claims::is_claimable(mount)
            && mount.kind == MountKind::Volume
    };
    let is_declined = remaining.iter().any(|other| default_backups::declines(other));

    if Protection::Backups.covers(mount) {
        return is_declined || !remaining.iter().any(|other| takes_default(other));
    }

    // No backup covers a plain bind mount.
    let becomes_bind =
        !remaining.is_empty() && remaining.iter().all(|other| other.kind == MountKind::Bind);
    (is_declined || becomes_bind)
        && takes_default(mount)
        && after.claims_of(&mount.source).next().is_some()
}

/// Returns the image volumes with files that stay in use, but are no longer backed up.
pub(super) fn unprotected_images(
    before: &State,
    after: &State,
    change: &ServiceChange<'_>,
) -> Vec<Effect> {
    let prefix = image_volume::service_prefix(change.name);
    let mut effects = Vec::new();
    for claim in before.claims_with_prefix(&prefix) {
        let (Some(old), Some(new)) = (ImageData::of(before, claim), ImageData::of(after, claim))
        else {
            continue;
        };
        if old.holds_files && old.has_backups(before) && !new.has_backups(after) {
            let data = Data::whole_volume(&claim.volume);
            effects.push(Effect::ProtectionEnded(data, Protection::Backups));
        }
    }
    effects
}

/// Returns what the service keeps although the wanted spec lacks it.
pub(super) fn kept(before: &State, change: &ServiceChange<'_>) -> Vec<Effect> {
    let Some(wanted) = change.wanted else {
        return Vec::new();
    };

    let mut effects = Vec::new();
    for mount in data_mounts(change.new) {
        if !mounts_data(wanted, mount) {
            effects.push(Effect::MountKept { data: Data::of(mount), target: mount.target.clone() });
            continue;
        }
        effects.extend(kept_protection(mounts_of(wanted), mount));
    }

    if !image_volume::are_kept(wanted) {
        for ImageVolume { name, target } in image_volumes(before, change.new) {
            effects.push(Effect::MountKept { data: Data::whole_volume(&name), target });
        }
    }
    effects
}

/// Returns the protections of a mount that none of the wanted mounts asks for.
pub(super) fn kept_protection(wanted: &[Mount], mount: &Mount) -> Vec<Effect> {
    let is_wanted = |protection: Protection| {
        wanted.iter().any(|other| is_same_data(mount, other) && protection.covers(other))
    };

    Protection::ALL
        .into_iter()
        .filter(|protection| protection.covers(mount) && !is_wanted(*protection))
        .map(|protection| Effect::ProtectionKept(Data::of(mount), protection))
        .collect()
}

/// A claimed volume that only the image of a service declares.
#[derive(PartialEq)]
pub(super) struct ImageVolume {
    pub name: String,
    target: String,
}

/// Returns the image volumes that the service no longer uses.
pub(super) fn left_image_volumes(state: &State, change: &ServiceChange<'_>) -> Vec<ImageVolume> {
    let remaining = image_volumes(state, change.new);

    let mut volumes = image_volumes(state, change.old);
    volumes.retain(|volume| !remaining.contains(volume));
    volumes
}

/// Returns the image volumes that the tasks of a spec use.
pub(super) fn image_volumes(state: &State, spec: Option<&ServiceSpec>) -> Vec<ImageVolume> {
    let Some(spec) = spec.filter(|spec| image_volume::are_kept(spec)) else {
        return Vec::new();
    };

    let prefix = image_volume::service_prefix(&spec.annotations.name);
    let mut volumes = Vec::new();
    for claim in state.claims_with_prefix(&prefix) {
        let Some(name) = image_volume::parse(&claim.volume) else {
            continue;
        };
        // An anonymous volume of the file continues under the name of the image's volume.
        let hides_it = |mount: &Mount| {
            name.is_at(&mount.target)
                && !mount.source.starts_with(&prefix)
                && !is_plain_anonymous(mount)
        };
        if !mounts_of(spec).iter().any(hides_it) {
            let target = name.target().unwrap_or_else(|| "a path of the image".to_owned());
            volumes.push(ImageVolume { name: claim.volume.clone(), target });
        }
    }

    volumes
}

pub(super) fn data_mounts(spec: Option<&ServiceSpec>) -> impl Iterator<Item = &Mount> {
    spec.into_iter().flat_map(mounts_of).filter(|mount| holds_data(mount))
}

fn successor_at<'a>(change: &ServiceChange<'a>, target: &str) -> Option<&'a Mount> {
    mount_at(change.new?, target).filter(|mount| holds_data(mount))
}

/// Returns the mounts of all services. Those of the changed one come first, so that a search for
/// something that has not changed ends before it reaches the rest of the cluster.
fn mounts_after<'a>(
    after: &'a State,
    change: &'a ServiceChange<'a>,
) -> impl Iterator<Item = &'a Mount> {
    let others = after.services().iter().filter(|service| service.name() != change.name);
    change.new.into_iter().chain(others.map(|service| &*service.spec)).flat_map(mounts_of)
}
