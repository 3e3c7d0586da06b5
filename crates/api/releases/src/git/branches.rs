//! Keeps track of the branches that match the patterns of a source. See `design/git.md`.
//!
//! A check yields only the last commit of each branch. A branch counts as *pushed* once its
//! commit has changed between two checks, or it appears under a pattern that was already set.
//! Dates only order the others, and tell which are too old, because whoever commits chooses them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cluster_state::{Draft, Record, State};
use control_base::error::ControlError;
use types::Timestamp;
use types::git::{AttemptState, Branch, BranchQueue, GitSource, Hold, Progress, Settings, short};

use super::jobs::{Heads, is_stack_due};
use super::queue::{Checksums, Places};
use super::settings::{is_branch, matches};
use super::store;
use crate::Result;

/// The most branches that a source keeps track of. Each write of the source repeats them all.
const BRANCHES_MAX: usize = 100;

/// The most attempts of previews whose output is kept, and what the others keep of their message.
const OUTPUTS_MAX: usize = 20;
const OLD_MESSAGE_BYTES_MAX: usize = 200;

/// The dates of commits by the wall clock, by their hashes.
pub type CommitDates = BTreeMap<String, Timestamp>;

/// Returns whether a branch of this name could get a preview.
pub(super) fn is_wanted(settings: &Settings, branch: &str) -> bool {
    branch != settings.branch
        && is_branch(branch)
        && matches_any(&settings.preview_branches, branch)
}

fn matches_any(patterns: &[String], branch: &str) -> bool {
    patterns.iter().any(|pattern| matches(pattern, branch))
}

/// Returns the commits whose dates [`record_branches`] needs, or `None` if the branches are not to
/// be recorded now. The stack itself never waits for that.
pub fn commits_to_date<'a>(
    state: &State,
    source: &GitSource,
    heads: &'a Heads,
    now: Timestamp,
) -> Option<BTreeSet<&'a str>> {
    let GitSource { settings, progress, .. } = source;
    let is_unused = settings.preview_branches.is_empty() && progress.queue == <_>::default();
    let is_in_turn = progress.paused.is_empty()
        && heads.contains_key(&settings.branch)
        && !is_stack_due(state, source, heads, now);
    if is_unused || !is_in_turn {
        return None;
    }

    // A preview follows its branch to a commit of any age.
    let places = Places::of(state, source);
    let undated = heads.iter().filter(|(name, commit)| {
        let is_known = progress.queue.branches.get(*name).is_some_and(|old| old.commit == **commit);
        !is_known && !places.is_live(name) && is_wanted(settings, name)
    });
    Some(undated.map(|(_, commit)| commit.as_str()).collect())
}

/// Records the branches of a check, and returns the source as stored. A commit without a date
/// counts as made now, unless it may be one of those that were left out before.
///
/// # Errors
/// If the source has changed.
pub fn record_branches(
    draft: &mut Draft,
    seen: &GitSource,
    heads: &Heads,
    dates: &CommitDates,
) -> Result<GitSource> {
    let state = draft.state().clone();
    let mut source = super::attempts::unchanged(&state, seen)?;
    let places = Places::of(&state, seen);
    let today = state.wall_time(state.time());
    let lifetime = access::previews::lifetime(&state, seen.name());

    let Progress { queue, .. } = &seen.progress;
    let unknown_date = |name: &String| {
        let is_known = queue.branches.contains_key(name) || places.is_live(name);
        if is_known || queue.left_out == 0 { today } else { queue.left_out_until }
    };

    let wanted = heads.iter().filter(|(name, _)| is_wanted(&seen.settings, name));
    let mut branches: Vec<(String, Branch)> = wanted
        .map(|(name, commit)| {
            let date = dates.get(commit).map_or(unknown_date(name), |date| today.min(*date));
            let mut branch = observed(&state, seen, &places, name, commit, date);
            branch.is_too_old = today.since(branch.committed_at) > lifetime;
            (name.clone(), branch)
        })
        .collect();
    branches.sort_by_cached_key(|(name, branch)| {
        let is_needed = places.is_held_by(name) || branch.is_requested;
        Reverse((is_needed, !branch.is_too_old, recency(branch)))
    });

    let left_out = branches.split_off(branches.len().min(BRANCHES_MAX));
    let dates_left_out = left_out.iter().map(|(_, branch)| branch.committed_at);
    let progress = &mut source.progress;
    progress.queue = BranchQueue {
        patterns: seen.settings.preview_branches.clone(),
        branches: branches.into_iter().collect(),
        left_out: left_out.len() as u64,
        left_out_until: dates_left_out.fold(progress.queue.left_out_until, Timestamp::max),
    };
    if progress.queue.patterns.is_empty() {
        progress.queue = BranchQueue::default();
    }
    for (name, _) in &left_out {
        progress.previews.remove(name);
    }

    store(draft, source)?;
    super::find(draft.state(), seen.name()).map(|stored| GitSource::clone(stored))
}

/// Orders branches from the oldest to the newest.
pub(super) fn recency(branch: &Branch) -> (Timestamp, Timestamp) {
    (branch.pushed_at, branch.committed_at)
}

/// Returns the record of a branch that now has this commit.
fn observed(
    state: &State,
    source: &GitSource,
    places: &Places<'_>,
    name: &str,
    commit: &str,
    committed_at: Timestamp,
) -> Branch {
    let Progress { queue, previews, .. } = &source.progress;
    let moved = |known: Branch| Branch { commit: commit.to_owned(), committed_at, ..known };

    if let Some(known) = queue.branches.get(name) {
        if known.commit == commit {
            return known.clone();
        }
        return moved(Branch { pushed_at: state.time(), is_dismissed: false, ..known.clone() });
    }

    // Stored by 0.6.0, a preview has no entry in the queue. It may be in use, so no push displaces
    // it.
    if let Some(attempt) = previews.get(name).filter(|_| places.is_live(name)) {
        let is_deployed = attempt.state == AttemptState::Deployed;
        return moved(Branch {
            pushed_at: attempt.since,
            deployed_commit: if is_deployed { attempt.commit.clone() } else { String::new() },
            variables: Checksums::of(state, source, name).variables,
            ..Branch::default()
        });
    }

    let is_pushed = matches_any(&queue.patterns, name) && committed_at > queue.left_out_until;
    let pushed_at = if is_pushed { state.time() } else { Timestamp::ZERO };
    moved(Branch { pushed_at, ..Branch::default() })
}

/// Notes in a source that the preview of a branch is about to be deployed.
pub(super) fn begin_attempt(state: &State, source: &mut GitSource, name: &str) {
    let Checksums { variables, causes } = Checksums::of(state, source, name);
    let is_live = Places::of(state, source).is_live(name);
    let Some(branch) = source.progress.queue.branches.get_mut(name) else { return };

    *branch = Branch { variables, causes, is_requested: false, ..branch.clone() };
    if !is_live {
        branch.deployed_commit.clear();
    }

    let mut attempts: Vec<_> = source.progress.previews.values_mut().collect();
    attempts.sort_by_key(|attempt| Reverse(attempt.finished_at));
    for attempt in attempts.into_iter().skip(OUTPUTS_MAX) {
        attempt.output.clear();
        attempt.message.truncate(attempt.message.floor_char_boundary(OLD_MESSAGE_BYTES_MAX));
    }
}

/// Asks for an attempt, which also a branch gets that is too old, or whose preview was removed.
/// `accepted` is the commit whose hold is accepted, if it is not empty.
///
/// # Errors
/// If the branch cannot have a preview, or that commit is not held.
pub(super) fn request(
    state: &State,
    source: &mut GitSource,
    name: &str,
    accepted: &str,
) -> Result<()> {
    let refuse = |text: String| Err(ControlError::Precondition(text));
    if !is_wanted(&source.settings, name) {
        return refuse(format!("branch {name:?} matches none of the patterns for previews"));
    }

    let progress = &mut source.progress;
    if !accepted.is_empty() {
        let attempt = progress.previews.get_mut(name);
        if let Some(held) = attempt.as_ref().filter(|held| held.state.hold() == Some(Hold::Files)) {
            let commit = short(&held.commit);
            return refuse(format!("commit {commit} needs a file that its preview cannot read"));
        }
        super::requests::accept(attempt, accepted)?;
    }

    // The next check gives an unknown branch its commit, or drops it.
    let branches = &mut progress.queue.branches;
    if !branches.contains_key(name) && branches.len() >= 2 * BRANCHES_MAX {
        return refuse("too many previews are requested; try again later".to_owned());
    }
    let branch = branches.entry(name.to_owned()).or_default();
    branch.pushed_at = state.time();
    branch.is_requested = true;
    branch.is_dismissed = false;
    Ok(())
}

/// Notes that a person has taken the preview of a branch down, so that it waits for the next push.
///
/// # Errors
/// If the cluster state rejects the change.
pub fn dismiss(draft: &mut Draft, stack: &str, name: &str) -> Result<()> {
    let Some(source) = draft.state().git_source(stack) else { return Ok(()) };
    let mut source = GitSource::clone(source);
    let Progress { queue, previews, .. } = &mut source.progress;
    let Some(branch) = queue.branches.get_mut(name) else { return Ok(()) };

    match previews.get_mut(name) {
        // The source itself is removing it.
        Some(attempt) if attempt.commit.is_empty() => return Ok(()),
        Some(attempt) if attempt.state == AttemptState::Waiting => {
            attempt.state = AttemptState::Failed;
        }
        _ => {}
    }
    branch.is_dismissed = true;
    branch.is_requested = false;
    store(draft, source)
}
