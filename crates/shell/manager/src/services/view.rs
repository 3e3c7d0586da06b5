//! The view of the cluster that the authorization layer uses.

use std::sync::Arc;

use authority::UnknownNodes;
use cluster_state::Change;
use consensus::Role;
use raft_node::{Disk, Status};
use raft_store::ReplicatedStore;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use transport::{ClusterView, Leader, LeaderAddress, NodeMembership};
use types::access::Login;
use types::{ClusterId, NodeId};

/// A manager's view of its cluster.
pub struct View {
    cluster_id: ClusterId,
    store: Arc<ReplicatedStore>,
    leader: watch::Receiver<Leader>,
    access_changes: watch::Receiver<u64>,
    unknown_nodes: Arc<UnknownNodes>,
}

impl View {
    /// Creates the view. [`track_leader`] and [`track_access_changes`] feed the two receivers.
    pub fn new(
        cluster_id: ClusterId,
        store: Arc<ReplicatedStore>,
        leader: watch::Receiver<Leader>,
        access_changes: watch::Receiver<u64>,
        unknown_nodes: Arc<UnknownNodes>,
    ) -> Self {
        Self { cluster_id, store, leader, access_changes, unknown_nodes }
    }
}

impl ClusterView for View {
    fn cluster_id(&self) -> ClusterId {
        self.cluster_id
    }

    fn membership(&self, node_id: NodeId) -> NodeMembership {
        let membership = control::node::membership(&self.store.state(), node_id);
        // The leader remembers unknown callers, so that an operator can admit them.
        if membership == NodeMembership::Unknown && *self.leader.borrow() == Leader::Here {
            self.unknown_nodes.record(node_id);
        }
        membership
    }

    fn role(&self, login: Login) -> Option<types::access::Role> {
        let state = self.store.state();
        Some(state.user_of(login, raft_store::clock::now())?.role)
    }

    fn access_changes(&self) -> watch::Receiver<u64> {
        self.access_changes.clone()
    }

    fn leader(&self) -> watch::Receiver<Leader> {
        self.leader.clone()
    }
}

fn current_leader(status: &Status, ready: bool) -> Leader {
    if status.role == Role::Leader {
        // A leader that has a full disk and no successor rejects writes with the reason, but
        // continues to serve reads.
        let serves_reads = status.disk == Disk::Full && status.ready_term == Some(status.term);
        return if ready || serves_reads { Leader::Here } else { Leader::Unknown };
    }

    if let Some(member) = &status.leader
        && let Ok(node_id) = member.node_id.parse()
    {
        let addr = member.addr.clone();
        return Leader::Elsewhere(LeaderAddress { node_id, addr, term: status.term });
    }
    Leader::Unknown
}

/// Publishes the current leader to `out`, until `stop` is cancelled.
pub async fn track_leader(
    mut status: watch::Receiver<Arc<Status>>,
    mut ready: watch::Receiver<bool>,
    out: watch::Sender<Leader>,
    stop: CancellationToken,
) {
    loop {
        let newest = current_leader(&status.borrow_and_update(), *ready.borrow_and_update());
        out.send_if_modified(|published| {
            let changed = *published != newest;
            published.clone_from(&newest);
            changed
        });

        tokio::select! {
            changed = status.changed() => if changed.is_err() { return },
            changed = ready.changed() => if changed.is_err() { return },
            () = stop.cancelled() => return,
        }
    }
}

/// Increments `out` whenever a node's or user's access may have changed, until `stop` is cancelled.
pub async fn track_access_changes(
    store: Arc<ReplicatedStore>,
    out: watch::Sender<u64>,
    stop: CancellationToken,
) {
    let (_, mut cursor) = store.subscribe();
    loop {
        let changed = tokio::select! {
            state = cursor.next_where(affects_access) => state.is_some(),
            () = stop.cancelled() => false,
        };
        if !changed {
            return;
        }
        out.send_modify(|version| *version += 1);
    }
}

fn affects_access(change: &Change) -> bool {
    let Change::Node(diff) = change else {
        return matches!(change, Change::User(_));
    };
    let role = |node: &Option<Arc<types::Node>>| node.as_ref().map(|node| node.role);
    role(&diff.old) != role(&diff.new)
}
