//! Reconciles this node's kernel with the network state from the managers.
//!
//! A [`Plane`] takes two inputs through watch channels: the desired networks from the agent, and
//! the running processes from the executor. Six background tasks follow them:
//!
//! - The [`Reconciler`] programs the networks, the IPv6 uplinks and the routing mesh. It publishes
//!   what it has applied, which starting and stopping tasks wait for.
//! - [`wireguard::run`] maintains the encrypted interface.
//! - [`replication_link::run`] maintains the link that replicates volumes.
//! - [`probe_peers`] checks that the other nodes are reachable.
//! - [`Silence::steer`] leaves those that are not out of what the reconciler and DNS see.
//! - [`lost_connections::run`] ends the connections to lost tasks.
//!
//! A failure does not end a task. It is listed in [`Problems`], and retried. See
//! `design/networks.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use overlay::{
    Directory, DirectoryEntry, NetworkUpdate, NodeNetworks, Underlay, VXLAN_PORT_DEFAULT,
};
use tokio::sync::{OnceCell, watch};
use tokio::time::{interval, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use types::conditions::{GatewayBridge, ROUTES_MAX, SILENT_PEERS_MAX};
use types::data_path::TunnelReport;
use types::entropy::SeededEntropy;
use types::network::{IpamConfig, IpamOptions, OVERLAY, VNI_OPTION};
use types::node::EngineDescription;
use types::{
    Capability, Driver, EngineLabel, Meta, Network, NetworkId, NetworkSpec, NodeId, TaskId,
};

use crate::admitted_ports::AdmittedPorts;
use crate::changes::ChangeWatch;
use crate::firewall::{self, Firewall};
use crate::mesh::{self, DesiredMesh, Gateway};
use crate::mtu::{self, Link};
use crate::namespace::{CommandError, on_own_thread, wireguard_namespace};
use crate::ports::{AppliedNetworks, Ports};
use crate::probe::challenge::Challenge;
use crate::probe::{self, Peers, Prober};
use crate::problems::{self, Problems, Topic};
use crate::process::{Process, ProcessStage, Running};
use crate::replication_link::{self, ReplicationLink};
use crate::segment::{self, Segment};
use crate::sender_filter::{self, SenderFilter};
use crate::silence::Silence;
use crate::uplink::{self, Uplinks};
use crate::{dns, drain, family, host, lost_connections, wireguard};

/// The delay before a failed change is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// How often the mesh's rules are verified. Firewalls and network managers delete foreign rules.
const CHECK_PERIOD: Duration = Duration::from_secs(30);

/// The delay of the first check after the mesh's device is created. Shortly after a device appears,
/// udev applies `sysctl.d` to it.
const FIRST_CHECK_DELAY: Duration = Duration::from_secs(2);

/// How long a task waits for the local mesh rules to reflect its [`ProcessStage`]. The sum of this
/// timeout and all other waits before the stop signal must be less than `STOP_SLACK`, the margin of
/// the worker's stop deadline.
const APPLY_TIMEOUT: Duration = Duration::from_secs(4);

/// Pause between two rounds of probes.
const PROBE_PAUSE: Duration = Duration::from_secs(3);

/// The data plane of a node. The node creates it and shares it with its executor.
///
/// It leaves the kernel alone until a runtime that can use networks calls [`Self::start`]. It stops
/// when it is dropped, and what it created in the kernel stays.
#[derive(Debug, Default)]
pub struct LazyPlane {
    plane: OnceCell<Arc<Plane>>,
    replication_link: Arc<ReplicationLink>,
}

impl LazyPlane {
    /// Checks that this machine can carry networks, and starts the plane unless it runs. The caller
    /// ensures that no other daemon of this machine runs one.
    ///
    /// # Errors
    /// If the machine lacks a program or a kernel feature.
    pub async fn start(&self) -> Result<Arc<Plane>, CommandError> {
        let start = || async { Plane::start(self.replication_link.clone()).await.map(Arc::new) };
        self.plane.get_or_try_init(start).await.cloned()
    }

    /// The plane, if it runs.
    pub fn get(&self) -> Option<&Plane> {
        self.plane.get().map(Arc::as_ref)
    }

    /// Returns whether this machine can encrypt traffic, or `None` unless the plane runs.
    pub fn can_encrypt(&self) -> Option<bool> {
        self.get().map(|plane| plane.wireguard.can_encrypt())
    }

    /// Returns the latest network state from the managers.
    pub fn attached(&self) -> Option<NodeNetworks> {
        self.get()?.desired.borrow().clone()
    }

    /// Names addresses at which this node has reached other nodes by other means. WireGuard tries
    /// them if a peer does not answer. Does nothing unless the plane runs.
    pub fn set_proven_addresses(&self, addresses: BTreeMap<NodeId, IpAddr>) {
        if let Some(plane) = self.get() {
            plane.wireguard.set_proven_addresses(addresses);
        }
    }

    /// Returns the network namespace of WireGuard, if the plane runs and has created it. A socket
    /// that is opened there reaches the other nodes at their addresses inside WireGuard.
    pub fn tunnel_namespace(&self) -> Option<PathBuf> {
        let namespace = wireguard_namespace();
        (self.get().is_some() && namespace.exists()).then(|| namespace.into_path())
    }

    /// Names the nodes with which this one replicates volumes. An empty set removes the link to
    /// them. Until the first call, the link of an earlier process stays as it is.
    pub fn set_replication_peers(&self, local_node: NodeId, peers: BTreeSet<NodeId>) {
        self.replication_link.set_peers(local_node, peers);
    }

    /// Whether sockets can bind to this node's [`crate::replication_address`]. The peers may still
    /// be unreachable.
    pub fn has_replication_link(&self) -> bool {
        self.replication_link.is_up()
    }

    /// Returns why this node cannot have a link to replicate volumes, with the remedy.
    pub fn replication_obstacle(&self) -> Option<String> {
        let Some(plane) = self.get() else {
            return Some("overlay networks are unavailable; see the log of swarmd".to_owned());
        };
        if !family::has_ipv6() {
            let reason = "the kernel has no IPv6; remove ipv6.disable=1 from its command line";
            return Some(reason.to_owned());
        }
        if plane.wireguard.can_encrypt() {
            return None;
        }

        let missing = "WireGuard is unavailable; install wireguard-tools, and wireguard-go if the \
                       kernel has no WireGuard";
        Some(plane.problems.get(Topic::WireGuard).unwrap_or_else(|| missing.to_owned()))
    }
}

/// The networks of this node.
#[derive(Debug)]
pub struct Plane {
    desired: watch::Sender<Option<NodeNetworks>>,
    applied: watch::Receiver<u64>,
    ports: Ports,
    running: watch::Sender<Running>,
    /// The latest value of `running` that was given to the kernel.
    applied_processes: watch::Receiver<Running>,
    problems: Problems,
    admitted_ports: AdmittedPorts,
    silence: Silence,
    wireguard: Arc<wireguard::Status>,
    /// Ends the tasks that change the kernel, each after its present step.
    stop: CancellationToken,
    workers: TaskTracker,
    _tasks: [AbortOnDropHandle<()>; 6],
}

/// A network on this node, and its DNS server.
struct OpenNetwork {
    segment: Segment,
    resolver: AbortOnDropHandle<()>,
}

impl Plane {
    async fn start(replication_link: Arc<ReplicationLink>) -> Result<Self, CommandError> {
        check_machine().await?;

        let (desired, desired_rx) = watch::channel(None);
        let (networks_tx, applied_networks) = watch::channel(AppliedNetworks::new());
        let (version_tx, applied) = watch::channel(0);
        let (running, running_rx) = watch::channel(Running::new());
        let (processes_tx, applied_processes) = watch::channel(Running::new());

        let problems = initial_problems().await;
        let wireguard = wireguard::Status::new().await;

        let stop = CancellationToken::new();
        let workers = TaskTracker::new();
        let silence = Silence::new();
        let (steered, steered_rx) = watch::channel(None);
        let steering =
            workers.spawn(silence.clone().steer(desired_rx.clone(), steered, stop.clone()));
        let tunnel = workers.spawn(wireguard::run(
            desired_rx.clone(),
            wireguard.clone(),
            problems.clone(),
            silence.clone(),
            stop.clone(),
        ));
        let link = workers.spawn(replication_link::run(
            replication_link,
            desired_rx.clone(),
            problems.clone(),
            stop.clone(),
        ));
        let ending = lost_connections::run(
            desired_rx.clone(),
            running_rx.clone(),
            problems.clone(),
            stop.clone(),
        );
        let ending = workers.spawn(ending);
        let channels = Channels {
            desired: steered_rx,
            running: running_rx,
            applied_networks: networks_tx,
            applied_version: version_tx,
            applied_processes: processes_tx,
        };
        let reconciler = Reconciler::new(channels, problems.clone());
        let admitted_ports = reconciler.admitted_ports.clone();
        admitted_ports.refresh().await;
        let prober = workers.spawn(probe_peers(
            desired_rx,
            reconciler.sender_filter.challenge(),
            problems.clone(),
            silence.clone(),
            stop.clone(),
        ));
        let reconciler = workers.spawn(reconciler.run(stop.clone()));
        workers.close();

        Ok(Self {
            desired,
            applied,
            ports: Ports::new(applied_networks),
            running,
            applied_processes,
            problems,
            admitted_ports,
            silence,
            wireguard,
            stop,
            workers,
            _tasks: [reconciler, steering, prober, tunnel, link, ending]
                .map(AbortOnDropHandle::new),
        })
    }

    /// Describes this node's network problems and their fixes.
    pub fn problem(&self) -> Option<String> {
        self.problems.text()
    }

    /// Adds the routes and network features of this node to its description. `sets_sysctls` says
    /// whether the runtime can set the sysctls of an interface.
    pub fn describe(&self, engine: &mut EngineDescription, sets_sysctls: bool) {
        let routes: Vec<_> =
            host::routes().into_iter().take(ROUTES_MAX).map(|route| route.to_string()).collect();
        EngineLabel::Routes.set(&mut engine.labels, routes.join(" "));
        for bridge in GatewayBridge::ALL {
            if let Some(subnet) = host::gateway_subnet(bridge) {
                bridge.label.set(&mut engine.labels, subnet.to_string());
            }
        }
        EngineLabel::AnswersProbes.set(&mut engine.labels, "1");
        EngineLabel::FiltersSenders.set(&mut engine.labels, "1");
        if let Some(ports) = self.admitted_ports.get() {
            let text = if ports.is_empty() { "none".to_owned() } else { ports.to_string() };
            EngineLabel::AdmittedPorts.set(&mut engine.labels, text);
        }

        let silent: Vec<_> =
            self.silence.lasting().iter().take(SILENT_PEERS_MAX).map(NodeId::to_string).collect();
        if !silent.is_empty() {
            EngineLabel::SilentPeers.set(&mut engine.labels, silent.join(" "));
        }

        engine.plugins.push(Capability::OverlayNetworks);
        let blocks_mesh = self.problems.has(Topic::BlockedMesh);
        let features = [
            (Capability::Encryption, self.wireguard.can_encrypt()),
            (Capability::KernelWireGuard, self.wireguard.is_in_kernel),
            (Capability::InterfaceSysctls, sets_sysctls),
            (Capability::Ipv6, family::has_ipv6()),
            (Capability::PortScopes, true),
            (Capability::BlockedMesh, blocks_mesh),
        ];
        for (capability, is_present) in features {
            if is_present {
                engine.plugins.push(capability);
            }
        }
    }

    /// Completes when the silent peers in [`Self::describe`] have changed.
    pub async fn silent_peers_changed(&self) {
        self.silence.lasting_changed().await;
    }

    /// Subscribes to reports about the WireGuard interface. Returns `None` before the first one.
    pub fn tunnel(&self) -> Option<watch::Receiver<Option<TunnelReport>>> {
        self.wireguard.report()
    }

    /// Stops following the managers, and removes the networks from the kernel.
    ///
    /// # Errors
    /// If something could not be removed.
    pub async fn take_down(&self) -> Result<(), CommandError> {
        self.stop.cancel();
        self.workers.wait().await;
        remove_all().await
    }

    /// Returns the channel that receives the network state from the managers.
    pub fn desired(&self) -> &watch::Sender<Option<NodeNetworks>> {
        &self.desired
    }

    /// Subscribes to the latest [`NodeNetworks::version`] that was applied to the kernel.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.applied.clone()
    }

    /// Records the process of a task, or `None` once it has exited.
    pub fn set_process(&self, task: TaskId, process: Option<(i32, ProcessStage)>) {
        self.running.send_if_modified(|running| {
            let previous = running.remove(&task);
            let Some((pid, mut stage)) = process else {
                return previous.is_some();
            };

            // The stage of a process never goes back.
            if let Some(previous) = previous
                && previous.pid == pid
            {
                stage = stage.max(previous.stage);
            }

            let current = Process { pid, stage };
            running.insert(task, current);
            previous != Some(current)
        });
    }

    /// Drains the connections of a stopping task, which takes a few seconds at most.
    pub async fn drain(&self, task: TaskId) {
        let Some(process) = self.running.borrow().get(&task).copied() else {
            return;
        };
        drain::wait(self.desired.subscribe(), task, process.pid).await;

        self.running.send_modify(|running| {
            running.entry(task).and_modify(|process| process.stage = ProcessStage::Stopping);
        });
        self.wait_for_mesh(task).await;
    }

    /// Waits up to a few seconds until the local mesh rules reflect a task's stage.
    ///
    /// Other nodes forward to this node, whose rules pick the task. The rules must include a task
    /// before peers learn that it serves, and avoid it before it gets its stop signal.
    pub async fn wait_for_mesh(&self, task: TaskId) {
        if !drain::is_in_mesh(&self.desired.borrow(), task) {
            return;
        }

        let is_current = |applied: &Running| applied.get(&task) == self.running.borrow().get(&task);
        let mut applied_processes = self.applied_processes.clone();
        let is_late = timeout(APPLY_TIMEOUT, applied_processes.wait_for(is_current)).await.is_err();
        if is_late {
            let waited = APPLY_TIMEOUT;
            tracing::warn!(%task, ?waited, "the routing mesh rules were not updated in time");
        }
    }

    /// The ports through which a runtime connects containers.
    pub fn ports(&self) -> &Ports {
        &self.ports
    }
}

/// Removes the networks that any daemon created on this machine. Idempotent.
pub(crate) async fn remove_all() -> Result<(), CommandError> {
    // Every removal is attempted, even if an earlier one has failed.
    let mesh = mesh::remove().await;
    let ports = segment::remove_stray_ports().await;
    let is_clean = segment::remove_others(&[]).await;
    replication_link::remove().await;
    wireguard::remove_all().await;
    uplink::remove().await;
    crate::sealed::remove().await;
    let _best_effort = crate::outbound::release_new_ports().await;
    sender_filter::remove().await;

    mesh.and(ports)?;
    if is_clean {
        Ok(())
    } else {
        Err(std::io::Error::other("containers are still attached").into())
    }
}

/// Checks that this machine supports networks, by creating a temporary one.
async fn check_machine() -> Result<(), CommandError> {
    load_modules().await;
    segment::remove_stray_ports().await?;
    let dummy_network = dummy_network();
    for directory in dummy_network.networks.values() {
        segment::probe(directory, dummy_network.node).await?;
    }
    Ok(())
}

/// Finds the problems that the node's first description must have.
async fn initial_problems() -> Problems {
    let problems = Problems::default();
    let blocked = on_own_thread(|| Ok(firewall::blocked_mesh())).await;
    problems.set(Topic::BlockedMesh, blocked.ok().flatten());
    problems
}

/// Loads kernel modules. Failures are ignored, because the features may be built in.
async fn load_modules() {
    tracing::debug!(program = "modprobe", "running a program");

    let load = || {
        let mut modprobe = std::process::Command::new("modprobe");
        modprobe.args(["-a", "-q", "vxlan", "br_netfilter"]);
        Ok(modprobe.output()?)
    };
    let _best_effort = on_own_thread(load).await;
}

/// Builds a dummy network with one service for [`check_machine`].
fn dummy_network() -> NodeNetworks {
    let pid = std::process::id();
    let mut entropy = SeededEntropy::new(pid.into());

    let network = Arc::new(Network {
        id: NetworkId::random(&mut entropy),
        meta: Meta::default(),
        spec: NetworkSpec::default(),
        driver_state: Some(Driver {
            name: OVERLAY.to_owned(),
            // Use a VNI below the range that managers allocate.
            options: [(VNI_OPTION.to_owned(), (1 + pid % 4_095).to_string())].into(),
        }),
        ipam: Some(IpamOptions {
            driver: None,
            configs: vec![IpamConfig {
                subnet: "192.0.2.0/24".to_owned(),
                gateway: "192.0.2.1".to_owned(),
                ..IpamConfig::default()
            }],
        }),
        pending_delete: false,
    });

    let entry = DirectoryEntry {
        node: NodeId::random(&mut entropy),
        host: Some(Ipv4Addr::LOCALHOST.into()),
        task: TaskId::random(&mut entropy),
        name: String::new(),
        service: String::new(),
        aliases: Vec::new(),
        virtual_ip: Some(Ipv4Addr::new(192, 0, 2, 2)),
        serves: true,
        is_fallback: false,
        is_given_up: false,
        member: String::new(),
        has_nameservers: false,
        hostname: String::new(),
        container: String::new(),
        stack: String::new(),
        answers_probes: false,
        endpoint: String::new(),
        ports: Vec::new(),
    };

    let mut attached = NodeNetworks::new(NodeId::random(&mut entropy));
    let id = network.id;
    attached.apply(NetworkUpdate::Joined { network, vxlan_port: VXLAN_PORT_DEFAULT });
    attached.apply(NetworkUpdate::Changed {
        network: id,
        entries: vec![(Ipv4Addr::new(192, 0, 2, 3), entry)],
        gone: Vec::new(),
    });
    attached
}

/// The reconciler's ends of the channels to the [`Plane`].
struct Channels {
    /// The state from the managers, in which the tasks of silent peers do not serve.
    desired: watch::Receiver<Option<NodeNetworks>>,
    running: watch::Receiver<Running>,
    applied_networks: watch::Sender<AppliedNetworks>,
    applied_version: watch::Sender<u64>,
    applied_processes: watch::Sender<Running>,
}

/// Programs the networks, the uplinks and the routing mesh, and remembers what it has applied.
struct Reconciler {
    networks: BTreeMap<NetworkId, OpenNetwork>,
    gateway: Gateway,
    uplinks: Uplinks,
    link: Link,
    firewall: Firewall,
    admitted_ports: AdmittedPorts,
    sender_filter: SenderFilter,
    changes: ChangeWatch,
    /// Whether the obsolete networks of an earlier process are gone.
    are_leftovers_removed: bool,
    problems: Problems,
    channels: Channels,
}

impl Reconciler {
    fn new(channels: Channels, problems: Problems) -> Self {
        Self {
            networks: BTreeMap::new(),
            gateway: Gateway::default(),
            uplinks: Uplinks::default(),
            link: Link::default(),
            firewall: Firewall::default(),
            admitted_ports: AdmittedPorts::default(),
            sender_filter: SenderFilter::default(),
            changes: ChangeWatch::routing().with_firewall(),
            are_leftovers_removed: false,
            problems,
            channels,
        }
    }

    /// Applies the desired state after every change, failure and check, until it is cancelled.
    async fn run(mut self, stop: CancellationToken) {
        let mut checks = interval(CHECK_PERIOD);
        let mut has_just_checked = false;
        loop {
            let attached = self.channels.desired.borrow_and_update().clone();
            let is_done = match attached {
                Some(attached) => self.apply(&attached).await,
                None => true,
            };

            // Check a new device early, unless a check has just caused its setup. Otherwise a
            // recurring fault would trigger a check every two seconds.
            if self.gateway.take_new_device() && !has_just_checked {
                checks.reset_after(FIRST_CHECK_DELAY);
            }
            has_just_checked = false;

            let should_continue = tokio::select! {
                () = stop.cancelled() => false,
                changed = self.channels.desired.changed() => changed.is_ok(),
                changed = self.channels.running.changed() => changed.is_ok(),
                () = sleep(RETRY_PAUSE), if !is_done || !self.are_leftovers_removed => true,
                _ = checks.tick() => {
                    has_just_checked = true;
                    self.check().await;
                    true
                }
            };
            if !should_continue {
                return;
            }
        }
    }

    /// Makes one pass over everything, and returns whether no retry is needed.
    async fn apply(&mut self, attached: &NodeNetworks) -> bool {
        if !self.are_leftovers_removed {
            let vnis: Vec<_> = attached
                .networks
                .values()
                .filter_map(|directory| directory.network.vni())
                .chain([probe::VNI])
                .collect();
            self.are_leftovers_removed = segment::remove_others(&vnis).await;
        }

        let error = self.sender_filter.apply(attached).await.err();
        let mut is_done = error.is_none();
        let problem = error.map(|error| format!("cannot filter the senders of VXLAN: {error}"));
        self.problems.set(Topic::Senders, problem);

        let link_mtu = self.link.mtu(attached).await;
        is_done &= self.close_obsolete_networks(attached).await;
        is_done &= self.apply_networks(attached, link_mtu).await;

        let running = self.channels.running.borrow_and_update().clone();
        let error = self.uplinks.apply(attached, &running).await.err();
        is_done &= error.is_none();
        let problem = error.map(|error| format!("tasks have no IPv6 uplink: {error}"));
        self.problems.set(Topic::Uplinks, problem);

        let mesh = DesiredMesh::of(attached, self.uplinks.tasks(), link_mtu);
        let error = self.gateway.apply(mesh, &running).await.err();
        is_done &= error.is_none();
        let problem = error.map(|error| format!("published ports are not up to date: {error}"));
        self.problems.set(Topic::Mesh, problem);

        // Confirm the version even after an error, which is reported as a problem. Stopping tasks
        // wait for this confirmation, and a longer wait would not help them.
        let version = attached.version;
        self.channels
            .applied_version
            .send_if_modified(|last| std::mem::replace(last, version) != version);
        self.channels.applied_processes.send_replace(running);
        is_done
    }

    /// Removes the networks that the node has left, and returns whether all of them are gone.
    async fn close_obsolete_networks(&mut self, attached: &NodeNetworks) -> bool {
        let obsolete: Vec<_> = self
            .networks
            .keys()
            .filter(|id| !attached.networks.contains_key(id))
            .copied()
            .collect();

        let mut is_done = true;
        for id in obsolete {
            let Some(network) = self.networks.remove(&id) else {
                continue;
            };

            // Keep the segment until its last container has exited.
            if network.segment.is_in_use().await {
                self.networks.insert(id, network);
                is_done = false;
                continue;
            }

            self.channels.applied_networks.send_modify(|applied| {
                applied.remove(&id);
            });
            drop(network.resolver);
            network.segment.close().await;
        }
        is_done
    }

    /// Applies the changed networks, and returns whether all of them succeeded.
    async fn apply_networks(&mut self, attached: &NodeNetworks, link_mtu: Option<u16>) -> bool {
        let mut problem = None;
        for (id, directory) in &attached.networks {
            let underlay = attached.underlay(&directory.network);
            let path_mtu = mtu::path_mtu(&directory.network, &underlay, link_mtu);

            let has_same_directory = self
                .channels
                .applied_networks
                .borrow()
                .get(id)
                .is_some_and(|applied| Arc::ptr_eq(applied, directory));
            let has_same_path =
                self.networks.get(id).is_some_and(|open| open.segment.uses(&underlay, path_mtu));
            if has_same_directory && has_same_path {
                continue;
            }

            if let Err(error) =
                self.apply_network(attached.node, directory, &underlay, path_mtu).await
            {
                let name = &directory.network.spec.annotations.name;
                problem = Some(format!("network {name} is not up to date: {error}"));
                continue;
            }

            // Containers start once the network is published, so that waits until the peers know
            // this node's WireGuard key.
            let is_cut_off =
                underlay.is_encrypted() && underlay.destination(attached.node, None).is_none();
            if !is_cut_off {
                self.channels.applied_networks.send_modify(|applied| {
                    applied.insert(*id, directory.clone());
                });
            }
        }

        let is_done = problem.is_none();
        self.problems.set(Topic::Networks, problem);
        is_done
    }

    /// Updates a network, or opens it and starts its DNS server.
    async fn apply_network(
        &mut self,
        node: NodeId,
        directory: &Arc<Directory>,
        underlay: &Underlay,
        path_mtu: u16,
    ) -> Result<(), CommandError> {
        let id = directory.network.id;
        if let Some(open) = self.networks.get_mut(&id) {
            open.segment.apply(directory, node, underlay).await?;
            return open.segment.fit(&directory.network, path_mtu).await;
        }

        let mut segment = Segment::open(directory).await?;
        segment.apply(directory, node, underlay).await?;
        segment.fit(&directory.network, path_mtu).await?;

        let sockets = segment::dns_sockets(&directory.network).await?;
        let server = tokio::spawn(dns::serve(sockets, id, self.channels.desired.clone()));
        self.networks.insert(id, OpenNetwork { segment, resolver: AbortOnDropHandle::new(server) });
        Ok(())
    }

    /// Looks for what other programs have changed, so that the next pass restores it.
    async fn check(&mut self) {
        // The kernel does not announce listening sockets, but reading them starts no program.
        check_address_conflicts(&self.channels.desired, self.problems.clone()).await;
        if !self.changes.is_check_due() {
            return;
        }

        self.gateway.check().await;
        self.sender_filter.check().await;
        self.admitted_ports.refresh().await;
        self.uplinks.invalidate();
        self.link.invalidate();
        self.firewall =
            check_firewall(&self.channels.desired, self.problems.clone(), self.firewall).await;
    }
}

/// Checks for conflicts with the host's routes and ports.
async fn check_address_conflicts(
    desired: &watch::Receiver<Option<NodeNetworks>>,
    problems: Problems,
) {
    let Some(attached) = desired.borrow().clone() else { return };
    let check = move || {
        problems.set(Topic::Routes, problems::route_conflict(&attached));
        problems.set(Topic::Ports, problems::port_conflict(&attached));
    };
    let _repeated_later = tokio::task::spawn_blocking(check).await;
}

/// Checks for conflicts with the host's firewall.
async fn check_firewall(
    desired: &watch::Receiver<Option<NodeNetworks>>,
    problems: Problems,
    mut firewall: Firewall,
) -> Firewall {
    let attached = desired.borrow().clone();
    let check = move || {
        let has_mesh = attached.is_some_and(|attached| attached.mesh.is_some());
        problems.set(Topic::Firewall, firewall.check(has_mesh));
        problems.set(Topic::BlockedMesh, firewall::blocked_mesh());
        Ok(firewall)
    };
    on_own_thread(check).await.unwrap_or(firewall)
}

/// Probes the other nodes until cancelled.
async fn probe_peers(
    desired: watch::Receiver<Option<NodeNetworks>>,
    challenge: watch::Receiver<Option<Challenge>>,
    problems: Problems,
    silence: Silence,
    stop: CancellationToken,
) {
    let mut prober = Prober::default();
    while stop.run_until_cancelled(sleep(PROBE_PAUSE)).await.is_some() {
        let peers = desired.borrow().as_ref().and_then(Peers::of);
        let challenge = *challenge.borrow();
        let outcome = match peers {
            Some(peers) => prober.round(peers, challenge).await,
            None => {
                prober.forget_misses();
                Ok(None)
            }
        };

        let problem = outcome.unwrap_or_else(|error| {
            prober = Prober::default();
            Some(format!("cannot probe the other nodes: {error}"))
        });
        problems.set(Topic::Peers, problem);

        let silent = desired.borrow().as_ref().map(|attached| prober.silent_nodes(attached));
        silence.set_plain(silent.unwrap_or_default());
    }
}
