//! A node's on-disk storage: the raft log, snapshot files, their encryption keys, the agent's local
//! database and the layout of the state directory.
//!
//! A write is acknowledged only once it is on the device, and every record is verified when it is
//! read. Damage is always reported as an error, and a failed sync is never retried.

mod disk;
mod key_store;
mod keys;
mod local_db;
mod log;
mod snapshot;
mod state_dir;

pub use disk::{
    SmallFileError, available_bytes, read_small_file, sync_dir, unused_name, write_atomic,
};
pub use key_store::{KEYS_FILE, KeyStore, WrongKey};
pub use keys::Keys;
pub use local_db::{Batch, LocalDb, LocalDbError, OpenOutcome, Tree};
pub use log::{
    AppendError, DiskBudget, DiskFaults, EngineLog, EngineLogConfig, LoadedLog, LogBatch, LogStore,
    MemoryDisk, MemoryLog, OpenLogError, SnapshotMark,
};
pub use snapshot::{
    DamagedSnapshot, SnapshotError, SnapshotFile, SnapshotId, SnapshotInfo, SnapshotPayload,
    SnapshotReceiver, SnapshotStore, SnapshotWriter,
};
pub use state_dir::{
    FORMAT_VERSION, StateDir, StateDirError, UPGRADE_BACKUPS, raise_format, retired_logs,
};
