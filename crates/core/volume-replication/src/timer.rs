//! The time of a plan, and the next deadline that a decision has asked about.

use std::time::Duration;

use types::Timestamp;

/// Answers questions about deadlines, and remembers the earliest one that is still ahead.
#[derive(Debug)]
pub(crate) struct Timer {
    pub(crate) now: Timestamp,
    pub(crate) wake_at: Option<Timestamp>,
}

impl Timer {
    pub(crate) fn new(now: Timestamp) -> Self {
        Self { now, wake_at: None }
    }

    /// Whether `wait` has passed since `start`. If not, the stage wakes up when it has.
    pub(crate) fn has_passed(&mut self, start: Timestamp, wait: Duration) -> bool {
        let deadline = start.plus(wait);
        if deadline > self.now {
            self.wake_at = Some(self.wake_at.map_or(deadline, |earliest| earliest.min(deadline)));
        }
        deadline <= self.now
    }

    /// Wakes the stage up after `wait`, for a condition whose changes it does not observe.
    pub(crate) fn check_again(&mut self, wait: Duration) {
        self.has_passed(self.now, wait);
    }
}
