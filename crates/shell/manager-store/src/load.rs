//! Keeps a manager responsive when the cluster state is large, and frees memory when it shrinks.

use std::sync::Arc;
use std::time::Duration;

use leadership::HISTORY_CHANGES_MAX;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::sleep;

use crate::ledger::Ledger;

/// Reading this many rows takes a few milliseconds.
const ROWS_MAX: usize = 2_000;

/// A mass removal stays in the feed for between one and two of these periods.
const REMOVALS_KEPT: Duration = Duration::from_secs(10);

/// This many removals in the feed indicate a mass removal. Normally, one in eight changes of a task
/// is its removal.
const REMOVALS_MANY: usize = HISTORY_CHANGES_MAX / 4;

/// A mass removal has ended when only this many removals remain in the feed.
const REMOVALS_FEW: usize = 256;

/// Runs CPU-heavy or blocking work, after moving this thread's other tasks elsewhere. A blocked
/// runtime thread can stall all sockets and timers, including those of raft.
pub fn blocking<R>(work: impl FnOnce() -> R) -> R {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Runs work that reads up to `rows` rows, through [`blocking`] if that may take long.
pub fn aside<R>(rows: usize, work: impl FnOnce() -> R) -> R {
    match rows > ROWS_MAX {
        true => blocking(work),
        false => work(),
    }
}

/// Evicts mass removals from the feed. Never returns. In an idle cluster no new commits would
/// displace them, and the objects that they retain fragment the heap.
///
/// After each mass removal, `compact` frees the log entries of those objects.
pub async fn shed_removals<F: Future>(ledger: Arc<Ledger>, compact: impl Fn() -> F) {
    let mut limit = REMOVALS_MANY;
    loop {
        let is_due = ledger.feed().removals() > limit;
        let version = ledger.feed().version();
        if !is_due && limit == REMOVALS_FEW {
            compact().await;
        }
        sleep(REMOVALS_KEPT).await;
        if is_due {
            ledger.feed().forget(version);
        }
        limit = if is_due { REMOVALS_FEW } else { REMOVALS_MANY };
    }
}
