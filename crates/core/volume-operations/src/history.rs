//! An index of active operations and of the latest backups.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::operation::{OperationKind, Phase};
use types::{Operation, OperationId};

use crate::schedule::Subject;

/// The latest backups of one subject (a volume copy or the cluster state) to one target.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Latest<'a> {
    /// The last backup that succeeded.
    pub(crate) success: Option<&'a Operation>,
    /// The last backup that ended, if it failed.
    pub(crate) failure: Option<&'a Operation>,
}

/// The operations of a cluster by subject.
#[derive(Debug, Default)]
pub(crate) struct History<'a> {
    /// The backup or restore that is under way. Each subject has one at a time.
    pub(crate) active: BTreeMap<Subject, &'a Operation>,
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
                _ if operation.is_active() => _ = history.active.insert(subject, operation),
                OperationKind::Backup { .. } if is_current(view, operation) => {
                    let key = (subject, operation.target.clone());
                    let latest = history.latest.entry(key).or_default();
                    latest.failure = Some(operation).filter(|one| one.phase == Phase::Failed);
                    if latest.failure.is_none() {
                        latest.success = Some(operation);
                    }
                }
                OperationKind::Backup { .. }
                | OperationKind::Restore(_)
                | OperationKind::Move(_) => {}
            }
        }
        history
    }

    pub(crate) fn latest(&self, subject: &Subject, target: &str) -> Latest<'a> {
        let key = (subject.clone(), target.to_owned());
        self.latest.get(&key).copied().unwrap_or_default()
    }

    /// The ended operations that schedules and warnings depend on.
    pub(crate) fn needed(&self) -> BTreeSet<OperationId> {
        let all = self.latest.values();
        let all = all.flat_map(|latest| latest.success.into_iter().chain(latest.failure));
        all.map(|operation| operation.id).collect()
    }
}

/// Whether a backup's target and claim still exist, and were not recreated since the backup.
fn is_current(view: &State, backup: &Operation) -> bool {
    let is_older = |meta: types::Meta| meta.created_at <= backup.meta.created_at;
    let claim = view.claim(&backup.volume, backup.slot);
    view.target(&backup.target)
        .is_some_and(|t| is_older(t.meta))
        && (backup.volume.is_empty() || claim.is_some_and(|claim| is_older(claim.meta)))
}
