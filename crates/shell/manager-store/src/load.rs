//! Keeps a manager of large tables responsive, and lets it become small again with them.

use std::sync::Arc;
use std::time::Duration;

use leadership::HISTORY_CHANGES_MAX;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::sleep;

use crate::ledger::Ledger;

/// So many rows are read within a few milliseconds.
const ROWS_MAX: usize = 2_000;

/// How long the changes of a mass removal stay in the feed, at least; at most twice as long.
const REMOVALS_KEPT: Duration = Duration::from_secs(10);

/// A feed with so many removals tells of a mass removal: in the life of a task, one change in
/// eight is its removal.
const REMOVALS_MANY: usize = HISTORY_CHANGES_MAX / 4;

/// With so few left in the feed, that is over.
const REMOVALS_FEW: usize = 256;

/// Does work that computes for long or waits for the disk. The runtime's threads carry raft's
/// messages too, and one that is held up can hold up all sockets and timers, so it hands its other
/// tasks over first.
pub fn blocking<R>(work: impl FnOnce() -> R) -> R {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Does work that may read so many rows.
pub fn aside<R>(rows: usize, work: impl FnOnce() -> R) -> R {
    match rows > ROWS_MAX {
        true => blocking(work),
        false => work(),
    }
}

/// Takes the changes of mass removals out of the feed, for ever. In a quiet cluster nothing would
/// push them out, and they keep objects alive that lie scattered over all the memory that was used.
///
/// When one is over, `compact` frees the log entries that made and removed those objects.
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
