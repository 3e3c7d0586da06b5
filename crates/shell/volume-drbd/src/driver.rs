//! Runs a follower for each replication group, and assembles the node's report.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dataplane::LazyPlane;
use executor::{BoxFuture, Executor};
use tokio::sync::watch;
use tokio::task::{self, JoinSet};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::transport::Channel;
use types::id::ReplicationGroupId;
use types::replication::NodeReport;
use types::{ClusterId, NodeId};

use crate::damage::Damage;
use crate::files::{Result, blocking};
use crate::follower::{Follower, Orders, Reports};
use crate::images::{self, ImageErrors};
use crate::layout::Layout;
use crate::machine::Machine;
use crate::record::Stored;
use crate::session::Session;
use crate::volumes::Imports;
use crate::{backing, support};

/// The interval at which the node checks whether it can replicate, and its free space.
const CHECK_PERIOD: Duration = Duration::from_secs(30);

/// The same for the room of a node with a group that grows, because a growth may wait for it.
const ROOM_PERIOD: Duration = Duration::from_secs(2);

/// The same while the node starts, when its engine and its data plane may not be ready.
const FIRST_CHECKS: backoff::Backoff = backoff::Backoff::new(Duration::from_secs(1), CHECK_PERIOD);

const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// The free space is reported in multiples of this.
const FREE_BYTES_UNIT: u64 = 16 << 20;

/// A smaller change of the free space is not worth a write to the cluster state.
const FREE_BYTES_CHANGE_MIN: u64 = 256 << 20;

/// The configuration of the driver.
#[derive(Debug)]
pub struct Config {
    /// The node's cluster.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
    /// The node's state directory. The copies are in a directory beside it.
    pub state_dir: PathBuf,
    /// The executor that manages the node's volumes.
    pub executor: Arc<dyn Executor>,
    /// The data plane, which carries DRBD's traffic.
    pub plane: Arc<LazyPlane>,
    /// The connection of the agent's session, while it has one.
    pub session: watch::Receiver<Option<Channel>>,
}

struct Driver {
    config: Config,
    layout: Layout,
    orders: watch::Receiver<Orders>,
    copies: watch::Sender<Reports>,
    image_errors: watch::Receiver<ImageErrors>,
    report: watch::Sender<Option<NodeReport>>,
    followers: JoinSet<()>,
    followed: HashMap<task::Id, ReplicationGroupId>,
    /// The groups whose records cannot be read, with the cause. They are left as they are.
    unreadable: BTreeMap<ReplicationGroupId, String>,
    unsupported: String,
    free_bytes: u64,
    room_bytes: u64,
    started: Instant,
}

/// Follows the orders for this node until the future is dropped. That leaves DRBD running.
pub async fn run(config: Config) -> ! {
    // Such a node has no inventory, so the leader would refuse each of its reports.
    if config.executor.volumes().is_none() {
        std::future::pending::<!>().await;
    }

    let cluster = config.cluster;
    let channels = config.session.clone();

    let (images, wanted_images) = watch::channel(Vec::new());
    let (errors, image_errors) = watch::channel(ImageErrors::new());
    let executor = config.executor.clone();
    let fetch = move |spec| -> BoxFuture<'static, Result<()>> {
        let executor = executor.clone();
        Box::pin(async move { executor.fetch_image(&spec).await.map_err(|why| why.to_string()) })
    };

    // The session receives orders from the leader and sends reports. The driver does the rest.
    let orders = watch::Sender::default();
    let report = watch::Sender::default();
    let reports = report.subscribe();
    let layout = Layout::new(&config.state_dir, cluster);

    let executor = config.executor.clone();
    let storage = layout.storage.clone();
    let room = images::keep_room(&*executor, &storage, orders.subscribe(), images.subscribe());

    let driver = Driver {
        layout,
        config,
        orders: orders.subscribe(),
        copies: watch::Sender::default(),
        image_errors,
        report,
        followers: JoinSet::new(),
        followed: HashMap::new(),
        unreadable: BTreeMap::new(),
        unsupported: String::new(),
        free_bytes: 0,
        room_bytes: 0,
        started: Instant::now(),
    };
    let session = Session { cluster, orders, images, report: reports };

    tokio::select! {
        never = Box::pin(driver.run()) => never,
        never = Box::pin(session.run(channels)) => never,
        never = Box::pin(images::keep(wanted_images, errors, fetch)) => never,
        never = Box::pin(room) => never,
    }
}

impl Driver {
    async fn run(mut self) -> ! {
        let mut copies = self.copies.subscribe();
        let mut delays = FIRST_CHECKS;
        let mut next_check = Instant::now();

        // A report without a copy would tell the leader that the copy is gone.
        while let Err(error) = self.adopt_stored().await {
            tracing::warn!(error, "cannot list the copies of replicated volumes");
            sleep(CHECK_PERIOD).await;
        }

        loop {
            if Instant::now() >= next_check {
                self.check().await;
                next_check = Instant::now() + delays.next_delay();
            }

            self.follow_ordered().await;
            let mut current = copies.borrow_and_update().clone();
            self.add_image_errors(&mut current);

            let may_grow = current.values().any(|copy| copy.spec.grows());
            if may_grow {
                self.room_bytes = settle_below(self.room_bytes, self.measure(backing::room_bytes));
            }
            self.publish(current);

            tokio::select! {
                Ok(()) = self.orders.changed() => {}
                Ok(()) = copies.changed() => {}
                Ok(()) = self.image_errors.changed() => {}
                Some(ended) = self.followers.join_next_with_id() => {
                    let id = ended.as_ref().map_or_else(task::JoinError::id, |(id, ())| *id);
                    self.followed.remove(&id);
                }
                () = sleep_until(next_check) => {}
                () = sleep(ROOM_PERIOD), if may_grow => {}
            }
        }
    }

    fn add_image_errors(&mut self, copies: &mut Reports) {
        for (id, error) in self.image_errors.borrow_and_update().iter() {
            if let Some(copy) = copies.get_mut(id)
                && copy.spec.standby == Some(self.config.node)
                && copy.error.is_empty()
            {
                copy.error.clone_from(error);
            }
        }
    }

    async fn adopt_stored(&mut self) -> Result<()> {
        for id in self.layout.replication_groups()? {
            self.follow(id).await;
        }
        Ok(())
    }

    async fn follow_ordered(&mut self) {
        let orders = self.orders.borrow_and_update().clone();
        for (id, order) in orders {
            let has_copy = self.copies.borrow().contains_key(&id);
            if (has_copy || !order.is_obsolete) && !self.unreadable.contains_key(&id) {
                self.follow(id).await;
            }
        }
    }

    /// Starts the follower of a group, unless it runs. Its first report exists on return.
    async fn follow(&mut self, id: ReplicationGroupId) {
        if self.followed.values().any(|followed| *followed == id) {
            return;
        }

        let dirs = self.layout.copy(id);
        let cluster = self.layout.cluster;
        let dir = dirs.storage.clone();
        let stored = match blocking(move || Stored::load(&dir, cluster)).await {
            Ok(stored) => stored,
            Err(error) => {
                if self.unreadable.insert(id, error.clone()).is_none() {
                    tracing::error!(group = %id, error, "cannot read the record of a copy");
                }
                return;
            }
        };
        self.unreadable.remove(&id);

        let node = self.config.node;
        let host = Arc::new(Machine {
            cluster,
            dirs,
            executor: Some(self.config.executor.clone()),
            link: Some((node, self.config.plane.clone())),
            imports: Imports::default(),
            damage: Damage::default(),
        });
        let mut follower =
            Follower::new((id, node), host, stored, self.copies.clone(), self.started);
        follower.report(None).await;

        let task = self.followers.spawn(follower.run(self.orders.clone()));
        self.followed.insert(task.id(), id);
    }

    async fn check(&mut self) {
        for id in Vec::from_iter(self.unreadable.keys().copied()) {
            self.follow(id).await;
        }
        let Config { state_dir, executor, plane, .. } = &self.config;
        let checked = timeout(CHECK_TIMEOUT, support::obstacle(state_dir, &**executor, plane));
        let slow = |_| Some("the check of the drbd module does not end".to_owned());
        self.unsupported = checked.await.unwrap_or_else(slow).unwrap_or_default();
        self.free_bytes = settle(self.free_bytes, self.measure(backing::free_bytes));
        self.room_bytes = settle_below(self.room_bytes, self.measure(backing::room_bytes));
    }

    fn measure(&self, space: fn(&Path) -> Result<u64>) -> u64 {
        if !self.unsupported.is_empty() {
            return 0;
        }
        let free = space(support::nearest_existing(&self.layout.storage));
        free.unwrap_or(0) / FREE_BYTES_UNIT * FREE_BYTES_UNIT
    }

    fn publish(&mut self, copies: Reports) {
        let node = self.config.node;
        // An unreadable record may belong to a device that still uses the link.
        if self.unreadable.is_empty() || !copies.is_empty() {
            let peers = copies.values().filter_map(|copy| copy.spec.peer_of(node));
            self.config.plane.set_replication_peers(node, peers.collect());
        }

        // Measure the free space again whenever the copies have changed in size.
        let allocated = |copies: &Reports| copies.values().map(|copy| copy.size).sum::<u64>();
        let before = self.report.borrow().as_ref().map(|report| allocated(&report.copies));
        if before != Some(allocated(&copies)) {
            self.free_bytes = self.measure(backing::free_bytes);
            self.room_bytes = settle_below(0, self.measure(backing::room_bytes));
        }

        let damaged = self.unreadable.values().next().map(|error| {
            format!("{error}\nhint: upgrade swarmd, or move the file's directory away")
        });
        let report = Some(NodeReport {
            epoch: 0,
            unsupported: damaged.unwrap_or_else(|| self.unsupported.clone()),
            free_bytes: self.free_bytes,
            room_bytes: Some(self.room_bytes),
            copies,
        });
        let update = |old: &mut _| std::mem::replace(old, report.clone()) != report;
        self.report.send_if_modified(update);
    }
}

/// Keeps the reported free space until the measured one differs enough from it.
fn settle(reported: u64, measured: u64) -> u64 {
    let tolerance = (reported / 10).max(FREE_BYTES_CHANGE_MIN);
    if reported > 0 && reported.abs_diff(measured) <= tolerance { reported } else { measured }
}

/// Like [`settle`], but never reports more than was measured, because a growth may take all of it.
fn settle_below(reported: u64, measured: u64) -> u64 {
    let is_close = (measured - measured / 8..=measured).contains(&reported);
    if is_close { reported } else { measured - measured / 16 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_changes_of_the_free_space_are_not_reported_until_they_add_up() {
        let (mut reported, mut changes) = (0, Vec::new());
        for gibibytes in [100, 101, 99, 100, 95, 91, 89, 90, 88, 0] {
            let next = settle(reported, gibibytes << 30);
            changes.extend((next != reported).then_some(next >> 30));
            reported = next;
        }
        assert_eq!(changes, [100, 89, 0]);
    }

    #[test]
    fn the_reported_room_is_never_more_than_there_is() {
        let mut reported = 0;

        let history = [160, 155, 170, 149, 320, 0].map(|gibibytes: u64| {
            reported = settle_below(reported, gibibytes << 30);
            reported >> 30
        });

        assert_eq!(history, [150, 150, 150, 139, 300, 0]);
    }
}
