//! The nodes that a task's volumes pin it to, and the related pending reasons.

use cluster_state::State;
use types::{NodeId, Task};
use volume_claims::{Binding, Group, RequiredNodes, VolumeConflict, VolumeUse};

use crate::filter::Filter;

/// Returns the nodes that a task's volumes require or prefer.
///
/// # Errors
/// If no node satisfies all of the task's volumes.
pub fn binding(view: &State, task: &Task) -> Result<Binding, VolumeConflict> {
    let placement = task.spec().placement.as_ref();
    let is_allowed = |id: NodeId| {
        let node = view.nodes().get(id);
        placement.is_none_or(|placement| {
            node.is_some_and(|node| constraint::check_all(&placement.constraints, node))
        })
    };
    let mut binding = volume_claims::binding(view, task, &is_allowed)?;

    // Services that must share a node narrow the choice further.
    if let Some(group) = Group::undecided(view, task) {
        crate::groups::restrict(view, task, &group, &mut binding)?;
    } else if let Some(group) = Group::of_owner(view, task) {
        // A member that can run nowhere waits alone, and does not keep its owner from running.
        let mut narrowed = binding.clone();
        match crate::groups::restrict(view, task, &group, &mut narrowed) {
            Ok(()) if narrowed.common.as_ref().is_none_or(|nodes| !nodes.is_empty()) => {
                binding = narrowed;
            }
            Err(unknown @ VolumeConflict::UnknownPath { node: Some(_), .. }) => {
                return Err(unknown);
            }
            _ => {}
        }
    }

    crate::member_nodes::restrict(view, task, &is_allowed, &mut binding)?;
    Ok(binding)
}

/// Returns a pinned volume that a task would lack on `node`.
pub(crate) fn missing_on(
    view: &State,
    volumes: &[VolumeUse<'_>],
    node: NodeId,
) -> Option<RequiredNodes> {
    let claim = volumes
        .iter()
        .filter(|volume| volume.waits)
        .filter_map(|volume| volume.claim(view))
        .find(|claim| claim.node != node)?;
    Some(RequiredNodes { volume: claim.volume.clone(), nodes: [claim.node].into() })
}

/// Formats the pending reason of a task whose volumes conflict.
pub(crate) fn conflict_reason(view: &State, conflict: &VolumeConflict) -> String {
    format!("no suitable node ({})", conflict.describe(view))
}

/// Explains why a task waits for its volume's node. `failed` is `None` if that node was removed.
pub(crate) fn unavailable_reason(
    view: &State,
    required: &RequiredNodes,
    node: NodeId,
    failed: Option<Filter>,
) -> String {
    let location = required.describe(view);
    if required.nodes.len() > 1 {
        return format!("no suitable node ({location}, none of which can run the task)");
    }

    let why = match (failed, view.nodes().get(node)) {
        (None, _) | (_, None) => ", which was removed".to_owned(),
        (_, Some(node)) if node.is_in_maintenance() => ", which is being rebooted".to_owned(),
        (Some(Filter::Ready), Some(node)) => format!(", which is {}", node.status.state.name()),
        (Some(Filter::Availability), Some(node)) => {
            format!(", whose availability is {}", node.effective_availability().name())
        }
        (Some(other), _) => format!(": {}", other.reason(1)),
    };
    format!("no suitable node ({location}{why})")
}
