//! Tracks nodes that call with a valid certificate but are missing from the cluster state, so that
//! an operator can admit them.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use types::NodeId;

/// How long a call is remembered. A rejected node retries within 8 s.
const RETENTION: Duration = Duration::from_secs(60);

/// The most nodes that are tracked, and therefore admitted in one transaction.
const NODES_MAX: usize = 2_000;

/// The minimum interval between removals of expired entries. Pruning at every call from an unknown
/// node would be too expensive.
const PRUNE_PERIOD: Duration = Duration::from_secs(1);

/// The unknown nodes that have called recently.
#[derive(Debug, Default)]
pub struct UnknownNodes(Mutex<Calls>);

#[derive(Debug, Default)]
struct Calls {
    newest: BTreeMap<NodeId, Instant>,
    pruned_at: Option<Instant>,
}

impl Calls {
    fn record(&mut self, node: NodeId, now: Instant) {
        if self.pruned_at.is_none_or(|at| now >= at + PRUNE_PERIOD) {
            self.newest.retain(|_, at| now < *at + RETENTION);
            self.pruned_at = Some(now);
        }
        if self.newest.len() < NODES_MAX || self.newest.contains_key(&node) {
            self.newest.insert(node, now);
        }
    }
}

impl UnknownNodes {
    /// Records a call from `node`.
    pub fn record(&self, node: NodeId) {
        let mut calls = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        calls.record(node, Instant::now());
    }

    pub(crate) fn recent(&self) -> Vec<NodeId> {
        let calls = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = calls.newest.iter().filter(|(_, at)| at.elapsed() < RETENTION);
        recent.map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prunes_expired_calls_once_per_period() {
        let (mut calls, start) = (Calls::default(), Instant::now());
        for number in 0..=NODES_MAX as u128 {
            let node = NodeId::from_u128(number + 1).unwrap();
            calls.record(node, start);
        }
        let mut after = |time| {
            calls.record(NodeId::MAX, start + time);
            calls.newest.len()
        };
        assert_eq!(after(RETENTION - PRUNE_PERIOD / 2), NODES_MAX);
        assert_eq!(after(RETENTION), NODES_MAX);
        assert_eq!(after(RETENTION + PRUNE_PERIOD), 1);
    }
}
