//! Nodes that called with a certificate of the cluster and are not in its tables.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use types::NodeId;

/// How long a call is remembered. A node that is turned away calls again within 8 s.
const MEMORY: Duration = Duration::from_secs(60);

/// Nodes that are remembered at one time, and so admitted in one transaction.
const NODES_MAX: usize = 2_000;

/// Who has called lately.
#[derive(Debug, Default)]
pub struct Knocks(Mutex<BTreeMap<NodeId, Instant>>);

impl Knocks {
    /// Remembers a call.
    pub fn note(&self, node: NodeId) {
        let mut calls = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        calls.retain(|_, at| at.elapsed() < MEMORY);
        if calls.len() < NODES_MAX || calls.contains_key(&node) {
            calls.insert(node, Instant::now());
        }
    }

    pub(crate) fn recent(&self) -> Vec<NodeId> {
        let calls = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = calls.iter().filter(|(_, at)| at.elapsed() < MEMORY);
        recent.map(|(node, _)| *node).collect()
    }
}
