//! The volumes that previews and drills have finished with, and that their nodes must delete.

use std::collections::BTreeSet;

use cluster_state::State;
use types::NodeId;
use types::access::Stack;

/// Returns the volumes that a node must delete. It may not have reported a claimed one yet.
pub fn on_node(state: &State, node: NodeId) -> Vec<String> {
    let copies: Vec<_> = state.stacks().iter().filter(|stack| stack.copy.is_some()).collect();
    let Some(inventory) = state.inventories().get(node) else {
        return Vec::new();
    };
    if copies.is_empty() {
        return Vec::new();
    }

    let claims = state.claims().iter().filter(|claim| claim.node == node);
    let known: BTreeSet<_> = claims.map(|claim| &claim.volume).chain(&inventory.local).collect();

    // A volume with driver options is never a copy's own.
    known
        .into_iter()
        .filter(|volume| !inventory.shared.contains(*volume))
        .filter(|volume| copies.iter().any(|stack| is_discarded(state, stack, volume)))
        .cloned()
        .collect()
}

/// Returns whether a copy has finished with a volume of its own, and no service has taken it over.
pub fn is_discarded(state: &State, stack: &Stack, volume: &str) -> bool {
    if !stack.discards_volume(volume) {
        return false;
    }

    let image_service = types::image_volume::parse(volume).map(|name| name.service);
    !state.services().iter().any(|service| {
        image_service == Some(service.spec.annotations.name.as_str())
            || volume_claims::named_volumes(&service.spec).any(|mount| mount.source == volume)
    })
}
