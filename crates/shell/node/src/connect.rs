//! Connects this node's agent to managers.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use agent::{Connect, ConnectError, Peer};
use executor::BoxFuture;
use tonic::transport::Channel;
use transport::{Credentials, Dialer};
use types::NodeRole;

/// Dials managers with the node's current certificate.
pub(crate) struct MemberConnect {
    dialer: Dialer,
    credentials: Arc<Credentials>,
    local_manager: SocketAddr,
    machine: Option<u64>,
}

impl MemberConnect {
    /// Creates a connector that uses the current credentials for each dial. `listen` is the listen
    /// address of this node's own manager.
    pub(crate) fn new(
        credentials: Arc<Credentials>,
        listen: SocketAddr,
        machine: Option<u64>,
    ) -> Self {
        Self {
            dialer: Dialer::member(credentials.clone()),
            credentials,
            local_manager: reachable(listen),
            machine,
        }
    }
}

/// Returns a fingerprint that survives a daemon restart. It differs on a cloned machine, which has
/// its own boot ID, and for a copied directory, which has its own inode.
pub(crate) fn machine(state_dir: &Path) -> Option<u64> {
    let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let boot = u64::from_str_radix(boot_id.replace('-', "").get(..16)?, 16).ok()?;
    let dir = std::fs::metadata(state_dir).ok()?;
    Some(boot ^ dir.dev().rotate_left(32) ^ dir.ino())
}

/// Returns the address for dialing a local listener.
pub(crate) fn reachable(listen: SocketAddr) -> SocketAddr {
    let ip = match listen.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, listen.port())
}

impl Connect for MemberConnect {
    fn connect<'a>(&'a self, peer: &'a Peer) -> BoxFuture<'a, Result<Channel, ConnectError>> {
        // Accept any manager of the cluster, since the address may have been reassigned.
        Box::pin(async move { Ok(self.dialer.connect(&peer.addr).await?) })
    }

    fn machine(&self) -> Option<u64> {
        self.machine
    }

    fn local(&self) -> Option<Channel> {
        let identity = self.credentials.identity();
        if identity.role != NodeRole::Manager {
            return None;
        }

        let local_manager = self.local_manager.to_string();
        self.dialer.connect_lazily(&local_manager, Some(identity.node_id)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_on_every_address_is_reached_on_loopback() {
        let at = |text: &str| reachable(text.parse().unwrap()).to_string();
        assert_eq!(at("0.0.0.0:2377"), "127.0.0.1:2377");
        assert_eq!(at("[::]:2377"), "[::1]:2377");
        assert_eq!(at("10.0.0.1:99"), "10.0.0.1:99");
    }
}
