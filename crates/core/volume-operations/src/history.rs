//! An index of active operations and of the latest backups.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::operation::{Integrity, OperationKind, Phase, Verify};
use types::{Operation, OperationId};

use crate::schedule::Subject;

/// The latest backups of one subject (a volume copy or the cluster state) to one target.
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
        let done = Some(operation).filter(|one| one.phase == Phase::Done);
        let failed = Some(operation).filter(|_| done.is_none());
        match operation.work {
            OperationKind::Verify(Verify::Repository { .. }) => {
                (self.check, self.failed_check) = (done.or(self.check), failed);
            }
            OperationKind::Verify(Verify::Snapshot { .. }) => self.trial = done.or(self.trial),
            _ => (self.success, self.failure) = (done.or(self.success), failed),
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
    /// The latest backups, by subject and target name.
    pub(crate) latest: BTreeMap<(Subject, String), Latest<'a>>,
}

impl<'a> History<'a> {
    pub(crate) fn of(view: &'a State) -> Self {
        let mut all: Vec<&Operation> = view.operations().iter().map(|one| &**one).collect();
        all.sort_by_key(|operation| operation.meta.created_at);
        let mut history = Self::default();
        for operation in all {
            let subject = (operation.volume.clone(), operation.slot);
            match operation.work {
                OperationKind::Check | OperationKind::List => {}
                OperationKind::Move(ref moved) if operation.is_active() => {
                    let all = moved.claims.iter().cloned();
                    history.active.extend(all.map(|claim| (claim, operation)));
                }
                _ if operation.is_active() && history.is_background(&subject, operation) => {
                    history.background.insert(subject, operation);
                }
                _ if operation.is_active() => _ = history.active.insert(subject, operation),
                OperationKind::Backup { .. } | OperationKind::Verify(_)
                    if is_current(view, operation) =>
                {
                    let key = (subject, operation.target.clone());
                    history.latest.entry(key).or_default().record(operation);
                }
                OperationKind::Backup { .. }
                | OperationKind::Verify(_)
                | OperationKind::Restore(_)
                | OperationKind::Move(_) => {}
            }
        }
        history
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
        let all = self.background.iter();
        let displaced = all.filter(|(subject, _)| self.active.contains_key(*subject));
        displaced.map(|(_, operation)| operation.id).collect()
    }

    pub(crate) fn latest(&self, subject: &Subject, target: &str) -> Latest<'a> {
        let key = (subject.clone(), target.to_owned());
        self.latest.get(&key).copied().unwrap_or_default()
    }

    /// The ended operations that schedules and warnings depend on.
    pub(crate) fn needed(&self) -> BTreeSet<OperationId> {
        let all = self.latest.values().flat_map(|latest| latest.all());
        all.map(|operation| operation.id).collect()
    }
}

/// Whether a backup to the same repository has succeeded before.
pub fn has_predecessor(view: &State, backup: &Operation) -> bool {
    view.operations().iter().any(|one| {
        (&one.volume, one.slot, &one.target) == (&backup.volume, backup.slot, &backup.target)
            && one.phase == Phase::Done
            && matches!(one.work, OperationKind::Backup { .. })
            && is_current(view, one)
    })
}

/// Whether a backup's target and claim still exist, and were not recreated since the backup.
fn is_current(view: &State, backup: &Operation) -> bool {
    let is_older = |meta: types::Meta| meta.created_at <= backup.meta.created_at;
    let claim = view.claim(&backup.volume, backup.slot);
    view.target(&backup.target).is_some_and(|t| is_older(t.meta))
        && (backup.volume.is_empty() || claim.is_some_and(|claim| is_older(claim.meta)))
}
