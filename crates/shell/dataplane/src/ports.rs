//! The ports of containers on networks, for any container runtime.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use overlay::Directory;
use tokio::sync::watch;
use tokio::time::timeout;
use types::{NetworkId, TaskId};

use crate::segment;

/// The networks as they were last applied to the kernel.
pub(crate) type AppliedNetworks = BTreeMap<NetworkId, Arc<Directory>>;

/// Adds and removes ports. It does not keep the plane running.
#[derive(Debug, Clone)]
pub struct Ports {
    applied: watch::Receiver<AppliedNetworks>,
}

impl Ports {
    pub(crate) fn new(applied: watch::Receiver<AppliedNetworks>) -> Self {
        Self { applied }
    }

    /// Waits up to `limit` until the applied network assigns `address` to `task`. Returns whether
    /// it does.
    pub async fn ready(
        &self,
        task: TaskId,
        network: NetworkId,
        address: Ipv4Addr,
        limit: Duration,
    ) -> bool {
        let is_assigned = |applied: &AppliedNetworks| {
            let directory = applied.get(&network);
            let entry = directory.and_then(|directory| directory.entries().get(&address));
            entry.is_some_and(|entry| entry.task == task)
        };

        let mut applied = self.applied.clone();
        timeout(limit, applied.wait_for(is_assigned)).await.is_ok_and(|applied| applied.is_ok())
    }

    /// Creates the port of an endpoint. Returns the name of the interface that the runtime moves
    /// into the container's network namespace.
    ///
    /// # Errors
    /// If the network is unknown, `task` does not hold the address, or the kernel refuses.
    pub async fn add(
        &self,
        endpoint: &str,
        task: Option<TaskId>,
        network: NetworkId,
        address: Ipv4Addr,
    ) -> Result<String, String> {
        let Some(directory) = self.applied.borrow().get(&network).cloned() else {
            return Err("the managers did not say yet who is on the network".into());
        };
        let holder = directory.entries().get(&address).map(|entry| entry.task);
        if task.is_some() && task != holder {
            return Err("its task has ended, and the address belongs to the next one".into());
        }

        let port = segment::add_port(&directory, endpoint, address).await;
        Ok(port.map_err(|error| error.to_string())?.inner)
    }

    /// Removes the port of an endpoint, if it has one.
    pub async fn remove(&self, endpoint: &str) {
        segment::remove_port(endpoint).await;
    }

    /// Whether the managers list this endpoint of a standalone container.
    pub(crate) fn is_listed(&self, endpoint: &str) -> bool {
        let applied = self.applied.borrow();
        let mut entries = applied.values().flat_map(|directory| directory.entries().values());
        entries.any(|entry| entry.endpoint == endpoint)
    }
}
