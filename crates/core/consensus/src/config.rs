//! Timing and limits of a raft member.

use std::fmt;
use std::sync::Arc;

use crate::types::RaftId;

/// Milliseconds between two [`crate::Input::Tick`]s.
pub const TICK_MS: u64 = 100;

/// Ticks between a leader's heartbeats. One is the minimum: it detects a failed leader early, and
/// ten small messages per second to each member are cheap.
pub const HEARTBEAT_TICKS: usize = 1;

/// Ticks of silence after which a member may campaign, or a leader without a quorum steps down.
/// Eight missed heartbeats rule out a scheduling delay or a slow sync.
///
/// Each member's timeout is randomized between this and twice this (0.8 to 1.5 s). The first of two
/// followers times out after 1.0 s on average. The election takes two round trips and one sync, so
/// a cluster on a LAN has a new leader after about one second. Two members draw the same timeout
/// one time in eight, and even then their ticks are rarely within one round trip of each other.
pub const ELECTION_TICKS: usize = 8;

/// Ticks after which a new commit index is written by itself, if no other write has included it. An
/// idle cluster writes it once and then stops writing.
pub const COMMIT_WRITE_TICKS: u64 = 5;

/// Ticks between the probes with which a member asks the voters to confirm its removal.
pub const REMOVAL_PROBE_TICKS: u64 = ELECTION_TICKS as u64;

/// Ticks without a leader after which a learner asks whether it was removed, and a stalled member
/// campaigns after all. This allows for several elections.
pub const LEADERLESS_TICKS: u64 = 10 * ELECTION_TICKS as u64;

/// Ticks without a leader after which a member with an empty log gives up joining. It may have been
/// removed before it received an entry, and it knows no peer to ask. A minute is ample, because
/// every leader contacts a new member immediately.
pub const JOIN_TIMEOUT_TICKS: u64 = 600;

/// The maximum lag of a learner at its promotion. With 1 KB entries it catches up in milliseconds.
/// A lag of zero would never be reached under load.
pub const PROMOTE_LAG_ENTRIES_MAX: u64 = 1_000;

/// The maximum length of a node ID or an address. A host name has at most 253 bytes.
pub const MEMBER_TEXT_BYTES_MAX: usize = 512;

/// The maximum number of reads that wait for a quorum. Each is only an ID, and a full queue drains
/// before callers time out.
pub const READS_WAITING_MAX: usize = 65_536;

/// The largest term or index accepted from a peer. It is far above real values, and prevents
/// overflow.
pub(crate) const NUMBER_MAX: u64 = 1 << 62;

/// Limits on queues and messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The maximum size of an entry's data.
    pub entry_bytes_max: usize,
    /// The maximum size of the entries in one message. A single larger entry is sent alone.
    pub message_bytes_max: u64,
    /// The maximum number of unacknowledged append messages per member.
    pub inflight_messages_max: usize,
    /// The maximum total size of uncommitted proposals.
    pub uncommitted_bytes_max: u64,
    /// The maximum size of the committed entries in one batch to apply.
    pub apply_bytes_max: u64,
}

/// Receives the raft library's log lines.
pub type LogSink = Arc<dyn Fn(LogLevel, &str) + Send + Sync>;

/// The severity of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// Something is wrong with this member.
    Error,
    /// Something unusual.
    Warn,
    /// Changes of role, term and membership.
    Info,
}

/// The configuration of a raft member.
#[derive(Clone)]
pub struct Config {
    /// Its own id.
    pub raft_id: RaftId,
    /// Randomizes election timeouts. The caller draws it once per start. The same seed, ID and
    /// inputs produce the same effects.
    pub seed: u64,
    /// Limits on queues and messages.
    pub limits: Limits,
    /// Where log lines go; without it they are dropped.
    pub log: Option<LogSink>,
}

// === impl Limits ===

impl Default for Limits {
    /// - 2 MiB for an entry: SwarmKit's transactions are at most 1.5 MiB.
    /// - 512 KiB for a message: even a megabit link sends one in a few election timeouts, and it
    ///   fits gRPC's 4 MiB together with a full-size entry.
    /// - 128 messages: at most 64 MiB are in flight to one member.
    /// - 32 MiB uncommitted: this is seconds of full load, so a longer queue would not help.
    /// - 4 MiB to apply at once: such a batch takes milliseconds.
    fn default() -> Self {
        Self {
            entry_bytes_max: 2 << 20,
            message_bytes_max: 512 << 10,
            inflight_messages_max: 128,
            uncommitted_bytes_max: 32 << 20,
            apply_bytes_max: 4 << 20,
        }
    }
}

// === impl Config ===

impl Config {
    /// Returns a configuration with the default limits and no logging.
    pub fn new(raft_id: RaftId, seed: u64) -> Self {
        Self { raft_id, seed, limits: Limits::default(), log: None }
    }

    /// Ticks of silence before this member campaigns in `term`.
    pub(crate) fn election_timeout_ticks(&self, term: u64) -> usize {
        let mixed = mix(self.seed ^ mix(self.raft_id.get() ^ mix(term)));
        ELECTION_TICKS + (mixed % ELECTION_TICKS as u64) as usize
    }

    /// The raft library's form of this configuration.
    pub(crate) fn raft_config(&self, applied: u64) -> raft::Config {
        raft::Config {
            id: self.raft_id.get(),
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied,
            max_size_per_msg: self.limits.message_bytes_max,
            max_inflight_msgs: self.limits.inflight_messages_max,
            check_quorum: true,
            pre_vote: true,
            min_election_tick: ELECTION_TICKS,
            max_election_tick: 2 * ELECTION_TICKS,
            read_only_option: raft::ReadOnlyOption::Safe,
            skip_bcast_commit: false,
            batch_append: true,
            priority: 0,
            max_uncommitted_size: self.limits.uncommitted_bytes_max,
            max_committed_size_per_ready: self.limits.apply_bytes_max,
        }
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("raft_id", &self.raft_id)
            .field("seed", &self.seed)
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

/// The finaliser of SplitMix64: every input bit changes half of the output bits.
fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
