//! Captures the volumes of several backups in one pause of their containers.
//!
//! Each volume has a job of its own, with a [`Seat`] in the group. A job arrives when it has
//! prefetched its files, and leaves if it fails or is canceled. Once no job is missing, one of them
//! pauses the writers of all volumes, captures the volumes side by side, and tells the others.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tokio::sync::{Mutex, oneshot, watch};
use types::{OperationId, Timestamp};

use crate::error::{Context, Error, Result};
use crate::job::Job;
use crate::journal::Journal;
use crate::pause_guard::PauseGuard;
use crate::queue::Resource;
use crate::snapshot::Copier;
use crate::volumes::LocalVolumes;

/// When data was captured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Moment {
    pub(crate) time: Timestamp,
    /// How long containers were paused.
    pub(crate) paused: Duration,
}

impl Moment {
    pub(crate) fn now() -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        Self { time: Timestamp::ZERO.plus(now.unwrap_or_default()), paused: Duration::ZERO }
    }
}

/// One volume to capture.
struct Part {
    volume: String,
    copier: Copier,
    /// How long its capture may keep containers paused.
    limit: Duration,
    done: oneshot::Sender<Result<Moment>>,
}

struct Group {
    /// Its receivers are the seats of the jobs that are missing.
    missing: watch::Sender<()>,
    arrived: Mutex<Vec<Part>>,
}

/// A job's place in a group. A clone is one more place. The group waits until each has been used or
/// dropped.
#[derive(Clone)]
pub(crate) struct Seat {
    /// Identifies the group.
    pub(crate) group_id: OperationId,
    group: Arc<Group>,
    _missing: watch::Receiver<()>,
}

impl Seat {
    /// The first seat of a new group.
    pub(crate) fn first(group_id: OperationId) -> Self {
        let (missing, _missing) = watch::channel(());
        let arrived = Mutex::default();
        Self { group_id, group: Arc::new(Group { missing, arrived }), _missing }
    }

    /// Waits for the other jobs. One gets the parts of all that still wait, and the others none.
    async fn gather(self, part: Part) -> Vec<Part> {
        let group = self.group.clone();
        group.arrived.lock().await.push(part);
        // Giving up the seat marks this job as arrived. The channel closes with the last seat.
        drop(self);
        group.missing.closed().await;
        let mut parts = std::mem::take(&mut *group.arrived.lock().await);
        parts.retain(|part| !part.done.is_closed());
        parts
    }
}

/// Captures the job's volume into the copier's pool, together with the others of its group.
pub(crate) async fn capture(
    job: &Job,
    journal: &mut Journal,
    seat: Seat,
    copier: Copier,
    limit: Duration,
) -> Result<Moment> {
    let (done, result) = oneshot::channel();
    let part = Part { volume: job.operation.volume.clone(), copier, limit, done };
    let others = || Some("the other volumes of its pause".to_owned());
    let parts = job.wait_for(others, seat.gather(part)).await?;
    // From here on, the job works for the others too, so it continues even if it is canceled.
    if !parts.is_empty() {
        let captured = capture_all(job, journal, &parts).await;
        let results = captured.unwrap_or_else(|why| vec![Err(why); parts.len()]);
        for (part, result) in parts.into_iter().zip(results) {
            let _it_may_have_left = part.done.send(result);
        }
    }
    result.await.unwrap_or_else(|_| Err(Error::canceled()))
}

async fn capture_all(
    job: &Job,
    journal: &mut Journal,
    parts: &[Part],
) -> Result<Vec<Result<Moment>>> {
    let volumes = job.node.volumes();
    let turn = job.join(Resource::Pause, job.operation.id);
    turn.admitted().await;

    let mut all_writers = BTreeSet::new();
    for part in parts {
        all_writers.extend(writers(volumes, &part.volume).await?);
    }
    let containers = Vec::from_iter(all_writers);

    // The journal and the guard resume the containers if this process dies during the pause.
    journal.update(|record| record.paused.clone_from(&containers)).await?;
    let longest = parts.iter().map(|part| part.limit).max();
    let docker_host = job.node.docker_host.as_deref();
    let guard = PauseGuard::start(docker_host, &containers, longest.unwrap_or_default())?;

    let mut moment = Moment::now();
    let began = Instant::now();
    let copied = copy_paused(volumes, &containers, parts, began).await;
    if !containers.is_empty() {
        moment.paused = began.elapsed();
    }

    journal.resume(volumes).await?;
    drop(guard);
    Ok(copied?.into_iter().map(|result| result.map(|()| moment)).collect())
}

/// Returns the running containers that can write to a volume.
pub(crate) async fn writers(volumes: LocalVolumes<'_>, volume: &str) -> Result<Vec<String>> {
    let users = volumes.users(volume).await?.into_iter();
    let writers = users.filter(|user| user.is_running && user.can_write);
    Ok(writers.map(|user| user.id).collect())
}

/// Pauses the containers, and returns the result for each part.
async fn copy_paused(
    volumes: LocalVolumes<'_>,
    containers: &[String],
    parts: &[Part],
    began: Instant,
) -> Result<Vec<Result<()>>> {
    for container in containers {
        volumes.pause(container).await.cannot("pause a container")?;
    }

    let start = |part: &Part| {
        let copier = Copier {
            deadline: (!containers.is_empty()).then(|| began + part.limit),
            ..part.copier.clone()
        };
        tokio::task::spawn_blocking(move || copier.capture())
    };
    let running: Vec<_> = parts.iter().map(start).collect();
    let mut copies = Vec::new();
    for copy in running {
        copies.push(copy.await.unwrap_or_else(|error| Err(io::Error::other(error))));
    }

    let mut results = Vec::new();
    for (part, copy) in parts.iter().zip(copies) {
        results.push(confirm(volumes, part, copy).await);
    }
    Ok(results)
}

/// Checks that a part was copied in time, and that nothing could write to its volume meanwhile.
async fn confirm(volumes: LocalVolumes<'_>, part: &Part, copy: io::Result<()>) -> Result<()> {
    match copy {
        Err(error) if error.kind() == io::ErrorKind::TimedOut => {
            return Err(Error::new(format!(
                "the copy needs a pause of more than {}s",
                part.limit.as_secs()
            ))
            .hint(
                "give the volume an x-backup with a higher max-pause or a dump command, or keep \
                 the volumes on XFS or Btrfs",
            ));
        }
        copied => copied.map_err(explain_copy_failure)?,
    }
    if writers(volumes, &part.volume).await?.is_empty() {
        Ok(())
    } else {
        Err(Error::new("a container started during the copy").hint("try again"))
    }
}

/// Describes why a volume could not be copied.
pub(crate) fn explain_copy_failure(error: io::Error) -> Error {
    let failure = Error::new(format!("cannot copy the volume: {error}"));
    if error.kind() != io::ErrorKind::StorageFull {
        return failure;
    }
    failure.hint(
        "free disk space on the node, or give the volume an x-backup with a dump command or \
         `how: live`, or x-backup: false",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(volume: &str) -> (Part, oneshot::Receiver<Result<Moment>>) {
        let (done, result) = oneshot::channel();
        let copier = Copier {
            source: <_>::default(),
            pool: <_>::default(),
            cancel: <_>::default(),
            deadline: None,
            reserve: 0,
        };
        let part = Part { volume: volume.to_owned(), copier, limit: Duration::ZERO, done };
        (part, result)
    }

    /// Polls a future once.
    async fn is_pending(future: impl Future) -> bool {
        tokio::select! {
            biased;
            _ = future => false,
            () = std::future::ready(()) => true,
        }
    }

    fn names(parts: &[Part]) -> Vec<&str> {
        parts.iter().map(|part| part.volume.as_str()).collect()
    }

    #[tokio::test]
    async fn one_job_gets_all_volumes_once_the_last_has_arrived() {
        let first = Seat::first(OperationId::MIN);
        let (second, (a, _a), (b, _b)) = (first.clone(), part("a"), part("b"));
        let mut early = std::pin::pin!(first.gather(a));
        assert!(is_pending(&mut early).await);
        assert_eq!(names(&second.gather(b).await), ["a", "b"]);
        assert!(early.await.is_empty());
    }

    #[tokio::test]
    async fn a_job_that_fails_or_is_canceled_holds_up_no_other() {
        let seat = Seat::first(OperationId::MIN);
        let (failed, canceled) = (seat.clone(), seat.clone());
        let ((a, _a), (b, result)) = (part("a"), part("b"));
        assert!(is_pending(canceled.gather(b)).await);
        drop(result);
        let mut gathered = std::pin::pin!(seat.gather(a));
        assert!(is_pending(&mut gathered).await);
        drop(failed);
        assert_eq!(names(&gathered.await), ["a"]);
    }
}
