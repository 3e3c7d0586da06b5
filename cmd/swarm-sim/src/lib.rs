//! Tools around the `sim` crate: parallel batches, shrinking of failures, and planted bug trials.

mod batch;
mod coverage;
mod planted;
mod shrink;

pub use batch::{Batch, cores, run_batch};
pub use coverage::{MARKS, unreached};
pub use planted::{CAUGHT_MIN_PERCENT, Catch, SHOWN, catch_all, is_enough, not_shown, table};
pub use shrink::{Effort, Shrunk, shrink};
