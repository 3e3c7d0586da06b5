//! Takes back the space that previews and drills have claimed faster than a check could stop them.
//!
//! Only `fallocate` is that fast. What it has claimed holds no data, so the node frees it without
//! asking the leader, and a wrong suspicion costs no file of a volume.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bollard::query_parameters::RemoveContainerOptionsBuilder;
use executor::{VolumeStorage, VolumeUser, Volumes, preallocation};
use futures_util::future::join_all;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use types::{ServiceId, Task};

use super::Lifecycle;
use crate::tasks::Entry;

/// How long the volumes are searched. What remains after that goes when the leader removes them.
const SEARCH_TIME: Duration = Duration::from_secs(10);

/// How long a killed task gets to have its exit read from its container.
const EXIT_TIME: Duration = Duration::from_secs(2);

const EXIT_CHECK_PERIOD: Duration = Duration::from_millis(10);

/// A service as it was deployed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ServiceVersion {
    service: ServiceId,
    version: u64,
}

impl ServiceVersion {
    pub(super) fn of(task: &Task) -> Option<Self> {
        Some(Self { service: task.service_id?, version: task.spec_version? })
    }
}

/// The services of copies that were on this node when a disk became full. A restart could fill it
/// again, so they stay stopped until they change.
#[derive(Debug, Default)]
pub(super) struct Suspects(Mutex<BTreeSet<ServiceVersion>>);

impl Suspects {
    pub(super) fn contains(&self, task: &Task) -> bool {
        ServiceVersion::of(task).is_some_and(|service| self.lock().contains(&service))
    }

    pub(super) fn add(&self, copies: &[Arc<Entry>]) {
        for suspect in copies.iter().filter_map(|entry| entry.observed().service) {
            if self.lock().insert(suspect) {
                tracing::warn!(service = %suspect.service, "a disk is full; a copy stays stopped");
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<ServiceVersion>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Lifecycle {
    /// Frees the unwritten blocks in the volumes of these tasks, once the kills have ended them.
    pub(super) async fn release_preallocated(&self, copies: &[Arc<Entry>]) {
        let ends = join_all(copies.iter().map(|entry| wait_for_end(entry)));
        let _others_keep_their_space = timeout(EXIT_TIME, ends).await;

        let names = join_all(copies.iter().map(|entry| self.writable_volumes(entry))).await;
        let names: BTreeSet<_> = names.into_iter().flatten().collect();

        let deadline = Instant::now() + SEARCH_TIME;
        join_all(names.iter().map(|name| async move {
            let Some(directory) = self.unused_directory(name).await else { return };
            let search = spawn_blocking(move || preallocation::release(&directory, deadline));
            let _left_to_the_leader = search.await;
        }))
        .await;
    }

    /// Removes the containers of those tasks that have ended. That is the only way to free their
    /// own files which works with every image store, and it corrects the engine's list.
    pub(super) async fn remove_ended(&self, copies: &[Arc<Entry>]) {
        join_all(copies.iter().map(|entry| async move {
            let has_ended = entry.observed().is_terminated;
            let Some(container) = entry.container().filter(|_| has_ended) else { return };

            let options = RemoveContainerOptionsBuilder::default().v(true).build();
            let docker = self.engine.docker();
            if let Err(error) = docker.remove_container(&container, Some(options)).await {
                tracing::debug!(container, %error, "cannot remove the container of a copy");
            }
        }))
        .await;
    }

    async fn writable_volumes(&self, entry: &Entry) -> Vec<String> {
        let Some(container) = entry.container() else { return Vec::new() };
        let Ok(Some(found)) = self.inspect(&container).await else { return Vec::new() };

        let mounts = found.mounts.into_iter().flatten();
        mounts.filter(|mount| mount.rw == Some(true)).filter_map(|mount| mount.name).collect()
    }

    /// Returns the directory of a local volume, if no container uses it.
    async fn unused_directory(&self, volume: &str) -> Option<PathBuf> {
        let found = Volumes::inspect(&self.engine, volume).await.ok()??;
        let VolumeStorage::Local(directory) = found.storage else { return None };

        // An engine that cannot save the state of a container still lists it as running.
        let has_ended = |user: &VolumeUser| {
            let entry = user.task.and_then(|task| self.tasks.get(task));
            entry.is_some_and(|entry| entry.observed().is_terminated)
        };
        self.engine.users(volume).await.ok()?.iter().all(has_ended).then_some(directory)
    }
}

async fn wait_for_end(entry: &Entry) {
    while !entry.observed().is_terminated {
        sleep(EXIT_CHECK_PERIOD).await;
    }
}
