//! Reconciles this node's kernel with the network state from the managers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use overlay::{
    Directory, DirectoryEntry, NetworkUpdate, NodeNetworks, Underlay, VXLAN_PORT_DEFAULT,
};
use tokio::sync::{OnceCell, watch};
use tokio::time::{interval, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use types::data_path::{self, TunnelReport};
use types::entropy::SeededEntropy;
use types::network::{IpamConfig, IpamOptions, OVERLAY, VNI_OPTION};
use types::network_status::{PROBES_LABEL, ROUTES_LABEL, ROUTES_MAX, SYSCTLS_PLUGIN};
use types::node::{EngineDescription, PluginDescription};
use types::{
    Driver, Meta, Network, NetworkId, NetworkSpec, NodeId, TaskId, dual_stack, port_scope,
};

use crate::firewall::{self, Firewall};
use crate::mesh::{self, DesiredMesh, Gateway};
use crate::mirror_link::{self, MirrorLink};
use crate::mtu::{self, Link};
use crate::namespace::{CommandError, on_own_thread};
use crate::ports::{AppliedNetworks, Ports};
use crate::probe::{self, Peers, Prober};
use crate::problems::{self, Problems, Topic};
use crate::process::{ProcessStage, Running};
use crate::segment::{self, Segment};
use crate::uplink::{self, Uplinks};
use crate::{dns, drain, family, host, wireguard};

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
    mirror_link: Arc<MirrorLink>,
}

impl LazyPlane {
    /// Checks that this machine can carry networks, and starts the plane unless it runs. The caller
    /// ensures that no other daemon of this machine runs one.
    ///
    /// # Errors
    /// If the machine lacks a program or a kernel feature.
    pub async fn start(&self) -> Result<Arc<Plane>, CommandError> {
        let start = || async { Plane::start(self.mirror_link.clone()).await.map(Arc::new) };
        self.plane.get_or_try_init(start).await.cloned()
    }

    /// The plane, if it runs.
    pub fn get(&self) -> Option<&Plane> {
        self.plane.get().map(Arc::as_ref)
    }

    /// Returns the latest network state from the managers.
    pub fn attached(&self) -> Option<NodeNetworks> {
        self.get()?.desired.borrow().clone()
    }

    /// Names the nodes with which this one replicates volumes. An empty set removes the link to
    /// them. Until the first call, the link of an earlier process stays as it is.
    pub fn set_mirror_peers(&self, own: NodeId, peers: BTreeSet<NodeId>) {
        self.mirror_link.set_peers(own, peers);
    }

    /// Whether sockets can bind to this node's [`mirror_address`](crate::mirror_address). The peers
    /// may still be unreachable.
    pub fn has_mirror_link(&self) -> bool {
        self.mirror_link.is_up()
    }

    /// Returns why this node cannot have a link to replicate volumes, with the remedy.
    pub fn mirror_obstacle(&self) -> Option<String> {
        let Some(plane) = self.get() else {
            return Some("overlay networks are unavailable; see the log of swarmd".to_owned());
        };
        if !family::has_ipv6() {
            let why = "the kernel has no IPv6; remove ipv6.disable=1 from its command line";
            return Some(why.to_owned());
        }
        let missing = "WireGuard is unavailable; install wireguard-tools, and wireguard-go if the \
                       kernel has no WireGuard";
        let why = || plane.problems.get(Topic::WireGuard);
        (!plane.wireguard.can_encrypt()).then(|| why().unwrap_or_else(|| missing.to_owned()))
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
    wireguard: Arc<wireguard::Status>,
    /// Ends the tasks that change the kernel, each after its present step.
    stop: CancellationToken,
    workers: TaskTracker,
    _tasks: [AbortOnDropHandle<()>; 4],
}

/// A network on this node, and its DNS server.
struct OpenNetwork {
    segment: Segment,
    resolver: AbortOnDropHandle<()>,
}

impl Plane {
    async fn start(mirror_link: Arc<MirrorLink>) -> Result<Self, CommandError> {
        check_machine().await?;
        let (desired, desired_rx) = watch::channel(None);
        let (networks_tx, known) = watch::channel(AppliedNetworks::new());
        let (version_tx, applied) = watch::channel(0);
        let (running, running_rx) = watch::channel(Running::new());
        let (processes_tx, applied_processes) = watch::channel(Running::new());
        let (problems, stop) = (Problems::default(), CancellationToken::new());
        let blocked = on_own_thread(|| Ok(firewall::blocked_mesh())).await;
        problems.set(Topic::BlockedMesh, blocked.ok().flatten());
        let (workers, wireguard) = (TaskTracker::new(), wireguard::Status::new().await);
        let tunnel = workers.spawn(wireguard::run(
            desired_rx.clone(),
            wireguard.clone(),
            problems.clone(),
            stop.clone(),
        ));
        let link = workers.spawn(mirror_link::run(
            mirror_link,
            desired_rx.clone(),
            problems.clone(),
            stop.clone(),
        ));
        let prober = workers.spawn(probe_peers(desired_rx.clone(), problems.clone(), stop.clone()));
        let reconciler = workers.spawn(reconcile(
            desired_rx,
            (running_rx, processes_tx),
            (networks_tx, version_tx),
            problems.clone(),
            stop.clone(),
        ));
        workers.close();
        Ok(Self {
            desired,
            applied,
            ports: Ports::new(known),
            running,
            applied_processes,
            problems,
            wireguard,
            stop,
            workers,
            _tasks: [reconciler, prober, tunnel, link].map(AbortOnDropHandle::new),
        })
    }

    /// Describes this node's network problems and their fixes.
    pub fn problem(&self) -> Option<String> {
        self.problems.text()
    }

    /// Adds the routes and network features of this node to its description. `sets_sysctls` says
    /// whether the runtime can set the sysctls of an interface.
    pub fn describe(&self, engine: &mut EngineDescription, sets_sysctls: bool) {
        let routes = host::routes().into_iter().take(ROUTES_MAX);
        let routes: Vec<_> = routes.map(|route| route.to_string()).collect();
        engine.labels.insert(ROUTES_LABEL.into(), routes.join(" "));
        engine.labels.insert(PROBES_LABEL.into(), "1".into());
        engine.plugins.push(PluginDescription::overlay_networks());
        let blocks_mesh = self.problems.has(Topic::BlockedMesh);
        let listed = [
            (data_path::PLUGIN, self.wireguard.can_encrypt()),
            (SYSCTLS_PLUGIN, sets_sysctls),
            (dual_stack::PLUGIN, family::has_ipv6()),
            (port_scope::PLUGIN, true),
            (data_path::MESH_BLOCKED_PLUGIN, blocks_mesh),
        ];
        let listed = listed.into_iter().filter(|(_, holds)| *holds);
        let listed = listed.map(|(name, _)| data_path::network_plugin(name));
        engine.plugins.extend(listed);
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
            let had = running.remove(&task);
            let process = match (had, process) {
                (Some(had), Some(now)) if had.0 == now.0 => Some(had.max(now)),
                _ => process,
            };
            running.extend(process.map(|process| (task, process)));
            had != process
        });
    }

    /// Drains the connections of a stopping task, which takes a few seconds at most.
    pub async fn drain(&self, task: TaskId) {
        let process = self.running.borrow().get(&task).copied();
        if let Some((pid, _)) = process {
            drain::wait(self.desired.subscribe(), task, pid).await;
            self.running.send_modify(|running| {
                running.entry(task).and_modify(|p| p.1 = ProcessStage::Stopping);
            });
            self.wait_for_mesh(task).await;
        }
    }

    /// Waits up to a few seconds until the local mesh rules reflect a task's stage.
    ///
    /// Other nodes forward to this node, whose rules pick the task. The rules must include a task
    /// before peers learn that it serves, and avoid it before it gets its stop signal.
    pub async fn wait_for_mesh(&self, task: TaskId) {
        if !drain::is_in_mesh(&self.desired.borrow(), task) {
            return;
        }
        let is_current = |given: &Running| given.get(&task) == self.running.borrow().get(&task);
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
    let mesh = mesh::remove().await;
    let ports = segment::remove_stray_ports().await;
    let is_clean = segment::remove_others(&[]).await;
    mirror_link::remove().await;
    wireguard::remove_all().await;
    uplink::remove().await;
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

/// Loads kernel modules. Failures are ignored, because the features may be built in.
async fn load_modules() {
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
        has_nameservers: false,
        hostname: String::new(),
        container: String::new(),
        stack: String::new(),
        answers_probes: false,
        endpoint: String::new(),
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

/// Runs the reconciliation loop until it is cancelled.
async fn reconcile(
    mut desired: watch::Receiver<Option<NodeNetworks>>,
    (mut running_rx, processes_tx): (watch::Receiver<Running>, watch::Sender<Running>),
    (networks_tx, version_tx): (watch::Sender<AppliedNetworks>, watch::Sender<u64>),
    problems: Problems,
    stop: CancellationToken,
) {
    let mut open: BTreeMap<NetworkId, OpenNetwork> = BTreeMap::new();
    let (mut gateway, mut firewall) = (Gateway::default(), Firewall::default());
    let (mut uplinks, mut is_clean) = (Uplinks::default(), false);
    let (mut checks, mut has_checked) = (interval(CHECK_PERIOD), false);
    let mut link = Link::default();
    loop {
        let attached = desired.borrow_and_update().clone();
        let mut is_done = true;
        if let Some(attached) = attached {
            if !is_clean {
                let vnis = attached.networks.values().filter_map(|d| d.network.vni());
                is_clean =
                    segment::remove_others(&vnis.chain([probe::VNI]).collect::<Vec<_>>()).await;
            }
            let link_mtu = link.mtu(&attached).await;
            let wanted = (&attached, link_mtu);
            is_done = apply_networks(wanted, &mut open, &desired, &networks_tx, &problems).await;
            let running = running_rx.borrow_and_update().clone();
            let error = uplinks.apply(&attached, &running).await.err();
            is_done &= error.is_none();
            let text = error.map(|error| format!("tasks have no IPv6 uplink: {error}"));
            problems.set(Topic::Uplinks, text);
            let mesh = DesiredMesh::of(&attached, uplinks.tasks(), link_mtu);
            let error = gateway.apply(mesh, &running).await.err();
            is_done &= error.is_none();
            // Check a new device early, unless a check has just caused its setup. Otherwise a
            // recurring fault would trigger a check every two seconds.
            if gateway.take_opened() && !has_checked {
                checks.reset_after(FIRST_CHECK_DELAY);
            }
            let text = error.map(|error| format!("published ports are not up to date: {error}"));
            problems.set(Topic::Mesh, text);
            // Confirm the version even after an error, which is reported as a problem. Stopping
            // tasks wait for this confirmation, and a longer wait would not help them.
            let version = attached.version;
            version_tx.send_if_modified(|last| std::mem::replace(last, version) != version);
            processes_tx.send_replace(running);
        }
        has_checked = false;
        let changed = tokio::select! {
            () = stop.cancelled() => false,
            changed = desired.changed() => changed.is_ok(),
            changed = running_rx.changed() => changed.is_ok(),
            () = sleep(RETRY_PAUSE), if !is_done || !is_clean => true,
            _ = checks.tick() => {
                has_checked = true;
                gateway.check().await;
                uplinks.check();
                link.check();
                firewall = check_host_conflicts(&desired, problems.clone(), firewall).await;
                true
            }
        };
        if !changed {
            return;
        }
    }
}

/// Checks for conflicts with the host's routes, ports and firewall.
async fn check_host_conflicts(
    desired: &watch::Receiver<Option<NodeNetworks>>,
    problems: Problems,
    mut firewall: Firewall,
) -> Firewall {
    let attached = desired.borrow().clone();
    let check = move || {
        if let Some(attached) = &attached {
            problems.set(Topic::Routes, problems::route_conflict(attached));
            problems.set(Topic::Ports, problems::port_conflict(attached));
        }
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
    problems: Problems,
    stop: CancellationToken,
) {
    let mut prober = Prober::default();
    while stop.run_until_cancelled(sleep(PROBE_PAUSE)).await.is_some() {
        let peers = desired.borrow().as_ref().and_then(Peers::of);
        let found = match peers {
            Some(peers) => prober.round(peers).await,
            None => Ok(None),
        };
        let text = found.unwrap_or_else(|error| {
            prober = Prober::default();
            Some(format!("cannot probe the other nodes: {error}"))
        });
        problems.set(Topic::Peers, text);
    }
}

/// Applies the changed networks, and returns whether no retry is needed.
async fn apply_networks(
    (attached, link_mtu): (&NodeNetworks, Option<u16>),
    open: &mut BTreeMap<NetworkId, OpenNetwork>,
    desired: &watch::Receiver<Option<NodeNetworks>>,
    networks_tx: &watch::Sender<AppliedNetworks>,
    problems: &Problems,
) -> bool {
    let mut problem = None;
    let mut is_done = true;
    let left: Vec<_> =
        open.keys().filter(|id| !attached.networks.contains_key(id)).copied().collect();
    for id in left {
        // Keep the segment until its last container has exited.
        let Some(OpenNetwork { segment, resolver }) = open.remove(&id) else {
            continue;
        };
        if segment.is_in_use().await {
            open.insert(id, OpenNetwork { segment, resolver });
            is_done = false;
            continue;
        }
        networks_tx.send_modify(|known| drop(known.remove(&id)));
        drop(resolver);
        segment.close().await;
    }
    for (id, directory) in &attached.networks {
        let underlay = attached.underlay(&directory.network);
        let is_known =
            networks_tx.borrow().get(id).is_some_and(|known| Arc::ptr_eq(known, directory));
        let path_mtu = mtu::path_mtu(&directory.network, &underlay, link_mtu);
        let is_current = |it: &OpenNetwork| it.segment.uses(&underlay, path_mtu);
        if is_known && open.get(id).is_some_and(is_current) {
            continue;
        }
        let is_cut_off =
            underlay.is_encrypted() && underlay.destination(attached.node, None).is_none();
        let path = (&underlay, path_mtu);
        match apply_network(attached.node, directory, path, open, desired).await {
            // Do not publish the network as applied yet, so that no container starts before the
            // peers know this node's WireGuard key.
            Ok(()) if is_cut_off => {}
            Ok(()) => networks_tx.send_modify(|known| drop(known.insert(*id, directory.clone()))),
            Err(error) => {
                let name = &directory.network.spec.annotations.name;
                problem = Some(format!("network {name} is not up to date: {error}"));
                is_done = false;
            }
        }
    }
    problems.set(Topic::Networks, problem);
    is_done
}

async fn apply_network(
    node: NodeId,
    directory: &Arc<Directory>,
    (underlay, path_mtu): (&Underlay, u16),
    open: &mut BTreeMap<NetworkId, OpenNetwork>,
    desired: &watch::Receiver<Option<NodeNetworks>>,
) -> Result<(), CommandError> {
    let id = directory.network.id;
    if let Some(open) = open.get_mut(&id) {
        open.segment.apply(directory, node, underlay).await?;
        return open.segment.fit(&directory.network, path_mtu).await;
    }
    let mut segment = Segment::open(directory).await?;
    segment.apply(directory, node, underlay).await?;
    segment.fit(&directory.network, path_mtu).await?;
    let sockets = segment::dns_sockets(&directory.network).await?;
    let resolver = tokio::spawn(dns::serve(sockets, id, desired.clone()));
    let resolver = AbortOnDropHandle::new(resolver);
    open.insert(id, OpenNetwork { segment, resolver });
    Ok(())
}
