//! The volumes that previews and drills have finished with, and that their nodes must delete.

use cluster_state::State;
use types::NodeId;
use types::access::Stack;

/// Returns the volumes that a node must delete.
pub fn on_node(state: &State, node: NodeId) -> Vec<String> {
    let Some(inventory) = state.inventories().get(node) else {
        return Vec::new();
    };

    // A volume with driver options is never a copy's own.
    let plain = || inventory.local.difference(&inventory.shared);
    let copies = state.stacks().iter().filter(|stack| stack.copy.is_some());
    copies
        .flat_map(|stack| plain().filter(move |volume| is_discarded(state, stack, volume)))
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
