//! The transport trait for outgoing raft messages.

use consensus::{Membership, Message, RaftId};
use disk_storage::SnapshotFile;

use crate::handle::PeerReports;

/// The other members, as the raft thread sees them. No call may block.
pub trait Peers: Send + Sync + 'static {
    /// Sets where delivery results are reported. Called once, before anything is sent.
    fn attach(&self, reports: PeerReports);

    /// Updates the members and their addresses, and closes the links to removed members.
    fn membership(&self, membership: &Membership);

    /// Connects to a member without sending a message, if the transport has connections.
    fn connect(&self, member: RaftId);

    /// Sends messages to one member, in order. What cannot be sent is dropped and the member is
    /// reported unreachable.
    fn send(&self, to: RaftId, messages: Vec<Message>);

    /// Sends a snapshot file and then the message that announces it; the outcome is reported with
    /// [`PeerReports::snapshot`].
    fn send_snapshot(&self, to: RaftId, message: Message, file: SnapshotFile);

    /// Sends a removal notice to a removed member that is still sending. Never notify any other
    /// member, because the cluster may still need its vote.
    fn notify_removed(&self, member: RaftId);

    /// Closes all links after the raft node has stopped.
    fn close(&self);
}
