//! Checks that encoding is lossless and compatible with SwarmKit, and that decoding never panics.

mod conversions;
mod golden;
mod levels;
mod log;
mod snapshot;
mod state_backup;
