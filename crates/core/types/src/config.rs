//! Configs: non-sensitive files that are mounted into tasks.

use std::sync::Arc;

use crate::id::ConfigId;
use crate::meta::{Annotations, Driver, Meta};

/// The user-defined part of a config.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConfigSpec {
    /// Name and labels.
    pub annotations: Annotations,
    /// Content.
    pub data: Arc<[u8]>,
    /// The template driver that expands the content on the node.
    pub templating: Option<Driver>,
}

/// A config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Id.
    pub id: ConfigId,
    /// Version and timestamps.
    pub meta: Meta,
    /// The user-defined part.
    pub spec: ConfigSpec,
}
