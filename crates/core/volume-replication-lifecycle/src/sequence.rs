//! Decides when the sequence number of a copy rises within a term.
//!
//! The cluster keeps the highest number that a node has reported. A snapshot of the node's disk has
//! a lower one as soon as the number has risen after it. See `design/replicated-volumes.md`.

use std::time::Duration;

use types::replication::{Device, GroupPhase};

/// How often the number rises while a copy is written to. Each rise is a write to the cluster
/// state.
const PERIOD: Duration = Duration::from_secs(5);

/// The same while there is one current copy, because nothing else can reveal an older disk then.
const DEGRADED_PERIOD: Duration = Duration::from_secs(1);

/// What a device showed when the number last rose. A new daemon knows nothing of that.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WriteWatch {
    written: u64,
    is_in_sync: bool,
    checked_at: Duration,
}

impl WriteWatch {
    /// Returns whether the number must rise before the device is reported. `written` changes with
    /// every write to the copy.
    ///
    /// All copies of a node should measure `now` from the same start. Their numbers then rise at
    /// the same moments, and share a report.
    pub fn is_due(
        &mut self,
        phase: GroupPhase,
        device: Option<Device>,
        written: u64,
        now: Duration,
    ) -> bool {
        // A disk from before the end of a resync says that the peer is behind, and DRBD would call
        // it current. The leader must know a higher number before it relies on the peer.
        let was_in_sync = self.is_in_sync;
        self.is_in_sync = device.is_some_and(|device| device.is_in_sync());
        let has_caught_up = self.is_in_sync && !was_in_sync;

        let period = if phase.is_degraded() { DEGRADED_PERIOD } else { PERIOD }.as_millis();
        let is_new_period = now.as_millis() / period != self.checked_at.as_millis() / period;
        self.checked_at = now;

        let is_due = has_caught_up || (is_new_period && written != self.written);
        if is_due {
            self.written = written;
        }
        is_due
    }
}
