//! What applying an entry does differently at the levels of earlier releases.
//!
//! A log may begin at any level, and every manager must come to the state that its writer had. The
//! crate `migration` has the entries that lead from there to today's levels.

use std::num::NonZeroU64;

use types::level::PREVIOUS;
use types::task::{DISPLACED, Eviction};
use types::{Node, Task, TaskStatus};

use crate::{Action, State};

/// The level of a state that 0.1.0 has stored, which has no number in it.
pub(crate) const FIRST_LEVEL: u32 = 1;

/// From this level on, a task stores the cause of its eviction in a field.
const TYPED_EVICTIONS: u32 = 2;

/// From this level on, the kinds of objects have today's numbers in the digest.
const DIGESTS: u32 = 6;

/// From this level on, a node's record says since which version it has had its spec.
const NODE_SPEC_VERSIONS: u32 = 7;

impl State {
    /// Whether the state is older than the last release's level. Only the migration may change it.
    pub fn awaits_migration(&self) -> bool {
        self.cluster().is_some() && self.feature_level() < PREVIOUS
    }

    /// Whether the digests in the log can be compared with this state's.
    pub(crate) fn has_comparable_digest(&self) -> bool {
        self.cluster().is_none() || self.feature_level() >= DIGESTS
    }

    /// Returns the [`Node::spec_since`] of a record that is about to replace the stored one.
    pub(crate) fn spec_since(&self, new: &Node) -> Option<NonZeroU64> {
        let old = self.nodes().get(new.id)?;
        if old.spec != new.spec || self.feature_level() < NODE_SPEC_VERSIONS {
            return None;
        }
        old.spec_since.or(NonZeroU64::new(old.meta.version))
    }

    /// Returns the actions that are part of the raise to `level`. They depend only on the state, so
    /// every manager computes the same ones.
    pub(crate) fn conversions(&self, level: u32) -> Vec<Action> {
        if level != TYPED_EVICTIONS {
            return Vec::new();
        }

        let evict = |task: &Task| {
            Some(Action::Evict { task: task.id, cause: eviction_from_message(&task.status)? })
        };
        self.tasks().iter().filter_map(|task| evict(task)).collect()
    }
}

/// Parses an eviction from the status message, which is its only record at level 1.
fn eviction_from_message(status: &TaskStatus) -> Option<Eviction> {
    let preemptor = || {
        let text = status.err.strip_prefix(DISPLACED)?.strip_prefix("task ")?;
        text.split_once(' ')?.0.parse().ok()
    };
    let cause = || preemptor().map_or(Eviction::NodeUnfit, Eviction::PreemptedBy);
    status.has_eviction_message().then(cause)
}

#[cfg(test)]
mod tests {
    use types::{Cluster, ClusterId, ClusterSpec, ServiceSpec, TaskId, Timestamp};

    use super::*;
    use crate::{Digest, Draft, Step, Transaction};

    const TASK: TaskId = TaskId::MIN;

    fn write(state: &mut State, actions: impl IntoIterator<Item = Action>) -> Transaction {
        let mut draft = Draft::new(state, Timestamp::ZERO);
        draft.add(Step::together(actions)).unwrap();
        let (transaction, ..) = draft.finish();
        state.apply(&transaction).unwrap();
        transaction
    }

    fn at_level(feature_level: u32) -> State {
        let cluster =
            Cluster { feature_level, ..Cluster::new(ClusterId::MIN, ClusterSpec::default()) };
        let task = Task::new(TASK, ServiceSpec::default());
        let mut state = State::default();
        write(&mut state, [cluster.into(), task.into()].map(Action::Create));
        state
    }

    fn eviction_message() -> Action {
        let err = format!("{DISPLACED}task {} of service web", TaskId::MAX);
        let status = Box::new(TaskStatus { err: err.as_str().into(), ..TaskStatus::default() });
        Action::Report { task: TASK, status }
    }

    #[test]
    fn only_the_raise_to_the_second_level_reads_evictions_from_messages() {
        for (level, expected) in [(1, Some(Eviction::PreemptedBy(TaskId::MAX))), (2, None)] {
            let mut state = at_level(level);
            write(&mut state, [eviction_message()]);
            write(&mut state, [Action::Raise { level: level + 1 }]);

            let task = state.tasks().get(TASK).unwrap();
            assert_eq!(task.eviction.as_deref().copied(), expected, "from level {level}");
        }
    }

    #[test]
    fn a_digest_is_compared_only_where_all_releases_agree_on_it() {
        for (level, is_accepted) in [(DIGESTS - 1, true), (DIGESTS, false), (PREVIOUS, false)] {
            let mut state = at_level(level);
            let mut transaction = write(&mut state, [eviction_message()]);
            assert!(transaction.matches_digest(&state));

            transaction.digest = Some(Digest::default());
            assert_eq!(transaction.matches_digest(&state), is_accepted, "level {level}");
        }
    }
}
