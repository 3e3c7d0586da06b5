//! Moves volumes: the source runs rsync in passes, and the destination fills spare volumes.

mod changes;
mod link;
pub(crate) mod receive;
mod rsync;
pub(crate) mod send;
