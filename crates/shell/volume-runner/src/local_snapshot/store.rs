//! Keeps track of a node's local snapshots, and deletes them.
//!
//! The files of a snapshot are beside those of each volume, and a record in the state directory
//! says where. A snapshot goes when the leader no longer lists it. The node also deletes snapshots
//! by itself when their disk fills up, even without a leader, and reports that afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rpc::v1::backups_client::BackupsClient;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;
use types::{Operation, OperationId};
use wire::swarm::v1 as pb;

use crate::disk::{self, DATA};
use crate::error::{Context, Error, Result};
use crate::journal::Journal;
use crate::node::Node;

/// How often the free space is checked.
const CHECK_PERIOD: Duration = Duration::from_secs(5);

/// The maximum size of the reserve: the tenth of a disk that snapshots leave free.
const RESERVE_BYTES_MAX: u64 = 5 << 30;

pub(super) const MISSING: &str = "the files of the snapshot no longer exist";
const EVICTED: &str = "it was deleted because the disk was almost full";

/// What a node knows about its part of one snapshot.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The directory of each volume's copy, by volume name. It is recorded before it is created.
    pub directories: BTreeMap<String, PathBuf>,
    /// Whether all pools are whole and durable, so that the copies can be built from them.
    pub is_captured: bool,
    /// Whether all copies are whole and durable.
    pub is_complete: bool,
}

/// What the leader has last said about the node's snapshots.
#[derive(Debug, Clone, Default)]
pub(super) struct Orders {
    /// Whether a leader has answered since the daemon started.
    is_known: bool,
    /// The finished snapshots.
    kept: BTreeSet<OperationId>,
    /// The snapshots that are being taken or restored.
    in_use: BTreeSet<OperationId>,
    /// The snapshots that all other nodes have captured.
    pub captured_elsewhere: BTreeSet<OperationId>,
}

/// The size and the free space of a disk, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Space {
    total: u64,
    free: u64,
}

impl Space {
    pub(super) fn of(dir: &Path) -> Result<Self> {
        let disk = rustix::fs::statvfs(dir).cannot_at("measure", dir)?;
        Ok(Self {
            total: disk.f_blocks.saturating_mul(disk.f_frsize),
            free: disk.f_bavail.saturating_mul(disk.f_frsize),
        })
    }

    /// Fails unless `bytes` more would leave the reserve free.
    pub(super) fn check(self, bytes: u64) -> Result<()> {
        let reserve = (self.total / 10).min(RESERVE_BYTES_MAX);
        if self.free >= bytes.saturating_add(reserve) {
            return Ok(());
        }

        let [bytes, free, reserve] =
            [bytes, self.free, reserve].map(|count| count.div_ceil(1 << 20));
        Err(Error::new(format!(
            "not enough disk space: it needs {bytes} MiB, and {reserve} MiB must stay free, \
             but the disk has only {free} MiB left"
        )))
    }
}

/// Whether the disk of a directory has less free space than the reserve.
pub(crate) fn is_almost_full(dir: &Path) -> bool {
    Space::of(dir).is_ok_and(|space| space.check(0).is_err())
}

/// Whether what a node keeps for an undo must give way on the disk of a directory. That cannot be
/// taken back, so the previews and drills that may have filled the disk go first.
pub(crate) fn must_make_room(node: &Node, dir: &Path) -> bool {
    is_almost_full(dir) && !node.executor.expects_space_from_copies()
}

/// Fails unless `bytes` more would leave the reserve free on the disk of a directory.
pub(crate) fn check_room(dir: &Path, bytes: u64) -> Result<()> {
    Space::of(dir)?.check(bytes)
}

/// The local snapshots of a node.
pub(crate) struct Store {
    /// The directory of the journals.
    journals: PathBuf,
    /// The directory of the records.
    records: PathBuf,
    orders: watch::Sender<Orders>,
}

impl Store {
    pub(crate) fn new(journals: &Path) -> Self {
        Self {
            journals: journals.to_owned(),
            records: journals.join("snapshots"),
            orders: watch::Sender::default(),
        }
    }

    /// Takes note of a message from the leader.
    pub(crate) fn follow(&self, message: &pb::OperationOrders) {
        let parse = |ids: &[String]| ids.iter().filter_map(|id| id.parse().ok()).collect();
        let in_use = message
            .orders
            .iter()
            .filter_map(|order| Operation::try_from(order.operation.clone()?).ok())
            .map(|operation| {
                operation.as_snapshot_restore().map_or(operation.id, |restore| restore.snapshot)
            });

        self.orders.send_replace(Orders {
            is_known: true,
            kept: parse(&message.kept_snapshots),
            in_use: in_use.collect(),
            captured_elsewhere: parse(&message.captured_elsewhere),
        });
    }

    pub(super) fn orders(&self) -> watch::Receiver<Orders> {
        self.orders.subscribe()
    }

    fn path(&self, id: OperationId) -> PathBuf {
        self.records.join(format!("{id}.json"))
    }

    pub(super) fn read(&self, id: OperationId) -> Result<Record> {
        let path = self.path(id);
        serde_json::from_slice(&fs::read(&path).cannot_at("read", &path)?).cannot_at("read", &path)
    }

    pub(super) async fn write(&self, id: OperationId, record: &Record) -> Result<()> {
        disk::create_private(&self.records)?;
        let path = self.path(id);
        let bytes = serde_json::to_vec(record).cannot_at("write", &path)?;
        super::blocking(move || crate::journal::replace(&path, &bytes))
            .await
            .cannot_at("write to", &self.records)
    }

    /// Deletes a snapshot, if it exists. That needs no free space.
    pub(super) async fn remove(&self, id: OperationId) -> Result<()> {
        let path = self.path(id);
        if !path.exists() {
            return Ok(());
        }

        for directory in self.read(id)?.directories.values() {
            // A copy that is partly deleted must never be restored.
            let data = directory.join(DATA);
            if data.exists() {
                fs::rename(&data, directory.join("gone")).cannot_at("remove", &data)?;
            }
            disk::remove(directory).await?;
        }
        fs::remove_file(&path).cannot_at("remove", &path)
    }

    /// Returns the IDs of all snapshots, oldest first.
    fn list(&self) -> Vec<OperationId> {
        let entries = self.records.read_dir().into_iter().flatten().flatten();
        let mut ids: Vec<_> = entries
            .filter_map(|entry| entry.file_name().to_str()?.strip_suffix(".json")?.parse().ok())
            .collect();
        ids.sort_by_cached_key(|id| {
            self.path(*id).metadata().and_then(|meta| meta.modified()).ok()
        });
        ids
    }

    /// Deletes the snapshots that the leader has given up, and then the oldest ones on disks that
    /// are almost full. Returns the latter.
    async fn prune(&self, is_almost_full: impl Fn(&Path) -> bool) -> Vec<OperationId> {
        let mut ids = self.list();
        ids.sort_by_cached_key(|id| self.orders.borrow().kept.contains(id));

        let mut evicted = Vec::new();
        for id in ids {
            // A canceled job may write until its journal is gone.
            let orders = self.orders.borrow().clone();
            if orders.in_use.contains(&id) || Journal::all(&self.journals).contains(&id) {
                continue;
            }

            let is_wanted = !orders.is_known || orders.kept.contains(&id);
            let directories = self.read(id).unwrap_or_default().directories;
            if is_wanted && !directories.values().any(|directory| is_almost_full(directory)) {
                continue;
            }

            match self.remove(id).await {
                Ok(()) if is_wanted => evicted.push(id),
                Ok(()) => {}
                Err(error) => tracing::warn!(%id, ?error, "cannot delete a snapshot"),
            }
        }
        evicted
    }

    /// Whether the files of a snapshot are gone. A disk that is not mounted yet would look the
    /// same, so the directory above them must exist.
    fn is_gone(&self, id: OperationId) -> bool {
        let is_missing = |path: &Path| matches!(path.try_exists(), Ok(false));
        let is_deleted = |directory: &PathBuf| {
            is_missing(&directory.join(DATA)) && directory.parent().is_some_and(Path::exists)
        };
        is_missing(&self.path(id))
            || self.read(id).is_ok_and(|record| record.directories.values().any(is_deleted))
    }
}

/// Deletes snapshots when that is due, and tells the leader of those that it still counts on.
pub(crate) async fn maintain(node: &Node) -> ! {
    let store = &node.snapshots;
    let mut orders = store.orders();
    let mut evicted = BTreeSet::new();

    loop {
        for id in store.prune(|dir| must_make_room(node, dir)).await {
            tracing::warn!(%id, "deleted a snapshot because its disk is almost full");
            evicted.insert(id);
        }

        let kept = orders.borrow().kept.clone();
        evicted.retain(|id| kept.contains(id));
        for id in kept.into_iter().filter(|id| store.is_gone(*id)) {
            let why = if evicted.contains(&id) { EVICTED } else { MISSING };
            let _repeated_later = timeout(CHECK_PERIOD, Box::pin(report_loss(node, id, why))).await;
        }

        let _due_anyway = timeout(CHECK_PERIOD, orders.changed()).await;
    }
}

async fn report_loss(node: &Node, id: OperationId, why: &str) {
    let request = pb::ReportOperationRequest {
        id: id.to_string(),
        phase: pb::OperationPhase::Failed.into(),
        outcome: Some(pb::OperationOutcome {
            message: why.to_owned(),
            ..pb::OperationOutcome::default()
        }),
    };
    if let Err(status) = BackupsClient::new(node.channel().await).report(request).await {
        tracing::debug!(%id, error = status.message(), "cannot report a deleted snapshot");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: OperationId = OperationId::MAX;
    const NEW: OperationId = OperationId::MIN;

    async fn store_with_two_snapshots(root: &Path) -> Store {
        let store = Store::new(root);
        for id in [OLD, NEW] {
            let directory = root.join(id.to_string());
            fs::create_dir_all(directory.join(DATA)).unwrap();
            let directories = [("data".to_owned(), directory)].into();
            store
                .write(id, &Record { directories, is_captured: true, is_complete: true })
                .await
                .unwrap();
        }

        fs::File::open(store.path(OLD)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        store
    }

    #[tokio::test]
    async fn a_snapshot_stays_until_a_leader_omits_it() {
        let root = tempfile::tempdir().unwrap();
        let store = store_with_two_snapshots(root.path()).await;
        store.prune(|_| false).await;
        assert_eq!(store.list(), [OLD, NEW]);

        store.follow(&pb::OperationOrders {
            kept_snapshots: vec![OLD.to_string()],
            ..pb::OperationOrders::default()
        });
        store.prune(|_| false).await;
        assert!(store.is_gone(NEW) && !store.is_gone(OLD));
        assert!(!root.path().join(NEW.to_string()).exists());
    }

    #[tokio::test]
    async fn a_full_disk_loses_its_oldest_snapshots_except_one_that_is_being_restored() {
        let root = tempfile::tempdir().unwrap();
        let store = store_with_two_snapshots(root.path()).await;
        assert_eq!(store.prune(|_| store.list().len() > 1).await, [OLD]);

        store.orders.send_modify(|orders| orders.in_use = [NEW].into());
        assert!(store.prune(|_| true).await.is_empty());
    }

    #[test]
    fn the_reserve_is_a_tenth_of_a_small_disk_and_limited_on_a_large_one() {
        for (total, free) in [(10 << 30, 2 << 30), (1000 << 30, 6 << 30)] {
            assert!(Space { total, free }.check(1 << 30).is_ok());
            assert!(Space { total, free: free - 1 }.check(1 << 30).is_err());
        }
    }
}
