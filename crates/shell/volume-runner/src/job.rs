//! The context of a running operation: its order, its cancellation and its reports.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rpc::v1::backups_client::BackupsClient;
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use types::operation::{OperationOutcome, Phase};
use types::{Operation, OperationId};
use wire::swarm::v1::{OperationOrder, OperationPhase, ReportOperationRequest, SnapshotImage};

use crate::error::{Error, Result};
use crate::journal::Journal;
use crate::moment::Seat;
use crate::node::{Node, RETRY_DELAY};
use crate::queue::{Entry, Resource, Ticket};
use crate::restic::Restic;

const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a job waits before it reports what it waits for.
const NOTICE_DELAY: Duration = Duration::from_secs(2);

/// An operation that this node works on.
pub(crate) struct Job {
    pub(crate) node: Arc<Node>,
    /// The operation as it was when the job began.
    pub(crate) operation: Operation,
    pub(crate) order: OperationOrder,
    /// The place of a backup among those that are captured with it, until the backup takes it.
    pub(crate) seat: Mutex<Option<Seat>>,
    /// The phase that the managers have stored.
    pub(crate) phase: watch::Receiver<Phase>,
    /// The images that have last written the volume of a backup, which change while it waits.
    pub(crate) writers: watch::Receiver<Vec<SnapshotImage>>,
    /// Whether the leader knows that the volume's data has gone backwards.
    pub(crate) has_setback: watch::Receiver<bool>,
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
        Ok(Restic { order: &self.order, lock: journal.share_lock()?, cancel: &self.cancel })
    }

    /// The directory of the volume; `None` for the cluster state.
    pub(crate) async fn source(&self) -> Result<Option<PathBuf>> {
        let volume = &self.operation.volume;
        if volume.is_empty() {
            return Ok(None);
        }
        let missing = || Error::new(format!("volume {volume:?} does not exist")).hint("restore it");
        self.host_paths().adopt(volume).await?;
        let found = self.node.volumes().directory(volume).await?;
        found.ok_or_else(missing).map(Some)
    }

    /// Runs `work`, or drops it and fails if the job is canceled. `work` must be cancel-safe.
    pub(crate) async fn unless_canceled<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        tokio::select! {
            biased;
            () = self.cancel.cancelled() => Err(Error::canceled()),
            done = work => Ok(done),
        }
    }

    /// Waits until the leader allows the job to replace or to capture the data.
    pub(crate) async fn await_swapping(&self) -> Result<()> {
        let mut phase = self.phase.clone();
        let allowed = async { phase.wait_for(|now| *now == Phase::Swapping).await.is_ok() };
        if self.unless_canceled(allowed).await? { Ok(()) } else { Err(Error::canceled()) }
    }

    /// The job's place in its group. A job that shares no pause has a group of its own.
    pub(crate) async fn take_seat(&self) -> Seat {
        let seat = self.seat.lock().await.take();
        seat.unwrap_or_else(|| Seat::first(self.operation.id))
    }

    /// Joins the queue for a resource.
    pub(crate) fn join(&self, resource: Resource, group: OperationId) -> Ticket<'_> {
        let job = match (self.operation.id, self.operation.volume.as_str()) {
            (id, "") => format!("backup {id:.12} of the cluster state"),
            (id, volume) => format!("backup {id:.12} of volume {volume}"),
        };
        self.node.queue.join(Entry { resource, group, job })
    }

    /// Waits until the job's group may use a resource.
    pub(crate) async fn turn(&self, resource: Resource, group: OperationId) -> Result<Ticket<'_>> {
        let ticket = self.join(resource, group);
        self.wait_for(|| ticket.blocker(), ticket.admitted()).await?;
        Ok(ticket)
    }

    /// Waits for `event`, and meanwhile tells the managers what `obstacle` names. It fails if the
    /// job is canceled before the event.
    pub(crate) async fn wait_for<T>(
        &self,
        obstacle: impl Fn() -> Option<String>,
        event: impl Future<Output = T>,
    ) -> Result<T> {
        let mut event = Box::pin(event);
        let mut said = String::new();
        loop {
            let waited = self.unless_canceled(timeout(NOTICE_DELAY, &mut event));
            let happened = waited.await?.ok();

            let text = match obstacle() {
                Some(obstacle) if happened.is_none() => format!("waiting for {obstacle}"),
                _ => String::new(),
            };
            if text != said {
                self.say(&text).await;
                said = text;
            }

            if let Some(result) = happened {
                return Ok(result);
            }
        }
    }

    /// Sets the message of a running operation, unless no leader can be reached.
    pub(crate) async fn say(&self, message: &str) {
        let outcome =
            OperationOutcome { message: message.to_owned(), ..OperationOutcome::default() };
        let report = Box::pin(self.report(Phase::Running, &outcome));
        let _the_work_continues = timeout(REPORT_TIMEOUT, report).await;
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
