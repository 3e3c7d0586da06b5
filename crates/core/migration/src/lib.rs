//! Raises a cluster state of any earlier release to [`PREVIOUS`], the level of the last release.
//!
//! All other code may therefore assume that level. The migration consists of ordinary log entries,
//! which a leader commits before it does anything else:
//!
//! 1. It escapes the names that were stored before they were reserved.
//! 2. It raises the level, by one in each entry.
//!
//! [`next`] depends only on the state, so a new leader continues where another one has stopped. A
//! restore takes the same steps in memory, with [`migrated`]. See `design/upgrades.md`.

use cluster_state::{Action, Draft, Plan, State, Step, StepError};
use types::level::PREVIOUS;

mod reserved_names;

/// Returns the steps to commit next, or `None` once the state has reached [`PREVIOUS`].
pub fn next(state: &State) -> Option<Plan> {
    if !state.awaits_migration() {
        return None;
    }

    // The next level would read the names as settings.
    let mut steps = reserved_names::escape_steps(state);
    if steps.is_empty() {
        steps.push(Step::unguarded(Action::Raise { level: state.feature_level() + 1 }));
    }
    Some(Plan { steps, wake_at: None })
}

/// Returns the state after the whole migration.
///
/// # Errors
/// If a step cannot be applied.
pub fn migrated(state: &State) -> Result<State, StepError> {
    let mut state = state.clone();
    while let Some(plan) = next(&state) {
        let mut draft = Draft::new(&state, state.time());
        plan.steps.into_iter().try_for_each(|step| draft.add(step))?;
        (_, _, state) = draft.finish();
    }
    Ok(state)
}

/// A voter of the raft group, as the leader knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Voter {
    /// The newest level that it supports, or `None` if it has not answered.
    pub level_max: Option<u32>,
}

/// Returns whether a majority of the voters can apply the migration.
///
/// A manager that cannot stops at the first raise, and continues once it is upgraded. Waiting for
/// it could take for ever, because it can be demoted only after the migration.
pub fn has_majority(voters: &[Voter]) -> bool {
    let able = voters.iter().filter(|voter| voter.level_max >= Some(PREVIOUS));
    able.count() > voters.len() / 2
}

#[cfg(test)]
mod tests;
