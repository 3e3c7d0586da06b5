//! Which backups have failed, are overdue or are damaged.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_state::State;
use types::backup::{INCOMPLETE_PREFIX, Retention};
use types::data_history::Cause;
use types::operation::{Integrity, OperationKind};
use types::{Operation, Timestamp};

use crate::checks::next_check;
use crate::history::{History, Latest, Repository};
use crate::schedule::{Scheduled, Subject, jobs};

/// A backup is overdue if it has not succeeded this long after it was due.
const OVERDUE_AFTER: Duration = Duration::from_secs(2 * 3_600);

/// The kind of problem of a volume whose data has gone backwards.
pub const BACKWARDS: &str = "backwards";

/// The kind of problem of a volume whose data may have gone backwards.
pub const UNPROVEN: &str = "unproven";

/// The state of the backups of one volume, or of the cluster state, on one target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupStatus {
    /// The volume; empty for the cluster state.
    pub volume: String,
    /// Slot of its claim.
    pub slot: u64,
    /// Name of the target.
    pub target: String,
    /// The schedule; empty without one.
    pub cron: String,
    /// Whether it has that schedule although no file has asked for one.
    pub is_default: bool,
    /// Which scheduled backups the volume keeps; `None` without a schedule.
    pub retention: Option<Retention>,
    /// Which ones its target keeps in any case.
    pub floor: Option<Retention>,
    /// When the last successful backup began.
    pub last_success: Option<Timestamp>,
    /// The size of that backup.
    pub last_bytes: u64,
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
    /// `unchecked`, `retention`, `missing`, [`BACKWARDS`] or [`UNPROVEN`].
    pub kind: &'static str,
    /// The message for users, which may end with a `hint:` line.
    pub message: String,
}

/// When a repository gets backups.
#[derive(Clone, Copy)]
enum Timing<'a> {
    Scheduled(&'a Scheduled<'a>),
    OnDemand,
    /// Its schedule cannot run, for this reason.
    Invalid(&'a str),
}

/// A problem, without the subject that its message begins with.
struct Finding {
    kind: &'static str,
    /// Completes the sentence "the backup of SUBJECT".
    predicate: String,
}

impl Finding {
    fn new(kind: &'static str, predicate: String) -> Self {
        Self { kind, predicate }
    }

    fn about(self, (volume, slot): &Subject) -> BackupProblem {
        let subject = if volume.is_empty() {
            "the cluster state".to_owned()
        } else if *slot <= 1 {
            format!("volume {volume:?}")
        } else {
            format!("volume {volume:?} (slot {slot})")
        };
        BackupProblem {
            kind: self.kind,
            message: format!("the backup of {subject} {}", self.predicate),
        }
    }
}

/// Returns the health of everything that has a backup schedule or was backed up, and of the
/// data that the backups leave out. `wall` and the times in the result are those of the wall clock.
pub fn health(view: &State, wall: Timestamp) -> Vec<BackupStatus> {
    let now = view.cluster_time(wall);
    let history = History::of(view);
    let mut statuses = Vec::new();

    let mut scheduled = BTreeSet::new();
    for job in jobs(view) {
        let repository = Repository { subject: job.subject, target: job.target };
        let timing = match &job.schedule {
            Ok(schedule) => Timing::Scheduled(schedule),
            Err(why) => Timing::Invalid(why),
        };
        scheduled.insert(repository.clone());
        statuses.push(evaluate(view, &history, repository, timing, now));
    }

    for repository in history.latest.keys().filter(|key| !scheduled.contains(*key)) {
        let status = evaluate(view, &history, repository.clone(), Timing::OnDemand, now);
        // A volume that was only verified has nothing to show.
        if status.last_success.is_some() || status.problem.is_some() {
            statuses.push(status);
        }
    }

    let left_out = crate::left_out::statuses(view, &statuses);
    statuses.extend(left_out);
    statuses
}

fn evaluate(
    view: &State,
    history: &History<'_>,
    repository: Repository,
    timing: Timing<'_>,
    now: Timestamp,
) -> BackupStatus {
    let latest = history.latest(&repository.subject, &repository.target);
    let running = history
        .working_on(&repository.subject)
        .filter(|operation| operation.target == repository.target);
    let schedule = match timing {
        Timing::Scheduled(schedule) => Some(schedule),
        Timing::OnDemand | Timing::Invalid(_) => None,
    };
    let overdue_since = schedule
        .and_then(|schedule| due_at(view, schedule, latest, running))
        .filter(|due| due.plus(OVERDUE_AFTER) <= now);

    // Only the most urgent problem is reported.
    let finding = if let Timing::Invalid(why) = timing {
        Some(Finding::new("invalid", format!("cannot run: {why}")))
    } else if let Some(failure) = latest.failure {
        Some(Finding::new("failed", format!("failed: {}", failure.outcome.message)))
    } else if let Some(due) = overdue_since {
        let hours = now.since(due).as_secs() / 3_600;
        Some(Finding::new("overdue", format!("is overdue by {hours} hours")))
    } else {
        find_damage(latest)
            .or_else(|| find_warning(latest, next_check(view, &repository, latest).is_some()))
    };
    let problem = finding.map(|finding| finding.about(&repository.subject));

    // The volume reports a setback too, so here it must not hide that no backup is taken.
    let is_stalled =
        matches!(timing, Timing::Invalid(_)) || latest.failure.is_some() || overdue_since.is_some();
    let problem = match find_setback(view, &repository.subject) {
        Some(setback) if !is_stalled => Some(setback),
        _ => problem,
    };

    let Repository { subject: (volume, slot), target } = repository;
    let began = |operation: &Operation| view.wall_time(operation.meta.created_at);
    let last_snapshot = latest.success.and_then(|backup| backup.outcome.snapshots.first());
    BackupStatus {
        volume,
        slot,
        target,
        cron: schedule.map(|schedule| schedule.cron.clone()).unwrap_or_default(),
        is_default: schedule.is_some_and(|schedule| schedule.is_default),
        retention: schedule.map(|schedule| schedule.retention),
        floor: schedule.and_then(|schedule| schedule.floor),
        last_success: latest.success.map(began),
        last_bytes: last_snapshot.map_or(0, |snapshot| snapshot.bytes),
        last_check: latest.check.map(began),
        last_verified: latest.trial_restore.map(began),
        problem,
    }
}

/// Returns the time from which a backup counts as late. For a backup that is running, that is its
/// start, because a new schedule has due times from before it was set.
fn due_at(
    view: &State,
    schedule: &Scheduled<'_>,
    latest: Latest<'_>,
    running: Option<&Operation>,
) -> Option<Timestamp> {
    let backup = running.filter(|operation| matches!(operation.work, OperationKind::Backup { .. }));
    let started = backup.map(|backup| backup.meta.created_at);
    started.or_else(|| schedule.next_time(view, latest))
}

fn find_setback(view: &State, (volume, slot): &Subject) -> Option<BackupProblem> {
    let claim = view.claim(volume, *slot)?;
    let kind = match claim.history.setback.as_ref()?.cause {
        Cause::OlderDisk | Cause::Emptied => BACKWARDS,
        Cause::NoRecord => UNPROVEN,
    };
    Some(BackupProblem { kind, message: crate::setbacks::describe(view, claim)?.to_string() })
}

fn find_damage(latest: Latest<'_>) -> Option<Finding> {
    let outcome = &latest.integrity_report?.outcome;
    let message = &outcome.message;
    match outcome.integrity {
        Integrity::Damaged => Some(Finding::new("damaged", format!("is damaged: {message}"))),
        Integrity::Repaired => Some(Finding::new("repaired", format!("was repaired: {message}"))),
        Integrity::Unknown | Integrity::Intact => None,
    }
}

fn find_warning(latest: Latest<'_>, has_check_schedule: bool) -> Option<Finding> {
    if has_check_schedule && let Some(failed) = latest.failed_check {
        let why = &failed.outcome.message;
        return Some(Finding::new("unchecked", format!("could not be checked: {why}")));
    }

    // A message about damage is out of date once a later check has found none.
    let outcome = &latest.success?.outcome;
    let is_current = matches!(outcome.integrity, Integrity::Unknown | Integrity::Intact);
    if !is_current || outcome.message.is_empty() {
        return None;
    }
    let kind = if outcome.message.starts_with(INCOMPLETE_PREFIX) { "missing" } else { "retention" };
    Some(Finding::new(kind, format!("succeeded, but {}", outcome.message)))
}
