//! Controllers: the leader's reconciliation loops.
//!
//! A controller runs one pass and returns when the next is due. [`drive`] owns the loop, the change
//! feed and the retry policy. The decisions are pure functions in other crates.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use cluster_state::{Change, State};
use raft_store::{Cursor, ReplicatedStore};
use tokio::time::sleep;

/// The delay after a failed pass. It doubles with each consecutive failure.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(2));

/// A reconciliation loop. It lives for one leadership, and may be dropped at any await point.
pub(crate) trait Controller: Send + 'static {
    /// The name that is logged if the controller exits and so ends the leadership.
    const NAME: &'static str;

    /// Pause before the first pass.
    const START_DELAY: Duration = Duration::ZERO;

    /// Runs one pass over the committed state, and returns when the next pass is due.
    fn reconcile(
        &mut self,
        store: &Arc<ReplicatedStore>,
        state: Arc<State>,
    ) -> impl Future<Output = Next> + Send;

    /// Completes when something outside the cluster state calls for a pass. Must be cancel-safe.
    fn woken(&mut self) -> impl Future<Output = ()> + Send {
        pending()
    }
}

/// When the next pass is due, unless the controller is [woken](Controller::woken) first.
#[derive(Clone, Copy)]
pub(crate) struct Next {
    timer: Timer,
    is_relevant: Option<fn(&Change) -> bool>,
    debounce: Duration,
}

#[derive(Clone, Copy)]
enum Timer {
    Never,
    After(Duration),
    Retry,
}

impl Next {
    /// Sets no timer, because there is nothing to do.
    pub(crate) const IDLE: Self = Self::with(Timer::Never);

    /// Runs the next pass at once, because this pass may have created more work.
    pub(crate) const NOW: Self = Self::after(Duration::ZERO);

    /// Runs the next pass after a backoff, because this pass failed.
    pub(crate) const RETRY: Self = Self::with(Timer::Retry);

    const fn with(timer: Timer) -> Self {
        Self { timer, is_relevant: None, debounce: Duration::ZERO }
    }

    pub(crate) const fn after(pause: Duration) -> Self {
        Self::with(Timer::After(pause))
    }

    /// Also runs the next pass when a matching change commits, including one during this pass.
    pub(crate) fn or_change(self, is_relevant: fn(&Change) -> bool) -> Self {
        Self { is_relevant: Some(is_relevant), ..self }
    }

    /// Delays the reaction to changes, so that a burst of them causes few passes.
    pub(crate) fn debounced(self, debounce: Duration) -> Self {
        Self { debounce, ..self }
    }
}

/// Runs a controller until the future is dropped or the manager is gone. Returns its name.
pub(crate) async fn drive<C: Controller>(
    mut controller: C,
    store: Arc<ReplicatedStore>,
) -> &'static str {
    sleep_for(Some(C::START_DELAY)).await;
    let mut backoff = RETRY_BACKOFF;

    loop {
        // The pass consumes the state, so that an idle controller does not retain an old one.
        let (state, cursor) = store.subscribe();
        let next = controller.reconcile(&store, state).await;

        let pause = next_pause(next.timer, &mut backoff);
        tokio::select! {
            is_alive = wait_for_change(cursor, next) => if !is_alive { return C::NAME },
            () = controller.woken() => {}
            () = sleep_for(pause) => {}
        }
    }
}

/// Returns the delay until the next pass. The backoff grows with each retry, and is reset
/// otherwise.
fn next_pause(timer: Timer, backoff: &mut Backoff) -> Option<Duration> {
    let pause = match timer {
        Timer::Retry => return Some(backoff.next_delay()),
        Timer::Never => None,
        Timer::After(pause) => Some(pause),
    };
    backoff.reset();
    pause
}

/// Sleeps for `pause`, or forever if there is none.
async fn sleep_for(pause: Option<Duration>) {
    match pause {
        None => pending().await,
        // Yield now and then, so that back-to-back passes do not starve other tasks.
        Some(Duration::ZERO) => tokio::task::consume_budget().await,
        Some(pause) => sleep(pause).await,
    }
}

/// Waits for a change that matters. Returns `false` if the manager is gone.
async fn wait_for_change(mut cursor: Cursor, next: Next) -> bool {
    let Some(is_relevant) = next.is_relevant else {
        return pending().await;
    };

    sleep_for(Some(next.debounce)).await;
    cursor.next_where(is_relevant).await.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_back_off_to_a_limit_and_start_over_after_a_success() {
        let mut backoff = RETRY_BACKOFF;
        let mut millis = |next: Next| next_pause(next.timer, &mut backoff).map(|p| p.as_millis());
        let failures = [Next::RETRY; 5].map(&mut millis);
        assert_eq!(failures, [250, 500, 1_000, 2_000, 2_000].map(Some));
        assert_eq!(millis(Next::IDLE), None);
        assert_eq!(millis(Next::RETRY), Some(250));
        assert_eq!(millis(Next::NOW), Some(0));
    }
}
