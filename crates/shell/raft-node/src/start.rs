//! Opens a member's storage and starts the threads of its raft node.
//!
//! A member never starts if its disk has lost a vote or an entry that it may have acknowledged.

mod offline;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use consensus::{Chains, Consensus, Member, Persist, RaftId, Restored};
use disk_storage::{
    AppendError, DamagedSnapshot, EngineLog, EngineLogConfig, Keys, LoadedLog, LogBatch, LogStore,
    OpenLogError, SmallFileError, SnapshotError, SnapshotInfo, SnapshotStore,
};
use tokio::sync::{mpsc, watch};

use crate::api::{Config, Disk, RestoreError, StateMachine, Status};
use crate::apply_thread::{self, ApplyThread};
use crate::driver::{Driver, Inbox};
use crate::events::{self, Event};
use crate::handle::{CONTROLS, Handle, MESSAGES, PROPOSALS, PeerReports, READS};
use crate::log_thread::{DiskGauge, LogThread};
use crate::peers::Peers;
use crate::requests::Requests;
use crate::snapshotter::SnapshotPolicy;
use crate::threads::{ThreadWork, catch_panic};

/// Why a raft node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] OpenLogError),
    /// The first write to the log failed.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// Snapshots cannot be read.
    #[error(transparent)]
    Snapshots(#[from] SnapshotError),
    /// The stored state is inconsistent.
    #[error(transparent)]
    State(#[from] consensus::StartError),
    /// A new cluster cannot be forced from this member.
    #[error(transparent)]
    Force(#[from] consensus::ForceError),
    /// The snapshot that precedes the log is missing.
    #[error(
        "cannot start the raft member: its log needs a snapshot up to entry {index} at least and \
         none is readable ({damaged} damaged)"
    )]
    SnapshotMissing {
        /// Last entry that is not in the log any more.
        index: u64,
        /// Snapshot files that failed their checks.
        damaged: usize,
    },
    /// The `member` file exists, but the log is missing.
    #[error("cannot start raft member {0}: its log is gone")]
    LogMissing(RaftId),
    /// The directory belongs to another member.
    #[error(
        "cannot start raft member {wanted} in {}: it holds the log of member {found}",
        path.display()
    )]
    OtherMember {
        /// The directory.
        path: PathBuf,
        /// The member that owns the log.
        found: RaftId,
        /// The member that is starting.
        wanted: RaftId,
    },
    /// A new cluster needs an empty log.
    #[error("cannot make a new cluster: this directory holds a raft log already")]
    NotEmpty,
    /// The state machine refused its snapshot.
    #[error("cannot restore snapshot {index}: {source}")]
    Restore {
        /// Its last entry.
        index: u64,
        /// The cause.
        source: RestoreError,
    },
    /// The file that names the member cannot be read.
    #[error(transparent)]
    MemberFile(#[from] SmallFileError),
    /// An I/O error occurred.
    #[error("cannot start the raft member: {0}")]
    Io(#[from] io::Error),
}

/// A member's opened and verified log and snapshots.
pub struct Storage {
    log: Box<dyn LogStore>,
    loaded: LoadedLog,
    snapshots: SnapshotStore,
    is_new: bool,
}

/// The recovered raft state, and the snapshot to start from.
struct Recovered {
    restored: Restored,
    newest: Option<SnapshotInfo>,
}

/// Starts a raft node. A running node is used through its [`Handle`].
#[derive(Debug)]
pub struct RaftNode;

// === impl Storage ===

impl Storage {
    /// Opens the raft directory of member `id`: `log/`, `snapshots/` and the file `member`.
    pub fn open(dir: &Path, id: RaftId, keys: &Keys) -> Result<Self, StartError> {
        let ballast = Some(dir.join("ballast"));
        Self::open_with(
            dir,
            id,
            EngineLogConfig { ballast, ..EngineLogConfig::of_member(dir, keys) },
        )
    }

    /// Like [`open`](Self::open), with explicit log settings. The log's directory must be
    /// `dir/log`.
    pub fn open_with(dir: &Path, id: RaftId, log: EngineLogConfig) -> Result<Self, StartError> {
        fs::create_dir_all(dir)?;
        let marker = dir.join("member");
        let known = disk_storage::read_small_file(&marker)?.and_then(|bytes| bytes.try_into().ok());
        let found = known.map(u64::from_be_bytes).and_then(RaftId::new);
        if let Some(found) = found.filter(|found| *found != id) {
            return Err(StartError::OtherMember { path: dir.to_owned(), found, wanted: id });
        }

        let reserve_bytes = log.budget.reserve_bytes;
        let keys = log.keys.clone();
        let (mut log, loaded) = EngineLog::open(log)?;
        if log.is_new() && found.is_some() {
            return Err(StartError::LogMissing(id));
        }

        if found.is_none() {
            // Write to the log before creating the marker. Once the marker exists, an empty log
            // means data loss, and the member must not vote.
            log.append(LogBatch { hard_state: Some(loaded.hard_state), ..LogBatch::default() })?;
            disk_storage::write_atomic(&marker, &id.get().to_be_bytes())?;
        }

        let snapshots = SnapshotStore::open(&dir.join("snapshots"))?
            .with_reserve(reserve_bytes)
            .with_keys(keys);
        Ok(Self::from_parts(Box::new(log), loaded, snapshots))
    }

    /// Wraps a log that is already open, such as a test's.
    pub fn from_parts(log: Box<dyn LogStore>, loaded: LoadedLog, snapshots: SnapshotStore) -> Self {
        let is_new = loaded == LoadedLog::default();
        Self { log, loaded, snapshots, is_new }
    }

    /// Returns whether no entry, vote or snapshot was ever stored. The member may still have run:
    /// it may have stopped before bootstrapping, or be waiting to be added to a cluster.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// Returns the position of the last entry, committed or not, and the membership as of that
    /// entry.
    pub fn end(&mut self) -> Result<(consensus::LogPosition, consensus::Membership), StartError> {
        let loaded = self.loaded.clone();
        let recovered = self.recover();
        self.loaded = loaded;
        Ok(recovered?.restored.end()?)
    }

    /// Initializes empty storage as a single-member cluster in `term`, with `state` as its
    /// snapshot.
    pub fn import(
        mut self,
        first_member: Member,
        term: u64,
        state: &dyn crate::SnapshotSource,
    ) -> Result<(), StartError> {
        if !self.is_new {
            return Err(StartError::NotEmpty);
        }
        let (meta, hard_state) = consensus::import(&first_member, term);
        let index = meta.index;
        crate::snapshotter::write_file(&self.snapshots, meta, state)?;
        Ok(self.log.append(LogBatch {
            installed: Some(disk_storage::SnapshotMark { index, term }),
            entries: &[],
            hard_state: Some(hard_state),
        })?)
    }

    fn write(&mut self, persist: &Persist) -> Result<(), AppendError> {
        let Persist { entries, hard_state, .. } = persist;
        self.log.append(LogBatch { installed: None, entries, hard_state: *hard_state })
    }

    /// Chooses the snapshot to start from. A file newer than what is known to be committed is left
    /// alone: it was received and not yet accepted.
    fn recover(&mut self) -> Result<Recovered, StartError> {
        let LoadedLog { hard_state, snapshot: mark, entries } = std::mem::take(&mut self.loaded);
        let usable = hard_state.commit.max(mark.index);
        let (newest, damaged) = self.snapshots.newest_valid(usable)?;
        for DamagedSnapshot { kept, detail } in &damaged {
            tracing::error!(file = %kept.display(), %detail, "a damaged snapshot was set aside");
        }
        let covered = newest.as_ref().map_or(0, |info| info.id.index);
        let first = entries.first().map_or(mark.index + 1, |e| e.index);
        if first > covered + 1 {
            return Err(StartError::SnapshotMissing { index: first - 1, damaged: damaged.len() });
        }
        let snapshot = newest.as_ref().map(|info| info.meta.clone());
        Ok(Recovered { restored: Restored { hard_state, snapshot, entries }, newest })
    }
}

// === impl RaftNode ===

impl RaftNode {
    /// Starts a member from its storage. With empty storage, it waits to be added to a cluster.
    pub fn start<S: StateMachine>(
        config: Config,
        machine: S,
        mut storage: Storage,
        peers: Arc<dyn Peers>,
    ) -> Result<Handle, StartError> {
        let recovered = storage.recover()?;
        run(config, machine, storage, recovered, peers)
    }

    /// Creates a single-member cluster. The storage must be empty.
    pub fn bootstrap<S: StateMachine>(
        config: Config,
        machine: S,
        mut storage: Storage,
        peers: Arc<dyn Peers>,
        first_member: &Member,
    ) -> Result<Handle, StartError> {
        if !storage.is_new {
            return Err(StartError::NotEmpty);
        }
        let (restored, persist) = consensus::bootstrap(first_member);
        storage.write(&persist)?;
        run(config, machine, storage, Recovered { restored, newest: None }, peers)
    }

    /// Rebuilds a cluster from this member alone, which keeps everything in its log and removes all
    /// others. Only an operator may decide this.
    pub fn force_new_cluster<S: StateMachine>(
        config: Config,
        machine: S,
        mut storage: Storage,
        peers: Arc<dyn Peers>,
        addr: &str,
    ) -> Result<Handle, StartError> {
        let Recovered { restored, newest } = storage.recover()?;
        let (restored, persist) = consensus::force_new_cluster(config.id, addr, restored)?;
        storage.write(&persist)?;
        run(config, machine, storage, Recovered { restored, newest }, peers)
    }
}

fn run<S: StateMachine>(
    config: Config,
    mut machine: S,
    storage: Storage,
    recovered: Recovered,
    peers: Arc<dyn Peers>,
) -> Result<Handle, StartError> {
    let Storage { log, snapshots, .. } = storage;
    let Recovered { restored, newest } = recovered;
    if let Some(info) = &newest {
        apply_thread::restore(&mut machine, &snapshots, info)
            .map_err(|source| StartError::Restore { index: info.id.index, source })?;
    }

    let mut consensus_config = consensus::Config::new(config.id, config.seed);
    consensus_config.log = Some(Arc::new(forward_log_line));
    let consensus = Consensus::new(consensus_config, restored)?;
    let applied = newest.as_ref().map_or(0, |info| info.id.index);

    let (events, event_queue) = events::channel();
    let status = watch::Sender::new(Arc::new(first_status(&config, &consensus, applied)));
    let (handle, inbox) =
        create_queues(config.id, status.subscribe(), snapshots.clone(), event_queue);
    peers.attach(PeerReports { events: events.clone() });

    let gauge = DiskGauge::default();
    let (log_tasks, tasks) = mpsc::unbounded_channel();
    let log_thread = LogThread { log, tasks, events: events.clone(), gauge: gauge.clone() };
    let (apply_tasks, tasks) = mpsc::unbounded_channel();
    let apply_thread = ApplyThread {
        machine,
        applied,
        tasks,
        events: events.clone(),
        snapshots: snapshots.clone(),
    };

    let driver = Driver {
        policy: SnapshotPolicy::new(&config),
        requests: Requests::default(),
        chains: Chains::default(),
        log: log_tasks,
        apply: apply_tasks,
        delivered: applied,
        ticks: 0,
        has_shrunk: false,
        refusals: Default::default(),
        config,
        consensus,
        peers,
        snapshots,
        events,
        gauge,
        status,
        newest,
        applied,
    };
    spawn_threads(driver, inbox, log_thread, apply_thread)?;
    Ok(handle)
}

/// Creates both ends of the raft thread's queues.
fn create_queues(
    id: RaftId,
    status: watch::Receiver<Arc<Status>>,
    snapshots: SnapshotStore,
    events: mpsc::UnboundedReceiver<Event>,
) -> (Handle, Inbox) {
    let (proposals, proposal_queue) = mpsc::channel(PROPOSALS);
    let (reads, read_queue) = mpsc::channel(READS);
    let (controls, control_queue) = mpsc::channel(CONTROLS);
    let (messages, message_queue) = mpsc::channel(MESSAGES);
    let handle = Handle { id, proposals, reads, controls, messages, status, snapshots };
    let inbox = Inbox {
        events,
        messages: message_queue,
        controls: control_queue,
        proposals: proposal_queue,
        reads: read_queue,
    };
    (handle, inbox)
}

/// Starts the three threads.
fn spawn_threads<S: StateMachine>(
    mut driver: Driver,
    mut inbox: Inbox,
    log: LogThread,
    apply: ApplyThread<S>,
) -> io::Result<()> {
    let threads = driver.config.threads.clone();
    let (alive, helpers) = mpsc::channel(1);
    let work: [(_, ThreadWork); 2] =
        [("raft-log", Box::pin(log.run())), ("raft-apply", Box::pin(apply.run()))];
    for (name, work) in work {
        let events = driver.events.clone();
        let alive = alive.clone();
        let helper = async move {
            if let Err(failure) = catch_panic(name, work).await {
                events.send(Event::Failed(failure));
            }
            // Drop this last, after the log is closed.
            drop(alive);
        };
        threads.spawn(name, Box::pin(helper))?;
    }

    let raft = async move {
        let ended = catch_panic("raft", driver.run(&mut inbox)).await.flatten();
        // Closing the queues fails all waiting callers.
        drop(inbox);
        driver.finish(ended, helpers).await;
    };
    threads.spawn("raft", Box::pin(raft))
}

fn forward_log_line(level: consensus::LogLevel, line: &str) {
    match level {
        consensus::LogLevel::Error => tracing::error!(target: "raft", "{line}"),
        consensus::LogLevel::Warn => tracing::warn!(target: "raft", "{line}"),
        consensus::LogLevel::Info => tracing::info!(target: "raft", "{line}"),
    }
}

fn first_status(config: &Config, consensus: &Consensus, applied: u64) -> Status {
    let raft = consensus.status();
    Status {
        id: config.id,
        role: raft.role,
        term: raft.term,
        leader_id: raft.leader,
        leader: None,
        ready_term: raft.ready_term,
        applied,
        committed: consensus.commit_index(),
        last: consensus.last_index(),
        membership: raft.membership,
        progress: Default::default(),
        removal: raft.removal,
        health: raft.health,
        disk: Disk::Ok,
        stopped: None,
    }
}

#[cfg(test)]
mod tests {
    use disk_storage::{DiskBudget, SnapshotId};

    use super::*;

    #[test]
    fn received_snapshots_leave_the_reserve_of_the_log_alone() {
        let dir = tempfile::tempdir().unwrap();
        let budget = DiskBudget { reserve_bytes: u64::MAX, floor_bytes: 0 };
        let log = EngineLogConfig { budget, ..EngineLogConfig::new(dir.path().join("log")) };
        let storage = Storage::open_with(dir.path(), RaftId::new(1).unwrap(), log).unwrap();
        let id = SnapshotId { term: 1, index: 1, file_bytes: 1, checksum: 1 };
        let refused = storage.snapshots.receive(id).unwrap_err();
        assert!(matches!(refused, SnapshotError::Full { .. }), "{refused}");
    }
}
