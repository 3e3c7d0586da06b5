//! The link that carries the replication of volumes from the machine's namespace into WireGuard.
//!
//! DRBD's sockets are always in the machine's namespace. The link is a VXLAN device there, whose
//! socket is in the namespace of WireGuard. Its addresses are link-local, so the kernel binds every
//! socket that uses them to the device. No route or firewall rule can then send the traffic
//! elsewhere, or let other traffic reach those sockets.

mod address;
mod device;
mod filter;
mod host_firewall;
#[cfg(test)]
mod machine;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use overlay::NodeNetworks;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use types::NodeId;

pub use self::address::replication_address;
pub(crate) use self::device::exists;
use crate::changes::ChangeWatch;
use crate::namespace::on_own_thread;
use crate::problems::{Problems, Topic};

/// How often the link is reconciled. Firewalls and network managers undo foreign settings.
const CHECK_PERIOD: Duration = Duration::from_secs(10);

/// The delay before a failed change is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The addresses of nodes inside WireGuard.
type Routes = BTreeMap<NodeId, Ipv4Addr>;

/// The nodes that the link connects.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Ends {
    local_node: NodeId,
    peers: BTreeSet<NodeId>,
}

/// What the node wants of the link, and whether the link exists.
#[derive(Debug, Default)]
pub(crate) struct ReplicationLink {
    /// `None` until the node has read its copies. An earlier process's link may be in use.
    ends: watch::Sender<Option<Ends>>,
    is_up: AtomicBool,
}

impl ReplicationLink {
    pub(crate) fn set_peers(&self, local_node: NodeId, peers: BTreeSet<NodeId>) {
        let ends = Some(Ends { local_node, peers });
        self.ends.send_if_modified(|known| std::mem::replace(known, ends.clone()) != ends);
    }

    pub(crate) fn is_up(&self) -> bool {
        self.is_up.load(Ordering::Relaxed)
    }
}

/// The desired state of the link.
#[derive(Clone, PartialEq, Eq)]
struct DesiredLink {
    ends: Ends,
    /// `None` if the managers have sent no WireGuard peers.
    routes: Option<Routes>,
}

/// Combines the latest values of both channels, and marks them as seen.
fn desired_link(
    ends: &mut watch::Receiver<Option<Ends>>,
    desired: &mut watch::Receiver<Option<NodeNetworks>>,
) -> Option<DesiredLink> {
    let attached = desired.borrow_and_update();
    let ends = ends.borrow_and_update().clone()?;

    let encryption = attached.as_ref().and_then(|attached| attached.encryption.as_ref());
    let routes = encryption.map(|encryption| {
        let route = |node: &NodeId| Some((*node, encryption.peers.get(node)?.address));
        ends.peers.iter().filter_map(route).collect()
    });
    Some(DesiredLink { ends, routes })
}

/// Maintains the link until cancelled.
pub(crate) async fn run(
    link: Arc<ReplicationLink>,
    mut desired: watch::Receiver<Option<NodeNetworks>>,
    problems: Problems,
    stop: CancellationToken,
) {
    let mut ends = link.ends.subscribe();
    let mut device = device::Device::default();
    let mut is_removed = false;
    let mut changes = ChangeWatch::interfaces().with_firewall().with_neighbors_of(address::INDEX);
    loop {
        let applied = desired_link(&mut ends, &mut desired);
        let result = match applied.clone() {
            None => Ok(()),
            Some(DesiredLink { ends, .. }) if ends.peers.is_empty() => {
                link.is_up.store(false, Ordering::Relaxed);
                if !is_removed {
                    is_removed = true;
                    remove().await;
                }
                Ok(())
            }
            Some(DesiredLink { ends, routes }) => {
                is_removed = false;
                let result = device.apply(ends, routes).await;
                link.is_up.store(result.is_ok(), Ordering::Relaxed);
                result.and(on_own_thread(host_firewall::open).await)
            }
        };

        let has_failed = result.is_err();
        let pause = if has_failed { RETRY_PAUSE } else { CHECK_PERIOD };
        let problem = result.err().map(|error| format!("cannot replicate volumes: {error}"));
        problems.set(Topic::ReplicationLink, problem);

        // Wait for the next check, or for an update that concerns the link.
        let mut next_check = Instant::now() + pause;
        while desired_link(&mut ends, &mut desired) == applied {
            tokio::select! {
                () = stop.cancelled() => return,
                () = sleep_until(next_check) => {
                    if has_failed || changes.is_check_due() {
                        break;
                    }
                    next_check = Instant::now() + CHECK_PERIOD;
                }
                Ok(()) = ends.changed() => {}
                Ok(()) = desired.changed() => {}
            }
        }
    }
}

/// Removes the link, if there is one. The device goes last, so that an interrupted removal is
/// repeated.
pub(crate) async fn remove() {
    if exists().await {
        let close = || {
            host_firewall::close();
            Ok(())
        };
        let _best_effort = on_own_thread(close).await;
        device::remove().await;
    }
}
