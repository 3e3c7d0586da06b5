//! Programs the routing mesh on this node: tunnels to other nodes, and NAT rules for published
//! ports.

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

use self::targets::{Local, PortTargets};
use self::tunnel::{BRIDGES, RULE_PRIORITY, Tunnels};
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
    own: Option<Device>,
    /// The device was set up since [`Self::take_opened`] was last called.
    was_opened: bool,
    tunnels: Tunnels,
    /// `None` while no port is open to IPv6 clients.
    ipv6: Option<ipv6::Tunnels>,
    /// The error of the last IPv6 setup.
    ipv6_error: Option<CommandError>,
    rules: String,
    /// The UDP targets as of the last conntrack cleanup, if there was one.
    udp: Option<Vec<PortTargets>>,
    /// The applied table of each family, or none if they are unknown.
    tables: Vec<PortTargets>,
    /// The process ID and address of each local backend.
    local: BTreeMap<TaskId, (i32, Ipv4Addr)>,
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
        let ipam = attached.networks.values().flat_map(|d| &d.network.ipam);
        let subnets = ipam.flat_map(|ipam| &ipam.configs);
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
            subnets: subnets.flat_map(|config| config.subnet.parse()).collect(),
            path_mtu: mtu::path_mtu(&mesh.network, &underlay, link_mtu),
            underlay,
            uplinks,
        })
    }

    /// Whether some port is open to IPv6 clients.
    fn has_ipv6(&self) -> bool {
        self.mesh.backends.values().any(|backend| backend.has_ipv6) && has_ipv6()
    }

    /// Returns the forwarding table of each family. `mesh` is the result of [`Self::routed`].
    fn tables(&self, mesh: &Mesh, local: &Local) -> Vec<PortTargets> {
        let mut tables = vec![PortTargets::find(mesh, self.node, local, Family::V4)];
        if self.has_ipv6() {
            let mut local = local.clone();
            local.retain(|task, _| self.uplinks.contains(task));
            tables.push(PortTargets::find(mesh, self.node, &local, Family::V6));
        }
        tables
    }

    /// Returns the mesh with each node's host replaced by its underlay destination.
    fn routed(&self) -> Mesh {
        let route = |(node, mesh_node): (&NodeId, &MeshNode)| {
            let host = self.underlay.destination(*node, mesh_node.host);
            (*node, MeshNode { host, ..mesh_node.clone() })
        };
        Mesh { nodes: self.mesh.nodes.iter().map(route).collect(), ..self.mesh.clone() }
    }
}

impl Gateway {
    /// Reconciles the kernel with the desired state. After a failure, the next call starts over.
    pub(crate) async fn apply(
        &mut self,
        desired: Option<DesiredMesh<'_>>,
        running: &Running,
    ) -> Result<(), CommandError> {
        let mesh_node = desired
            .as_ref()
            .and_then(|desired| Some((desired, desired.mesh.nodes.get(&desired.node)?)));
        let Some((desired, mesh_node)) = mesh_node else {
            if !self.is_clean {
                let before = std::mem::take(self).tables;
                remove().await?;
                forget_attempts(&before, &[]).await?;
                self.is_clean = true;
            }
            return Ok(());
        };
        let had = std::mem::take(self);
        *self = had.reconcile(desired, mesh_node, running).await?;
        self.ipv6_error.take().map_or(Ok(()), Err)
    }

    async fn reconcile(
        mut self,
        desired: &DesiredMesh<'_>,
        mesh_node: &MeshNode,
        running: &Running,
    ) -> Result<Self, CommandError> {
        let mesh = desired.routed();
        let wanted = tunnel::tunnels(&mesh, desired.node);
        let own = Device::of(desired, mesh_node.address);
        if self.own != Some(own) {
            open(own, wanted.clone()).await?;
            self.own = Some(own);
            self.was_opened = true;
            self.tunnels.clear();
            self.rules.clear();
            self.tables.clear();
            (self.ipv6, self.udp) = (None, None);
            self.is_clean = false;
        }
        sync_tunnels(own.address, &self.tunnels, &wanted).await?;
        self.tunnels = wanted;
        self.find_local(desired, running).await;
        let local = self.local.iter();
        let local = local.filter_map(|(task, (_, at))| Some((*task, (*at, running.get(task)?.1))));
        let local = local.collect();
        let mut tables = desired.tables(&mesh, &local);
        // A machine on which IPv6 fails keeps its IPv4 ports.
        self.ipv6_error = self.apply_ipv6(own.address, tables.len() > 1).await.err();
        if self.ipv6_error.is_some() {
            tables.truncate(1);
        }
        let of_family = |table| rules::rules(table, (desired, &mesh), &local);
        let rules: String = tables.iter().map(of_family).collect();
        if rules != self.rules {
            let text = rules.clone();
            on_own_thread(move || {
                enable_localnet()?;
                Tool::Nft.script(&text)
            })
            .await?;
            self.rules = rules;
        }
        let before = std::mem::replace(&mut self.tables, tables.clone());
        forget_attempts(&before, &tables).await?;
        let udp: Vec<_> = tables.into_iter().map(PortTargets::of_udp).collect();
        if self.udp.as_ref() != Some(&udp) {
            self.udp = Some(udp.clone());
            on_own_thread(move || udp.iter().try_for_each(forget_flows)).await?;
        }
        Ok(self)
    }

    /// Adds IPv6 to the tunnels, or removes it along with its rules.
    async fn apply_ipv6(&mut self, own: Ipv4Addr, is_wanted: bool) -> Result<(), CommandError> {
        let peers = self.tunnels.keys().copied().collect();
        let wanted = is_wanted.then_some(ipv6::Tunnels { own, peers });
        // The first pass must clean up after an earlier process.
        if self.ipv6 == wanted && !self.rules.is_empty() {
            return Ok(());
        }
        let had = self.ipv6.take();
        let apply = move || match wanted {
            Some(wanted) => {
                let applied = uplink::prepare_machine().and_then(|()| wanted.apply(had.as_ref()));
                applied.map(|()| Some(wanted)).inspect_err(|_| drop(remove_ipv6()))
            }
            None => remove_ipv6().map(|()| None),
        };
        self.ipv6 = on_own_thread(apply).await?;
        Ok(())
    }

    /// Looks up the addresses of the local backends.
    async fn find_local(&mut self, desired: &DesiredMesh<'_>, running: &Running) {
        let process = |task: &TaskId| {
            let backend = desired.mesh.backends.get(task)?;
            let here = running.get(task).filter(|_| backend.node == desired.node);
            here.map(|(pid, _)| *pid)
        };
        self.local.retain(|task, (pid, _)| process(task) == Some(*pid));
        for task in desired.mesh.backends.keys() {
            if let (Some(pid), false) = (process(task), self.local.contains_key(task))
                && let Some(address) = address_of(pid).await
            {
                if let Err(error) = allow_hairpin(pid, address).await {
                    tracing::debug!(%error, %task, "a task cannot reach its own published port");
                }
                self.local.insert(*task, (pid, address));
            }
        }
    }

    /// Returns whether the device was set up since the last call, and resets that flag.
    pub(crate) fn take_opened(&mut self) -> bool {
        std::mem::take(&mut self.was_opened)
    }

    /// Corrects the device's settings, and checks whether another program has removed any rules. If
    /// so, the next [`Self::apply`] restores them.
    pub(crate) async fn check(&mut self) {
        let Some(own) = self.own else { return };
        let (tunnels, ipv6) = (self.tunnels.len(), self.ipv6.clone());
        let check = move || {
            let return_rules = Tool::Ip.run(&["-4", "rule", "show"])?;
            let ours = format!("{RULE_PRIORITY}:");
            let return_rules = return_rules.lines().filter(|line| line.starts_with(&ours));
            Ok(own.is_there()
                && own.tune().is_ok()
                && return_rules.count() >= tunnels * BRIDGES.len()
                && Tool::Nft.run(&["list", "table", "ip", "swarmd_mesh"]).is_ok()
                && ipv6.is_none_or(|it| uplink::prepare_machine().is_ok() && it.are_intact())
                && is_accepted()?)
        };
        match on_own_thread(check).await {
            Ok(true) => {}
            Ok(false) => {
                tracing::warn!("something removed rules of the routing mesh; they are made again");
                self.own = None;
            }
            Err(error) => tracing::warn!(%error, "cannot see whether the routing mesh is whole"),
        }
    }
}

fn forget_flows(table: &PortTargets) -> Result<(), CommandError> {
    let own = host::addresses()?;
    conntrack::forget(table.family, |flow| table.is_stale(flow, &own));
    Ok(())
}

/// Deletes the unanswered TCP connection attempts of each family that may have lost a target.
/// `before` is empty if the earlier tables are unknown.
async fn forget_attempts(before: &[PortTargets], now: &[PortTargets]) -> Result<(), CommandError> {
    for family in [Family::V4, Family::V6] {
        let of_family = |all: &[PortTargets]| {
            let table = all.iter().find(|table| table.family == family);
            table.cloned().unwrap_or_else(|| PortTargets::none(family))
        };
        let (earlier, table) = (of_family(before), of_family(now));
        if before.is_empty() || table.has_lost_tcp_target(&earlier) {
            let find = move || Ok(Attempts::find(family, |flow| table.is_stale_attempt(flow)));
            if let Some(attempts) = on_own_thread(find).await? {
                attempts.forget();
            }
        }
    }
    Ok(())
}

/// Closes the ports to IPv6 clients, if they are open.
fn remove_ipv6() -> Result<(), CommandError> {
    let table = ["delete", "table", "ip6", "swarmd_mesh"];
    let were_open = Tool::Nft.run(&table).is_ok();
    ipv6::remove();
    if were_open { forget_flows(&PortTargets::none(Family::V6)) } else { Ok(()) }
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
    let own_link = move || {
        let found = Tool::Ip.run(&["-o", "addr", "show", "to", &address.to_string()])?;
        let device = found.split_whitespace().nth(1).unwrap_or_default();
        Tool::Ip.run(&["-o", "link", "show", "dev", device])
    };
    let link = Namespace::of_process(pid).within(own_link).await?;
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

    fn is_there(&self) -> bool {
        let addresses = Tool::Ip.run(&["-4", "-o", "addr", "show", "dev", TUNNEL]);
        let link = Tool::Ip.run(&["-d", "-o", "link", "show", "dev", TUNNEL]);
        let (own, vni) = (format!(" {}/32 ", self.address), format!(" id {} ", self.vni));
        let port = format!(" dstport {} ", self.port);
        addresses.is_ok_and(|text| text.contains(&own))
            && link.is_ok_and(|text| {
                let is_encrypted = text.contains(" link-netns");
                let kind = (is_encrypted, Family::of_vxlan(&text));
                text.contains(&vni)
                    && text.contains(&port)
                    && kind == (self.is_encrypted, self.family)
            })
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
        let place =
            if is_encrypted { format!("netns {} ", std::process::id()) } else { String::new() };
        let vxlan = format!(
            "link add {TUNNEL} {place}address {} mtu {mtu} \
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
async fn open(own: Device, wanted: Tunnels) -> Result<(), CommandError> {
    if !on_own_thread(move || Ok(own.is_there())).await? {
        own.create().await?;
    }
    on_own_thread(move || {
        own.tune()?;
        if !is_accepted()? {
            accept_rule("-I")?;
        }
        Tool::Ip.try_script(&tunnel::skip_rules("del"));
        Tool::Ip.script(&tunnel::skip_rules("add"))?;
        let forwarding = Tool::Bridge.run(&["fdb", "show", "dev", TUNNEL])?;
        let peers = Forwarding::read(&forwarding, "").peers.into_keys();
        close(own.address, peers.filter(|peer| !wanted.contains_key(peer)));
        Ok(())
    })
    .await
}

fn close(own: Ipv4Addr, peers: impl Iterator<Item = Ipv4Addr>) {
    for peer in peers {
        let close = tunnel::close(own, peer);
        Tool::Bridge.try_script(&close.bridge);
        Tool::Ip.try_script(&close.ip);
    }
}

/// Whether the engine's iptables rules accept mesh traffic, or do not exist.
fn is_accepted() -> Result<bool, CommandError> {
    let chains = match Tool::Iptables.run(&["-w", "-S"]) {
        Err(CommandError::NotRun { .. }) => return Ok(true),
        chains => chains?,
    };
    let chain = format!("-N {USER_CHAIN}");
    if !chains.lines().any(|line| line == chain) {
        return Ok(true);
    }
    match accept_rule("-C") {
        Err(error @ CommandError::NotRun { .. }) => Err(error),
        checked => Ok(checked.is_ok()),
    }
}

fn accept_rule(verb: &str) -> Result<(), CommandError> {
    let mark = format!("{MARK}/{MARK_MASK}");
    let rule = ["-m", "connmark", "--mark", &mark, "-j", "ACCEPT"];
    let args = [&["-w", verb, USER_CHAIN][..], &rule].concat();
    Tool::Iptables.run(&args).map(drop)
}

/// Applies the difference between two sets of tunnels.
async fn sync_tunnels(own: Ipv4Addr, had: &Tunnels, wanted: &Tunnels) -> Result<(), CommandError> {
    let gone = had.keys().filter(|peer| !wanted.contains_key(peer));
    let gone: Vec<_> = gone.copied().collect();
    let new = wanted.iter().filter(|(peer, host)| had.get(peer) != Some(host));
    let new: Vec<_> = new.map(|(peer, host)| (*peer, *host)).collect();
    if gone.is_empty() && new.is_empty() {
        return Ok(());
    }
    on_own_thread(move || {
        close(own, gone.into_iter());
        let (mut cleared, mut opened) = (String::new(), Changes::default());
        for (peer, host) in new {
            let open = tunnel::open(own, peer, host);
            cleared += &tunnel::clear(peer);
            opened.ip += &open.ip;
            opened.bridge += &open.bridge;
        }
        Tool::Ip.try_script(&cleared);
        Tool::Ip.script(&opened.ip)?;
        Tool::Bridge.script(&opened.bridge)
    })
    .await
}

/// Lets the host's connections to `localhost` be routed to tasks, and installs the guard for that.
fn enable_localnet() -> Result<(), CommandError> {
    Tool::Nft.script(rules::localhost_guard())?;
    for device in BRIDGES.iter().chain([&TUNNEL]) {
        route_localnet(device, "1")?;
    }
    Ok(())
}

/// Reverts [`enable_localnet`]. A bridge keeps the setting if a NAT rule shows that the engine
/// needs it, which is the case without the userland proxy.
fn disable_localnet() -> Result<(), CommandError> {
    let guard = ["table", "ip", "swarmd_localhost"];
    if Tool::Nft.run(&[&["list"], &guard[..]].concat()).is_err() {
        return Ok(());
    }
    let rules = Tool::Iptables.run(&["-w", "-t", "nat", "-S", "POSTROUTING"]);
    let rules = rules.unwrap_or_default();
    for bridge in BRIDGES {
        if !rules.contains(&format!("-o {bridge} -m addrtype --src-type LOCAL")) {
            route_localnet(bridge, "0")?;
        }
    }
    Tool::Nft.run(&[&["delete"], &guard[..]].concat()).map(drop)
}

/// Sets `route_localnet` on a device, if it exists.
fn route_localnet(device: &str, value: &str) -> Result<(), CommandError> {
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
        forget_flows(&PortTargets::none(Family::V4))?;
        remove_ipv6()?;
        let rules = Tool::Ip.run(&["-4", "rule", "show"])?;
        Tool::Ip.try_script(&(tunnel::clear_all(&rules) + &tunnel::skip_rules("del")));
        let _not_there = accept_rule("-D");
        disable_localnet()
    })
    .await
}
