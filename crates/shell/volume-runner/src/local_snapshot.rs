//! Takes this node's part of a local snapshot, and copies it back for a restore.
//!
//! The job copies the volumes while their tasks run, and reports that it is prepared. On the
//! leader's order it pauses the remaining writers, and captures what has changed. The capture
//! is durable before the leader learns of it, and lets the new image start. The job builds the
//! finished directories afterwards, also after a restart. See `design/snapshots.md`.

pub(crate) mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tokio::time::timeout_at;
use types::OperationId;
use types::local_snapshot::LocalSnapshot;
use types::operation::{OperationOutcome, Phase};

use self::store::Record;
use crate::disk::{self, DATA};
use crate::error::{Context, Error, Result};
use crate::job::Job;
use crate::journal::Journal;
use crate::pause_guard::PauseGuard;
use crate::queue::Resource;
use crate::snapshot::Copier;
use crate::snapshot::precopy::Precopy;

/// How long a deploy waits for the copy that is made while the tasks run.
const COPY_LIMIT: Duration = Duration::from_secs(3 * 60);

/// The size above which a copy without reflinks is not even tried.
const COPY_BYTES_MAX: u64 = 50 << 30;

/// How long the capture may take. The application is down meanwhile.
const CAPTURE_LIMIT: Duration = Duration::from_secs(30);

/// The directory of the copier's pool, beside the finished copy.
const POOL: &str = "pool";

/// The queue's group of all local snapshots. If they took turns at pausing, two nodes could each
/// wait for the other.
const PAUSE_GROUP: OperationId = OperationId::MAX;

/// Takes the snapshot. The store deletes what a failure leaves behind.
pub(crate) async fn take(
    job: &Job,
    journal: &mut Journal,
    work: &LocalSnapshot,
) -> Result<OperationOutcome> {
    if job.operation.phase >= Phase::Stopping {
        // This tells the leader of the restart. Until the capture, it begins the snapshot again.
        job.report(Phase::Running, &job.operation.outcome).await;
    }
    if job.operation.phase == Phase::Swapping {
        // The new image may already have changed the data, so only a durable capture can be used.
        let record = job.node.snapshots.read(job.operation.id).unwrap_or_default();
        if work.captured_at.is_none() || !(record.is_captured || record.is_complete) {
            return Err(Error::new("it was interrupted by a restart of swarmd"));
        }
        Box::pin(finish(job)).await?;
        return Ok(job.operation.outcome.clone());
    }

    let copies = Box::pin(prepare(job, work)).await?;
    let total_bytes = copies.iter().map(|copy| copy.bytes).sum();
    let outcome = OperationOutcome { total_bytes, ..OperationOutcome::default() };
    job.report(Phase::Stopping, &outcome).await;

    job.await_swapping().await?;
    Box::pin(capture(job, journal, work, copies, &outcome)).await?;
    make_capture_durable(job).await?;
    job.report(Phase::Swapping, &outcome).await;

    Box::pin(finish(job)).await?;
    Ok(outcome)
}

/// Syncs the pools, and records that they are whole.
async fn make_capture_durable(job: &Job) -> Result<()> {
    let id = job.operation.id;
    let store = &job.node.snapshots;
    let record = store.read(id)?;
    if record.is_captured {
        return Ok(());
    }

    for directory in record.directories.values() {
        disk::sync(directory).await?;
    }
    store.write(id, &Record { is_captured: true, ..record }).await
}

/// Builds the finished copies from their pools. It can be repeated after any interruption, because
/// the pools stay until the copies are recorded as complete.
async fn finish(job: &Job) -> Result<()> {
    let id = job.operation.id;
    let store = &job.node.snapshots;
    let record = store.read(id)?;
    let directories: Vec<_> = record.directories.values().cloned().collect();

    if !record.is_complete {
        for directory in &directories {
            let copier = Copier {
                // Assembling reads only the pool.
                source: PathBuf::new(),
                pool: directory.join(POOL),
                cancel: job.cancel.clone(),
                deadline: None,
                reserve: 0,
            };
            blocking(move || assemble(&copier)).await.cannot("finish the copy")?;
        }
        store.write(id, &Record { is_complete: true, ..record }).await?;
    }

    for directory in &directories {
        disk::remove(&directory.join(POOL)).await?;
    }
    Ok(())
}

/// Copies the volumes while their tasks run.
async fn prepare(job: &Job, work: &LocalSnapshot) -> Result<Vec<Precopy>> {
    let id = job.operation.id;
    let store = &job.node.snapshots;
    let deadline = Some(Instant::now() + COPY_LIMIT);
    let explain = |error| describe(&error, "copying the data beforehand", COPY_LIMIT);

    // A power cut may have damaged the files of an earlier attempt.
    store.remove(id).await?;

    let mut record = Record::default();
    let mut copies = Vec::new();
    for (index, volume) in work.volumes.keys().enumerate() {
        let Location { source, home } = locate(job, volume).await?;
        let directory = home.join(format!("swarmd-snapshot-{id}-{index}"));
        let pool = directory.join(POOL);
        record.directories.insert(volume.clone(), directory);
        store.write(id, &record).await?;
        disk::create_private(&pool)?;

        let copier = Copier { source, pool, cancel: job.cancel.clone(), deadline, reserve: 0 };
        copies.push(blocking(|| Precopy::measure(copier)).await.map_err(explain)?);
    }

    check_size(&copies)?;
    for_each_copy(copies, deadline, Precopy::copy).await.map_err(explain)
}

/// Where a volume's files are, and where its snapshots go.
struct Location {
    source: PathBuf,
    home: PathBuf,
}

async fn locate(job: &Job, volume: &str) -> Result<Location> {
    let host_paths = job.host_paths();
    host_paths.adopt(volume).await?;
    let Some(source) = job.node.volumes().directory(volume).await? else {
        return Err(Error::new(format!("volume {volume:?} does not exist")));
    };

    // A snapshot that cannot be restored would only give false confidence.
    host_paths.check_restore(volume).await?;
    let home = host_paths.staging_home(volume).await?.unwrap_or_else(|| source.with_file_name(""));
    Ok(Location { source, home })
}

/// Refuses copies that would take too long, or would not fit on their disks.
fn check_size(copies: &[Precopy]) -> Result<()> {
    let mut bytes_by_disk = BTreeMap::<u64, u64>::new();
    for copy in copies {
        let pool = &copy.copier.pool;
        let bytes =
            bytes_by_disk.entry(pool.metadata().cannot_at("read", pool)?.dev()).or_default();
        if !copy.has_reflinks {
            *bytes += copy.bytes;
        }

        if *bytes > COPY_BYTES_MAX {
            return Err(Error::new(format!(
                "copying {} GiB would take too long on a file system without reflinks",
                *bytes >> 30
            )));
        }
        store::Space::of(pool)?.check(*bytes)?;
    }
    Ok(())
}

/// Captures the volumes, and keeps their writers paused until the other nodes have done the same.
async fn capture(
    job: &Job,
    journal: &mut Journal,
    work: &LocalSnapshot,
    copies: Vec<Precopy>,
    outcome: &OperationOutcome,
) -> Result<()> {
    let turn = job.join(Resource::Pause, PAUSE_GROUP);
    job.unless_canceled(turn.admitted()).await?;
    let deadline = Instant::now() + CAPTURE_LIMIT;

    // The journal and the guard resume the containers if this process dies during the pause.
    let containers = Vec::from_iter(writers(job, work).await?);
    let mut guard = None;
    if !containers.is_empty() {
        journal.update(|record| record.paused.clone_from(&containers)).await?;
        if job.node.executor.engine().is_some() {
            guard = Some(PauseGuard::start(
                job.node.docker_host.as_deref(),
                &containers,
                CAPTURE_LIMIT,
            )?);
        }
    }

    let while_paused = async {
        pause(job, work, &containers).await?;
        let captured = for_each_copy(copies, Some(deadline), Precopy::capture).await;
        captured.map_err(|error| describe(&error, "copying the latest changes", CAPTURE_LIMIT))?;

        if !writers(job, work).await?.is_empty() {
            return Err(Error::new("a container started during the snapshot"));
        }
        await_other_nodes(job, outcome, deadline).await
    };
    let result = Box::pin(while_paused).await;

    journal.resume(job.node.volumes()).await?;
    drop(guard);
    result
}

/// Returns the running containers that can write to the volumes.
async fn writers(job: &Job, work: &LocalSnapshot) -> Result<BTreeSet<String>> {
    let mut containers = BTreeSet::new();
    for volume in work.volumes.keys() {
        containers.extend(crate::moment::writers(job.node.volumes(), volume).await?);
    }
    Ok(containers)
}

async fn pause(job: &Job, work: &LocalSnapshot, containers: &[String]) -> Result<()> {
    for container in containers {
        // A container that has just ended cannot be paused, and need not be.
        let paused = job.node.volumes().pause(container).await;
        if paused.is_err() && writers(job, work).await?.contains(container) {
            return paused.cannot("pause a container");
        }
    }
    Ok(())
}

async fn await_other_nodes(job: &Job, outcome: &OperationOutcome, deadline: Instant) -> Result<()> {
    let id = job.operation.id;
    let mut orders = job.node.snapshots.orders();

    // A snapshot on one node needs no leader to end its pause.
    let is_last = orders.borrow().captured_elsewhere.contains(&id);
    if is_last {
        return Ok(());
    }

    make_capture_durable(job).await?;
    let all_captured = Box::pin(async {
        job.report(Phase::Swapping, outcome).await;
        orders.wait_for(|orders| orders.captured_elsewhere.contains(&id)).await.is_ok()
    });
    match job.unless_canceled(timeout_at(deadline.into(), all_captured)).await? {
        Ok(true) => Ok(()),
        _ => Err(Error::new("the other nodes did not capture their volumes in time")),
    }
}

/// Builds a durable copy of the volume beside a complete pool, in place of any partial one.
fn assemble(copier: &Copier) -> io::Result<()> {
    let data = copier.pool.with_file_name(DATA);
    if data.try_exists()? {
        std::fs::remove_dir_all(&data)?;
    }

    copier.assemble(&data)?;
    Ok(rustix::fs::syncfs(std::fs::File::open(data)?)?)
}

/// Copies the job's volume from a snapshot to `_data` in `staging`. The snapshot stays, so that a
/// failed rollback can be repeated.
pub(crate) async fn copy_back(job: &Job, snapshot: OperationId, staging: &Path) -> Result<()> {
    let record = job.node.snapshots.read(snapshot).ok().filter(|record| record.is_complete);
    let source =
        record.and_then(|record| Some(record.directories.get(&job.operation.volume)?.join(DATA)));
    let source =
        source.filter(|source| source.is_dir()).ok_or_else(|| Error::new(store::MISSING))?;

    let copier = Copier {
        source,
        pool: staging.join(POOL),
        cancel: job.cancel.clone(),
        deadline: None,
        reserve: 0,
    };
    disk::create_private(&copier.pool)?;
    let copy = move || {
        copier.capture()?;
        assemble(&copier)?;
        std::fs::remove_dir_all(&copier.pool)
    };
    blocking(copy).await.cannot("copy the snapshot")
}

/// Runs a step for each volume, on a thread that may block.
async fn for_each_copy(
    mut copies: Vec<Precopy>,
    deadline: Option<Instant>,
    step: fn(&mut Precopy) -> io::Result<()>,
) -> io::Result<Vec<Precopy>> {
    blocking(move || {
        for copy in &mut copies {
            copy.copier.deadline = deadline;
            step(copy)?;
        }
        Ok(copies)
    })
    .await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

fn describe(error: &io::Error, step: &str, limit: Duration) -> Error {
    if error.kind() == ErrorKind::TimedOut {
        Error::new(format!("{step} took more than {} seconds", limit.as_secs()))
    } else {
        Error::new(format!("{step} failed: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;

    use super::*;

    fn measured_volume(root: &Path) -> Precopy {
        std::fs::create_dir(root.join("source")).unwrap();
        std::fs::create_dir(root.join(POOL)).unwrap();

        let copier = Copier {
            source: root.join("source"),
            pool: root.join(POOL),
            cancel: CancellationToken::new(),
            deadline: None,
            reserve: 0,
        };
        Precopy::measure(copier).unwrap()
    }

    #[test]
    fn a_capture_is_finished_after_an_interruption_without_reading_the_volume() {
        let root = tempfile::tempdir().unwrap();
        let mut copy = measured_volume(root.path());
        let rows = root.path().join("source/rows");
        std::fs::write(&rows, "old").unwrap();
        copy.capture().unwrap();

        std::fs::write(&rows, "converted").unwrap();
        std::fs::create_dir_all(root.path().join(DATA).join("partial")).unwrap();
        assemble(&copy.copier).unwrap();

        assert_eq!(root.path().join(DATA).read_dir().unwrap().count(), 1);
        assert_eq!(std::fs::read_to_string(root.path().join(DATA).join("rows")).unwrap(), "old");
    }

    #[test]
    fn a_huge_volume_is_not_copied_without_reflinks() {
        let root = tempfile::tempdir().unwrap();
        let mut copy = measured_volume(root.path());
        copy.bytes = COPY_BYTES_MAX + 1;
        copy.has_reflinks = false;

        assert!(
            check_size(&[copy]).unwrap_err().to_string().contains("50 GiB would take too long")
        );
    }

    #[tokio::test]
    async fn the_copy_and_the_capture_end_at_their_deadlines() {
        for step in [Precopy::copy, Precopy::capture] {
            let root = tempfile::tempdir().unwrap();
            let copies = vec![measured_volume(root.path())];

            let error = for_each_copy(copies, Some(Instant::now()), step).await.err().unwrap();

            let explained = describe(&error, "it", COPY_LIMIT).to_string();
            assert_eq!(explained, "it took more than 180 seconds");
        }
    }
}
