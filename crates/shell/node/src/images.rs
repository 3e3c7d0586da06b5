//! Connects the node's executor to registries and to the managers' image store.

pub(crate) mod copier;
pub(crate) mod newer;
pub(crate) mod resolve;
pub(crate) mod source;
