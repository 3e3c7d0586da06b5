//! Floating addresses, which move to another entry node when their holder fails.

use std::net::{IpAddr, SocketAddr};

use crate::id::NodeId;
use crate::time::Timestamp;

/// The maximum number of floating addresses in a cluster.
pub const ADDRESSES_MAX: usize = 16;

/// Parses a floating address as a user types it.
///
/// # Errors
/// If the text is not one IP address, or the address cannot belong to a site.
pub fn parse(text: &str) -> Result<IpAddr, String> {
    let text = text.trim();
    let bare = text.strip_prefix('[').and_then(|t| t.strip_suffix(']'));
    let Ok(address) = bare.unwrap_or(text).parse::<IpAddr>() else {
        return Err(if text.contains('/') {
            format!("{text:?} is not one IP address; omit the prefix length")
        } else {
            format!("{text:?} is not an IP address")
        });
    };

    let address = address.to_canonical();
    let is_special = match address {
        IpAddr::V4(v4) => v4.is_link_local() || matches!(v4.octets()[0], 0 | 240..),
        IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.is_unspecified(),
    };
    if is_special || address.is_loopback() || address.is_multicast() {
        Err(format!("{address} is a loopback, link-local, multicast or reserved address"))
    } else {
        Ok(address)
    }
}

/// An address at which one entry node at a time receives visitors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FloatingAddress {
    /// The address.
    pub address: IpAddr,
    /// Who routes the address to its holder; `None` if the holder announces it on its link.
    pub provider: Option<Provider>,
    /// Whether the address is in service.
    pub phase: Phase,
    /// Changes whenever the address is added, resumed or paused. Only reports with this number
    /// count.
    pub generation: u64,
    /// The node that receives the traffic.
    pub holder: Option<NodeId>,
    /// Increases with each new holder, so that a webhook can ignore a late request.
    pub counter: u64,
    /// The nodes that recently lost the address, the latest last.
    pub former_holders: Vec<NodeId>,
    /// When the phase or the holder last changed.
    pub changed_at: Timestamp,
    /// Why it changed.
    pub reason: String,
    /// The result of the calls to the provider.
    pub routing: Routing,
}

/// The life cycle of a floating address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The nodes check that no other machine has the address.
    Probing,
    /// The address has its first holder, and the cluster checks that traffic arrives there.
    Verifying,
    /// The address is in service.
    Active,
    /// The cluster state was restored, and the original cluster may still use the address.
    Paused,
    /// A check failed. No node has the address.
    Refused,
}

impl Phase {
    /// Name as users see it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Probing => "probing",
            Self::Verifying => "verifying",
            Self::Active => "active",
            Self::Paused => "paused",
            Self::Refused => "refused",
        }
    }
}

/// The state of a floating address that users see. The API carries its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// Its holder serves it.
    Active,
    /// Another node is taking it over.
    Moving,
    /// Its holder cannot serve it, and no other node can take over.
    Unavailable,
    /// See [`Phase::Probing`].
    Probing,
    /// See [`Phase::Verifying`].
    Verifying,
    /// See [`Phase::Paused`].
    Paused,
    /// See [`Phase::Refused`].
    Refused,
    /// The ingress is disabled.
    Disabled,
}

impl Health {
    const ALL: [Self; 8] = [
        Self::Active,
        Self::Moving,
        Self::Unavailable,
        Self::Probing,
        Self::Verifying,
        Self::Paused,
        Self::Refused,
        Self::Disabled,
    ];

    /// Name as users see it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Moving => "moving",
            Self::Unavailable => "unavailable",
            Self::Probing => "probing",
            Self::Verifying => "verifying",
            Self::Paused => "paused",
            Self::Refused => "refused",
            Self::Disabled => "disabled",
        }
    }

    /// Returns `None` for a name from a later release.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|health| health.name() == name)
    }
}

/// A service that routes an address to a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provider {
    /// Its API.
    pub kind: ProviderKind,
    /// The name of the secret with its token; empty for a webhook without one.
    pub credentials: String,
    /// The URL of the webhook or the API; empty for the provider's own.
    pub url: String,
}

/// The API of a [`Provider`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProviderKind {
    /// A Floating IP of Hetzner Cloud.
    HetznerCloud,
    /// An HTTP endpoint of the operator.
    Webhook,
}

impl ProviderKind {
    /// All kinds.
    pub const ALL: [Self; 2] = [Self::HetznerCloud, Self::Webhook];

    /// Name as users write it.
    pub fn name(self) -> &'static str {
        match self {
            Self::HetznerCloud => "hetzner-cloud",
            Self::Webhook => "webhook",
        }
    }

    /// Returns the kind with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// What the leader has learned from the provider of an address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Routing {
    /// The last [`FloatingAddress::counter`] whose holder the provider has confirmed.
    pub confirmed: u64,
    /// Why the last call failed; empty if it succeeded.
    pub error: String,
    /// The nodes that are not servers of the provider.
    pub unknown_nodes: Vec<NodeId>,
}

/// What a node reports about a floating address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressReport {
    /// The address.
    pub address: IpAddr,
    /// The [`FloatingAddress::generation`] that the node has acted on.
    pub generation: u64,
    /// Whether the node has the address, or could have it.
    pub state: AddressState,
    /// The cause of [`AddressState::Failed`].
    pub error: String,
    /// The MAC address of another machine that answers for the address; empty if none does.
    pub rival: String,
    /// Whether the node reaches the address on its holder; `None` unless it was asked to try.
    pub is_reachable: Option<bool>,
    /// Whether the holder has finished its requests before a planned move.
    pub is_drained: bool,
}

/// The relation of a node to a floating address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressState {
    /// The node has no connected interface whose subnet contains the address.
    OffLink,
    /// The address is one of the machine's own.
    Own,
    /// The node cannot configure or announce the address.
    Failed,
    /// The node could take the address.
    Standby,
    /// The address is configured on the node.
    Holding,
}

/// What the leader tells a node about a floating address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressAssignment {
    /// The address.
    pub address: IpAddr,
    /// See [`FloatingAddress::generation`].
    pub generation: u64,
    /// What the node does with it.
    pub duty: Duty,
}

/// What a node does with a floating address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duty {
    /// Asks the link whether another machine has the address.
    Probe,
    /// Leaves the address to its holder.
    Standby,
    /// As `Standby`, and connects to the address. The holder listens here with its own address, and
    /// on the same port with the floating one.
    Verify(SocketAddr),
    /// Configures the address on its link, and announces it.
    Hold,
    /// Hold the address, but delay new connections, because it is about to move.
    Drain,
    /// Configures the address on the loopback interface, for the traffic that a provider sends.
    Accept,
    /// Neither adds nor removes the address, as if the node had no session.
    Keep,
}
