//! Test fixtures for this crate.

use cluster_state::{Action, Object, State, Transaction};
use types::Timestamp;

/// Returns a cluster state in which one transaction created these objects.
pub(crate) fn state_with(at: Timestamp, objects: impl IntoIterator<Item = Object>) -> State {
    let mut state = State::default();
    let made = Transaction {
        version: 1,
        at,
        actions: objects.into_iter().map(Action::Create).collect(),
        digest: None,
    };
    state.apply(&made).expect("the objects fit together");
    state
}
