//! A node's configuration.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use dataplane::LazyPlane;
use executor::Executor;
use serde::{Deserialize, Serialize};
use types::node::Availability;

use crate::recovery::restore::KitOptions;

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
        /// Set if the file is a recovery kit, which leads to the backup.
        kit: Option<Box<KitOptions>>,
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
    pub runner: ExecutorSettings,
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
    /// Whether the cluster may reboot the machine.
    pub reboot: crate::RebootOptions,
    /// Enables autolock in a new cluster, or unlocks the state directory or the backup.
    pub unlock_key: Option<seal::Key>,
}

impl NodeConfig {
    /// Addresses of managers that were given with this start.
    pub(crate) fn given_managers(&self) -> impl Iterator<Item = &str> {
        self.join_addr().into_iter().chain(self.managers.iter().map(String::as_str))
    }

    /// The address of the manager through which this start joins a cluster, if it does.
    pub(crate) fn join_addr(&self) -> Option<&str> {
        match &self.start {
            Start::Join { addr, .. } => Some(addr),
            _ => None,
        }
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
    /// Whether a new cluster encrypts all traffic. With `None`, it does as soon as it can.
    pub encrypt: Option<bool>,
}

/// The saved settings of a node's executor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecutorSettings {
    /// Name of the executor; empty if none was chosen yet.
    pub executor: String,
    /// The address of the Docker Engine, if one was given.
    pub docker_host: Option<String>,
    /// Whether to check the registry even if the image is present.
    pub always_pulls: bool,
    /// The file with the node's own registry credentials, if one was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registry_config: Option<std::path::PathBuf>,
}
