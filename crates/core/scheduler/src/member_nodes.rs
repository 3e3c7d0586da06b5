//! Restricts a member of a set to the nodes that have no other member.

use std::collections::BTreeSet;

use cluster_state::State;
use types::members::SetId;
use types::{Availability, Node, NodeId, Task};
use volume_claims::{Binding, VolumeConflict, is_report_due};

use crate::spread::{branch_path, spread_keys};

/// Narrows the binding of a member. One that has data is already bound to the node of its claim.
///
/// # Errors
/// If every node that could run the task has another member.
pub(crate) fn restrict(
    view: &State,
    task: &Task,
    is_allowed: &dyn Fn(NodeId) -> bool,
    binding: &mut Binding,
) -> Result<(), VolumeConflict> {
    let Some(set) = SetId::of(&task.service_spec) else {
        return Ok(());
    };
    let volumes = volume_claims::uses(view, task);
    if volumes.iter().any(|used| used.waits && used.claim(view).is_some()) {
        return Ok(());
    }

    let bound = binding.required.as_ref().map(|required| &required.nodes);
    let bound = bound.or(binding.common.as_ref());
    let mut nodes: Vec<&Node> = view.nodes().iter().map(|node| &**node).collect();
    nodes.retain(|node| is_allowed(node.id) && bound.is_none_or(|nodes| nodes.contains(&node.id)));
    if nodes.is_empty() {
        // The usual filters explain this better.
        return Ok(());
    }

    let occupied: BTreeSet<_> = members::occupied_nodes(view, task).into_keys().collect();
    nodes.retain(|node| {
        node.effective_availability() == Availability::Active
            && !view.is_node_lost(node.id)
            && !occupied.contains(&node.id)
    });

    let awaited = nodes.iter().map(|node| node.id).find(|id| is_report_due(view, *id));
    nodes.retain(|node| !members::may_have_foreign_copy(view, task, node.id));
    if nodes.is_empty() {
        return Err(VolumeConflict::NoNodeForMember { set: set.name.to_owned(), awaited });
    }

    let free = nodes.iter().map(|node| node.id).collect();
    match &mut binding.required {
        Some(required) => required.nodes = free,
        None => binding.common = Some(free),
    }
    binding.preferred.extend(by_preferences(view, task, nodes, &occupied));
    Ok(())
}

/// Orders nodes by how few members their zones have, if the task has placement preferences.
fn by_preferences(
    view: &State,
    task: &Task,
    mut nodes: Vec<&Node>,
    occupied: &BTreeSet<NodeId>,
) -> Vec<NodeId> {
    let placement = task.spec().placement.as_ref();
    let keys = placement.map(|placement| spread_keys(&placement.preferences)).unwrap_or_default();
    if keys.is_empty() {
        return Vec::new();
    }

    let others = occupied.iter().filter_map(|id| view.nodes().get(*id));
    let taken: Vec<_> = others.map(|node| branch_path(&keys, node)).collect();
    nodes.sort_by_cached_key(|node| {
        let path = branch_path(&keys, node);
        let members_at = |depth| taken.iter().filter(|t| t.starts_with(&path[..depth])).count();
        (1..=path.len()).map(members_at).collect::<Vec<_>>()
    });
    nodes.iter().map(|node| node.id).collect()
}
