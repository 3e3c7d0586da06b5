//! The copies of volumes that a node holds, and what could replace each of them.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::backup::Method;
use types::data_history::{StoredBackup, number_at, time_of};
use types::operation::{OperationKind, Phase};
use types::{Claim, NodeId, Operation, Service, Timestamp, host_path, image_volume};
use volume_claims::ImageData;

use crate::data_history::number_of;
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
    /// The number by which it is compared with the backups of other repositories.
    pub step: u64,
    /// Whether it holds the output of a command, which cannot replace the volume's files.
    pub is_dump: bool,
    /// ID of the snapshot; empty if only the repository can tell which one it is.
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
    /// The number of the last step that has given the copy the data of the backup.
    step: u64,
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
                copies.backups.insert(subject, vec![restored_backup(view, claim, restored)]);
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
    /// the same name. Its step is 0 if the snapshot has no number.
    pub fn add_backup(&mut self, volume: &str, mut backup: LastBackup) {
        let Some(claim) = self.view.claim(volume, backup.slot) else {
            return;
        };
        let known = self.backups.entry((volume.to_owned(), backup.slot)).or_default();

        // The date of the snapshot is from its node's clock, which may have been wrong.
        let recorded = known.iter().find(|known| known.snapshot == backup.snapshot);
        if backup.step == 0 {
            let by_date = number_at(self.view.cluster_time(backup.time));
            backup.step = recorded.map_or(by_date, |recorded| recorded.step);
        }
        if let Some(recorded) = recorded {
            backup.time = recorded.time;
        }

        if backup.is_chosen {
            *known = vec![backup];
        } else if number_at(claim.meta.created_at) <= backup.step {
            known.push(backup);
        }
    }

    /// The copies on a node that are pinned or have a backup, by name. Other copies need no
    /// recovery, because their tasks start on any node, and nor do the image volumes that no task
    /// waits for.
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
        let direct = subjects().filter_map(|subject| self.backups.get(&subject)).flatten();
        let direct = direct.map(|backup| Candidate {
            backup,
            step: self.last_step(volume, backup),
            is_of_parent: false,
        });
        let inherited = parents.iter().flat_map(|parent| self.inherited_from(parent, claims));

        // Numbers are milliseconds, so the times break a tie. If both were taken at one moment,
        // that of the parent wins, which saves a restore.
        let newest = direct
            .chain(inherited)
            .max_by_key(|Candidate { backup, step, .. }| (!backup.is_dump, *step, backup.time));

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

    /// Returns the backups of a host path that contains the one of `inner`.
    ///
    /// A restore of the parent has replaced the inner files too, unless it was on another node. A
    /// recovery restores the parent first, which must not outrank later backups of the inner path.
    fn inherited_from(&self, parent: &str, inner: &[&Claim]) -> Vec<Candidate<'_>> {
        let parent_node = self.view.claim(parent, FIRST_COPY).map(|claim| claim.node);
        let shares_files = inner.iter().any(|claim| Some(claim.node) == parent_node);

        let backups = self.backups.get(&(parent.to_owned(), FIRST_COPY)).into_iter().flatten();
        backups
            .filter(|backup| !backup.is_dump)
            .map(|backup| {
                let step = if shares_files { self.last_step(parent, backup) } else { backup.step };
                Candidate { backup, step, is_of_parent: true }
            })
            .collect()
    }

    /// Returns the number of a backup, or of the restore or undo that has returned to it since.
    fn last_step(&self, volume: &str, backup: &LastBackup) -> u64 {
        let Some(claim) = self.view.claim(volume, backup.slot) else {
            return backup.step;
        };

        let restore = crate::data_history::restored_backup(self.view, claim)
            .filter(|restored| restored.snapshot.id == backup.snapshot)
            .map(|restored| restored.snapshot.position);
        let undo = claim.history.undos.last().map(|undo| undo.position);
        restore.into_iter().chain(undo).map(|position| position.number).fold(backup.step, u64::max)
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
    let mut backup = LastBackup {
        slot,
        target: operation.target.clone(),
        time: view.wall_time(operation.meta.created_at),
        step: number_of(operation),
        is_dump: matches!(
            operation.work,
            OperationKind::Backup { method: Method::Command { .. }, .. }
        ),
        snapshot: snapshot.map(|snapshot| snapshot.id.clone()).unwrap_or_default(),
        architecture: snapshot.map(|snapshot| snapshot.architecture.clone()).unwrap_or_default(),
        is_chosen: false,
    };

    // The state has forgotten the backup from before an undo's snapshot. It is at least that old.
    let mut undos = view.claim(&operation.volume, slot).into_iter().flat_map(|c| &c.history.undos);
    if let Some(undo) = undos.find(|undo| undo.discards(backup.step)) {
        backup.snapshot.clear();
        if undo.back_to > 0 {
            backup.time = view.wall_time(time_of(undo.back_to));
        }
    }
    backup
}

fn restored_backup(view: &State, claim: &Claim, restored: &StoredBackup) -> LastBackup {
    let StoredBackup { target, snapshot } = restored;

    // The claim has the number of the restore, and its operation the one from before.
    let restores = view.operations().iter().filter(|operation| {
        matches!(operation.work, OperationKind::Restore(_))
            && operation.phase == Phase::Done
            && operation.concerns_copy(&claim.volume, claim.slot)
    });
    let last_restore = restores.max_by_key(|restore| restore.meta.created_at);
    let listed = last_restore.and_then(|restore| restore.outcome.snapshots.first());

    LastBackup {
        slot: claim.slot,
        target: target.clone(),
        time: snapshot.time,
        step: listed.unwrap_or(snapshot).step(),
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
    let holders = unclaimed_copies(view, volume).filter(|node| {
        let is_namesake = || view.node_name(*node) == view.node_name(lost);
        volume_claims::is_current_copy(view, claim, *node).unwrap_or_else(is_namesake)
    });

    // While an operator must choose between two copies, both are current.
    holders.min_by_key(|node| !volume_claims::has_rejoined_with_copy(view, claim, *node))
}
