//! `state.json`: the settings and manager addresses that a node saves across restarts.

use std::collections::BTreeMap;
use std::path::Path;

use agent::Peer;
use disk_storage::{StateDir, StateDirError};
use serde::{Deserialize, Serialize};
use types::NodeId;

use crate::config::{AddressPool, ExecutorSettings};
use crate::error::NodeError;

/// The file in the state directory that holds [`SavedState`].
///
/// Despite its name, it is not plain JSON: a format number and a checksum take the first five bytes
/// (`tail -c +6 state.json | jq` reads it). A plain file would invite edits that have no
/// effect while the node runs. Use the flags of `swarmd run` to change it.
pub(crate) const STATE_FILE: &str = "state.json";

/// The state that a node saves across restarts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedState {
    /// The manager's listen address.
    pub listen_addr: String,
    /// The manager's advertise address.
    pub advertise_addr: String,
    /// Whether the advertise address was detected, and so must be detected again at each start.
    pub advertise_guessed: bool,
    /// The network interface that was given as the advertise address, as `NAME[:PORT]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advertise_interface: Option<String>,
    /// The node ID, for finding the node's tasks if its certificate is lost.
    pub node_id: String,
    /// The address pool from `init`, in case the node crashes before the cluster object exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address_pool: Option<AddressPool>,
    /// The data path port from `init`, or 0 for the default.
    pub data_path_port: u16,
    /// Whether `init` enabled traffic encryption.
    pub encrypts_traffic: bool,
    /// Whether the cluster from `init` encrypts as soon as its nodes can.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub wants_encryption: bool,
    /// The IP address or interface for the traffic of tasks, if one was chosen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_path_addr: Option<String>,
    /// Managers by node id, with their addresses.
    pub managers: BTreeMap<String, String>,
    /// By node ID, the other address at which a manager was last reached. See
    /// [`transport::Detours`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub detours: BTreeMap<String, String>,
    /// The manager address from the command line, for use until the full list is received.
    pub joined_through: String,
    /// The executor. A node that ran containers must not switch to host processes just because its
    /// engine starts late.
    pub runner: ExecutorSettings,
}

impl SavedState {
    /// Loads the saved state. A damaged file is treated as missing, because flags can supply
    /// everything in it again.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn load(dir: &StateDir) -> Result<Self, NodeError> {
        let stored = match dir.read_small(STATE_FILE) {
            Err(StateDirError::Damaged { .. }) => None,
            read => read?,
        };
        Ok(stored.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default())
    }

    /// Reads the saved executor settings without locking the directory. The executor is chosen
    /// before the lock is taken.
    pub fn executor_settings(root: &Path) -> Option<ExecutorSettings> {
        let bytes = disk_storage::read_small_file(&root.join(STATE_FILE)).ok()??;
        let saved: Self = serde_json::from_slice(&bytes).ok()?;
        Some(saved.runner).filter(|runner| !runner.executor.is_empty())
    }

    /// Returns the managers' addresses, with their node IDs if known.
    pub fn peers(&self) -> impl Iterator<Item = Peer> {
        let known = self
            .managers
            .iter()
            .map(|(node, addr)| Peer { node: node.parse().ok(), addr: addr.clone() });

        let knows_only_first = self.managers.is_empty() && !self.joined_through.is_empty();
        known
            .chain(knows_only_first.then(|| Peer { node: None, addr: self.joined_through.clone() }))
    }

    /// Returns the addresses of the managers other than `local_node`.
    pub fn others(&self, local_node: NodeId) -> Vec<String> {
        let others = self.peers().filter(|peer| peer.node != Some(local_node));
        others.map(|peer| peer.addr).collect()
    }

    /// Saves the state. An unchanged state is not written again, since the disk may be full.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn store(&self, dir: &StateDir) -> Result<(), NodeError> {
        if Self::load(dir).is_ok_and(|stored| stored == *self) {
            return Ok(());
        }

        let text = serde_json::to_vec_pretty(self)
            .map_err(|error| NodeError::Identity(format!("cannot write {STATE_FILE}: {error}")))?;
        Ok(dir.write_small(STATE_FILE, &text)?)
    }
}
