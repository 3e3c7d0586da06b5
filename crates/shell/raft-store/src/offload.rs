//! Runs long work without stalling the async runtime.

use tokio::runtime::{Handle, RuntimeFlavor};

/// The maximum number of rows to read directly on a runtime thread. Reading them takes a few
/// milliseconds.
const ROWS_MAX: usize = 2_000;

/// Runs CPU-heavy or blocking work, after moving this thread's other tasks elsewhere. A blocked
/// runtime thread can stall all sockets and timers, including those of raft.
pub fn blocking<R>(work: impl FnOnce() -> R) -> R {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Runs work that reads up to `rows` rows, through [`blocking`] if that may take long.
pub fn blocking_if_large<R>(rows: usize, work: impl FnOnce() -> R) -> R {
    if rows > ROWS_MAX { blocking(work) } else { work() }
}
