//! The metadata of all objects: version, timestamps, name and labels.

use std::collections::BTreeMap;

use crate::time::Timestamp;

/// Key-value pairs that users attach to objects.
pub type Labels = BTreeMap<String, String>;

/// The version and timestamps of an object, which the cluster maintains.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Meta {
    /// The number of the transaction that last wrote the object. An update must specify it, and is
    /// rejected if it is stale.
    pub version: u64,
    /// When the object was created.
    pub created_at: Timestamp,
    /// When the object was last written.
    pub updated_at: Timestamp,
}

/// User-owned name, labels and search keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Annotations {
    /// The name. It is unique per kind of object wherever SwarmKit requires that.
    pub name: String,
    /// Labels.
    pub labels: Labels,
    /// Custom index entries.
    pub indices: Vec<IndexEntry>,
}

impl Annotations {
    /// Annotations with a name and nothing else.
    pub fn named(name: impl Into<String>) -> Self {
        Self { name: name.into(), ..Self::default() }
    }
}

/// One custom search key.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct IndexEntry {
    /// Key.
    pub key: String,
    /// Value.
    pub val: String,
}

/// A pluggable driver with its options (log, volume, network, secret drivers).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Driver {
    /// Driver name.
    pub name: String,
    /// Driver options.
    pub options: Labels,
}
