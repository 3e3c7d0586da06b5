//! The routed tasks of this node: their addresses, their readiness and their draining.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use executor::{BoxFuture, Executor};
use ingress_routes::Table;
use tokio::time::sleep;
use types::task::ContainerStatus;
use types::{Task, TaskId};

use super::readiness;

const DRAIN_POLL_PERIOD: Duration = Duration::from_millis(100);

/// The routed tasks of this node.
pub(crate) struct Tasks {
    /// The directory of the proxies.
    pub(super) dir: PathBuf,
    /// The traffic statistics of the proxies.
    pub(crate) traffic: Arc<super::Traffic>,
    are_containers: bool,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    addresses: BTreeMap<String, IpAddr>,
    /// Tasks that are stopping, which the leader's table may still list.
    draining: BTreeSet<String>,
}

impl Tasks {
    pub(crate) fn new(worker_dir: &Path, executor: &dyn Executor) -> Arc<Self> {
        Arc::new(Self {
            dir: super::dir(worker_dir),
            traffic: Arc::default(),
            are_containers: executor.name() == "docker",
            inner: Mutex::default(),
        })
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether `pid` still belongs to the container. PIDs and IP addresses may be reused.
    fn runs(&self, container: &str, pid: i32) -> bool {
        let has = |file| {
            let text = std::fs::read_to_string(format!("/proc/{pid}/{file}"));
            text.is_ok_and(|text| text.contains(container))
        };
        !self.are_containers || (!container.is_empty() && (has("cgroup") || has("mountinfo")))
    }

    async fn find(&self, pid: i32) -> Option<IpAddr> {
        if self.are_containers {
            dataplane::address_of(pid).await.map(IpAddr::from)
        } else {
            Some(Ipv4Addr::LOCALHOST.into())
        }
    }

    /// Returns the addresses of the table's tasks that are running and not draining.
    pub(super) async fn addresses(&self, table: &Table) -> BTreeMap<String, IpAddr> {
        let mut found = BTreeMap::new();
        for (id, task) in &table.tasks {
            let inner = self.inner().addresses.get(id).copied();
            let address = match inner {
                // The proxy reaches the web console through a Unix socket, so this address is only
                // a placeholder.
                _ if ingress_routes::console::is_task(id) => Some(Ipv4Addr::LOCALHOST.into()),
                _ if !self.runs(&task.container, task.pid) => None,
                Some(address) => Some(address),
                None => self.find(task.pid).await,
            };
            found.extend(address.map(|address| (id.clone(), address)));
        }
        let mut inner = self.inner();
        inner.draining.retain(|id| table.tasks.contains_key(id));
        found.retain(|id, _| !inner.draining.contains(id));
        inner.addresses.clone_from(&found);
        found
    }
}

impl agent::Traffic for Tasks {
    fn probe<'a>(
        &'a self,
        task: &'a Task,
        container: &'a ContainerStatus,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let routes = task.service_spec.options.routes.values();
            let routes: Vec<_> = routes.filter(|route| route.has_tasks()).collect();
            for route in routes {
                let address = self.find(container.pid).await;
                let address = address.ok_or("waiting for an address that its node can reach")?;
                readiness::probe(address, route).await?;
            }
            Ok(())
        })
    }

    fn drain(&self, task: TaskId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // Without this directory, the node has never run a proxy.
            while self.dir.exists() {
                self.inner().draining.insert(task.to_string());
                let dir = self.dir.clone();
                let count = move || ingress_proxy::drain_task(&dir, &task.to_string());
                if tokio::task::spawn_blocking(count).await.unwrap_or(0) == 0 {
                    return;
                }
                sleep(DRAIN_POLL_PERIOD).await;
            }
        })
    }
}
