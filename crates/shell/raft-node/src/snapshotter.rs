//! Decides when to take a snapshot, and writes it.
//!
//! The apply thread captures the state in O(1), and a separate thread encodes and writes it, one
//! snapshot at a time. Log entries are dropped only after the file that covers them is durable.

use std::io::{self, BufWriter, Write};
use std::time::{Duration, Instant};

use backoff::Backoff;
use consensus::SnapshotMeta;
use disk_storage::{SnapshotError, SnapshotInfo, SnapshotStore};

use crate::api::{Config, SnapshotSource};
use crate::events::{Event, EventSender};
use crate::threads::Threads;

/// The delay after the first failure, which is usually a full disk. It doubles with each failure.
const RETRY: Duration = Duration::from_secs(5);
/// The maximum delay. It is long because each attempt may write a lot before it fails.
const RETRY_MAX: Duration = Duration::from_secs(180);
/// Buffers the small writes of the snapshot source.
const BUFFER_BYTES: usize = 256 << 10;

/// If the configured snapshot interval is at least this many entries (the default), the actual
/// interval grows with the state. A shorter configured interval is used exactly.
const STRETCHED_FROM_ENTRIES: u64 = 10_000;
/// When the interval grows with the state, the log must reach this multiple of the last snapshot's
/// size, so that the snapshot cost per entry stays constant (Ongaro's dissertation, 5.1.2).
const EXPANSION: u64 = 2;
/// The memory overhead of an entry.
const ENTRY_BYTES: u64 = 128;

/// Decides when a snapshot is due.
#[derive(Debug)]
pub(crate) struct SnapshotPolicy {
    entries_max: u64,
    bytes_max: u64,
    entries: u64,
    bytes: u64,
    wanted: bool,
    busy: bool,
    /// The number of consecutive failures.
    failures: u32,
    not_before: Option<Instant>,
}

impl SnapshotPolicy {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            entries_max: config.retention.snapshot_entries.max(1),
            bytes_max: config.snapshot_bytes.max(1),
            entries: 0,
            bytes: 0,
            wanted: false,
            busy: false,
            failures: 0,
            not_before: None,
        }
    }

    /// Sets the number of entries between snapshots.
    pub(crate) fn set_entries_max(&mut self, entries: u64) {
        self.entries_max = entries.max(1);
    }

    /// Counts applied entries.
    pub(crate) fn applied(&mut self, entries: u64, bytes: u64) {
        self.entries += entries;
        self.bytes += bytes;
    }

    /// Requests a snapshot as soon as possible.
    pub(crate) fn want(&mut self) {
        self.wanted = true;
    }

    /// Returns whether to start a snapshot now, given the size of the last one. If so, the caller
    /// must report the outcome with `finished`, `missed` or `failed`.
    pub(crate) fn begin(&mut self, now: Instant, last_bytes: u64) -> bool {
        let is_worthwhile = self.entries_max < STRETCHED_FROM_ENTRIES
            || self.bytes + self.entries * ENTRY_BYTES >= last_bytes * EXPANSION;
        let is_long =
            (self.entries >= self.entries_max && is_worthwhile) || self.bytes >= self.bytes_max;
        let due = self.wanted || is_long;
        if !due || self.busy || self.not_before.is_some_and(|t| now < t) {
            return false;
        }
        self.busy = true;
        self.wanted = false;
        self.entries = 0;
        self.bytes = 0;
        true
    }

    /// Records that the snapshot is durable.
    pub(crate) fn finished(&mut self) {
        self.busy = false;
        self.failures = 0;
        self.not_before = None;
    }

    /// Records that the capture could not be used, and schedules a retry.
    pub(crate) fn missed(&mut self, now: Instant) {
        self.busy = false;
        self.wanted = true;
        self.not_before = Some(now + RETRY);
    }

    /// Records a write failure, and schedules a retry. Returns whether it is the first in a row.
    pub(crate) fn failed(&mut self, now: Instant) -> bool {
        let delay = Backoff::new(RETRY, RETRY_MAX).delay(self.failures);
        self.missed(now);
        self.not_before = Some(now + delay);
        self.failures += 1;
        self.failures == 1
    }

    /// Resets the counters after a received snapshot has replaced the state.
    pub(crate) fn restored(&mut self) {
        self.entries = 0;
        self.bytes = 0;
        self.wanted = false;
    }
}

/// Writes a captured state, on a thread of its own, and prunes older files down to the number that
/// is to be kept.
pub(crate) fn write(
    (store, keep): (SnapshotStore, usize),
    meta: SnapshotMeta,
    source: Box<dyn SnapshotSource>,
    events: EventSender,
    threads: &dyn Threads,
) {
    let (written_meta, written_events) = (meta.clone(), events.clone());
    let work = move || {
        let (meta, events) = (written_meta, written_events);
        let result = write_file(&store, meta.clone(), source.as_ref());
        if result.is_ok() {
            prune_files(&store, meta.index, keep);
        }
        events.send(Event::Written { meta, result });
    };
    if let Err(source) = run(threads, work) {
        let error = SnapshotError::Io { action: "write", path: "thread".into(), source };
        events.send(Event::Written { meta, result: Err(error) });
    }
}

/// Prunes old files on a separate thread after a snapshot at `index` was received. A member with a
/// full disk only receives snapshots, so `write` would never prune them.
pub(crate) fn prune(store: SnapshotStore, index: u64, keep: usize, threads: &dyn Threads) {
    if let Err(e) = run(threads, move || prune_files(&store, index, keep)) {
        tracing::warn!(error = %e, "old snapshots could not be removed");
    }
}

fn prune_files(store: &SnapshotStore, index: u64, keep: usize) {
    if let Err(e) = store.prune(index, keep) {
        tracing::warn!(error = %e, "old snapshots could not be removed");
    }
}

fn run(threads: &dyn Threads, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    threads.spawn("raft-snapshot", Box::pin(async move { work() }))
}

pub(crate) fn write_file(
    store: &SnapshotStore,
    meta: SnapshotMeta,
    source: &dyn SnapshotSource,
) -> Result<SnapshotInfo, SnapshotError> {
    let writer = store.create(meta)?;
    let failed = |e| SnapshotError::from_io("write", store.dir(), e);
    let mut buffered = BufWriter::with_capacity(BUFFER_BYTES, writer);
    source.write_to(&mut buffered).and_then(|()| buffered.flush()).map_err(failed)?;
    buffered.into_inner().map_err(|e| failed(e.into_error()))?.finish()
}

#[cfg(test)]
mod tests {
    use consensus::RaftId;

    use super::*;
    use crate::api::Retention;

    /// Bytes of the last snapshot.
    const LARGE: u64 = 20 << 20;

    fn policy() -> SnapshotPolicy {
        let config = Config::new(RaftId::new(1).unwrap(), 0);
        SnapshotPolicy::new(&Config {
            retention: Retention { snapshot_entries: 10, ..config.retention },
            snapshot_bytes: 1000,
            ..config
        })
    }

    #[test]
    fn a_snapshot_is_due_by_entries_by_bytes_or_on_demand_and_one_at_a_time() {
        let now = Instant::now();
        let mut policy = policy();
        policy.applied(9, 999);
        assert!(!policy.begin(now, LARGE));
        policy.applied(1, 0);
        assert!(policy.begin(now, LARGE));
        policy.applied(10, 0);
        assert!(!policy.begin(now, LARGE), "one is being written");
        policy.finished();
        assert!(policy.begin(now, LARGE));
        policy.finished();
        policy.applied(1, 1000);
        assert!(policy.begin(now, LARGE));
        policy.finished();
        assert!(!policy.begin(now, LARGE));
        policy.want();
        assert!(policy.begin(now, LARGE));
    }

    #[test]
    fn the_snapshot_cost_per_entry_is_independent_of_the_state_size() {
        let mut policy = SnapshotPolicy::new(&Config::new(RaftId::new(1).unwrap(), 0));
        let (mut last, mut written, mut at) = (0, 0, Vec::new());
        // Each entry adds 200 bytes to the state.
        for entry in 1..=300_000 {
            policy.applied(1, 200);
            if policy.begin(Instant::now(), last) {
                policy.finished();
                last = entry * 200;
                written += last;
                at.push(entry);
            }
        }
        assert!(at[0] == 10_000 && at.len() > 3, "{at:?}");
        assert!(written < 2 * 300_000 * 200, "{at:?}");
    }

    #[test]
    fn a_failed_snapshot_is_tried_again_later() {
        let now = Instant::now();
        let mut policy = policy();
        policy.want();
        assert!(policy.begin(now, LARGE));
        assert!(policy.failed(now));
        assert!(!policy.begin(now, LARGE));
        assert!(policy.begin(now + RETRY, LARGE));
    }

    #[test]
    fn failed_snapshots_back_off_exponentially_up_to_a_limit() {
        let mut now = Instant::now();
        let mut policy = policy();
        policy.want();
        for secs in [5, 10, 20, 40, 80, 160, 180, 180] {
            assert!(policy.begin(now, LARGE));
            assert_eq!(policy.failed(now), secs == 5, "only the first is news");
            now += Duration::from_secs(secs);
            assert!(!policy.begin(now - Duration::from_millis(1), LARGE));
        }
        assert!(policy.begin(now, LARGE));
        policy.finished();
        policy.want();
        assert!(policy.begin(now, LARGE));
        assert!(policy.failed(now));
        assert!(policy.begin(now + RETRY, LARGE));
    }
}
