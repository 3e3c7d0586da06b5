//! Finds the volumes that a deploy creates although their target already has a backup.
//!
//! After the loss of a cluster, or of a part of its state, the service would start without its data
//! and look healthy, so that is a harm. If the user has removed the volume, it is only a warning.

use std::collections::BTreeSet;

use compose::Stack;
use docker_cli::out::human;
use types::backup::label::TARGET;
use types::claim::is_volume_name;
use types::generation::is_same_claim;
use types::{Timestamp, image_volume};
use volume_claims::continuity::written_mounts;
use volume_claims::databases::is_database;
use wire::swarm::v1::{BackupSnapshot, OperationStatus};

use crate::planner::Draft;
use crate::spec::{container, decode_declared};
use crate::{Cluster, HostPathCopy, Notes, Search, TargetVolumes};

/// A volume that no node has yet, and the target of its backups.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NewVolume {
    /// The name of the volume.
    pub name: String,
    /// The name of the target.
    pub target: String,
}

/// Returns the volumes with backups that the deploy would create.
pub(crate) fn new_volumes(
    draft: &Draft<'_>,
    host_paths: &[HostPathCopy],
    cluster: &dyn Cluster,
    harms: &mut Vec<String>,
    notes: &mut Notes,
) -> Vec<NewVolume> {
    let default_target = if draft.stack.has_places() { cluster.default_target() } else { None };
    let mut volumes = mounts_with_backups(&draft.stack, default_target.as_deref());
    // The job of a one-off command does not use the image volumes of its service.
    if draft.request.one_off.is_none() {
        volumes.extend(image_volumes_on_target(draft, cluster, harms, notes));
    }

    let is_new = |volume: &NewVolume| {
        draft.existing.volumes.copies(&volume.name).is_empty()
            && host_paths.iter().all(|found| found.volume != volume.name)
    };
    volumes.into_iter().filter(is_new).collect()
}

fn mounts_with_backups(stack: &Stack, default_target: Option<&str>) -> BTreeSet<NewVolume> {
    let containers = stack.services.iter().filter_map(|service| container(&service.spec));
    let mounts = containers.flat_map(|container| &container.mounts);

    let with_backups = mounts.filter_map(|mount| {
        let target = match mount.volume_options.as_ref()?.labels.get(TARGET) {
            Some(named) => named.trim(),
            None if mount.readonly => return None,
            None => default_target?,
        };
        // A name with a template stands for several volumes.
        let is_searchable = !target.is_empty() && is_volume_name(&mount.source);
        is_searchable.then(|| NewVolume { name: mount.source.clone(), target: target.to_owned() })
    });
    with_backups.collect()
}

/// Returns the image volumes of new services that the project's target has. No file names them, so
/// only a list of the target finds them, which a deployer may not ask for.
fn image_volumes_on_target(
    draft: &Draft<'_>,
    cluster: &dyn Cluster,
    harms: &mut Vec<String>,
    notes: &mut Notes,
) -> Vec<NewVolume> {
    let is_new = |service: &&compose::Service| !draft.existing.services.contains_key(&service.name);
    let new_services: Vec<_> = draft.stack.services.iter().filter(is_new).collect();
    let Some(target) = target_of_image_volumes(&draft.stack, &new_services, cluster) else {
        return Vec::new();
    };

    let listed = match cluster.target_volumes(&target) {
        Search::Found(listed) => listed,
        Search::Denied => return Vec::new(),
        Search::Failed(why) => TargetVolumes { names: Vec::new(), gap: Some(why) },
    };
    if let Some(gap) = &listed.gap {
        notes.warn(format!(
            "cannot tell whether the images of the new services declare volumes that have earlier \
             backups: {gap}"
        ));
        harms.push(format!(
            "the volumes of the new services' images start empty, although target {target} may \
             have their data"
        ));
    }

    let is_of_new_service = |name: &String| {
        image_volume::parse(name)
            .is_some_and(|name| new_services.iter().any(|service| service.name == name.service))
    };
    let new = listed.names.into_iter().filter(is_of_new_service);
    new.map(|name| NewVolume { name, target: target.clone() }).collect()
}

/// Returns the target to list for new services. That is slow, and the default target concerns every
/// project, so it is listed only for a well-known database that has no other place for its data.
fn target_of_image_volumes(
    stack: &Stack,
    new_services: &[&compose::Service],
    cluster: &dyn Cluster,
) -> Option<String> {
    let label = stack.backup_label().unwrap_or_default();
    if let Some(named) = label.lines().find_map(|line| line.strip_prefix(TARGET)?.strip_prefix('='))
    {
        return (!named.is_empty() && !new_services.is_empty()).then(|| named.to_owned());
    }

    let mut specs = new_services.iter().filter_map(|service| decode_declared(&service.spec).ok());
    let has_bare_database =
        specs.any(|spec| is_database(&spec) && written_mounts(&spec).next().is_none());
    if has_bare_database { cluster.default_target() } else { None }
}

/// The result of a search for earlier backups.
#[derive(Default)]
pub(crate) struct Found {
    /// A sentence for each volume whose data the cluster does not know, or whose search has failed.
    pub harms: Vec<String>,
    /// The volumes that the user may not ask about: a deployer owns one only once it is deployed.
    pub denied: Vec<NewVolume>,
}

/// Looks for backups with other data, and warns of those that do no harm.
pub(crate) fn search(
    volumes: &[NewVolume],
    cluster: &dyn Cluster,
    now: Timestamp,
    notes: &mut Notes,
) -> Found {
    let mut found = Found::default();
    for (volume, answer) in volumes.iter().zip(cluster.backups(volumes)) {
        match answer {
            Search::Found(listed) => match newest_with_other_data(&listed) {
                Some(snapshot) if is_forgotten(&listed, snapshot) => {
                    found.harms.push(describe(volume, snapshot, now));
                }
                Some(snapshot) => notes.warn(describe(volume, snapshot, now)),
                None => {}
            },
            Search::Denied => found.denied.push(volume.clone()),
            Search::Failed(why) => {
                // The cause may differ in the next plan, which must have the same harms.
                let NewVolume { name, target } = volume;
                notes.warn(format!(
                    "cannot tell whether the new volume {name} has earlier backups: {why}"
                ));
                found.harms.push(format!(
                    "volume {name} is created empty, although target {target} may have its data"
                ));
            }
        }
    }
    found
}

/// Warns of the earlier backups of volumes that a deploy has created already.
pub fn late_backup_warnings(
    volumes: &[NewVolume],
    cluster: &dyn Cluster,
    now: Timestamp,
    notes: &mut Notes,
) {
    for harm in search(volumes, cluster, now, notes).harms {
        notes.warn(harm);
    }
}

/// Whether the cluster state has never known the data of a backup, so that no user can have removed
/// its volume.
fn is_forgotten(listed: &OperationStatus, snapshot: &BackupSnapshot) -> bool {
    listed.origin.is_empty() && snapshot.time_ns < listed.known_since_ns
}

fn newest_with_other_data(listed: &OperationStatus) -> Option<&BackupSnapshot> {
    listed.outcome.as_ref()?.snapshots.iter().rfind(|snapshot| {
        let has_data = snapshot.bytes > 0 || !snapshot.inner_volumes.is_empty();
        let is_own = !listed.origin.is_empty() && is_same_claim(&snapshot.origin, &listed.origin);
        has_data && !is_own
    })
}

/// The command names the snapshot, because the new volume's own backups soon become the newest.
fn describe(volume: &NewVolume, snapshot: &BackupSnapshot, now: Timestamp) -> String {
    let NewVolume { name, target } = volume;
    let id = &snapshot.id;
    let age = human::ago(Timestamp(snapshot.time_ns), now).to_lowercase();
    let dump = if snapshot.dump { " with --as NAME, and load its dump" } else { "" };
    format!(
        "volume {name} is created without the data that target {target} has under its name, from \
         {age}; to get that data back, run `swarmctl volume restore {name} --target {target} \
         --snapshot {id:.8}`{dump}"
    )
}

#[cfg(test)]
mod tests {
    use wire::swarm::v1::OperationOutcome;

    use super::*;

    /// Takes the origins and sizes of snapshots, whose IDs are their positions.
    fn suggested(own: &str, all: &[(&str, u64)]) -> Option<String> {
        let snapshot = |(index, (origin, bytes)): (usize, &(&str, u64))| BackupSnapshot {
            id: index.to_string(),
            origin: (*origin).to_owned(),
            bytes: *bytes,
            ..<_>::default()
        };
        let snapshots = all.iter().enumerate().map(snapshot).collect();
        let listed = OperationStatus {
            origin: own.to_owned(),
            outcome: Some(OperationOutcome { snapshots, ..<_>::default() }),
            ..<_>::default()
        };
        newest_with_other_data(&listed).map(|snapshot| snapshot.id.clone())
    }

    #[test]
    fn a_backup_is_no_harm_if_the_cluster_has_known_its_volume() {
        let is_harm = |origin: &str, time_ns| {
            let origin = origin.to_owned();
            let listed = OperationStatus { origin, known_since_ns: 5, ..<_>::default() };
            is_forgotten(&listed, &BackupSnapshot { time_ns, ..<_>::default() })
        };

        assert_eq!([is_harm("", 4), is_harm("", 6), is_harm("claim", 4)], [true, false, false]);
    }

    #[test]
    fn neither_an_empty_snapshot_nor_one_of_the_new_volume_is_suggested() {
        assert_eq!(suggested("", &[("old", 9), ("", 9), ("later", 0)]).as_deref(), Some("1"));
        assert_eq!(suggested("new", &[("old", 9), ("new", 9)]).as_deref(), Some("0"));
        assert_eq!(suggested("new", &[("new.7", 9)]), None);
    }
}
