//! Decides whether a request whose client has left counts as failed.
//!
//! Only the counters of the route learn of it. Those of the task decide rollbacks and ejections,
//! which a visitor must not be able to cause by leaving.

use std::time::Duration;

use ingress_routes::Cause;
use tokio::time::Instant;

use crate::state::Load;

/// A client that leaves sooner says nothing about the site.
pub(crate) const WAIT_MIN: Duration = Duration::from_secs(10);

/// A wait during which the route has shown no sign of life.
#[derive(Clone, Copy)]
pub(crate) struct Unserved {
    pub(crate) since: Instant,
    pub(crate) cause: Cause,
}

impl Unserved {
    /// Returns why the request has failed if its client leaves now, after a long wait.
    pub(crate) fn failure(self, now: Instant) -> Option<Cause> {
        (now.duration_since(self.since) >= WAIT_MIN).then_some(self.cause)
    }
}

/// Watches a task while a request waits for its response. If the watch is dropped before it is
/// [ended](Self::end), it notes whether the task has answered anything else.
pub(crate) struct Watch<'a> {
    load: &'a Load,
    answers_before: u64,
    since: Instant,
    verdict: Option<&'a mut Option<Unserved>>,
}

impl<'a> Watch<'a> {
    pub(crate) fn begin(load: &'a Load, since: Instant, verdict: &'a mut Option<Unserved>) -> Self {
        Self { load, answers_before: load.answers(), since, verdict: Some(verdict) }
    }

    pub(crate) fn end(mut self) {
        self.verdict = None;
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        if let Some(verdict) = self.verdict.take()
            && self.load.answers() == self.answers_before
        {
            *verdict = Some(Unserved { since: self.since, cause: Cause::NoResponse });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the failure of a request whose client leaves after `wait`.
    fn leave_after(wait: Duration, meanwhile: impl FnOnce(&Load)) -> Option<Cause> {
        let (load, since, mut verdict) = (Load::default(), Instant::now(), None);
        let watch = Watch::begin(&load, since, &mut verdict);
        meanwhile(&load);
        drop(watch);
        verdict?.failure(since + wait)
    }

    #[test]
    fn only_a_long_wait_for_a_silent_task_is_a_failure() {
        assert_eq!(leave_after(WAIT_MIN, |_| {}), Some(Cause::NoResponse));
        assert_eq!(leave_after(WAIT_MIN / 2, |_| {}), None);
        assert_eq!(leave_after(WAIT_MIN, |load| load.record_response(false)), None);
    }

    #[test]
    fn a_request_that_gets_its_response_is_no_failure() {
        let (load, mut verdict) = (Load::default(), None);
        Watch::begin(&load, Instant::now(), &mut verdict).end();
        assert!(verdict.is_none());
    }
}
