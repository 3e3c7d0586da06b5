//! Starting from a state directory that is locked, damaged or lost.

pub(crate) mod locked;
pub(crate) mod repair;
pub(crate) mod restore;
