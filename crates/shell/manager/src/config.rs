//! What a manager needs to start, and why it cannot.

use std::path::PathBuf;
use std::sync::Arc;

use control::recovery::Alive;
use manager_store::clock::{self, Wall};
use replica::{SystemThreads, Threads};
use transport::Credentials;
use types::{ClusterId, NodeId};

use crate::seed::Seed;

/// An operator's order to go on alone.
#[derive(Debug, Clone, Default)]
pub struct Force {
    /// Addresses of managers to ask besides those in the log.
    pub managers: Vec<String>,
    /// Whether it holds although the cluster lives.
    pub allow_second_cluster: bool,
}

/// What becomes of the replicated log when a manager starts.
#[derive(Clone)]
pub enum Origin {
    /// A new cluster begins with this manager.
    Found(Seed),
    /// The log on disk goes on; the seed serves a founder that died before its first write.
    Resume(Option<Seed>),
    /// This manager joins the others, through any of these addresses.
    Join(Vec<String>),
    /// The log on disk goes on with this manager alone. Only an operator may decide this.
    ForceNewCluster(Force),
    /// The log on disk was just made from a backup.
    Restored,
}

/// What a manager needs to start.
pub struct ManagerConfig {
    /// This node.
    pub node_id: NodeId,
    /// Its cluster.
    pub cluster_id: ClusterId,
    /// Address at which others reach this manager, `HOST:PORT`.
    pub advertise_addr: String,
    /// Keys and certificates.
    pub credentials: Arc<Credentials>,
    /// Directory of the replicated log.
    pub raft_dir: PathBuf,
    /// Directory of the blobs of stored images.
    pub image_dir: PathBuf,
    /// What the log is sealed with.
    pub vault: storage::Vault,
    /// What becomes of the log.
    pub origin: Origin,
    /// Root certificate, PEM, for joiners that come before the tables are filled.
    pub root_pem: Vec<u8>,
    /// Its threads and its clock.
    pub environment: Environment,
}

/// What a manager takes from the process that it runs in; by default, the system's.
pub struct Environment {
    /// Where its threads come from.
    pub threads: Arc<dyn Threads>,
    /// The clock that its leaderships begin by.
    pub wall: Wall,
}

impl Default for Environment {
    fn default() -> Self {
        Self {
            threads: Arc::new(SystemThreads),
            wall: Arc::new(clock::now),
        }
    }
}

/// Why a manager cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its replica cannot start.
    #[error(transparent)]
    Replica(#[from] replica::StartError),
    /// The file that names the replica is damaged.
    #[error(
        "cannot start the manager: {path} does not name a raft member; remove this manager \
             and let it join again"
    )]
    MemberFile {
        /// The file.
        path: String,
    },
    /// The directory holds no log to go on with.
    #[error("cannot start the manager: {path} holds no raft log")]
    NoLog {
        /// The directory.
        path: String,
    },
    /// Its log would take no entry.
    #[error(
        "cannot join the managers: the disk of {path} has too little room for their log; free \
         {missing_mib} MiB"
    )]
    NoRoom {
        /// The directory.
        path: String,
        /// How much is missing.
        missing_mib: u64,
    },
    /// It is to go on alone, and its cluster lives.
    #[error(
        "cannot force a new cluster: {0}; start without --force-new-cluster, or add \
         --allow-second-cluster for a cluster beside it that runs every service once more"
    )]
    NotLost(Alive),
    /// The other managers did not let it in.
    #[error("cannot join the managers: {0}")]
    Join(String),
    /// The advertised address cannot travel with a call.
    #[error("cannot start the manager: {0:?} is not an address; set --advertise-addr HOST:PORT")]
    Address(String),
    /// The file system refused.
    #[error("cannot start the manager: {0}")]
    Io(#[from] std::io::Error),
}
