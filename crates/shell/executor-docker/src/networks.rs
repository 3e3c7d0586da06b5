//! Connects containers to cluster networks. For each of them, the engine gets a local network that
//! has this process as its driver, and no IPAM.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bollard::models::{Ipam, NetworkConnectRequest, NetworkCreateRequest};
use bollard::query_parameters::{
    InspectNetworkOptions, ListContainersOptionsBuilder, ListNetworksOptionsBuilder,
};
use dataplane::outbound::ClosedAddresses;
use dataplane::{DRIVER, DockerPlugin, LazyPlane, Plane, PluginError, ProcessStage};
use executor::{ExecError, TaskRun};
use overlay::NodeNetworks;
use tokio::sync::{Mutex, Notify, OwnedRwLockReadGuard, RwLock, watch};
use tokio::time::{Instant, sleep_until};
use types::network::{NetworkAttachment, ipv4_without_prefix};
use types::node::EngineDescription;
use types::{EngineLabel, Network, TaskId};

use crate::attach::Attachments;
use crate::engine::{Engine, is_not_found};
use crate::quirks::API_INTERFACE_SYSCTLS;
use crate::spec::{Endpoint, endpoints, nominal_gateway};

/// The label of an engine network that holds the ID of the cluster network.
pub const LABEL_NETWORK_ID: &str = "com.docker.swarm.network.id";

/// The bridge that gives containers on these networks external connectivity.
const GATEWAY_BRIDGE: &str = "docker_gwbridge";

/// The label that marks the gateway bridge as created by swarmd, not by the engine or an
/// administrator.
const LABEL_GATEWAY: &str = "swarmd.gateway";

const UNABLE: &str = "cannot carry networks of the cluster";

const PODMAN: &str = "the engine is Podman, which has no network plugins; install Docker Engine";

/// How long a start waits for the managers to send the members of its networks before it is
/// retried.
const READY_TIMEOUT: Duration = Duration::from_secs(3);

/// The interval between checks of networks that exited containers still refer to.
const LEFTOVER_RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The interval between checks while containers are being created.
const BUSY_RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The networks of the cluster on this engine.
#[derive(Debug)]
pub(crate) struct Networks {
    /// The network driver, or the reason why it is unavailable.
    plugin: Result<DockerPlugin, String>,
    /// `None` if the engine is on another machine.
    plugin_dir: Option<PathBuf>,
    /// Held while a container is created, so that its networks are not removed meanwhile.
    in_use: Arc<RwLock<()>>,
    /// Held while a network is created, because engines allow duplicate names.
    creating: Mutex<()>,
    /// The standalone containers on these networks.
    pub(crate) attachments: Arc<Attachments>,
    /// Notified when a network may have lost its last container.
    pub(crate) released: Notify,
    /// Notified when a client has created a network, which may be a config-only one.
    pub(crate) created_by_client: Notify,
}

impl Networks {
    /// Starts the network driver. If the node does not support cluster networks, it logs that once
    /// and still runs other tasks.
    pub(crate) async fn start(engine: &Engine, plane: &LazyPlane, plugin_dir: &Path) -> Self {
        let attachments = Arc::new(Attachments::new(engine.clone()));
        let plugin = if !engine.address.is_local() {
            Err("the engine is on another machine".to_owned())
        } else if engine.quirks().is_podman {
            Err(PODMAN.to_owned())
        } else {
            let started = DockerPlugin::start(plane, plugin_dir, attachments.clone()).await;
            started.map_err(|error| match error {
                PluginError::Machine(why) => format!("{why}, then restart swarmd"),
                PluginError::Socket(why) => why.to_string(),
            })
        };
        if let Err(reason) = &plugin {
            tracing::warn!(reason, "tasks here cannot be on networks of the cluster");
        }

        Self {
            plugin,
            plugin_dir: engine.address.is_local().then(|| plugin_dir.to_owned()),
            in_use: Arc::default(),
            creating: Mutex::default(),
            attachments,
            released: Notify::new(),
            created_by_client: Notify::new(),
        }
    }

    /// The node's data plane, or why the engine cannot use it.
    fn plane(&self) -> Result<&Plane, &String> {
        self.plugin.as_ref().map(DockerPlugin::plane)
    }

    /// Subscribes to the network state from the managers. Returns `None` without a data plane.
    pub(crate) fn subscribe(&self) -> Option<watch::Receiver<Option<NodeNetworks>>> {
        self.plane().ok().map(|plane| plane.desired().subscribe())
    }

    /// Adds the node's networking capabilities to its description. The engine's plugin list is
    /// unreliable: once the driver has been used, it is listed forever.
    pub(crate) fn describe(
        &self,
        engine: &Engine,
        description: &mut EngineDescription,
        is_rootless: bool,
    ) {
        let problem = if is_rootless {
            Some(format!("{UNABLE}: its Docker Engine is rootless"))
        } else {
            match self.plane() {
                Err(why) => Some(format!("{UNABLE}: {why}")),
                Ok(plane) => {
                    plane.describe(description, engine.api() >= API_INTERFACE_SYSCTLS);
                    plane.problem()
                }
            }
        };

        if let Some(problem) = problem {
            EngineLabel::NetworkProblem.set(&mut description.labels, problem);
        }
    }

    /// Completes when the node's description has news that should not wait for its next refresh.
    pub(crate) async fn description_changed(&self) {
        let Ok(plane) = self.plane() else {
            return self.created_by_client.notified().await;
        };
        tokio::select! {
            () = self.created_by_client.notified() => {}
            () = plane.silent_peers_changed() => {}
        }
    }

    /// Removes the networks of the cluster from engine and kernel.
    pub(crate) async fn tear_down(&self, engine: &Engine) -> Result<(), ExecError> {
        let Ok(plugin) = &self.plugin else {
            return tear_down_kernel(self.plugin_dir.as_deref()).await;
        };
        // The engine calls the driver to remove networks, so the driver is stopped last.
        let is_clean = remove_labelled(engine, LABEL_NETWORK_ID, &HashSet::new()).await;
        let _others_use_it = remove_labelled(engine, LABEL_GATEWAY, &HashSet::new()).await;
        plugin.take_down().await.map_err(not_removed)?;
        let kept = "the engine keeps some, see `docker network ls --filter driver=swarmd`";
        is_clean.then_some(()).ok_or_else(|| not_removed(kept))
    }

    /// Creates the networks of a task in the engine. They remain while the guard is held.
    pub(crate) async fn ensure_created(
        &self,
        engine: &Engine,
        run: &TaskRun,
    ) -> Result<OwnedRwLockReadGuard<()>, ExecError> {
        let held = self.block_removal().await;
        for Endpoint { name, network, .. } in endpoints(run)? {
            self.ensure_network(engine, &name, &network).await?;
        }
        Ok(held)
    }

    /// Prevents the removal of networks while the guard is held.
    pub(crate) async fn block_removal(&self) -> OwnedRwLockReadGuard<()> {
        self.in_use.clone().read_owned().await
    }

    /// Creates a network with this name in the engine, unless it exists.
    pub(crate) async fn ensure_network(
        &self,
        engine: &Engine,
        name: &str,
        network: &Network,
    ) -> Result<(), ExecError> {
        if let Err(why) = self.plane() {
            return Err(ExecError::rejected(format!("this node {UNABLE}: {why}")));
        }
        let _one_at_a_time = self.creating.lock().await;
        ensure_created(engine, name, network).await?;

        // The managers send no updates about a local network, so its removal needs periodic checks.
        if network.spec.is_local() {
            self.released.notify_one();
        }
        Ok(())
    }

    /// Connects a created container to the networks of its task, except the first, on which it was
    /// created. Idempotent.
    pub(crate) async fn connect(
        &self,
        engine: &Engine,
        run: &TaskRun,
        container: &str,
    ) -> Result<(), ExecError> {
        for endpoint in endpoints(run)?.into_iter().skip(1) {
            let request = NetworkConnectRequest {
                container: container.to_owned(),
                endpoint_config: Some(endpoint.settings),
            };
            let connected = engine.docker().connect_network(&endpoint.name, request).await;
            connected
                .map_err(|error| engine.operation_error("cannot attach the container", &error))?;
        }
        Ok(())
    }

    /// Lets the node reach a running task of a sealed preview. Idempotent.
    pub(crate) async fn connect_sealed(
        &self,
        engine: &Engine,
        run: &TaskRun,
        pid: i32,
    ) -> Result<(), ExecError> {
        let Some(network) = crate::sealed::network_of(run) else {
            return Ok(());
        };
        let _one_at_a_time = self.creating.lock().await;
        crate::sealed::connect(engine, network, pid).await
    }

    /// Returns the addresses that a preview must not reach.
    pub(crate) fn closed_addresses(&self) -> Result<ClosedAddresses, ExecError> {
        let unable = |why| ExecError::rejected(format!("this node {UNABLE}: {why}"));
        let attached = self.plane().map_err(unable)?.desired().borrow().clone();
        ClosedAddresses::read(attached.as_ref())
            .map_err(|why| ExecError::retry(format!("cannot list the node's addresses: {why}")))
    }

    /// Records the process of a task, or that it has none, for the routing mesh.
    pub(crate) fn set_process(&self, task: TaskId, process: Option<(i32, ProcessStage)>) {
        if let Ok(plane) = self.plane() {
            plane.set_process(task, process.filter(|(pid, _)| *pid != 0));
        }
    }

    /// Makes the published and routed ports of a task reach a server that listens on its host name.
    pub(crate) async fn follow_listeners(&self, run: &TaskRun, pid: i32) {
        let is_on_overlay = run.task.networks.iter().any(|attached| address(attached).is_some());
        if self.plane().is_ok() && is_on_overlay {
            dataplane::follow_listeners(pid, crate::spec::entry_ports(run)).await;
        }
    }

    /// Waits until the routing mesh can reach a running task.
    pub(crate) async fn wait_until_routed(&self, task: TaskId) {
        if let Ok(plane) = self.plane() {
            plane.wait_for_mesh(task).await;
        }
    }

    /// Waits until no traffic is sent to a task that is about to stop.
    pub(crate) async fn drain(&self, task: TaskId) {
        if let Ok(plane) = self.plane() {
            plane.drain(task).await;
        }
    }

    /// Waits until a task can talk to the others on its networks.
    pub(crate) async fn ready(&self, run: &TaskRun) -> Result<(), ExecError> {
        let Ok(plane) = self.plane() else {
            return Ok(());
        };
        for attached in run.task.networks.iter() {
            let Some(address) = address(attached) else {
                continue;
            };
            let network = &attached.network;
            if !plane.ports().ready(run.id(), network.id, address, READY_TIMEOUT).await {
                return Err(ExecError::retry(format!(
                    "waiting for the managers to say who is on network {}",
                    network.spec.annotations.name
                )));
            }
        }
        Ok(())
    }
}

/// Takes the route of its nominal gateway from a task that has begun to run. Idempotent. It does
/// not ask for the engine's version, which may have changed since the container was created.
pub(crate) async fn remove_nominal_gateway(run: &TaskRun, pid: i32) -> Result<(), ExecError> {
    let Some(gateway) = nominal_gateway(&endpoints(run)?) else {
        return Ok(());
    };
    let removed = dataplane::remove_nominal_gateway(pid, gateway).await;
    removed.map_err(|why| ExecError::retry(format!("cannot remove the default route: {why}")))
}

/// Removes the networks of the cluster from the kernel, if the engine is on this machine.
pub(crate) async fn tear_down_kernel(plugin_dir: Option<&Path>) -> Result<(), ExecError> {
    match plugin_dir {
        Some(dir) => DockerPlugin::remove_leftovers(dir).await.map_err(not_removed),
        None => Ok(()),
    }
}

fn not_removed(why: impl std::fmt::Display) -> ExecError {
    ExecError::retry(format!("cannot remove the networks of the cluster: {why}"))
}

fn address(attached: &NetworkAttachment) -> Option<std::net::Ipv4Addr> {
    attached.network.vni()?;
    attached.addresses.first().and_then(|text| ipv4_without_prefix(text))
}

async fn exists(engine: &Engine, name: &str) -> Result<bool, ExecError> {
    match engine.docker().inspect_network(name, None::<InspectNetworkOptions>).await {
        Ok(_) => Ok(true),
        Err(error) if is_not_found(&error) => Ok(false),
        Err(error) => Err(engine.operation_error("cannot look at the network", &error)),
    }
}

/// Creates the gateway bridge as the engine would, but with a label, so that leaving the cluster
/// removes it only if swarmd created it.
async fn create_gateway(engine: &Engine, network: &Network) {
    let bridge_options =
        [("name", GATEWAY_BRIDGE), ("enable_icc", "false"), ("enable_ip_masquerade", "true")];
    let mut options = HashMap::from(
        bridge_options
            .map(|(key, value)| (format!("com.docker.network.bridge.{key}"), value.to_owned())),
    );

    // Otherwise containers invite servers to send larger packets than the machine can receive.
    if let Some(mtu) = dataplane::outbound_mtu()
        && mtu < types::mtu::ETHERNET
    {
        options.insert(types::network::MTU_OPTION.to_owned(), mtu.to_string());
    }

    let request = NetworkCreateRequest {
        name: GATEWAY_BRIDGE.to_owned(),
        driver: Some("bridge".to_owned()),
        enable_ipv6: Some(false),
        ipam: Box::pin(crate::gateway_subnet::choose(engine, network)).await,
        options: Some(options),
        labels: Some([(LABEL_GATEWAY.to_owned(), String::new())].into()),
        ..NetworkCreateRequest::default()
    };
    if let Err(error) = engine.docker().create_network(request).await {
        tracing::debug!(%error, "the engine is left to make {GATEWAY_BRIDGE}");
    }
}

async fn ensure_created(engine: &Engine, name: &str, network: &Network) -> Result<(), ExecError> {
    if exists(engine, name).await? {
        return Ok(());
    }
    if network.spec.is_local() {
        return Box::pin(crate::local_networks::create(engine, name, network)).await;
    }
    if !network.spec.internal && !exists(engine, GATEWAY_BRIDGE).await? {
        create_gateway(engine, network).await;
    }
    let id = network.id.to_string();
    let request = NetworkCreateRequest {
        name: name.to_owned(),
        driver: Some(DRIVER.to_owned()),
        internal: Some(network.spec.internal),
        ipam: Some(Ipam { driver: Some("null".to_owned()), ..Ipam::default() }),
        labels: Some(HashMap::from([(LABEL_NETWORK_ID.to_owned(), id)])),
        ..NetworkCreateRequest::default()
    };
    let created = engine.docker().create_network(request).await;
    created.map_err(|error| engine.operation_error("cannot make the network", &error))?;
    Ok(())
}

/// Removes unused cluster networks from the engine until it is dropped.
pub(crate) async fn remove_unused(networks: Arc<Networks>, engine: Engine) {
    let Some(mut state) = networks.subscribe() else {
        return;
    };

    // Clearing `kept` forces a pass, even if the same networks are wanted.
    let mut kept = None;
    let mut recheck = None;
    loop {
        let wanted = state.borrow_and_update().as_ref().map(wanted);
        if let Some(wanted) = wanted.filter(|wanted| kept.as_ref() != Some(wanted)) {
            let pause = match networks.in_use.try_write() {
                Ok(_nobody) => {
                    let is_clean = remove_labelled(&engine, LABEL_NETWORK_ID, &wanted).await;
                    (!is_clean).then_some(LEFTOVER_RECHECK_INTERVAL)
                }
                // A container is being created, and may need one of the networks.
                Err(_) => Some(BUSY_RECHECK_INTERVAL),
            };
            kept = Some(wanted);
            recheck = pause.map(|pause| Instant::now() + pause);
        }

        tokio::select! {
            changed = state.changed() => if changed.is_err() { return },
            () = networks.released.notified() => kept = None,
            () = sleep_until(recheck.unwrap_or_else(Instant::now)), if recheck.is_some() => {
                kept = None;
                recheck = None;
            }
        }
    }
}

/// The names of the engine's networks that the tasks of this node are on.
fn wanted(attached: &NodeNetworks) -> HashSet<String> {
    attached
        .networks
        .values()
        .flat_map(|directory| {
            directory
                .entries()
                .values()
                .filter(|entry| entry.node == attached.node)
                .map(|entry| entry.engine_network_name(&directory.network))
        })
        .collect()
}

/// Removes the networks with a label that are neither wanted nor used; returns whether only wanted
/// ones are left.
async fn remove_labelled(engine: &Engine, label: &str, wanted: &HashSet<String>) -> bool {
    let docker = engine.docker();
    let labelled = HashMap::from([("label", vec![label])]);
    let options = ListNetworksOptionsBuilder::default().filters(&labelled).build();
    let Ok(listed) = docker.list_networks(Some(options)).await else {
        return false;
    };

    let mut is_clean = true;
    for network in listed {
        let name = network.name.unwrap_or_default();
        let id = network.id.unwrap_or_default();
        if wanted.contains(&name) {
            continue;
        }

        let is_unused = is_unused(engine, [&name, &id]).await;
        is_clean &= is_unused && docker.remove_network(&id).await.is_ok();
    }
    is_clean
}

/// Whether no container refers to a network, including exited ones. Containers that never started
/// refer to it by name only.
pub(crate) async fn is_unused(engine: &Engine, name_and_id: [&str; 2]) -> bool {
    let on_it = HashMap::from([("network", name_and_id.to_vec())]);
    let options = ListContainersOptionsBuilder::default().all(true).filters(&on_it);
    let listed = engine.docker().list_containers(Some(options.build())).await;
    listed.is_ok_and(|containers| containers.is_empty())
}
