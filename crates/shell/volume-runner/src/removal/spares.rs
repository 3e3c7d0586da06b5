//! Keeps the spares of a node: deletes them when that is due, and tells the leader about them.
//!
//! A spare goes when the leader says so and the node's own record agrees, or when its disk is
//! almost full. One that the leader does not name is reported, and never deleted for that reason.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use executor::VolumeStorage;
use rpc::v1::volumes_client::VolumesClient;
use tokio::sync::{Mutex, RwLock, RwLockReadGuard, watch};
use tokio::time::timeout;
use types::removal::is_spare;
use wire::swarm::v1::removal_record::Spare as SpareState;
use wire::swarm::v1::report_spare_request::News;
use wire::swarm::v1::{ReportSpareRequest, SpareOrder};

use super::parked::{self, GroupMounts};
use super::record::{self, Clocks};
use crate::disk;
use crate::error::Result;
use crate::local_snapshot::store::must_make_room;
use crate::node::Node;

/// How often the spares and the free space are checked.
const CHECK_PERIOD: Duration = Duration::from_secs(5);

/// How often a node without spares looks for one.
const IDLE_PERIOD: Duration = Duration::from_secs(60);

/// The leader's orders by the names of their spares; `None` until a leader has answered.
pub(super) type Orders = Option<BTreeMap<String, SpareOrder>>;

/// What the jobs and the keeper of spares share.
#[derive(Default)]
pub(crate) struct Spares {
    orders: watch::Sender<Orders>,
    /// Jobs share it while they exchange directories. No deletion begins meanwhile.
    work: RwLock<()>,
    /// Held while parked data is copied into its spare.
    pub(super) saving: Mutex<()>,
}

/// Why a spare is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// It is empty, or its deletion was interrupted.
    Leftover,
    /// Its period has ended, or an admin has given it up.
    Ended,
    /// Its disk is almost full.
    FullDisk,
}

impl Spares {
    /// Takes note of a message from the leader.
    pub(crate) fn follow(&self, orders: &[SpareOrder]) {
        let new = Some(orders.iter().map(|order| (order.name.clone(), order.clone())).collect());
        self.orders.send_if_modified(|known| std::mem::replace(known, new) != *known);
    }

    /// Keeps all spares as they are while the guard lives.
    pub(super) async fn work(&self) -> RwLockReadGuard<'_, ()> {
        self.work.read().await
    }

    pub(super) fn changes(&self) -> watch::Receiver<Orders> {
        self.orders.subscribe()
    }

    fn order(&self, name: &str) -> Option<SpareOrder> {
        self.orders.borrow().as_ref()?.get(name).cloned()
    }
}

/// Keeps the spares of a node.
pub(crate) async fn maintain(node: &Node, mounts: &GroupMounts) -> ! {
    tokio::select! {
        never = Box::pin(keep(node)) => never,
        never = Box::pin(measure(node)) => never,
        never = Box::pin(parked::save_all(node, mounts)) => never,
    }
}

/// Waits until the leader's orders change, or it is time to look again anyway.
pub(super) async fn await_change(changes: &mut watch::Receiver<Orders>) {
    let _due_anyway = timeout(IDLE_PERIOD, changes.changed()).await;
}

async fn keep(node: &Node) -> ! {
    let mut changes = node.spares.orders.subscribe();
    let mut evicted = BTreeSet::new();

    loop {
        // The orders come first, so that a spare which they name is older than the list.
        let orders = changes.borrow_and_update().clone();
        let mut is_idle = orders.as_ref().is_none_or(BTreeMap::is_empty);

        if let Ok(mut spares) = list(node).await {
            is_idle &= spares.is_empty();
            evicted.extend(prune(node, &mut spares, |dir| must_make_room(node, dir)).await);
            if let Some(orders) = &orders {
                evicted.retain(|name| orders.contains_key(name));
                report(node, news(orders, &spares, &evicted)).await;
            }
        }

        let pause = if is_idle { IDLE_PERIOD } else { CHECK_PERIOD };
        let _due_anyway = timeout(pause, changes.changed()).await;
    }
}

/// Returns the directory of each spare, by its name.
pub(super) async fn list(node: &Node) -> Result<BTreeMap<String, PathBuf>> {
    let volumes = node.volumes().list().await?.into_iter().filter(|volume| is_spare(&volume.name));
    Ok(volumes
        .filter_map(|volume| match volume.storage {
            VolumeStorage::Local(data) => Some((volume.name, data)),
            _ => None,
        })
        .collect())
}

/// Deletes the spares that have ended, and then the oldest ones while their disk is almost full.
/// Returns the names of the latter.
pub(super) async fn prune(
    node: &Node,
    spares: &mut BTreeMap<String, PathBuf>,
    is_almost_full: impl Fn(&Path) -> bool,
) -> Vec<String> {
    let now = Clocks::now();
    let cause = |name: &str, data: &Path, is_full: bool| {
        cause_of_deletion(node.spares.order(name).as_ref(), data, &now, is_full)
    };
    let mut candidates: Vec<_> = spares.clone().into_iter().collect();
    candidates.sort_by_cached_key(|(name, data)| {
        (cause(name, data, false).is_none(), record::removed_at(data))
    });

    let mut evicted = Vec::new();
    for (name, data) in candidates {
        let Ok(exclusive) = node.spares.work.try_write() else { break };
        let Some(cause) = cause(&name, &data, is_almost_full(&data)) else { continue };

        // Parked data would get a new spare. Its group may be frozen, or mounted elsewhere.
        if let Some(parked) = record::parking_place(&data) {
            let _it_expires_there = timeout(CHECK_PERIOD, record::condemn(&parked)).await;
        }
        let condemned = record::condemn(&data).await;
        if cause == Cause::FullDisk && condemned.is_ok() {
            tracing::warn!(
                volume = name,
                "deleting a removed volume because its disk is almost full"
            );
            evicted.push(name.clone());
        }

        // A job that starts again may want an empty spare, but never one that had data.
        let _exclusive = disk::is_empty(&data).then_some(exclusive);
        let deleted = match condemned {
            Ok(()) => node.volumes().remove(&name).await,
            failed => failed,
        };
        match deleted {
            Ok(()) => drop(spares.remove(&name)),
            Err(error) => tracing::warn!(volume = name, ?error, "cannot delete a removed volume"),
        }
    }
    evicted
}

/// Decides whether a spare is deleted now.
pub(super) fn cause_of_deletion(
    order: Option<&SpareOrder>,
    data: &Path,
    now: &Clocks,
    is_disk_full: bool,
) -> Option<Cause> {
    if order.is_some_and(|order| order.is_in_use) {
        return None;
    }
    let is_awaited = parked::is_awaited(data);
    if record::is_condemned(data) || (disk::is_empty(data) && !is_awaited) {
        return Some(Cause::Leftover);
    }

    match order.map(SpareOrder::state) {
        // After a failover, another node has saved the data.
        None if is_awaited && record::has_expired(data, now) => Some(Cause::Leftover),
        Some(SpareState::Discarded) => Some(Cause::Ended),
        Some(SpareState::Expired) if record::has_expired(data, now) => Some(Cause::Ended),
        _ => is_disk_full.then_some(Cause::FullDisk),
    }
}

/// Returns where the leader's orders differ from the disk.
pub(super) fn news(
    orders: &BTreeMap<String, SpareOrder>,
    spares: &BTreeMap<String, PathBuf>,
    evicted: &BTreeSet<String>,
) -> Vec<ReportSpareRequest> {
    let about = |name: &String, news| ReportSpareRequest { name: name.clone(), news: Some(news) };

    let missing = orders.keys().filter(|name| !spares.contains_key(*name)).map(|name| {
        about(name, if evicted.contains(name) { News::Evicted(true) } else { News::Gone(true) })
    });
    let unknown = spares
        .iter()
        .filter(|(name, data)| !orders.contains_key(*name) && !disk::is_empty(data))
        .filter_map(|(name, data)| Some(about(name, News::Found(record::read(data)?))));
    missing.chain(unknown).collect()
}

/// Sends reports until one finds no leader. The next check repeats those that had no effect.
async fn report(node: &Node, reports: Vec<ReportSpareRequest>) {
    for request in reports {
        let sent = async { VolumesClient::new(node.channel().await).report_spare(request).await };
        match timeout(CHECK_PERIOD, Box::pin(sent)).await {
            Ok(Ok(_)) => {}
            Ok(Err(status)) => tracing::debug!(error = status.message(), "cannot report a spare"),
            Err(_) => return,
        }
    }
}

/// Reports the sizes of new spares. That reads every directory, so no removal waits for it.
async fn measure(node: &Node) -> ! {
    let mut changes = node.spares.orders.subscribe();
    loop {
        let orders = changes.borrow_and_update().clone().unwrap_or_default();
        for order in orders.values().filter(|order| !order.is_measured) {
            report_size(node, &order.name).await;
        }
        await_change(&mut changes).await;
    }
}

/// Reports the size of a spare that has its data. The leader then lets its replication group go.
pub(super) async fn report_size(node: &Node, name: &str) {
    let Ok(Some(data)) = node.volumes().directory(name).await else { return };
    if parked::is_awaited(&data) || disk::sync_parents(data.clone(), data.clone()).await.is_err() {
        return;
    }
    let Ok(bytes) =
        tokio::task::spawn_blocking(move || crate::disk::usage(&data, None).bytes).await
    else {
        return;
    };

    // The leader takes 0 for a size that is unknown.
    let news = Some(News::Bytes(bytes.max(1)));
    report(node, vec![ReportSpareRequest { name: name.to_owned(), news }]).await;
}

/// Reports a spare, unless the leader has named it.
pub(super) async fn report_found(node: &Node, name: &str, data: &Path) {
    if node.spares.order(name).is_none()
        && let Some(record) = record::read(data)
    {
        let news = Some(News::Found(record));
        report(node, vec![ReportSpareRequest { name: name.to_owned(), news }]).await;
    }
}
