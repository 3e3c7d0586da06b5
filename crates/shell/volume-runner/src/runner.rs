//! Watches the operations that are assigned to this node, and runs a job for each.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use executor::Executor;
use rpc::v1::backups_client::BackupsClient;
use tokio::sync::{Mutex, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;
use tonic::transport::Channel;
use types::operation::Phase;
use types::{Operation, OperationId};
use wire::swarm::v1::{OperationOrder, WatchOperationsRequest};

use crate::error::Result;
use crate::execute::execute;
use crate::job::Job;
use crate::journal::Journal;
use crate::local_snapshot::store::{self, Store};
use crate::moment::Seat;
use crate::node::{Dial, Node, RETRY_DELAY};
use crate::queue::Queue;
use crate::removal::parked::GroupMounts;
use crate::removal::spares::{self, Spares};

/// The delay before a failed cleanup is retried.
const CLEANUP_RETRY_DELAY: Duration = Duration::from_secs(30);

/// How long a stopping daemon waits for jobs to resume containers and to end restic.
const STOP_TIMEOUT: Duration = Duration::from_secs(4);

/// The configuration of the runner.
#[derive(Debug)]
pub struct Config {
    /// The executor that manages the node's volumes.
    pub executor: Arc<dyn Executor>,
    /// The address of the Docker Engine for the pause guard, if it is not the default.
    pub docker_host: Option<String>,
    /// The directory of the journals, created on first use.
    pub dir: PathBuf,
    /// The directory in which a manager keeps the blobs of stored images.
    pub image_dir: PathBuf,
    /// The connection of the agent's session, while it has one.
    pub session: watch::Receiver<Option<Channel>>,
    /// Opens the connections that carry the data of moves.
    pub dial: Dial,
    /// Finds the file systems of the node's replication groups.
    pub group_mounts: GroupMounts,
}

/// The runner's side of a job.
struct Running {
    phase: watch::Sender<Phase>,
    writers: watch::Sender<Vec<wire::swarm::v1::SnapshotImage>>,
    has_setback: watch::Sender<bool>,
    cancel: CancellationToken,
    task: JoinHandle<()>,
}

struct Runner {
    node: Arc<Node>,
    jobs: BTreeMap<OperationId, Running>,
    /// The operations whose journals an earlier daemon left behind. The first list of orders from
    /// the leader decides which are resumed and which are cleaned up.
    inherited: BTreeSet<OperationId>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// Runs the operations of this node until `stop` is set.
pub async fn run(config: Config, stop: CancellationToken) {
    let mut runner = Runner {
        inherited: Journal::all(&config.dir).into_iter().collect(),
        node: Arc::new(Node {
            executor: config.executor,
            docker_host: config.docker_host,
            snapshots: Store::new(&config.dir),
            spares: Spares::default(),
            dir: config.dir,
            image_dir: config.image_dir,
            queue: Queue::new(),
            dial: config.dial,
            session: config.session,
        }),
        jobs: BTreeMap::new(),
        tasks: TaskTracker::new(),
        stop: stop.clone(),
    };

    let node = runner.node.clone();
    tokio::select! {
        () = stop.cancelled() => {}
        never = Box::pin(runner.watch_sessions()) => never,
        never = Box::pin(store::maintain(&node)) => never,
        never = Box::pin(spares::maintain(&node, &config.group_mounts)) => never,
    }

    runner.tasks.close();
    let _the_journals_remain = timeout(STOP_TIMEOUT, runner.tasks.wait()).await;
}

impl Runner {
    async fn watch_sessions(&mut self) -> ! {
        self.resume_containers().await;
        let mut session = self.node.session.clone();
        loop {
            let channel = session.borrow_and_update().clone();
            let is_ended = tokio::select! {
                changed = session.changed() => changed.is_err(),
                never = self.listen(channel) => never,
            };
            if is_ended {
                std::future::pending::<!>().await;
            }
        }
    }

    /// Resumes the containers that an earlier daemon left paused, without waiting for a manager.
    async fn resume_containers(&self) {
        for id in &self.inherited {
            let Ok(mut journal) = Journal::open(&self.node.dir, *id) else {
                continue;
            };
            while journal.resume(self.node.volumes()).await.is_err() {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn listen(&mut self, channel: Option<Channel>) -> ! {
        while let Some(channel) = channel.clone() {
            if let Err(status) = self.read_orders(channel).await {
                tracing::debug!(error = status.message(), "cannot watch operations");
            }
            sleep(RETRY_DELAY).await;
        }
        std::future::pending().await
    }

    async fn read_orders(&mut self, channel: Channel) -> std::result::Result<(), Status> {
        let mut client = BackupsClient::new(channel);
        let mut stream = client.watch(WatchOperationsRequest {}).await?.into_inner();

        // A name can be used again, so a list holds only until the next, and while the stream does.
        let mut deletion = JoinSet::new();
        while let Some(message) = stream.message().await? {
            self.node.snapshots.follow(&message);
            self.node.spares.follow(&message.spares);
            deletion.shutdown().await;
            deletion.spawn(crate::discard::delete(self.node.clone(), message.discarded_volumes));
            self.apply_orders(message.orders);
        }
        Ok(())
    }

    fn apply_orders(&mut self, orders: Vec<OperationOrder>) {
        // An operation that is not in the list has ended.
        let mut ended = std::mem::take(&mut self.inherited);
        ended.extend(self.jobs.keys());

        // Backups that are captured in the same pause of their containers arrive in the same list,
        // and wait for each other at a barrier. Each clone of a `Seat` is one participant, as in a
        // wait group. This map holds an extra seat per barrier until the function returns, so that
        // an early job cannot pass the barrier before the other jobs have their seats.
        let mut barriers = BTreeMap::new();
        for mut order in orders {
            // An operation of an unknown kind is not accepted, and times out.
            let Some(Ok(operation)) = order.operation.take().map(Operation::try_from) else {
                continue;
            };
            ended.remove(&operation.id);
            if let Some(running) = self.jobs.get(&operation.id) {
                running.phase.send_replace(operation.phase);
                running.has_setback.send_replace(has_setback(&order));
                running.writers.send_replace(order.writers);
                continue;
            }

            // Orders with the same `captured_together` share a barrier. The first one creates it.
            let together = &order.captured_together;
            let seat = (!together.is_empty()).then(|| {
                let barrier = barriers.entry(together.clone());
                barrier.or_insert_with(|| Seat::first(operation.id)).clone()
            });
            self.start(operation, order, seat);
        }

        for id in ended {
            let job = self.jobs.remove(&id);
            self.tasks.spawn(retire(self.node.clone(), id, job, self.stop.clone()));
        }
    }

    fn start(&mut self, operation: Operation, order: OperationOrder, seat: Option<Seat>) {
        let id = operation.id;
        let cancel = self.stop.child_token();
        let (phase, seen) = watch::channel(operation.phase);
        let (writers, seen_writers) = watch::channel(order.writers.clone());
        let (has_setback, seen_setback) = watch::channel(has_setback(&order));
        let job = Job {
            node: self.node.clone(),
            operation,
            order,
            seat: Mutex::new(seat),
            phase: seen,
            writers: seen_writers,
            has_setback: seen_setback,
            cancel: cancel.clone(),
        };

        let task = self.tasks.spawn(Box::pin(execute(job)));
        let running = Running { phase, writers, has_setback, cancel, task };
        self.jobs.insert(id, running);
    }
}

fn has_setback(order: &OperationOrder) -> bool {
    order.history.as_ref().is_some_and(|known| known.has_setback)
}

/// Cancels the job of an operation that is no longer active, and cleans up after it.
async fn retire(node: Arc<Node>, id: OperationId, job: Option<Running>, stop: CancellationToken) {
    if let Some(job) = job {
        job.cancel.cancel();
        let _cleaned_up_below = job.task.await;
    }
    let clean_up = async {
        while let Err(error) = Box::pin(clean_up_journal(&node, id, &stop)).await {
            tracing::warn!(%id, ?error, "cannot clean up after an operation");
            sleep(CLEANUP_RETRY_DELAY).await;
        }
    };
    stop.run_until_cancelled(clean_up).await;
}

async fn clean_up_journal(node: &Node, id: OperationId, stop: &CancellationToken) -> Result<()> {
    crate::moves::send::clean_up(id).await?;
    // The source of a move has no journal, and its disk may have no room for one.
    if !Journal::all(&node.dir).contains(&id) {
        return Ok(());
    }
    let mut journal = Journal::open(&node.dir, id)?;
    journal.lock(stop).await?;
    journal.clean_up(node.volumes()).await?;
    journal.remove();
    Ok(())
}
