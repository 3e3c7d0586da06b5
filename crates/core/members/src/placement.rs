//! Keeps the members of a set on different nodes.

use std::collections::BTreeMap;

use cluster_state::State;
use types::members::{SetId, member_name, slots};
use types::{Inventory, NodeId, Operation, Task};
use volume_claims::VolumeUse;

use crate::set::{Member, Set};

/// Returns the set whose members a task must avoid. If the set was renamed while the task waited
/// for a node, no service has the name in the task's own spec any more.
pub fn set_for_placement<'a>(view: &'a State, task: &'a Task) -> Option<Set<'a>> {
    let own = SetId::of(&task.service_spec)?;
    let service = task.service_id.and_then(|id| view.services().get(id));
    let current = service.and_then(|service| SetId::of(&service.spec));
    Some(Set::read(view, current.unwrap_or(own)))
}

/// Returns the nodes that the other members of a task's set occupy, each with that member's name.
/// A member occupies the node of its data even while it does not run.
pub fn occupied_nodes(view: &State, task: &Task) -> BTreeMap<NodeId, String> {
    let Some(set) = set_for_placement(view, task) else {
        return BTreeMap::new();
    };

    let mut occupied = nodes_of_surplus_members(view, set.id);
    for member in set.members.iter().filter(|member| !member.has(task)) {
        let tasks = view.tasks().of_slot(member.service.id, member.slot);
        let assigned = tasks.filter(|task| task.is_active()).filter_map(|task| task.node_id);

        let nodes = assigned.chain(member.node(view)).chain(destinations(view, member));
        occupied.extend(nodes.map(|node| (node, member.name.clone())));
    }
    occupied
}

/// Returns the nodes of members that scaling down has yet to remove. They stay after all if the
/// service is scaled up again first.
fn nodes_of_surplus_members(view: &State, id: SetId<'_>) -> BTreeMap<NodeId, String> {
    let mut occupied = BTreeMap::new();
    for service in view.services_of_set(id) {
        let declared = slots(&service.spec);
        let runnable = view.tasks().of_service(service.id).filter(|task| task.is_runnable());

        for task in runnable.filter(|task| !declared.contains(&task.slot)) {
            let name = member_name(&service.spec, task.slot);
            occupied.extend(task.node_id.map(|node| (node, name)));
        }
    }
    occupied
}

/// Returns the nodes to which a move or a restore is bringing a member's data. The member may have
/// no claim until its restore has finished.
fn destinations(view: &State, member: &Member<'_>) -> Vec<NodeId> {
    let task = member.placeholder();
    let volumes = volume_claims::uses(view, &task);

    let mut nodes = Vec::new();
    for used in volumes.iter().filter(|used| used.waits) {
        let own = view.operations_replacing(&used.volume).filter(|one| replaces_copy(one, used));
        nodes.extend(own.map(|operation| operation.node));
    }
    nodes
}

fn replaces_copy(operation: &Operation, used: &VolumeUse<'_>) -> bool {
    used.slot.is_some_and(|slot| operation.concerns_copy(&used.volume, slot))
}

/// Returns whether a new member could find another member's data on a node. Replicas use the same
/// volume name, and both a move and scaling down leave a copy behind. A restore may also be
/// bringing the data of a replica that is not declared yet.
pub fn may_have_foreign_copy(view: &State, task: &Task, node: NodeId) -> bool {
    let inventory = view.inventories().get(node);
    let is_unknown = volume_claims::is_report_due(view, node);

    volume_claims::uses(view, task).iter().filter(|used| used.waits).any(|used| {
        let is_arriving = view
            .operations_arriving(&used.volume, node)
            .any(|operation| !replaces_copy(operation, used));
        let is_claimed = view
            .claims_of(&used.volume)
            .any(|claim| claim.node == node && Some(claim.slot) != used.slot);
        let is_recorded =
            inventory.is_some_and(|inventory| records_foreign_copy(view, inventory, used));

        is_unknown || is_arriving || is_claimed || is_recorded
    })
}

/// Whether the records of a node say that its copy may be another member's.
fn records_foreign_copy(view: &State, inventory: &Inventory, used: &VolumeUse<'_>) -> bool {
    if !inventory.contains(&used.volume) {
        return false;
    }

    let records = || inventory.generations.of(&used.volume);
    let is_left_behind = records()
        .any(|(slot, _)| Some(slot) != used.slot && view.claim(&used.volume, slot).is_some());
    if is_left_behind {
        return true;
    }

    // Replicas that once shared the only copy have each left a record.
    let own = used.slot.and_then(|slot| inventory.generations.get(&used.volume, slot));
    if used.is_sole && own.is_some_and(|record| record.is_current) {
        return false;
    }

    // A restored cluster state lacks the claims that are newer than its backup.
    let newest = records().max_by_key(|(_, record)| (record.is_current, record.generation));
    newest.is_some_and(|(slot, _)| Some(slot) != used.slot)
}
