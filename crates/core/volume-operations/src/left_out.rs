//! Finds the data that the default backups cannot cover, because it has no claim.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::{Record, State};
use types::container::{Mount, MountKind};
use types::{Claim, Service, ServiceMode, Task, host_path, image_volume, standalone};
use volume_claims::continuity::{mounts_of, node_path, written_mounts};
use volume_claims::{ImageData, default_backups, named_volumes};

use crate::defaults::services;
use crate::health::{BackupProblem, BackupStatus};
use crate::schedule::{UNCLAIMED, tasks_of};

const PIN_PATH: &str = "deploy it with `swarmctl` from a compose file that gives it x-copies: one";
const USE_REPLICAS: &str = "use a replicated service";

/// Data that a service or a container writes, and that gets no backup.
struct Gap {
    /// The name under which the data would be backed up.
    volume: String,
    /// The path in the container.
    path: String,
    cause: &'static str,
    remedy: &'static str,
}

/// Returns a status for each such volume or host path that is not among the `known` ones.
pub(crate) fn statuses(view: &State, known: &[BackupStatus]) -> Vec<BackupStatus> {
    let Some(target) = default_backups::target(view) else {
        return Vec::new();
    };

    // One mount speaks for all mounts of its volume.
    let mounts = services(view).flat_map(|service| named_volumes(&service.spec));
    let settled: BTreeSet<&str> = mounts
        .filter(|mount| !default_backups::is_left_open(mount))
        .map(|mount| mount.source.as_str())
        .chain(known.iter().map(|status| status.volume.as_str()))
        .collect();

    let mut statuses = BTreeMap::new();
    for service in services(view) {
        let owner = format!("service {}", service.spec.annotations.name);
        let of_image = image_gaps(view, service).into_iter().chain(unnamed_gaps(view, service));
        let of_mounts = mount_gaps(view, service).into_iter().chain(anonymous_gaps(service));
        for gap in of_mounts.chain(of_image) {
            if !settled.contains(gap.volume.as_str()) {
                let entry = statuses.entry(gap.volume.clone());
                entry.or_insert_with(|| status(gap, &owner, target.name()));
            }
        }
    }

    for task in view.tasks().iter().filter(|task| task.is_standalone() && task.is_runnable()) {
        let owner = format!("container {}", task.name());
        for gap in standalone_gaps(task) {
            if !settled.contains(gap.volume.as_str()) {
                let entry = statuses.entry(gap.volume.clone());
                entry.or_insert_with(|| status(gap, &owner, target.name()));
            }
        }
    }
    statuses.into_values().collect()
}

fn mount_gaps(view: &State, service: &Service) -> Vec<Gap> {
    let spec = &*service.spec;
    let mut mounts: Vec<_> =
        written_mounts(spec).filter(|mount| default_backups::are_wanted(spec, mount)).collect();
    if mounts.is_empty() {
        return Vec::new();
    }

    if let Some(task) = tasks_of(service).next() {
        let uses = volume_claims::uses(view, &task);
        let is_claimed = |mount: &Mount| {
            uses.iter().any(|used| used.mount.source == mount.source && used.slot.is_some())
        };
        mounts.retain(|mount| mount.kind == MountKind::Bind || !is_claimed(mount));
    }

    mounts.into_iter().map(|mount| mount_gap(service, mount)).collect()
}

fn mount_gap(service: &Service, mount: &Mount) -> Gap {
    let (cause, remedy) = if service.spec.mode.is_global() {
        ("the data of a global service is never pinned", USE_REPLICAS)
    } else if mount.kind == MountKind::Bind {
        ("it is a plain bind mount", PIN_PATH)
    } else if node_path(mount).is_some() {
        ("its host path is not pinned", PIN_PATH)
    } else {
        ("its volume is not pinned, or is on shared storage", "back it up where it is stored")
    };

    let volume = match mount.kind {
        MountKind::Bind => host_path::volume_name(&mount.source),
        _ => mount.source.clone(),
    };
    Gap { volume, path: mount.target.clone(), cause, remedy }
}

/// Returns the anonymous volumes of a service that get no name, and therefore no claim. A job
/// starts with empty ones by design.
fn anonymous_gaps(service: &Service) -> Vec<Gap> {
    let spec = &*service.spec;
    let is_declined = spec
        .task
        .container()
        .is_some_and(|container| container.labels.contains_key(image_volume::LABEL));
    if spec.mode != ServiceMode::Global || is_declined {
        return Vec::new();
    }

    let is_lasting = |mount: &&Mount| {
        mount.is_writable_anonymous_volume()
            && !host_path::is_disposable(&mount.target)
            && !default_backups::declines(mount)
            && !default_backups::is_excluded(spec, &mount.target)
    };
    let gap = |mount: &Mount| Gap {
        volume: image_volume::name(&spec.annotations.name, 0, &mount.target),
        path: mount.target.clone(),
        cause: "it is an anonymous volume of a global service",
        remedy: USE_REPLICAS,
    };
    mounts_of(spec).iter().filter(is_lasting).map(gap).collect()
}

/// Returns the volumes and host paths that a standalone container can write to.
fn standalone_gaps(task: &Task) -> Vec<Gap> {
    let writes = task.service_annotations().labels.get(standalone::WRITES_LABEL);
    let gap = |line: &str| {
        let (source, path) = line.split_once(':')?;
        let is_host_path = source.starts_with('/');
        let is_excluded =
            task.labels().is_some_and(|labels| default_backups::is_excluded_by(labels, path));
        if is_excluded
            || host_path::is_disposable(path)
            || (is_host_path && host_path::is_system(source))
        {
            return None;
        }

        let volume = match source {
            "" => format!("{}:{path}", task.name()),
            _ if is_host_path => host_path::volume_name(source),
            _ => source.to_owned(),
        };
        Some(Gap {
            volume,
            path: path.to_owned(),
            cause: "it is a standalone container",
            remedy: "run it as a service",
        })
    };
    writes.into_iter().flat_map(|lines| lines.lines()).filter_map(gap).collect()
}

/// Returns the volumes with files that only the image of a global service declares.
fn image_gaps(view: &State, service: &Service) -> Vec<Gap> {
    let spec = &*service.spec;
    if !spec.mode.is_global() {
        return Vec::new();
    }

    let gap = |volume: &String| {
        let path = image_volume::parse(volume)?.target()?;
        (!default_backups::is_excluded(spec, &path)).then(|| Gap {
            volume: volume.clone(),
            path,
            cause: "its image declares a volume there, and a global service is never pinned",
            remedy: USE_REPLICAS,
        })
    };
    volume_claims::filled_image_volumes(view, spec).into_iter().filter_map(gap).collect()
}

/// Returns the image volumes whose data is still in an anonymous volume.
fn unnamed_gaps(view: &State, service: &Service) -> Vec<Gap> {
    let prefix = image_volume::service_prefix(&service.spec.annotations.name);
    let gap = |claim: &Claim| {
        let data = ImageData::of(view, claim)?;
        let is_left_out =
            volume_claims::is_unnamed(view, claim) && default_backups::are_wanted_for_image(&data);
        is_left_out.then(|| Gap {
            volume: claim.volume.clone(),
            path: data.path.unwrap_or_default(),
            cause: "it is in an anonymous volume",
            remedy: "replace the task, which gives the volume a name and keeps its data",
        })
    };
    view.claims_with_prefix(&prefix).filter_map(|claim| gap(claim)).collect()
}

fn status(Gap { volume, path, cause, remedy }: Gap, owner: &str, target: &str) -> BackupStatus {
    let message = format!(
        "the backups leave out {path} of {owner}, because {cause}\nhint: {remedy}; if it \
         needs no backup, give the mount x-backup: false, or add the path to the \
         label {}",
        types::backup::EXCLUDE_LABEL
    );

    BackupStatus {
        volume,
        slot: UNCLAIMED,
        target: target.to_owned(),
        problem: Some(BackupProblem { kind: "missing", message }),
        ..BackupStatus::default()
    }
}
