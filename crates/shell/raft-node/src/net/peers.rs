//! The links to all peers.
//!
//! No call blocks the raft thread.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use consensus::{Membership, Message, RaftId};
use disk_storage::SnapshotFile;
use tokio::runtime::Handle as Runtime;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tonic::metadata::errors::InvalidMetadataValue;

use super::address_book::{AddressBook, Addresses};
use super::link::{self, LinkContext, QUEUE_MESSAGES};
use super::metadata::CallMetadata;
use super::probe::{ProbeResult, probe};
use super::{Dial, snapshot_sender};
use crate::events::Event;
use crate::handle::PeerReports;
use crate::peers::Peers;

/// Peers reached over gRPC.
pub struct GrpcPeers {
    identity: Identity,
    dial: Arc<dyn Dial>,
    runtime: Runtime,
    reports: OnceLock<PeerReports>,
    table: Mutex<Table>,
    moved: watch::Sender<Addresses>,
    notifiable: watch::Sender<BTreeSet<RaftId>>,
}

/// The identity that this member presents to its peers.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The cluster ID.
    pub cluster_id: String,
    /// This member.
    pub raft_id: RaftId,
    /// Where its peers reach it, `host:port`.
    pub addr: String,
}

#[derive(Default)]
struct Table {
    book: AddressBook,
    links: BTreeMap<RaftId, Link>,
    /// The address of each member's last rejected duplicate, which avoids repeated log lines.
    copies: Addresses,
}

struct Link {
    context: LinkContext,
    queue: mpsc::Sender<Message>,
    snapshot: Option<JoinHandle<()>>,
}

impl std::fmt::Debug for GrpcPeers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GrpcPeers").field("identity", &self.identity).finish_non_exhaustive()
    }
}

// === impl GrpcPeers ===

impl GrpcPeers {
    /// Creates the peer set of one member. Must be called inside a tokio runtime, which then runs
    /// the links.
    pub fn new(identity: Identity, dial: Arc<dyn Dial>) -> Result<Self, InvalidMetadataValue> {
        // Check now that the identity is valid gRPC metadata, so that no request fails on it later.
        CallMetadata::new(&identity, identity.raft_id)?;
        Ok(Self {
            identity,
            dial,
            runtime: Runtime::current(),
            reports: OnceLock::new(),
            table: Mutex::default(),
            moved: watch::Sender::default(),
            notifiable: watch::Sender::default(),
        })
    }

    /// Records the address of a caller that may not be in the membership yet.
    pub(super) fn learn(&self, member: RaftId, addr: &str) {
        self.table().book.learn(member, addr);
    }

    pub(super) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Checks a caller that advertises the new address `addr`. If the member still runs at its old
    /// address, the caller is a duplicate, and that old address is returned.
    pub(super) async fn original(&self, member: RaftId, addr: &str) -> Option<String> {
        let known = self.table().book.find(member).cloned().filter(|known| known != addr)?;
        let ProbeResult::Member(there) = probe(&*self.dial, &known).await else {
            return None;
        };
        // A machine with two addresses answers at the old one and advertises the new.
        if there.raft_id != member.get() || there.addr == addr {
            return None;
        }
        let before = self.table().copies.insert(member, addr.to_owned());
        if before.as_deref() != Some(addr) {
            tracing::warn!(original = known, copy = addr, "a copy of a running manager is refused");
        }
        Some(known)
    }

    /// Probes a member whose stream has ended, and reports it if its process has exited.
    pub(super) fn probe_for_exit(&self, member: RaftId) {
        let addr = self.table().book.find(member).cloned();
        let (Some(addr), Some(reports)) = (addr, self.reports.get().cloned()) else {
            return;
        };
        let dial = self.dial.clone();
        self.runtime.spawn(async move {
            if let ProbeResult::Unreachable = probe(&*dial, &addr).await {
                reports.events.send(Event::PeerExited(member));
            }
        });
    }

    /// Records the address that a member advertises.
    pub(super) fn record_advertised(&self, member: RaftId, addr: &str) {
        let mut table = self.table();
        table.book.record_advertised(member, addr);
        self.publish_moved(&table);
    }

    /// Records a member's address as reported by a third party.
    pub(super) fn record_hint(&self, member: RaftId, addr: &str) {
        self.table().book.record_hint(member, addr);
    }

    /// Subscribes to the advertised addresses that differ from the membership. The leader writes
    /// them to the log.
    pub fn moved(&self) -> watch::Receiver<Addresses> {
        self.moved.subscribe()
    }

    /// Subscribes to the removed members that may be notified. Other removed members must not be,
    /// because their votes may still be needed.
    pub(super) fn notifiable(&self) -> watch::Receiver<BTreeSet<RaftId>> {
        self.notifiable.subscribe()
    }

    /// Publishes the changed addresses. It takes the locked table, so that updates are published in
    /// order.
    fn publish_moved(&self, table: &Table) {
        self.moved.send_if_modified(|shown| {
            let differs = shown != table.book.moved();
            if differs {
                shown.clone_from(table.book.moved());
            }
            differs
        });
    }

    /// Runs `act` on the link to `to`, creating the link if it is missing or the address has
    /// changed. Returns `false` if the member has no known address.
    fn with_link(&self, to: RaftId, act: impl FnOnce(&mut Link)) -> bool {
        let Some(reports) = self.reports.get() else {
            return false;
        };
        let mut table = self.table();
        let Some(addr) = table.book.find(to).cloned() else {
            return false;
        };
        if table.links.get(&to).is_none_or(|link| link.context.addr != addr) {
            let Ok(metadata) = CallMetadata::new(&self.identity, to) else {
                return false;
            };
            let (dial, reports) = (self.dial.clone(), reports.clone());
            let context = LinkContext { metadata, addr, dial, reports };
            table.links.insert(to, Link::start(&self.runtime, context));
        }
        table.links.get_mut(&to).map(act).is_some()
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn report_unreachable(&self, member: RaftId) {
        if let Some(reports) = self.reports.get() {
            reports.unreachable(member);
        }
    }
}

impl Peers for GrpcPeers {
    fn attach(&self, reports: PeerReports) {
        // Only the first raft node is attached. A second one would send under the wrong ID.
        let _first = self.reports.set(reports);
    }

    fn membership(&self, membership: &Membership) {
        let mut table = self.table();
        table.book.set_membership(membership);
        self.publish_moved(&table);
        let Table { book, links, .. } = &mut *table;
        links.retain(|id, _| book.knows(*id));
    }

    fn connect(&self, member: RaftId) {
        self.with_link(member, |_| {});
    }

    fn send(&self, to: RaftId, messages: Vec<Message>) {
        let mut queued = true;
        let linked = self.with_link(to, |link| {
            for message in messages {
                queued &= link.queue.try_send(message).is_ok();
            }
        });
        if !linked || !queued {
            self.report_unreachable(to);
        }
    }

    fn send_snapshot(&self, to: RaftId, message: Message, file: SnapshotFile) {
        let linked = self.with_link(to, |link| {
            if let Some(previous) = link.snapshot.take() {
                previous.abort();
            }
            let transfer = snapshot_sender::run(link.context.clone(), message, file);
            link.snapshot = Some(self.runtime.spawn(transfer));
        });
        if !linked && let Some(reports) = self.reports.get() {
            reports.snapshot(to, false);
        }
    }

    fn notify_removed(&self, member: RaftId) {
        // `RaftService` watches this set, and sends the notice on the removed member's incoming
        // stream.
        self.notifiable.send_if_modified(|notifiable| notifiable.insert(member));
    }

    fn close(&self) {
        self.table().links.clear();
    }
}

// === impl Link ===

impl Link {
    fn start(runtime: &Runtime, context: LinkContext) -> Self {
        let (queue, receiver) = mpsc::channel(QUEUE_MESSAGES);
        runtime.spawn(link::run(context.clone(), receiver));
        Self { context, queue, snapshot: None }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        // The message task exits once its queue is closed and empty, so a removed member still
        // receives the last message, which commits its removal.
        if let Some(snapshot) = self.snapshot.take()
            && !snapshot.is_finished()
        {
            snapshot.abort();
            // Raft sends the member nothing else until it knows the snapshot's outcome.
            self.context.reports.snapshot(self.context.metadata.to, false);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::time::Duration;

    use consensus::{Member, MessageKind, SnapshotMeta};
    use disk_storage::SnapshotStore;
    use tonic::transport::Channel;

    use super::*;
    use crate::api::SnapshotSource;
    use crate::events;
    use crate::net::DialError;
    use crate::snapshotter;

    /// A dialer that never completes.
    struct HangingDial;

    impl Dial for HangingDial {
        fn dial(
            &self,
            _addr: &str,
        ) -> Pin<Box<dyn Future<Output = Result<Channel, DialError>> + Send>> {
            Box::pin(std::future::pending())
        }
    }

    struct EmptySnapshot;

    impl SnapshotSource for EmptySnapshot {
        fn write_to(&self, _out: &mut dyn std::io::Write) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn a_transfer_that_ends_because_its_receiver_moved_is_reported_as_failed() {
        let id = |n| RaftId::new(n).unwrap();
        let identity =
            Identity { cluster_id: "c".to_owned(), raft_id: id(1), addr: "a".to_owned() };
        let peers = GrpcPeers::new(identity, Arc::new(HangingDial)).unwrap();
        let (events, mut reported) = events::channel();
        peers.attach(PeerReports { events });
        let receiver = Member { raft_id: id(2), node_id: "n2".to_owned(), addr: "b".to_owned() };
        let mut membership = Membership::default();
        membership.members.insert(id(2), receiver);
        peers.membership(&membership);

        let dir = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(dir.path()).unwrap();
        let meta = SnapshotMeta { index: 7, term: 1, membership };
        let info = snapshotter::write_file(&store, meta, &EmptySnapshot).unwrap();
        let message = |kind| Message::empty(kind, id(1), id(2), 1);
        let file = store.file(&info).unwrap();
        peers.send_snapshot(id(2), message(MessageKind::Snapshot), file);
        peers.record_advertised(id(2), "elsewhere");
        peers.send(id(2), vec![message(MessageKind::Heartbeat)]);
        let event = tokio::time::timeout(Duration::from_secs(10), reported.recv()).await;
        assert!(matches!(event, Ok(Some(Event::SnapshotSent { to, ok: false })) if to == id(2)));
    }
}
