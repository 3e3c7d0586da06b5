//! Watches the free space of the engine's data directory, and removes unused images when it is low.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::statvfs::statvfs;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::engine::Engine;
use crate::image_gc::PulledImages;
use crate::lifecycle::Lifecycle;

/// Time between two checks.
const CHECK_PERIOD: Duration = Duration::from_secs(10);

/// Images are removed below this percentage of free space. Both thresholds match the kubelet's.
const COLLECT_BELOW: u64 = 15;

/// Images are removed until this much is free.
const COLLECT_UNTIL: u64 = 20;

/// The disk is reported as full below this percentage.
const FULL_BELOW: u64 = 10;

/// A full disk is reported until this percentage is free, so that the report does not flap.
const FULL_UNTIL: u64 = 12;

/// Percentages apply to at most this size, because a tenth of a large disk is plenty of space.
const SIZE_MAX: u64 = 100 << 30;

/// Checks the disk until it is dropped.
#[derive(Debug)]
pub(crate) struct DiskMonitor {
    is_full: Arc<AtomicBool>,
    _checks: AbortOnDropHandle<()>,
}

impl DiskMonitor {
    pub(crate) fn watch(engine: Engine, tasks: Arc<Lifecycle>, pulled: Arc<PulledImages>) -> Self {
        let is_full = Arc::new(AtomicBool::new(false));
        let flag = is_full.clone();
        let checks = tokio::spawn(async move {
            while engine.address.is_local() {
                sleep(CHECK_PERIOD).await;
                let dir = tasks.last_info().and_then(|i| i.docker_root_dir.clone());
                if let Some(dir) = dir {
                    check(dir, &engine, &pulled, &flag).await;
                }
            }
        });
        Self { is_full, _checks: AbortOnDropHandle::new(checks) }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }
}

async fn check(dir: String, engine: &Engine, pulled: &PulledImages, is_full: &AtomicBool) {
    if has_less_free_space(dir.clone(), COLLECT_BELOW).await {
        let is_short = || has_less_free_space(dir.clone(), COLLECT_UNTIL);
        pulled.collect(engine, is_short).await;
    }
    let was_full = is_full.load(Ordering::Relaxed);
    let is_full_now =
        has_less_free_space(dir.clone(), if was_full { FULL_UNTIL } else { FULL_BELOW }).await;
    is_full.store(is_full_now, Ordering::Relaxed);
    match (was_full, is_full_now) {
        (false, true) => tracing::warn!(dir, "the disk of the Docker Engine is almost full"),
        (true, false) => tracing::info!(dir, "the disk of the Docker Engine has space again"),
        _ => {}
    }
}

/// Whether less than this percentage is free; `false` if the directory cannot be examined.
async fn has_less_free_space(dir: String, percent: u64) -> bool {
    let stat = tokio::task::spawn_blocking(move || statvfs(dir.as_str())).await;
    let Ok(Ok(stat)) = stat else { return false };
    let bytes = |blocks: u64| blocks.saturating_mul(stat.fragment_size());
    is_below(bytes(stat.blocks_available()), bytes(stat.blocks()), percent)
}

fn is_below(free: u64, size: u64, percent: u64) -> bool {
    free < size.min(SIZE_MAX) / 100 * percent
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_disk_is_short_of_space_only_when_few_gigabytes_are_left() {
        let gib = 1 << 30;
        assert!(is_below(gib, 20 * gib, FULL_BELOW) && !is_below(3 * gib, 20 * gib, FULL_BELOW));
        assert!(!is_below(40 * gib, 4_000 * gib, COLLECT_UNTIL));
        assert!(is_below(9 * gib, 4_000 * gib, FULL_BELOW));
        assert!(!is_below(0, 0, FULL_BELOW), "some file systems have no size");
    }
}
