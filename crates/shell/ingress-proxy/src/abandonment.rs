//! Decides whether a request whose client has left counts as failed.
//!
//! Only the counters of the route learn of it. Those of the task decide rollbacks and ejections,
//! which a visitor must not be able to cause by leaving.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ingress_routes::Cause;
use tokio::time::Instant;

use crate::lock;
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

/// Whose turn it is while a request body is streamed. A task that waits for the rest of the body is
/// not at fault, unlike one that has it all or has stopped reading it.
pub(crate) struct Upload {
    /// Since when it is the task's turn, or `None` while the client has more to send.
    task_turn_since: Mutex<Option<Instant>>,
    /// Whether the client has left or stalled before the end of the body, or has sent too much.
    is_broken: AtomicBool,
}

impl Upload {
    pub(crate) fn begin() -> Arc<Self> {
        Arc::new(Self {
            task_turn_since: Mutex::new(Some(Instant::now())),
            is_broken: AtomicBool::new(false),
        })
    }

    /// Notes that the task has asked for more of the body, and whether the client had sent it.
    pub(crate) fn record_read(&self, has_arrived: bool) {
        *lock(&self.task_turn_since) = has_arrived.then(Instant::now);
    }

    pub(crate) fn record_error(&self) {
        self.is_broken.store(true, Ordering::Release);
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.is_broken.load(Ordering::Acquire)
    }
}

/// Watches a task while a request waits for its response. If the watch is dropped before it is
/// [ended](Self::end), it notes whether the task has answered anything else.
pub(crate) struct Watch<'a> {
    load: &'a Load,
    answers_before: u64,
    since: Instant,
    upload: Option<Arc<Upload>>,
    verdict: Option<&'a mut Option<Unserved>>,
}

impl<'a> Watch<'a> {
    pub(crate) fn begin(
        load: &'a Load,
        since: Instant,
        upload: Option<Arc<Upload>>,
        verdict: &'a mut Option<Unserved>,
    ) -> Self {
        Self { load, answers_before: load.answers(), since, upload, verdict: Some(verdict) }
    }

    /// Returns since when the request has waited for the task alone.
    fn waiting_since(&self) -> Option<Instant> {
        match &self.upload {
            Some(upload) => lock(&upload.task_turn_since).map(|turn| turn.max(self.since)),
            None => Some(self.since),
        }
    }

    pub(crate) fn end(mut self) {
        self.verdict = None;
    }
}

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        if let Some(verdict) = self.verdict.take()
            && self.load.answers() == self.answers_before
            && let Some(since) = self.waiting_since()
        {
            *verdict = Some(Unserved { since, cause: Cause::NoResponse });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the failure of a request whose client leaves after `wait`.
    fn leave_after(wait: Duration, meanwhile: impl FnOnce(&Load)) -> Option<Cause> {
        let (load, since, mut verdict) = (Load::default(), Instant::now(), None);
        let watch = Watch::begin(&load, since, None, &mut verdict);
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
    fn the_wait_of_an_upload_begins_with_the_last_part_that_the_task_has_read() {
        let leave_after = |wait, has_arrived| {
            let (load, upload, mut verdict) = (Load::default(), Upload::begin(), None);
            let long_ago = Instant::now().checked_sub(WAIT_MIN).unwrap();
            let watch = Watch::begin(&load, long_ago, Some(upload.clone()), &mut verdict);
            let read_at = Instant::now();
            upload.record_read(has_arrived);
            drop(watch);
            verdict?.failure(read_at + wait)
        };

        assert_eq!(leave_after(100 * WAIT_MIN, true), Some(Cause::NoResponse));
        assert_eq!(leave_after(WAIT_MIN / 2, true), None);
        assert_eq!(leave_after(100 * WAIT_MIN, false), None);
    }

    #[test]
    fn a_request_that_gets_its_response_is_no_failure() {
        let (load, mut verdict) = (Load::default(), None);
        Watch::begin(&load, Instant::now(), None, &mut verdict).end();
        assert!(verdict.is_none());
    }
}
