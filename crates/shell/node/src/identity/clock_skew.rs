//! Detects clock skew between this node and the managers.
//!
//! Raft, heartbeats and delays use monotonic time and are unaffected, but certificates are not. A
//! manager with a wrong clock signs certificates that others reject, and a node with a wrong clock
//! rejects valid ones. To fail early with a clear error, a node checks its clock before it joins,
//! and a manager also checks at every start.

use std::time::Duration;

use manager::clock::{self, MonotonicClock};
use rpc::api::ca_client::CaClient;
use tokio::task::JoinSet;
use tonic::metadata::MetadataMap;
use transport::Dialer;
use types::Timestamp;
use types::node::MANAGER_TIME_KEY;
use wire::api::GetRootCaCertificateRequest;

use crate::error::{ClockSkewError, NodeError};

/// The maximum skew. It is half of what certificates tolerate, to leave a margin for later clock
/// adjustments.
pub(crate) const SKEW_MAX: Duration = Duration::from_secs(30 * 60);

/// How long a starting manager waits for the others' time. Unreachable ones must not delay the
/// start.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Simultaneous readings of two clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Clocks {
    /// The local time.
    pub own: Timestamp,
    /// The manager's time.
    pub other: Timestamp,
}

/// Formats a time to the second.
pub(crate) fn format_time(time: Timestamp) -> String {
    let text = time.to_string();
    text.split('.').next().unwrap_or_default().replace('T', " ") + " UTC"
}

impl Clocks {
    /// Reads the manager's time from response metadata, if it is present.
    pub(crate) fn of(metadata: &MetadataMap) -> Option<Self> {
        let other = metadata.get(MANAGER_TIME_KEY)?.to_str().ok()?;
        Some(Self { own: clock::now(), other: Timestamp(other.parse().ok()?) })
    }

    fn error(&self, who: &'static str) -> ClockSkewError {
        ClockSkewError { own: format_time(self.own), other: format_time(self.other), who }
    }

    fn is_ahead(&self) -> bool {
        self.own.since(self.other) > SKEW_MAX
    }

    fn is_behind(&self) -> bool {
        self.other.since(self.own) > SKEW_MAX
    }

    /// Checks that the skew is small enough for a node to join.
    ///
    /// # Errors
    /// If the clocks are too far apart.
    pub(crate) fn check(self) -> Result<(), ClockSkewError> {
        if self.is_ahead() || self.is_behind() {
            return Err(self.error("the manager"));
        }
        Ok(())
    }
}

/// Fails if the local clock is ahead of most responding managers, or behind most of them.
fn check_majority(answers: &[Clocks]) -> Result<(), ClockSkewError> {
    for is_skewed in [Clocks::is_ahead, Clocks::is_behind] {
        let skewed: Vec<_> = answers.iter().filter(|clocks| is_skewed(clocks)).collect();
        let is_majority = skewed.len() * 2 > answers.len();
        if is_majority && let Some(first) = skewed.first() {
            return Err(first.error("most other managers"));
        }
    }
    Ok(())
}

/// Compares this manager's clock with those of the other managers that respond.
///
/// # Errors
/// If most of the responding managers agree that the local clock is wrong.
pub(crate) async fn check_manager(others: Vec<String>) -> Result<(), NodeError> {
    // Skip certificate verification, which needs a correct clock. Only the time is read.
    let dialer = Dialer::root_download()?;
    let mut requests = JoinSet::new();
    for addr in others {
        let dialer = dialer.clone();
        requests.spawn(async move {
            let channel = dialer.connect(&addr).await.ok()?;
            let mut client = CaClient::new(channel);
            let request = GetRootCaCertificateRequest {};
            let reply = client.get_root_ca_certificate(request).await.ok()?;
            Clocks::of(reply.metadata())
        });
    }

    let mut answers = Vec::new();
    let collect_answers = async {
        while let Some(answer) = requests.join_next().await {
            answers.extend(answer.ok().flatten());
        }
    };
    // Late responses are ignored.
    drop(tokio::time::timeout(REQUEST_TIMEOUT, collect_answers).await);

    check_majority(&answers).map_err(NodeError::Clock)
}

/// How often the wall clock is checked for jumps.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The smallest clock jump that is reported. Smaller jumps are routine NTP corrections.
const STEP_MIN: Duration = Duration::from_secs(60);

/// Detects jumps of the wall clock.
#[derive(Debug)]
pub(crate) struct JumpDetector {
    expected: MonotonicClock,
}

/// A jump of the wall clock.
#[derive(Debug)]
pub(crate) struct ClockJump {
    pub expected: Timestamp,
    pub found: Timestamp,
}

impl JumpDetector {
    pub(crate) fn start() -> Self {
        let expected = MonotonicClock::at(clock::now());
        Self { expected }
    }

    /// Returns the clock's jump since the last check, if there was one.
    pub(crate) fn detect(&mut self) -> Option<ClockJump> {
        let expected = self.expected.now();
        let found = clock::now();
        let step = expected.since(found).max(found.since(expected));
        if step < STEP_MIN {
            return None;
        }

        *self = Self::start();
        Some(ClockJump { expected, found })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clocks(own_hours: u64, other_hours: u64) -> Clocks {
        let at = |hours: u64| Timestamp::from_secs(1_700_000_000 + hours * 3600);
        Clocks { own: at(own_hours), other: at(other_hours) }
    }

    #[test]
    fn skew_error_shows_both_times() {
        assert_eq!(clocks(1, 1).check(), Ok(()));
        let text = clocks(6, 1).check().unwrap_err().to_string();
        assert!(text.contains("2023-11-15 04:13:20 UTC"), "{text}");
        assert!(text.contains("2023-11-14 23:13:20 UTC"), "{text}");
        assert!(clocks(1, 6).check().is_err());
    }

    #[test]
    fn reports_skew_only_if_most_other_managers_agree() {
        let (right, wrong) = (clocks(1, 1), clocks(6, 1));
        assert!(check_majority(&[]).is_ok());
        assert!(check_majority(&[wrong]).is_err());
        assert!(check_majority(&[wrong, right]).is_ok(), "one word against another");
        assert!(check_majority(&[wrong, wrong, right]).is_err());
        assert!(check_majority(&[wrong, clocks(1, 6)]).is_ok(), "they do not agree");
    }
}
