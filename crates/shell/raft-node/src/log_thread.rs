//! The log thread, which is the only writer of the raft log.
//!
//! Writes that queue up during a sync share the next one. The raft thread keeps ticking and sending
//! meanwhile, so a slow disk does not cause an election.
//!
//! On a full disk, the current write is retried until it succeeds. It stays unacknowledged, so no
//! message that depends on it is sent. Any other error stops the thread: the content of the device
//! is then unknown, and a successful retry would prove nothing.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use consensus::Persist;
use disk_storage::{AppendError, LogBatch, LogStore, SnapshotMark};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;

use crate::api::Failure;
use crate::events::{Event, EventSender};

/// How often a full disk is checked for free space.
const FULL_POLL: Duration = Duration::from_millis(100);
/// How often free space is checked while the log is idle. Other programs use the disk too.
const IDLE_POLL: Duration = Duration::from_secs(1);
/// The size at which no more writes are merged into one sync.
const MERGE_BYTES: usize = 8 << 20;
/// The free space required to accept entries. It covers the writes that may be in flight when the
/// raft thread stops accepting.
const HEADROOM_BYTES: u64 = 16 << 20;

/// Work for the log.
pub(crate) enum LogTask {
    /// Write and sync entries and hard state.
    Persist(Persist),
    /// Drop the entries that a durable snapshot covers.
    Truncate { mark: SnapshotMark, keep_from: u64 },
    /// Re-encrypt the whole log with the current key.
    Reseal(oneshot::Sender<std::io::Result<()>>),
}

/// The space on the log's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Space {
    #[default]
    Enough,
    /// The disk is full, but the log has set some space aside.
    OnlyBallast,
    Exhausted,
}

/// Tells the raft thread, before it accepts entries, how much space the log has.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskGauge(Arc<Mutex<Space>>);

impl DiskGauge {
    pub(crate) fn space(&self) -> Space {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.space() != Space::Enough
    }

    /// Returns whether the value changed.
    fn set(&self, space: Space) -> bool {
        let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *current, space) != space
    }
}

/// The log thread.
pub(crate) struct LogThread {
    pub(crate) log: Box<dyn LogStore>,
    pub(crate) tasks: UnboundedReceiver<LogTask>,
    pub(crate) events: EventSender,
    pub(crate) gauge: DiskGauge,
}

/// The thread must end.
struct End;

impl LogThread {
    /// Runs until the task queue is closed or the log fails.
    pub(crate) async fn run(mut self) {
        self.check_free_space();
        while let Some(task) = self.wait().await {
            let mut next = Some(task);
            while let Some(task) = next.take() {
                if self.work(task, &mut next).is_err() {
                    return;
                }
            }
        }
    }

    fn work(&mut self, task: LogTask, next: &mut Option<LogTask>) -> Result<(), End> {
        match task {
            LogTask::Persist(mut persist) => {
                *next = self.merge_queued(&mut persist);
                self.persist(persist)?;
            }
            LogTask::Truncate { mark, keep_from } => self.truncate(mark, keep_from)?,
            // The caller may have stopped waiting.
            LogTask::Reseal(reply) => drop(reply.send(self.log.reseal())),
        }
        self.check_free_space();
        Ok(())
    }

    /// Waits for the next task, polling the free space meanwhile. Returns `None` once the queue
    /// closes.
    async fn wait(&mut self) -> Option<LogTask> {
        loop {
            let poll = if self.gauge.is_full() { FULL_POLL } else { IDLE_POLL };
            match tokio::time::timeout(poll, self.tasks.recv()).await {
                Ok(task) => return task,
                Err(_) => self.check_free_space(),
            }
        }
    }

    /// Merges queued writes into `persist`. Returns the first task that cannot be merged.
    fn merge_queued(&mut self, persist: &mut Persist) -> Option<LogTask> {
        let mut bytes: usize = persist.entries.iter().map(|e| e.data.len()).sum();
        while bytes < MERGE_BYTES {
            match self.tasks.try_recv() {
                // A received snapshot restarts the log; it gets a write of its own.
                Ok(LogTask::Persist(later)) if later.snapshot.is_none() => {
                    bytes += later.entries.iter().map(|e| e.data.len()).sum::<usize>();
                    persist.merge(later);
                }
                Ok(other) => return Some(other),
                Err(_) => return None,
            }
        }
        None
    }

    fn persist(&mut self, persist: Persist) -> Result<(), End> {
        let Persist { number, snapshot, entries, hard_state } = persist;
        let installed = snapshot.map(|s| SnapshotMark { index: s.index, term: s.term });
        let batch = LogBatch { installed, entries: &entries, hard_state };
        self.retry_while_full(|log| log.append(batch))?;
        self.events.send(Event::Persisted { number });
        Ok(())
    }

    fn truncate(&mut self, mark: SnapshotMark, keep_from: u64) -> Result<(), End> {
        self.retry_while_full(|log| log.truncate_prefix(mark, keep_from))
    }

    fn retry_while_full(
        &mut self,
        mut write: impl FnMut(&mut dyn LogStore) -> Result<(), AppendError>,
    ) -> Result<(), End> {
        loop {
            match write(self.log.as_mut()) {
                Ok(()) => return Ok(()),
                Err(AppendError::Full) => {
                    self.report(Space::Exhausted);
                    if self.events.is_closed() {
                        return Err(End);
                    }
                    std::thread::park_timeout(FULL_POLL);
                }
                Err(error) => {
                    let failure = Failure::Disk(error.to_string());
                    self.events.send(Event::Failed(failure));
                    return Err(End);
                }
            }
        }
    }

    fn check_free_space(&self) {
        self.report(if self.log.has_space(HEADROOM_BYTES) {
            Space::Enough
        } else if self.log.has_ballast() {
            Space::OnlyBallast
        } else {
            Space::Exhausted
        });
    }

    fn report(&self, space: Space) {
        if self.gauge.set(space) {
            self.events.send(Event::DiskChanged);
        }
    }
}
