//! Starts and stops everything that runs only on the leader.
//!
//! A *leadership* is one period in which this manager plans and writes. [`LeaderLifecycle`] decides
//! when one begins. Each starts fresh *components*: the pipeline and the dispatcher on their own
//! threads, and the controllers as tasks. It ends, with all of them, when the manager is deposed, a
//! proposal is refused, its clock lags, or any component exits. See `design/architecture.md`.

mod addresses;
mod autoscaler;
mod certificate_expiry;
mod clock_lead;
mod copies;
mod down_nodes;
mod feature_level;
mod learners;
mod log_access;
mod migration;
pub mod one_offs;
pub mod pipeline;
mod reboots;
mod retention;
mod roles;
mod root_rotation;
mod token_expiry;
mod witness;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use consensus::{Membership, Role};
use leadership::stages::StageFactory;
use leadership::{EndReason, LEADERSHIP_PAUSE, LeaderLifecycle, Leadership, LogStatus};
use monitoring::clock_offsets::ClockOffsets;
use raft_node::net::Addresses;
use raft_node::{Disk, Handle, ProposeError, Status, Threads};
use raft_store::quorum::Quorum;
use raft_store::{Proposal, ReplicatedStore};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use types::NodeId;

use self::addresses::AddressRecorder;
use self::autoscaler::Autoscaler;
use self::certificate_expiry::CertificateExpiry;
use self::clock_lead::ClockLeadRecorder;
use self::down_nodes::DownNodeRemoval;
use self::feature_level::FeatureLevel;
use self::learners::LearnerPromotion;
use self::reboots::RebootQueue;
use self::roles::RoleManager;
use self::root_rotation::RootRotation;
use self::witness::{PastOffers, WitnessHandover};
use crate::controller::{Controller, drive};
use crate::history::keepers::LogKeepers;
use crate::ingress::addresses::AddressHolders;
use crate::ingress::addresses::providers::AddressProviders;
use crate::ingress::certificates::RouteCertificates;
use crate::ingress::dns::DnsRecords;
use crate::seed::{self, Seed};
use crate::services::dispatch::{DispatchApi, Managers};
use crate::services::logs::LogBroker;

/// The capacity for the pipeline's pending proposals. The store limits how many are in flight.
const OUTCOMES_QUEUE: usize = 4_096;

/// Everything a leadership needs.
pub struct Leader {
    /// The replicated store.
    pub store: Arc<ReplicatedStore>,
    /// The raft group.
    pub quorum: Arc<dyn Quorum>,
    /// The raft node.
    pub handle: Handle,
    /// Watches the raft membership.
    pub membership: watch::Receiver<Arc<Membership>>,
    /// The dispatcher's service.
    pub dispatch: DispatchApi,
    /// The log broker.
    pub logs: LogBroker,
    /// The leases of one-off services.
    pub one_offs: one_offs::OneOffs,
    /// The offers of leadership that this manager has made as a witness.
    pub past_offers: Arc<PastOffers>,
    /// The autoscaler.
    pub scaling: Arc<crate::services::scaling::Scaling>,
    /// The CPU usage of tasks, for the autoscaler.
    pub usage: crate::services::usage::UsageTable,
    /// Creates the stages of the pipeline.
    pub stages: Arc<StageFactory>,
    /// Spawns the threads of the pipeline and the dispatcher.
    pub threads: Arc<dyn Threads>,
    /// This node.
    pub own: NodeId,
    /// Where others reach this manager.
    pub advertise_addr: String,
    /// The members that advertise a different address from the one in the log.
    pub moved: watch::Receiver<Addresses>,
    /// The node's state directory.
    pub state_dir: PathBuf,
    /// The initial objects of a new cluster.
    pub seed: Option<Seed>,
    /// Whether this manager has forced a new cluster, and has yet to record that.
    pub is_forced: AtomicBool,
    /// Publishes whether this manager is the leader and ready to serve.
    pub ready: watch::Sender<bool>,
}

impl Leader {
    /// Runs the leader's components whenever this manager is elected, until `stop` is cancelled.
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
            if matches!(end, EndReason::NotMigrated(_)) {
                tracing::error!(term, why = %end, "leadership ended");
            } else {
                tracing::info!(term, why = %end, "leadership ended");
            }

            if end.transfers_leadership()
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

    /// Returns the last log index, after all earlier proposals have been appended or refused.
    async fn end_of_log(&self) -> u64 {
        // Proposals for term 0 are always refused, so they serve as barriers. After the first,
        // earlier proposals are processed. After the second, the status reflects them.
        for _ in 0..2 {
            while let Err(ProposeError::Overloaded) = self.handle.propose(0, Bytes::new()).await {
                tokio::time::sleep(LEADERSHIP_PAUSE).await;
            }
        }
        self.handle.status().borrow().last
    }

    /// Runs one leadership and returns why it ended, or `None` if the manager is stopping.
    async fn lead(&self, leadership: Leadership, stop: &CancellationToken) -> Option<EndReason> {
        let _guard = StepDownGuard::begin(&self.store, leadership);
        self.logs.reset();

        let migrate = migration::run(&self.store, &*self.quorum, leadership, &self.state_dir);
        let migrated = tokio::select! {
            migrated = migrate => migrated,
            () = wait_until_deposed(self.handle.status(), leadership) => Err(EndReason::Deposed),
            () = stop.cancelled() => return None,
        };
        if let Err(end) = migrated {
            return Some(end);
        }

        if let Err(why) = seed::bootstrap(&self.store, self.seed.as_ref(), self.own).await {
            return Some(EndReason::Refused(why));
        }
        if let Err(why) = self.record_forced_cluster().await {
            return Some(EndReason::Refused(why));
        }

        let (proposals, outcomes) = mpsc::channel(OUTCOMES_QUEUE);
        let mut components = JoinSet::new();
        self.spawn_threads(&mut components, leadership, proposals);
        self.spawn_controllers(&mut components, leadership);
        components.spawn(async move {
            watch_outcomes(outcomes).await;
            "watch over proposals"
        });

        self.ready.send_replace(true);
        let end = tokio::select! {
            () = wait_until_deposed(self.handle.status(), leadership) => Some(EndReason::Deposed),
            why = self.store.wait_for_refusal(leadership) => Some(EndReason::Refused(why)),
            () = self.wait_until_clock_lags(leadership) => Some(EndReason::Behind),
            ended = components.join_next() => Some(EndReason::Lost(match ended {
                Some(Ok(name)) => name,
                _ => "a part that panicked",
            })),
            () = stop.cancelled() => None,
        };

        // Stop serving as the leader at once, however long the components take to stop.
        self.ready.send_replace(false);
        // Stepping down also stops the pipeline's thread.
        self.store.step_down();
        components.shutdown().await;
        end
    }

    /// Begins a new epoch before any task can start, because a forced log may lack changes.
    async fn record_forced_cluster(&self) -> Result<(), String> {
        if self.is_forced.load(Ordering::Relaxed) {
            let written = self.store.write(|draft: &mut cluster_state::Draft| {
                control::ingress::dns::take_over(draft, raft_store::clock::now())?;
                control::volume::generations::begin_epoch(draft)
            });
            written.await.map_err(|error| error.to_string())?;
            self.is_forced.store(false, Ordering::Relaxed);
        }
        Ok(())
    }

    fn spawn_controllers(&self, components: &mut JoinSet<&'static str>, leadership: Leadership) {
        let roles = RoleManager { quorum: self.quorum.clone(), local_node: self.own };
        self.spawn(components, roles);

        let handover = WitnessHandover {
            quorum: self.quorum.clone(),
            local_node: self.own,
            past: self.past_offers.clone(),
        };
        self.spawn(components, handover);

        let addresses = AddressRecorder {
            handle: self.handle.clone(),
            advertise_addr: self.advertise_addr.clone(),
            moved: self.moved.clone(),
        };
        self.spawn(components, addresses);

        let node_clocks = self.dispatch.node_clocks.clone();
        *node_clocks.offsets() = ClockOffsets::default();
        self.spawn(components, ClockLeadRecorder { leadership, local_node: self.own, node_clocks });

        self.spawn(components, FeatureLevel::new(self.quorum.clone()));
        self.spawn(components, CertificateExpiry::default());
        self.spawn(components, RootRotation::new());
        self.spawn(components, token_expiry::TokenExpiry);
        self.spawn(components, DownNodeRemoval::new(self.quorum.clone()));
        self.spawn(components, RebootQueue { quorum: self.quorum.clone() });

        self.spawn(components, AddressHolders);
        self.spawn(components, AddressProviders::default());
        self.spawn(components, RouteCertificates::default());
        self.spawn(components, DnsRecords::new(self.own));

        self.spawn(components, self.logs.clone());
        self.spawn(components, LogKeepers::new(self.quorum.clone()));
        self.one_offs.reset();
        self.spawn(components, self.one_offs.clone());
        self.spawn(components, retention::Retention);
        self.spawn(components, copies::StackCopies);
        self.spawn(components, LearnerPromotion::new(self.handle.clone()));
        self.scaling.begin(self.store.clock(leadership));
        self.spawn(components, Autoscaler::new(self.scaling.clone(), self.usage.clone()));
    }

    /// Waits until the leadership's clock lags behind a wall clock that most nodes agree with. The
    /// next leadership adopts that time for good.
    async fn wait_until_clock_lags(&self, leadership: Leadership) {
        loop {
            self.store.wait_until_clock_lags(leadership).await;
            if !self.dispatch.node_clocks.offsets().is_leader_wrong(self.own) {
                return;
            }
        }
    }

    fn spawn(&self, components: &mut JoinSet<&'static str>, controller: impl Controller) {
        components.spawn(Box::pin(drive(controller, self.store.clone())));
    }

    /// Starts the pipeline and the dispatcher, each on a thread of its own. Like every component,
    /// each returns its name when it exits.
    fn spawn_threads(
        &self,
        components: &mut JoinSet<&'static str>,
        leadership: Leadership,
        proposals: mpsc::Sender<Proposal>,
    ) {
        let store = self.store.clone();
        let stages = self.stages.clone();
        let plan = async move { pipeline::run(&store, leadership, stages, &proposals).await };
        let threads = self.threads.clone();
        components.spawn(async move {
            run_on_thread("pipeline", &*threads, plan).await;
            "pipeline"
        });

        // Queue calls from now on, so that an agent that connects early is not rejected.
        let (calls, service) = self.dispatch.open();
        let store = self.store.clone();
        let local_node = self.own;
        let threads = self.threads.clone();
        let managers = Managers::new(self.quorum.clone(), self.membership.clone());
        components.spawn(async move {
            // Drop the guard here and not on the thread, which may stay busy into the next
            // leadership.
            let _service = service;
            let dispatch = DispatchApi::lead(calls, store, managers, leadership, local_node);
            run_on_thread("dispatcher", &*threads, dispatch).await;
            "dispatcher"
        });
    }
}

/// Runs `work` on a dedicated thread and waits for it. Dropping the future cancels the work.
async fn run_on_thread(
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
        // Nothing is sent. The channel closes when the work finishes or panics.
        Ok(()) => drop(ended.await),
        Err(error) => tracing::error!(%error, name, "no thread could be started"),
    }
}

/// Steps down when dropped, so that the pipeline's thread exits even if the runtime shuts down.
struct StepDownGuard<'a>(&'a ReplicatedStore);

impl<'a> StepDownGuard<'a> {
    fn begin(store: &'a ReplicatedStore, leadership: Leadership) -> Self {
        store.become_leader(leadership);
        Self(store)
    }
}

impl Drop for StepDownGuard<'_> {
    fn drop(&mut self) {
        self.0.step_down();
    }
}

fn log_status(status: &Status) -> LogStatus {
    let leads = status.role == Role::Leader && status.stopped.is_none();
    LogStatus {
        leads: leads.then_some(status.term),
        ready_term: status.ready_term,
        applied: status.applied,
        has_free_space: status.disk != Disk::Full,
    }
}

/// Waits until a leadership begins. Returns `None` if the raft node has stopped.
async fn next_leadership(
    status: &mut watch::Receiver<Arc<Status>>,
    lifecycle: &mut LeaderLifecycle,
) -> Option<Leadership> {
    let mut begun = None;
    let is_decided = |status: &Arc<Status>| {
        begun = lifecycle.begin(&log_status(status));
        begun.is_some() || status.stopped.is_some()
    };
    drop(status.wait_for(is_decided).await);
    begun
}

async fn wait_until_deposed(mut status: watch::Receiver<Arc<Status>>, leadership: Leadership) {
    let is_deposed = |status: &Arc<Status>| leadership.is_deposed(&log_status(status));
    // An error means that the raft node is gone, which also ends the leadership.
    drop(status.wait_for(is_deposed).await);
}

/// Awaits the pipeline's proposals, so that refusals are detected.
async fn watch_outcomes(mut outcomes: mpsc::Receiver<Proposal>) {
    while let Some(outcome) = outcomes.recv().await {
        // The store ends the leadership after a refusal. An unknown outcome means that it has
        // already ended.
        let _handled_by_the_store = outcome.await;
    }
    // The pipeline has exited, which its own task reports.
    std::future::pending().await
}

#[cfg(test)]
mod tests;
