//! This manager's files of kept logs, with their keys and their share of the disk.
//!
//! There are two stores. *Records* (problems, events, releases and traffic) have their own, so that
//! they outlast the logs that a flood or a full disk displaces.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use cluster_state::State;
use disk_storage::KeyStore;
use log_store::{Error, Kind, Limits, Page, Query, Store};
use monitoring::history::{damaged_problem, not_kept_problem};
use raft_store::offload::blocking;
use seal::Key;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;
use types::{NodeId, Timestamp};
use wire::swarm::v1 as pb;

use super::threads::Threads;

/// The share of the disk that logs leave free, up to [`RESERVE_BYTES_MAX`].
const RESERVE_PERCENT: u64 = 15;
const RESERVE_BYTES_MAX: u64 = 10 << 30;

/// The newest logs that stay when the disk is short. They may tell what has filled it.
const LOG_BYTES_MIN: u64 = 32 << 20;

/// With less free space, nothing is written. The rest belongs to the raft log.
const FREE_BYTES_MIN: u64 = 256 << 20;

/// After this time, a search returns what it has, and lets another one run.
const PAGE_TIME: Duration = Duration::from_secs(2);

const SEARCHES_MAX: usize = 2;

/// Returns the directory of the kept logs within a state directory.
pub fn history_dir(state_dir: &Path) -> PathBuf {
    state_dir.join("history")
}

/// Encrypts the keys of the kept logs with the current data key. Call it before an old data key is
/// retired.
///
/// # Errors
/// If their file cannot be replaced.
pub fn reseal_history(key_store: &KeyStore) -> io::Result<()> {
    if history_dir(key_store.root()).exists() {
        load_keys(key_store)?;
    }
    Ok(())
}

fn load_keys(key_store: &KeyStore) -> io::Result<Vec<Key>> {
    let _guard = key_store.write_lock();
    log_store::keys::load(&history_dir(key_store.root()), &key_store.keys().all())
}

pub(crate) struct Storage {
    key_store: KeyStore,
    dir: PathBuf,
    /// Opened on first use.
    stores: Mutex<Option<Stores>>,
    /// This lock is never held during I/O.
    health: std::sync::Mutex<Health>,
    searches: Semaphore,
    search_threads: Threads,
    write_thread: Threads,
}

struct Stores {
    logs: Store,
    records: Store,
    /// The manager's data key when they were opened.
    data_key: Option<Key>,
}

#[derive(Default)]
struct Health {
    status: pb::LogKeeperStatus,
    damaged_file: Option<PathBuf>,
    /// Why the last write failed, if it did.
    write_error: Option<String>,
}

struct DiskSpace {
    free: u64,
    total: u64,
}

impl DiskSpace {
    fn of(path: &Path) -> io::Result<Self> {
        let stat = nix::sys::statvfs::statvfs(path)?;
        let total = (stat.blocks() as u64).saturating_mul(stat.fragment_size() as u64);
        Ok(Self { free: disk_storage::available_bytes(path)?, total })
    }

    /// Returns how large logs may be that have `used` bytes now.
    fn log_bytes_max(&self, used: u64) -> u64 {
        let reserve =
            (self.total / 100 * RESERVE_PERCENT).clamp(2 * FREE_BYTES_MIN, RESERVE_BYTES_MAX);
        used.saturating_add(self.free).saturating_sub(reserve).max(LOG_BYTES_MIN)
    }
}

impl Storage {
    pub(crate) fn new(key_store: KeyStore) -> Self {
        Self {
            dir: history_dir(key_store.root()),
            key_store,
            stores: Mutex::default(),
            health: std::sync::Mutex::default(),
            searches: Semaphore::new(SEARCHES_MAX),
            search_threads: Threads::new(SEARCHES_MAX),
            write_thread: Threads::new(1),
        }
    }

    fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn status(&self) -> pb::LogKeeperStatus {
        self.health().status.clone()
    }

    pub(crate) fn problems(&self, state: &State, manager: NodeId) -> Vec<pb::Problem> {
        let health = self.health();
        let mut problems = Vec::new();
        if let Some(path) = &health.damaged_file {
            problems.push(damaged_problem(state, manager, &path.to_string_lossy()));
        }

        let error = health.write_error.as_ref().unwrap_or(&health.status.error);
        let keepers = monitoring::history::settings(state).keepers;
        if !error.is_empty() && keepers.contains(&manager) {
            problems.push(not_kept_problem(state, manager, error));
        }
        problems
    }

    async fn with_stores<T: Send>(
        &self,
        work: impl FnOnce(&mut Stores) -> Result<T, Error> + Send,
    ) -> Result<T, Error> {
        let mut slot = self.stores.lock().await;
        self.write_thread.run(|| {
            // The stores are opened again after a key rotation, or if somebody has deleted them.
            let data_key = self.key_store.keys().current();
            let usable =
                slot.take().filter(|stores| stores.data_key == data_key && self.dir.exists());
            if let Some(stores) = usable {
                return work(slot.insert(stores));
            }

            let keys = load_keys(&self.key_store)?;
            let logs = Store::open(&self.dir.join("logs"), keys.clone())?;
            let records = Store::open(&self.dir.join("records"), keys)?;
            work(slot.insert(Stores { logs, records, data_key }))
        })
    }

    pub(super) async fn with_store<T: Send>(
        &self,
        kind: Kind,
        work: impl FnOnce(&mut Store) -> Result<T, Error> + Send,
    ) -> Result<T, Error> {
        self.with_stores(|stores| match kind {
            Kind::Output | Kind::Access => work(&mut stores.logs),
            Kind::Traffic | Kind::Event | Kind::Problem | Kind::Release => {
                work(&mut stores.records)
            }
        })
        .await
    }

    /// Writes to a store unless the disk is nearly full, and remembers a failure as a problem.
    pub(super) async fn write(
        &self,
        kind: Kind,
        work: impl FnOnce(&mut Store) -> Result<(), Error> + Send,
    ) -> Result<(), Error> {
        let checked = |store: &mut Store| self.require_space().and_then(|()| work(store));
        let result = self.with_store(kind, checked).await;
        self.health().write_error = match &result {
            Err(error @ (Error::Database(_) | Error::Io(_))) => Some(error.to_string()),
            _ => None,
        };
        result
    }

    fn require_space(&self) -> Result<(), Error> {
        if disk_storage::available_bytes(&self.dir)? < FREE_BYTES_MIN {
            let text = format!("less than {} MiB of its disk are free", FREE_BYTES_MIN >> 20);
            return Err(io::Error::other(text).into());
        }
        Ok(())
    }

    /// Reads one page, without blocking writes.
    pub(super) async fn page(&self, query: &Query) -> Result<Page, Error> {
        if !self.dir.exists() {
            return Ok(Page::default());
        }

        let _permit = self.searches.acquire().await;
        let mut reader = self.with_store(query.kind(), |store| Ok(store.reader())).await?;
        let began = Instant::now();
        let page = self.search_threads.run(|| reader.page(query, || began.elapsed() >= PAGE_TIME));

        for path in reader.into_damaged() {
            let set_aside = |store: &mut Store| {
                store.set_aside(&path);
                Ok(())
            };
            self.with_store(query.kind(), set_aside).await?;
        }
        page
    }

    /// Syncs the stores, and deletes what is too old or does not fit.
    pub(super) async fn maintain(&self, not_before: Timestamp, bytes_max: u64) {
        if !self.dir.exists() {
            return;
        }

        let maintain = |Stores { logs, records, .. }: &mut Stores| {
            // A sync may fail for lack of the space that the limits are about to free.
            let synced = logs.sync().and(records.sync());

            let not_before = not_before.0;
            records.enforce(Limits { not_before, bytes: bytes_max / 4, disk_bytes: u64::MAX })?;
            let bytes = bytes_max - records.bytes().min(bytes_max / 4);
            let disk_bytes = DiskSpace::of(&self.dir)?.log_bytes_max(logs.bytes());
            logs.enforce(Limits { not_before, bytes, disk_bytes })?;

            let result = self.require_space().and(synced);
            let mut health = self.health();
            health.status.bytes = logs.bytes() + records.bytes();
            health.status.oldest_ns = logs.oldest().unwrap_or_default();
            health.damaged_file =
                logs.damaged_files().chain(records.damaged_files()).next().map(Path::to_owned);
            result
        };
        let error = self.with_stores(maintain).await.err();
        self.health().status.error = error.map(|error| error.to_string()).unwrap_or_default();
    }

    /// Returns about when anything was last stored.
    pub(super) async fn last_written(&self) -> Option<Timestamp> {
        if !self.dir.exists() {
            return None;
        }
        let read =
            |stores: &mut Stores| Ok(stores.logs.last_written().max(stores.records.last_written()));
        self.with_stores(read).await.ok()?.map(Timestamp)
    }

    /// Deletes everything.
    pub(super) async fn erase(&self) {
        let mut slot = self.stores.lock().await;
        *slot = None;
        *self.health() = Health::default();
        if self.dir.exists() {
            let _repeated_in_next_pass = blocking(|| std::fs::remove_dir_all(&self.dir));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_give_way_when_the_disk_is_short() {
        const GB: u64 = 1_000_000_000;
        let limit = |free, total| DiskSpace { free, total }.log_bytes_max(2 * GB);
        assert_eq!(limit(5 * GB, 40 * GB), GB);
        assert_eq!(limit(GB, 40 * GB), LOG_BYTES_MIN);
        assert!(limit(100 * GB, 1_000 * GB) > 2 * GB);
    }
}
