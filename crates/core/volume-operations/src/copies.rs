//! The copies of volumes that a node holds, and what could replace each of them.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::backup::Method;
use types::data_history::StoredBackup;
use types::operation::OperationKind;
use types::{Claim, NodeId, Operation, Service, Timestamp, host_path, image_volume};
use volume_claims::ImageData;

use crate::history::History;
use crate::schedule::{FIRST_COPY, Subject, lasting_services, tasks_of};

/// The backup with the data that a copy had last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastBackup {
    /// Slot of the claim that was backed up.
    pub slot: u64,
    /// Name of the target.
    pub target: String,
    /// When it began, by the wall clock.
    pub time: Timestamp,
    /// Whether it holds the output of a command, which cannot replace the volume's files.
    pub is_dump: bool,
    /// ID of the snapshot.
    pub snapshot: String,
    /// The architecture of the node that took it; empty if that is unknown.
    pub architecture: String,
    /// Whether a client has chosen it from the repository, so that exactly this one is restored.
    pub is_chosen: bool,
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

/// A backup from which a copy could be restored.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    backup: &'a LastBackup,
    /// When the copy had the data of the backup, by the wall clock.
    time: Timestamp,
    is_of_parent: bool,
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
        let mut copies = Self {
            view,
            backups: BTreeMap::new(),
            services: BTreeMap::new(),
            paths: BTreeMap::new(),
            in_memory: BTreeSet::new(),
        };

        for (repository, latest) in History::of(view).latest {
            let (_, slot) = repository.subject;
            let success = latest.success.map(|backup| last_backup(view, backup, slot));
            copies.backups.entry(repository.subject).or_default().extend(success);
        }

        // A restore discards the data of the later backups.
        for claim in view.claims().iter() {
            if let Some(restored) = crate::data_history::restored_backup(view, claim) {
                let subject = (claim.volume.clone(), claim.slot);
                copies.backups.insert(subject, vec![restored_backup(restored, claim.slot)]);
            }
        }

        for service in lasting_services(view) {
            if volume_claims::may_have_claims(&service.spec) {
                copies.add_service(service);
            }
        }
        copies
    }

    fn add_service(&mut self, service: &'a Service) {
        for mount in volume_claims::named_volumes(&service.spec) {
            if let Some(path) = mount.host_path() {
                self.paths.insert(mount.source.clone(), path);
            }
            if mount.local_options().is_some_and(host_path::is_in_memory) {
                self.in_memory.insert(mount.source.clone());
            }
        }

        let name = service.spec.annotations.name.as_str();
        for task in tasks_of(service) {
            for used in volume_claims::uses(self.view, &task) {
                if let Some(slot) = used.slot {
                    self.services.entry((used.volume, slot)).or_default().insert(name);
                }
            }
        }
    }

    /// Adds a backup that a client has found on a target. A chosen one replaces the others. Any
    /// other is ignored if it is older than the claim, because it belongs to an earlier volume with
    /// the same name.
    pub fn add_backup(&mut self, volume: &str, mut backup: LastBackup) {
        let Some(claim) = self.view.claim(volume, backup.slot) else {
            return;
        };
        let known = self.backups.entry((volume.to_owned(), backup.slot)).or_default();

        // The date of the snapshot is from its node's clock, which may have been wrong.
        if let Some(recorded) = known.iter().find(|known| known.snapshot == backup.snapshot) {
            backup.time = recorded.time;
        }

        if backup.is_chosen {
            *known = vec![backup];
        } else if self.view.wall_time(claim.meta.created_at) <= backup.time {
            known.push(backup);
        }
    }

    /// The copies on a node that are pinned or have a backup, by name. Other copies need no
    /// recovery, because their tasks start on any node, and nor do most volumes of images.
    pub fn on(&self, node: NodeId) -> Vec<HeldCopy> {
        let mut claims = BTreeMap::<&str, Vec<&Claim>>::new();
        for claim in self.view.claims().iter().filter(|claim| claim.node == node) {
            claims.entry(&claim.volume).or_default().push(claim);
        }
        claims.retain(|volume, _| !self.view.is_volume_of_copy(volume));
        claims.retain(|volume, claims| {
            image_volume::parse(volume).is_none()
                || claims.iter().any(|claim| volume_claims::is_awaited(self.view, claim))
        });

        let copies = claims.into_iter().filter_map(|(volume, claims)| {
            let copy = self.describe_copy(volume, &claims);
            (copy.backup.is_some() || claims.iter().any(|claim| claim.pinned)).then_some(copy)
        });
        copies.collect()
    }

    /// The image volumes with files that a recovery of the `held` copies would leave on their node.
    pub fn left_out(&self, node: NodeId, held: &[HeldCopy]) -> Vec<HeldCopy> {
        let services: BTreeSet<_> = held.iter().flat_map(|copy| &copy.services).collect();
        let is_left_out = |claim: &Claim| {
            claim.node == node
                && !volume_claims::is_awaited(self.view, claim)
                && ImageData::of(self.view, claim).is_some_and(|data| {
                    data.holds_files && services.contains(&data.spec.annotations.name)
                })
        };

        let claims = self.view.claims().iter().map(|claim| &**claim);
        claims
            .filter(|claim| is_left_out(claim))
            .map(|claim| self.describe_copy(&claim.volume, &[claim]))
            .collect()
    }

    fn describe_copy(&self, volume: &str, claims: &[&Claim]) -> HeldCopy {
        let subjects = || claims.iter().map(|claim| (volume.to_owned(), claim.slot));
        let parents = self.parents(volume);

        // The files of a host path are also in the backups of the paths above it.
        let direct =
            subjects().filter_map(|subject| self.backups.get(&subject)).flatten().map(|backup| {
                let time = self.restored_at(volume, backup).unwrap_or(backup.time);
                Candidate { backup, time, is_of_parent: false }
            });
        let inherited = parents
            .iter()
            .filter_map(|name| self.backups.get(&(name.clone(), FIRST_COPY)))
            .flatten()
            .filter(|backup| !backup.is_dump)
            .map(|backup| Candidate { backup, time: backup.time, is_of_parent: true });

        // If both were taken at one moment, that of the parent wins, which saves a restore.
        let newest = direct
            .chain(inherited)
            .max_by_key(|candidate| (!candidate.backup.is_dump, candidate.time));

        let services = subjects().filter_map(|subject| self.services.get(&subject));
        HeldCopy {
            volume: volume.to_owned(),
            slots: claims.iter().map(|claim| claim.slot).collect(),
            services: services.flatten().map(|name| (*name).to_owned()).collect(),
            backup: newest.map(|newest| newest.backup.clone()),
            is_backup_of_parent: newest.is_some_and(|newest| newest.is_of_parent),
            parents,
            is_in_memory: self.in_memory.contains(volume),
            other_copies: unclaimed_copies(self.view, volume).collect(),
        }
    }

    /// Returns when a volume was restored from a backup, if that is its last step.
    ///
    /// It is not asked for parents: a recovery restores those first, which must not outrank the
    /// later backups of the paths inside them.
    fn restored_at(&self, volume: &str, backup: &LastBackup) -> Option<Timestamp> {
        let claim = self.view.claim(volume, backup.slot)?;
        let restored = crate::data_history::restored_backup(self.view, claim)?;
        (restored.snapshot.id == backup.snapshot)
            .then(|| self.view.wall_time(claim.history.chosen_at))
    }

    fn parents(&self, volume: &str) -> Vec<String> {
        let Some(inner) = self.paths.get(volume) else {
            return Vec::new();
        };
        let is_above =
            |path: &str| host_path::contains(path, inner) && !host_path::contains(inner, path);
        let above = self.paths.iter().filter(|(_, path)| is_above(path));
        above.map(|(name, _)| name.clone()).collect()
    }
}

fn last_backup(view: &State, operation: &Operation, slot: u64) -> LastBackup {
    let snapshot = operation.outcome.snapshots.first();
    LastBackup {
        slot,
        target: operation.target.clone(),
        time: view.wall_time(operation.meta.created_at),
        is_dump: matches!(
            operation.work,
            OperationKind::Backup { method: Method::Command { .. }, .. }
        ),
        snapshot: snapshot.map(|snapshot| snapshot.id.clone()).unwrap_or_default(),
        architecture: snapshot.map(|snapshot| snapshot.architecture.clone()).unwrap_or_default(),
        is_chosen: false,
    }
}

fn restored_backup(StoredBackup { target, snapshot }: &StoredBackup, slot: u64) -> LastBackup {
    LastBackup {
        slot,
        target: target.clone(),
        time: snapshot.time,
        is_dump: snapshot.is_dump,
        snapshot: snapshot.id.clone(),
        architecture: snapshot.architecture.clone(),
        is_chosen: false,
    }
}

fn unclaimed_copies<'a>(view: &'a State, volume: &'a str) -> impl Iterator<Item = NodeId> + 'a {
    let holders = view.inventories().iter().filter(|inventory| inventory.contains(volume));
    holders.map(|inventory| inventory.id).filter(move |node| {
        !view.is_node_lost(*node) && view.claims_of(volume).all(|claim| claim.node != *node)
    })
}

/// Returns a node that is up and has the data of a volume that is claimed on a lost node. That is
/// the same machine after it has joined again, or the destination of a move that a restored cluster
/// state has forgotten. A copy without a generation counts if its node has the same name.
pub fn rejoined_holder(view: &State, lost: NodeId, volume: &str) -> Option<NodeId> {
    let claim = view.claims_of(volume).find(|claim| claim.node == lost)?;
    unclaimed_copies(view, volume).find(|node| {
        let is_namesake = || view.node_name(*node) == view.node_name(lost);
        volume_claims::is_current_copy(view, claim, *node).unwrap_or_else(is_namesake)
    })
}
