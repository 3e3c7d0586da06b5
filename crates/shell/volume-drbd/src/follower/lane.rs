//! Spaces the repetitions of a step, and remembers why it has failed.
//!
//! A *lane* is a sequence of steps of one replication group that run one at a time.

use std::fmt::Debug;
use std::time::Duration;

use backoff::Backoff;
use tokio::time::Instant;
use types::id::ReplicationGroupId;

use crate::files::Result;

const FIRST_DELAY: Duration = Duration::from_millis(100);

/// The history of the step that a lane ran last.
pub(super) struct Lane<S> {
    group: ReplicationGroupId,
    /// The step, and when it may be repeated.
    last: Option<(S, Instant)>,
    repetitions: u32,
    /// Why it failed, or an empty string.
    pub(super) error: String,
}

impl<S: Debug + PartialEq> Lane<S> {
    pub(super) fn new(group: ReplicationGroupId) -> Self {
        Self { group, last: None, repetitions: 0, error: String::new() }
    }

    /// Returns whether a step may run now. Only a repetition of the last step is delayed, even
    /// after a success, in case that has not had its effect.
    pub(super) fn is_due(&self, step: &S) -> bool {
        let is_delayed = |(last, until): &(S, Instant)| last == step && Instant::now() < *until;
        !self.last.as_ref().is_some_and(is_delayed)
    }

    pub(super) fn record(&mut self, step: S, result: Result<()>, delay_max: Duration) {
        let is_repeated = self.last.as_ref().is_some_and(|(last, _)| *last == step);
        self.repetitions = if is_repeated { self.repetitions.saturating_add(1) } else { 0 };

        // The same outcome of the same step is logged only once.
        let group = self.group;
        let error = result.err().unwrap_or_default();
        if !is_repeated || error != self.error {
            if error.is_empty() {
                tracing::info!(%group, ?step, "finished a replication step");
            } else {
                tracing::warn!(%group, ?step, error, "a replication step failed; retrying");
            }
        }

        let delay = Backoff::new(FIRST_DELAY, delay_max).delay(self.repetitions);
        self.last = Some((step, Instant::now() + delay));
        self.error = error;
    }

    /// Forgets the last step, because it is no longer needed.
    pub(super) fn rest(&mut self) {
        self.last = None;
        self.error.clear();
    }
}
