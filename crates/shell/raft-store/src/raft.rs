//! Implements [`Log`] and [`Quorum`] with this manager's raft node.

use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use consensus::{ChangeRefused, RaftId, Rejected, Role};
use leadership::member::Member;
use raft_node::{ChangeError, Handle, ProposeError, Status};
use types::{Entropy, NodeId};

use crate::entropy::SystemEntropy;
use crate::health;
use crate::quorum::{BoxFuture, Quorum, RaftStatus};
use crate::replicated::{Leadership, Log, Proposal, ProposeFailure};
use crate::report::{ManagerReport, ManagerReports};

/// The timeout of a leadership transfer: a few election timeouts.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// The retry interval of a membership change while another one is in flight.
const CHANGE_RETRY: Duration = Duration::from_millis(50);

/// How long a membership change is retried.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// This manager's raft node. Until the node is installed, proposals fail and the member list is
/// empty.
#[derive(Debug, Default)]
pub struct Raft {
    handle: OnceLock<Handle>,
    reports: arc_swap::ArcSwap<ManagerReports>,
    /// Address of a former manager that runs a second cluster.
    rival: arc_swap::ArcSwapOption<String>,
}

impl Raft {
    /// Installs the running raft node.
    pub fn install(&self, handle: Handle) {
        // A manager starts only one raft node.
        let _first_wins = self.handle.set(handle);
    }

    /// Stores the reports of the other members.
    pub(crate) fn set_peer_reports(&self, reports: ManagerReports) {
        self.reports.store(reports.into());
    }

    /// Sets or clears the address of a former manager that runs a second cluster.
    pub(crate) fn set_second_cluster(&self, addr: Option<String>) {
        self.rival.store(addr.map(Into::into));
    }

    fn handle(&self) -> Result<&Handle, String> {
        self.handle.get().ok_or_else(|| "this manager is starting; try again".to_owned())
    }
}

fn failure(error: ProposeError) -> ProposeFailure {
    match error {
        ProposeError::Rejected(Rejected::LostLeadership { .. }) | ProposeError::Stopped => {
            ProposeFailure::Unknown
        }
        other => ProposeFailure::Refused(other.to_string()),
    }
}

impl Log for std::sync::Arc<Raft> {
    fn propose(&self, leadership: Leadership, data: Bytes) -> Proposal {
        match self.handle.get() {
            None => {
                let text = "this manager is starting; try again".to_owned();
                Box::pin(std::future::ready(Err(ProposeFailure::Refused(text))))
            }
            Some(handle) => {
                let outcome = handle.propose_chained(leadership.term, leadership.epoch, data);
                Box::pin(async move { outcome.await.map(drop).map_err(failure) })
            }
        }
    }
}

fn member(status: &Status, id: RaftId, recorded: &consensus::Member) -> Option<Member> {
    let is_local = id == status.id;
    let is_leader = status.leader_id == Some(id);
    let progress = status.progress.get(&id);
    // Only the leader tracks all members. A follower knows only itself and its leader.
    let reachable = match status.role {
        Role::Leader => is_local || progress.is_some_and(|progress| progress.active),
        _ => is_local || is_leader,
    };

    Some(Member {
        raft_id: id.get(),
        node_id: recorded.node_id.parse().ok()?,
        addr: recorded.addr.clone(),
        leader: is_leader,
        voter: status.membership.voters.contains(&id),
        reachable,
        match_index: if is_local {
            status.last
        } else {
            progress.map_or(0, |progress| progress.matched)
        },
    })
}

/// Returns the raft members in a status.
pub fn members(status: &Status) -> Vec<Member> {
    let all = status.membership.members.iter();
    all.filter_map(|(id, of)| member(status, *id, of)).collect()
}

/// Returns a new raft ID: 63 random bits and never zero, as in SwarmKit.
pub fn random_raft_id() -> RaftId {
    loop {
        if let Some(id) = RaftId::new(SystemEntropy.next_u64() >> 1) {
            return id;
        }
    }
}

fn in_flight(error: &ChangeError) -> bool {
    let is_in_flight = |r: &Rejected| matches!(r, Rejected::Change(ChangeRefused::InFlight));
    matches!(error, ChangeError::Rejected(r) if is_in_flight(r) || matches!(r, Rejected::NotReady))
}

/// Repeats a membership change while another one is in flight.
async fn change<F>(mut attempt: impl FnMut() -> F) -> Result<(), String>
where
    F: Future<Output = Result<u64, ChangeError>>,
{
    let deadline = tokio::time::Instant::now() + CHANGE_TIMEOUT;
    loop {
        match attempt().await {
            Ok(_) => return Ok(()),
            Err(e) if in_flight(&e) && tokio::time::Instant::now() < deadline => {
                tokio::time::sleep(CHANGE_RETRY).await;
            }
            Err(e) => return Err(e.to_string()),
        }
    }
}

impl Raft {
    async fn add_member(&self, node: NodeId, addr: String) -> Result<u64, String> {
        let handle = self.handle()?;
        let known = members(&handle.status_now()).into_iter().find(|m| m.node_id == node);
        // A node that joins again has lost its log or missed the response. Its old raft ID may have
        // voted, so it must not be reused.
        if let Some(old) = known.and_then(|m| RaftId::new(m.raft_id)) {
            change(|| handle.remove(old)).await?;
        }
        let raft_id = random_raft_id();
        let member = consensus::Member { raft_id, node_id: node.to_string(), addr };
        change(|| handle.add_learner(member.clone())).await?;
        Ok(raft_id.get())
    }
}

impl Quorum for Raft {
    fn members(&self) -> Vec<Member> {
        self.handle.get().map(|h| members(&h.status_now())).unwrap_or_default()
    }

    fn raft_status(&self) -> RaftStatus {
        let Some(handle) = self.handle.get() else {
            return RaftStatus::default();
        };
        let status = handle.status_now();
        RaftStatus {
            raft_id: status.id.get(),
            term: status.term,
            committed: status.committed,
            applied: status.applied,
            is_on_ballast: status.disk == raft_node::Disk::OnBallast,
            disk_problem: health::disk_problem(&status.disk).map(|problem| problem.to_string()),
        }
    }

    fn reports(&self) -> ManagerReports {
        let mut reports = ManagerReports::clone(&self.reports.load());
        if let Some(status) = self.handle.get().map(Handle::status_now) {
            let mut problems = health::problems(&status);
            let rival = self.rival.load_full();
            problems.extend(rival.map(|addr| health::Problem::FormerManager(addr.to_string())));
            reports.insert(status.id.get(), ManagerReport::own(&problems));
        }
        reports
    }

    fn join(&self, node: NodeId, addr: String) -> BoxFuture<'_, Result<u64, String>> {
        Box::pin(self.add_member(node, addr))
    }

    fn read_barrier(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async {
            let barrier = self.handle()?.read_barrier();
            barrier.await.map(drop).map_err(|e| e.to_string())
        })
    }

    fn remove(&self, raft_id: u64) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let id = RaftId::new(raft_id).ok_or("0 is not a member of the log")?;
            let handle = self.handle()?;
            change(|| handle.remove(id)).await
        })
    }

    fn transfer(&self, to: Option<u64>) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let to = to.and_then(RaftId::new);
            let transfer = self.handle()?.transfer_leadership(to, TRANSFER_TIMEOUT);
            transfer.await.map_err(|e| e.to_string())
        })
    }
}
