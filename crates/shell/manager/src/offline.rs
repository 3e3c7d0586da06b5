//! What the raft directory of a stopped manager says of it, for rebuilding files that were lost.

use std::io;
use std::path::Path;
use std::sync::Arc;

use consensus::{Membership, RaftId};
use manager_store::ledger::Ledger;
use manager_store::machine::Machine;
use manager_store::raft::Raft;
use replica::Storage;
use storage::{OpenLogError, StateDir};
use store::State;
use types::NodeId;

use crate::config::StartError;

/// The file of a raft directory that names its member.
pub const MEMBER_FILE: &str = "member";

/// Everything in a log, committed or not.
pub struct Replayed {
    /// The tables.
    pub tables: Arc<State>,
    membership: Membership,
}

/// The member that a raft directory names, if that can be read.
pub fn member_of(raft_dir: &Path) -> Option<RaftId> {
    let bytes = storage::read_small_file(&raft_dir.join(MEMBER_FILE)).ok()??;
    RaftId::new(u64::from_be_bytes(bytes.try_into().ok()?))
}

/// The last entry in a raft directory, committed or not.
///
/// # Errors
/// If it holds no log that a manager could start from.
pub fn last_entry(dir: &StateDir) -> Result<consensus::LogPosition, StartError> {
    let raft_dir = &dir.raft();
    let id = member_of(raft_dir).ok_or_else(|| StartError::NoLog {
        path: raft_dir.display().to_string(),
    })?;
    Ok(Storage::open(raft_dir, id, dir.vault().keys())?.end()?.0)
}

impl Replayed {
    /// Reads the raft directory of a node.
    ///
    /// # Errors
    /// If a manager could not start from it either.
    pub fn read(dir: &StateDir) -> Result<Self, StartError> {
        let log = Box::new(Arc::new(Raft::default()));
        let ledger = Ledger::new(State::default(), log, wire::log::encode_transaction);
        let (mut machine, _) = Machine::new(ledger.clone());
        let membership = Storage::replay(&dir.raft(), dir.vault().keys(), &mut machine)?;
        Ok(Self {
            tables: ledger.state(),
            membership,
        })
    }

    /// Node ids and addresses of the managers.
    pub fn managers(&self) -> impl Iterator<Item = (String, String)> {
        self.membership
            .members
            .values()
            .map(|member| (member.node_id.clone(), member.addr.clone()))
    }

    /// The node of the member that a raft directory names.
    pub fn node_of(&self, raft_dir: &Path) -> Option<NodeId> {
        let member = self.membership.members.get(&member_of(raft_dir)?)?;
        member.node_id.parse().ok()
    }

    /// Makes a raft directory name the member of this node; returns whether it has one.
    ///
    /// # Errors
    /// If the file system refuses.
    pub fn name_member(&self, raft_dir: &Path, node: NodeId) -> io::Result<bool> {
        let Some(member) = self.membership.member_of_node(&node.to_string()) else {
            return Ok(false);
        };
        storage::write_atomic(
            &raft_dir.join(MEMBER_FILE),
            &member.raft_id.get().to_be_bytes(),
        )?;
        Ok(true)
    }
}

impl StartError {
    /// Whether the raft directory has lost something, so that another start cannot help.
    pub fn is_data_loss(&self) -> bool {
        match self {
            Self::Replica(error) => error.is_data_loss(),
            other => matches!(other, Self::NoLog { .. }),
        }
    }

    /// Whether the log is sealed with a key that is not at hand.
    pub fn lacks_key(&self) -> bool {
        matches!(self, Self::Replica(error) if error.lacks_key())
    }

    /// The file without which a log that was cut short is taken as it is.
    pub fn end_mark(&self) -> Option<&Path> {
        match self {
            Self::Replica(replica::StartError::Log(OpenLogError::CutShort { mark, .. })) => {
                Some(mark)
            }
            _ => None,
        }
    }
}
