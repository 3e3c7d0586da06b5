//! Decides which branches get the places for previews. See `design/git.md`.
//!
//! A branch *holds a place* while its preview exists, and while its attempt is to be repeated. The
//! others that need an attempt wait, the newest first. One that was pushed need not wait if a
//! branch that never was holds a place: that preview is removed, and its branch waits instead.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::vec;

use access::variables;
use cluster_state::{Record, State};
use control_base::project_settings;
use types::Timestamp;
use types::copies::{PREVIEW_LABEL, PREVIEWS_MAX, preview_stack};
use types::git::{Attempt, AttemptState, Branch, BranchState, GitSource, user_name};
use types::hash::fnv1a;
use types::variables::Scope;
use wire::swarm::v1 as pb;

use super::branches::recency;
use super::jobs::{Heads, Job, Target, is_unfinished};

/// Who holds the places of a stack.
pub(super) struct Places<'a> {
    source: &'a GitSource,
    /// The names of the previews that exist, including those of pipelines.
    live: BTreeSet<&'a str>,
    /// Those of them that somebody else has created.
    foreign: BTreeSet<&'a str>,
    /// The branches whose attempt has not ended, or will be repeated.
    reserved: BTreeSet<&'a str>,
}

impl<'a> Places<'a> {
    pub(super) fn of(state: &'a State, source: &'a GitSource) -> Self {
        let progress = &source.progress;
        let user = user_name(source.name());
        let previews = || access::previews::live(state, source.name());
        let is_reserved = |(name, attempt): &(&String, &Attempt)| {
            matches!(attempt.state, AttemptState::Running | AttemptState::Waiting)
                && !attempt.commit.is_empty()
                && progress.queue.branches.get(*name).is_some_and(|branch| !branch.is_dismissed)
        };

        let reserved = progress.previews.iter().filter(is_reserved);
        Self {
            source,
            live: previews().map(|preview| preview.name.as_str()).collect(),
            // The name of a creator may be cut off.
            foreign: previews()
                .filter(|preview| preview.creator.is_empty() || !user.starts_with(&preview.creator))
                .map(|preview| preview.name.as_str())
                .collect(),
            reserved: reserved.map(|(name, _)| name.as_str()).collect(),
        }
    }

    pub(super) fn is_live(&self, branch: &str) -> bool {
        self.live.contains(branch)
    }

    pub(super) fn is_held_by(&self, branch: &str) -> bool {
        self.is_live(branch) || self.reserved.contains(branch)
    }

    fn count_free(&self) -> usize {
        PREVIEWS_MAX.saturating_sub(self.live.union(&self.reserved).count())
    }

    /// Returns the branches that lose their places to pushed ones, in that order.
    fn displaceable(&self) -> Vec<&'a String> {
        let mut unmoved: Vec<_> = self.source.progress.queue.branches.iter().collect();
        unmoved.retain(|(name, branch)| {
            !branch.pushed_at.is_set()
                && self.is_held_by(name)
                && !self.foreign.contains(name.as_str())
        });
        unmoved.sort_by_key(|(_, branch)| branch.committed_at);
        unmoved.into_iter().map(|(name, _)| name).collect()
    }
}

/// How a branch gets its place.
enum Seat<'a> {
    /// It holds one, or one is free.
    Open,
    /// The preview of this branch is removed first.
    Displacing(&'a String),
}

/// Hands out each place once, to branches that ask for one in the order of the queue.
struct Seating<'a, 'p> {
    places: &'p Places<'a>,
    free: usize,
    displaceable: vec::IntoIter<&'a String>,
}

impl<'a, 'p> Seating<'a, 'p> {
    fn of(places: &'p Places<'a>) -> Self {
        Self { places, free: places.count_free(), displaceable: places.displaceable().into_iter() }
    }

    fn seat(&mut self, name: &str, branch: &Branch) -> Option<Seat<'a>> {
        if self.places.is_held_by(name) {
            return Some(Seat::Open);
        }
        if self.free > 0 {
            self.free -= 1;
            return Some(Seat::Open);
        }
        if branch.pushed_at.is_set() {
            self.displaceable.next().map(Seat::Displacing)
        } else {
            None
        }
    }
}

/// What the attempt of a preview depends on, apart from its commit. It has no value of a variable.
pub(super) struct Checksums {
    /// Of the variables that it gets. A change deploys a running preview again.
    pub(super) variables: u32,
    /// Of those, and of all else that an admin or a deployer could repair.
    pub(super) causes: u32,
}

impl Checksums {
    pub(super) fn of(state: &State, source: &GitSource, branch: &str) -> Self {
        let parent = source.name();
        let project = variables::project_of_preview(state, parent, &preview_stack(branch, parent));
        let values = variables::effective(state, &project);
        let times: Vec<_> = values.iter().map(|(name, value)| (name, value.changed_at.0)).collect();
        let variables = fnv1a(&format!("{times:?}"));

        let stored_by_parent = state.project_variables(parent).map(|row| row.values.keys());
        let record = state.preview_grant_record(parent).map(|stack| (&stack.previews, stack.quota));
        let settings = project_settings::get(state, parent, PREVIEW_LABEL);
        let has_logins = !source.keys.registry_logins.is_empty();
        let of_source = (&source.settings, &source.builder, has_logins);
        let causes = (variables, stored_by_parent, record, settings, of_source);
        Self { variables, causes: fnv1a(&format!("{causes:?}")) }
    }
}

/// Returns a number that changes when a preview may have become due without a push.
pub fn preview_inputs(state: &State, source: &GitSource) -> u32 {
    if source.settings.preview_branches.is_empty() {
        return 0;
    }

    let parent = source.name();
    let mut text = format!("{:?}", state.preview_grant(parent));
    let live = access::previews::live(state, parent);
    let stacks: Vec<_> = live.map(|preview| preview_stack(&preview.name, parent)).collect();
    let rows = state.variables().iter().filter(|row| match Scope::of(row.name()) {
        Scope::Project(name) => stacks.iter().any(|stack| stack == name),
        Scope::AllPreviews(of) | Scope::NewPreview { parent: of, .. } => of == parent,
    });
    let versions: Vec<_> = rows.map(|row| row.meta.version).collect();

    let branches = source.progress.queue.branches.iter();
    let marked = branches.filter(|(_, branch)| branch.is_requested || branch.is_dismissed);
    let _infallible = write!(text, "{stacks:?}{versions:?}{:?}", marked.collect::<Vec<_>>());
    fnv1a(&text)
}

/// Returns the job for the newest branch that needs an attempt, and can get a place.
pub(super) fn next_job(
    state: &State,
    source: &GitSource,
    heads: &Heads,
    now: Timestamp,
) -> Option<Job> {
    state.preview_grant(source.name())?;
    let places = Places::of(state, source);

    let mut due: Vec<_> = source.progress.queue.branches.iter().collect();
    due.retain(|(name, branch)| {
        heads.get(*name) == Some(&branch.commit) && needs_attempt(state, &places, name, branch, now)
    });
    due.sort_by_key(|(_, branch)| Reverse(recency(branch)));

    let mut seating = Seating::of(&places);
    due.into_iter().find_map(|(name, branch)| {
        Some(match seating.seat(name, branch)? {
            Seat::Open => {
                Job { target: Target::Preview(name.clone()), commit: branch.commit.clone() }
            }
            Seat::Displacing(other) => {
                Job { target: Target::Removal(other.clone()), commit: String::new() }
            }
        })
    })
}

fn needs_attempt(
    state: &State,
    places: &Places<'_>,
    name: &str,
    branch: &Branch,
    now: Timestamp,
) -> bool {
    let progress = &places.source.progress;
    let attempt = progress.previews.get(name);
    if branch.is_dismissed || attempt.is_some_and(|attempt| attempt.commit.is_empty()) {
        return false;
    }
    let Some(attempt) = attempt.filter(|attempt| is_current(branch, attempt)) else {
        return !is_too_old(places, name, branch);
    };

    let checksums = || Checksums::of(state, places.source, name);
    let may_be_repaired =
        || attempt.request < progress.sync_request || branch.causes != checksums().causes;
    match attempt.state {
        AttemptState::Running | AttemptState::Waiting => {
            is_unfinished(attempt, &branch.commit, now) || may_be_repaired()
        }
        // Each attempt renews a preview, so a branch that nobody repairs must still expire.
        AttemptState::Failed | AttemptState::Held(_) => !branch.is_too_old && may_be_repaired(),
        AttemptState::Deploying | AttemptState::Deployed => {
            places.is_live(name) && branch.variables != checksums().variables
        }
    }
}

/// Whether an attempt answers the last push and the last request.
fn is_current(branch: &Branch, attempt: &Attempt) -> bool {
    attempt.commit == branch.commit && !branch.is_requested
}

fn is_too_old(places: &Places<'_>, name: &str, branch: &Branch) -> bool {
    branch.is_too_old && !branch.is_requested && !places.is_held_by(name)
}

/// Describes the branches of a source, the newest first. It needs nothing that a mask hides.
pub(super) fn statuses(state: &State, source: &GitSource) -> Vec<pb::GitBranchStatus> {
    let places = Places::of(state, source);
    let mut branches: Vec<_> = source.progress.queue.branches.iter().collect();
    branches.sort_by_key(|(_, branch)| Reverse(recency(branch)));

    let mut seating = Seating::of(&places);
    let describe = |(name, branch): (&String, &Branch)| {
        let status = status_of(state, &mut seating, name, branch);
        pb::GitBranchStatus {
            branch: name.clone(),
            commit: branch.commit.clone(),
            status: status.name().to_owned(),
            detail: explain(state, source.name(), status),
        }
    };
    branches.into_iter().map(describe).collect()
}

fn status_of(
    state: &State,
    seating: &mut Seating<'_, '_>,
    name: &str,
    branch: &Branch,
) -> BranchState {
    let places = seating.places;
    let has_grant = state.preview_grant(places.source.name()).is_some();

    match places.source.progress.previews.get(name) {
        Some(attempt) if attempt.commit.is_empty() => BranchState::Removing,
        _ if branch.is_dismissed => BranchState::Removed,
        Some(attempt) if is_current(branch, attempt) => match attempt.state {
            AttemptState::Deployed if !places.is_live(name) => BranchState::Removed,
            state => BranchState::Tried(state),
        },
        _ if is_too_old(places, name, branch) => BranchState::TooOld,
        _ if has_grant && seating.seat(name, branch).is_some() => BranchState::Starting,
        _ => BranchState::Queued,
    }
}

fn explain(state: &State, name: &str, status: BranchState) -> String {
    match status {
        BranchState::Queued if state.preview_grant(name).is_none() => {
            access::previews::explain_missing_grant(name)
        }
        BranchState::Queued => {
            format!("all {PREVIEWS_MAX} places are taken, and the newest branch gets the next one")
        }
        BranchState::TooOld => "its last commit is older than the expiry of previews".to_owned(),
        BranchState::Removed => "it has expired or was taken down, until the next push".to_owned(),
        BranchState::Tried(_) | BranchState::Starting | BranchState::Removing => String::new(),
    }
}
