//! Leadership: one piece of code starts everything that only the leader does, and stops it.
//!
//! [`LeaderLifecycle`] says when.

mod addresses;
mod autoscaler;
mod certificate_life;
mod controller;
mod down_nodes;
mod learners;
mod level;
mod log_access;
pub mod pipeline;
mod roles;
mod rotation;
mod route_certificates;

use std::sync::Arc;

use bytes::Bytes;
use consensus::{Membership, Role};
use leadership::stages::MakeStages;
use leadership::{End, LEADERSHIP_PAUSE, LeaderLifecycle, Leadership, LogStatus};
use manager_store::ledger::{Ledger, Proposal};
use manager_store::quorum::Quorum;
use replica::net::Addresses;
use replica::{Disk, Handle, ProposeError, Status, Threads};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use types::NodeId;

use self::addresses::AddressRecorder;
use self::autoscaler::Autoscaler;
use self::certificate_life::CertificateLife;
use self::controller::{Controller, drive};
use self::down_nodes::DownNodeRemoval;
use self::learners::LearnerPromotion;
use self::level::FeatureLevel;
use self::roles::RoleManager;
use self::rotation::RootRotation;
use self::route_certificates::RouteCertificates;
use crate::seed::{self, Seed};
use crate::services::dispatch::{DispatchApi, Managers};
use crate::services::logs::LogBroker;

/// Proposals of the pipeline whose outcome is awaited; the ledger bounds what is in flight.
const OUTCOMES_QUEUE: usize = 4_096;

/// Everything a leadership needs.
pub struct Leader {
    /// The tables.
    pub ledger: Arc<Ledger>,
    /// The managers.
    pub quorum: Arc<dyn Quorum>,
    /// The replica.
    pub handle: Handle,
    /// The members of the log, and every change of them.
    pub membership: watch::Receiver<Arc<Membership>>,
    /// The dispatcher's service.
    pub dispatch: DispatchApi,
    /// The log broker.
    pub logs: LogBroker,
    /// The autoscaler.
    pub scaling: Arc<crate::services::scaling::Scaling>,
    /// The CPU use of tasks, which it reads.
    pub usage: crate::services::usage::UsageTable,
    /// Makes the stages of the pipeline.
    pub stages: Arc<MakeStages>,
    /// Where the threads of the pipeline and the dispatcher come from.
    pub threads: Arc<dyn Threads>,
    /// This node.
    pub own: NodeId,
    /// Where others reach this manager.
    pub advertise_addr: String,
    /// Members that say that they are elsewhere than the log has them.
    pub moved: watch::Receiver<Addresses>,
    /// What the very first leader of a cluster creates.
    pub seed: Option<Seed>,
    /// Says whether this manager leads and is ready to answer.
    pub ready: watch::Sender<bool>,
}

impl Leader {
    /// Leads whenever this manager leads, until it is told to stop.
    pub async fn run(self, stop: CancellationToken) {
        let mut status = self.handle.status();
        let mut lifecycle = LeaderLifecycle::default();
        loop {
            let next = stop.run_until_cancelled(next_leadership(&mut status, &mut lifecycle));
            let Some(leadership) = next.await.flatten() else {
                return;
            };
            let term = leadership.term;
            tracing::info!(term, "this manager leads");
            let end = self.lead(leadership, &stop).await;
            self.logs.reset();
            let Some(end) = end else {
                return tracing::info!(term, why = %"the manager stops", "leadership ended");
            };
            tracing::info!(term, why = %end, "leadership ended");
            if end.gives_way()
                && let Err(why) = self.quorum.transfer(None).await
            {
                tracing::warn!(%why, "leadership could not be given away");
            }
            if let Some(pause) = lifecycle.end(&end) {
                tokio::time::sleep(pause).await;
                lifecycle.resume(self.end_of_log().await);
            }
        }
    }

    /// The last index of the log, once it holds or has refused all that was proposed.
    async fn end_of_log(&self) -> u64 {
        // What was proposed before the first round is in the log by then, or refused; by the
        // second, the status says so. No term is 0, so these are refused themselves.
        for _ in 0..2 {
            while let Err(ProposeError::Overloaded) = self.handle.propose(0, Bytes::new()).await {
                tokio::time::sleep(LEADERSHIP_PAUSE).await;
            }
        }
        self.handle.status().borrow().last
    }

    /// One leadership, and why it ended; `None` if the manager stops.
    async fn lead(&self, leadership: Leadership, stop: &CancellationToken) -> Option<End> {
        let _to_the_end = Guard::begin(&self.ledger, leadership);
        self.logs.reset();
        if let Err(why) = seed::bootstrap(&self.ledger, self.seed.as_ref(), self.own).await {
            return Some(End::Refused(why));
        }
        let (proposals, outcomes) = mpsc::channel(OUTCOMES_QUEUE);
        let mut parts = JoinSet::new();
        self.spawn_threads(&mut parts, leadership, proposals);
        self.spawn_controllers(&mut parts, leadership);
        parts.spawn(async move {
            watch_outcomes(outcomes).await;
            "watch over proposals"
        });
        self.ready.send_replace(true);
        let end = tokio::select! {
            () = deposed(self.handle.status(), leadership) => Some(End::Deposed),
            why = self.ledger.refusal(leadership) => Some(End::Refused(why)),
            () = self.ledger.is_behind(leadership) => Some(End::Behind),
            ended = parts.join_next() => Some(End::Lost(match ended {
                Some(Ok(name)) => name,
                _ => "a part that panicked",
            })),
            () = stop.cancelled() => None,
        };
        // From here on nothing is answered as the leader, however long the parts take to end.
        self.ready.send_replace(false);
        // The pipeline's thread ends when its leadership is over in the ledger.
        self.ledger.follow();
        parts.shutdown().await;
        end
    }

    fn spawn_controllers(&self, parts: &mut JoinSet<&'static str>, leadership: Leadership) {
        let roles = RoleManager {
            quorum: self.quorum.clone(),
            own: self.own,
        };
        self.spawn(parts, roles);
        let addresses = AddressRecorder {
            handle: self.handle.clone(),
            own: self.advertise_addr.clone(),
            moved: self.moved.clone(),
        };
        self.spawn(parts, addresses);
        self.spawn(parts, FeatureLevel::new(self.quorum.clone()));
        self.spawn(parts, CertificateLife::default());
        self.spawn(parts, RootRotation::new());
        self.spawn(parts, DownNodeRemoval::new(self.quorum.clone()));
        self.spawn(parts, RouteCertificates::default());
        self.spawn(parts, self.logs.clone());
        self.spawn(parts, LearnerPromotion::new(self.handle.clone()));
        self.scaling.begin(self.ledger.clock(leadership));
        self.spawn(
            parts,
            Autoscaler::new(self.scaling.clone(), self.usage.clone()),
        );
    }

    fn spawn(&self, parts: &mut JoinSet<&'static str>, controller: impl Controller) {
        parts.spawn(Box::pin(drive(controller, self.ledger.clone())));
    }

    /// Starts the pipeline and the dispatcher, each on a thread of its own.
    fn spawn_threads(
        &self,
        parts: &mut JoinSet<&'static str>,
        leadership: Leadership,
        proposals: mpsc::Sender<Proposal>,
    ) {
        let (ledger, make) = (self.ledger.clone(), self.stages.clone());
        let plan = async move { pipeline::run(&ledger, leadership, make, &proposals).await };
        let threads = self.threads.clone();
        parts.spawn(async move {
            on_a_thread("pipeline", &*threads, plan).await;
            "pipeline"
        });
        // Calls are taken from now on, so that an agent that comes early is not turned away.
        let ((calls, service), ledger) = (self.dispatch.open(), self.ledger.clone());
        let (quorum, own, threads) = (self.quorum.clone(), self.own, self.threads.clone());
        let managers = Managers::new(quorum, self.membership.clone());
        parts.spawn(async move {
            // It ends here and not on the thread, which may be busy until the next leadership has
            // begun.
            let _service = service;
            let dispatch = DispatchApi::lead(calls, ledger, managers, leadership, own);
            on_a_thread("dispatcher", &*threads, dispatch).await;
            "dispatcher"
        });
    }
}

/// Does work on a thread of its own and waits for its end; the work ends when nobody waits.
async fn on_a_thread(
    name: &str,
    threads: &dyn Threads,
    work: impl Future<Output = ()> + Send + 'static,
) {
    let (mut done, ended) = oneshot::channel::<()>();
    let body = async move {
        tokio::select! {
            biased;
            () = done.closed() => {}
            () = work => {}
        }
    };
    match threads.spawn(name, Box::pin(body)) {
        // Nothing is ever sent: the end of the channel is the end of the work, by a panic too.
        Ok(()) => drop(ended.await),
        Err(error) => tracing::error!(%error, name, "no thread could be started"),
    }
}

/// A leadership over the tables. However it ends, and be it that the runtime goes away, the
/// pipeline's thread must not wait for more: it ends when its leadership is over in the ledger.
struct Guard<'a>(&'a Ledger);

impl<'a> Guard<'a> {
    fn begin(ledger: &'a Ledger, leadership: Leadership) -> Self {
        ledger.lead(leadership);
        Self(ledger)
    }
}

impl Drop for Guard<'_> {
    fn drop(&mut self) {
        self.0.follow();
    }
}

fn log_status(status: &Status) -> LogStatus {
    let leads = status.role == Role::Leader && status.stopped.is_none();
    LogStatus {
        leads: leads.then_some(status.term),
        ready_term: status.ready_term,
        applied: status.applied,
        has_room: status.disk != Disk::Full,
    }
}

/// Waits until a leadership begins; `None` when the replica has stopped.
async fn next_leadership(
    status: &mut watch::Receiver<Arc<Status>>,
    lifecycle: &mut LeaderLifecycle,
) -> Option<Leadership> {
    let mut begun = None;
    let is_decided = |s: &Arc<Status>| {
        begun = lifecycle.begin(&log_status(s));
        begun.is_some() || s.stopped.is_some()
    };
    drop(status.wait_for(is_decided).await);
    begun
}

async fn deposed(mut status: watch::Receiver<Arc<Status>>, leadership: Leadership) {
    let gone = |s: &Arc<Status>| leadership.is_deposed(&log_status(s));
    // An error means that the replica is gone: deposed as well.
    drop(status.wait_for(gone).await);
}

/// Sees the pipeline's proposals through, so that a refused one is noticed.
async fn watch_outcomes(mut outcomes: mpsc::Receiver<Proposal>) {
    while let Some(outcome) = outcomes.recv().await {
        // A refusal ends the leadership by way of the ledger; an unknown outcome means it has
        // ended.
        let _seen_by_the_ledger = outcome.await;
    }
    // The pipeline has ended: its own task says so.
    std::future::pending().await
}

#[cfg(test)]
mod tests;
