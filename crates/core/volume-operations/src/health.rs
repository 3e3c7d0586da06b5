//! Which backups have failed, are overdue or are damaged.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_state::State;
use types::operation::{Integrity, OperationKind};
use types::{Operation, Timestamp};

use crate::checks::next_check;
use crate::history::{History, Latest};
use crate::schedule::{Scheduled, Subject, jobs};

/// A backup is overdue if it has not succeeded this long after it was due.
const OVERDUE_AFTER: Duration = Duration::from_secs(2 * 3_600);

/// The state of the backups of one volume, or of the cluster state, on one target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupStatus {
    /// The volume; empty for the cluster state.
    pub volume: String,
    /// Slot of its claim.
    pub slot: u64,
    /// Name of the target.
    pub target: String,
    /// The schedule; empty without one.
    pub cron: String,
    /// When the last successful backup began.
    pub last_success: Option<Timestamp>,
    /// When the last scheduled check that ran to its end began.
    pub last_check: Option<Timestamp>,
    /// When the last successful trial restore began.
    pub last_verified: Option<Timestamp>,
    /// What is wrong.
    pub problem: Option<BackupProblem>,
}

/// What is wrong with backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupProblem {
    /// The machine-readable kind: `invalid`, `failed`, `overdue`, `damaged`, `repaired`,
    /// `unchecked` or `retention`.
    pub kind: &'static str,
    /// The message for users, which may end with a `hint:` line.
    pub message: String,
}

/// Returns the health of everything that has a backup schedule or was backed up.
pub fn health(view: &State, now: Timestamp) -> Vec<BackupStatus> {
    let history = History::of(view);
    let (mut all, mut scheduled) = (Vec::new(), BTreeSet::new());
    for job in jobs(view) {
        let key = (job.subject, job.target);
        scheduled.insert(key.clone());
        let schedule = job.schedule.as_ref().map(Some).map_err(String::as_str);
        all.push(evaluate((view, &history), key, schedule, now));
    }
    let on_demand = history.latest.keys().filter(|key| !scheduled.contains(*key));
    let on_demand = on_demand.map(|key| evaluate((view, &history), key.clone(), Ok(None), now));
    // A volume that was only verified has nothing to show.
    all.extend(on_demand.filter(|one| one.last_success.is_some() || one.problem.is_some()));
    all
}

fn evaluate(
    (view, history): (&State, &History<'_>),
    key: (Subject, String),
    schedule: Result<Option<&Scheduled<'_>>, &str>,
    now: Timestamp,
) -> BackupStatus {
    let latest = history.latest(&key.0, &key.1);
    let scheduled = schedule.ok().flatten();
    let running = history.working_on(&key.0).filter(|one| one.target == key.1);
    let due = scheduled.and_then(|scheduled| due_at(scheduled, latest, running));
    let late = due.filter(|due| due.plus(OVERDUE_AFTER) <= now);
    let found = match (schedule, latest.failure, late) {
        (Err(why), ..) => Some(("invalid", format!("cannot run: {why}"))),
        (_, Some(failure), _) => Some(("failed", format!("failed: {}", failure.outcome.message))),
        (_, _, Some(due)) => {
            let hours = now.since(due).as_secs() / 3_600;
            Some(("overdue", format!("is overdue by {hours} hours")))
        }
        _ => damage(latest).or_else(|| warning(latest, next_check(view, &key, latest).is_some())),
    };
    let ((volume, slot), target) = key;
    let what = match (volume.as_str(), slot) {
        ("", _) => "the cluster state".to_owned(),
        (_, ..=1) => format!("volume {volume:?}"),
        _ => format!("volume {volume:?} (slot {slot})"),
    };
    let began = |operation: Option<&Operation>| operation.map(|one| one.meta.created_at);
    BackupStatus {
        problem: found.map(|(kind, state)| BackupProblem {
            kind,
            message: format!("the backup of {what} {state}"),
        }),
        cron: scheduled.map(|s| s.cron.clone()).unwrap_or_default(),
        volume,
        slot,
        target,
        last_success: began(latest.success),
        last_check: began(latest.check),
        last_verified: began(latest.trial),
    }
}

/// Returns the time from which a backup counts as late. For a backup that is running, that is its
/// start, because a new schedule has due times from before it was set.
fn due_at(
    schedule: &Scheduled<'_>,
    latest: Latest<'_>,
    running: Option<&Operation>,
) -> Option<Timestamp> {
    let backup = running.filter(|one| matches!(one.work, OperationKind::Backup { .. }));
    let since = latest.success.map_or(schedule.since, |s| s.meta.created_at);
    let started = backup.map(|backup| backup.meta.created_at);
    started.or_else(|| schedule.calendar.next_after(since))
}

fn damage(latest: Latest<'_>) -> Option<(&'static str, String)> {
    let found = &latest.verdict?.outcome;
    match found.integrity {
        Integrity::Damaged => Some(("damaged", format!("is damaged: {}", found.message))),
        Integrity::Repaired => Some(("repaired", format!("was repaired: {}", found.message))),
        Integrity::Unknown | Integrity::Intact => None,
    }
}

fn warning(latest: Latest<'_>, is_checked: bool) -> Option<(&'static str, String)> {
    if let Some(failed) = latest.failed_check.filter(|_| is_checked) {
        let why = &failed.outcome.message;
        return Some(("unchecked", format!("could not be checked: {why}")));
    }
    // A message about damage is out of date once a later check has found none.
    let outcome = &latest.success?.outcome;
    let is_current = matches!(outcome.integrity, Integrity::Unknown | Integrity::Intact);
    let warning = Some(&outcome.message).filter(|text| is_current && !text.is_empty())?;
    Some(("retention", format!("succeeded, but {warning}")))
}
