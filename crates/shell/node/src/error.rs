//! Why a node cannot start or go on. Each text says what was attempted, what is wrong, what to do.

use crate::identity::skew::Skew;
use pki::files::CredentialsError;
use storage::StateDirError;
use transport::{BindError, DialError, ReplaceError};

/// The remedy for a lost log that deletes nothing.
pub(crate) const RESTORE: &str = "restore the cluster from a backup with `swarmd restore FILE`, \
                                  which keeps this node's containers and volumes";

/// What goes with any advice to leave because of lost files.
pub(crate) const LEAVING_DELETES: &str = "leaving deletes this node's containers and their \
                                          anonymous volumes";

/// Why a node cannot start or go on.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The state directory cannot be used.
    #[error(transparent)]
    StateDir(#[from] StateDirError),
    /// `init` or `join` over an existing node.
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
    /// Something of a cluster is there, and nothing says of which.
    #[error(
        "{dir} holds files of a cluster, but nothing that says of which; \
         {RESTORE}, or move it away to start over"
    )]
    Remains {
        /// The state directory.
        dir: String,
    },
    /// A worker has lost the addresses of its managers.
    #[error(
        "cannot start: this node knows no manager, since its state.json is missing or damaged; \
         name one with `swarmd run --manager HOST:PORT`, and its tasks keep running"
    )]
    NoManager,
    /// The replicated log has lost data.
    #[error("{damage}; {remedy}")]
    DamagedLog {
        /// What is wrong with it.
        damage: String,
        /// What can be done, by what else is known.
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
        why: wire::backup::BackupError,
    },
    /// The cluster of a backup lives.
    #[error(
        "cannot restore: {0}; stop its managers first, or try the backup with --drill; if that \
         address now belongs to an unrelated cluster, add --allow-second-cluster"
    )]
    NotLost(manager::force::Alive),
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
    /// `run` without a node.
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
    /// The state directory is locked, and nobody can be waited for.
    #[error("cannot read {dir}: this manager is locked; give the key with --unlock-key-file")]
    Locked {
        /// The state directory.
        dir: String,
    },
    /// The unlock key is another one.
    #[error(transparent)]
    WrongKey(#[from] storage::WrongKey),
    /// The data keys of a locked manager are gone, and its own key with them.
    #[error(
        "cannot start: {file} is missing or damaged, and no unlock key opens this manager without \
         it; put a copy of it back, or `swarmd leave --force` and then join again \
         ({LEAVING_DELETES}); where no other manager is left, {RESTORE}"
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
        /// The system's word.
        source: std::io::Error,
    },
    /// The node's certificate cannot be used.
    #[error("{0}; {advice}", advice = advice(.0))]
    Credentials(#[source] CredentialsError),
    /// The node's certificate has expired, and the cluster does not give it another.
    #[error(
        "this node's certificate expired at {end}, and the cluster does not take it back ({why}); \
         to start over, `swarmd leave` and `swarmd join` again"
    )]
    NotTakenBack {
        /// When it ended.
        end: String,
        /// The leader's words.
        why: String,
    },
    /// The node's certificate has expired by this machine's clock, which the managers contradict.
    #[error(
        "this node's certificate expired at {end} if this machine's clock is right, but that clock \
         says {now} and the managers' do not: set the clock that is wrong (best by NTP)"
    )]
    Expired {
        /// When it ended.
        end: String,
        /// What the clock says.
        now: String,
    },
    /// The node's certificate is not valid yet, by this machine's clock.
    #[error(
        "cannot start: this node's certificate is valid from {begin} on, and this machine's clock \
         says {now}: set the clock (best by NTP), then start again"
    )]
    NotYetValid {
        /// When it begins.
        begin: String,
        /// What the clock says.
        now: String,
    },
    /// The TLS library refuses the certificate.
    #[error(transparent)]
    Tls(#[from] ReplaceError),
    /// Something cannot be made for a new identity.
    #[error("cannot make the node's identity: {0}")]
    Identity(String),
    /// The token is none, or not for this cluster.
    #[error("cannot join: {0}")]
    Token(String),
    /// No manager could be reached.
    #[error("cannot join through {addr}: {source}")]
    Dial {
        /// The address given.
        addr: String,
        /// Why.
        source: DialError,
    },
    /// A manager refused.
    #[error("cannot join through {addr}: {text}")]
    Refused {
        /// The address given.
        addr: String,
        /// The manager's words.
        text: String,
        /// Whether asking again may help.
        transient: bool,
    },
    /// A manager did not renew the certificate, or could not be reached.
    #[error("cannot renew the certificate through {addr}: {why}")]
    NotRenewed {
        /// Its address.
        addr: String,
        /// The manager's words, or why it was not reached.
        why: String,
    },
    /// An address is none.
    #[error("{flag} {value:?}: {why}")]
    Address {
        /// The flag.
        flag: &'static str,
        /// Its value.
        value: String,
        /// What is wrong with it.
        why: String,
    },
    /// Nobody said where others reach this node, and the machine does not tell.
    #[error(
        "cannot tell at which address others reach this machine: it has no default route and {}; \
         give --advertise-addr", choice(.found)
    )]
    NoAddress {
        /// The addresses that it has.
        found: Vec<String>,
    },
    /// An address cannot be listened on.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The manager cannot start.
    #[error(transparent)]
    Manager(#[from] manager::StartError),
    /// The manager ended by itself.
    #[error("the manager of this node cannot continue: {0}")]
    ManagerFailed(String),
    /// A write or sync of the manager's log failed. What is read back may not be on the disk until
    /// the machine was started again.
    #[error(
        "the manager of this node stopped for good: {0}; reboot the machine before it is started \
         again"
    )]
    DiskFailed(String),
    /// The manager's log is an old copy, which may have forgotten a vote.
    #[error("the manager of this node stopped for good: {0}")]
    OldCopy(manager::Failure),
    /// The node was removed from its cluster.
    #[error(
        "this node was removed from its cluster{}; `swarmd leave` makes it forget it, after which \
         it can join again (a former manager needs --force)", left_behind(.tasks_left)
    )]
    Removed {
        /// Tasks that could not be stopped and removed.
        tasks_left: usize,
    },
    /// The clock is too far from those of the managers.
    #[error(transparent)]
    Clock(Skew),
    /// The agent cannot start.
    #[error("the agent cannot start: {0}")]
    Agent(String),
    /// A manager is to leave.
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
         from; name one with --manager, {RESTORE}, or give the cluster up: \
         `swarmd leave --force` and `swarmd init` ({LEAVING_DELETES})"
    )]
    LostLog {
        /// Directory of the log.
        dir: String,
    },
    /// A node that is to leave may have tasks that cannot be stopped.
    #[error(
        "cannot leave cluster {cluster}: its tasks may run on, {why}; see to that, or give --force \
         to leave them as they are"
    )]
    TasksLeft {
        /// The cluster.
        cluster: String,
        /// What keeps them from being stopped.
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

impl From<manager::Failure> for NodeError {
    fn from(failure: manager::Failure) -> Self {
        use manager::Failure;
        match failure {
            Failure::Program(why) => Self::ManagerFailed(why),
            Failure::Disk(why) => Self::DiskFailed(why),
            copy @ (Failure::OldCopy { .. } | Failure::Duplicate { .. }) => Self::OldCopy(copy),
        }
    }
}

fn choice(found: &[String]) -> String {
    match found {
        [] => "no address but loopback".to_owned(),
        several => format!("several addresses ({})", several.join(", ")),
    }
}

fn left_behind(tasks: &usize) -> String {
    match tasks {
        0 => ", and its tasks were stopped".to_owned(),
        n => format!(", but {n} of its tasks could not be stopped"),
    }
}

fn advice(error: &CredentialsError) -> &'static str {
    match error {
        CredentialsError::Refused(pki::ChainError::Clock(_)) => "check the clock",
        _ => "restore the file, or leave with `swarmd leave` and join again",
    }
}
