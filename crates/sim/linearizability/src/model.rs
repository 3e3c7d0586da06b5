//! The sequential specification that a history is checked against.

use std::fmt::Display;

use crate::Operation;

/// A sequential object. It must be deterministic: a state, an operation and its response yield one
/// next state. If clients cannot know the whole state, such as an ID that was never returned, a
/// state represents all remaining possibilities.
pub trait Model {
    /// Identifies an independent part of the object.
    type Key: Ord + Clone + Display;
    /// A request.
    type Input: Clone;
    /// A response.
    type Output: Clone;
    /// The state of one key.
    type State: Clone + Ord;

    /// Returns the key that a request affects.
    fn key(&self, input: &Self::Input) -> Self::Key;

    /// The state before the first operation.
    fn initial(&self) -> Self::State;

    /// Returns the state after an operation, or `None` if the response is impossible in this state.
    /// An operation without a response is assumed to have taken effect, and `None` then means that
    /// it could not have.
    fn step(
        &self,
        state: &Self::State,
        input: &Self::Input,
        output: Option<&Self::Output>,
    ) -> Option<Self::State>;

    /// Whether an operation never changes anything. It may be left out of an explanation.
    fn only_reads(&self, input: &Self::Input) -> bool;

    /// Formats an operation and its response.
    fn describe(&self, operation: &Operation<Self::Input, Self::Output>) -> String;

    /// Formats a state.
    fn describe_state(&self, state: &Self::State) -> String;
}
