//! The public types of a raft node: the state machine trait, configuration, status and errors.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::{Member, Membership, Progress, RaftId, Rejected, Removal, Role};

use crate::threads::{SystemThreads, Threads};

/// A committed entry, to be applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// Its position in the log.
    pub index: u64,
    /// Term of the leader that appended it.
    pub term: u64,
    /// What was proposed.
    pub data: Bytes,
}

/// The error of restoring a snapshot.
pub type RestoreError = Box<dyn std::error::Error + Send + Sync>;

/// The state that the log replicates. Called on one thread, in the order of the log.
pub trait StateMachine: Send + 'static {
    /// Applies committed entries. This cannot fail, because every member must apply the same
    /// entries. A panic stops the raft node permanently.
    fn apply(&mut self, committed: &[Applied]);

    /// Reports a new membership. Also called at startup and after a restore.
    fn membership(&mut self, membership: &Arc<Membership>);

    /// Captures the current state, which another thread then writes. This blocks the applying of
    /// entries, so it must be O(1).
    fn capture(&self) -> Box<dyn SnapshotSource>;

    /// Replaces the state with the output of any member's [`SnapshotSource`]. An error stops the
    /// raft node permanently.
    fn restore(&mut self, payload: &mut dyn io::Read) -> Result<(), RestoreError>;
}

/// A captured state.
pub trait SnapshotSource: Send {
    /// Streams the state to `out`.
    fn write_to(&self, out: &mut dyn io::Write) -> io::Result<()>;
}

/// The configuration of a raft node.
#[derive(Debug, Clone)]
pub struct Config {
    /// Identity of this member. Never reused: a node that lost its log joins under a new one.
    pub id: RaftId,
    /// Random number that this member's election timeouts are drawn from.
    pub seed: u64,
    /// The initial retention, which [`Handle::retain`](crate::Handle::retain) can change.
    pub retention: Retention,
    /// A snapshot is taken after this many bytes of applied entries, regardless of their number.
    pub snapshot_bytes: u64,
    /// Time between two ticks. Only tests change it.
    pub tick: Duration,
    /// Spawns the node's threads.
    pub threads: Arc<dyn Threads>,
    /// Whether an operator has forced this member's cluster. It then keeps its own writes, and does
    /// not stop with [`Failure::Outgrown`].
    pub was_forced: bool,
}

impl Config {
    /// Returns the default configuration for member `id`.
    pub fn new(id: RaftId, seed: u64) -> Self {
        Self {
            id,
            seed,
            retention: Retention::default(),
            // 64 MiB is four log files. Recovery reads these files, and the four that are kept for
            // the previous snapshot, in well under a second.
            snapshot_bytes: 64 << 20,
            tick: Duration::from_millis(consensus::TICK_MS),
            threads: Arc::new(SystemThreads),
            was_forced: false,
        }
    }
}

/// How often snapshots are taken, and how many entries and snapshots are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// The number of applied entries between snapshots. Zero is treated as one.
    pub snapshot_entries: u64,
    /// The minimum number of entries kept before a snapshot, so that a follower that lags slightly
    /// does not need the whole state.
    pub keep_entries: u64,
    /// The number of snapshot files kept. If the newest is damaged, the previous one is used: the
    /// log reaches back to it unless the disk is full.
    pub keep_snapshots: usize,
}

impl Default for Retention {
    /// Returns SwarmKit's defaults, except that one more snapshot is kept.
    fn default() -> Self {
        Self { snapshot_entries: 10_000, keep_entries: 500, keep_snapshots: 2 }
    }
}

/// The status of a raft node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// This member.
    pub id: RaftId,
    /// Its role.
    pub role: Role,
    /// Its term.
    pub term: u64,
    /// Who leads the term, as far as it knows.
    pub leader_id: Option<RaftId>,
    /// The leader with its address, if it is in the known membership.
    pub leader: Option<Member>,
    /// Equals `term` once this leader has applied everything committed before its term: only then
    /// may it build on its state and propose.
    pub ready_term: Option<u64>,
    /// Index of the newest applied entry.
    pub applied: u64,
    /// Index of the newest entry known to be committed.
    pub committed: u64,
    /// Index of the last entry of the log.
    pub last: u64,
    /// The raft members.
    pub membership: Arc<Membership>,
    /// The replication progress of each other member. Only the leader has it.
    pub progress: BTreeMap<RaftId, Progress>,
    /// Whether this member was removed from the cluster.
    pub removal: Removal,
    /// Its current problems.
    pub health: consensus::Health,
    /// The disk of the log.
    pub disk: Disk,
    /// Set once the raft node has stopped.
    pub stopped: Option<Stopped>,
}

/// State of the log's disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Disk {
    /// Writable.
    Ok,
    /// The disk of the only voter is full. Proposals use the space that the log has set aside.
    OnBallast,
    /// The disk is full. Proposals are rejected until space is freed.
    Full,
    /// A write or sync failed, and the raft node has stopped.
    Failed(String),
}

/// Why a raft node has stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stopped {
    /// A shutdown was requested.
    Requested,
    /// It has failed, and the manager must stop.
    Failed(Failure),
}

/// A fatal error of a raft node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// A thread panicked, or what is committed cannot be applied.
    #[error("{0}")]
    Program(String),
    /// A write or sync of the log failed. What is read back afterwards may not be on the disk.
    #[error("{0}")]
    Disk(String),
    /// The log lacks entries that this member has acknowledged. It may also have lost a vote, so it
    /// must stop before a later leader, unaware of the loss, fills the gap.
    #[error(
        "manager {leader} was told that entry {index} is on this disk and it is not: the state \
         directory was restored from a copy or the disk lost writes; remove this manager from the \
         cluster and let it join again"
    )]
    OldCopy {
        /// The leader that received the acknowledgement.
        leader: RaftId,
        /// The highest entry that was acknowledged.
        index: u64,
    },
    /// The log dates from the time when this member was the only voter. It elects itself, and would
    /// accept writes that the cluster never sees.
    #[error(
        "this manager takes itself for the only one, but manager {leader} leads its cluster: the \
         state directory was restored from a copy, and the cluster lacks what was changed here \
         since; to give that up, move `raft` out of the directory, and run `swarmd run --manager \
         ADDR` with another manager"
    )]
    Outgrown {
        /// The leader of the real cluster.
        leader: RaftId,
    },
    /// The same member is running elsewhere. Two voters with one ID could elect two leaders.
    #[error(
        "the same manager runs at {original}: this state directory is a copy of its own; to make a \
         node of this machine, `swarmd leave --force` and join"
    )]
    Duplicate {
        /// The address of the other instance.
        original: String,
    },
}

/// Why a proposal was not applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Raft rejected the proposal, or its outcome is unknown.
    #[error(transparent)]
    Rejected(#[from] Rejected),
    /// The leader's disk is full.
    #[error("the disk of the leader is full: free some space on it")]
    DiskFull,
    /// Too many proposals are pending.
    #[error("too many changes are waiting; try again later")]
    Overloaded,
    /// An earlier proposal of its chain was refused.
    #[error("a change that this one builds on was refused")]
    ChainBroken,
    /// The raft node is stopping, and the outcome is unknown.
    #[error("this manager is stopping; whether the change takes effect is unknown")]
    Stopped,
}

/// Why a read barrier was not reached.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Consensus cannot answer: another member leads, or none does.
    #[error(transparent)]
    Rejected(#[from] Rejected),
    /// Too many reads are pending.
    #[error("too many reads are waiting; try again later")]
    Overloaded,
    /// The raft node is stopping.
    #[error("this manager is stopping")]
    Stopped,
}

/// Why a change of the membership or of the leader did not happen.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// Consensus refused.
    #[error(transparent)]
    Rejected(#[from] Rejected),
    /// It did not happen in time. It may still happen.
    #[error("the change did not take effect in time: {waiting_for}")]
    Timeout {
        /// What was still missing.
        waiting_for: String,
    },
    /// The raft node is stopping.
    #[error("this manager is stopping")]
    Stopped,
}
