//! The change feed that stages and watchers consume.

use std::collections::VecDeque;
use std::sync::Arc;

use types::access::{Stack, User, UserAuthority};
use types::git::GitSource;
use types::ingress::{HostCertificate, Ingress, Proxy};
use types::release::Release;
use types::replication::ReplicationGroup;
use types::variables::ProjectVariables;
use types::webhook::Webhook;
use types::{
    Claim, Cluster, Config, Extension, Inventory, Network, Node, Resource, Secret, Service,
    StoredImage, Task, Timestamp, Volume,
};
use types::{Operation, Target};

use crate::digest::Digest;
use crate::error::Kind;

/// Bytes of content that count as one more change in a [`History`].
const PAYLOAD_BYTES_PER_CHANGE: usize = 512;

/// An object before and after a transaction.
#[derive(Debug, Clone)]
pub struct Diff<T> {
    /// Before; `None` when it was created.
    pub old: Option<Arc<T>>,
    /// After; `None` when it was removed.
    pub new: Option<Arc<T>>,
}

impl<T> Diff<T> {
    /// Returns the new object, or the old one if it was removed.
    ///
    /// # Panics
    /// Never: a change has a before or an after.
    pub fn latest(&self) -> &Arc<T> {
        self.new.as_ref().or(self.old.as_ref()).expect("a change has a before or an after")
    }
}

macro_rules! changes {
    ($($kind:ident,)+) => {
        /// One changed object.
        #[derive(Debug, Clone)]
        pub enum Change {
            $(
                #[doc = concat!("A ", stringify!($kind), " changed.")]
                $kind(Diff<$kind>),
            )+
        }

        impl Change {
            /// Kind of the object.
            pub fn kind(&self) -> Kind {
                match self {
                    $(Self::$kind(_) => Kind::$kind,)+
                }
            }

            /// Updates the digest of the state with this change.
            pub(crate) fn update_digest(&self, digest: &mut Digest) {
                match self {
                    $(Self::$kind(diff) => {
                        diff.old.iter().for_each(|old| digest.remove(&**old));
                        diff.new.iter().for_each(|new| digest.add(&**new));
                    })+
                }
            }

            /// Whether the object was created.
            pub fn is_create(&self) -> bool {
                match self {
                    $(Self::$kind(diff) => diff.old.is_none(),)+
                }
            }

            /// Whether the object was removed.
            pub fn is_remove(&self) -> bool {
                match self {
                    $(Self::$kind(diff) => diff.new.is_none(),)+
                }
            }
        }

        $(
            impl From<Diff<$kind>> for Change {
                fn from(diff: Diff<$kind>) -> Self {
                    Self::$kind(diff)
                }
            }
        )+
    };
}

changes! {
    Cluster,
    Node,
    Service,
    Task,
    Network,
    Secret,
    Config,
    Volume,
    Extension,
    Resource,
    User,
    Stack,
    UserAuthority,
    ProjectVariables,
    Webhook,
    Release,
    GitSource,
    Claim,
    Inventory,
    Ingress,
    Proxy,
    HostCertificate,
    StoredImage,
    Target,
    Operation,
    ReplicationGroup,
}

impl Change {
    /// Returns the cost of the change in a [`History`]. A change keeps its object's payload in
    /// memory, even after the object is removed.
    fn weight(&self) -> usize {
        let bytes = match self {
            Self::Secret(diff) => diff.latest().spec.data.len(),
            Self::Config(diff) => diff.latest().spec.data.len(),
            Self::HostCertificate(diff) => diff.latest().issued.as_ref().map_or(0, |i| i.pem.len()),
            Self::Resource(diff) => diff.latest().payload.len(),
            Self::ProjectVariables(diff) => {
                diff.latest().values.values().map(|variable| variable.value.len()).sum()
            }
            Self::StoredImage(diff) => {
                diff.latest().manifest.all_layers().count() * size_of::<types::image::Blob>()
            }
            Self::Operation(diff) => size_of_val(&diff.latest().outcome.snapshots[..]),
            Self::Inventory(diff) => {
                let inventory = diff.latest();
                inventory.local.iter().chain(&inventory.shared).map(String::len).sum()
            }
            _ => 0,
        };
        1 + bytes / PAYLOAD_BYTES_PER_CHANGE
    }
}

/// The changes of one transaction, in order.
#[derive(Debug)]
pub struct Commit {
    /// The version of the resulting state.
    pub version: u64,
    /// The time of the transaction.
    pub at: Timestamp,
    /// What changed.
    pub changes: Vec<Change>,
}

impl Commit {
    fn weight(&self) -> usize {
        self.changes.iter().map(Change::weight).sum()
    }

    fn removals(&self) -> usize {
        self.changes.iter().filter(|c| c.is_remove()).count()
    }
}

/// The most recent commits, bounded by their number of changes. A change with a large payload
/// counts as several.
///
/// Each reader tracks the last version that it has seen, and has no buffer of its own. A reader
/// that falls too far behind gets [`Resume::Compacted`] and must resynchronize.
#[derive(Debug)]
pub struct History {
    commits: VecDeque<Arc<Commit>>,
    weight: usize,
    weight_max: usize,
    removals: usize,
    version: u64,
}

/// The result of reading a [`History`].
#[derive(Debug, Clone)]
pub enum Resume {
    /// The commits after the requested version. Empty if the reader is up to date.
    Commits(Vec<Arc<Commit>>),
    /// Some of the commits have been dropped. The reader must resynchronize from the current state.
    Compacted,
}

impl History {
    /// Creates an empty history at `version` that keeps about `changes_max` changes. Every 512
    /// bytes of payload count as one more change.
    pub fn new(version: u64, changes_max: usize) -> Self {
        Self { commits: VecDeque::new(), weight: 0, weight_max: changes_max, removals: 0, version }
    }

    /// The latest version.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Adds a commit; it must follow the latest one.
    pub fn push(&mut self, commit: Arc<Commit>) {
        assert_eq!(commit.version, self.version + 1, "commits are pushed in order");
        self.version = commit.version;
        self.weight += commit.weight();
        self.removals += commit.removals();
        self.commits.push_back(commit);
        while self.weight > self.weight_max && self.commits.len() > 1 {
            self.pop();
        }
    }

    /// Returns the number of removals. Only the history keeps the removed objects in memory.
    pub fn removals(&self) -> usize {
        self.removals
    }

    /// Drops the commits up to `version`.
    pub fn forget(&mut self, version: u64) {
        while self.commits.front().is_some_and(|c| c.version <= version) {
            self.pop();
        }
    }

    fn pop(&mut self) {
        if let Some(oldest) = self.commits.pop_front() {
            self.weight -= oldest.weight();
            self.removals -= oldest.removals();
        }
    }

    /// The commits after `version`, at most `limit`.
    pub fn after(&self, version: u64, limit: usize) -> Resume {
        if version >= self.version {
            return Resume::Commits(Vec::new());
        }
        let first = self.commits.front().map_or(self.version + 1, |c| c.version);
        assert_eq!(first + self.commits.len() as u64, self.version + 1, "the history has no gaps");
        if version + 1 < first {
            return Resume::Compacted;
        }
        let skip = usize::try_from(version + 1 - first).unwrap_or(usize::MAX);
        Resume::Commits(self.commits.iter().skip(skip).take(limit).cloned().collect())
    }
}
