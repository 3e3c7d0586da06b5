//! Limits a listener's connections, to reserve file descriptors for the raft log and the control
//! socket.
//!
//! At the limit, anonymous connections are evicted first. Then workers are rejected, and try a
//! different manager. Managers are always accepted, because the quorum depends on them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::sys::resource::{Resource, getrlimit};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use types::NodeRole;

/// The minimum number of reserved descriptors: slightly more than an idle manager uses.
const RESERVE_MIN: usize = 32;
/// The maximum number of anonymous connections, regardless of the descriptor limit.
const ANONYMOUS_MAX: usize = 1_024;
/// The minimum interval between repeated warnings.
const WARNING_PERIOD: Duration = Duration::from_secs(60);

/// Counts the connections of one listener. Clones share the count.
#[derive(Clone, Debug)]
pub(crate) struct Capacity {
    descriptors: usize,
    open: Arc<Mutex<OpenConnections>>,
}

#[derive(Debug, Default)]
struct OpenConnections {
    nodes: usize,
    /// The anonymous connections, keyed by serial number so that the oldest comes first.
    anonymous: BTreeMap<u64, (IpAddr, CancellationToken)>,
    serial: u64,
    warnings: Throttle,
}

/// Counts a connection until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    capacity: Capacity,
    /// Set for an anonymous connection.
    serial: Option<u64>,
}

/// Rate-limits a repeated warning.
#[derive(Debug, Default)]
pub(crate) struct Throttle(Option<Instant>);

impl Throttle {
    /// Whether to warn now.
    pub(crate) fn allows(&mut self) -> bool {
        let allows = self.0.is_none_or(|last| last.elapsed() >= WARNING_PERIOD);
        if allows {
            self.0 = Some(Instant::now());
        }
        allows
    }
}

impl Capacity {
    /// Derives the capacity from the process's limit of open files.
    pub(crate) fn of_process() -> Self {
        let soft =
            getrlimit(Resource::RLIMIT_NOFILE).ok().and_then(|(soft, _)| soft.try_into().ok());
        Self::new(soft.unwrap_or(usize::MAX))
    }

    fn new(descriptors: usize) -> Self {
        Self { descriptors, open: Arc::default() }
    }

    /// Returns the descriptor budget for handshakes. A quarter of all descriptors is not available
    /// to established connections, and handshakes may use half of that quarter.
    pub(crate) fn handshakes(&self) -> usize {
        self.descriptors / 8
    }

    fn connections(&self) -> usize {
        let reserve = (self.descriptors / 4).max(RESERVE_MIN);
        self.descriptors.saturating_sub(reserve)
    }

    /// Admits a connection if there is capacity. `role` is `None` for an anonymous peer. `close` is
    /// cancelled if the connection is evicted later.
    pub(crate) fn admit(
        &self,
        role: Option<NodeRole>,
        from: IpAddr,
        close: &CancellationToken,
    ) -> Option<Permit> {
        let mut open = self.open();
        let is_full = open.nodes + open.anonymous.len() >= self.connections();
        let is_crowded =
            role.is_none() && open.anonymous.len() >= ANONYMOUS_MAX.min(self.descriptors / 4);
        if (is_full || is_crowded) && !open.evict() && role != Some(NodeRole::Manager) {
            if open.warnings.allows() {
                tracing::warn!(
                    limit = self.descriptors,
                    "nodes are rejected for lack of file descriptors; raise the hard limit of open \
                     files and restart this manager"
                );
            }
            return None;
        }

        open.serial += 1;
        let serial = role.is_none().then_some(open.serial);
        match serial {
            Some(serial) => drop(open.anonymous.insert(serial, (from, close.clone()))),
            None => open.nodes += 1,
        }
        Some(Permit { capacity: self.clone(), serial })
    }

    fn open(&self) -> MutexGuard<'_, OpenConnections> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OpenConnections {
    /// Closes a connection without a certificate, if there is one.
    fn evict(&mut self) -> bool {
        let position = first_of_busiest(self.anonymous.values().map(|(from, _)| *from));
        let serial = position.and_then(|at| self.anonymous.keys().nth(at).copied());
        let evicted = serial.and_then(|serial| self.anonymous.remove(&serial));
        evicted.inspect(|(_, close)| close.cancel()).is_some()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut open = self.capacity.open();
        match self.serial {
            Some(serial) => drop(open.anonymous.remove(&serial)),
            None => open.nodes -= 1,
        }
    }
}

/// Chooses the entry to evict: the first from the address with the most entries, so that one
/// address cannot displace the others.
pub(crate) fn first_of_busiest(mut peers: impl Iterator<Item = IpAddr> + Clone) -> Option<usize> {
    let mut counts = BTreeMap::<IpAddr, usize>::new();
    for peer in peers.clone() {
        *counts.entry(peer).or_default() += 1;
    }
    let most = counts.values().max();
    peers.position(|peer| counts.get(&peer) == most)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicts_anonymous_peers_rejects_workers_and_admits_managers() {
        let capacity = Capacity::new(64);
        let admit = |role, host| {
            let close = CancellationToken::new();
            let permit = capacity.admit(role, [10, 0, 0, host].into(), &close)?;
            Some((permit, close))
        };
        let joiner = admit(None, 1).unwrap();
        let crowd: Vec<_> = (0..100).map(|_| admit(None, 2).unwrap()).collect();
        assert_eq!(crowd.iter().filter(|c| !c.1.is_cancelled()).count(), 15);
        assert!(!joiner.1.is_cancelled());
        let worker = || admit(Some(NodeRole::Worker), 3);
        let mut workers: Vec<_> = (0..100).filter_map(|_| worker()).collect();
        assert_eq!(workers.len(), 32);
        assert!(crowd.iter().all(|c| c.1.is_cancelled()));
        assert!(admit(Some(NodeRole::Manager), 4).is_some());
        workers.pop();
        assert!(worker().is_some());
    }
}
