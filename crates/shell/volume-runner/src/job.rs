//! The context of a running operation: its order, its cancellation and its reports.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rpc::v1::backups_client::BackupsClient;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use types::Operation;
use types::operation::{OperationOutcome, Phase};
use wire::swarm::v1::{OperationOrder, OperationPhase, ReportOperationRequest};

use crate::error::{CANCELED, Result};
use crate::journal::Journal;
use crate::node::{Node, RETRY_DELAY};
use crate::restic::Restic;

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
    /// Removes temporary files. A failed cleanup is retried when the operation has ended.
    pub(crate) async fn clean_up(&self, journal: &mut Journal) {
        if let Err(error) = journal.clean_up(self.node.volumes()).await {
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
        self.host_paths().adopt(volume).await?;
        let found = self.node.volumes().directory(volume).await?;
        found.ok_or_else(missing).map(Some)
    }

    /// Runs `work`, or drops it and fails if the job is canceled. `work` must be cancel-safe.
    pub(crate) async fn unless_canceled<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        tokio::select! {
            biased;
            () = self.cancel.cancelled() => Err(CANCELED.to_owned()),
            done = work => Ok(done),
        }
    }

    /// Repeats a report until a leader has stored it, or the job is canceled.
    pub(crate) async fn report(&self, phase: Phase, outcome: &OperationOutcome) {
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
                sleep(RETRY_DELAY).await;
            }
        };
        let _canceled = self.unless_canceled(Box::pin(deliver)).await;
    }
}
