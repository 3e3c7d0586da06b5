//! What the wire promises: nothing is lost, nothing panics, the bytes are SwarmKit's.

mod backup;
mod conversions;
mod golden;
mod levels;
mod log;
mod snapshot;
