//! Connects standalone containers to attachable cluster networks.
//!
//! The engine stores the user's request as an option of each endpoint, and passes it to our network
//! driver at every start. Starts and stops therefore need not go through the proxy.
//!
//! | Module | Purpose |
//! |---|---|
//! | this one | calls the managers when the engine creates or deletes an endpoint |
//! | `proxy` | forwards client requests to the engine |
//! | `rewrite` | rewrites requests and responses (pure) |
//! | `task_networks` | renames the networks of tasks in responses (pure) |
//! | `reconcile` | reconciles the attachment records with the engine |
//! | `hosts` | corrects the `/etc/hosts` that some engines write, also for tasks |
//! | `resolv` | updates the DNS servers of containers that changed networks |
//! | `stranded` | retries restarts that failed without the cluster, and disconnects on leaving |

mod hosts;
mod proxy;
pub(crate) mod reconcile;
mod resolv;
mod rewrite;
mod stranded;
mod task_filter;
mod task_networks;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bollard::models::ContainerSummary;
use bollard::query_parameters::ListContainersOptionsBuilder;
use dataplane::{AttachmentHandler, GrantedAddress, HandlerFuture, TRY_AGAIN};
use executor::{Attacher, ExecError};
use overlay::read_attached_network_name;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use types::{Attachment, Network, TaskId};

use self::hosts::HostsFiles;
pub(crate) use self::proxy::Proxy;
pub(crate) use self::stranded::disconnect_all;
use crate::engine::Engine;

/// How long to wait for the managers. The engine cancels a driver call after 30 s.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a stopping container waits for the managers. After that, they are notified later.
const DETACH_TIMEOUT: Duration = Duration::from_secs(5);

/// The delay before a call to the managers is retried.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// How long a start waits for the name of its container. During its own startup, the engine lists
/// nothing until its containers run.
const NAME_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the engine's lists may contradict its last driver call about an endpoint.
const SETTLING_TIME: Duration = Duration::from_secs(120);

/// The requested settings of a container on a network. The engine stores this format for the life
/// of the container, so later versions must be able to read it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct AttachmentRequest {
    network: String,
    container: String,
    /// The container's name at the time of the request. It is used only if the engine's container
    /// list does not provide the current name.
    name: String,
    aliases: Vec<String>,
    address: Option<Ipv4Addr>,
    hostname: String,
    has_nameservers: bool,
    /// The network's DNS server.
    resolver: String,
    is_internal: bool,
}

impl AttachmentRequest {
    fn attachment(self, endpoint: &str, name: Option<&str>) -> Option<Attachment> {
        Some(Attachment {
            network: self.network.parse().ok()?,
            container: self.container,
            endpoint: endpoint.to_owned(),
            name: name.map_or(self.name, str::to_owned),
            aliases: self.aliases,
            address: self.address,
            hostname: self.hostname,
            has_nameservers: self.has_nameservers,
        })
    }
}

/// The engine's last driver call about an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EndpointEvent {
    Created,
    Deleted,
}

/// Requests attachments from the managers for this engine's containers.
#[derive(Debug)]
pub(crate) struct Attachments {
    engine: Engine,
    managers: watch::Sender<Option<Arc<dyn Attacher>>>,
    recent: Mutex<HashMap<String, (EndpointEvent, Instant)>>,
    /// Notified when the managers' attachment records may differ from the engine's endpoints.
    needs_reconcile: Notify,
    /// Notified when a failed restart may now succeed.
    stranded: Notify,
    pub(crate) hosts: HostsFiles,
}

impl Attachments {
    pub(crate) fn new(engine: Engine) -> Self {
        Self {
            engine,
            managers: watch::Sender::new(None),
            recent: Mutex::default(),
            needs_reconcile: Notify::new(),
            stranded: Notify::new(),
            hosts: HostsFiles::default(),
        }
    }

    pub(crate) fn set_attacher(&self, managers: Arc<dyn Attacher>) {
        self.managers.send_replace(Some(managers));
        self.stranded.notify_one();
    }

    /// Retries a call until `limit` has passed, each time over the newest session.
    async fn call_managers<T, F: Future<Output = Result<T, ExecError>>>(
        &self,
        limit: Duration,
        call: impl Fn(Arc<dyn Attacher>) -> F,
    ) -> Result<T, ExecError> {
        let mut why = "this node has no session".to_owned();
        let answered = async {
            loop {
                let managers = self.managers.borrow().clone();
                if let Some(managers) = managers {
                    match call(managers).await {
                        Err(ExecError::Retry(text)) => why = text,
                        response => return response,
                    }
                }
                sleep(RETRY_DELAY).await;
            }
        };
        let response = timeout(limit, answered).await;
        response.unwrap_or_else(|_| Err(ExecError::retry(format!("no manager answers: {why}"))))
    }

    async fn find(&self, name: &str) -> Result<Option<Network>, ExecError> {
        let find = |managers: Arc<dyn Attacher>| async move { managers.find(name).await };
        self.call_managers(MANAGER_TIMEOUT, find).await
    }

    async fn attach(&self, wanted: &Attachment) -> Result<(TaskId, Vec<String>), ExecError> {
        let attach = |to: Arc<dyn Attacher>| async move { to.attach(wanted.clone()).await };
        self.call_managers(MANAGER_TIMEOUT, attach).await
    }

    async fn detach(&self, endpoint: &str) -> Result<(), ExecError> {
        let detach = |from: Arc<dyn Attacher>| async move { from.detach(endpoint).await };
        self.call_managers(DETACH_TIMEOUT, detach).await
    }

    /// Locks the recent driver calls by endpoint, and drops those older than [`SETTLING_TIME`].
    fn recent(&self) -> MutexGuard<'_, HashMap<String, (EndpointEvent, Instant)>> {
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        recent.retain(|_, (_, at)| at.elapsed() < SETTLING_TIME);
        recent
    }

    fn record_event(&self, endpoint: &str, event: EndpointEvent) {
        let entry = (event, Instant::now());
        self.recent().insert(endpoint.to_owned(), entry);
    }

    fn last_event(&self, endpoint: &str) -> Option<EndpointEvent> {
        self.recent().get(endpoint).map(|(event, _)| *event)
    }

    /// Finds a container in the list, because a starting container cannot be inspected.
    async fn listed(&self, filter: &str, value: &str) -> Option<ContainerSummary> {
        let options = ListContainersOptionsBuilder::default()
            .all(true)
            .filters(&HashMap::from([(filter, vec![value])]));
        let docker = self.engine.docker();
        let rows = timeout(NAME_TIMEOUT, docker.list_containers(Some(options.build())));
        rows.await.ok()?.ok()?.pop()
    }

    /// Asks the managers for an endpoint's addresses. `option` is the [`AttachmentRequest`] in
    /// JSON.
    async fn grant(&self, endpoint: &str, option: &str) -> Result<GrantedAddress, String> {
        let unreadable = || format!("the option {option} cannot be read");
        let request: AttachmentRequest = serde_json::from_str(option).map_err(|_| unreadable())?;
        let row = self.listed("id", &request.container).await;
        let wanted =
            request.attachment(endpoint, row.as_ref().and_then(name_of)).ok_or_else(unreadable)?;

        let (task, addresses) = self.attach(&wanted).await.map_err(|error| {
            if !error.is_temporary() {
                return error.to_string();
            }
            self.deferred();
            format!("{error}; {TRY_AGAIN}")
        })?;

        let mut addresses = addresses.into_iter();
        let address = addresses.next().unwrap_or_default();
        if let Some(plain) = types::network::ipv4_without_prefix(&address)
            && self.engine.quirks().maps_addresses
        {
            self.hosts.attach(endpoint, wanted.container, plain);
        }

        Ok(GrantedAddress {
            network: wanted.network,
            task,
            address,
            ipv6_address: addresses.next(),
        })
    }
}

fn id_of(row: &ContainerSummary) -> &str {
    row.id.as_deref().unwrap_or_default()
}

/// Returns the name of a container, ignoring link names, which contain a slash. Returns `None`
/// during a rename: the engine lists both names until after its event, and only an inspection shows
/// the current one.
fn name_of(row: &ContainerSummary) -> Option<&str> {
    let mut names = row
        .names
        .iter()
        .flatten()
        .filter_map(|name| name.strip_prefix('/'))
        .filter(|name| !name.contains('/'));

    let first = names.next()?;
    if names.next().is_some() { None } else { Some(first) }
}

/// The endpoints that a running container has on networks of the cluster.
fn endpoints_of(row: &ContainerSummary) -> impl Iterator<Item = &String> {
    let networks = row.network_settings.iter().flat_map(|s| s.networks.iter().flatten());
    let ours = networks.filter(|(name, _)| read_attached_network_name(name).is_some());
    ours.filter_map(|(_, endpoint)| endpoint.endpoint_id.as_ref().filter(|id| !id.is_empty()))
}

impl AttachmentHandler for Attachments {
    fn begin<'a>(
        &'a self,
        endpoint: &'a str,
        option: &'a str,
    ) -> HandlerFuture<'a, Result<GrantedAddress, String>> {
        Box::pin(async move {
            self.record_event(endpoint, EndpointEvent::Created);
            let granted = self.grant(endpoint, option).await;
            if granted.is_err() {
                // A call that timed out may still have created a record.
                self.record_event(endpoint, EndpointEvent::Deleted);
                self.needs_reconcile.notify_one();
            }
            granted
        })
    }

    fn end<'a>(&'a self, endpoint: &'a str) -> HandlerFuture<'a, ()> {
        Box::pin(async move {
            self.record_event(endpoint, EndpointEvent::Deleted);
            self.hosts.detach(endpoint);
            if self.detach(endpoint).await.is_err() {
                self.needs_reconcile.notify_one();
            }
        })
    }

    fn joined<'a>(
        &'a self,
        endpoint: &'a str,
        task: TaskId,
        address: Ipv4Addr,
    ) -> HandlerFuture<'a, ()> {
        Box::pin(async move {
            if !self.engine.quirks().maps_addresses {
                return;
            }
            let mut container = self.hosts.container(endpoint);
            if container.is_none() {
                let label = format!("{}={task}", executor::LABEL_TASK_ID);
                container = self.listed("label", &label).await.and_then(|row| row.id);
            }
            if let Some(container) = container {
                self.hosts.unmap(&container, address);
            }
        })
    }

    fn deferred(&self) {
        self.stranded.notify_one();
    }
}
