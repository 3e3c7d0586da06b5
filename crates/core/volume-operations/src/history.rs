//! Answers two questions about a volume: what is working on it, and how did its last backups go?
//!
//! The cluster state has one record, an [`Operation`], for each backup, restore or move.
//! [`History`] indexes those records for the backup schedule, the status and new requests.
//!
//! - A *subject* is what gets backed up: a volume, or the cluster state. If each replica of a
//!   service has its own copy of a volume, each copy is a subject, and the *slot* tells them apart.
//! - A *target* is a place for backups, such as a bucket. It has one *repository* for each subject.
//! - A *check* searches a repository for damage. A *trial restore* unpacks one backup into
//!   temporary files.
//! - *Background* operations are checks, a subject's first scheduled backup, and the first one
//!   after a restore. They start at times that the user does not expect, so they give way when the
//!   user asks for another operation.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::operation::{Integrity, OperationKind, Phase, Verify};
use types::{Claim, Operation, OperationId};

use crate::empty_backups::is_outgrown;
use crate::schedule::Subject;

/// Identifies the backups of one subject on one target.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Repository {
    pub(crate) subject: Subject,
    pub(crate) target: String,
}

/// The latest backups and checks of one repository.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Latest<'a> {
    /// The last backup that succeeded, unless it is outgrown.
    pub(crate) success: Option<&'a Operation>,
    /// The last backup that succeeded, if it is empty and the volume no longer is.
    pub(crate) outgrown: Option<&'a Operation>,
    /// The last backup that ended, if it failed.
    pub(crate) failure: Option<&'a Operation>,
    /// The last scheduled check that ran to its end, whatever it found.
    pub(crate) check: Option<&'a Operation>,
    /// The last scheduled check that ended, if it could not be completed.
    pub(crate) failed_check: Option<&'a Operation>,
    /// The last trial restore that succeeded.
    pub(crate) trial_restore: Option<&'a Operation>,
    /// The last operation that reported whether the repository is damaged.
    pub(crate) integrity_report: Option<&'a Operation>,
}

impl<'a> Latest<'a> {
    /// Records an ended operation, oldest first. A success clears the previous failure, but a
    /// failure keeps the previous success.
    fn record(&mut self, operation: &'a Operation) {
        let is_done = operation.phase == Phase::Done;
        let done = is_done.then_some(operation);
        let failed = (!is_done).then_some(operation);

        match operation.work {
            OperationKind::Verify(Verify::Repository { .. }) => {
                self.check = done.or(self.check);
                self.failed_check = failed;
            }
            OperationKind::Verify(Verify::Snapshot { .. }) => {
                self.trial_restore = done.or(self.trial_restore);
            }
            _ if is_done => {
                let counts = !is_outgrown(operation);
                self.success = counts.then_some(operation);
                self.outgrown = (!counts).then_some(operation);
                self.failure = None;
            }
            _ => self.failure = failed,
        }

        if operation.outcome.integrity != Integrity::Unknown {
            self.integrity_report = Some(operation);
        }
    }

    /// Whether a user has restored or accepted the claim's data since the last backup began.
    pub(crate) fn predates_choice(self, claim: &Claim) -> bool {
        self.success.is_some_and(|backup| backup.meta.created_at <= claim.history.chosen_at)
    }

    fn all(self) -> impl Iterator<Item = &'a Operation> {
        let backups = [self.success, self.outgrown, self.failure];
        let checks = [self.check, self.failed_check, self.trial_restore, self.integrity_report];
        backups.into_iter().chain(checks).flatten()
    }
}

/// The operations of a cluster by subject.
#[derive(Debug, Default)]
pub(crate) struct History<'a> {
    /// The operation that occupies each subject. Requests for another are refused until it ends.
    pub(crate) active: BTreeMap<Subject, &'a Operation>,
    /// The background operations that are under way. They are not in `active`.
    pub(crate) background: BTreeMap<Subject, &'a Operation>,
    /// The latest backups of each repository.
    pub(crate) latest: BTreeMap<Repository, Latest<'a>>,
}

impl<'a> History<'a> {
    pub(crate) fn of(view: &'a State) -> Self {
        let mut operations: Vec<&Operation> =
            view.operations().iter().map(|operation| &**operation).collect();
        operations.sort_by_key(|operation| operation.meta.created_at);

        let mut history = Self::default();
        for operation in operations {
            if operation.is_active() {
                history.add_active(view, operation);
            } else {
                history.add_ended(view, operation);
            }
        }
        history
    }

    fn add_active(&mut self, view: &State, operation: &'a Operation) {
        // These occupy no subject. `Check` only tests the access to a target, `List` only reads
        // from one, and a local snapshot fails by itself if its volume is moved or restored.
        if matches!(
            operation.work,
            OperationKind::Check | OperationKind::List | OperationKind::LocalSnapshot(_)
        ) {
            return;
        }

        let subject = (operation.volume.clone(), operation.slot);
        if let Some(moved) = operation.as_move() {
            // A move takes along all volumes that must stay on one node.
            self.active.extend(moved.claims.iter().map(|subject| (subject.clone(), operation)));
        } else if self.is_background(view, &subject, operation) {
            self.background.insert(subject, operation);
        } else {
            self.active.insert(subject, operation);
        }
    }

    fn add_ended(&mut self, view: &State, operation: &'a Operation) {
        let concerns_repository =
            matches!(operation.work, OperationKind::Backup { .. } | OperationKind::Verify(_));
        if concerns_repository && is_current(view, operation) {
            let repository = Repository {
                subject: (operation.volume.clone(), operation.slot),
                target: operation.target.clone(),
            };
            self.latest.entry(repository).or_default().record(operation);
        }
    }

    fn is_background(&self, view: &State, subject: &Subject, operation: &Operation) -> bool {
        match operation.work {
            OperationKind::Verify(Verify::Repository { .. }) => true,
            OperationKind::Backup { retention, .. } => {
                // A backup on demand has no retention policy.
                let is_scheduled = retention.is_some();
                let latest = self.latest(subject, &operation.target);
                let claim = view.claim(&subject.0, subject.1);
                let follows_choice = claim.is_some_and(|claim| latest.predates_choice(claim));
                is_scheduled && (latest.success.is_none() || follows_choice)
            }
            _ => false,
        }
    }

    /// Returns the operation that works on a subject, even in the background.
    pub(crate) fn working_on(&self, subject: &Subject) -> Option<&'a Operation> {
        let found = self.active.get(subject).or(self.background.get(subject));
        found.copied()
    }

    /// Returns the background operations that must give way, because their subject is occupied.
    pub(crate) fn displaced(&self) -> BTreeSet<OperationId> {
        self.background
            .iter()
            .filter(|(subject, _)| self.active.contains_key(*subject))
            .map(|(_, operation)| operation.id)
            .collect()
    }

    pub(crate) fn latest(&self, subject: &Subject, target: &str) -> Latest<'a> {
        let repository = Repository { subject: subject.clone(), target: target.to_owned() };
        self.latest.get(&repository).copied().unwrap_or_default()
    }

    /// Returns the ended operations that must not be deleted: schedules and warnings use them.
    pub(crate) fn needed(&self) -> BTreeSet<OperationId> {
        self.latest.values().flat_map(|latest| latest.all()).map(|operation| operation.id).collect()
    }
}

/// Whether a backup to the same repository has succeeded before.
pub fn has_predecessor(view: &State, backup: &Operation) -> bool {
    view.operations().iter().any(|earlier| {
        (&earlier.volume, earlier.slot, &earlier.target)
            == (&backup.volume, backup.slot, &backup.target)
            && earlier.phase == Phase::Done
            && matches!(earlier.work, OperationKind::Backup { .. })
            && is_current(view, earlier)
    })
}

/// Whether a backup is of today's volume and target, and not of removed ones with the same names.
/// The age of a volume is that of its *claim*, the record of the node that has its data.
pub(crate) fn is_current(view: &State, backup: &Operation) -> bool {
    let is_older = |meta: types::Meta| meta.created_at <= backup.meta.created_at;
    let claim = view.claim(&backup.volume, backup.slot);
    let is_cluster_state = backup.volume.is_empty();

    view.target(&backup.target).is_some_and(|target| is_older(target.meta))
        && (is_cluster_state || claim.is_some_and(|claim| is_older(claim.meta)))
}
