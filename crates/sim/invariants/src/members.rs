//! Invariants of member sets (S1, S2).

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Diff, State};
use types::members::{SetId, is_member, slots};
use types::{Node, NodeId, Service, ServiceId, Task, TaskState};

use crate::convergence::constraints;
use crate::{Verdict, must, volumes};

/// How long the orchestrator may take to notice a change of a service.
const NOTICE_TIME_MAX: Duration = Duration::from_secs(2);

/// A declared member.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Member {
    service: ServiceId,
    slot: u64,
}

impl Member {
    fn tasks(self, state: &State) -> impl Iterator<Item = &Arc<Task>> {
        state.tasks().of_slot(self.service, self.slot)
    }

    fn serves(self, state: &State) -> bool {
        self.tasks(state).any(|task| serves(state, task))
    }

    /// Whether it has just been declared, and the orchestrator has not given it a task yet.
    fn is_new(self, state: &State) -> bool {
        let Some(service) = state.services().get(self.service) else {
            return false;
        };

        state.time().since(service.meta.updated_at) <= NOTICE_TIME_MAX
            && service.spec.options.stopped.is_none()
            && self.tasks(state).next().is_none()
    }
}

fn serves(state: &State, task: &Task) -> bool {
    task.status.is_healthy()
        && task.is_runnable()
        && task.node_id.is_some_and(|node| !state.is_node_lost(node))
}

fn members_of(state: &State, service: &Service) -> Vec<Member> {
    let services = SetId::of(&service.spec).into_iter().flat_map(|id| state.services_of_set(id));
    services
        .flat_map(|other| slots(&other.spec).map(|slot| Member { service: other.id, slot }))
        .collect()
}

fn peers(state: &State, task: &Task) -> Vec<Member> {
    let Some(service) = task.service_id.and_then(|id| state.services().get(id)) else {
        return Vec::new();
    };
    let mut members = members_of(state, service);
    members.retain(|member| *member != Member { service: service.id, slot: task.slot });
    members
}

pub(crate) fn check(before: &State, after: &State, diff: &Diff<Task>) -> Verdict {
    let (Some(old), Some(task)) = (&diff.old, &diff.new) else {
        return Ok(());
    };
    if !is_member(&task.service_spec) {
        return Ok(());
    }

    if old.status.state < TaskState::Assigned && task.status.state == TaskState::Assigned {
        check_apart(before, after, task)?;
        check_own_copy(after, task)?;
    }
    if serves(before, old) && task.desired_state == TaskState::Shutdown {
        check_stop(before, after, task)?;
    }
    Ok(())
}

/// S1: the leader stops a member that serves only while all others serve. An update of a set
/// without a majority may stop one at a time.
fn check_stop(before: &State, after: &State, task: &Task) -> Verdict {
    let Some(service) = task.service_id.and_then(|id| before.services().get(id)) else {
        return Ok(());
    };
    let is_ordered = service.spec.options.stopped.is_some()
        || task.labels().is_some_and(|labels| !labels.is_empty())
        || !slots(&service.spec).contains(&task.slot)
        || volumes::is_pinned_elsewhere(before, after, task);
    if is_ordered || volumes::is_superseded((before, after), task) {
        return Ok(());
    }

    let peers = peers(before, task);

    // A member may be added between the plan and its commit. It has never served, so the result is
    // the same as if it had been added after the stop.
    if peers.iter().all(|peer| peer.serves(after) || peer.is_new(before)) {
        return Ok(());
    }

    let away = |state| peers.iter().filter(|peer| !peer.serves(state)).count();
    let is_update = task.spec_version != Some(service.spec_version);
    let is_repair = is_update && away(before) >= 2 && away(before) * 2 > peers.len();
    must!(
        away(after) <= if is_repair { away(before) } else { 0 },
        "S1",
        "member {} of service {} is stopped while {} of its {} peers are away",
        task.slot,
        service.spec.annotations.name,
        away(after),
        peers.len()
    );
    Ok(())
}

/// S2: a member without data is not placed on the node of another.
fn check_apart(before: &State, after: &State, task: &Task) -> Verdict {
    let others = peers(before, task).into_iter().flat_map(|peer| peer.tasks(after));

    // Scaling up may declare a slot again between the plan and its commit. A task that scaling down
    // has removed from that slot never returns, so it is not a member.
    let mut staying = others.filter(|other| other.desired_state != TaskState::Remove);
    let is_shared = staying.any(|other| other.is_active() && other.node_id == task.node_id);
    must!(
        !is_shared || volumes::is_pinned_to_its_node(before, task),
        "S2",
        "task {} is placed beside another member of its set",
        task.id
    );
    Ok(())
}

/// S2: no member is placed on a copy that another still uses.
fn check_own_copy(after: &State, task: &Task) -> Verdict {
    let mut tasks_here = task.node_id.into_iter().flat_map(|node| after.tasks().on_node(node));
    let has_other_writer = tasks_here.any(|other| {
        other.is_active()
            && other.service_id == task.service_id
            && other.slot != task.slot
            && volumes::is_pinned_to_its_node(after, other)
            && volumes::have_common_volume(after, task, other)
    });
    must!(!has_other_writer, "S2", "task {} is placed on the copy of another member", task.id);
    Ok(())
}

/// Whether updates, drains and evictions may be waiting for a member of the service's set.
pub(crate) fn has_member_away(state: &State, service: &Service) -> bool {
    members_of(state, service).iter().any(|member| !member.serves(state))
}

/// Whether a member may stay on a node that is down, because no node is certainly free for it.
pub(crate) fn may_be_kept(state: &State, task: &Task) -> bool {
    let service = task.service_id.and_then(|id| state.services().get(id));
    let asked = constraints(service.map_or(task.spec(), |service| &service.spec.task));
    let could_replace = |node: &Arc<Node>| {
        node.accepts_tasks() && constraint::check_all(&asked, node) && is_free(state, task, node.id)
    };
    is_member(&task.service_spec) && !state.nodes().iter().any(could_replace)
}

/// Whether the other members run on all other nodes, so that no replacement could be placed.
pub(crate) fn is_irreplaceable(state: &State, task: &Task) -> bool {
    let others = peers(state, task).into_iter().flat_map(|peer| peer.tasks(state));
    let taken: Vec<_> = others.filter(|other| serves(state, other)).map(|t| t.node_id).collect();

    let mut nodes = state.nodes().iter().map(|node| Some(node.id));
    nodes.all(|node| node == task.node_id || taken.contains(&node))
}

/// Whether a node certainly has nothing of the other members of a task's set.
pub(crate) fn is_free(state: &State, task: &Task, node: NodeId) -> bool {
    let inventory = state.inventories().get(node);
    let has_copy = |volume: &str| {
        state.claims_of(volume).any(|claim| claim.node == node)
            || inventory.is_some_and(|inventory| inventory.contains(volume))
    };

    // A restored cluster state may give a member the node on which another's data then turns up.
    let mut claims = volumes::sources(task).flat_map(|volume| state.claims_of(volume));
    let is_claimed_by_other = claims.any(|claim| claim.node == node && claim.slot != task.slot);
    if is_member(&task.service_spec) && is_claimed_by_other && state.recoveries() > 0 {
        return false;
    }

    let placed = Task { node_id: Some(node), ..task.clone() };
    let mut others = peers(state, task).into_iter().flat_map(|peer| peer.tasks(state));
    let has_peer = others.any(|other| {
        (other.is_active() && other.node_id == Some(node)) || volumes::sources(other).any(has_copy)
    });
    let has_former_member =
        is_member(&task.service_spec) && has_other_slots_record(state, task, node);

    volumes::is_pinned_to_its_node(state, &placed) || !(has_peer || has_former_member)
}

fn has_other_slots_record(state: &State, task: &Task, node: NodeId) -> bool {
    let Some(inventory) = state.inventories().get(node) else {
        return false;
    };

    volumes::sources(task)
        .flat_map(|volume| inventory.generations.of(volume))
        .any(|(slot, _)| slot != task.slot)
}

#[cfg(test)]
mod tests {
    use cluster_state::Action;
    use types::{Annotations, ServiceSpec, Timestamp};

    use super::*;
    use crate::testing::applied;

    fn with_service(state: &State, id: ServiceId, at: Timestamp) -> State {
        let annotations = Annotations::named(id.to_string());
        let service = Service::new(id, ServiceSpec { annotations, ..ServiceSpec::default() });
        applied(state, at, vec![Action::Create(service.into())]).1
    }

    #[test]
    fn a_member_without_a_task_is_new_only_for_a_moment() {
        let member = Member { service: crate::testing::service(), slot: 1 };

        let declared = with_service(&State::default(), member.service, Timestamp::from_secs(10));
        assert!(member.is_new(&declared));

        let later = with_service(&declared, ServiceId::MIN, Timestamp::from_secs(20));
        assert!(!member.is_new(&later));
    }
}
