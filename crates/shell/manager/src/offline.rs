//! Reads the raft directory of a stopped manager, for recovery and for rebuilding lost files.

use std::io;
use std::path::Path;
use std::sync::Arc;

use cluster_state::State;
use consensus::{Membership, RaftId};
use disk_storage::{OpenLogError, StateDir};
use raft_node::Storage;
use raft_store::ReplicatedStore;
use raft_store::raft::Raft;
use raft_store::state_machine::StoreStateMachine;
use types::NodeId;

use crate::config::StartError;

/// The file in the raft directory that holds the raft ID.
pub const MEMBER_FILE: &str = "member";

/// The result of replaying a whole log, including uncommitted entries.
pub struct ReplayedLog {
    /// The cluster state.
    pub state: Arc<State>,
    membership: Membership,
}

/// Returns the raft ID in a raft directory, if it is readable.
pub fn member_of(raft_dir: &Path) -> Option<RaftId> {
    let bytes = disk_storage::read_small_file(&raft_dir.join(MEMBER_FILE)).ok()??;
    RaftId::new(u64::from_be_bytes(bytes.try_into().ok()?))
}

/// Returns the position of the last log entry, committed or not.
///
/// # Errors
/// If the directory holds no log that a manager could start from.
pub fn last_entry(dir: &StateDir) -> Result<consensus::LogPosition, StartError> {
    let raft_dir = &dir.raft();
    let id = member_of(raft_dir)
        .ok_or_else(|| StartError::NoLog { path: raft_dir.display().to_string() })?;
    let (end, _) = Storage::open(raft_dir, id, dir.key_store().keys())?.end()?;
    Ok(end)
}

impl ReplayedLog {
    /// Reads the raft directory of a node.
    ///
    /// # Errors
    /// If the log cannot be opened or replayed.
    pub fn read(dir: &StateDir) -> Result<Self, StartError> {
        let log = Box::new(Arc::new(Raft::default()));
        let store = ReplicatedStore::new(State::default(), log, wire::log::encode_transaction);
        let (mut machine, _) = StoreStateMachine::new(store.clone());
        let membership = Storage::replay(&dir.raft(), dir.key_store().keys(), &mut machine)?;
        Ok(Self { state: store.state(), membership })
    }

    /// Returns the node IDs and addresses of the managers.
    pub fn managers(&self) -> impl Iterator<Item = (String, String)> {
        self.membership.members.values().map(|member| (member.node_id.clone(), member.addr.clone()))
    }

    /// Returns the node that has the raft ID in `raft_dir`.
    pub fn node_of(&self, raft_dir: &Path) -> Option<NodeId> {
        let member = self.membership.members.get(&member_of(raft_dir)?)?;
        member.node_id.parse().ok()
    }

    /// Writes the raft ID of `node` to `raft_dir`. Returns `false` if the node is not a member.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write_member_file(&self, raft_dir: &Path, node: NodeId) -> io::Result<bool> {
        let Some(member) = self.membership.member_of_node(&node.to_string()) else {
            return Ok(false);
        };
        disk_storage::write_atomic(
            &raft_dir.join(MEMBER_FILE),
            &member.raft_id.get().to_be_bytes(),
        )?;
        Ok(true)
    }
}

impl StartError {
    /// Returns whether the raft directory has lost data, so that a restart cannot help.
    pub fn is_data_loss(&self) -> bool {
        match self {
            Self::RaftNode(error) => error.is_data_loss(),
            other => matches!(other, Self::NoLog { .. }),
        }
    }

    /// Returns whether the log is encrypted with a key that is missing.
    pub fn lacks_key(&self) -> bool {
        matches!(self, Self::RaftNode(error) if error.lacks_key())
    }

    /// Returns the log's end mark file. Deleting it lets the manager start with a truncated log.
    pub fn end_mark(&self) -> Option<&Path> {
        match self {
            Self::RaftNode(raft_node::StartError::Log(OpenLogError::CutShort { mark, .. })) => {
                Some(mark)
            }
            _ => None,
        }
    }
}
