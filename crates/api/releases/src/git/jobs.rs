//! Decides what a source does next.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_state::{Record, State};
use types::Timestamp;
use types::git::{Attempt, AttemptState, GitSource, INTERVAL_DEFAULT};

use super::{branches, is_stack_removed, queue};

/// An attempt that waits is repeated after this part of the time for which it has waited.
const RETRY_DIVISOR: u32 = 8;
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(5);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(15 * 60);

/// The newest commit of each branch of a repository.
pub type Heads = BTreeMap<String, String>;

/// What a job is for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// It deploys the stack.
    Stack,
    /// It shows what a deploy of the stack would change.
    DryRun,
    /// It deploys the preview of this branch.
    Preview(String),
    /// It removes the preview of this branch.
    Removal(String),
}

impl Target {
    /// Returns whether the job deploys or removes a preview.
    pub fn is_preview(&self) -> bool {
        matches!(self, Self::Preview(_) | Self::Removal(_))
    }
}

/// One run of the deploying program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Job {
    /// What it is for.
    pub target: Target,
    /// The commit to check out; empty for a removal.
    pub commit: String,
}

/// Returns the most urgent job of a source that runs none. `heads` must be from a check that began
/// when the source was as it is now, so that a request never gets an older commit.
pub fn next_job(state: &State, source: &GitSource, heads: &Heads, now: Timestamp) -> Option<Job> {
    // A repository without the branch may be the wrong one, so its other branches prove nothing.
    let commit = heads.get(&source.settings.branch)?;
    let job = stack_job(state, source, commit, now);
    if job.is_some() || !source.progress.paused.is_empty() {
        return job;
    }
    preview_job(state, source, heads, now)
}

/// Returns the time until the next check of a source that has no job. Only a check can repeat an
/// attempt that waits, so a long interval does not apply to it.
pub fn check_interval(source: &GitSource) -> Duration {
    let GitSource { settings, progress, .. } = source;
    let mut attempts = progress.attempt.iter().chain(progress.previews.values());
    let is_waiting = attempts.any(|attempt| attempt.state == AttemptState::Waiting);

    if is_waiting && progress.paused.is_empty() {
        settings.interval.min(INTERVAL_DEFAULT)
    } else {
        settings.interval
    }
}

/// Returns whether a job must end early. A release that it has started continues.
///
/// A pause ends any deploy, so that one by hand need not wait for it. The removal of the stack ends
/// its deploy, which would create networks and secrets again. A preview gives way to the stack, to
/// new settings, and to a newer commit of its branch.
pub fn is_overtaken(
    state: &State,
    source: &GitSource,
    job: &Job,
    heads: &Heads,
    now: Timestamp,
) -> bool {
    let is_paused = !source.progress.paused.is_empty();
    let has_moved = match &job.target {
        Target::DryRun => return false,
        Target::Stack => return is_paused || is_stack_removed(state, source),
        Target::Preview(branch) => heads.get(branch) != Some(&job.commit),
        Target::Removal(_) => false,
    };

    let has_new_settings = source.progress.newest_commit.is_empty();
    is_paused || has_moved || is_stack_due(state, source, heads, now) || has_new_settings
}

pub(super) fn is_stack_due(
    state: &State,
    source: &GitSource,
    heads: &Heads,
    now: Timestamp,
) -> bool {
    let commit = heads.get(&source.settings.branch);
    commit.is_some_and(|commit| stack_job(state, source, commit, now).is_some())
}

fn stack_job(state: &State, source: &GitSource, commit: &str, now: Timestamp) -> Option<Job> {
    let progress = &source.progress;
    let job = |target| Some(Job { target, commit: commit.to_owned() });

    let answered = progress.dry_run.as_ref().filter(|attempt| attempt.state.has_ended());
    if answered.map_or(0, |attempt| attempt.request) < progress.dry_run_request {
        return job(Target::DryRun);
    }
    if !progress.paused.is_empty() {
        return None;
    }

    let is_due = progress.attempt.as_ref().is_none_or(|attempt| {
        let is_requested = attempt.request < progress.sync_request && attempt.state.has_ended();
        is_requested
            || attempt.variables != state.variables_version(source.name())
            || is_unfinished(attempt, commit, now)
    });
    if is_due { job(Target::Stack) } else { None }
}

/// Removals come first, because they make room.
fn preview_job(state: &State, source: &GitSource, heads: &Heads, now: Timestamp) -> Option<Job> {
    let GitSource { settings, progress, .. } = source;
    let is_wanted =
        |branch: &str| heads.contains_key(branch) && branches::is_wanted(settings, branch);

    // A removal that has begun is finished, also if the branch is wanted.
    let attempts = progress.previews.iter();
    let mut unwanted =
        attempts.filter(|(branch, attempt)| !is_wanted(branch) || attempt.commit.is_empty());
    if let Some((branch, _)) = unwanted.find(|(_, attempt)| is_unfinished(attempt, "", now)) {
        return Some(Job { target: Target::Removal(branch.clone()), commit: String::new() });
    }

    queue::next_job(state, source, heads, now)
}

/// Returns whether `commit` needs a new attempt after this one.
pub(super) fn is_unfinished(attempt: &Attempt, commit: &str, now: Timestamp) -> bool {
    match attempt.state {
        _ if attempt.commit != commit => true,
        // No job is running, so an earlier leader has left it.
        AttemptState::Running => true,
        AttemptState::Waiting => {
            let pause = attempt.finished_at.since(attempt.since) / RETRY_DIVISOR;
            now >= attempt.finished_at.plus(pause.clamp(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX))
        }
        AttemptState::Deploying
        | AttemptState::Deployed
        | AttemptState::Failed
        | AttemptState::Held(_) => false,
    }
}
