//! What a node is told when it starts, and what it remembers of it.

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

/// Small file of the state directory with what the node remembers.
pub(crate) const MEMORY_FILE: &str = "state.json";

/// How a node comes to its cluster.
#[derive(Debug, Clone)]
pub enum Start {
    /// Founds a cluster.
    Init,
    /// Joins one.
    Join {
        /// Join token.
        token: String,
        /// A manager, `HOST:PORT`.
        addr: String,
    },
    /// Goes on where it was.
    Run {
        /// Go on as the only manager, whatever became of the others.
        force_new_cluster: bool,
        /// Does so even while the other managers lead, or have let this one go.
        allow_second_cluster: bool,
    },
    /// Becomes the first manager of the cluster in a backup.
    Restore {
        /// The backup.
        file: PathBuf,
        /// How.
        options: RestoreOptions,
    },
}

/// What an operator decides about a restore.
#[derive(Debug, Clone, Copy, Default)]
pub struct RestoreOptions {
    /// Makes another cluster with the same objects, which no node of the first can reach.
    pub drill: bool,
    /// Replaces a log that may be intact.
    pub force: bool,
    /// Does not ask whether the cluster is lost.
    pub allow_second_cluster: bool,
}

/// What a node is told when it starts.
pub struct NodeConfig {
    /// Where it keeps everything.
    pub state_dir: PathBuf,
    /// Where its manager listens; `None` takes the one from before, then the default.
    pub listen_addr: Option<SocketAddr>,
    /// Where others reach its manager; `None` takes the one that was given before, then the
    /// machine's own.
    pub advertise_addr: Option<String>,
    /// Unix socket of the control API.
    pub control_socket: PathBuf,
    /// Runs tasks.
    pub executor: Arc<dyn Executor>,
    /// Carries the traffic of tasks, once the executor has started it.
    pub plane: Arc<LazyPlane>,
    /// Which executor that is, remembered so that the node goes on with the same one.
    pub runner: Runner,
    /// Host name to report; `None` leaves the executor's.
    pub hostname: Option<String>,
    /// Engine labels to report.
    pub labels: BTreeMap<String, String>,
    /// Whether it takes tasks, when it founds or joins.
    pub availability: Availability,
    /// How it comes to its cluster.
    pub start: Start,
    /// Where metrics are served, if anywhere.
    pub metrics_addr: Option<SocketAddr>,
    /// Where managers are now, `HOST:PORT`, beside where it remembers them.
    pub managers: Vec<String>,
    /// Of the cluster that it founds; `None` takes the default.
    pub address_pool: Option<AddressPool>,
    /// How the traffic of tasks travels.
    pub data_path: DataPathOptions,
    /// Locks the cluster that it founds, or opens its state directory or its backup.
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

/// Where the networks of a cluster get their subnets from.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressPool {
    /// In CIDR notation; empty for the default.
    pub ranges: Vec<String>,
    /// Prefix length of each subnet.
    pub subnet_size: u8,
}

/// How the traffic of tasks travels.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DataPathOptions {
    /// This node's address or interface for it. Empty forgets the saved one; `None` keeps it.
    pub addr: Option<String>,
    /// Its UDP port in the cluster that the node creates; 0 for the default.
    pub port: u16,
    /// Whether that cluster encrypts all of it.
    pub encrypt: bool,
}

/// What runs the tasks of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Runner {
    /// Name of the executor; empty if none was chosen yet.
    pub executor: String,
    /// Where its engine is, if it was named.
    pub docker_host: Option<String>,
    /// Whether it asks the registry for an image that it has.
    pub always_pulls: bool,
    /// The file with its own registry credentials, if one was named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registry_config: Option<std::path::PathBuf>,
}

/// What a node remembers over a restart.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// Where its manager listens.
    pub listen_addr: String,
    /// Where others reach its manager.
    pub advertise_addr: String,
    /// Whether nobody said so: the machine's address was taken, and may be another one by now.
    pub advertise_guessed: bool,
    /// The network interface that was named for it, as `NAME[:PORT]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advertise_interface: Option<String>,
    /// Which node this is, by which its tasks are found should its certificate be lost.
    pub node_id: String,
    /// Of the cluster that it founded, should it die before the tables hold that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address_pool: Option<AddressPool>,
    /// Likewise; 0 for the default.
    pub data_path_port: u16,
    /// Likewise.
    pub encrypts_traffic: bool,
    /// The IP address or interface for the traffic of tasks, if one was chosen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_path_addr: Option<String>,
    /// Managers by node id, with their addresses.
    pub managers: BTreeMap<String, String>,
    /// The manager that it was given, for the time before it is told of all of them.
    pub joined_through: String,
    /// What runs its tasks: a node that had containers must not become one that runs processes
    /// because its engine is late.
    pub runner: Runner,
}

impl Memory {
    /// Reads what was remembered; a file that cannot be understood counts as none, because
    /// everything in it can be told again.
    ///
    /// # Errors
    /// If the file system refuses.
    pub fn load(dir: &StateDir) -> Result<Self, NodeError> {
        let stored = match dir.read_small(MEMORY_FILE) {
            Err(StateDirError::Damaged { .. }) => None,
            read => read?,
        };
        Ok(stored
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
            .unwrap_or_default())
    }

    /// What ran the tasks of the node in this directory, if there is one, without opening it: the
    /// executor is chosen before the directory is locked.
    pub fn runner_of(root: &Path) -> Option<Runner> {
        let bytes = storage::read_small_file(&root.join(MEMORY_FILE)).ok()??;
        let memory: Self = serde_json::from_slice(&bytes).ok()?;
        Some(memory.runner).filter(|runner| !runner.executor.is_empty())
    }

    /// Addresses of managers, with the node where it is known.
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

    /// Addresses of managers on other nodes.
    pub fn others(&self, own: NodeId) -> Vec<String> {
        let others = self.peers().filter(|peer| peer.node != Some(own));
        others.map(|peer| peer.addr).collect()
    }

    /// Remembers. What is remembered already is not written again: there may be no room for it.
    ///
    /// # Errors
    /// If the file system refuses.
    pub fn store(&self, dir: &StateDir) -> Result<(), NodeError> {
        if Self::load(dir).is_ok_and(|known| known == *self) {
            return Ok(());
        }
        let text = serde_json::to_vec_pretty(self)
            .map_err(|e| NodeError::Identity(format!("cannot write {MEMORY_FILE}: {e}")))?;
        Ok(dir.write_small(MEMORY_FILE, &text)?)
    }
}
