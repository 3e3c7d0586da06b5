//! The handle through which the rest of a manager uses its raft node.
//!
//! Every queue is bounded. Proposals and reads that do not fit are rejected immediately, which
//! applies backpressure to callers.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::{ChangeRefused, Member, MemberChange, Message, RaftId, Rejected, Role};
use disk_storage::SnapshotStore;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::api::{ChangeError, ProposeError, ReadError, Retention, Status};
use crate::events::{Event, EventSender};

/// The capacity of the proposal queue. It is far above what is in flight at the target rate of
/// 10,000 writes per second.
pub(crate) const PROPOSALS: usize = 16_384;
/// The capacity of the read queue. Reads are answered in batches.
pub(crate) const READS: usize = 16_384;
/// The capacity of the queue of peer messages. When it is full, incoming streams wait, and the
/// peers drop messages.
pub(crate) const MESSAGES: usize = 4_096;
/// The capacity of the queue of control requests, which are rare.
pub(crate) const CONTROLS: usize = 64;
/// How often a refused promotion is tried again while the learner catches up.
const PROMOTE_RETRY: Duration = Duration::from_millis(50);

/// The interval between transfer requests. Raft aborts a transfer after an election timeout.
const TRANSFER_RETRY: Duration = Duration::from_millis(500);

/// A queued proposal.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) term: u64,
    /// The chain of dependent proposals that it belongs to, if any.
    pub(crate) chain: Option<u64>,
    pub(crate) data: Bytes,
    pub(crate) reply: oneshot::Sender<Result<u64, ProposeError>>,
}

/// An administrative request.
#[derive(Debug)]
pub(crate) enum Control {
    Change(MemberChange, oneshot::Sender<Result<u64, ChangeError>>),
    Transfer(Option<RaftId>, oneshot::Sender<Result<u64, ChangeError>>),
    Retain(Retention),
    Shrunk,
    Reseal(oneshot::Sender<io::Result<()>>),
    Shutdown,
}

/// The reply channel of a queued read barrier.
pub(crate) type ReadReply = oneshot::Sender<Result<u64, ReadError>>;

/// A cloneable handle to a running raft node.
#[derive(Clone, Debug)]
pub struct Handle {
    pub(crate) id: RaftId,
    pub(crate) proposals: mpsc::Sender<Proposal>,
    pub(crate) reads: mpsc::Sender<ReadReply>,
    pub(crate) controls: mpsc::Sender<Control>,
    pub(crate) messages: mpsc::Sender<Message>,
    pub(crate) status: watch::Receiver<Arc<Status>>,
    pub(crate) snapshots: SnapshotStore,
}

/// Lets the transport report delivery results to the raft thread.
#[derive(Clone, Debug)]
pub struct PeerReports {
    pub(crate) events: EventSender,
}

/// The raft node has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this manager is stopping")]
pub struct Closed;

// === impl PeerReports ===

impl PeerReports {
    /// Reports that messages to `member` could not be sent.
    pub fn unreachable(&self, member: RaftId) {
        self.events.send(Event::Unreachable(member));
    }

    /// Reports the end of a snapshot transfer. `ok` means that the member has the whole file.
    pub fn snapshot(&self, member: RaftId, ok: bool) {
        self.events.send(Event::SnapshotSent { to: member, ok });
    }

    /// Reports a peer's notice that this member was removed from the cluster.
    pub fn removal_notice(&self, by: RaftId, fork: Option<consensus::LogPosition>) {
        self.events.send(Event::RemovalNotice { by, fork });
    }
}

// === impl Handle ===

impl Handle {
    /// Returns this member's raft ID.
    pub fn id(&self) -> RaftId {
        self.id
    }

    /// Appends `data` to the log under `term` and applies it. The future resolves to its index once
    /// it is applied here. Proposals are logged in the order of the calls, whether or not their
    /// futures are polled. Dropping the future does not take the proposal back.
    pub fn propose(
        &self,
        term: u64,
        data: Bytes,
    ) -> impl Future<Output = Result<u64, ProposeError>> + Send + use<> {
        self.submit(term, None, data)
    }

    /// Like [`propose`](Self::propose), for a proposal that depends on the earlier ones in its
    /// chain. Once one of them is rejected, so are all later ones.
    pub fn propose_chained(
        &self,
        term: u64,
        chain: u64,
        data: Bytes,
    ) -> impl Future<Output = Result<u64, ProposeError>> + Send + use<> {
        self.submit(term, Some(chain), data)
    }

    fn submit(
        &self,
        term: u64,
        chain: Option<u64>,
        data: Bytes,
    ) -> impl Future<Output = Result<u64, ProposeError>> + Send + use<> {
        let (reply, answer) = oneshot::channel();
        let queued = self.proposals.try_send(Proposal { term, chain, data, reply });
        async move {
            match queued {
                Ok(()) => answer.await.unwrap_or(Err(ProposeError::Stopped)),
                Err(mpsc::error::TrySendError::Full(_)) => Err(ProposeError::Overloaded),
                Err(mpsc::error::TrySendError::Closed(_)) => Err(ProposeError::Stopped),
            }
        }
    }

    /// Resolves once everything that was acknowledged anywhere before this call is applied here.
    /// Only the leader can answer.
    pub fn read_barrier(&self) -> impl Future<Output = Result<u64, ReadError>> + Send + use<> {
        let (reply, answer) = oneshot::channel();
        let queued = self.reads.try_send(reply);
        async move {
            match queued {
                Ok(()) => answer.await.unwrap_or(Err(ReadError::Stopped)),
                Err(mpsc::error::TrySendError::Full(_)) => Err(ReadError::Overloaded),
                Err(mpsc::error::TrySendError::Closed(_)) => Err(ReadError::Stopped),
            }
        }
    }

    /// Subscribes to the status.
    pub fn status(&self) -> watch::Receiver<Arc<Status>> {
        self.status.clone()
    }

    /// Returns the current status.
    pub fn status_now(&self) -> Arc<Status> {
        self.status.borrow().clone()
    }

    /// Delivers a peer's message. Waits while the queue is full.
    pub async fn step(&self, message: Message) -> Result<(), Closed> {
        self.messages.send(message).await.map_err(|_| Closed)
    }

    /// Adds a member that receives the log and does not count for quorum.
    pub async fn add_learner(&self, member: Member) -> Result<u64, ChangeError> {
        self.change(MemberChange::AddLearner(member)).await
    }

    /// Changes a member's address.
    pub async fn update_addr(&self, member: Member) -> Result<u64, ChangeError> {
        self.change(MemberChange::UpdateAddr(member)).await
    }

    /// Removes a member permanently.
    pub async fn remove(&self, member: RaftId) -> Result<u64, ChangeError> {
        self.change(MemberChange::Remove(member)).await
    }

    /// Makes a learner a voter as soon as it has caught up and answers.
    pub async fn promote_when_caught_up(
        &self,
        learner: RaftId,
        timeout: Duration,
    ) -> Result<u64, ChangeError> {
        let deadline = Instant::now() + timeout;
        loop {
            let refused = match self.change(MemberChange::Promote(learner)).await {
                Err(ChangeError::Rejected(refused)) if is_transient(&refused) => refused,
                other => return other,
            };
            if Instant::now() >= deadline {
                return Err(ChangeError::Timeout { waiting_for: refused.to_string() });
            }
            tokio::time::sleep(PROMOTE_RETRY).await;
        }
    }

    /// Gives leadership to `to`, or to the most caught-up voter, and waits until this member no
    /// longer leads.
    pub async fn transfer_leadership(
        &self,
        to: Option<RaftId>,
        timeout: Duration,
    ) -> Result<(), ChangeError> {
        let current = self.status_now();
        if current.role != Role::Leader {
            return Err(Rejected::NotLeader { leader: current.leader_id }.into());
        }

        let mut status = self.status();
        let transferred = async {
            let has_successor =
                |status: &Arc<Status>| status.role != Role::Leader && status.leader_id.is_some();
            let waited = status.wait_for(has_successor).await;
            waited.map(drop).map_err(|_| ChangeError::Stopped)
        };

        tokio::select! {
            done = transferred => done,
            refused = self.request_transfer(to) => Err(refused),
            () = tokio::time::sleep(timeout) => {
                let waiting_for = "the other member did not take over".to_owned();
                Err(ChangeError::Timeout { waiting_for })
            }
        }
    }

    /// Requests a transfer repeatedly, because raft silently aborts one that the target does not
    /// answer. Returns the first attempt's rejection; later ones only mean that a transfer is
    /// running.
    async fn request_transfer(&self, to: Option<RaftId>) -> ChangeError {
        let mut first = true;
        loop {
            let (reply, rejection) = oneshot::channel();
            if self.controls.send(Control::Transfer(to, reply)).await.is_err() {
                return ChangeError::Stopped;
            }
            let answer = tokio::time::timeout(TRANSFER_RETRY, rejection).await;
            match answer {
                Ok(Ok(Err(refused))) if first => return refused,
                // The caller sees the outcome, or a shutdown, in the status.
                Ok(_) => tokio::time::sleep(TRANSFER_RETRY).await,
                Err(_) => {}
            }
            first = false;
        }
    }

    /// Changes the retention of log entries and snapshots.
    pub async fn retain(&self, retention: Retention) {
        // This has no effect after a shutdown.
        let _stopped = self.controls.send(Control::Retain(retention)).await;
    }

    /// Reports that the state has become much smaller than its log. This triggers a snapshot, and
    /// limits the log in memory to the snapshot's size. The log on disk is retained as usual.
    pub fn shrunk(&self) -> impl Future<Output = ()> + Send + use<> {
        let controls = self.controls.clone();
        // This has no effect after a shutdown.
        async move { drop(controls.send(Control::Shrunk).await) }
    }

    /// Re-encrypts the snapshots and the log with the current key. Appends wait while the log is
    /// copied. Returns `false` while a snapshot is still being written with an old key.
    pub async fn reseal(&self) -> io::Result<bool> {
        let snapshots = self.snapshots.clone();
        let done = tokio::task::spawn_blocking(move || snapshots.reseal()).await?;
        if !done.map_err(io::Error::other)? {
            return Ok(false);
        }
        let (reply, answer) = oneshot::channel();
        let asked = self.controls.send(Control::Reseal(reply)).await;
        asked.map_err(|_| io::Error::other(Closed))?;
        answer.await.map_err(|_| io::Error::other(Closed))??;
        Ok(true)
    }

    /// Stops the raft node and waits until its log is closed.
    pub async fn shutdown(&self, deadline: Duration) -> Result<(), ChangeError> {
        let mut status = self.status();
        let stopped = async {
            // Errors mean that the raft node has already stopped, and are ignored.
            let _sent = self.controls.send(Control::Shutdown).await;
            let _closed = status.wait_for(|s| s.stopped.is_some()).await;
        };
        tokio::time::timeout(deadline, stopped).await.map_err(|_| ChangeError::Timeout {
            waiting_for: "the replica is still writing".to_owned(),
        })
    }

    /// Returns the snapshot store, for receiving snapshots.
    pub fn snapshots(&self) -> SnapshotStore {
        self.snapshots.clone()
    }

    async fn change(&self, change: MemberChange) -> Result<u64, ChangeError> {
        let (reply, answer) = oneshot::channel();
        let control = Control::Change(change, reply);
        self.controls.send(control).await.map_err(|_| ChangeError::Stopped)?;
        answer.await.unwrap_or(Err(ChangeError::Stopped))
    }
}

/// Whether a refused promotion may be accepted later.
fn is_transient(refused: &Rejected) -> bool {
    matches!(
        refused,
        Rejected::NotReady
            | Rejected::Busy
            | Rejected::Change(
                ChangeRefused::InFlight
                    | ChangeRefused::NotCaughtUp { .. }
                    | ChangeRefused::NotActive(_)
            )
    )
}
