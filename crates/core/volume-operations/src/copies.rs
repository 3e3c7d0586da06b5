//! The copies of volumes that a node holds, and what could replace each of them.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::backup::Method;
use types::operation::OperationKind;
use types::{Claim, NodeId, Operation, Timestamp, host_path, image_volume};

use crate::history::History;
use crate::schedule::{Subject, lasting_services, tasks_of};

/// The newest backup of a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastBackup {
    /// Slot of the claim that was backed up.
    pub slot: u64,
    /// Name of the target.
    pub target: String,
    /// When it began.
    pub time: Timestamp,
    /// Whether it holds the output of a command, which cannot replace the volume's files.
    pub is_dump: bool,
    /// ID of the snapshot.
    pub snapshot: String,
}

/// The data of one volume on one node. Replicas on that node share it, each with its own claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldCopy {
    /// Name of the volume.
    pub volume: String,
    /// Slots of the claims that name the node.
    pub slots: BTreeSet<u64>,
    /// Names of the services that use one of those claims.
    pub services: BTreeSet<String>,
    /// The newest backup of its files, or else the newest dump.
    pub backup: Option<LastBackup>,
    /// Whether that backup is of a host path that contains this one.
    pub is_backup_of_parent: bool,
    /// The volumes whose host paths contain this one.
    pub parents: Vec<String>,
    /// Whether it is a tmpfs, which has no data to lose.
    pub is_in_memory: bool,
    /// The nodes that are up and have an unclaimed volume of this name.
    pub other_copies: Vec<NodeId>,
}

/// An index of the copies of all nodes.
#[derive(Debug)]
pub struct Copies<'a> {
    view: &'a State,
    backups: BTreeMap<Subject, Vec<LastBackup>>,
    services: BTreeMap<Subject, BTreeSet<&'a str>>,
    /// The volumes that are host paths, with their paths.
    paths: BTreeMap<String, &'a str>,
    in_memory: BTreeSet<String>,
}

impl<'a> Copies<'a> {
    /// Indexes a cluster state.
    pub fn of(view: &'a State) -> Self {
        let mut backups = BTreeMap::<_, Vec<_>>::new();
        for ((subject, _), latest) in History::of(view).latest {
            let success = latest.success.map(|backup| last_backup(backup, subject.1));
            backups.entry(subject).or_default().extend(success);
        }
        let mut services = BTreeMap::<_, BTreeSet<_>>::new();
        let (mut paths, mut in_memory) = (BTreeMap::new(), BTreeSet::new());
        let all = lasting_services(view);
        for service in all.filter(|service| volume_claims::may_have_claims(&service.spec)) {
            for mount in volume_claims::named_volumes(&service.spec) {
                paths.extend(mount.host_path().map(|path| (mount.source.clone(), path)));
                if mount.local_options().is_some_and(host_path::is_in_memory) {
                    in_memory.insert(mount.source.clone());
                }
            }
            for task in tasks_of(service) {
                let used = volume_claims::uses(view, &task).into_iter();
                for subject in used.filter_map(|one| Some((one.volume, one.slot?))) {
                    let name = service.spec.annotations.name.as_str();
                    services.entry(subject).or_default().insert(name);
                }
            }
        }
        Self { view, backups, services, paths, in_memory }
    }

    /// Adds a backup of which the cluster state has no record. One that is older than the claim is
    /// ignored, because it belongs to an earlier volume with the same name.
    pub fn add_backup(&mut self, volume: &str, backup: LastBackup) {
        let claim = self.view.claim(volume, backup.slot);
        if claim.is_some_and(|claim| claim.meta.created_at <= backup.time) {
            let subject = (volume.to_owned(), backup.slot);
            self.backups.entry(subject).or_default().push(backup);
        }
    }

    /// The copies on a node that are pinned or have a backup, by name. Other copies need no
    /// recovery, because their tasks start on any node, and nor do the volumes of images.
    pub fn on(&self, node: NodeId) -> Vec<HeldCopy> {
        let mut claims = BTreeMap::<&str, Vec<&Claim>>::new();
        for claim in self.view.claims().iter().filter(|c| c.node == node) {
            claims.entry(&claim.volume).or_default().push(claim);
        }
        claims.retain(|volume, _| image_volume::parse(volume).is_none());
        let copies = claims.into_iter().filter_map(|(volume, claims)| {
            let copy = self.copy(volume, &claims);
            (copy.backup.is_some() || claims.iter().any(|claim| claim.pinned)).then_some(copy)
        });
        copies.collect()
    }

    fn copy(&self, volume: &str, claims: &[&Claim]) -> HeldCopy {
        let subjects = || claims.iter().map(|claim| (volume.to_owned(), claim.slot));
        let backups = subjects().filter_map(|subject| self.backups.get(&subject));
        let own = backups.flatten().map(|backup| (backup, false));
        let parents = self.parents(volume);
        let inherited = (parents.iter()).filter_map(|name| self.backups.get(&(name.clone(), 1)));
        let inherited = inherited.flatten().filter(|b| !b.is_dump);
        // Of two backups of one moment, the last one wins, which saves a restore.
        let all = own.chain(inherited.map(|backup| (backup, true)));
        let newest = all.max_by_key(|(backup, _)| (!backup.is_dump, backup.time));
        let services = subjects().filter_map(|subject| self.services.get(&subject));
        HeldCopy {
            volume: volume.to_owned(),
            slots: claims.iter().map(|claim| claim.slot).collect(),
            services: services.flatten().map(|name| (*name).to_owned()).collect(),
            backup: newest.map(|(backup, _)| backup.clone()),
            is_backup_of_parent: newest.is_some_and(|(_, is_inherited)| is_inherited),
            parents,
            is_in_memory: self.in_memory.contains(volume),
            other_copies: unclaimed_copies(self.view, volume).collect(),
        }
    }

    fn parents(&self, volume: &str) -> Vec<String> {
        let Some(own) = self.paths.get(volume) else {
            return Vec::new();
        };
        let is_above =
            |path: &str| host_path::contains(path, own) && !host_path::contains(own, path);
        let above = self.paths.iter().filter(|(_, path)| is_above(path));
        above.map(|(name, _)| name.clone()).collect()
    }
}

fn last_backup(operation: &Operation, slot: u64) -> LastBackup {
    let snapshot = operation.outcome.snapshots.first();
    LastBackup {
        slot,
        target: operation.target.clone(),
        time: operation.meta.created_at,
        is_dump: matches!(
            operation.work,
            OperationKind::Backup { method: Method::Command { .. }, .. }
        ),
        snapshot: snapshot.map(|one| one.id.clone()).unwrap_or_default(),
    }
}

fn unclaimed_copies<'a>(view: &'a State, volume: &'a str) -> impl Iterator<Item = NodeId> + 'a {
    let holders = view.inventories().iter().filter(|i| i.contains(volume));
    holders.map(|inventory| inventory.id).filter(move |node| {
        !view.is_node_lost(*node) && view.claims_of(volume).all(|claim| claim.node != *node)
    })
}

/// Returns a node that is up and has the data of a volume that is claimed on a lost node. That is
/// the same machine after it has joined again, or the destination of a move that a restored cluster
/// state has forgotten. Of a copy without a generation, only the name of its node tells.
pub fn rejoined_holder(view: &State, lost: NodeId, volume: &str) -> Option<NodeId> {
    let claim = view.claims_of(volume).find(|claim| claim.node == lost)?;
    unclaimed_copies(view, volume).find(|node| {
        let is_namesake = || view.node_name(*node) == view.node_name(lost);
        volume_claims::is_current_copy(view, claim, *node).unwrap_or_else(is_namesake)
    })
}
