//! The cluster view, which presents the engines of all nodes as one engine.

pub(crate) mod containers;
pub(crate) mod engines;
pub(crate) mod images;
pub(crate) mod remote;
pub(crate) mod standalone;
pub(crate) mod volumes;
