//! The executor's in-memory state for each task. After a restart, containers are found by label.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, OwnedMutexGuard, watch};
use types::task::ContainerStatus;
use types::{TaskId, Timestamp};

use crate::lifecycle::ServiceVersion;
use crate::volumes::baseline::Baseline;

/// The tasks that this executor has been called for.
#[derive(Debug, Default)]
pub(crate) struct TaskTable {
    entries: Mutex<HashMap<TaskId, Arc<Entry>>>,
    /// Notified when the container of a terminated task may have been restarted.
    pub(crate) revived: Notify,
    /// Notified when a task of a preview or a drill has started.
    pub(crate) copy_started: Notify,
    /// Notified when the engine has ended its stream of events, as it does when it stops.
    pub(crate) events_ended: Notify,
}

/// What this process has observed about a container.
#[derive(Debug, Clone, Default)]
pub(crate) struct Observed {
    /// The container existed, and has not been started.
    pub(crate) never_ran: bool,
    /// This process has created it without an image volume, so its start need not look for one.
    pub(crate) lacks_image_volumes: bool,
    /// The container was seen running, and the engine has been reachable since.
    pub(crate) is_watched: bool,
    /// A start has already returned it as running.
    pub(crate) was_reported_started: bool,
    /// It was sent a signal through the engine.
    pub(crate) is_signalled: bool,
    /// When the engine last finished stopping it.
    pub(crate) stopped_at: Option<Timestamp>,
    /// The health check output, if the container is being stopped as unhealthy.
    pub(crate) unhealthy: Option<String>,
    /// It is a member of a set, and so keeps running while it is unhealthy.
    pub(crate) is_set_member: bool,
    /// Once it has started, only the leader has it stopped for a failing check.
    pub(crate) is_kept_unhealthy: bool,
    /// Its main process, if that was seen on this machine.
    pub(crate) process: Option<ContainerStatus>,
    /// It is being stopped, so no other container may join its network namespace.
    pub(crate) is_stopping: bool,
    /// It was stopped because of the container whose network namespace it had joined.
    pub(crate) has_lost_owner: bool,
    /// It belongs to a preview or a drill.
    pub(crate) is_copy: bool,
    /// The service of a copy that this process has started.
    pub(crate) service: Option<ServiceVersion>,
    /// It was killed to protect a disk.
    pub(crate) has_yielded_disk: bool,
    /// Its task has ended.
    pub(crate) is_terminated: bool,
    /// The files of its data before its start, for as long as they are known to be unchanged.
    pub(crate) baseline: Option<Arc<Baseline>>,
}

/// The in-memory state of one task.
#[derive(Debug)]
pub(crate) struct Entry {
    /// Id of its container, once known.
    container: Mutex<Option<String>>,
    /// Id of the container whose network namespace it has joined, as of its last inspection.
    joined: Mutex<Option<String>>,
    /// Whether this process created the container and has not attempted to start it.
    fresh: AtomicBool,
    /// Whether a client has attached to the container of a one-off task.
    pub(crate) has_client: AtomicBool,
    observed: Mutex<Observed>,
    /// Serializes the creation and start of the container, so that an exited container is not
    /// mistaken for a new one.
    pub(crate) operation_lock: Arc<tokio::sync::Mutex<()>>,
    /// Counts the notifications that the container may have changed.
    changes: watch::Sender<u64>,
}

impl Default for Entry {
    fn default() -> Self {
        Self {
            container: Mutex::default(),
            joined: Mutex::default(),
            fresh: AtomicBool::new(false),
            has_client: AtomicBool::new(false),
            observed: Mutex::default(),
            operation_lock: Arc::default(),
            changes: watch::Sender::new(0),
        }
    }
}

impl Entry {
    /// Acquires the operation lock. A call that outlives its caller acquires it before it is
    /// spawned, so that the caller's next call is ordered after it.
    pub(crate) async fn lock_operations(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.operation_lock).lock_owned().await
    }

    pub(crate) fn container(&self) -> Option<String> {
        self.lock().clone()
    }

    pub(crate) fn set_container(&self, id: Option<String>) {
        *self.lock() = id;
    }

    pub(crate) fn joined(&self) -> Option<String> {
        let joined = self.joined.lock();
        joined.unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_joined(&self, id: Option<String>) {
        *self.joined.lock().unwrap_or_else(PoisonError::into_inner) = id;
    }

    /// Whether the container is being stopped, or its task has ended.
    pub(crate) fn is_closing(&self) -> bool {
        let observed = self.observed();
        observed.is_stopping || observed.is_terminated
    }

    pub(crate) fn observed(&self) -> MutexGuard<'_, Observed> {
        self.observed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_fresh(&self) {
        self.fresh.store(true, Ordering::Release);
    }

    pub(crate) fn take_fresh(&self) -> bool {
        self.fresh.swap(false, Ordering::AcqRel)
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    pub(crate) fn notify(&self) {
        self.changes.send_modify(|count| *count += 1);
    }

    fn lock(&self) -> MutexGuard<'_, Option<String>> {
        self.container.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TaskTable {
    /// Returns the task's entry, creating it if necessary.
    pub(crate) fn entry(&self, task: TaskId) -> Arc<Entry> {
        Arc::clone(self.lock().entry(task).or_default())
    }

    /// Removes a task's entry, and wakes its waiters.
    pub(crate) fn forget(&self, task: TaskId) {
        let entry = self.lock().remove(&task);
        if let Some(entry) = entry {
            entry.set_container(None);
            entry.notify();
        }
    }

    /// Removes the entry of a task that has no container, unless a call is using it.
    pub(crate) fn forget_unused(&self, task: TaskId) {
        let mut entries = self.lock();
        let is_unused =
            |entry: &Arc<Entry>| Arc::strong_count(entry) == 1 && entry.container().is_none();
        if entries.get(&task).is_some_and(is_unused) {
            entries.remove(&task);
        }
    }

    pub(crate) fn get(&self, task: TaskId) -> Option<Arc<Entry>> {
        self.lock().get(&task).cloned()
    }

    pub(crate) fn with_container(&self, id: &str) -> Option<Arc<Entry>> {
        let has_it = |entry: &&Arc<Entry>| entry.lock().as_deref() == Some(id);
        self.lock().values().find(has_it).cloned()
    }

    /// Returns the tasks whose containers have joined the network namespace of this one's.
    pub(crate) fn members_of(&self, owner: &Entry) -> Vec<(TaskId, Arc<Entry>)> {
        let id = owner.container();
        let entries = self.lock();
        let members = entries.iter();
        let members = members.filter(|(_, entry)| id.is_some() && entry.joined() == id);
        members.map(|(task, entry)| (*task, entry.clone())).collect()
    }

    /// Returns the tasks of previews and drills that have started, including those that have ended.
    pub(crate) fn copies(&self) -> Vec<Arc<Entry>> {
        self.lock().values().filter(|entry| entry.observed().is_copy).cloned().collect()
    }

    pub(crate) fn has_ended_tasks(&self) -> bool {
        self.lock().values().any(|entry| entry.observed().is_terminated)
    }

    /// Marks all containers as unwatched, because the engine may have restarted.
    pub(crate) fn mark_all_unwatched(&self) {
        for entry in self.lock().values() {
            entry.observed().is_watched = false;
        }
    }

    /// Wakes the waiters of all tasks.
    pub(crate) fn notify_all(&self) {
        for entry in self.lock().values() {
            entry.notify();
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<TaskId, Arc<Entry>>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
