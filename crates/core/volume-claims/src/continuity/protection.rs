//! Backups, exclusiveness and pinning. They are labels of a mount, but they belong to its data.

use types::backup::{PROJECT_LABEL, label as backup};
use types::claim::{COPIES_LABEL, Copies, EXCLUSIVE_LABEL, FIRST_NODE_LABEL, PIN_LABEL};
use types::container::{Mount, MountKind};
use types::{ServiceSpec, host_path};

use super::data::project_path;
use super::placement::limit_to_one_task;
use super::{Author, holds_data, is_same_data, keep_stop_first, mounts_of};
use crate::mounts::{is_claimable, is_exclusive};

/// A way in which the cluster protects data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protection {
    /// The data is backed up.
    Backups,
    /// Only one task at a time writes the data.
    Exclusiveness,
    /// Tasks wait for the node that has the data.
    Pinning,
}

impl Protection {
    /// All kinds of protection.
    pub const ALL: [Self; 3] = [Self::Backups, Self::Exclusiveness, Self::Pinning];

    /// Returns whether a mount gives its data this protection.
    pub fn covers(self, mount: &Mount) -> bool {
        match self {
            Self::Backups => mount.volume_label(backup::TARGET).is_some_and(|to| !to.is_empty()),
            Self::Exclusiveness => mount.volume_flag(EXCLUSIVE_LABEL) == Some(true),
            Self::Pinning => {
                let may_fail_over = mount.copies() == Some(Copies::PerNode)
                    && mount.volume_flag(PIN_LABEL) != Some(true);
                mount.kind == MountKind::Volume && is_claimable(mount) && !may_fail_over
            }
        }
    }

    /// Returns the labels of the setting. They depend on each other, and are never mixed.
    fn labels(self) -> &'static [&'static str] {
        match self {
            Self::Backups => &backup::ALL,
            Self::Exclusiveness => &[EXCLUSIVE_LABEL],
            Self::Pinning => &[PIN_LABEL, COPIES_LABEL, FIRST_NODE_LABEL],
        }
    }

    /// Returns whether a mount turns the protection on or off, as opposed to saying nothing.
    fn is_stated_by(self, mount: &Mount) -> bool {
        self.labels().iter().any(|label| mount.volume_label(label).is_some())
    }

    fn passes_on(self, from: &Mount, to: &Mount, author: Author<'_>) -> bool {
        let is_chosen = self.is_stated_by(from);
        let passes = match author {
            Author::FullClient => false,
            Author::LimitedClient => is_chosen && !self.is_stated_by(to),
            Author::Rollback { returned } => {
                // If a second writer returns, one of the two would wait for ever.
                let blocks_writer = self == Self::Exclusiveness
                    && returned.iter().any(|other| is_same_data(other, to));
                !blocks_writer && (is_chosen || !self.covers(to))
            }
        };

        passes && self.covers(from)
    }

    fn copy(self, from: &Mount, to: &mut Mount) {
        let labels = &mut to.volume.get_or_insert_default().labels;
        for &key in self.labels() {
            match from.volume_label(key) {
                Some(value) => labels.insert(key.to_owned(), value.to_owned()),
                None => labels.remove(key),
            };
        }
    }
}

/// Gives the mounts of `wanted` the protection that their data has in `current`, unless the author
/// can end it and has done so. The two specs may belong to different services.
pub fn keep_protection(current: &ServiceSpec, wanted: &mut ServiceSpec, author: Author<'_>) {
    // The volumes of a global service have no claims, and so cannot be protected.
    if author == Author::FullClient || wanted.mode.is_global() {
        return;
    }
    if let Some(backup) = current.annotations.labels.get(PROJECT_LABEL) {
        let labels = &mut wanted.annotations.labels;
        labels.entry(PROJECT_LABEL.to_owned()).or_insert_with(|| backup.clone());
    }
    let Some(container) = wanted.task.container_mut() else {
        return;
    };

    for mount in container.mounts.iter_mut().filter(|mount| holds_data(mount)) {
        // A volume may be mounted twice, with a dump command on only one of the mounts.
        let predecessor = mounts_of(current)
            .iter()
            .filter(|old| is_same_data(old, mount))
            .max_by_key(|old| old.target == mount.target);
        if let Some(predecessor) = predecessor {
            inherit(predecessor, mount, author);
        }
    }

    // A client is refused if it contradicts the protection, but a rollback cannot be corrected.
    let is_rollback = matches!(author, Author::Rollback { .. });
    if is_rollback && needs_single_writer(current) && needs_single_writer(wanted) {
        keep_single_writer(current, wanted);
    }
}

/// Gives a kept mount the protection that the author has asked for on the mount that it displaces.
pub(super) fn apply_wanted(displaced: &Mount, kept: &mut Mount, author: Author<'_>) {
    for protection in [Protection::Backups, Protection::Exclusiveness] {
        if author == Author::FullClient || protection.is_stated_by(displaced) {
            protection.copy(displaced, kept);
        }
    }
}

fn inherit(from: &Mount, to: &mut Mount, author: Author<'_>) {
    for protection in Protection::ALL {
        if protection.passes_on(from, to, author) {
            declare_same_volume(from, to);
            protection.copy(from, to);
        }
    }
}

/// Turns a bind mount, which has no labels, into the volume that stands for its path. A directory
/// that was taken over gets its path back, because nodes back up only the paths in a spec.
fn declare_same_volume(from: &Mount, to: &mut Mount) {
    let Some(mut volume) = from.volume.clone() else {
        return;
    };

    if to.kind == MountKind::Bind {
        let bind_options = to.bind.take().unwrap_or_default();
        if let Some(value) = volume.labels.get_mut(host_path::LABEL) {
            *value = host_path::label_value(&bind_options);
        }
        to.kind = MountKind::Volume;
        to.source.clone_from(&from.source);
        to.volume = Some(volume);
    } else if project_path(from).is_some() {
        to.volume.get_or_insert_default().driver = volume.driver;
    }
}

fn needs_single_writer(spec: &ServiceSpec) -> bool {
    !types::members::is_member(spec) && mounts_of(spec).iter().any(is_exclusive)
}

/// Replaces the settings of a restored spec that would start a second writer.
fn keep_single_writer(current: &ServiceSpec, wanted: &mut ServiceSpec) {
    keep_stop_first(current, wanted);
    wanted.options.canary = 0;

    let replicas_share_volume =
        mounts_of(wanted).iter().any(|mount| is_exclusive(mount) && !mount.source.contains("{{"));
    if replicas_share_volume {
        limit_to_one_task(wanted);
    }
}
