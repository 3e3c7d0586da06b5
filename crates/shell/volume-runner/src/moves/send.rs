//! The source of a move. It only reads, so the job may be dropped at any point, and it needs no
//! room on the disk: a move is the remedy for a full one.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use types::OperationId;
use types::operation::{Move, OperationOutcome, Phase};
use wire::swarm::v1::TransferFrame;
use wire::swarm::v1::transfer_frame::Step;

use super::changes::{self, Scan};
use super::link::{Connector, Link};
use super::rsync::{self, Scope};
use crate::disk;
use crate::error::{Context, Error, Result};
use crate::job::Job;
use crate::node::RETRY_DELAY;

/// The maximum number of passes while tasks run. They end early after a short pass, because the
/// final pass will then be short too.
const PASSES_MAX: usize = 3;
const SHORT_PASS: Duration = Duration::from_secs(2);

/// How often rsync may fail in one pass. A leader change makes it fail once.
const ATTEMPTS_MAX: usize = 5;

/// How long stopped tasks wait for a connection to the destination.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

const PROGRESS_PERIOD: Duration = Duration::from_secs(2);

struct Volume {
    name: String,
    dir: PathBuf,
    /// The scan from before the last successful pass.
    copied: Option<Arc<Scan>>,
}

#[derive(Default)]
struct Progress {
    sent: AtomicU64,
    total: AtomicU64,
}

struct Sender<'a> {
    job: &'a Job,
    connector: Connector<'a>,
    work: PathBuf,
    progress: &'a Progress,
    /// Whether the tasks have stopped.
    is_final: bool,
}

/// The directory of a job's temporary files, which is in memory.
fn work_directory(id: OperationId) -> PathBuf {
    format!("/run/swarmd-move-{id}").into()
}

/// Removes the temporary files of an operation that has ended, if it has any.
pub(crate) async fn clean_up(id: OperationId) -> Result<()> {
    disk::remove(&work_directory(id)).await
}

/// Sends the volumes. Returns only on failure, because the destination reports a successful move.
pub(crate) async fn run(job: &Job, moved: &Move) -> Result<Infallible> {
    if job.operation.phase > Phase::Running {
        return Err(Error::new("swarmd was restarted during the move"));
    }
    rsync::check().await?;
    let work = work_directory(job.operation.id);
    disk::create_private(&work)?;
    let progress = Progress::default();
    let mut sender =
        Sender { job, connector: Connector::new(job), work, progress: &progress, is_final: false };
    job.unless_canceled(Box::pin(sender.run(moved))).await?
}

impl Progress {
    fn outcome(&self) -> OperationOutcome {
        OperationOutcome {
            copied_bytes: self.sent.load(Ordering::Relaxed),
            total_bytes: self.total.load(Ordering::Relaxed),
            ..OperationOutcome::default()
        }
    }

    async fn report(&self, job: &Job) -> ! {
        loop {
            sleep(PROGRESS_PERIOD).await;
            job.report(Phase::Running, &self.outcome()).await;
        }
    }
}

fn step(step: Step) -> TransferFrame {
    TransferFrame { step: step.into(), ..<_>::default() }
}

impl Sender<'_> {
    async fn run(&mut self, moved: &Move) -> Result<Infallible> {
        let job = self.job;
        let progress = self.progress;
        let mut volumes = Vec::new();
        for name in job.host_paths().copied(moved) {
            let dir = self.check(name).await?;
            volumes.push(Volume { name: name.to_owned(), dir, copied: None });
        }

        // Copy most of the data while the tasks still run.
        self.wait_for_phase(Phase::Running).await?;
        tokio::select! {
            copied = Box::pin(self.copy_live(&mut volumes)) => copied?,
            never = Box::pin(progress.report(job)) => never,
        }

        // Let the leader stop the tasks, and copy what has changed since.
        job.report(Phase::Stopping, &progress.outcome()).await;
        self.wait_for_phase(Phase::Swapping).await?;
        self.is_final = true;
        for volume in &mut volumes {
            self.check(&volume.name).await?;
            self.pass(volume).await?;
        }
        for volume in &volumes {
            self.check_unchanged(volume).await?;
        }

        loop {
            // The operation ends, and this job with it, once the destination has reported.
            self.request_step(step(Step::Commit)).await?.next().await;
            sleep(RETRY_DELAY).await;
        }
    }

    async fn wait_for_phase(&self, wanted: Phase) -> Result<()> {
        let mut phase = self.job.phase.clone();
        let is_reached = phase.wait_for(|now| *now >= wanted).await.is_ok();
        is_reached.then_some(()).ok_or_else(Error::canceled)
    }

    /// Returns the directory of a volume, after checking that its only writers are tasks that will
    /// be stopped.
    async fn check(&self, name: &str) -> Result<PathBuf> {
        let volumes = self.job.node.volumes();
        self.job.host_paths().check_source(name).await?;
        let users = volumes.users(name).await?;
        let mut writers = users.iter().filter(|user| user.can_write);
        if let Some(user) = writers.find(|user| self.is_final || user.task.is_none()) {
            return Err(Error::new(format!("container {:.12} writes to volume {name:?}", user.id))
                .hint("stop it, and move again"));
        }
        let missing = || Error::new(format!("volume {name:?} does not exist")).hint("restore it");
        volumes.directory(name).await?.ok_or_else(missing)
    }

    /// Checks that the volume did not change during the final pass. It may even have been pruned.
    async fn check_unchanged(&self, volume: &Volume) -> Result<()> {
        let now = self.scan(&volume.dir, None).await?;
        self.check(&volume.name).await?;
        if volume.copied.as_ref().map(|then| then.fingerprint) == Some(now.fingerprint) {
            Ok(())
        } else {
            Err(Error::new(format!("volume {:?} changed after its tasks had stopped", volume.name)))
        }
    }

    async fn copy_live(&mut self, volumes: &mut [Volume]) -> Result<()> {
        for _ in 0..PASSES_MAX {
            let began = Instant::now();
            for volume in &mut *volumes {
                self.pass(volume).await?;
            }
            // Repeat the request until the destination confirms that it has synced its disk.
            while self.request_step(step(Step::Flush)).await?.next().await.is_none() {}
            if began.elapsed() < SHORT_PASS {
                break;
            }
        }
        Ok(())
    }

    async fn scan(&self, dir: &Path, earlier: Option<Arc<Scan>>) -> Result<Scan> {
        let dir = dir.to_owned();
        let list = self.work.join("list");
        let walk = move || changes::scan(&dir, earlier.as_deref(), &list);
        let walked = tokio::task::spawn_blocking(walk).await;
        walked.cannot("read the volume")?.cannot("read the volume")
    }

    /// Makes the destination's copy equal to the volume, except for what changes from now on.
    async fn pass(&mut self, volume: &mut Volume) -> Result<()> {
        let mut failure = String::new();
        for _ in 0..ATTEMPTS_MAX {
            let scan = self.scan(&volume.dir, volume.copied.clone()).await?;
            if !self.is_final {
                // Flush dirty pages, so that the next scan detects later writes: a write through a
                // memory mapping updates the change time only if its page was clean.
                disk::sync(&volume.dir).await?;
            }

            let is_first_attempt = volume.copied.is_none() && failure.is_empty();
            if is_first_attempt {
                let total = &self.progress.total;
                total.fetch_add(scan.file_bytes.min(scan.disk_bytes), Ordering::Relaxed);
            }

            match self.copy(volume, &scan).await? {
                Some(why) => failure = why,
                None => {
                    volume.copied = Some(Arc::new(scan));
                    return Ok(());
                }
            }

            tracing::warn!(volume = volume.name, error = failure, "cannot copy a volume");
            sleep(RETRY_DELAY).await;
        }

        Err(Error::new(format!("cannot copy volume {:?}: {failure}", volume.name)))
    }

    /// Runs rsync. Returns its error message if it failed.
    async fn copy(&mut self, volume: &Volume, scan: &Scan) -> Result<Option<String>> {
        let scopes: &[Scope] = match (&volume.copied, scan.listed) {
            (None, _) => &[Scope::All],
            (Some(_), 0) => &[Scope::Different],
            (Some(_), _) => &[Scope::Listed, Scope::Different],
        };

        for scope in scopes {
            let request = TransferFrame {
                volume: volume.name.clone(),
                size_bytes: scan.disk_bytes,
                ..step(Step::Copy)
            };
            let link = self.request_step(request).await?;

            let list = self.work.join("list");
            let files = (self.work.as_path(), list.as_path());
            let (child, socket) = rsync::sender(files, &volume.dir, *scope, scan.is_sparse())?;
            let relayed = link.relay(socket, &self.progress.sent);
            let (waited, ()) = tokio::join!(child.wait_with_output(), Box::pin(relayed));

            // Files may vanish while the tasks run, but not in the final pass.
            let ended = waited.cannot("wait for rsync")?;
            let has_vanished = ended.status.code() == Some(rsync::VANISHED);
            if !ended.status.success() && (self.is_final || !has_vanished) {
                return Ok(Some(rsync::failure(&ended)));
            }
        }
        Ok(None)
    }

    /// Waits until the destination accepts a step. While tasks run there is no deadline, because
    /// the destination may be pulling an image. If the destination is down, the leader fails the
    /// move.
    async fn request_step(&mut self, request: TransferFrame) -> Result<Link> {
        let began = Instant::now();
        loop {
            if let Some((link, _)) = self.connector.connect(Some(request.clone())).await {
                return Ok(link);
            }
            if self.is_final && began.elapsed() > OUTAGE_MAX {
                return Err(Error::new("cannot reach the destination through the leader"));
            }
        }
    }
}
