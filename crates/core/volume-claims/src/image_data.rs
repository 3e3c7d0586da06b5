//! Tells which protection the data in an image volume has.
//!
//! Such a volume has no mount, and so no labels. It takes them from the mount that it lies in, or
//! else from its project. See
//! `design/decisions/0495-protect-image-volumes-like-the-mount-around-them.md`.

use cluster_state::State;
use types::backup::{PROJECT_LABEL, label as backup};
use types::container::Mount;
use types::image_volume::{self, normalized};
use types::replication::Replication;
use types::replication::project::Coverage;
use types::{Claim, ServiceSpec, host_path};

use crate::continuity::{Protection, written_mounts};
use crate::default_backups;
use crate::image::{has_no_files, is_mounted};

/// A claimed volume that only the image of a deployed service declares.
#[derive(Debug, Clone)]
pub struct ImageData<'a> {
    /// The spec of the service.
    pub spec: &'a ServiceSpec,
    /// The path in the container, if the volume's name tells it.
    pub path: Option<String>,
    /// The innermost writable mount of which the volume covers a part.
    pub outer: Option<&'a Mount>,
    /// False only if the node has reported that no task has written to it, or has never had it.
    pub holds_files: bool,
    /// Whether it is in a replication group, or its service asks for that.
    is_replicated: bool,
}

impl<'a> ImageData<'a> {
    /// Describes the volume of a claim, if it is an image volume that a service uses.
    pub fn of(view: &'a State, claim: &Claim) -> Option<Self> {
        let name = image_volume::parse(&claim.volume)?;
        let spec: &ServiceSpec = &view.services().by_name(name.service).next()?.spec;
        if !image_volume::are_kept(spec) || !is_mounted(spec, &claim.volume) {
            return None;
        }

        let path = name.target();
        let outer = path.as_deref().and_then(|path| mount_around(spec, path));
        let is_replicated = asks_for_replication(spec, &claim.volume)
            || view.replication_group_of(&claim.volume).is_some();
        Some(Self { spec, path, outer, holds_files: !has_no_files(view, claim), is_replicated })
    }

    /// Whether the files are lasting data, which a task must not start without. That holds if they
    /// are replicated or lie in a pinned mount, or if a file asks for their backups.
    pub fn is_protected(&self) -> bool {
        self.outer.is_some_and(|mount| Protection::Pinning.covers(mount))
            || self.is_replicated
            || self.backup_mount().is_some()
    }

    /// Whether the volume is backed up, on request or by default.
    pub fn has_backups(&self, view: &State) -> bool {
        self.backup_mount().is_some()
            || (default_backups::target(view).is_some()
                && default_backups::apply_to(self.spec)
                && default_backups::are_wanted_for_image(self))
    }

    /// Returns a mount with the labels that ask for backups of the volume, if any do.
    pub fn backup_mount(&self) -> Option<Mount> {
        if self.declines_backup() {
            return None;
        }
        if let Some(outer) = self.outer_with_backup_labels() {
            return Some(outer.clone());
        }

        // Waiting for files outside a replicated volume would prevent its failover.
        if self.outer.is_none()
            && !self.is_replicated
            && written_mounts(self.spec).any(Mount::is_replicated)
        {
            return None;
        }
        project_backup(self.spec)
    }

    /// Whether the user wants no backup of these files: the outer mount turns backups off, or has a
    /// dump, which reads the data through the application.
    pub fn declines_backup(&self) -> bool {
        self.outer_with_backup_labels().is_some_and(|mount| {
            let has =
                |label: &str| mount.volume_label(label).is_some_and(|text| !text.trim().is_empty());
            !has(backup::TARGET) || has(backup::COMMAND)
        })
    }

    /// A service may mount a volume twice, with the labels on only one of the mounts.
    fn outer_with_backup_labels(&self) -> Option<&'a Mount> {
        let outer = self.outer?;
        crate::named_volumes(self.spec).find(|mount| {
            mount.source == outer.source && mount.volume_label(backup::TARGET).is_some()
        })
    }
}

/// The innermost writable mount that contains a path in the container.
fn mount_around<'a>(spec: &'a ServiceSpec, path: &str) -> Option<&'a Mount> {
    written_mounts(spec)
        .filter(|mount| host_path::contains(&normalized(&mount.target), path))
        .max_by_key(|mount| normalized(&mount.target).len())
}

/// Whether the tasks of a spec mount an image volume that should be replicated, because the mount
/// around it is, or else its project.
pub(crate) fn asks_for_replication(spec: &ServiceSpec, volume: &str) -> bool {
    let path = image_volume::parse(volume).and_then(|name| name.target());
    let outer = path.and_then(|path| mount_around(spec, &path));
    let is_covered = || {
        let of_mounts = crate::named_volumes(spec).filter_map(Mount::replication).max();
        Coverage::of(spec) == Some(Coverage::On) && of_mounts != Some(Replication::Off)
    };

    image_volume::are_kept(spec)
        && is_mounted(spec, volume)
        && outer.map_or_else(is_covered, Mount::is_replicated)
}

/// Returns a mount with the backup labels that a service has from its project. They never include a
/// command, because nobody has checked in which service their author may run one.
pub fn project_backup(spec: &ServiceSpec) -> Option<Mount> {
    const ALLOWED: [&str; 5] =
        [backup::TARGET, backup::CRON, backup::KEEP, backup::HOW, backup::MAX_PAUSE];

    let lines = spec.annotations.labels.get(PROJECT_LABEL)?.lines();
    let mut mount = Mount::default();
    mount.volume.get_or_insert_default().labels = lines
        .filter_map(|line| line.split_once('='))
        .filter(|(key, _)| ALLOWED.contains(key))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect();
    Protection::Backups.covers(&mount).then_some(mount)
}
