//! One operation on this node, from its assignment to its end.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use types::Operation;
use types::backup::SNAPSHOTS_MAX;
use types::operation::{Outcome, Phase, Restore, Work};
use wire::swarm::v1::backups_client::BackupsClient;
use wire::swarm::v1::{OperationOrder, OperationPhase, ReportOperationRequest};

use crate::error::{CANCELED, Result};
use crate::journal::Journal;
use crate::restic::Restic;
use crate::runner::{Node, RETRY_PAUSE};
use crate::{backup, moves, restore};

const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// An operation that this node works on.
pub(crate) struct Job {
    pub(crate) node: Arc<Node>,
    /// The operation as it was when the job began.
    pub(crate) operation: Operation,
    pub(crate) order: OperationOrder,
    /// The phase that the managers have stored.
    pub(crate) phase: watch::Receiver<Phase>,
    /// Set when the operation has ended in the cluster, or the daemon stops. The job is never
    /// dropped halfway, because it may have paused containers.
    pub(crate) cancel: CancellationToken,
}

impl Job {
    /// Does the work, and reports its result.
    pub(crate) async fn run(self) {
        let (id, kind) = (self.operation.id, self.operation.work.name());
        let volume = self.operation.volume.as_str();
        if self.operation.phase == Phase::Assigned && !self.order.is_source {
            self.report(Phase::Running, &Outcome::default()).await;
        }
        let result = self.work_in_journal().await;
        if self.cancel.is_cancelled() {
            return;
        }
        match result {
            Ok(outcome) => {
                tracing::info!(%id, kind, volume, "operation succeeded");
                self.report(Phase::Done, &outcome).await;
            }
            Err(message) => {
                tracing::warn!(%id, kind, volume, error = ?message, "operation failed");
                let outcome = Outcome {
                    message: format!("node {}: {message}", self.order.hostname),
                    ..Outcome::default()
                };
                self.report(Phase::Failed, &outcome).await;
            }
        }
    }

    async fn work_in_journal(&self) -> Result<Outcome> {
        let mut journal = Journal::open(&self.node.dir, self.operation.id)?;
        journal.lock(&self.cancel).await?;
        let result = Box::pin(self.work(&mut journal)).await;
        // Clean up before the report, which lets tasks start. A canceled job keeps its files,
        // because a restore continues after a restart.
        if !self.cancel.is_cancelled() {
            self.tidy(&mut journal).await;
        }
        result
    }

    async fn work(&self, journal: &mut Journal) -> Result<Outcome> {
        let mut outcome = Outcome::default();
        match &self.operation.work {
            Work::Check => self.restic(journal)?.create(true).await?,
            Work::List => {
                let restic = self.restic(journal)?;
                let mut all = restic.snapshots(&self.operation.volume).await?;
                outcome.snapshots = all.split_off(all.len().saturating_sub(SNAPSHOTS_MAX));
            }
            Work::Backup { method, retention } => {
                outcome = Box::pin(backup::run(self, journal, method, *retention)).await?;
            }
            Work::Restore(restore) => outcome = Box::pin(self.restore(journal, restore)).await?,
            Work::Move(moved) if self.order.is_source => {
                match Box::pin(moves::send::run(self, journal, moved)).await? {}
            }
            Work::Move(moved) => {
                outcome = Box::pin(moves::receive::run(self, journal, moved)).await?;
            }
        }
        Ok(outcome)
    }

    async fn restore(&self, journal: &mut Journal, restore: &Restore) -> Result<Outcome> {
        let mut outcome = self.operation.outcome.clone();
        if self.operation.phase <= Phase::Running {
            outcome = restore::fill(self, journal, restore).await?;
            self.report(Phase::Stopping, &outcome).await;
        }
        let mut phase = self.phase.clone();
        let allowed = async { phase.wait_for(|now| *now == Phase::Swapping).await.is_ok() };
        if !self.unless_canceled(allowed).await? {
            return Err(CANCELED.to_owned());
        }
        outcome.previous = restore::swap(self, journal).await?;
        Ok(outcome)
    }

    /// Removes temporary files. A failed cleanup is retried when the operation has ended.
    pub(crate) async fn tidy(&self, journal: &mut Journal) {
        if let Err(error) = journal.tidy(self.node.volumes()).await {
            tracing::warn!(id = %self.operation.id, ?error, "cannot clean up after an operation");
        }
    }

    /// The repository of the operation.
    pub(crate) fn restic(&self, journal: &Journal) -> Result<Restic<'_>> {
        Ok(Restic {
            order: &self.order,
            lock: journal.share_lock()?,
            cancel: &self.cancel,
        })
    }

    /// The directory of the volume; `None` for the cluster state.
    pub(crate) async fn source(&self) -> Result<Option<PathBuf>> {
        let volume = &self.operation.volume;
        if volume.is_empty() {
            return Ok(None);
        }
        let missing = || format!("volume {volume:?} does not exist\nhint: restore it");
        let found = self.node.volumes().directory(volume).await?;
        found.ok_or_else(missing).map(Some)
    }

    /// Runs work that may be dropped halfway.
    pub(crate) async fn unless_canceled<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        tokio::select! {
            biased;
            () = self.cancel.cancelled() => Err(CANCELED.to_owned()),
            done = work => Ok(done),
        }
    }

    /// Repeats a report until a leader has stored it, or the job is canceled.
    pub(crate) async fn report(&self, phase: Phase, outcome: &Outcome) {
        let request = ReportOperationRequest {
            id: self.operation.id.to_string(),
            phase: OperationPhase::from(phase).into(),
            outcome: Some(outcome.into()),
        };
        let deliver = async {
            loop {
                let mut client = BackupsClient::new(self.node.channel().await);
                let sent = timeout(REPORT_TIMEOUT, client.report(request.clone())).await;
                if matches!(sent, Ok(Ok(_))) {
                    return;
                }
                sleep(RETRY_PAUSE).await;
            }
        };
        let _canceled = self.unless_canceled(Box::pin(deliver)).await;
    }
}
