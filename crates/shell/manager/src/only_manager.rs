//! Keeps a manager that has returned with an old disk from leading a cluster of its own.
//!
//! A log from the time when the manager was the only one elects it without any other vote. The
//! cluster may have got other managers since. So before such a manager serves anything, it asks
//! each node that it knows whether that has become one of them. See `design/recovery.md`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::State;
use futures_util::future::join_all;
use raft_node::{Disk, Handle, Status};
use raft_store::{ReplicatedStore, former_managers, peer_status, raft};
use tokio::sync::watch;
use tokio::time::timeout;
use transport::Dialer;
use types::NodeId;
use types::defaults::LISTEN_PORT;

use crate::config::{ManagerConfig, StartError};

/// How long a manager that needs other votes may take to replay its log.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(10);

/// A node that is off, or drops the packets, delays the start by this much.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Stops the raft node if it leads alone, and a node that it knows belongs to other managers.
///
/// # Errors
/// With the address of that node.
pub(crate) async fn check(
    config: &ManagerConfig,
    handle: &Handle,
    store: &ReplicatedStore,
) -> Result<(), StartError> {
    wait_for_start(handle.status()).await;

    let status = handle.status_now();
    let members = raft::members(&status);
    if status.ready_term.is_none() || members.len() != 1 {
        return Ok(());
    }

    // This manager has continued without others. If one of those leads now, that may be the one
    // with the old state, so both only report each other.
    if !former_managers::load(&config.raft_dir).is_empty() {
        return Ok(());
    }

    let nodes = addresses_of_others(&store.state(), config);
    let dialer = &Dialer::member(config.credentials.clone());
    let members = &members;
    let questions = nodes.into_iter().map(|(node, addr)| async move {
        let channel = timeout(ANSWER_TIMEOUT, dialer.connect_to(&addr, node)).await.ok()?.ok()?;
        let answer = peer_status::fetch_status(channel).await;
        former_managers::is_second_cluster(&answer, members).then_some(addr)
    });
    let Some(addr) = join_all(questions).await.into_iter().flatten().next() else {
        return Ok(());
    };

    let _the_process_ends_anyway = handle.shutdown(SHUTDOWN_TIMEOUT).await;
    Err(StartError::Superseded(addr))
}

/// Waits until the raft node leads, or needs others for that. The only voter gets no time limit: a
/// disk from a snapshot can be very slow at first, and the manager would then lead without asking.
async fn wait_for_start(mut statuses: watch::Receiver<Arc<Status>>) {
    while timeout(REPLAY_TIMEOUT, statuses.wait_for(has_started)).await.is_err() {
        let status = statuses.borrow();
        let is_only_voter = status.membership.voters.iter().eq([&status.id]);
        if !is_only_voter {
            return;
        }
    }
}

/// Whether the raft node leads, or cannot do that by itself.
fn has_started(status: &Arc<Status>) -> bool {
    let needs_others = status.applied >= status.committed && status.membership.members.len() != 1;
    status.ready_term.is_some()
        || needs_others
        || status.disk == Disk::Full
        || status.stopped.is_some()
}

/// Returns where the other nodes would listen as managers: at the default port, or at this one's.
fn addresses_of_others(state: &State, config: &ManagerConfig) -> BTreeSet<(NodeId, String)> {
    let own_port = config.advertise_addr.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    let ports: BTreeSet<u16> = own_port.into_iter().chain([LISTEN_PORT]).collect();

    let mut addresses = BTreeSet::new();
    for node in state.nodes().iter().filter(|node| node.id != config.node_id) {
        let advertised = node.conditions().advertised_addresses();
        for ip in node.status.ip().into_iter().chain(advertised) {
            let endpoints = ports.iter().map(|port| SocketAddr::new(ip, *port).to_string());
            addresses.extend(endpoints.map(|endpoint| (node.id, endpoint)));
        }
    }
    addresses
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use consensus::{Health, Member, Membership, RaftId, Removal, Role};

    use super::*;

    const OWN_ID: u64 = 7;
    const LONG: Duration = Duration::from_secs(600);

    /// Returns the status of a manager that has not replayed its log yet.
    fn replaying(only_voter: u64) -> Status {
        let voter = RaftId::new(only_voter).unwrap();
        let member = Member { raft_id: voter, node_id: "n".into(), addr: "m:1".into() };
        let membership = Membership {
            voters: [voter].into(),
            members: [(voter, member)].into(),
            ..Membership::default()
        };

        Status {
            id: RaftId::new(OWN_ID).unwrap(),
            role: Role::Follower,
            term: 1,
            leader_id: None,
            leader: None,
            ready_term: None,
            applied: 1,
            committed: 9,
            last: 9,
            membership: Arc::new(membership),
            progress: BTreeMap::new(),
            removal: Removal::No,
            health: Health::default(),
            disk: Disk::Ok,
            stopped: None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_only_voter_is_awaited_however_slow_its_disk_is() {
        let (sender, statuses) = watch::channel(Arc::new(replaying(OWN_ID)));
        let mut start = Box::pin(wait_for_start(statuses));
        assert!(timeout(LONG, &mut start).await.is_err(), "it would lead without asking");

        sender.send_replace(Arc::new(Status { ready_term: Some(2), ..replaying(OWN_ID) }));
        timeout(LONG, start).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_manager_that_needs_another_vote_is_not_awaited() {
        let (_sender, statuses) = watch::channel(Arc::new(replaying(OWN_ID + 1)));
        timeout(LONG, wait_for_start(statuses)).await.unwrap();
    }
}
