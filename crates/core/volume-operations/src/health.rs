//! Which backups have failed or are overdue.

use std::time::Duration;

use cluster_state::State;
use types::Timestamp;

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
    /// What is wrong.
    pub problem: Option<BackupProblem>,
}

/// What is wrong with backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupProblem {
    /// The machine-readable kind: `invalid`, `failed`, `overdue` or `retention`.
    pub kind: &'static str,
    /// The message for users, which may end with a `hint:` line.
    pub message: String,
}

/// Returns the health of everything that has a backup schedule or was backed up.
pub fn health(view: &State, now: Timestamp) -> Vec<BackupStatus> {
    let mut history = History::of(view);
    let mut all = Vec::new();
    for job in jobs(view) {
        let key = (job.subject, job.target);
        let latest = history.latest.remove(&key).unwrap_or_default();
        let schedule = job.schedule.as_ref().map(Some).map_err(String::as_str);
        all.push(evaluate(key, schedule, latest, now));
    }
    let on_demand = history.latest.into_iter();
    all.extend(on_demand.map(|(key, latest)| evaluate(key, Ok(None), latest, now)));
    all
}

fn evaluate(
    ((volume, slot), target): (Subject, String),
    schedule: Result<Option<&Scheduled<'_>>, &str>,
    latest: Latest<'_>,
    now: Timestamp,
) -> BackupStatus {
    let last_success = latest.success.map(|success| success.meta.created_at);
    let scheduled = schedule.ok().flatten();
    let due = scheduled.and_then(|s| s.calendar.next_after(last_success.unwrap_or(s.since)));
    let warning = latest.success.map(|success| &success.outcome.message);
    let late = due.filter(|due| due.plus(OVERDUE_AFTER) <= now);
    let found = match (schedule, latest.failure, late) {
        (Err(why), ..) => Some(("invalid", format!("cannot run: {why}"))),
        (_, Some(failure), _) => Some(("failed", format!("failed: {}", failure.outcome.message))),
        (_, _, Some(due)) => {
            let hours = now.since(due).as_secs() / 3_600;
            Some(("overdue", format!("is overdue by {hours} hours")))
        }
        _ => (warning.filter(|warning| !warning.is_empty()))
            .map(|warning| ("retention", format!("succeeded, but {warning}"))),
    };
    let what = match (volume.as_str(), slot) {
        ("", _) => "the cluster state".to_owned(),
        (_, ..=1) => format!("volume {volume:?}"),
        _ => format!("volume {volume:?} (slot {slot})"),
    };
    BackupStatus {
        problem: found.map(|(kind, state)| BackupProblem {
            kind,
            message: format!("the backup of {what} {state}"),
        }),
        cron: scheduled.map(|s| s.cron.clone()).unwrap_or_default(),
        volume,
        slot,
        target,
        last_success,
    }
}
