//! A point in time that all worker threads read without a lock.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const UNSET: u64 = 0;

/// The end of a period, in milliseconds of [`now`].
#[derive(Default)]
pub(crate) struct Deadline(AtomicU64);

fn now() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

impl Deadline {
    pub(crate) fn set_after(&self, period: Duration) {
        self.0.store((now() + period).as_millis() as u64, Ordering::Relaxed);
    }

    pub(crate) fn clear(&self) {
        self.0.store(UNSET, Ordering::Relaxed);
    }

    /// Returns whether the period is still running.
    pub(crate) fn is_pending(&self) -> bool {
        let end = self.0.load(Ordering::Relaxed);
        if end == UNSET {
            return false;
        }
        if now() < Duration::from_millis(end) {
            return true;
        }

        // Later calls need not read the clock.
        let _another_may_be_set =
            self.0.compare_exchange(end, UNSET, Ordering::Relaxed, Ordering::Relaxed);
        false
    }
}
