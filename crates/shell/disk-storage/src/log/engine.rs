//! The raft log on raft-engine.
//!
//! This wrapper covers three gaps in the engine:
//! - It silently drops a damaged tail, so the last file is inspected before the engine opens it.
//! - It panics on a failed sync or a broken file, so syncs are intercepted and panics are caught.
//! - It writes until the disk is full, so free space is checked first.
//!
//! Entries are not cached. They are read only when the log is opened or re-encrypted.

mod reseal;

use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use protobuf::well_known_types::BytesValue;
use raft_engine::{Command, Config, Engine, LogBatch as EngineBatch, MessageExt, ReadableSize};
use seal::{Opener, Sealer};

use super::ballast::{BALLAST_BYTES, Ballast};
use super::codec::{self, BadRecord, StateRecord};
use super::end_mark;
use super::guarded_fs::{DiskFaults, GuardedFs, NO_DESCRIPTOR, lacks_descriptors};
use super::tail::{self, NewestFile, Tail};
use super::{AppendError, LoadedLog, LogBatch, LogStore, OpenLogError, SnapshotMark, check_order};
use crate::disk;
use crate::keys::Keys;

/// The ID of the only raft group. The engine supports many groups, but a manager has one.
const GROUP: u64 = 1;
const STATE_KEY: &[u8] = b"state";
/// The size at which the engine starts a new file. Space is reclaimed in whole files.
const FILE_BYTES: u64 = 16 << 20;
/// The log size above which old files are purged. With a snapshot every 10,000 entries of about 1
/// KiB, the log stays near this size.
const PURGE_BYTES: u64 = 32 << 20;
/// The engine allocates files ahead in steps of this size.
const ALLOCATE_BYTES: u64 = 2 << 20;
/// An upper estimate of a batch's framing and state record.
const BATCH_OVERHEAD_BYTES: u64 = 4 << 10;

/// The disk space that the log keeps free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskBudget {
    /// New entries are rejected below this much free space. The reserve holds entries that were
    /// already accepted, the hard state (so that the member can still vote), and the snapshot that
    /// will shrink the log.
    pub reserve_bytes: u64,
    /// Nothing is written below this much free space, so that writes rarely fail halfway.
    pub floor_bytes: u64,
}

impl DiskBudget {
    /// Reserves nothing. This is for tests, whose disks may be small.
    pub const NONE: Self = Self { reserve_bytes: 0, floor_bytes: 0 };
}

impl Default for DiskBudget {
    fn default() -> Self {
        Self { reserve_bytes: 64 << 20, floor_bytes: 8 << 20 }
    }
}

/// Where and how a log is kept.
#[derive(Debug, Clone)]
pub struct EngineLogConfig {
    /// The log's directory, which is created if needed.
    pub dir: PathBuf,
    /// The disk space to keep free.
    pub budget: DiskBudget,
    /// File that records where the log ended when it was closed; a shorter log is refused.
    pub end_mark: Option<PathBuf>,
    /// File that sets space aside for writes on a full disk.
    pub ballast: Option<PathBuf>,
    /// The keys that encrypt entries.
    pub keys: Keys,
    /// Fault injection for tests.
    pub faults: DiskFaults,
}

impl EngineLogConfig {
    /// A log in `dir` with the default budget.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            budget: DiskBudget::default(),
            end_mark: None,
            ballast: None,
            keys: Keys::default(),
            faults: DiskFaults::default(),
        }
    }

    /// The log of a member, in its raft directory: `log/`, and the mark `end` beside it.
    pub fn of_member(raft_dir: &Path, keys: &Keys) -> Self {
        Self {
            keys: keys.clone(),
            end_mark: Some(raft_dir.join("end")),
            ..Self::new(raft_dir.join("log"))
        }
    }
}

/// The raft log of one member, on disk.
pub struct EngineLog {
    engine: Engine<GuardedFs>,
    fs: GuardedFs,
    config: EngineLogConfig,
    state: StateRecord,
    first_index: u64,
    /// The cached sealer for the most recently used key.
    sealer: Option<Sealer>,
    /// A write failed in a way that leaves the files in an unknown state.
    failed: bool,
    /// Whether a batch was synced since the log was opened. The end mark is written only then,
    /// because data that was merely read may not be on the device.
    synced: bool,
    /// The last write ran out of file descriptors, which has been logged.
    is_out_of_descriptors: bool,
}

impl std::fmt::Debug for EngineLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EngineLog")
            .field("dir", &self.config.dir)
            .field("state", &self.state)
            .field("first_index", &self.first_index)
            .finish_non_exhaustive()
    }
}

/// Tells the engine how an entry's index is found in its bytes.
struct Record;

impl MessageExt for Record {
    type Entry = BytesValue;

    fn index(entry: &BytesValue) -> u64 {
        codec::entry_index(&entry.value)
    }
}

// === impl EngineLog ===

impl EngineLog {
    /// Opens the log, reads all of it and checks it.
    pub fn open(config: EngineLogConfig) -> Result<(Self, LoadedLog), OpenLogError> {
        reseal::recover_replacement(&config.dir)
            .map_err(|source| OpenLogError::Io { path: config.dir.clone(), source })?;
        Self::open_recovered(config)
    }

    fn open_recovered(config: EngineLogConfig) -> Result<(Self, LoadedLog), OpenLogError> {
        let dir = config.dir.clone();
        let io_error = |source| OpenLogError::Io { path: dir.clone(), source };
        fs::create_dir_all(&dir).map_err(io_error)?;
        if let Some(file) = tail::find_bad_header(&dir).map_err(io_error)? {
            let name = file.file_name().unwrap_or_default().display();
            return Err(damaged(&dir, &format!("the header of {name} is garbled")));
        }

        let newest = NewestFile::read(&dir).map_err(io_error)?;
        let fs = GuardedFs::new(config.faults.clone(), config.ballast.clone().map(Ballast));
        let engine = open_engine(&dir, &fs)?;
        // The engine does not sync the directory entry of its first file.
        disk::sync_dir(&dir).map_err(io_error)?;
        disk::sync_dir(disk::parent(&dir)).map_err(io_error)?;

        let (state, loaded) = match read_checked(&engine, &config, &newest) {
            Ok(read) => read,
            Err(refusal) => {
                drop(engine);
                if let Err(error) = newest.undo_truncation() {
                    tracing::error!(%error, "the unreadable end of the raft log was cut off");
                }
                return Err(refusal);
            }
        };

        let first_index = loaded.entries.first().map_or(state.last_index + 1, |entry| entry.index);
        let failed = fs.sync_failed();
        Ok((
            Self {
                engine,
                fs,
                config,
                state,
                first_index,
                sealer: None,
                failed,
                synced: false,
                is_out_of_descriptors: false,
            },
            loaded,
        ))
    }

    /// Whether nothing was ever written to this log.
    pub fn is_new(&self) -> bool {
        self.state.batch == 0
    }

    /// Bytes of the log's files.
    pub fn size_bytes(&self) -> u64 {
        self.engine.get_used_size() as u64
    }

    fn free_bytes(&self) -> u64 {
        if self.config.faults.is_full() {
            return 0;
        }
        // If the free space is unknown, let the write report a full disk.
        disk::available_bytes(&self.config.dir).unwrap_or(u64::MAX)
    }

    /// Checks that `keep` bytes stay free after writing `bytes`.
    fn check_space(&self, bytes: u64, keep: u64) -> Result<(), AppendError> {
        let needed = bytes.saturating_add(BATCH_OVERHEAD_BYTES).saturating_add(keep);
        if self.free_bytes() < needed { Err(AppendError::Full) } else { Ok(()) }
    }

    /// Checks that a write of `bytes` will not run out of space halfway.
    fn check_floor(&self, bytes: u64) -> Result<(), AppendError> {
        let checked = self.check_space(bytes, self.config.budget.floor_bytes);
        if checked.is_err() && bytes < ALLOCATE_BYTES && self.has_ballast() {
            return Ok(());
        }
        checked
    }

    /// Restores the ballast, unless that would bring the disk close to being full.
    fn refill_ballast(&self) {
        let full_size = u64::from(BALLAST_BYTES);
        if let Some(ballast) = &self.fs.ballast
            && ballast.bytes() < full_size
            && self.has_space(3 * full_size)
            && let Err(error) = ballast.fill()
        {
            tracing::trace!(%error, "cannot set space aside for the raft log");
        }
    }

    fn check_usable(&self) -> Result<(), AppendError> {
        if self.fs.sync_failed() {
            return Err(AppendError::SyncFailed { path: self.config.dir.clone() });
        }
        if self.failed {
            return Err(self.failure("an earlier write failed"));
        }
        Ok(())
    }

    fn failure(&self, detail: &str) -> AppendError {
        AppendError::Failed { path: self.config.dir.clone(), detail: detail.to_owned() }
    }

    /// Encodes entries, encrypting them with the current key.
    fn encode(&mut self, entries: &[consensus::Entry]) -> Vec<BytesValue> {
        let key = self.config.keys.current();
        if self.sealer.as_ref().map(Sealer::key) != key.as_ref() {
            self.sealer = key.as_ref().map(Sealer::new);
        }
        let value = |entry| BytesValue {
            value: codec::encode_entry(entry, self.sealer.as_mut()),
            ..BytesValue::default()
        };
        entries.iter().map(value).collect()
    }

    /// Writes and syncs one batch whose state record is `next`.
    fn write(&mut self, mut batch: EngineBatch, next: StateRecord) -> Result<(), AppendError> {
        if let Err(error) = batch.put(GROUP, STATE_KEY.to_vec(), next.encode()) {
            return Err(self.failure(&error.to_string()));
        }
        let written = catch_engine_panic(|| self.engine.write(&mut batch, true));
        self.check_usable().inspect_err(|_| self.failed = true)?;

        match written {
            Ok(Ok(_)) => {
                self.state = next;
                self.synced = true;
                self.is_out_of_descriptors = false;
                Ok(())
            }
            Ok(Err(raft_engine::Error::Io(error))) if lacks_descriptors(&error) => {
                if !std::mem::replace(&mut self.is_out_of_descriptors, true) {
                    tracing::warn!(
                        %error,
                        "the raft log cannot open its next file and waits as on a full disk; raise \
                         the limit of open files"
                    );
                }
                Err(AppendError::Full)
            }
            Ok(Err(error)) if is_full(&error) => Err(AppendError::Full),
            Ok(Err(error)) => {
                self.failed = true;
                Err(self.failure(&error.to_string()))
            }
            Err(_) => {
                self.failed = true;
                Err(self.failure("the log engine panicked"))
            }
        }
    }

    /// Reclaims the space of deleted entries. An ordinary error is only logged.
    fn purge(&mut self) -> Result<(), AppendError> {
        let purged = catch_engine_panic(|| self.engine.purge_expired_files());
        self.check_usable()?;
        match purged {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(e)) => {
                tracing::warn!(error = %e, "raft log could not give space back");
                Ok(())
            }
            Err(_) => {
                self.failed = true;
                Err(self.failure("the log engine panicked"))
            }
        }
    }
}

impl LogStore for EngineLog {
    fn append(&mut self, batch: LogBatch<'_>) -> Result<(), AppendError> {
        self.check_usable()?;
        check_order(&batch, self.state.snapshot.index + 1, self.state.last_index)?;
        let bytes: u64 = batch.entries.iter().map(|entry| entry.data.len() as u64).sum();
        // These entries were already accepted, so they may use the reserve. Holding them would
        // block the votes queued after them.
        self.check_floor(bytes)?;
        self.refill_ballast();

        let mut next = self.state.clone();
        next.batch += 1;
        let mut first_index = self.first_index;
        let mut records = EngineBatch::default();
        if let Some(mark) = batch.installed {
            records.add_command(GROUP, Command::Compact { index: next.last_index + 1 });
            next.snapshot = mark;
            next.last_index = mark.index;
            first_index = mark.index + 1;
        }

        let values = self.encode(batch.entries);
        if let Err(error) = records.add_entries::<Record>(GROUP, &values) {
            return Err(self.failure(&error.to_string()));
        }
        next.last_index = batch.entries.last().map_or(next.last_index, |entry| entry.index);
        next.hard_state = batch.hard_state.unwrap_or(next.hard_state);

        self.write(records, next)?;
        self.first_index = first_index;
        Ok(())
    }

    fn truncate_prefix(&mut self, mark: SnapshotMark, keep_from: u64) -> Result<(), AppendError> {
        self.check_usable()?;
        if mark.index < self.state.snapshot.index {
            return Ok(());
        }
        let keep_from = keep_from.min(mark.index + 1).min(self.state.last_index + 1);
        self.check_floor(0)?;
        let mut next = self.state.clone();
        next.batch += 1;
        next.snapshot = mark;
        let mut records = EngineBatch::default();
        records.add_command(GROUP, Command::Compact { index: keep_from });
        self.write(records, next)?;
        self.first_index = self.first_index.max(keep_from);
        self.purge()
    }

    fn reseal(&mut self) -> io::Result<()> {
        self.replace_by_copy()
    }

    fn has_space(&self, bytes: u64) -> bool {
        let bytes = bytes.saturating_add(ALLOCATE_BYTES);
        self.check_space(bytes, self.config.budget.reserve_bytes).is_ok()
    }

    fn has_ballast(&self) -> bool {
        self.fs.ballast.as_ref().is_some_and(|ballast| ballast.bytes() > 0)
    }

    fn first_index(&self) -> u64 {
        self.first_index
    }

    fn last_index(&self) -> u64 {
        self.state.last_index
    }
}

impl Drop for EngineLog {
    fn drop(&mut self) {
        if let Some(path) = &self.config.end_mark
            && self.synced
            && self.check_usable().is_ok()
        {
            end_mark::write(path, &self.state);
        }
    }
}

/// Calls the engine and catches its panics. One panic is converted to an ordinary error: running
/// out of file descriptors while starting a new file, which leaves the engine's state unchanged.
fn catch_engine_panic<T>(
    call: impl FnOnce() -> raft_engine::Result<T>,
) -> std::thread::Result<raft_engine::Result<T>> {
    catch_unwind(AssertUnwindSafe(call)).or_else(|panic| {
        let text = panic.downcast_ref::<String>().map_or("", String::as_str);
        let mut shortages = NO_DESCRIPTOR.into_iter().map(io::Error::from_raw_os_error);
        let shortage = shortages.find(|error| text.ends_with(&format!("{error:?}")));
        shortage.map(|error| Err(error.into())).ok_or(panic)
    })
}

/// Returns whether an error means a full disk. The engine reports that as `TryAgain` after it tries
/// to switch to a new file, or as an I/O error while it writes that file's header.
fn is_full(error: &raft_engine::Error) -> bool {
    match error {
        raft_engine::Error::TryAgain(_) => true,
        raft_engine::Error::Io(e) => {
            matches!(e.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        }
        _ => false,
    }
}

fn open_engine(dir: &Path, fs: &GuardedFs) -> Result<Engine<GuardedFs>, OpenLogError> {
    let config = Config {
        dir: dir.to_string_lossy().into_owned(),
        // One thread replays the files in order; several would merge parts that were replayed
        // without the compactions of the other parts.
        recovery_threads: 1,
        // Disable compression, so that state records can be found by a byte search.
        batch_compression_threshold: ReadableSize(0),
        target_file_size: ReadableSize(FILE_BYTES),
        purge_threshold: ReadableSize(PURGE_BYTES),
        // A recycled file would hold old batches after the new ones.
        enable_log_recycle: false,
        ..Config::default()
    };

    let fs = std::sync::Arc::new(fs.clone());
    let opened = catch_unwind(AssertUnwindSafe(|| Engine::open_with_file_system(config, fs)));
    let path = dir.to_owned();
    match opened {
        Ok(Ok(engine)) => Ok(engine),
        Ok(Err(raft_engine::Error::Io(source))) => Err(OpenLogError::Io { path, source }),
        Ok(Err(raft_engine::Error::Other(error)))
            if error.to_string().contains("Failed to lock file") =>
        {
            Err(OpenLogError::Locked { path })
        }
        Ok(Err(error)) => Err(OpenLogError::Damaged { path, detail: error.to_string() }),
        Err(_) => Err(damaged(dir, "the log engine panicked while reading it")),
    }
}

fn read_checked(
    engine: &Engine<GuardedFs>,
    config: &EngineLogConfig,
    newest: &NewestFile,
) -> Result<(StateRecord, LoadedLog), OpenLogError> {
    let (state, loaded) = read_all(engine, config)?;
    check_end(config, newest, &state)?;
    check_loaded(&config.dir, &state, &loaded)?;
    Ok((state, loaded))
}

/// Reads the log on a new thread. The engine's thread-local block cache is keyed only by file
/// position, so two logs read on one thread could see each other's data.
fn read_all(
    engine: &Engine<GuardedFs>,
    config: &EngineLogConfig,
) -> Result<(StateRecord, LoadedLog), OpenLogError> {
    let (dir, opener) = (&config.dir, Opener::new(config.keys.all()));
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| read_all_here(engine, dir, opener));
        reader.join().unwrap_or_else(|_| Err(damaged(dir, "the log engine panicked")))
    })
}

fn read_all_here(
    engine: &Engine<GuardedFs>,
    dir: &Path,
    mut opener: Opener,
) -> Result<(StateRecord, LoadedLog), OpenLogError> {
    let bounds = engine.first_index(GROUP).zip(engine.last_index(GROUP));
    let state = match engine.get(GROUP, STATE_KEY) {
        Some(bytes) => {
            StateRecord::decode(&bytes).map_err(|error| bad_record(dir, "state record", error))?
        }
        None if bounds.is_some() => return Err(damaged(dir, "the state record is missing")),
        None => new_state(),
    };

    let mut entries = Vec::new();
    if let Some((first, last)) = bounds {
        for index in first..=last {
            let value = engine
                .get_entry::<Record>(GROUP, index)
                .map_err(|error| damaged(dir, &format!("entry {index}: {error}")))?
                .ok_or_else(|| damaged(dir, &format!("entry {index} is missing")))?;
            let entry = codec::decode_entry(index, &value.value, &mut opener)
                .map_err(|error| bad_record(dir, &format!("entry {index}"), error))?;
            entries.push(entry);
        }
    }

    let loaded = LoadedLog { hard_state: state.hard_state, snapshot: state.snapshot, entries };
    Ok((state, loaded))
}

fn new_state() -> StateRecord {
    // The standard library's only source of randomness; nothing depends on its quality.
    let log_id = RandomState::new().hash_one("raft log");
    StateRecord {
        log_id,
        batch: 0,
        last_index: 0,
        hard_state: Default::default(),
        snapshot: SnapshotMark::default(),
    }
}

fn check_end(
    config: &EngineLogConfig,
    newest: &NewestFile,
    state: &StateRecord,
) -> Result<(), OpenLogError> {
    let (dir, tail) = (&config.dir, newest.tail(state));
    if let Tail::Damaged(detail) = &tail {
        return Err(damaged(dir, detail));
    }
    if let Some(mark) = &config.end_mark {
        end_mark::check(mark, dir, state)?;
    }
    if tail == Tail::Torn {
        tracing::warn!(
            dir = %dir.display(), last_entry = state.last_index,
            "the raft log ends in an incomplete write, which is dropped: a crash leaves one that \
             was never acknowledged, but a file that was cut short since looks the same"
        );
    }
    Ok(())
}

fn check_loaded(dir: &Path, state: &StateRecord, loaded: &LoadedLog) -> Result<(), OpenLogError> {
    let first = loaded.entries.first().map_or(state.last_index + 1, |entry| entry.index);
    let last = loaded.entries.last().map_or(state.snapshot.index, |entry| entry.index);
    let SnapshotMark { index: snapshot, .. } = state.snapshot;

    if last.max(snapshot) != state.last_index {
        let wanted = state.last_index;
        return Err(damaged(dir, &format!("it ends at entry {last} and should end at {wanted}")));
    }
    if state.last_index < state.hard_state.commit {
        let commit = state.hard_state.commit;
        return Err(damaged(dir, &format!("entry {commit} is committed and missing")));
    }
    if first > snapshot + 1 {
        return Err(damaged(
            dir,
            &format!("entries {} to {} are missing", snapshot + 1, first - 1),
        ));
    }

    let terms = loaded.entries.iter().map(|entry| entry.term);
    if !terms.is_sorted() {
        return Err(damaged(dir, "terms of its entries go backwards"));
    }
    Ok(())
}

fn bad_record(dir: &Path, what: &str, bad: BadRecord) -> OpenLogError {
    match bad {
        BadRecord::Damaged => damaged(dir, &format!("{what} fails its check")),
        BadRecord::NoKey => OpenLogError::NoKey { path: dir.to_owned() },
        BadRecord::Newer => OpenLogError::Newer { path: dir.to_owned() },
    }
}

fn damaged(dir: &Path, detail: &str) -> OpenLogError {
    OpenLogError::Damaged { path: dir.to_owned(), detail: detail.to_owned() }
}
