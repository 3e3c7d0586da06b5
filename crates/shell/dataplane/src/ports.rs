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
    known: watch::Receiver<AppliedNetworks>,
}

impl Ports {
    pub(crate) fn new(known: watch::Receiver<AppliedNetworks>) -> Self {
        Self { known }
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
        let is_there = |known: &AppliedNetworks| {
            let directory = known.get(&network);
            let entry = directory.and_then(|directory| directory.entries().get(&address));
            entry.is_some_and(|entry| entry.task == task)
        };
        let mut known = self.known.clone();
        timeout(limit, known.wait_for(is_there)).await.is_ok_and(|known| known.is_ok())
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
        let directory = self.known.borrow().get(&network).cloned();
        let directory = directory.ok_or("the managers did not say yet who is on the network")?;
        let holder = directory.entries().get(&address).map(|e| e.task);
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
        let known = self.known.borrow();
        let mut entries = known.values().flat_map(|d| d.entries().values());
        entries.any(|entry| entry.endpoint == endpoint)
    }
}
