//! A manager's configuration and startup errors.

use std::path::PathBuf;
use std::sync::Arc;

use control::recovery::ClusterAlive;
use raft_node::{SystemThreads, Threads};
use raft_store::clock::{self, WallClock};
use transport::Credentials;
use types::{ClusterId, NodeId};

use crate::seed::Seed;

/// The options of `--force-new-cluster`.
#[derive(Debug, Clone, Default)]
pub struct ForceOptions {
    /// Addresses of managers to check, in addition to those in the log.
    pub managers: Vec<String>,
    /// Proceed even if the existing cluster is still running.
    pub allow_second_cluster: bool,
}

/// Where a starting manager gets its raft log from.
#[derive(Clone)]
pub enum Origin {
    /// Create a new cluster.
    Init(Seed),
    /// Resume from the log on disk. The seed is set if `init` crashed before its first write.
    Resume(Option<Seed>),
    /// Join the other managers through any of these addresses.
    Join(Vec<String>),
    /// Resume from the log on disk as the only member. Only an operator may request this.
    ForceNewCluster(ForceOptions),
    /// Start from a log that was just restored from a backup.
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
    /// The encryption keys of the log.
    pub key_store: disk_storage::KeyStore,
    /// Where the log comes from.
    pub origin: Origin,
    /// The root certificate in PEM, for nodes that join before the cluster state is loaded.
    pub root_pem: Vec<u8>,
    /// Its threads and its clock.
    pub environment: Environment,
}

/// The threads and the clock of a manager. The default uses the system's; simulations replace them.
///
/// All CPU-heavy or blocking loops are futures that are passed to [`Threads`]. The default
/// implementation runs each future on its own thread, whose runtime has only timers, so these
/// futures cannot open sockets. `shell-sim` spawns the same futures as tasks, so simulations need
/// no separate implementation of the loops. The network is injected similarly, through
/// [`transport::Network`].
pub struct Environment {
    /// Spawns threads.
    pub threads: Arc<dyn Threads>,
    /// The clock that sets the start time of each leadership.
    pub wall: WallClock,
}

impl Default for Environment {
    fn default() -> Self {
        Self { threads: Arc::new(SystemThreads), wall: Arc::new(clock::now) }
    }
}

/// Why a manager cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The raft node cannot start.
    #[error(transparent)]
    RaftNode(#[from] raft_node::StartError),
    /// The file with the raft ID is damaged.
    #[error(
        "cannot start the manager: {path} does not name a raft member; remove this manager \
             and let it join again"
    )]
    MemberFile {
        /// The file.
        path: String,
    },
    /// The directory has no log to resume from.
    #[error("cannot start the manager: {path} holds no raft log")]
    NoLog {
        /// The directory.
        path: String,
    },
    /// The disk has too little free space for a log.
    #[error(
        "cannot join the managers: the disk of {path} has too little room for their log; free \
         {missing_mib} MiB"
    )]
    InsufficientSpace {
        /// The directory.
        path: String,
        /// How much is missing.
        missing_mib: u64,
    },
    /// A new cluster was forced, but the existing one is still running.
    #[error(
        "cannot force a new cluster: {0}; start without --force-new-cluster, or add \
         --allow-second-cluster for a cluster beside it that runs every service once more"
    )]
    NotLost(ClusterAlive),
    /// The log says that this is the only manager, but the node at this address is one too.
    #[error(
        "cannot start the manager: it has an earlier state of the cluster, which continues without \
         it at {0}\nhint: move `raft` out of the state directory, and run `swarmd run --manager \
         {0}`; to keep both clusters, start with --force-new-cluster --allow-second-cluster"
    )]
    Superseded(String),
    /// The request to join the raft group failed.
    #[error("cannot join the managers: {0}")]
    Join(String),
    /// The advertised address is not valid as gRPC metadata.
    #[error("cannot start the manager: {0:?} is not an address; set --advertise-addr HOST:PORT")]
    Address(String),
    /// A file operation failed.
    #[error("cannot start the manager: {0}")]
    Io(#[from] std::io::Error),
}
