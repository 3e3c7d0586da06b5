//! The wall clock, for timestamps that users see.

use std::time::{SystemTime, UNIX_EPOCH};

use types::Timestamp;

pub(crate) fn now() -> Timestamp {
    Timestamp::ZERO.plus(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}
