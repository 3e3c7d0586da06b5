//! The index of volume claims. Volume names are case-sensitive, unlike the names of other objects.

use std::sync::Arc;

use imbl::OrdMap;
use smol_str::SmolStr;
use types::{Claim, ClaimId, Inventory};

use crate::error::{ApplyError, Kind};
use crate::state::State;
use crate::table::Table;

/// Claims by volume name and slot.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ClaimIndex(OrdMap<(SmolStr, u64), ClaimId>);

impl ClaimIndex {
    pub(crate) fn insert(&mut self, claim: &Claim) {
        self.0.insert(key(&claim.volume, claim.slot), claim.id);
    }

    pub(crate) fn remove(&mut self, claim: &Claim) {
        self.0.remove(&key(&claim.volume, claim.slot));
    }

    /// Refuses a second claim for one copy of a volume.
    pub(crate) fn check(&self, claim: &Claim) -> Result<(), ApplyError> {
        match self.0.get(&key(&claim.volume, claim.slot)) {
            Some(other) if *other != claim.id => Err(ApplyError::NameTaken {
                kind: Kind::Claim,
                name: claim.volume.clone(),
                by: other.to_string(),
            }),
            _ => Ok(()),
        }
    }
}

fn key(volume: &str, slot: u64) -> (SmolStr, u64) {
    (volume.into(), slot)
}

impl State {
    /// Volume claims.
    pub fn claims(&self) -> &Table<Claim> {
        &self.claims
    }

    /// The claim of one copy of a volume.
    pub fn claim(&self, volume: &str, slot: u64) -> Option<&Arc<Claim>> {
        self.claims.get(*self.claim_index.0.get(&key(volume, slot))?)
    }

    /// The claims of all copies of a volume, by slot.
    pub fn claims_of(&self, volume: &str) -> impl Iterator<Item = &Arc<Claim>> + use<'_> {
        let ids = self.claim_index.0.range(key(volume, 0)..=key(volume, u64::MAX));
        ids.filter_map(|(_, id)| self.claims.get(*id))
    }

    /// The claims of the volumes whose names begin with `prefix`, by name and slot.
    pub fn claims_with_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Claim>> {
        let from = self.claim_index.0.range(key(prefix, 0)..);
        let ids = from.take_while(move |((volume, _), _)| volume.starts_with(prefix));
        ids.filter_map(|(_, id)| self.claims.get(*id))
    }

    /// The volumes that each node has reported.
    pub fn inventories(&self) -> &Table<Inventory> {
        &self.inventories
    }

    /// Whether a disk that new tasks need is almost full on a node.
    pub fn has_full_disk(&self, node: &types::Node) -> bool {
        node.conditions().system_shortages().next().is_some()
    }

    /// Whether a node gets a new task only if no other node fits.
    pub fn is_avoided(&self, node: &types::Node) -> bool {
        node.is_impaired() || self.has_full_disk(node)
    }

    /// Whether a task was evicted before it ran, from a node whose engine cannot confirm its end,
    /// and can lose its addresses although its container may exist.
    pub fn is_left_on_stuck_engine(&self, task: &types::Task) -> bool {
        let node = || task.node_id.and_then(|id| self.nodes().get(id));

        task.status.state <= types::TaskState::Starting
            && task.eviction.is_some()
            && !task.has_lan_address()
            && node().is_some_and(|node| node.conditions().engine_impairment().is_some())
    }
}
