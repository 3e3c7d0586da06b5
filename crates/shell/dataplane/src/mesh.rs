//! Programs the routing mesh on this node: tunnels to other nodes, and NAT rules for published
//! ports.
//!
//! Every node accepts connections to every published port. It forwards each one to a *backend*,
//! which is a task behind that port, either directly or through a tunnel:
//!
//! ```text
//! client ─> this node ─┬─> local backend
//!                      └─> VXLAN tunnel ─> peer ─> its local backend
//! ```
//!
//! The plane calls [`Gateway::apply`] after every change. That sets up the [`Device`] and its
//! tunnels, computes the [`targets`] of each port, installs them as nftables [`rules`], and finally
//! deletes the tracked connections that still lead to former targets. The gateway remembers what
//! it has applied, and skips the steps that would change nothing. See `design/networks.md`.

mod ipv6;
mod rules;
mod targets;
#[cfg(test)]
mod tests;
mod tunnel;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::Path;

use overlay::{Mesh, MeshNode, NodeNetworks, Underlay};
use types::mtu::ETHERNET;
use types::{NodeId, Subnet, TaskId, dual_stack};

use self::targets::{LocalBackend, LocalBackends, PortTargets};
pub(crate) use self::tunnel::far_end;
use self::tunnel::{BRIDGES, Tunnels};
use crate::conntrack::Attempts;
use crate::family::{Family, has_ipv6};
use crate::host::{self, address_of, set_sysctl};
use crate::namespace::{CommandError, Namespace, Tool, on_own_thread};
use crate::process::Running;
use crate::reserved::{MARK, MARK_MASK, TUNNEL};
use crate::script::{Changes, Forwarding, mac};
use crate::segment::{add_vxlan, family_of};
use crate::{conntrack, mtu, uplink};

/// Docker's chain for custom rules. Its other chains would drop mesh traffic.
const USER_CHAIN: &str = "DOCKER-USER";

/// The loose mode of reverse-path filtering.
const LOOSE: &str = "2";

/// The mesh state that was applied to the kernel.
#[derive(Debug, Default)]
pub(crate) struct Gateway {
    /// Whether the mesh has been completely removed from the kernel.
    is_clean: bool,
    device: Option<Device>,
    /// The device was set up since [`Self::take_new_device`] was last called.
    is_device_new: bool,
    tunnels: Tunnels,
    /// `None` while no port is open to IPv6 clients.
    ipv6: Option<ipv6::Tunnels>,
    /// The error of the last IPv6 setup.
    ipv6_error: Option<CommandError>,
    /// The installed nftables script, or nothing if it is unknown.
    rules: String,
    /// The UDP targets as of the last conntrack cleanup, if there was one.
    udp_tables: Option<Vec<PortTargets>>,
    /// The applied table of each family, or none if they are unknown.
    tables: Vec<PortTargets>,
    /// The containers of the local backends.
    containers: BTreeMap<TaskId, Container>,
}

/// The address of a container, which holds for as long as its process does.
#[derive(Debug)]
struct Container {
    pid: i32,
    address: Ipv4Addr,
}

/// The desired state of the mesh on one node.
#[derive(Debug)]
pub(crate) struct DesiredMesh<'a> {
    pub(crate) node: NodeId,
    pub(crate) mesh: &'a Mesh,
    /// The subnets of the node's overlay networks.
    pub(crate) subnets: Vec<Subnet>,
    pub(crate) underlay: Underlay,
    /// The largest packet that a tunnel carries without fragmentation, which some links drop.
    pub(crate) path_mtu: u16,
    /// The tasks of this node that IPv6 packets can be routed to.
    pub(crate) uplinks: BTreeSet<TaskId>,
}

impl<'a> DesiredMesh<'a> {
    /// `None` if the node takes no part in a mesh.
    pub(crate) fn of(
        attached: &'a NodeNetworks,
        uplinks: BTreeSet<TaskId>,
        link_mtu: Option<u16>,
    ) -> Option<Self> {
        let mesh = attached.mesh.as_deref()?;
        let subnets = attached
            .networks
            .values()
            .flat_map(|directory| &directory.network.ipam)
            .flat_map(|ipam| &ipam.configs)
            .flat_map(|config| config.subnet.parse())
            .collect();
        let underlay = attached.underlay(&mesh.network);

        // Peers may have smaller links, so the tunnels do not use jumbo frames inside WireGuard.
        let link_mtu = if underlay.is_encrypted() {
            Some(link_mtu.map_or(ETHERNET, |mtu| mtu.min(ETHERNET)))
        } else {
            link_mtu
        };

        Some(Self {
            node: attached.node,
            mesh,
            subnets,
            path_mtu: mtu::path_mtu(&mesh.network, &underlay, link_mtu),
            underlay,
            uplinks,
        })
    }

    /// Whether some port is open to IPv6 clients.
    fn has_ipv6(&self) -> bool {
        self.mesh.backends.values().any(|backend| backend.has_ipv6) && has_ipv6()
    }

    /// Returns the forwarding table of each family. `mesh` is the result of
    /// [`Self::with_underlay_hosts`].
    fn forwarding_tables(&self, mesh: &Mesh, local: &LocalBackends) -> Vec<PortTargets> {
        let mut tables = vec![PortTargets::find(mesh, self.node, local, Family::V4)];
        if self.has_ipv6() {
            let mut with_uplink = local.clone();
            with_uplink.retain(|task, _| self.uplinks.contains(task));
            tables.push(PortTargets::find(mesh, self.node, &with_uplink, Family::V6));
        }
        tables
    }

    /// Returns the mesh with each node's host replaced by its underlay destination.
    fn with_underlay_hosts(&self) -> Mesh {
        let nodes = self.mesh.nodes.iter().map(|(node, mesh_node)| {
            let host = self.underlay.destination(*node, mesh_node.host);
            (*node, MeshNode { host, ..mesh_node.clone() })
        });
        Mesh { nodes: nodes.collect(), ..self.mesh.clone() }
    }

    /// Returns the process ID of a backend, if it runs on this node.
    fn local_pid(&self, task: &TaskId, running: &Running) -> Option<i32> {
        if self.mesh.backends.get(task)?.node != self.node {
            return None;
        }
        running.get(task).map(|process| process.pid)
    }
}

impl Gateway {
    /// Reconciles the kernel with the desired state. After a failure, the next call starts over.
    pub(crate) async fn apply(
        &mut self,
        desired: Option<DesiredMesh<'_>>,
        running: &Running,
    ) -> Result<(), CommandError> {
        let Some(desired) = &desired else {
            return self.leave().await;
        };
        let Some(mesh_node) = desired.mesh.nodes.get(&desired.node) else {
            return self.leave().await;
        };

        // If this fails, `self` stays empty, so nothing is assumed about the kernel afterwards.
        let applied = std::mem::take(self);
        *self = applied.reconcile(desired, mesh_node, running).await?;
        self.ipv6_error.take().map_or(Ok(()), Err)
    }

    /// Removes the mesh from the kernel, unless that is already done.
    async fn leave(&mut self) -> Result<(), CommandError> {
        if self.is_clean {
            return Ok(());
        }

        let old_tables = std::mem::take(self).tables;
        remove().await?;
        forget_tcp_attempts(&old_tables, &[]).await?;
        self.is_clean = true;
        Ok(())
    }

    async fn reconcile(
        mut self,
        desired: &DesiredMesh<'_>,
        mesh_node: &MeshNode,
        running: &Running,
    ) -> Result<Self, CommandError> {
        let mesh = desired.with_underlay_hosts();

        // Connect this node to its peers.
        let wanted_tunnels = tunnel::tunnels(&mesh, desired.node);
        let device = Device::of(desired, mesh_node.address);
        if self.device != Some(device) {
            set_up_device(device, wanted_tunnels.clone()).await?;
            self.start_over_with(device);
        }
        sync_tunnels(device.address, &self.tunnels, &wanted_tunnels).await?;
        self.tunnels = wanted_tunnels;

        // Decide where each published port leads: to a task on this node, or into a tunnel.
        self.refresh_containers(desired, running).await;
        let local_backends = self.running_backends(running);
        let mut tables = desired.forwarding_tables(&mesh, &local_backends);

        // A machine on which IPv6 fails keeps its IPv4 ports.
        let needs_ipv6 = tables.iter().any(|table| table.family == Family::V6);
        self.ipv6_error = self.apply_ipv6(device.address, needs_ipv6).await.err();
        if self.ipv6_error.is_some() {
            tables.retain(|table| table.family == Family::V4);
        }

        let rules = tables
            .iter()
            .map(|table| rules::render(table, desired, &mesh, &local_backends))
            .collect();
        self.install_rules(rules).await?;
        self.forget_stale_connections(tables).await?;
        Ok(self)
    }

    /// Records a device that was just set up, so that everything on top of it is applied again.
    fn start_over_with(&mut self, device: Device) {
        self.device = Some(device);
        self.is_device_new = true;
        self.is_clean = false;

        self.tunnels.clear();
        self.rules.clear();
        self.tables.clear();
        self.ipv6 = None;
        self.udp_tables = None;
    }

    async fn install_rules(&mut self, rules: String) -> Result<(), CommandError> {
        if rules == self.rules {
            return Ok(());
        }

        let script = rules.clone();
        on_own_thread(move || {
            enable_localnet()?;
            Tool::Nft.script(&script)
        })
        .await?;
        self.rules = rules;
        Ok(())
    }

    /// Records the new tables, and deletes the conntrack entries that contradict them.
    async fn forget_stale_connections(
        &mut self,
        tables: Vec<PortTargets>,
    ) -> Result<(), CommandError> {
        let old_tables = std::mem::replace(&mut self.tables, tables.clone());
        forget_tcp_attempts(&old_tables, &tables).await?;

        let udp_tables: Vec<_> = tables.into_iter().map(PortTargets::only_udp).collect();
        if self.udp_tables.as_ref() != Some(&udp_tables) {
            self.udp_tables = Some(udp_tables.clone());
            on_own_thread(move || udp_tables.iter().try_for_each(forget_udp_flows)).await?;
        }
        Ok(())
    }

    /// Adds IPv6 to the tunnels, or removes it along with its rules.
    async fn apply_ipv6(
        &mut self,
        local_address: Ipv4Addr,
        is_wanted: bool,
    ) -> Result<(), CommandError> {
        let peers = self.tunnels.keys().copied().collect();
        let wanted = is_wanted.then_some(ipv6::Tunnels { local_address, peers });

        // The first pass must clean up after an earlier process.
        let is_first_pass = self.rules.is_empty();
        if self.ipv6 == wanted && !is_first_pass {
            return Ok(());
        }

        let applied = self.ipv6.take();
        let Some(wanted) = wanted else {
            return on_own_thread(remove_ipv6).await;
        };
        self.ipv6 = on_own_thread(move || {
            if let Err(error) =
                uplink::prepare_machine().and_then(|()| wanted.apply(applied.as_ref()))
            {
                let _best_effort = remove_ipv6();
                return Err(error);
            }
            Ok(Some(wanted))
        })
        .await?;
        Ok(())
    }

    /// Forgets the containers that have ended, and looks up the addresses of new ones.
    async fn refresh_containers(&mut self, desired: &DesiredMesh<'_>, running: &Running) {
        self.containers
            .retain(|task, container| desired.local_pid(task, running) == Some(container.pid));

        for task in desired.mesh.backends.keys() {
            if !self.containers.contains_key(task)
                && let Some(pid) = desired.local_pid(task, running)
                && let Some(address) = address_of(pid).await
            {
                if let Err(error) = allow_hairpin(pid, address).await {
                    tracing::debug!(%error, %task, "a task cannot reach its own published port");
                }
                self.containers.insert(*task, Container { pid, address });
            }
        }
    }

    fn running_backends(&self, running: &Running) -> LocalBackends {
        self.containers
            .iter()
            .filter_map(|(task, container)| {
                let stage = running.get(task)?.stage;
                Some((*task, LocalBackend { address: container.address, stage }))
            })
            .collect()
    }

    /// Returns whether the device was set up since the last call, and resets that flag.
    pub(crate) fn take_new_device(&mut self) -> bool {
        std::mem::take(&mut self.is_device_new)
    }

    /// Corrects the device's settings, and checks whether another program has removed any rules. If
    /// so, the next [`Self::apply`] restores them.
    pub(crate) async fn check(&mut self) {
        let Some(device) = self.device else { return };
        let tunnel_count = self.tunnels.len();
        let ipv6 = self.ipv6.clone();

        match on_own_thread(move || is_intact(device, tunnel_count, ipv6)).await {
            Ok(true) => {}
            Ok(false) => {
                tracing::warn!("something removed rules of the routing mesh; they are made again");
                self.device = None;
            }
            Err(error) => tracing::warn!(%error, "cannot see whether the routing mesh is whole"),
        }
    }
}

/// Whether the kernel still has the device and all rules. Settings are corrected along the way.
fn is_intact(
    device: Device,
    tunnel_count: usize,
    ipv6: Option<ipv6::Tunnels>,
) -> Result<bool, CommandError> {
    let routing_rules = Tool::Ip.run(&["-4", "rule", "show"])?;

    Ok(device.exists()
        && device.tune().is_ok()
        && tunnel::count_return_rules(&routing_rules) >= tunnel_count * BRIDGES.len()
        && Tool::Nft.run(&["list", "table", "ip", "swarmd_mesh"]).is_ok()
        && ipv6.is_none_or(|tunnels| uplink::prepare_machine().is_ok() && tunnels.are_intact())
        && engine_accepts_mesh()?)
}

/// Deletes the UDP flows that the table would send elsewhere.
fn forget_udp_flows(table: &PortTargets) -> Result<(), CommandError> {
    let host_addresses = host::addresses()?;
    conntrack::forget(table.family, |flow| table.is_stale(flow, &host_addresses));
    Ok(())
}

/// Deletes the unanswered TCP connection attempts of each family that may have lost a target.
/// `old_tables` is empty if the earlier tables are unknown.
async fn forget_tcp_attempts(
    old_tables: &[PortTargets],
    new_tables: &[PortTargets],
) -> Result<(), CommandError> {
    for family in [Family::V4, Family::V6] {
        let old_table = table_of(old_tables, family);
        let new_table = table_of(new_tables, family);
        if !old_tables.is_empty() && !new_table.has_lost_tcp_target(&old_table) {
            continue;
        }

        let find = move || Ok(Attempts::find(family, |flow| new_table.is_stale_attempt(flow)));
        if let Some(attempts) = on_own_thread(find).await? {
            attempts.forget();
        }
    }
    Ok(())
}

fn table_of(tables: &[PortTargets], family: Family) -> PortTargets {
    tables
        .iter()
        .find(|table| table.family == family)
        .cloned()
        .unwrap_or_else(|| PortTargets::none(family))
}

/// Closes the ports to IPv6 clients, if they are open.
fn remove_ipv6() -> Result<(), CommandError> {
    let were_open = Tool::Nft.run(&["delete", "table", "ip6", "swarmd_mesh"]).is_ok();
    ipv6::remove();
    if were_open { forget_udp_flows(&PortTargets::none(Family::V6)) } else { Ok(()) }
}

/// Deletes a container's closed connections from conntrack before the engine does.
pub(crate) async fn forget_connections(pid: i32) {
    if let Some(address) = address_of(pid).await
        && let Err(error) = on_own_thread(move || Ok(conntrack::forget_closed(address)?)).await
    {
        // This is harmless: if the kernel refuses the deletion, it also refuses the engine's.
        tracing::debug!(%error, "ended connections of a task stay in connection tracking");
    }
}

/// Enables hairpin mode on a container's bridge port. With `br_netfilter`, a connection that NAT
/// returns to its source container is bridged instead of routed.
async fn allow_hairpin(pid: i32, address: Ipv4Addr) -> Result<(), CommandError> {
    let show_container_link = move || {
        let found = Tool::Ip.run(&["-o", "addr", "show", "to", &address.to_string()])?;
        let device = found.split_whitespace().nth(1).unwrap_or_default();
        Tool::Ip.run(&["-o", "link", "show", "dev", device])
    };
    let link = Namespace::of_process(pid).within(show_container_link).await?;

    on_own_thread(move || {
        let ports = Tool::Bridge.run(&["link", "show"])?;
        match host::bridge_port_of(&link, &ports) {
            Some(port) => Tool::Bridge.script(&format!("link set dev {port} hairpin on\n")),
            None => Ok(()),
        }
    })
    .await
}

/// The configuration of the mesh's VXLAN device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Device {
    /// The node's address in the tunnels.
    address: Ipv4Addr,
    vni: u32,
    mtu: u16,
    /// UDP port of the traffic between nodes.
    port: u16,
    /// Whether its socket is in the namespace of WireGuard.
    is_encrypted: bool,
    /// The address family of the underlay.
    family: Family,
}

impl Device {
    fn of(desired: &DesiredMesh<'_>, address: Ipv4Addr) -> Self {
        Self {
            family: family_of(&desired.underlay),
            address,
            vni: desired.mesh.network.vni().unwrap_or_default(),
            // The kernel removes IPv6 from a device with a smaller MTU.
            mtu: if desired.has_ipv6() {
                desired.path_mtu.max(dual_stack::MTU_MIN)
            } else {
                desired.path_mtu
            },
            is_encrypted: desired.underlay.is_encrypted(),
            port: desired.mesh.vxlan_port,
        }
    }

    /// Whether the kernel has the device with this configuration, apart from the MTU.
    fn exists(&self) -> bool {
        let addresses = Tool::Ip.run(&["-4", "-o", "addr", "show", "dev", TUNNEL]);
        let link = Tool::Ip.run(&["-d", "-o", "link", "show", "dev", TUNNEL]);
        let (Ok(addresses), Ok(link)) = (addresses, link) else {
            return false;
        };

        let has_socket_elsewhere = link.contains(" link-netns");
        addresses.contains(&format!(" {}/32 ", self.address))
            && link.contains(&format!(" id {} ", self.vni))
            && link.contains(&format!(" dstport {} ", self.port))
            && has_socket_elsewhere == self.is_encrypted
            && Family::of_vxlan(&link) == self.family
    }

    /// Corrects the MTU and `rp_filter`, which other programs change.
    fn tune(&self) -> Result<(), CommandError> {
        if host::mtu_of(TUNNEL) != Some(self.mtu) {
            Tool::Ip.script(&format!("link set {TUNNEL} mtu {}\n", self.mtu))?;
        }

        // Use loose reverse-path filtering: packets from clients arrive through the tunnel,
        // although the route to those clients points elsewhere.
        let setting = format!("ipv4/conf/{TUNNEL}/rp_filter");
        match std::fs::read_to_string(format!("/proc/sys/net/{setting}")) {
            Ok(value) if value.trim() == LOOSE => Ok(()),
            _ => set_sysctl(&setting, LOOSE),
        }
    }

    async fn create(self) -> Result<(), CommandError> {
        let _not_there = on_own_thread(|| Tool::Ip.run(&["link", "del", TUNNEL])).await;
        let Self { address, vni, mtu, port, is_encrypted, family } = self;

        // An encrypted device is created from WireGuard's namespace, and placed in this process's.
        let namespace =
            if is_encrypted { format!("netns {} ", std::process::id()) } else { String::new() };
        let vxlan = format!(
            "link add {TUNNEL} {namespace}address {} mtu {mtu} \
             type vxlan id {vni} dstport {port} nolearning proxy{}\n",
            mac(address),
            family.vxlan_options()
        );
        add_vxlan(vxlan, is_encrypted).await?;

        let up = format!("link set {TUNNEL} up\naddr add {address}/32 dev {TUNNEL}\n");
        on_own_thread(move || Tool::Ip.script(&up)).await
    }
}

/// Creates or adopts the VXLAN device, and removes its obsolete tunnels.
async fn set_up_device(device: Device, wanted: Tunnels) -> Result<(), CommandError> {
    if !on_own_thread(move || Ok(device.exists())).await? {
        device.create().await?;
    }

    on_own_thread(move || {
        device.tune()?;
        if !engine_accepts_mesh()? {
            edit_accept_rule("-I")?;
        }

        Tool::Ip.try_script(&tunnel::skip_rules("del"));
        Tool::Ip.script(&tunnel::skip_rules("add"))?;

        let forwarding = Tool::Bridge.run(&["fdb", "show", "dev", TUNNEL])?;
        let peers = Forwarding::read(&forwarding, "").peers.into_keys();
        close_tunnels(device.address, peers.filter(|peer| !wanted.contains_key(peer)));
        Ok(())
    })
    .await
}

fn close_tunnels(local_address: Ipv4Addr, peers: impl Iterator<Item = Ipv4Addr>) {
    for peer in peers {
        let scripts = tunnel::close(local_address, peer);
        Tool::Bridge.try_script(&scripts.bridge);
        Tool::Ip.try_script(&scripts.ip);
    }
}

/// Whether the engine's iptables rules accept mesh traffic, or do not exist.
fn engine_accepts_mesh() -> Result<bool, CommandError> {
    let chains = match Tool::Iptables.run(&["-w", "-S"]) {
        Err(CommandError::NotRun { .. }) => return Ok(true),
        chains => chains?,
    };
    let chain = format!("-N {USER_CHAIN}");
    if !chains.lines().any(|line| line == chain) {
        return Ok(true);
    }

    match edit_accept_rule("-C") {
        Err(error @ CommandError::NotRun { .. }) => Err(error),
        checked => Ok(checked.is_ok()),
    }
}

/// Inserts (`-I`), checks (`-C`) or deletes (`-D`) the rule that accepts mesh traffic.
fn edit_accept_rule(verb: &str) -> Result<(), CommandError> {
    let mark = format!("{MARK}/{MARK_MASK}");
    let rule = ["-m", "connmark", "--mark", &mark, "-j", "ACCEPT"];
    let args = [&["-w", verb, USER_CHAIN][..], &rule].concat();
    Tool::Iptables.run(&args).map(drop)
}

/// Applies the difference between two sets of tunnels.
async fn sync_tunnels(
    local_address: Ipv4Addr,
    applied: &Tunnels,
    wanted: &Tunnels,
) -> Result<(), CommandError> {
    let gone: Vec<_> = applied.keys().filter(|peer| !wanted.contains_key(peer)).copied().collect();
    let new: Vec<_> = wanted
        .iter()
        .filter(|(peer, host)| applied.get(peer) != Some(host))
        .map(|(peer, host)| (*peer, *host))
        .collect();
    if gone.is_empty() && new.is_empty() {
        return Ok(());
    }

    on_own_thread(move || {
        close_tunnels(local_address, gone.into_iter());

        let mut cleanup = String::new();
        let mut setup = Changes::default();
        for (peer, host) in new {
            let scripts = tunnel::open(local_address, peer, host);
            cleanup += &tunnel::clear(peer);
            setup.ip += &scripts.ip;
            setup.bridge += &scripts.bridge;
        }

        Tool::Ip.try_script(&cleanup);
        Tool::Ip.script(&setup.ip)?;
        Tool::Bridge.script(&setup.bridge)
    })
    .await
}

/// Lets the host's connections to `localhost` be routed to tasks, and installs the guard for that.
fn enable_localnet() -> Result<(), CommandError> {
    Tool::Nft.script(rules::localhost_guard())?;
    for device in BRIDGES.iter().chain([&TUNNEL]) {
        set_route_localnet(device, "1")?;
    }
    Ok(())
}

/// Reverts [`enable_localnet`]. A bridge keeps the setting if a NAT rule shows that the engine
/// needs it, which is the case without the userland proxy.
fn disable_localnet() -> Result<(), CommandError> {
    if Tool::Nft.run(&["list", "table", "ip", "swarmd_localhost"]).is_err() {
        return Ok(());
    }

    let rules = Tool::Iptables.run(&["-w", "-t", "nat", "-S", "POSTROUTING"]).unwrap_or_default();
    for bridge in BRIDGES {
        if !rules.contains(&format!("-o {bridge} -m addrtype --src-type LOCAL")) {
            set_route_localnet(bridge, "0")?;
        }
    }

    Tool::Nft.run(&["delete", "table", "ip", "swarmd_localhost"]).map(drop)
}

/// Sets `route_localnet` on a device, if it exists.
fn set_route_localnet(device: &str, value: &str) -> Result<(), CommandError> {
    if Path::new("/proc/sys/net/ipv4/conf").join(device).exists() {
        set_sysctl(&format!("ipv4/conf/{device}/route_localnet"), value)
    } else {
        Ok(())
    }
}

/// Removes the whole mesh, even a partial one or one from another process. The ports close first.
pub(crate) async fn remove() -> Result<(), CommandError> {
    on_own_thread(|| {
        Tool::Ip.try_script(&format!("link del {TUNNEL}\n"));
        Tool::Nft.script(&rules::no_rules(Family::V4))?;
        forget_udp_flows(&PortTargets::none(Family::V4))?;
        remove_ipv6()?;

        let rules = Tool::Ip.run(&["-4", "rule", "show"])?;
        Tool::Ip.try_script(&(tunnel::clear_all(&rules) + &tunnel::skip_rules("del")));
        let _not_there = edit_accept_rule("-D");
        disable_localnet()
    })
    .await
}
