//! Checks that encoding is lossless and compatible with SwarmKit, and that decoding never panics.

mod backup;
mod conversions;
mod golden;
mod levels;
mod log;
mod snapshot;
