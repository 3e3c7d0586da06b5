//! Decides when each scheduled backup is due, and starts it.
//!
//! The controller calls [`start_backups`] in each plan. Due times are not stored: they follow from
//! the schedule and from the records of the latest backups, so a new leader computes the same ones.
//! Snapshots of volumes that one task writes form a group, and start together. See
//! `design/backups.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Guard, Plan, State, Step};
use types::backup::Method;
use types::backup_failure::FailureCause;
use types::operation::{Integrity, OperationKind, OperationOutcome, Phase};
use types::{Claim, Entropy, Meta, Operation, OperationId, Task, TaskState, Timestamp};
use volume_claims::VolumeUse;

use crate::controller::has_passed;
use crate::history::{History, Latest};
use crate::member_sets::{may_pause, member_using};
use crate::moment::written_together;
use crate::replicated::check_access;
use crate::schedule::{Scheduled, Subject, choose_manager, jobs, next_due};
use crate::state_backups::due_after_changes;

/// A scheduled backup or check that failed is tried again after this time.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_secs(15 * 60);

/// The shortest pause before the first backup of a new volume is tried again.
const FIRST_RETRY_PAUSE: Duration = Duration::from_secs(60);

/// For how long after a time of its schedule a default backup is tried again.
const DEFAULT_RETRY_PERIOD: Duration = Duration::from_secs(3_600);

/// How long a task runs before its first dump. A new database accepts no connections at first.
const FIRST_DUMP_DELAY: Duration = Duration::from_secs(30);

/// How long after a restore or an undo its backup begins. The backup pauses the containers, and
/// would refuse the command with which a user or a script checks the restored data.
const RESTORE_DELAY: Duration = Duration::from_secs(20);

/// How long a snapshot waits for a busy volume that it should be captured with.
const COMPANION_WAIT_MAX: Duration = Duration::from_secs(30 * 60);

/// A scheduled backup that can run.
struct Candidate<'a> {
    subject: Subject,
    target: String,
    schedule: Scheduled<'a>,
    latest: Latest<'a>,
    /// When it became due, if it has.
    due: Option<Timestamp>,
    is_busy: bool,
}

/// Starts the backups that are due. Returns whether a backup is waiting for tasks.
pub(crate) fn start_backups<'a>(
    view: &'a State,
    history: &History<'a>,
    now: Timestamp,
    entropy: &mut dyn Entropy,
    plan: &mut Plan,
) -> bool {
    let mut candidates = Vec::new();
    let mut awaits_tasks = false;
    for job in jobs(view) {
        let Ok(schedule) = job.schedule else {
            continue;
        };
        if schedule.claim.is_some_and(|claim| must_wait(view, claim)) {
            continue;
        }

        let latest = history.latest(&job.subject, &job.target);
        let due =
            next_run(view, history, &schedule, latest).filter(|time| has_passed(*time, now, plan));
        let candidate = Candidate {
            is_busy: history.working_on(&job.subject).is_some(),
            subject: job.subject,
            target: job.target,
            schedule,
            latest,
            due,
        };
        awaits_tasks |= candidate.is_untried() && candidate.schedule.claim.is_some();
        candidates.push(candidate);
    }

    if candidates.iter().any(|candidate| candidate.due.is_some() && !candidate.is_busy) {
        let mut started = BTreeSet::new();
        let mut pauses_member = false;

        // The backup that has waited longest goes first, so that every member gets its turn.
        let mut groups = group_candidates(view, &candidates);
        groups.sort_by_cached_key(|group| {
            group.iter().filter(|one| one.pauses_member(view)).filter_map(|one| one.due).min()
        });
        for group in groups {
            let mut members = members_to_start(group, now, plan);
            if let Some(first) = members.first().filter(|first| first.pauses_member(view)) {
                // The rule cannot see the backups of this plan, so the next plan asks again.
                let wait = may_pause(view, &first.subject, now).err();
                if pauses_member || wait.is_some() {
                    wait.and_then(|wait| wait.retry_at).into_iter().for_each(|at| plan.wake(at));
                    awaits_tasks = true;
                    continue;
                }
                pauses_member = true;
            }

            // The cluster state is scheduled for each target, but only one backup runs at a time.
            members.retain(|candidate| started.insert(&candidate.subject));
            start(view, &members, entropy, plan);
        }
    }
    awaits_tasks
}

/// Whether a copy cannot be read yet, because it may be superseded or its replication group is not
/// mounted.
fn must_wait(view: &State, claim: &Claim) -> bool {
    let is_unmounted = || check_access(view, &claim.volume, claim.node).is_err();
    volume_claims::obstacle(view, claim).is_some()
        || (!view.is_node_lost(claim.node) && is_unmounted())
}

impl Candidate<'_> {
    /// Whether the backup pauses a member of a set.
    fn pauses_member(&self, view: &State) -> bool {
        matches!(self.schedule.method, Method::Snapshot(_))
            && !self.schedule.claim.is_some_and(|claim| view.is_node_lost(claim.node))
            && member_using(view, &self.subject).is_some()
    }

    /// Whether no backup has been tried since a user restored or accepted the data.
    fn has_untried_choice(&self) -> bool {
        self.schedule.claim.is_some_and(|claim| {
            let is_earlier =
                |failure: &Operation| failure.meta.created_at <= claim.history.chosen_at;
            self.latest.predates_choice(claim) && self.latest.failure.is_none_or(is_earlier)
        })
    }

    /// Whether it is a first backup that does not wait for the schedule.
    fn is_untried(&self) -> bool {
        !self.schedule.is_default && self.latest.success.is_none() && self.latest.failure.is_none()
    }
}

/// Groups the snapshots that have one schedule and whose volumes are written together. Every other
/// backup is alone in its group.
fn group_candidates<'c, 'a>(
    view: &State,
    candidates: &'c [Candidate<'a>],
) -> Vec<Vec<&'c Candidate<'a>>> {
    let mut groups = Vec::new();
    let mut snapshots = BTreeMap::<_, BTreeMap<_, _>>::new();
    for candidate in candidates {
        match (candidate.schedule.claim, &candidate.schedule.method) {
            (Some(claim), Method::Snapshot(_)) => {
                let same_schedule = snapshots.entry((claim.node, &candidate.schedule.cron));
                same_schedule.or_default().insert(&candidate.subject, candidate);
            }
            _ => groups.push(vec![candidate]),
        }
    }

    for ((node, _), mut same_schedule) in snapshots {
        while let Some(first) =
            same_schedule.values().find(|candidate| candidate.due.is_some()).copied()
        {
            let together = written_together(view, node, &first.subject, |subject| {
                same_schedule.contains_key(subject)
            });
            groups.push(
                together.iter().filter_map(|subject| same_schedule.remove(subject)).collect(),
            );
        }
    }
    groups
}

/// Selects the members of a group that start now.
fn members_to_start<'c, 'a>(
    mut group: Vec<&'c Candidate<'a>>,
    now: Timestamp,
    plan: &mut Plan,
) -> Vec<&'c Candidate<'a>> {
    let ready = || group.iter().filter(|member| !member.is_busy && member.due.is_some());
    let Some(due_since) = ready().filter_map(|member| member.due).min() else {
        return Vec::new();
    };

    // A volume's first backup includes the rest of its group, so that all share a restore point. A
    // retry does not, because the extra snapshots would make retention delete older ones.
    let takes_all = ready().any(|member| member.is_untried());

    let has_busy_member = group.iter().any(|member| member.is_busy);
    if has_busy_member && !has_passed(due_since.plus(COMPANION_WAIT_MAX), now, plan) {
        return Vec::new();
    }

    // Restored volumes share a restore point too. The others stay out of it: the user may be about
    // to restore them, and a backup of their present data would displace the one that is wanted.
    let is_wanted = |member: &Candidate<'_>| member.due.is_some() || member.has_untried_choice();
    // Default backups begin only at the times that the admin has chosen.
    let is_taken = |member: &Candidate<'_>| takes_all && !member.schedule.is_default;
    group.retain(|member| !member.is_busy && (is_taken(member) || is_wanted(member)));
    group
}

/// Creates the operations of a group in one step, so that they have the same creation time.
fn start(view: &State, members: &[&Candidate<'_>], entropy: &mut dyn Entropy, plan: &mut Plan) {
    let mut step = Step::together(Vec::new());
    for member in members {
        let claim = member.schedule.claim;
        let failed_on = member.latest.failure.map(|failure| failure.node);
        let Some(node) = claim.map(|claim| claim.node).or_else(|| choose_manager(view, failed_on))
        else {
            continue;
        };

        let kept = member.schedule.retention.at_least(member.schedule.floor);
        let operation = Operation {
            id: OperationId::random(entropy),
            meta: Meta::default(),
            volume: member.subject.0.clone(),
            slot: member.subject.1,
            node,
            target: member.target.clone(),
            work: OperationKind::Backup {
                method: member.schedule.method.clone(),
                retention: Some(kept),
            },
            phase: Phase::Assigned,
            outcome: OperationOutcome::default(),
        };
        step.actions.push(Action::Create(operation.into()));
        step.guards.extend(claim.map(|claim| Guard::claim(claim)));
    }

    if !step.actions.is_empty() {
        plan.push(step);
    }
}

/// Returns when the next backup is due. Several missed due times result in a single backup.
fn next_run(
    view: &State,
    history: &History<'_>,
    schedule: &Scheduled<'_>,
    latest: Latest<'_>,
) -> Option<Timestamp> {
    let scheduled_after = |time| next_due(view, &schedule.calendar, time);
    let earliest = |a: Option<Timestamp>, b: Option<Timestamp>| a.into_iter().chain(b).min();

    let scheduled = schedule.next_time(view, latest);
    let due = match (latest.success, latest.failure) {
        (Some(success), _) if schedule.claim.is_none() => {
            let regular = earliest(scheduled, damage_found(latest));
            earliest(regular, due_after_changes(view, history, success))
        }
        (Some(success), _) => {
            let chosen = schedule.claim.filter(|claim| latest.predates_choice(claim));
            let chosen_at = chosen.map(|claim| claim.history.chosen_at);
            let replaced_at = earliest(undone_since(view, success), chosen_at);
            let after_restore = replaced_at.map(|time| time.plus(RESTORE_DELAY));
            let outdated = earliest(damage_found(latest), after_restore);
            earliest(scheduled, outdated)
        }
        (None, _) if schedule.is_default => scheduled,
        (None, Some(_)) => Some(schedule.since),
        (None, None) => earliest(scheduled, first_run(view, schedule)),
    }?;
    let Some(failure) = latest.failure else {
        return Some(due);
    };

    let retry = retry_time(view, schedule, latest, failure);
    earliest(scheduled_after(failure.meta.updated_at), retry).max(Some(due))
}

/// Returns when a failed backup is tried again, or `None` if it waits for the schedule.
fn retry_time(
    view: &State,
    schedule: &Scheduled<'_>,
    latest: Latest<'_>,
    failure: &Operation,
) -> Option<Timestamp> {
    let failed_at = failure.meta.updated_at;
    if schedule.is_default && !is_harmless_to_repeat(view, schedule, failure) {
        return None;
    }

    // The pause before a first backup is retried grows with the age of the volume.
    let pause = match latest.success {
        Some(_) => RETRY_PAUSE,
        None => failed_at.since(schedule.since).clamp(FIRST_RETRY_PAUSE, RETRY_PAUSE),
    };
    Some(failed_at.plus(pause))
}

/// Whether a failed default backup may be tried again. One that can never succeed must not pause
/// an application all day, so it is repeated only near its scheduled time, or if it has ended
/// before its pause.
fn is_harmless_to_repeat(view: &State, schedule: &Scheduled<'_>, failure: &Operation) -> bool {
    use FailureCause::{NoRestic, NodeDown, Unreachable};

    let failed_at = failure.meta.updated_at;
    let recent_time = next_due(view, &schedule.calendar, failed_at.minus(DEFAULT_RETRY_PERIOD));
    let cause = FailureCause::of(&failure.outcome.message);

    recent_time.is_some_and(|time| time <= failed_at)
        || matches!(cause, Some(NodeDown | Unreachable | NoRestic))
}

/// Returns when an undo ended that has replaced the data of a backup. Until the next backup, a
/// recovery would bring back what the user has discarded.
fn undone_since(view: &State, backup: &Operation) -> Option<Timestamp> {
    view.operations()
        .iter()
        .filter(|restore| restore.phase == Phase::Done)
        .filter(|restore| restore.concerns_copy(&backup.volume, backup.slot))
        .filter(|restore| restore.meta.updated_at > backup.meta.created_at)
        .filter_map(|restore| view.releases().get(restore.as_snapshot_restore()?.release))
        .filter(|rollback| !rollback.is_active())
        .map(|rollback| rollback.finished_at)
        .min()
}

/// Returns when a check found damage, if no backup has run since. Until the next backup, even the
/// newest snapshot may lack data.
fn damage_found(latest: Latest<'_>) -> Option<Timestamp> {
    let verdict = latest.integrity_report?;
    let success = latest.success?;
    let is_new = verdict.meta.created_at > success.meta.created_at;
    (is_new && verdict.outcome.integrity == Integrity::Damaged).then_some(verdict.meta.updated_at)
}

/// Returns when the first backup can be taken, or `None` while the volume's tasks are starting.
fn first_run(view: &State, schedule: &Scheduled<'_>) -> Option<Timestamp> {
    let Some(claim) = schedule.claim else {
        return Some(schedule.since);
    };

    let mut running_since = None;
    for task in users(view, claim) {
        match task.status.state {
            state if state < TaskState::Running => return None,
            TaskState::Running => running_since = running_since.max(Some(task.status.applied_at)),
            _ => {}
        }
    }

    match schedule.method {
        Method::Command { .. } => running_since.map(|since| since.plus(FIRST_DUMP_DELAY)),
        Method::Snapshot(_) | Method::Live => running_since.max(Some(schedule.since)),
    }
}

/// The tasks that should run with a claim's volume.
fn users<'a>(view: &'a State, claim: &Claim) -> Vec<&'a Arc<Task>> {
    let is_user = |task: &&Arc<Task>| {
        // Replicas on one node share a copy.
        let is_claimed_copy = |used: &VolumeUse<'_>| {
            used.volume == claim.volume && (task.node_id.is_some() || used.slot == Some(claim.slot))
        };
        task.is_runnable() && volume_claims::uses(view, task).iter().any(is_claimed_copy)
    };

    let placed: Vec<_> = view.tasks().on_node(claim.node).filter(is_user).collect();
    if !placed.is_empty() {
        return placed;
    }

    // A replicated volume is claimed before its first task is placed.
    view.tasks().unplaced().filter(is_user).collect()
}
