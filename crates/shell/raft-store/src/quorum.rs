//! The interface to the raft group: membership, read barriers and leadership transfer.

use std::future::Future;
use std::pin::Pin;

use leadership::member::Member;
use types::NodeId;

/// A future that a trait object returns.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// This manager's raft status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// The raft ID.
    pub raft_id: u64,
    /// The current term.
    pub term: u64,
    /// The commit index.
    pub committed: u64,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The disk problem that blocks writes, if any.
    pub disk_problem: Option<String>,
    /// Whether the disk is full, and writes use the little space that the log has set aside.
    pub is_on_ballast: bool,
}

/// The raft group of a cluster's managers.
pub trait Quorum: Send + Sync + 'static {
    /// Returns all raft members.
    fn members(&self) -> Vec<Member>;

    /// Returns this manager's raft status.
    fn raft_status(&self) -> RaftStatus;

    /// Returns the status reports of the members, including this one.
    fn reports(&self) -> crate::report::ManagerReports;

    /// Adds the manager at `addr` as a learner, and returns its raft ID. It becomes a voter when it
    /// has caught up.
    ///
    /// # Errors
    /// If the change is rejected or times out.
    fn join(&self, node: NodeId, addr: String) -> BoxFuture<'_, Result<u64, String>>;

    /// Waits until this manager has applied every write that was acknowledged before the call.
    ///
    /// # Errors
    /// If a quorum does not confirm the commit index.
    fn read_barrier(&self) -> BoxFuture<'_, Result<(), String>>;

    /// Removes a member.
    ///
    /// # Errors
    /// If the change is rejected or times out.
    fn remove(&self, raft_id: u64) -> BoxFuture<'_, Result<(), String>>;

    /// Transfers leadership to the member `to`, or to any other member.
    ///
    /// # Errors
    /// If no member takes over in time.
    fn transfer(&self, to: Option<u64>) -> BoxFuture<'_, Result<(), String>>;
}
