//! What a node can do, as it reports that in its engine's list of plugins.
//!
//! SwarmKit's node description has no other field that every manager stores, so swarmd adds entries
//! of its own to that list. The two tables here declare them. [`Capabilities`] is the decoded list,
//! and encodes to exactly the entries that it was made from, including those of later releases.
//! Stock engines list none of ours. See `design/wire.md`.

use std::borrow::Cow;
use std::cmp::Ordering;

use crate::node::{NETWORK_PLUGIN, Node, PluginDescription};

// The kinds of our entries.
const ALLOW: &str = "Allow";
const DEVICE: &str = "Device";
const FEATURE: &str = "Feature";
const IMAGE: &str = "Image";
const INGRESS: &str = "Ingress";
const NETWORK: &str = "Network";
const OCI_RUNTIME: &str = "OCIRuntime";
const RUNTIME: &str = "Runtime";

/// The kinds that Docker clients are not shown, because no engine has such plugins.
pub const HIDDEN_KINDS: [&str; 6] = [ALLOW, DEVICE, FEATURE, IMAGE, INGRESS, OCI_RUNTIME];

/// Declares an enum, and for each variant the kind and the name of its entry.
macro_rules! table {
    (
        $(#[$doc:meta])* $table:ident {
            $($(#[$row_doc:meta])* $variant:ident => ($kind:expr, $name:expr),)*
        }
    ) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $table {
            $($(#[$row_doc])* $variant,)*
        }

        impl $table {
            /// All rows of the table.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            fn kind(self) -> &'static str {
                match self {
                    $(Self::$variant => $kind,)*
                }
            }

            fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

table! {
    /// Something that a node either lists or does not.
    Capability {
        /// It attaches tasks to overlay networks, and opens the ports of the routing mesh.
        OverlayNetworks => (NETWORK, NETWORK_PLUGIN),
        /// It can encrypt the traffic of tasks.
        Encryption => (NETWORK, "swarmd-wireguard"),
        /// Its daemon and its engine apply [`crate::network::SYSCTLS_OPTION`].
        InterfaceSysctls => (NETWORK, "swarmd-interface-sysctls"),
        /// It runs tasks on dual-stack networks.
        Ipv6 => (NETWORK, "swarmd-ipv6"),
        /// It supports [scoped ports](crate::port_scope).
        PortScopes => (NETWORK, "swarmd-port-scopes"),
        /// It supports [local networks](crate::local_network).
        LocalNetworks => (NETWORK, "swarmd-local-networks"),
        /// The one fault in this table: its engine's firewall drops what the routing mesh sends.
        BlockedMesh => (NETWORK, "swarmd-mesh-blocked"),
        /// It runs tasks with routes.
        Routes => (INGRESS, "routes"),
        /// Its proxy reaches other proxies through WireGuard, and is reached there.
        TunneledHop => (INGRESS, "tunnel"),
        /// It fetches stored images.
        StoredImages => (IMAGE, "cluster-store"),
        /// It accepts standalone containers and engine requests.
        Standalone => (RUNTIME, "standalone"),
        /// It holds a one-off task back until a client has attached.
        OneOffCommands => (RUNTIME, "one-off"),
        /// It seeds volumes from secrets.
        SeededVolumes => (FEATURE, "volume-seed"),
        /// It seeds volumes from stored archives, and adopts data that is already on its disk.
        StoredContent => (FEATURE, "volume-content"),
        /// It takes local snapshots.
        LocalSnapshots => (FEATURE, "local-snapshots"),
        /// It keeps removed volumes, and the backups from before a change of their settings.
        Undelete => (FEATURE, "undelete"),
        /// It treats host paths as volumes.
        HostPaths => (FEATURE, "host-path"),
        /// It reports whether it has the host paths that the leader asks about.
        PathReports => (FEATURE, "path-reports"),
        /// It supports run options.
        RunOptions => (FEATURE, "run-options"),
        /// It isolates the tasks of [copies](crate::copies), and deletes their volumes.
        StackCopies => (FEATURE, "stack-copies"),
        /// Its kernel has WireGuard, so that encryption costs little.
        KernelWireGuard => (FEATURE, "kernel-wireguard"),
        /// It can open a port in mode host on localhost alone.
        HostPortsOnLocalhost => (FEATURE, "host-ports-on-localhost"),
    }
}

table! {
    /// Things of which a node lists several. The name of each follows the prefix in the table.
    Family {
        /// Its network interfaces.
        Interface => (NETWORK, "swarmd-interface/"),
        /// The config-only networks of its engine.
        NetworkConfig => (NETWORK, "swarmd-network-config/"),
        /// The subnets of those networks, as `NETWORK/SUBNET`.
        NetworkSubnet => (NETWORK, "swarmd-network-subnet/"),
        /// What its operator allows with `--allow`.
        Permission => (ALLOW, ""),
        /// The OCI runtimes of its engine.
        OciRuntime => (OCI_RUNTIME, ""),
        /// Its CDI devices and GPUs.
        Device => (DEVICE, ""),
    }
}

/// One entry of the list. Entries are ordered by their encoded kinds and names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Plugin {
    /// A capability.
    Capability(Capability),
    /// One thing of a family, with its name.
    Named(Family, String),
    /// An entry that is in neither table: a real plugin, or an entry of another release.
    Other(PluginDescription),
}

impl Plugin {
    /// Returns the kind of the encoded entry.
    pub fn kind(&self) -> &str {
        match self {
            Self::Capability(capability) => capability.kind(),
            Self::Named(family, _) => family.kind(),
            Self::Other(entry) => &entry.kind,
        }
    }

    /// Returns the name of the encoded entry.
    pub fn name(&self) -> Cow<'_, str> {
        match self {
            Self::Capability(capability) => capability.name().into(),
            Self::Named(family, name) => format!("{}{name}", family.name()).into(),
            Self::Other(entry) => entry.name.as_str().into(),
        }
    }

    /// Whether the ingress lists this entry, which says nothing about the node's engine.
    pub fn is_from_ingress(&self) -> bool {
        self.kind() == INGRESS
    }
}

impl Ord for Plugin {
    fn cmp(&self, other: &Self) -> Ordering {
        self.kind().cmp(other.kind()).then_with(|| self.name().cmp(&other.name()))
    }
}

impl PartialOrd for Plugin {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl From<Capability> for Plugin {
    fn from(capability: Capability) -> Self {
        Self::Capability(capability)
    }
}

impl From<PluginDescription> for Plugin {
    fn from(entry: PluginDescription) -> Self {
        for &capability in Capability::ALL {
            if capability.kind() == entry.kind && capability.name() == entry.name {
                return Self::Capability(capability);
            }
        }

        for &family in Family::ALL {
            if family.kind() == entry.kind
                && let Some(name) = entry.name.strip_prefix(family.name())
            {
                return Self::Named(family, name.to_owned());
            }
        }

        Self::Other(entry)
    }
}

impl From<&Plugin> for PluginDescription {
    fn from(plugin: &Plugin) -> Self {
        Self { kind: plugin.kind().to_owned(), name: plugin.name().into_owned() }
    }
}

/// The entries that a node lists, in its own order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Capabilities(Vec<Plugin>);

impl Capabilities {
    /// Appends an entry.
    pub fn push(&mut self, plugin: impl Into<Plugin>) {
        self.0.push(plugin.into());
    }

    /// Returns all entries.
    pub fn iter(&self) -> impl Iterator<Item = &Plugin> {
        self.0.iter()
    }

    /// Whether exactly this entry is listed.
    pub fn contains(&self, plugin: &Plugin) -> bool {
        self.0.contains(plugin)
    }

    /// Whether a capability is listed.
    pub fn has(&self, capability: Capability) -> bool {
        self.contains(&capability.into())
    }

    /// Whether a thing of this family and name is listed.
    pub fn has_named(&self, family: Family, name: &str) -> bool {
        self.names(family).any(|listed| listed == name)
    }

    /// Returns the names of the listed things of a family.
    pub fn names(&self, family: Family) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(move |plugin| match plugin {
            Plugin::Named(listed, name) if *listed == family => Some(name.as_str()),
            _ => None,
        })
    }

    /// Returns the names of the engine's own plugins of a kind, such as `Volume`.
    pub fn drivers<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter_map(move |plugin| match plugin {
            Plugin::Other(entry) if entry.kind == kind => Some(entry.name.as_str()),
            _ => None,
        })
    }
}

impl<P: Into<Plugin>> Extend<P> for Capabilities {
    fn extend<I: IntoIterator<Item = P>>(&mut self, plugins: I) {
        self.0.extend(plugins.into_iter().map(Into::into));
    }
}

impl<P: Into<Plugin>> FromIterator<P> for Capabilities {
    fn from_iter<I: IntoIterator<Item = P>>(plugins: I) -> Self {
        Self(plugins.into_iter().map(Into::into).collect())
    }
}

impl Node {
    /// Returns whether the node has reported a capability.
    pub fn has(&self, capability: Capability) -> bool {
        self.description.iter().any(|description| description.engine.plugins.has(capability))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The entries that releases have stored and sent. Never change one.
    const RELEASED: [(Capability, &str, &str); 22] = [
        (Capability::OverlayNetworks, "Network", "swarmd"),
        (Capability::Encryption, "Network", "swarmd-wireguard"),
        (Capability::InterfaceSysctls, "Network", "swarmd-interface-sysctls"),
        (Capability::Ipv6, "Network", "swarmd-ipv6"),
        (Capability::PortScopes, "Network", "swarmd-port-scopes"),
        (Capability::LocalNetworks, "Network", "swarmd-local-networks"),
        (Capability::BlockedMesh, "Network", "swarmd-mesh-blocked"),
        (Capability::Routes, "Ingress", "routes"),
        (Capability::TunneledHop, "Ingress", "tunnel"),
        (Capability::StoredImages, "Image", "cluster-store"),
        (Capability::Standalone, "Runtime", "standalone"),
        (Capability::OneOffCommands, "Runtime", "one-off"),
        (Capability::SeededVolumes, "Feature", "volume-seed"),
        (Capability::StoredContent, "Feature", "volume-content"),
        (Capability::LocalSnapshots, "Feature", "local-snapshots"),
        (Capability::Undelete, "Feature", "undelete"),
        (Capability::HostPaths, "Feature", "host-path"),
        (Capability::PathReports, "Feature", "path-reports"),
        (Capability::RunOptions, "Feature", "run-options"),
        (Capability::StackCopies, "Feature", "stack-copies"),
        (Capability::KernelWireGuard, "Feature", "kernel-wireguard"),
        (Capability::HostPortsOnLocalhost, "Feature", "host-ports-on-localhost"),
    ];

    const RELEASED_FAMILIES: [(Family, &str, &str); 6] = [
        (Family::Interface, "Network", "swarmd-interface/a/b"),
        (Family::NetworkConfig, "Network", "swarmd-network-config/a/b"),
        (Family::NetworkSubnet, "Network", "swarmd-network-subnet/a/b"),
        (Family::Permission, "Allow", "a/b"),
        (Family::OciRuntime, "OCIRuntime", "a/b"),
        (Family::Device, "Device", "a/b"),
    ];

    fn entry(kind: &str, name: &str) -> PluginDescription {
        PluginDescription { kind: kind.to_owned(), name: name.to_owned() }
    }

    fn assert_encoding(plugin: &Plugin, encoded: PluginDescription) {
        assert_eq!(PluginDescription::from(plugin), encoded);
        assert_eq!(Plugin::from(encoded), *plugin);
    }

    #[test]
    fn every_row_has_its_released_kind_and_name() {
        assert_eq!(RELEASED.map(|row| row.0), Capability::ALL);
        for (capability, kind, name) in RELEASED {
            assert_encoding(&capability.into(), entry(kind, name));
        }

        assert_eq!(RELEASED_FAMILIES.map(|row| row.0), Family::ALL);
        for (family, kind, name) in RELEASED_FAMILIES {
            assert_encoding(&Plugin::Named(family, "a/b".to_owned()), entry(kind, name));
        }
    }

    #[test]
    fn an_entry_that_only_resembles_a_row_is_kept_without_a_meaning() {
        for (kind, name) in [
            ("Volume", "swarmd"),
            ("network", "swarmd"),
            ("Network", "swarmd-interface"),
            ("Feature", "of-a-later-release"),
            ("", ""),
        ] {
            assert_encoding(&Plugin::Other(entry(kind, name)), entry(kind, name));
        }
    }

    #[test]
    fn entries_sort_like_their_encodings() {
        let rows = RELEASED.map(|(_, kind, name)| entry(kind, name));
        let families = RELEASED_FAMILIES.map(|(_, kind, name)| entry(kind, name));
        let mut entries = [&rows[..], &families[..], &[entry("Log", "loki")]].concat();
        let mut plugins: Vec<_> = entries.iter().cloned().map(Plugin::from).collect();

        entries.sort();
        plugins.sort();

        assert_eq!(plugins.iter().map(PluginDescription::from).collect::<Vec<_>>(), entries);
    }
}
