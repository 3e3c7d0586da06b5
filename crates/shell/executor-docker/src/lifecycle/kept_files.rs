//! Finds out whether the first start of a built image changes an existing file of its data.
//!
//! Whatever this node cannot tell counts as a change: data that it cannot read or list in time, and
//! a start before the daemon's own.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use executor::{TaskRun, VolumeStorage, Volumes};
use types::TaskId;
use types::assignment::compares_files;
use types::host_path::is_system;

use super::Lifecycle;
use crate::volumes::baseline::Baseline;

/// How long the listing may delay a start, during which the site may be down.
const LISTING_TIMEOUT: Duration = Duration::from_secs(5);

const COMPARISON_TIMEOUT: Duration = Duration::from_secs(30);

/// How long after its start the files of a task are compared.
const BASELINE_LIFETIME: Duration = Duration::from_secs(60 * 60);

impl Lifecycle {
    /// Lists the files of a task that is about to start, if the leader has asked for that.
    pub(super) async fn take_baseline(&self, run: &TaskRun) -> Option<Arc<Baseline>> {
        if !compares_files(&run.task) || !self.engine.address.is_local() {
            return None;
        }

        let roots = self.data_roots(run.id()).await?;
        let listing = within(LISTING_TIMEOUT, move |deadline| Baseline::take(&roots, deadline));
        let baseline = listing.await.flatten();
        if baseline.is_none() {
            tracing::info!(task = %run.id(), "cannot list the files of a first start in time");
        }
        baseline.map(Arc::new)
    }

    /// Implements [`executor::EngineAccess::has_kept_files`].
    pub(crate) async fn has_kept_files(&self, task: TaskId) -> bool {
        let Some(entry) = self.tasks.get(task) else {
            return false;
        };
        let Some(baseline) = entry.observed().baseline.clone() else {
            return false;
        };

        let is_recent = baseline.taken_at.elapsed() < BASELINE_LIFETIME;
        let comparison = within(COMPARISON_TIMEOUT, move |deadline| baseline.is_intact(deadline));
        let is_intact = is_recent && comparison.await == Some(true);
        if !is_intact {
            entry.observed().baseline = None;
        }
        is_intact
    }

    /// Returns where the writable data of a container is on this machine, or `None` if a part of it
    /// is elsewhere. The container has no process yet through which it could be read.
    async fn data_roots(&self, task: TaskId) -> Option<Vec<PathBuf>> {
        let (_, container) = self.inspect_task(task).await.ok()?;

        let mut roots = Vec::new();
        for mount in container.mounts.iter().flatten().filter(|mount| mount.rw == Some(true)) {
            let name = mount.name.as_deref().unwrap_or_default();
            if name.is_empty() {
                let source = mount.source.as_deref().unwrap_or_default();
                if !source.is_empty() && !is_system(source) {
                    roots.push(source.into());
                }
                continue;
            }

            match Volumes::inspect(&self.engine, name).await.ok()??.storage {
                VolumeStorage::Local(path) | VolumeStorage::HostPath { path, .. } => {
                    roots.push(path)
                }
                VolumeStorage::Memory => {}
                VolumeStorage::External => return None,
            }
        }
        Some(roots)
    }
}

/// Runs a search on a thread of its own, because a network file system can hang.
async fn within<T: Send + 'static>(
    limit: Duration,
    search: impl FnOnce(Instant) -> T + Send + 'static,
) -> Option<T> {
    let deadline = Instant::now() + limit;
    let thread = tokio::task::spawn_blocking(move || search(deadline));
    tokio::time::timeout(limit, thread).await.ok()?.ok()
}
