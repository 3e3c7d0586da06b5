//! Tells which repositories people are pushing to. Only those can be checked often.

use cluster_state::State;
use types::Timestamp;
use types::git::GitSource;
use types::id::GitSourceId;

/// How many sources are active at a time.
pub const ACTIVE_SOURCES: usize = 5;

/// Returns whether a source is one of those that have had the latest commits.
pub fn is_active(state: &State, id: GitSourceId) -> bool {
    let rank = |source: &GitSource| (last_activity(source), source.id);
    let sources = state.git_sources();
    let Some(own) = sources.get(id).map(|source| rank(source)) else {
        return false;
    };
    sources.iter().filter(|other| rank(other) > own).count() < ACTIVE_SOURCES
}

fn last_activity(source: &GitSource) -> Option<Timestamp> {
    let attempts = source.progress.attempt.iter().chain(source.progress.previews.values());
    attempts.map(|attempt| attempt.since).max()
}

/// Returns the commit that any source of the same branch has tried last; empty if none has.
pub fn last_commit_of_branch<'a>(state: &'a State, source: &GitSource) -> &'a str {
    let own = &source.settings;
    let sources = state.git_sources().iter();
    sources
        .filter(|other| other.settings.url == own.url && other.settings.branch == own.branch)
        .filter_map(|other| other.progress.attempt.as_ref())
        .max_by_key(|attempt| attempt.since)
        .map_or("", |attempt| attempt.commit.as_str())
}
