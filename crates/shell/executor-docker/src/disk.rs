//! Watches the disks that the engine and its tasks write to, and removes unused images when space
//! for them is low.

use std::collections::{BTreeSet, HashMap};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bollard::models::SystemInfo;
use bollard::query_parameters::ListContainersOptionsBuilder;
use executor::disk_space::{FullPaths, bytes_above, shortage};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use types::copies::FREE_PERCENT_MIN;
use types::{EngineLabel, Labels};

use crate::engine::Engine;
use crate::image_gc::PulledImages;
use crate::lifecycle::Lifecycle;

/// Time between two checks of the engine's own disks.
const CHECK_PERIOD: Duration = Duration::from_secs(10);

/// Time between two checks of the tasks' mounts.
const MOUNTS_PERIOD: Duration = Duration::from_secs(60);

/// Images are removed below this percentage of free space. Both thresholds match the kubelet's.
const COLLECT_BELOW: u64 = 15;

/// Images are removed until this much is free.
const COLLECT_UNTIL: u64 = 20;

/// Percentages apply to at most this size.
pub(crate) const SIZE_MAX: u64 = 100 << 30;

const CONTAINERD_DEFAULT_ROOT: &str = "/var/lib/containerd";

/// The database that containerd keeps open, relative to its root directory.
const CONTAINERD_DATABASE: &str = "io.containerd.metadata.v1.bolt/meta.db";

/// Checks the disks until it is dropped.
#[derive(Debug)]
pub(crate) struct DiskMonitor {
    engine_disks: watch::Receiver<FullPaths>,
    mounts: watch::Receiver<FullPaths>,
    room_for_copies: watch::Receiver<Option<u64>>,
    _checks: [AbortOnDropHandle<()>; 2],
}

impl DiskMonitor {
    pub(crate) fn watch(engine: Engine, tasks: Arc<Lifecycle>, pulled: Arc<PulledImages>) -> Self {
        let (engine_report, engine_disks) = watch::channel(FullPaths::default());
        let (mounts_report, mounts) = watch::channel(FullPaths::default());
        let (room_report, room_for_copies) = watch::channel(None);

        // The mounts have their own loop, because a network file system may hang.
        let checks = [
            tokio::spawn(watch_mounts(engine.clone(), tasks.clone(), mounts_report)),
            tokio::spawn(watch_engine(engine, tasks, pulled, engine_report, room_report)),
        ];
        Self { engine_disks, mounts, room_for_copies, _checks: checks.map(AbortOnDropHandle::new) }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.engine_disks.borrow().describe().is_some()
    }

    /// Adds the full disks and the room for copies to the node's engine labels.
    pub(crate) fn describe(&self, labels: &mut Labels) {
        if let Some(bytes) = *self.room_for_copies.borrow() {
            EngineLabel::RoomForCopies.set(labels, bytes.to_string());
        }
        for (label, paths) in [
            (EngineLabel::FullEngineDisks, &self.engine_disks),
            (EngineLabel::FullMountDisks, &self.mounts),
        ] {
            if let Some(shortages) = paths.borrow().describe() {
                label.set(labels, shortages);
            }
        }
    }
}

async fn watch_engine(
    engine: Engine,
    tasks: Arc<Lifecycle>,
    pulled: Arc<PulledImages>,
    report: watch::Sender<FullPaths>,
    room_report: watch::Sender<Option<u64>>,
) {
    while engine.address.is_local() {
        sleep(CHECK_PERIOD).await;
        let Some(info) = tasks.last_info() else { continue };
        let Some(root) = info.docker_root_dir.as_ref().map(PathBuf::from) else { continue };

        let images = containerd_root(&info).await.unwrap_or_else(|| root.clone());
        if is_short(images.clone(), COLLECT_BELOW).await {
            pulled.collect(&engine, &[], || is_short(images.clone(), COLLECT_UNTIL)).await;
        }

        let volumes = root.join("volumes");
        measure_room(&room_report, volumes.clone()).await;
        check(&report, vec![root, images, volumes], None).await;
    }
}

async fn watch_mounts(engine: Engine, tasks: Arc<Lifecycle>, report: watch::Sender<FullPaths>) {
    while engine.address.is_local() {
        sleep(MOUNTS_PERIOD).await;
        let of_tasks = HashMap::from([("label", vec![types::naming::LABEL_TASK_ID])]);
        let options = ListContainersOptionsBuilder::default().all(true).filters(&of_tasks).build();
        let Ok(containers) = engine.docker().list_containers(Some(options)).await else { continue };

        let mut sources: Vec<_> = containers
            .into_iter()
            .flat_map(|container| container.mounts.unwrap_or_default())
            .filter(|mount| mount.rw == Some(true))
            .filter_map(|mount| mount.source.map(PathBuf::from))
            .collect();
        sources.sort();

        let root = tasks.last_info().and_then(|info| info.docker_root_dir.clone());
        check(&report, sources, root.map(PathBuf::from)).await;
    }
}

/// Checks the first path on each file system, except on the file system of `ignored`.
async fn check(report: &watch::Sender<FullPaths>, paths: Vec<PathBuf>, ignored: Option<PathBuf>) {
    let mut full = report.borrow().clone();
    let checked = spawn_blocking(move || {
        let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
        let mut seen = BTreeSet::from([ignored.as_deref().and_then(device)]);
        full.check(paths.into_iter().filter(|path| seen.insert(device(path))), SIZE_MAX);
        full
    });
    if let Ok(full) = checked.await {
        report.send_replace(full);
    }
}

/// Returns the directories that containers, their volumes and their images are written to.
pub(crate) async fn engine_dirs(info: &SystemInfo) -> Vec<PathBuf> {
    let Some(root) = info.docker_root_dir.as_ref().map(PathBuf::from) else {
        return Vec::new();
    };
    [root.join("volumes"), root].into_iter().chain(containerd_root(info).await).collect()
}

/// Measures what a restore for a copy could write to the directory of the volumes.
async fn measure_room(report: &watch::Sender<Option<u64>>, volumes: PathBuf) {
    let measured = spawn_blocking(move || bytes_above(&volumes, FREE_PERCENT_MIN)).await;
    let reported = *report.borrow();
    report.send_replace(measured.ok().flatten().map(|room| coarse_room(room, reported)));
}

/// Rounds down to a power of two. The reported value stays while it is true and not far too low,
/// because each change is a write to the cluster state.
fn coarse_room(room: u64, reported: Option<u64>) -> u64 {
    match reported {
        Some(reported) if (reported..reported.saturating_mul(4)).contains(&room) => reported,
        _ => room.checked_ilog2().map_or(0, |exponent| 1 << exponent),
    }
}

pub(crate) async fn is_short(dir: PathBuf, percent: u64) -> bool {
    matches!(spawn_blocking(move || shortage(&dir, percent, SIZE_MAX)).await, Ok(Some(_)))
}

/// Whether less than `percent` of a whole disk is free, however large that is.
pub(crate) async fn lacks_bytes(dir: PathBuf, percent: u64) -> bool {
    matches!(spawn_blocking(move || bytes_above(&dir, percent)).await, Ok(Some(0)))
}

/// Whether the engine's images are on the disk of a directory.
pub(crate) async fn holds_images(info: &SystemInfo, dir: &Path) -> bool {
    let root = || info.docker_root_dir.as_ref().map(PathBuf::from);
    let Some(images) = containerd_root(info).await.or_else(root) else {
        return false;
    };

    let paths = [images, dir.to_owned()];
    let devices = spawn_blocking(move || paths.map(|path| path.metadata().ok().map(|m| m.dev())));
    matches!(devices.await, Ok([Some(first), Some(second)]) if first == second)
}

/// Returns the directory of the images if the engine uses the containerd image store.
pub(crate) async fn containerd_root(info: &SystemInfo) -> Option<PathBuf> {
    let mut driver_status = info.driver_status.iter().flatten().flatten();
    if !driver_status.any(|value| value == "io.containerd.snapshotter.v1") {
        return None;
    }

    let default = || Some(PathBuf::from(CONTAINERD_DEFAULT_ROOT)).filter(|dir| dir.is_dir());
    root_of_running_containerd(info).await.or_else(default)
}

/// The engine names containerd's socket but not its directory, which flags and several files may
/// set. The open files of the process behind the socket show the result.
async fn root_of_running_containerd(info: &SystemInfo) -> Option<PathBuf> {
    let socket = UnixStream::connect(info.containerd.as_ref()?.address.as_ref()?).await.ok()?;
    let process = socket.peer_cred().ok()?.pid()?;

    let database = std::fs::read_dir(format!("/proc/{process}/fd"))
        .ok()?
        .filter_map(|descriptor| descriptor.ok()?.path().read_link().ok())
        .find(|file| file.ends_with(CONTAINERD_DATABASE))?;
    Some(database.parent()?.parent()?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::coarse_room;

    #[test]
    fn the_reported_room_is_never_too_high_and_does_not_flap() {
        assert_eq!(coarse_room(0, None), 0);
        assert_eq!(coarse_room(1025, None), 1024);
        assert_eq!(coarse_room(1023, Some(1024)), 512);
        assert_eq!(coarse_room(1025, Some(512)), 512);
        assert_eq!(coarse_room(2048, Some(512)), 2048);
        assert_eq!(coarse_room(3, Some(0)), 2);
    }
}
