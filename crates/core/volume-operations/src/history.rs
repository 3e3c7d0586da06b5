//! An index of active operations and of the latest backups.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::operation::{Integrity, OperationKind, Phase, Verify};
use types::{Operation, OperationId};

use crate::schedule::Subject;

/// Where the backups of one subject (a volume copy or the cluster state) are kept on one target.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Repository {
    pub(crate) subject: Subject,
    pub(crate) target: String,
}

/// The latest backups and checks of one repository.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Latest<'a> {
    /// The last backup that succeeded.
    pub(crate) success: Option<&'a Operation>,
    /// The last backup that ended, if it failed.
    pub(crate) failure: Option<&'a Operation>,
    /// The last scheduled check that ran to its end, whatever it found.
    pub(crate) check: Option<&'a Operation>,
    /// The last scheduled check that ended, if it could not be completed.
    pub(crate) failed_check: Option<&'a Operation>,
    /// The last trial restore that succeeded.
    pub(crate) trial: Option<&'a Operation>,
    /// The last operation that reported the integrity of the repository.
    pub(crate) verdict: Option<&'a Operation>,
}

impl<'a> Latest<'a> {
    /// Records an operation that has ended after all that were recorded before.
    fn record(&mut self, operation: &'a Operation) {
        let is_done = operation.phase == Phase::Done;
        let done = is_done.then_some(operation);
        let failed = (!is_done).then_some(operation);

        match operation.work {
            OperationKind::Verify(Verify::Repository { .. }) => {
                self.check = done.or(self.check);
                self.failed_check = failed;
            }
            OperationKind::Verify(Verify::Snapshot { .. }) => self.trial = done.or(self.trial),
            _ => {
                self.success = done.or(self.success);
                self.failure = failed;
            }
        }

        if operation.outcome.integrity != Integrity::Unknown {
            self.verdict = Some(operation);
        }
    }

    fn all(self) -> impl Iterator<Item = &'a Operation> {
        let backups = [self.success, self.failure];
        let tests = [self.check, self.failed_check, self.trial, self.verdict];
        backups.into_iter().chain(tests).flatten()
    }
}

/// The operations of a cluster by subject.
#[derive(Debug, Default)]
pub(crate) struct History<'a> {
    /// The backup or restore that is under way. Each subject has one at a time.
    pub(crate) active: BTreeMap<Subject, &'a Operation>,
    /// The first backups and the checks that are under way. They are not in `active`, because
    /// nobody expects them at that time, so they must not make a request fail.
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
                history.add_active(operation);
            } else {
                history.add_ended(view, operation);
            }
        }
        history
    }

    fn add_active(&mut self, operation: &'a Operation) {
        if matches!(
            operation.work,
            OperationKind::Check | OperationKind::List | OperationKind::LocalSnapshot(_)
        ) {
            return;
        }

        let subject = (operation.volume.clone(), operation.slot);
        if let Some(moved) = operation.as_move() {
            self.active.extend(moved.claims.iter().map(|claim| (claim.clone(), operation)));
        } else if self.is_background(&subject, operation) {
            self.background.insert(subject, operation);
        } else {
            self.active.insert(subject, operation);
        }
    }

    fn add_ended(&mut self, view: &State, operation: &'a Operation) {
        let is_backup_or_test =
            matches!(operation.work, OperationKind::Backup { .. } | OperationKind::Verify(_));
        if is_backup_or_test && is_current(view, operation) {
            let repository = Repository {
                subject: (operation.volume.clone(), operation.slot),
                target: operation.target.clone(),
            };
            self.latest.entry(repository).or_default().record(operation);
        }
    }

    fn is_background(&self, subject: &Subject, operation: &Operation) -> bool {
        match operation.work {
            OperationKind::Verify(Verify::Repository { .. }) => true,
            OperationKind::Backup { retention, .. } => {
                retention.is_some() && self.latest(subject, &operation.target).success.is_none()
            }
            _ => false,
        }
    }

    /// The operation that works on a subject, even if it would yield to a request.
    pub(crate) fn working_on(&self, subject: &Subject) -> Option<&'a Operation> {
        let found = self.active.get(subject).or(self.background.get(subject));
        found.copied()
    }

    /// The background operations whose subject a request has taken over.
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

    /// The ended operations that schedules and warnings depend on.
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

/// Whether a backup's target and claim still exist, and were not recreated since the backup.
fn is_current(view: &State, backup: &Operation) -> bool {
    let is_older = |meta: types::Meta| meta.created_at <= backup.meta.created_at;
    let claim = view.claim(&backup.volume, backup.slot);
    view.target(&backup.target).is_some_and(|t| is_older(t.meta))
        && (backup.volume.is_empty() || claim.is_some_and(|claim| is_older(claim.meta)))
}
