//! When a leadership begins and ends.
//!
//! A leadership starts when this manager is the raft leader, has applied all earlier terms and has
//! free disk space. If it ends while the manager is still the raft leader, its proposals may still
//! commit, so the next leadership waits until they are applied.
//!
//! ```text
//! Following ─begin─> Leading ─end─> Pausing ─resume─> Settling ─all applied─> Following
//! ```
//!
//! A deposed leader returns to `Following` directly.

use std::time::Duration;

/// The pause after a leadership fails, which prevents a hot loop.
pub const LEADERSHIP_PAUSE: Duration = Duration::from_millis(200);

/// Identifies one period in which a manager acts as the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Leadership {
    /// Term of the replicated log.
    pub term: u64,
    /// Increases with each leadership of a process. A term can have several.
    pub epoch: u64,
}

/// The status of the local raft member.
#[derive(Debug, Clone, Copy)]
pub struct LogStatus {
    /// The term in which this member is the raft leader, if it is.
    pub leads: Option<u64>,
    /// The term that this member leads, once it has applied the entries of all earlier terms.
    pub ready_term: Option<u64>,
    /// Index of the last entry that it has applied.
    pub applied: u64,
    /// Whether its disk has free space for entries.
    pub has_free_space: bool,
}

/// Why a leadership ended.
#[derive(Debug, thiserror::Error)]
pub enum EndReason {
    /// Another manager leads, or none does.
    #[error("this manager no longer leads")]
    Deposed,
    /// The log rejected a proposal, which invalidates the head.
    #[error("the log refused a proposal: {0}")]
    Refused(String),
    /// The leadership began with a clock that was behind.
    #[error("the clock of this machine was set forward, or the machine slept")]
    Behind,
    /// A leader component exited unexpectedly.
    #[error("{0} ended by itself")]
    Lost(&'static str),
    /// The cluster state is of an earlier release, and this manager could not migrate it.
    #[error("cannot migrate the cluster state: {0}")]
    NotMigrated(String),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Following,
    Leading,
    /// Proposals of the last leadership may still be on their way into the log.
    Pausing,
    /// The last leadership's proposals are in the log up to this index, and must be applied first.
    Settling(u64),
}

/// Tracks the successive leaderships of one process.
#[derive(Debug, Default)]
pub struct LeaderLifecycle {
    epoch: u64,
    phase: Phase,
}

impl Leadership {
    /// Whether this manager no longer leads the leadership's term.
    pub fn is_deposed(self, log: &LogStatus) -> bool {
        log.leads != Some(self.term)
    }
}

impl EndReason {
    /// Whether to transfer raft leadership, because another manager may do better.
    pub fn transfers_leadership(&self) -> bool {
        matches!(self, Self::Lost(_) | Self::NotMigrated(_))
    }
}

impl LeaderLifecycle {
    /// Starts a leadership if possible. Call it whenever the status changes.
    pub fn begin(&mut self, log: &LogStatus) -> Option<Leadership> {
        if let Phase::Settling(last) = self.phase
            && (log.applied >= last || log.leads.is_none())
        {
            self.phase = Phase::Following;
        }

        let term = log.leads?;
        let is_ready = log.ready_term == Some(term);
        // On a full disk, the first write would end the leadership.
        if self.phase != Phase::Following || !is_ready || !log.has_free_space {
            return None;
        }

        self.phase = Phase::Leading;
        self.epoch += 1;
        Some(Leadership { term, epoch: self.epoch })
    }

    /// Ends the present leadership. Returns the pause after which [`Self::resume`] is due, if any.
    pub fn end(&mut self, why: &EndReason) -> Option<Duration> {
        assert_eq!(self.phase, Phase::Leading, "what ends has begun");
        match why {
            EndReason::Deposed => {
                self.phase = Phase::Following;
                None
            }
            EndReason::Refused(_)
            | EndReason::Behind
            | EndReason::Lost(_)
            | EndReason::NotMigrated(_) => {
                self.phase = Phase::Pausing;
                Some(LEADERSHIP_PAUSE)
            }
        }
    }

    /// Ends the pause. Every earlier proposal has been rejected, or is in the log up to `last`.
    pub fn resume(&mut self, last: u64) {
        assert_eq!(self.phase, Phase::Pausing, "one end has one pause");
        self.phase = Phase::Settling(last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READY: LogStatus =
        LogStatus { leads: Some(3), ready_term: Some(3), applied: 7, has_free_space: true };

    fn with(change: impl FnOnce(&mut LogStatus)) -> LogStatus {
        let mut status = READY;
        change(&mut status);
        status
    }

    #[test]
    fn leadership_requires_applied_log_and_free_space() {
        let mut lifecycle = LeaderLifecycle::default();
        assert_eq!(lifecycle.begin(&with(|s| s.leads = None)), None);
        assert_eq!(lifecycle.begin(&with(|s| s.ready_term = Some(2))), None);
        assert_eq!(lifecycle.begin(&with(|s| s.has_free_space = false)), None);
        let first = lifecycle.begin(&READY).unwrap();
        assert_eq!(lifecycle.begin(&READY), None, "one at a time");
        assert!(!first.is_deposed(&with(|s| s.has_free_space = false)));
        assert!(first.is_deposed(&with(|s| s.leads = Some(4))));
        assert_eq!(lifecycle.end(&EndReason::Deposed), None);
        assert!(lifecycle.begin(&READY) > Some(first));
    }

    #[test]
    fn next_leadership_waits_for_pending_entries() {
        for why in [EndReason::Refused(String::new()), EndReason::Behind, EndReason::Lost("")] {
            let mut lifecycle = LeaderLifecycle::default();
            let first = lifecycle.begin(&READY);
            assert_eq!(lifecycle.end(&why), Some(LEADERSHIP_PAUSE));
            assert_eq!(lifecycle.begin(&READY), None);
            lifecycle.resume(9);
            assert_eq!(lifecycle.begin(&with(|s| s.applied = 8)), None);
            assert!(lifecycle.begin(&with(|s| s.applied = 9)) > first);
        }
    }

    #[test]
    fn deposed_manager_does_not_wait_for_pending_entries() {
        let mut lifecycle = LeaderLifecycle::default();
        lifecycle.begin(&READY);
        lifecycle.end(&EndReason::Behind);
        lifecycle.resume(9);
        assert_eq!(lifecycle.begin(&with(|s| s.leads = None)), None);
        assert!(lifecycle.begin(&READY).is_some());
    }
}
