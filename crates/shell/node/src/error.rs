//! The errors of a node. Each message states the operation, the cause and the remedy.

use disk_storage::StateDirError;
use pki::files::CredentialsError;
use transport::{BindError, DialError, ReplaceError};

/// The remedy for a lost log that deletes nothing.
pub(crate) const RESTORE_HINT: &str = "restore the cluster from a backup with \
    `swarmd restore FILE`, which keeps this node's containers and volumes";

/// The warning that accompanies any advice to leave the cluster after files were lost.
pub(crate) const LEAVE_WARNING: &str = "leaving deletes this node's containers and their \
                                          anonymous volumes";

/// Why a node cannot start or continue.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The state directory cannot be used.
    #[error(transparent)]
    StateDir(#[from] StateDirError),
    /// The state directory already belongs to a cluster.
    #[error(
        "cannot {action}: {dir} already belongs to cluster {cluster}; start it with `swarmd run`, \
         leave with `swarmd leave`, or choose another --state-dir"
    )]
    AlreadyMember {
        /// `init` or `join`.
        action: &'static str,
        /// The state directory.
        dir: String,
        /// Its cluster.
        cluster: String,
    },
    /// The state directory has files of a cluster that cannot be identified.
    #[error(
        "{dir} holds files of a cluster, but nothing that says of which; \
         {RESTORE_HINT}, or move it away to start over"
    )]
    UnidentifiedCluster {
        /// The state directory.
        dir: String,
    },
    /// A worker has lost the addresses of its managers.
    #[error(
        "cannot start: this node knows no manager, since its state.json is missing or damaged; \
         name one with `swarmd run --manager HOST:PORT`, and its tasks keep running"
    )]
    NoManager,
    /// Running nodes are too old for a rolling upgrade to this version.
    #[error(
        "cannot start: {}, and this version runs only beside {last} or later; nothing was changed\n\
         hint: upgrade all nodes to {last} first, beginning with this one, or stop swarmd on all \
         nodes and then start them with this version",
        .outdated.join(", "), last = types::previous::RELEASE
    )]
    UnsupportedUpgrade {
        /// The nodes, each with its version.
        outdated: Vec<String>,
    },
    /// The replicated log has lost data.
    #[error("{damage}; {remedy}")]
    DamagedLog {
        /// What is wrong with it.
        damage: String,
        /// The suggested fix, which depends on what else is intact.
        remedy: String,
    },
    /// Another machine has this node's identity and is alive.
    #[error(
        "{0}: this machine has a copy of its state directory; leave here with `swarmd leave \
         --force` and join again, as a node of its own"
    )]
    Duplicate(String),
    /// A backup cannot be used.
    #[error("cannot restore {file}: {why}")]
    Backup {
        /// The file.
        file: String,
        /// What is wrong with it.
        why: wire::state_backup::BackupError,
    },
    /// A recovery kit leads to no backup that can be used. The text may end with a hint.
    #[error("cannot restore: {0}")]
    Kit(String),
    /// The backup's cluster is still running.
    #[error(
        "cannot restore: {0}; stop its managers first, or try the backup with --drill; if that \
         address now belongs to an unrelated cluster, add --allow-second-cluster"
    )]
    NotLost(manager::force_new_cluster::ClusterAlive),
    /// A restore would replace a log that is newer than the backup.
    #[error(
        "cannot restore: {dir} holds cluster state that may be intact and newer than the backup\n\
         hint: `swarmd run` continues with that state; to replace it with the backup, add --force"
    )]
    IntactLog {
        /// The state directory.
        dir: String,
    },
    /// A restore was killed or failed halfway.
    #[error("a restore into {dir} did not finish\nhint: run `swarmd restore FILE` again")]
    RestoreInterrupted {
        /// The state directory.
        dir: String,
    },
    /// A restore would run tasks a second time beside these containers.
    #[error(
        "cannot restore: this machine runs containers of the backup's services that the restored \
         node cannot take over, so their tasks would run twice: {}\n\
         hint: stop these containers, then run the restore again", .0.join(" ")
    )]
    UnmanagedContainers(Vec<String>),
    /// A restore cannot tell which containers this machine runs.
    #[error(
        "cannot restore: {0}\nhint: check that Docker Engine is running, then run the restore again"
    )]
    ContainersUnknown(String),
    /// `run` was used on a state directory that belongs to no cluster.
    #[error("cannot start: {dir} belongs to no cluster; use `swarmd init` or `swarmd join`")]
    NotMember {
        /// The state directory.
        dir: String,
    },
    /// A file of the node's identity is missing.
    #[error(
        "cannot start: {file} is missing from the state directory; restore it, or leave with \
             `swarmd leave` and join again"
    )]
    MissingFile {
        /// The file.
        file: String,
    },
    /// The state directory is locked, and this command cannot wait for the key.
    #[error("cannot read {dir}: this manager is locked; give the key with --unlock-key-file")]
    Locked {
        /// The state directory.
        dir: String,
    },
    /// The unlock key is wrong.
    #[error(transparent)]
    WrongKey(#[from] disk_storage::WrongKey),
    /// A locked manager has lost its data keys, so its private key cannot be decrypted either.
    #[error(
        "cannot start: {file} is missing or damaged, and no unlock key opens this manager without \
         it; put a copy of it back, or `swarmd leave --force` and then join again \
         ({LEAVE_WARNING}); where no other manager is left, {RESTORE_HINT}"
    )]
    KeysLost {
        /// The file of the keys.
        file: String,
    },
    /// A file cannot be read or written.
    #[error("cannot use {file}: {source}")]
    File {
        /// The file.
        file: String,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The node's certificate cannot be used.
    #[error("{0}; {advice}", advice = credentials_advice(.0))]
    Credentials(#[source] CredentialsError),
    /// The node's certificate has expired, and the cluster refuses to issue a new one.
    #[error(
        "this node's certificate expired at {end}, and the cluster does not take it back ({why}); \
         to start over, `swarmd leave` and `swarmd join` again"
    )]
    ReadmissionDenied {
        /// The expiry time.
        end: String,
        /// The leader's error message.
        why: String,
    },
    /// The node's certificate has expired according to the local clock, but the managers' clocks
    /// disagree.
    #[error(
        "this node's certificate expired at {end} if this machine's clock is right, but that clock \
         says {now} and the managers' do not: set the clock that is wrong (best by NTP)"
    )]
    Expired {
        /// The expiry time.
        end: String,
        /// The local time.
        now: String,
    },
    /// The node's certificate is not valid yet, by this machine's clock.
    #[error(
        "cannot start: this node's certificate is valid from {begin} on, and this machine's clock \
         says {now}: set the clock (best by NTP), then start again"
    )]
    NotYetValid {
        /// The start of the validity period.
        begin: String,
        /// The local time.
        now: String,
    },
    /// The TLS library refuses the certificate.
    #[error(transparent)]
    Tls(#[from] ReplaceError),
    /// A key, certificate or other part of the node's identity cannot be created.
    #[error("cannot make the node's identity: {0}")]
    Identity(String),
    /// The join token is invalid or belongs to a different cluster.
    #[error("cannot join: {0}")]
    Token(String),
    /// The join token is for another root CA.
    #[error("cannot join: {0}")]
    TokenOfOtherRoot(String),
    /// A firewall keeps the encrypted traffic of the cluster from this machine.
    #[error(
        "cannot join through {addr}: the cluster encrypts the traffic between its nodes, and the \
         manager does not reach this machine at {endpoint} over UDP\n\
         hint: open {}/udp between the machines, also in your cloud provider's firewall",
        .endpoint.port()
    )]
    WireGuardPort {
        /// The address given.
        addr: String,
        /// This machine's address, with WireGuard's port.
        endpoint: std::net::SocketAddr,
    },
    /// No manager could be reached.
    #[error("cannot join through {addr}: {source}")]
    Dial {
        /// The address given.
        addr: String,
        /// The cause.
        source: DialError,
    },
    /// A manager rejected the join request.
    #[error("cannot join through {addr}: {text}")]
    Refused {
        /// The address given.
        addr: String,
        /// The manager's error message.
        text: String,
        /// Whether a retry may succeed.
        transient: bool,
    },
    /// A manager did not renew the certificate, or could not be reached.
    #[error("cannot renew the certificate through {addr}: {why}")]
    NotRenewed {
        /// Its address.
        addr: String,
        /// The manager's error message, or the connection error.
        why: String,
    },
    /// An address is invalid.
    #[error("{flag} {value:?}: {why}")]
    Address {
        /// The flag.
        flag: &'static str,
        /// Its value.
        value: String,
        /// What is wrong with it.
        why: String,
    },
    /// No advertise address was given, and none can be detected.
    #[error(
        "cannot tell at which address others reach this machine: it has no default route and {}; \
         give --advertise-addr", describe_addresses(.found)
    )]
    NoAddress {
        /// The machine's addresses.
        found: Vec<String>,
    },
    /// An address cannot be listened on.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The manager cannot start.
    #[error(transparent)]
    Manager(#[from] manager::StartError),
    /// The manager failed.
    #[error("the manager of this node cannot continue: {0}")]
    ManagerFailed(String),
    /// A write or sync of the raft log failed. Until a reboot, the page cache may return data that
    /// is not on the disk.
    #[error(
        "the manager of this node stopped for good: {0}; reboot the machine before it is started \
         again"
    )]
    DiskFailed(String),
    /// The manager's log is an old copy, which may have forgotten a vote.
    #[error("the manager of this node stopped for good: {0}")]
    OldCopy(manager::Failure),
    /// The manager's log is from its time as the only one, and other managers continue the cluster.
    #[error(transparent)]
    Superseded(manager::StartError),
    /// The node was removed from its cluster.
    #[error(
        "this node was removed from its cluster{}; `swarmd leave` makes it forget it, after which \
         it can join again (a former manager needs --force)", describe_tasks_left(.tasks_left)
    )]
    Removed {
        /// Tasks that could not be stopped and removed.
        tasks_left: usize,
    },
    /// The clock is too far from those of the managers.
    #[error(transparent)]
    Clock(ClockSkewError),
    /// The agent cannot start.
    #[error("the agent cannot start: {0}")]
    Agent(String),
    /// A manager tried to leave without `--force`.
    #[error(
        "cannot leave: this node is a manager of cluster {cluster}; demote it first with \
         `swarmctl node demote`, or give --force if it was removed already or its cluster is \
         lost or has no other node, which deletes its copy of the cluster's state"
    )]
    LeavesManager {
        /// The cluster.
        cluster: String,
    },
    /// The replicated log of the only manager is gone.
    #[error(
        "cannot start: {dir} holds no replicated log, and no other manager is known to get it \
         from; name one with --manager, {RESTORE_HINT}, or give the cluster up: \
         `swarmd leave --force` and `swarmd init` ({LEAVE_WARNING})"
    )]
    LostLog {
        /// Directory of the log.
        dir: String,
    },
    /// The node cannot leave, because it may have the only current copy of replicated volumes.
    #[error(
        "cannot leave cluster {cluster}: this node is the primary of replicated volume {volume}, \
         and may have its only current copy; drain the node first, or give --force, which keeps \
         the copy's file"
    )]
    LeavesPrimary {
        /// The cluster.
        cluster: String,
        /// One of the volumes.
        volume: String,
    },
    /// The node cannot leave, because its tasks cannot be stopped.
    #[error(
        "cannot leave cluster {cluster}: its tasks may run on, {why}; see to that, or give --force \
         to leave them as they are"
    )]
    TasksLeft {
        /// The cluster.
        cluster: String,
        /// The cause.
        why: String,
    },
    /// The node was not ready in time.
    #[error("the node was not ready after {secs} s: {waiting_for}")]
    NotReady {
        /// How long it took.
        secs: u64,
        /// What was missing.
        waiting_for: String,
    },
}

/// The local clock is too far from the managers' clocks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the clock of this machine says {own}, that of {who} {other}: set the clock that is wrong \
     (best by NTP), then start again"
)]
pub struct ClockSkewError {
    pub(crate) own: String,
    pub(crate) other: String,
    /// Names the owner of the other clock.
    pub(crate) who: &'static str,
}

impl From<manager::Failure> for NodeError {
    fn from(failure: manager::Failure) -> Self {
        use manager::Failure;
        match failure {
            Failure::Program(why) => Self::ManagerFailed(why),
            Failure::Disk(why) => Self::DiskFailed(why),
            Failure::OldCopy { .. } | Failure::Outgrown { .. } | Failure::Duplicate { .. } => {
                Self::OldCopy(failure)
            }
        }
    }
}

fn describe_addresses(found: &[String]) -> String {
    match found {
        [] => "no address but loopback".to_owned(),
        several => format!("several addresses ({})", several.join(", ")),
    }
}

fn describe_tasks_left(tasks: &usize) -> String {
    match tasks {
        0 => ", and its tasks were stopped".to_owned(),
        n => format!(", but {n} of its tasks could not be stopped"),
    }
}

fn credentials_advice(error: &CredentialsError) -> &'static str {
    match error {
        CredentialsError::Refused(pki::ChainError::Clock(_)) => "check the clock",
        _ => "restore the file, or leave with `swarmd leave` and join again",
    }
}
