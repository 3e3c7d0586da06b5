//! Connects this node's agent to managers.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use agent::{Connect, ConnectError, Peer, SessionFacts};
use executor::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::transport::Channel;
use transport::{Credentials, Dialer};
use types::NodeRole;

/// How long a node that has just connected waits for the list of managers.
const FACTS_TIMEOUT: Duration = Duration::from_secs(2);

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

/// Returns the advertised addresses of the managers, if a node that has joined at `joined_at`
/// reaches none of them.
pub(crate) async fn unreached(
    credentials: &Arc<Credentials>,
    joined_at: &str,
    mut facts: watch::Receiver<Option<SessionFacts>>,
) -> Vec<String> {
    // The agent publishes the first session message just after it has connected.
    let _is_late = timeout(FACTS_TIMEOUT, facts.wait_for(Option::is_some)).await.is_err();
    let known = facts.borrow().clone();
    let managers = known.map(|known| known.managers).unwrap_or_default();
    let advertised: Vec<_> = managers.into_iter().map(|(peer, _)| peer.addr).collect();
    if advertised.iter().any(|addr| addr == joined_at) {
        return Vec::new();
    }

    let mut attempts = JoinSet::new();
    for addr in advertised.clone() {
        let dialer = Dialer::member(credentials.clone()).without_detours();
        attempts.spawn(async move { dialer.connect(&addr).await.is_ok() });
    }
    while let Some(attempt) = attempts.join_next().await {
        if matches!(attempt, Ok(true)) {
            return Vec::new();
        }
    }
    advertised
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
