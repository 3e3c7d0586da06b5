//! Tools around the `sim` crate: parallel batches, shrinking of failures, and planted bug trials.

mod batch;
mod coverage;
mod planted;
mod shrink;

pub use batch::{Batch, cores, run_batch};
pub use coverage::{MARKS, unreached};
pub use planted::{
    CAUGHT_MIN_PERCENT, Catch, EXPECTED_RULES, catch_all, is_enough, table, unviolated_rules,
};
pub use shrink::{ShrinkLimits, Shrunk, shrink};
