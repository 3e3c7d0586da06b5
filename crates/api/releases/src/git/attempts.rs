//! Records what the leader has seen in a repository, and what it has done about it.

use std::time::Duration;

use access::source_users::{self, Reach};
use cluster_state::{Draft, Record, State};
use control_base::error::ControlError;
use types::access::Login;
use types::copies::preview_stack;
use types::git::{Attempt, AttemptState, GitSource, Hold, Keys, Outage, Outcome, Progress};
use types::id::GitSourceId;
use types::release::ReleaseState;
use types::{Entropy, Timestamp};

use super::jobs::{Heads, Job, Target};
use super::{branches, is_stack_removed, store};
use crate::Result;

const MESSAGE_BYTES_MAX: usize = 2 << 10;
const OUTPUT_BYTES_MAX: usize = 16 << 10;
const PREVIEW_OUTPUT_BYTES_MAX: usize = 2 << 10;
/// This has room for the log of a build.
const FAILED_PREVIEW_OUTPUT_BYTES_MAX: usize = 8 << 10;

/// How long the deploy of a preview is repeated. Each attempt renews the preview, so one whose
/// image never arrives would otherwise keep its place, and production's data, forever.
const PREVIEW_WAIT_MAX: Duration = Duration::from_secs(24 * 3_600);

/// Stored by 0.7.0 at level 6, a hold for unapplied changes looks like one for variables. Only this
/// beginning of its message tells the two apart.
const UNAPPLIED_PREFIX: &str = "unapplied changes: ";

/// A job that has begun.
#[derive(Debug, Clone)]
pub struct Run {
    /// The source when the job began.
    pub source: GitSource,
    /// The job.
    pub job: Job,
    /// The credential with which it calls the managers. The next job revokes it.
    pub login: Login,
    /// The digest of a rendered project that needs no deploy; empty if there is none.
    pub applied: String,
    /// Whether a variable without a value is taken as empty.
    pub accepts_unset: bool,
    /// The commit whose code runs, so that the job can find changes that it cannot apply. Empty if
    /// that is unknown, or a person has accepted those changes.
    pub baseline: String,
    /// Whether a preview begins with the data of its stack.
    pub with_data: bool,
    /// Whether a preview is held if it lacks a variable that its stack stores.
    pub holds_lacking: bool,
}

/// The result of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// How it has ended. If it has started a release, the outcome is that of the release.
    pub outcome: Outcome,
    /// What it has printed, without secret values.
    pub output: String,
}

/// Returns a copy of a source, unless it has changed since the caller's work began.
pub(super) fn unchanged(state: &State, seen: &GitSource) -> Result<GitSource> {
    match state.git_sources().get(seen.id) {
        Some(source) if source.meta == seen.meta => Ok(GitSource::clone(source)),
        // An answer of the forge must not make a job start over.
        Some(source) if super::statuses::is_same_otherwise(source, seen) => {
            Ok(GitSource::clone(source))
        }
        _ => Err(ControlError::Outdated("the Git source has changed".to_owned())),
    }
}

/// Stores the keys that the leader has generated or fetched.
///
/// # Errors
/// If the source has changed.
pub fn store_keys(draft: &mut Draft, seen: &GitSource, keys: Keys) -> Result<()> {
    let source = unchanged(draft.state(), seen)?;
    store(draft, GitSource { keys, ..source })
}

/// Records the result of a check, and returns the source as stored. A check that finds nothing new
/// changes nothing.
///
/// # Errors
/// If the source has changed.
pub fn record_check(
    draft: &mut Draft,
    seen: &GitSource,
    found: &std::result::Result<Heads, String>,
) -> Result<GitSource> {
    let mut source = unchanged(draft.state(), seen)?;
    let branch = &seen.settings.branch;
    let commit = found.as_ref().map_err(Clone::clone).and_then(|heads| {
        heads.get(branch).ok_or_else(|| format!("the repository has no branch {branch}"))
    });

    match commit {
        Ok(commit) => {
            source.progress.newest_commit.clone_from(commit);
            source.progress.outage = None;
        }
        Err(error) => note_outage(&mut source.progress, &error, draft.state().time()),
    }
    store(draft, source)?;
    super::find(draft.state(), seen.name()).map(|stored| GitSource::clone(stored))
}

fn note_outage(progress: &mut Progress, error: &str, now: Timestamp) {
    let error = beginning(error, MESSAGE_BYTES_MAX);
    let request = progress.newest_request();

    // The same failure is printed with other durations and addresses each time.
    let words = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
    let known = progress.outage.as_ref();
    if known.is_none_or(|known| known.request != request || words(&known.error) != words(&error)) {
        let since = known.map_or(now, |known| known.since);
        progress.outage = Some(Outage { since, error, request });
    }
}

/// Records that a job begins, and revokes the login of any earlier one.
///
/// # Errors
/// If the source has changed.
pub fn begin(
    draft: &mut Draft,
    seen: &GitSource,
    job: &Job,
    entropy: &mut dyn Entropy,
) -> Result<Run> {
    let mut source = unchanged(draft.state(), seen)?;
    let attempt = new_attempt(draft.state(), seen, job);
    let is_automatic = job.target == Target::Stack && !attempt.is_requested;
    let applied = if is_automatic { source.progress.rendered.clone() } else { String::new() };
    let accepts_unset = job.target != Target::Stack || attempt.accepted.is_some();
    let mut holds_lacking = false;
    if let Target::Preview(branch) = &job.target {
        branches::begin_attempt(draft.state(), &mut source, branch);
        holds_lacking = attempt.accepted.is_none() && is_new_preview(draft.state(), seen, branch);
    }
    let baseline = baseline(&source, job, &attempt).to_owned();

    match &job.target {
        Target::Stack => source.progress.attempt = Some(attempt),
        Target::DryRun => source.progress.dry_run = Some(attempt),
        Target::Preview(branch) | Target::Removal(branch) => {
            source.progress.previews.insert(branch.clone(), attempt);
        }
    }
    store(draft, source.clone())?;

    let reach = if job.target.is_preview() { Reach::Previews } else { Reach::Stack };
    let login = source_users::log_in(draft, seen.name(), reach, entropy)?;
    let with_data = match &job.target {
        Target::Preview(branch) => gets_data(draft.state(), seen.name(), branch),
        _ => false,
    };
    Ok(Run {
        source,
        job: job.clone(),
        login,
        applied,
        accepts_unset,
        baseline,
        with_data,
        holds_lacking,
    })
}

/// Returns whether a branch has no running preview yet.
fn is_new_preview(state: &State, source: &GitSource, branch: &str) -> bool {
    let stack = state.stack(&preview_stack(branch, source.name()));
    let is_running = stack.is_some_and(|stack| {
        stack.preview().is_some_and(|preview| preview.removing_since.is_none())
            && control_base::stacks::services_of(state, stack).next().is_some()
    });
    !is_running
}

fn baseline<'a>(source: &'a GitSource, job: &Job, attempt: &Attempt) -> &'a str {
    let progress = &source.progress;
    let was_shown = progress.attempt.as_ref().is_some_and(is_held_as_variables);
    let needed = if was_shown { Hold::Variables } else { Hold::Unapplied };
    let is_accepted = attempt.accepted >= Some(needed);

    match &job.target {
        Target::Removal(_) => "",
        Target::Stack if is_accepted => "",
        Target::Stack | Target::DryRun => &progress.deployed_commit,
        Target::Preview(_) if attempt.accepted >= Some(Hold::Unapplied) => "",
        // A new preview begins with the images of its stack.
        Target::Preview(branch) => {
            commit_of_preview(progress, branch).unwrap_or(&progress.deployed_commit)
        }
    }
}

/// Returns the commit whose code a preview runs. Without a queue, only its last attempt tells.
fn commit_of_preview<'a>(progress: &'a Progress, branch: &str) -> Option<&'a String> {
    if let Some(known) = progress.queue.branches.get(branch) {
        return Some(&known.deployed_commit).filter(|commit| !commit.is_empty());
    }
    let last = progress.previews.get(branch)?;
    (last.state == AttemptState::Deployed).then_some(&last.commit)
}

/// Whether an attempt is held for unapplied changes, and stored as if it were for variables.
fn is_held_as_variables(attempt: &Attempt) -> bool {
    attempt.state == AttemptState::Held(Hold::Variables)
        && attempt.message.starts_with(UNAPPLIED_PREFIX)
}

/// A preview that began before the grant stays without data, and must still follow its branch.
fn gets_data(state: &State, stack: &str, branch: &str) -> bool {
    let known = state.stack(&preview_stack(branch, stack)).and_then(|record| record.preview());
    state.stack(stack).is_some_and(|parent| parent.previews.has_data)
        && known.is_none_or(|known| known.has_data || known.removing_since.is_some())
}

fn new_attempt(state: &State, source: &GitSource, job: &Job) -> Attempt {
    let progress = &source.progress;
    let (previous, request) = match &job.target {
        Target::Stack => (progress.attempt.as_ref(), progress.sync_request),
        Target::DryRun => (None, progress.dry_run_request),
        Target::Preview(branch) | Target::Removal(branch) => {
            (progress.previews.get(branch), progress.sync_request)
        }
    };

    let variables = state.variables_version(source.name());
    let same = previous.filter(|same| same.commit == job.commit && same.variables == variables);
    let repeated =
        same.filter(|same| matches!(same.state, AttemptState::Running | AttemptState::Waiting));
    Attempt {
        commit: job.commit.clone(),
        summary: same.map(|same| same.summary.clone()).unwrap_or_default(),
        variables,
        request,
        is_requested: previous.map_or(0, |previous| previous.request) < request
            || repeated.is_some_and(|repeated| repeated.is_requested),
        state: AttemptState::Running,
        // An acceptance ends with the release that it has allowed.
        accepted: same.filter(|same| same.release == 0).and_then(|same| same.accepted),
        release: 0,
        since: repeated.map_or(state.time(), |repeated| repeated.since),
        finished_at: Timestamp::ZERO,
        message: String::new(),
        output: String::new(),
    }
}

/// Records the result of a job, and revokes its login.
///
/// # Errors
/// If the cluster state rejects the change.
pub fn finish(draft: &mut Draft, run: &Run, report: &Report) -> Result<()> {
    let Some(source) = draft.state().git_sources().get(run.source.id) else {
        return Ok(());
    };
    let mut source = GitSource::clone(source);
    if !source_users::log_out(draft, source.name(), run.login)? {
        return Ok(());
    }

    let now = draft.state().time();
    let progress = &mut source.progress;
    match &run.job.target {
        Target::Stack => finish_deploy(progress, report, now),
        Target::DryRun => {
            progress.dry_run.iter_mut().for_each(|attempt| end(attempt, report, now));
        }
        Target::Removal(branch) if matches!(report.outcome, Outcome::Done(_)) => {
            progress.previews.remove(branch);
        }
        Target::Preview(branch) | Target::Removal(branch) => {
            if let Some(attempt) = progress.previews.get_mut(branch) {
                end(attempt, report, now);
                let bytes_max = match attempt.state {
                    AttemptState::Failed => FAILED_PREVIEW_OUTPUT_BYTES_MAX,
                    _ => PREVIEW_OUTPUT_BYTES_MAX,
                };
                attempt.output = ending(&report.output, bytes_max);
                if attempt.state == AttemptState::Deployed
                    && let Some(known) = progress.queue.branches.get_mut(branch)
                {
                    known.deployed_commit.clone_from(&attempt.commit);
                }
                // A preview of a deleted branch must not stay.
                if attempt.commit.is_empty() {
                    attempt.state = AttemptState::Waiting;
                } else if attempt.state == AttemptState::Waiting
                    && now.since(attempt.since) > PREVIEW_WAIT_MAX
                {
                    attempt.state = AttemptState::Failed;
                }
            }
        }
    }
    store(draft, source)?;
    settle(draft, run.source.id)
}

fn finish_deploy(progress: &mut Progress, report: &Report, now: Timestamp) {
    let Some(attempt) = &mut progress.attempt else {
        return;
    };
    if attempt.release != 0 {
        let output = match &report.outcome {
            Outcome::Failed(cause) => format!("{}\n{cause}", report.output),
            _ => report.output.clone(),
        };
        attempt.output = ending(&output, OUTPUT_BYTES_MAX);
        return;
    }

    end(attempt, report, now);
    // An earlier acceptance of variables would pass for one of this hold.
    if is_held_as_variables(attempt) {
        attempt.accepted = None;
    }

    match &report.outcome {
        // The pause may be what has refused the release.
        Outcome::Failed(_) if !progress.paused.is_empty() => attempt.state = AttemptState::Waiting,
        Outcome::Repeated if progress.rendered_release != 0 => {
            attempt.state = AttemptState::Deploying;
            attempt.release = progress.rendered_release;
        }
        Outcome::Repeated => progress.deployed_commit.clone_from(&attempt.commit),
        Outcome::Done(rendered) => {
            progress.deployed_commit.clone_from(&attempt.commit);
            progress.rendered.clone_from(rendered);
            progress.rendered_release = 0;
        }
        Outcome::Held(..) | Outcome::Waiting(_) | Outcome::Failed(_) => {}
    }
}

fn end(attempt: &mut Attempt, report: &Report, now: Timestamp) {
    let (state, message) = match &report.outcome {
        Outcome::Done(_) | Outcome::Repeated => (AttemptState::Deployed, ""),
        Outcome::Held(hold, why) => (AttemptState::Held(*hold), why.as_str()),
        Outcome::Waiting(why) => (AttemptState::Waiting, why.as_str()),
        Outcome::Failed(why) => (AttemptState::Failed, why.as_str()),
    };
    attempt.state = state;
    attempt.message = beginning(message, MESSAGE_BYTES_MAX);
    attempt.output = ending(&report.output, OUTPUT_BYTES_MAX);
    attempt.finished_at = now;
}

/// Brings a source that runs no job up to date with its stack: an attempt gets the outcome of its
/// release, and a stack that was removed by hand is not brought back.
///
/// # Errors
/// If the cluster state rejects the change.
pub fn settle(draft: &mut Draft, id: GitSourceId) -> Result<()> {
    let state = draft.state();
    let Some(stored) = state.git_sources().get(id) else {
        return Ok(());
    };
    let stack = stored.name();
    let mut source = GitSource::clone(stored);
    let progress = &mut source.progress;

    let deploying =
        progress.attempt.as_mut().filter(|attempt| attempt.state == AttemptState::Deploying);
    if let Some(attempt) = deploying {
        let number = attempt.release;
        let release = crate::find(state, stack, number).ok();
        let failure = match release.map(|release| release.state) {
            Some(ReleaseState::Deploying | ReleaseState::RollingBack) => return Ok(()),
            Some(ReleaseState::Deployed) => None,
            Some(ReleaseState::RolledBack) => Some("has failed, and was rolled back"),
            Some(ReleaseState::Failed) => Some("has failed, and was not rolled back"),
            Some(ReleaseState::Interrupted) | None => Some("was interrupted"),
        };

        attempt.finished_at = state.time();
        if let Some(failure) = failure {
            attempt.state = AttemptState::Failed;
            attempt.message = format!("release {number} {failure}");
        } else {
            attempt.state = AttemptState::Deployed;
            progress.deployed_commit.clone_from(&attempt.commit);
            progress.deployed_release = number;
        }
    }

    super::builds::settle_pull(progress);
    if is_stack_removed(state, &source) {
        source.progress.lose_track("the stack was removed by hand");
    }
    store(draft, source)
}

fn beginning(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].to_owned()
}

fn ending(text: &str, bytes_max: usize) -> String {
    text[text.ceil_char_boundary(text.len().saturating_sub(bytes_max))..].to_owned()
}
