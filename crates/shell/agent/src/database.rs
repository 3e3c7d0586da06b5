//! The node's local database of assigned tasks and their last observed statuses.
//!
//! Writes are batched while the disk is busy, and only the last version of each record is synced.
//! Nothing waits for them, because the worker recovers lost writes from the executor and the
//! managers.
//!
//! The database is not encrypted, so registry credentials are omitted. A task's environment is
//! stored while the task is on the node. Soon after its removal, a compaction erases it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use disk_storage::{Batch, LocalDb, LocalDbError, Tree};
use prost::Message;
use task_lifecycle::{StoredTask, Write};
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use types::{Runtime, Task, TaskId, TaskStatus};
use wire::api;

/// The tree of assigned tasks. A record is a byte of flags and the protobuf message.
const TASKS: &str = "agent-tasks";

/// The tree of the last observed statuses.
const STATUSES: &str = "agent-statuses";

/// How long deleted records may remain in the files. The delay batches removals.
const COMPACT_DELAY: Duration = Duration::from_secs(10);

/// The next compaction waits this many times as long as the last one took, up to the maximum.
/// Otherwise a node with many tasks would compact constantly while they are replaced.
const COMPACT_DELAY_FACTOR: u32 = 30;
const COMPACT_DELAY_MAX: Duration = Duration::from_secs(300);

/// The delay after a write for each of its records, up to the maximum. When thousands of tasks
/// change at once, most intermediate states are then never written.
const PAUSE_PER_RECORD: Duration = Duration::from_micros(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The flag of a task that is assigned to this node.
const ASSIGNED: u8 = 1;

/// The flag of a task whose registry credentials were omitted.
const INCOMPLETE: u8 = 2;

/// Why the database cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the node's tasks from its database")]
pub struct DatabaseError(#[from] LocalDbError);

/// The agent's two key-value trees in the node's local database.
#[derive(Debug, Clone)]
pub(crate) struct Database {
    db: LocalDb,
    tasks: Tree,
    statuses: Tree,
}

/// Queues writes for the background task.
#[derive(Debug)]
pub(crate) struct Writer {
    pending: Arc<Mutex<Pending>>,
    /// Signals that writes are pending.
    wake: mpsc::Sender<()>,
    /// Ends the pauses between writes.
    finishing: CancellationToken,
    task: JoinHandle<Result<(), JoinError>>,
}

/// The records that are waiting to be written. `None` deletes a record.
#[derive(Debug, Default)]
struct Pending {
    tasks: BTreeMap<TaskId, Option<TaskRecord>>,
    statuses: BTreeMap<TaskId, Option<Box<TaskStatus>>>,
}

#[derive(Debug)]
struct TaskRecord {
    task: Arc<Task>,
    assigned: bool,
}

// === impl Pending ===

impl Pending {
    fn add(&mut self, writes: Vec<Write>) {
        for write in writes {
            match write {
                Write::Task { task, assigned } => {
                    self.tasks.insert(task.id, Some(TaskRecord { task, assigned }));
                }
                Write::Status { task, status } => {
                    self.statuses.insert(task, Some(Box::new(status)));
                }
                Write::Forget(task) => {
                    self.tasks.insert(task, None);
                    self.statuses.insert(task, None);
                }
            }
        }
    }

    fn deletes_a_task(&self) -> bool {
        self.tasks.values().any(Option::is_none)
    }

    /// Returns how long to pause after writing these records.
    fn pause(&self) -> Duration {
        let records = u32::try_from(self.tasks.len() + self.statuses.len()).unwrap_or(u32::MAX);
        (PAUSE_PER_RECORD * records).min(PAUSE_MAX)
    }
}

fn locked(pending: &Mutex<Pending>) -> MutexGuard<'_, Pending> {
    pending.lock().unwrap_or_else(PoisonError::into_inner)
}

// === impl Database ===

impl Database {
    pub(crate) fn open(db: LocalDb) -> Result<Self, DatabaseError> {
        let tasks = db.tree(TASKS)?;
        let statuses = db.tree(STATUSES)?;
        Ok(Self { db, tasks, statuses })
    }

    /// Loads the stored tasks. An unreadable record is skipped: the executor finds its task, or a
    /// manager assigns it again.
    pub(crate) fn load(&self) -> Result<Vec<StoredTask>, DatabaseError> {
        let mut loaded = Vec::new();
        for record in self.tasks.iter() {
            let (key, value) = record?;
            let status = self.statuses.get(&key)?;
            match decode(&value, status.as_deref()) {
                Some(stored) => loaded.push(stored),
                None => tracing::warn!("a task in the node's database cannot be read"),
            }
        }
        Ok(loaded)
    }

    fn write(&self, writes: Pending) -> Result<(), LocalDbError> {
        // A status without its task is never read, so tasks are written first.
        let tasks = build_batch(writes.tasks, |record| encode(&record.task, record.assigned));
        self.tasks.apply(tasks)?;

        let statuses = build_batch(writes.statuses, |status| wire::reason::encode_status(status));
        self.statuses.apply(statuses)?;

        self.db.sync()
    }

    /// Discards the database after a failed write, because stale records could restart tasks that
    /// were removed long ago. Tasks keep running, and are found by their labels after a restart.
    fn discard(&self, error: &LocalDbError) {
        log_database_lost(error);
        if let Err(error) = self.db.discard() {
            let error = &error as &dyn std::error::Error;
            tracing::error!(error, "what the database holds is out of date and stays");
        }
    }

    /// Rewrites the files without the deleted records. Returns `None` if that lost the database.
    fn compact_files(self) -> Option<Self> {
        if let Err(error) = self.db.write_copy() {
            tracing::warn!(%error, "tasks that are gone stay in the files of the node's database");
            return Some(self);
        }

        drop((self.tasks, self.statuses));
        let switched = self.db.switch_to_copy().map_err(DatabaseError);
        switched.and_then(Self::open).inspect_err(|error| log_database_lost(&error.0)).ok()
    }

    /// Applies the writes. Returns `None` if the database had to be discarded.
    fn write_or_discard(self, writes: Pending) -> Option<Self> {
        if let Err(error) = self.write(writes) {
            self.discard(&error);
            return None;
        }
        Some(self)
    }

    /// Starts the background task that writes.
    pub(crate) fn writer(self) -> Writer {
        let pending = Arc::<Mutex<Pending>>::default();
        let (wake, woken) = mpsc::channel(1);
        let finishing = CancellationToken::new();
        let task = tokio::spawn(self.run_writer(pending.clone(), woken, finishing.clone()));
        Writer { pending, wake, finishing, task }
    }

    /// Writes and compacts until the [`Writer`] is dropped or the database is lost. Each step
    /// moves the database to a blocking thread, which hands it back if it is still usable.
    async fn run_writer(
        mut self,
        pending: Arc<Mutex<Pending>>,
        mut woken: mpsc::Receiver<()>,
        finishing: CancellationToken,
    ) -> Result<(), JoinError> {
        // The previous process may have exited before a pending compaction.
        let mut compact_at = self.db.existed().then(|| Instant::now() + COMPACT_DELAY);
        let mut delay = COMPACT_DELAY;

        loop {
            let compaction_due = sleep_until(compact_at.unwrap_or_else(Instant::now));
            let returned = tokio::select! {
                biased;
                () = compaction_due, if compact_at.is_some() => {
                    let began = Instant::now();
                    let compacted = spawn_blocking(move || self.compact_files()).await;
                    compact_at = None;
                    delay = compact_delay(began.elapsed());
                    compacted
                }
                wake = woken.recv() => {
                    if wake.is_none() {
                        return spawn_blocking(move || drop(self)).await;
                    }

                    let writes = std::mem::take(&mut *locked(&pending));
                    if writes.deletes_a_task() {
                        compact_at.get_or_insert_with(|| Instant::now() + delay);
                    }

                    let pause = writes.pause();
                    let written = spawn_blocking(move || self.write_or_discard(writes)).await;
                    finishing.run_until_cancelled(sleep(pause)).await;
                    written
                }
            };

            match returned? {
                Some(database) => self = database,
                None => return Ok(()),
            }
        }
    }
}

/// Builds a batch that puts the `Some` records and removes the `None` records.
fn build_batch<T>(records: BTreeMap<TaskId, Option<T>>, encode: impl Fn(&T) -> Vec<u8>) -> Batch {
    let mut batch = Batch::default();
    for (id, record) in records {
        match record {
            Some(record) => batch.put(id.to_bytes(), encode(&record)),
            None => batch.remove(id.to_bytes()),
        }
    }
    batch
}

/// Returns the delay of the next compaction, given the duration of the last one.
fn compact_delay(last_duration: Duration) -> Duration {
    (last_duration * COMPACT_DELAY_FACTOR).clamp(COMPACT_DELAY, COMPACT_DELAY_MAX)
}

fn log_database_lost(error: &LocalDbError) {
    tracing::error!(
        error = error as &dyn std::error::Error,
        "the node's tasks are no longer kept in its database, until it is started again"
    );
}

// === impl Writer ===

impl Writer {
    /// Queues writes.
    pub(crate) fn write(&self, writes: Vec<Write>) {
        // If the background task has exited, it has already logged the reason.
        if !self.wake.is_closed() {
            locked(&self.pending).add(writes);
            let _is_awake = self.wake.try_send(());
        }
    }

    /// Waits until everything queued is durable.
    pub(crate) async fn finish(self) {
        drop(self.wake);
        self.finishing.cancel();
        if let Err(error) = self.task.await.flatten() {
            tracing::error!(
                error = &error as &dyn std::error::Error,
                "the task that writes the node's database failed"
            );
        }
    }
}

fn encode(task: &Arc<Task>, assigned: bool) -> Vec<u8> {
    let mut message = api::Task::from(task.as_ref());
    let labels = &mut message.service_annotations.get_or_insert_default().labels;
    task.service_spec.options.put(labels);

    let mut flags = if assigned { ASSIGNED } else { 0 };
    if has_credentials(task) {
        flags |= INCOMPLETE;
        strip_credentials(&mut message);
    }

    let mut record = vec![flags];
    record.reserve(message.encoded_len());
    message.encode_raw(&mut record);
    record
}

fn has_credentials(task: &Task) -> bool {
    let Runtime::Container(spec) = &task.spec().runtime else {
        return false;
    };
    spec.pull_options.as_ref().is_some_and(|options| !options.registry_auth.is_empty())
}

fn strip_credentials(message: &mut api::Task) {
    use api::task_spec::Runtime::Container;
    if let Some(Container(spec)) = message.spec.as_mut().and_then(|s| s.runtime.as_mut()) {
        spec.pull_options = None;
    }
}

fn decode(record: &[u8], status: Option<&[u8]>) -> Option<StoredTask> {
    let (flags, message) = record.split_first()?;
    let task = Task::try_from(api::Task::decode(message).ok()?).ok()?;

    Some(StoredTask {
        task: Arc::new(crate::ingress::with_routes(task)),
        status: status.and_then(wire::reason::decode_status),
        assigned: flags & ASSIGNED != 0,
        incomplete: flags & INCOMPLETE != 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::container::PullOptions;

    fn gathered(writes: Vec<Write>) -> Pending {
        let mut pending = Pending::default();
        pending.add(writes);
        pending
    }

    #[test]
    fn stores_tasks_without_their_credentials() {
        let dir = tempfile::tempdir().unwrap();
        let (db, _) = LocalDb::open(&dir.path().join("db")).unwrap();
        let database = Database::open(db).unwrap();
        let plain = Arc::new(executor::testing::task("plain", |_| {}));
        let private = Arc::new(executor::testing::task("private", |spec| {
            let registry_auth = "canary".to_owned();
            spec.pull_options = Some(PullOptions { registry_auth });
        }));
        let gone = Arc::new(executor::testing::task("gone", |_| {}));
        let write = |task: &Arc<Task>, assigned| Write::Task { task: task.clone(), assigned };
        let status = TaskStatus { state: types::TaskState::Running, ..TaskStatus::default() };
        let observed = Write::Status { task: plain.id, status: status.clone() };
        let first = vec![write(&plain, true), write(&gone, true), observed];
        database.write(gathered(first)).unwrap();
        let second = vec![write(&private, false), Write::Forget(gone.id)];
        database.write(gathered(second)).unwrap();
        let raw = database.tasks.get(&private.id.to_bytes()).unwrap().unwrap();
        assert!(!raw.windows(6).any(|w| w == b"canary"));
        let mut loaded = database.load().unwrap();
        loaded.sort_by_key(|t| t.task.id != plain.id);
        assert_eq!(loaded.len(), 2);
        assert_eq!(loaded[0].task.id, plain.id);
        assert_eq!(loaded[0].status, Some(status));
        assert!(loaded[0].assigned && !loaded[0].incomplete);
        assert!(!loaded[1].assigned && loaded[1].incomplete);
    }

    #[test]
    fn the_last_write_of_a_batch_wins() {
        let dir = tempfile::tempdir().unwrap();
        let database = Database::open(LocalDb::open(&dir.path().join("db")).unwrap().0).unwrap();
        let task = Arc::new(executor::testing::task("again", |_| {}));
        let write = |assigned| Write::Task { task: task.clone(), assigned };
        let observed = Write::Status { task: task.id, status: TaskStatus::default() };
        let writes = vec![write(false), observed, Write::Forget(task.id), write(true)];
        database.write(gathered(writes)).unwrap();
        let loaded = database.load().unwrap();
        assert!(matches!(&loaded[..], [only] if only.assigned && only.status.is_none()));
        let writes = vec![write(false), Write::Forget(task.id)];
        database.write(gathered(writes)).unwrap();
        assert!(database.load().unwrap().is_empty());
    }

    #[test]
    fn the_compaction_delay_grows_up_to_a_limit() {
        let after = |ms| compact_delay(Duration::from_millis(ms)).as_secs();
        assert_eq!([0, 300, 2_000, 60_000].map(after), [10, 10, 60, 300]);
    }

    #[tokio::test(start_paused = true)]
    async fn finish_skips_the_delay_after_a_large_write() {
        let dir = tempfile::tempdir().unwrap();
        let database = Database::open(LocalDb::open(&dir.path().join("db")).unwrap().0).unwrap();
        let writer = database.writer();
        let entropy = &mut types::entropy::SeededEntropy::new(1);
        let gone = (0..5_000).map(|_| Write::Forget(TaskId::random(entropy)));
        writer.write(gone.collect());
        // The paused clock does not advance during the write, so the delay has begun after this
        // sleep.
        sleep(Duration::from_millis(1)).await;
        let began = Instant::now();
        writer.finish().await;
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    #[tokio::test]
    async fn finish_flushes_queued_writes() {
        let dir = tempfile::tempdir().unwrap();
        let (db, _) = LocalDb::open(&dir.path().join("db")).unwrap();
        let database = Database::open(db).unwrap();
        let writer = database.clone().writer();
        for number in 1..=300 {
            let task = Arc::new(Task {
                id: TaskId::from_u128(number).unwrap(),
                ..executor::testing::task("any", |_| {})
            });
            let assigned = true;
            writer.write(vec![Write::Task { task, assigned }]);
            tokio::task::yield_now().await;
        }
        writer.finish().await;
        assert_eq!(database.load().unwrap().len(), 300);
    }

    #[tokio::test]
    async fn discards_the_database_after_a_failed_write() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let (db, _) = LocalDb::open(&path).unwrap();
        let writer = Database::open(db).unwrap().writer();
        let write = |task: types::Task| Write::Task { task: Arc::new(task), assigned: true };
        let early = write(executor::testing::task("early", |_| {}));
        writer.write(vec![early]);
        // An oversized value is rejected like a write to a full disk.
        let late = executor::testing::task("late", |spec| {
            spec.env = vec!["X".repeat(5 << 20)];
        });
        writer.write(vec![write(late)]);
        writer.finish().await;
        let (db, outcome) = LocalDb::open(&path).unwrap();
        assert_eq!(outcome, disk_storage::OpenOutcome::Fresh);
        assert_eq!(Database::open(db).unwrap().load().unwrap().len(), 0);
    }
}
