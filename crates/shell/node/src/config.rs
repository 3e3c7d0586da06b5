//! A node's configuration, and the part of it that is saved across restarts.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent::Peer;
use dataplane::LazyPlane;
use executor::Executor;
use serde::{Deserialize, Serialize};
use storage::{StateDir, StateDirError};
use types::NodeId;
use types::node::Availability;

use crate::error::NodeError;

/// The file in the state directory that holds [`Memory`].
///
/// Despite its name, it is not plain JSON: a format number and a checksum take the first five bytes
/// (`tail -c +6 state.json | jq` reads it). Release 0.1.0 would treat plain JSON as damaged, and a
/// worker that is downgraded to it could not be given a manager's address. A second, plain file
/// would invite edits that have no effect. Use the flags of `swarmd run` to change it.
pub(crate) const MEMORY_FILE: &str = "state.json";

/// How a node starts.
#[derive(Debug, Clone)]
pub enum Start {
    /// Create a cluster.
    Init,
    /// Join a cluster.
    Join {
        /// Join token.
        token: String,
        /// A manager, `HOST:PORT`.
        addr: String,
    },
    /// Resume from the state directory.
    Run {
        /// Remove all other managers, and continue as the only one.
        force_new_cluster: bool,
        /// Force a new cluster even if the other managers have a leader or have removed this one.
        allow_second_cluster: bool,
    },
    /// Restore a cluster from a backup, as its first manager.
    Restore {
        /// The backup file.
        file: PathBuf,
        /// The operator's options.
        options: RestoreOptions,
    },
}

/// The options of a restore.
#[derive(Debug, Clone, Copy, Default)]
pub struct RestoreOptions {
    /// Creates a separate cluster with the same objects, which the original nodes cannot join.
    pub drill: bool,
    /// Replaces a log that may be intact.
    pub force: bool,
    /// Skips the check that the cluster is lost.
    pub allow_second_cluster: bool,
}

/// A node's configuration.
pub struct NodeConfig {
    /// The state directory.
    pub state_dir: PathBuf,
    /// The manager's listen address. `None` selects the saved address, or else the default.
    pub listen_addr: Option<SocketAddr>,
    /// The manager's advertise address. `None` selects the saved address, or else detects one.
    pub advertise_addr: Option<String>,
    /// Unix socket of the control API.
    pub control_socket: PathBuf,
    /// Runs tasks.
    pub executor: Arc<dyn Executor>,
    /// The data plane, which the executor starts.
    pub plane: Arc<LazyPlane>,
    /// The executor's settings, which are saved so that a restart uses the same executor.
    pub runner: Runner,
    /// The host name to report. `None` uses the executor's.
    pub hostname: Option<String>,
    /// Engine labels to report.
    pub labels: BTreeMap<String, String>,
    /// The initial availability of a new node.
    pub availability: Availability,
    /// How the node starts.
    pub start: Start,
    /// Where metrics are served, if anywhere.
    pub metrics_addr: Option<SocketAddr>,
    /// Addresses of managers as `HOST:PORT`, in addition to the saved ones.
    pub managers: Vec<String>,
    /// The address pool of a new cluster. `None` selects the default.
    pub address_pool: Option<AddressPool>,
    /// The settings for traffic between tasks.
    pub data_path: DataPathOptions,
    /// Enables autolock in a new cluster, or unlocks the state directory or the backup.
    pub unlock_key: Option<seal::Key>,
}

impl NodeConfig {
    /// Addresses of managers that were given with this start.
    pub(crate) fn given_managers(&self) -> impl Iterator<Item = &str> {
        let joined = match &self.start {
            Start::Join { addr, .. } => Some(addr),
            _ => None,
        };
        joined.into_iter().chain(&self.managers).map(String::as_str)
    }
}

/// The address ranges from which a cluster allocates subnets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressPool {
    /// In CIDR notation; empty for the default.
    pub ranges: Vec<String>,
    /// Prefix length of each subnet.
    pub subnet_size: u8,
}

/// The settings for traffic between tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DataPathOptions {
    /// This node's address or interface. An empty string clears the saved value, and `None` keeps
    /// it.
    pub addr: Option<String>,
    /// The UDP port of a new cluster, or 0 for the default.
    pub port: u16,
    /// Whether a new cluster encrypts all traffic.
    pub encrypt: bool,
}

/// The saved settings of a node's executor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Runner {
    /// Name of the executor; empty if none was chosen yet.
    pub executor: String,
    /// The address of the Docker Engine, if one was given.
    pub docker_host: Option<String>,
    /// Whether to check the registry even if the image is present.
    pub always_pulls: bool,
    /// The file with its own registry credentials, if one was named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registry_config: Option<std::path::PathBuf>,
}

/// The state that a node saves across restarts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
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
    /// The IP address or interface for the traffic of tasks, if one was chosen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_path_addr: Option<String>,
    /// Managers by node id, with their addresses.
    pub managers: BTreeMap<String, String>,
    /// The manager address from the command line, for use until the full list is received.
    pub joined_through: String,
    /// The executor. A node that ran containers must not switch to host processes just because its
    /// engine starts late.
    pub runner: Runner,
}

impl Memory {
    /// Loads the saved state. A damaged file is treated as missing, because flags can supply
    /// everything in it again.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn load(dir: &StateDir) -> Result<Self, NodeError> {
        let stored = match dir.read_small(MEMORY_FILE) {
            Err(StateDirError::Damaged { .. }) => None,
            read => read?,
        };
        Ok(stored
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
            .unwrap_or_default())
    }

    /// Reads the saved executor settings without locking the directory. The executor is chosen
    /// before the lock is taken.
    pub fn runner_of(root: &Path) -> Option<Runner> {
        let bytes = storage::read_small_file(&root.join(MEMORY_FILE)).ok()??;
        let memory: Self = serde_json::from_slice(&bytes).ok()?;
        Some(memory.runner).filter(|runner| !runner.executor.is_empty())
    }

    /// Returns the managers' addresses, with their node IDs if known.
    pub fn peers(&self) -> impl Iterator<Item = Peer> {
        let known = self.managers.iter().map(|(node, addr)| Peer {
            node: node.parse().ok(),
            addr: addr.clone(),
        });
        let first = Some(&self.joined_through).filter(|a| !a.is_empty());
        let first = first.filter(|_| self.managers.is_empty());
        known.chain(first.map(|addr| Peer {
            node: None,
            addr: addr.clone(),
        }))
    }

    /// Returns the addresses of the managers other than `own`.
    pub fn others(&self, own: NodeId) -> Vec<String> {
        let others = self.peers().filter(|peer| peer.node != Some(own));
        others.map(|peer| peer.addr).collect()
    }

    /// Saves the state. An unchanged state is not written again, since the disk may be full.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn store(&self, dir: &StateDir) -> Result<(), NodeError> {
        if Self::load(dir).is_ok_and(|known| known == *self) {
            return Ok(());
        }
        let text = serde_json::to_vec_pretty(self)
            .map_err(|e| NodeError::Identity(format!("cannot write {MEMORY_FILE}: {e}")))?;
        Ok(dir.write_small(MEMORY_FILE, &text)?)
    }
}
