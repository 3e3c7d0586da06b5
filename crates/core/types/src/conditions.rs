//! The state of a node, as it reports that in the labels of its engine.
//!
//! [`EngineLabel`] declares the labels, and [`NodeConditions`] reads them. They stay in one map
//! with the operator's own labels, because constraints and filters match both by their keys.

use std::net::IpAddr;

use crate::node::{EngineDescription, Node};
use crate::port_set::PortSet;
use crate::{Labels, NodeId, Subnet};

/// The maximum number of images that a node reports. Every manager stores them for every node.
pub const IMAGES_MAX: usize = 32;

/// The maximum size of [`EngineLabel::Images`]. For 100,000 nodes, this adds up to 200 MB.
pub const IMAGES_BYTES_MAX: usize = 2 << 10;

/// The maximum number of routes that a node reports. Every manager stores them for every node.
pub const ROUTES_MAX: usize = 32;

/// The maximum number of advertised addresses that a node reports. A host name may have several.
pub const ADVERTISED_MAX: usize = 4;

/// The maximum number of silent peers, and of unreached proxies, that a node reports.
pub const SILENT_PEERS_MAX: usize = 64;

/// What to do about [`EngineLabel::IgnoresMemoryLimits`].
pub const ENABLE_MEMORY_LIMITS: &str = "add cgroup_enable=memory to the kernel's command line (on \
                                        Raspberry Pi OS, in /boot/firmware/cmdline.txt), and \
                                        reboot";

/// An engine label that swarmd sets. Stock engines set none.
///
/// The value for a full disk names directories and what they lack, such as `/var/lib/docker is
/// short of inodes`. It has no figures, so that the node's record changes only when a shortage
/// begins or ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EngineLabel {
    /// The version of swarmd.
    Agent,
    /// The node's images, newest first and separated by spaces. Each has its tag or digest.
    Images,
    /// The subnets that the machine has routes to, separated by spaces.
    Routes,
    /// The subnet of `docker_gwbridge`. No task can start on a network that overlaps with it.
    GatewaySubnet,
    /// The subnet of `docker_sealed`, which takes the gateway's place for sealed previews.
    SealedSubnet,
    /// The MTU of the link that carries the traffic of the node's tasks.
    LinkMtu,
    /// The IP addresses of the node's `--advertise-addr`, separated by spaces.
    AdvertisedAddresses,
    /// The IDs of the nodes whose proxies this entry node cannot reach, separated by spaces.
    UnreachedProxies,
    /// Present once a client has sent this entry node a request for a route.
    HasVisitors,
    /// Present on nodes that answer probes of the UDP port between nodes.
    AnswersProbes,
    /// The IDs of the nodes that do not answer this node's probes, separated by spaces.
    SilentPeers,
    /// Present on nodes that can drop the VXLAN packets of machines outside the cluster.
    FiltersSenders,
    /// The ports that the machine's ufw or firewalld admits from everywhere, or `none`. It is
    /// absent unless one of them is active.
    AdmittedPorts,
    /// Present if the engine ignores the memory limits of containers.
    IgnoresMemoryLimits,
    /// The node's current network problem and how to fix it.
    NetworkProblem,
    /// Why the node's executor is unavailable. Such a node reports to the leader without opening a
    /// session, and is listed as down with this reason.
    ExecutorProblem,
    /// The almost full disks that hold images, containers and volumes.
    FullEngineDisks,
    /// The disk of the state directory, if it is almost full.
    FullStateDisk,
    /// The other almost full disks that tasks write to, through bind mounts or volumes.
    FullMountDisks,
    /// How many bytes the volumes of a preview or a drill can take at least. It is a power of two
    /// that changes only when the free space has halved or doubled.
    RoomForCopies,
    /// Why the node's engine makes it [impaired](crate::impairment).
    ImpairedEngine,
    /// Why the node's disk, memory or processors make it impaired.
    ImpairedMachine,
}

/// A bridge of a node that tasks join beside their networks.
#[derive(Debug, Clone, Copy)]
pub struct GatewayBridge {
    /// The name of the device, and of its network in the engine.
    pub name: &'static str,
    /// Where the node reports its subnet.
    pub label: EngineLabel,
}

impl GatewayBridge {
    /// Leads to the outside.
    pub const OPEN: Self = Self { name: "docker_gwbridge", label: EngineLabel::GatewaySubnet };
    /// Only lets the tasks of sealed previews answer the node.
    pub const SEALED: Self = Self { name: "docker_sealed", label: EngineLabel::SealedSubnet };
    /// Both bridges.
    pub const ALL: [Self; 2] = [Self::OPEN, Self::SEALED];
}

impl EngineLabel {
    /// Returns the key of the label.
    pub const fn key(self) -> &'static str {
        match self {
            Self::Agent => "swarm.agent",
            Self::Images => "swarm.images",
            Self::Routes => "swarm.routes",
            Self::GatewaySubnet => "swarm.gateway-subnet",
            Self::SealedSubnet => "swarm.sealed-subnet",
            Self::LinkMtu => "swarm.link-mtu",
            Self::AdvertisedAddresses => "swarm.advertised-addresses",
            Self::UnreachedProxies => "swarm.unreached-proxies",
            Self::HasVisitors => "swarm.has-visitors",
            Self::AnswersProbes => "swarm.network-probes",
            Self::SilentPeers => "swarm.silent-peers",
            Self::FiltersSenders => "swarm.sender-filter",
            Self::AdmittedPorts => "swarm.admitted-ports",
            Self::IgnoresMemoryLimits => "swarm.no-memory-limits",
            Self::NetworkProblem => "swarm.network-trouble",
            Self::ExecutorProblem => "swarm.executor-trouble",
            Self::FullEngineDisks => "swarm.full-disk.engine",
            Self::FullStateDisk => "swarm.full-disk.state",
            Self::FullMountDisks => "swarm.full-disk.mounts",
            Self::RoomForCopies => "swarm.room-for-copies",
            Self::ImpairedEngine => "swarm.impaired.engine",
            Self::ImpairedMachine => "swarm.impaired.machine",
        }
    }

    /// Sets this label among those of an engine.
    pub fn set(self, labels: &mut Labels, value: impl Into<String>) {
        labels.insert(self.key().to_owned(), value.into());
    }
}

/// What a node's [`EngineLabel`]s say. A malformed value counts as absent.
#[derive(Debug, Clone, Copy)]
pub struct NodeConditions<'a>(&'a Labels);

impl<'a> NodeConditions<'a> {
    /// Reads the labels of an engine.
    pub fn of(engine_labels: &'a Labels) -> Self {
        Self(engine_labels)
    }

    fn get(self, label: EngineLabel) -> Option<&'a str> {
        self.0.get(label.key()).map(String::as_str)
    }

    /// Returns the version of swarmd, or `None` for a stock Docker Engine.
    pub fn agent_version(self) -> Option<&'a str> {
        self.get(EngineLabel::Agent)
    }

    /// See [`EngineLabel::Images`].
    pub fn images(self) -> impl Iterator<Item = &'a str> {
        let images = self.get(EngineLabel::Images).unwrap_or_default();
        images.split(' ').filter(|image| !image.is_empty())
    }

    /// See [`EngineLabel::Routes`].
    pub fn routes(self) -> impl Iterator<Item = Subnet> {
        let routes = self.get(EngineLabel::Routes).unwrap_or_default();
        routes.split(' ').take(ROUTES_MAX).filter_map(|text| text.parse().ok())
    }

    /// The subnet of a bridge, if the node has it.
    pub fn subnet_of(self, bridge: GatewayBridge) -> Option<Subnet> {
        self.get(bridge.label)?.parse().ok()
    }

    /// See [`EngineLabel::LinkMtu`].
    pub fn link_mtu(self) -> Option<u16> {
        self.get(EngineLabel::LinkMtu)?.parse().ok()
    }

    /// See [`EngineLabel::AdvertisedAddresses`].
    pub fn advertised_addresses(self) -> impl Iterator<Item = IpAddr> {
        let addresses = self.get(EngineLabel::AdvertisedAddresses).unwrap_or_default();
        addresses.split_whitespace().take(ADVERTISED_MAX).filter_map(|text| text.parse().ok())
    }

    /// See [`EngineLabel::UnreachedProxies`].
    pub fn unreached_proxies(self) -> impl Iterator<Item = NodeId> {
        let nodes = self.get(EngineLabel::UnreachedProxies).unwrap_or_default();
        nodes.split_whitespace().take(SILENT_PEERS_MAX).filter_map(|id| id.parse().ok())
    }

    /// See [`EngineLabel::HasVisitors`].
    pub fn has_visitors(self) -> bool {
        self.get(EngineLabel::HasVisitors).is_some()
    }

    /// See [`EngineLabel::AnswersProbes`].
    pub fn answers_probes(self) -> bool {
        self.get(EngineLabel::AnswersProbes).is_some()
    }

    /// See [`EngineLabel::SilentPeers`].
    pub fn silent_peers(self) -> impl Iterator<Item = NodeId> {
        let peers = self.get(EngineLabel::SilentPeers).unwrap_or_default();
        peers.split_whitespace().take(SILENT_PEERS_MAX).filter_map(|id| id.parse().ok())
    }

    /// See [`EngineLabel::FiltersSenders`].
    pub fn filters_senders(self) -> bool {
        self.get(EngineLabel::FiltersSenders).is_some()
    }

    /// See [`EngineLabel::AdmittedPorts`].
    pub fn admitted_ports(self) -> Option<PortSet> {
        self.get(EngineLabel::AdmittedPorts).map(PortSet::read)
    }

    /// See [`EngineLabel::IgnoresMemoryLimits`].
    pub fn ignores_memory_limits(self) -> bool {
        self.get(EngineLabel::IgnoresMemoryLimits).is_some()
    }

    /// See [`EngineLabel::NetworkProblem`].
    pub fn network_problem(self) -> Option<&'a str> {
        self.get(EngineLabel::NetworkProblem)
    }

    /// See [`EngineLabel::ExecutorProblem`].
    pub fn executor_problem(self) -> Option<&'a str> {
        self.get(EngineLabel::ExecutorProblem)
    }

    /// Returns the shortages of the disks that every new task needs.
    pub fn system_shortages(self) -> impl Iterator<Item = &'a str> {
        let labels = [EngineLabel::FullEngineDisks, EngineLabel::FullStateDisk];
        labels.into_iter().filter_map(move |label| self.get(label))
    }

    /// See [`EngineLabel::FullMountDisks`].
    pub fn mount_shortages(self) -> Option<&'a str> {
        self.get(EngineLabel::FullMountDisks)
    }

    /// See [`EngineLabel::RoomForCopies`].
    pub fn room_for_copies(self) -> Option<u64> {
        self.get(EngineLabel::RoomForCopies)?.parse().ok()
    }

    /// See [`EngineLabel::ImpairedEngine`].
    pub fn engine_impairment(self) -> Option<&'a str> {
        self.get(EngineLabel::ImpairedEngine)
    }

    /// See [`EngineLabel::ImpairedMachine`].
    pub fn machine_impairment(self) -> Option<&'a str> {
        self.get(EngineLabel::ImpairedMachine)
    }
}

impl EngineDescription {
    /// Returns what the engine's labels say about its node.
    pub fn conditions(&self) -> NodeConditions<'_> {
        NodeConditions(&self.labels)
    }
}

impl Node {
    /// Returns what the node has reported about its state. That is nothing without a description.
    pub fn conditions(&self) -> NodeConditions<'_> {
        static NO_LABELS: Labels = Labels::new();

        match &self.description {
            Some(description) => description.engine.conditions(),
            None => NodeConditions(&NO_LABELS),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn the_released_labels_are_read() {
        let labels = labels(&[
            ("swarm.agent", "0.8.0"),
            ("swarm.images", "redis:7 nginx@sha256:01"),
            ("swarm.routes", "10.0.0.0/8 172.17.0.0/16"),
            ("swarm.link-mtu", "1420"),
            ("swarm.network-probes", "1"),
            ("swarm.network-trouble", "network"),
            ("swarm.executor-trouble", "executor"),
            ("swarm.full-disk.engine", "engine"),
            ("swarm.full-disk.state", "state"),
            ("swarm.full-disk.mounts", "mounts"),
        ]);
        let conditions = NodeConditions::of(&labels);

        assert_eq!(conditions.agent_version(), Some("0.8.0"));
        assert_eq!(conditions.images().collect::<Vec<_>>(), ["redis:7", "nginx@sha256:01"]);
        let routes: Vec<_> = conditions.routes().map(|route| route.to_string()).collect();
        assert_eq!(routes, ["10.0.0.0/8", "172.17.0.0/16"]);
        assert_eq!(conditions.link_mtu(), Some(1420));
        assert!(conditions.answers_probes());
        assert_eq!(conditions.network_problem(), Some("network"));
        assert_eq!(conditions.executor_problem(), Some("executor"));
        assert_eq!(conditions.system_shortages().collect::<Vec<_>>(), ["engine", "state"]);
        assert_eq!(conditions.mount_shortages(), Some("mounts"));
    }

    #[test]
    fn a_malformed_value_counts_as_absent() {
        let labels =
            labels(&[("swarm.images", " "), ("swarm.routes", "x"), ("swarm.link-mtu", "70000")]);
        let conditions = NodeConditions::of(&labels);

        assert_eq!(conditions.images().count(), 0);
        assert_eq!(conditions.routes().count(), 0);
        assert_eq!(conditions.link_mtu(), None);
    }
}
