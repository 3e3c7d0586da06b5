//! Keeps room for the tasks of replicated volumes on the node that takes them over.
//!
//! When a node is lost, its other tasks are replaced at once. A task with a replicated volume can
//! be placed only after the standby has been promoted and has mounted the volume, and it can run
//! nowhere else. Until then, every plan treats its room there as taken. Nothing is stored: the room
//! follows from the replication groups and the specs. See "Failovers" in `design/scheduling.md`.

use std::collections::BTreeSet;

use cluster_state::{Change, State};
use types::replication::{CopyReport, GroupPhase, MemberStage, ReplicationGroup};
use types::{Availability, Node, NodeId, ServiceMode, Task};
use volume_claims::{FIRST_COPY, Group, VolumeConflict};

use crate::index::{NodeIndex, NodePos};
use crate::preempt::nominated_load;
use crate::requirements::{Load, Requirements};

/// Why the standby of a replication group must not become its primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// There is no standby, or its node is down.
    StandbyDown,
    /// The tasks also need this volume, which only the primary has.
    UnreplicatedVolume(String),
    /// The standby would not run the tasks.
    Unfit {
        /// The standby.
        node: NodeId,
        /// What the node lacks.
        reason: String,
    },
}

/// Returns the claims and tasks that follow a replication group.
pub fn colocated_with(view: &State, group: &ReplicationGroup) -> Group {
    Group::around_all(view, group.spec.volumes.keys().map(String::as_str))
}

/// Why a node would not run the tasks of a group, however many resources it had.
pub fn rejects_tasks(colocated: &Group, node: &Node) -> Option<String> {
    if node.effective_availability() != Availability::Active {
        return Some(format!("its availability is {}", node.effective_availability().name()));
    }

    let rejection = crate::groups::rejection_on(colocated, node)?;
    Some(format!("it cannot run service {}: {}", rejection.service, rejection.filter.reason(1)))
}

/// Why the standby must not become the primary, even if its copy is current. A lack of resources
/// does not prevent that, because some of the tasks may fit.
pub fn obstacle(view: &State, group: &ReplicationGroup) -> Option<Obstacle> {
    let id = group.spec.standby.filter(|id| !view.is_node_lost(*id));
    let Some(standby) = id.and_then(|id| view.nodes().get(id)) else {
        return Some(Obstacle::StandbyDown);
    };

    let colocated = colocated_with(view, group);
    if let Some(volume) = find_unreplicated_volume(view, group, &colocated) {
        return Some(Obstacle::UnreplicatedVolume(volume));
    }

    let reason =
        rejects_tasks(&colocated, standby).or_else(|| lacks_path(view, &colocated, standby.id))?;
    Some(Obstacle::Unfit { node: standby.id, reason })
}

/// Names a host path that selects other nodes for one of the tasks. After a failover, that task
/// would wait even when the primary has returned.
pub fn lacks_path(view: &State, colocated: &Group, node: NodeId) -> Option<String> {
    let lacking = colocated
        .members()
        .flat_map(|task| volume_claims::path_nodes(view, task).unwrap_or_default())
        .find(|path| !path.nodes.contains(&node))?;
    Some(format!("it lacks the files of host path {}", lacking.volume))
}

/// Whether a node has yet to say if it has a host path of the tasks.
pub fn awaits_paths(view: &State, colocated: &Group) -> bool {
    colocated.members().any(|task| {
        let nodes = volume_claims::path_nodes(view, task);
        matches!(nodes, Err(VolumeConflict::UnknownPath { node: Some(_), .. }))
    })
}

/// Returns a volume that the tasks need, and that only the primary has.
fn find_unreplicated_volume(
    view: &State,
    group: &ReplicationGroup,
    colocated: &Group,
) -> Option<String> {
    let volumes = &group.spec.volumes;
    let needed: BTreeSet<_> = colocated
        .claims
        .iter()
        .map(|(name, slot)| (name, *slot))
        .chain(volumes.keys().map(|name| (name, FIRST_COPY)))
        .collect();

    for (name, slot) in needed {
        let stage = volumes.get(name).map(|member| member.stage);
        if matches!(stage, Some(MemberStage::Active | MemberStage::Leaving)) {
            continue;
        }

        // After the loss of the primary, an operator may have restored it on the standby.
        if view.claim(name, slot).is_some_and(|claim| Some(claim.node) != group.spec.standby) {
            return Some(name.clone());
        }
    }
    None
}

/// The room that one task needs on the node on which it is about to start.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Room {
    pub(crate) node: NodeId,
    pub(crate) requirements: Requirements,
}

/// Returns the room of all tasks that wait for a failover, a switchover or a mount.
pub(crate) fn needed_room(view: &State) -> Vec<Room> {
    let mut rooms = Vec::new();
    for group in view.replication_groups().iter().filter(|group| group.epoch == view.epoch()) {
        let Some((node, tasks)) = arrivals(view, group) else {
            continue;
        };

        let wanted = tasks.iter().filter(|task| is_meant_to_run(task));
        rooms.extend(wanted.map(|task| Room { node, requirements: Requirements::of(task) }));
    }
    rooms
}

/// Returns the node that is about to serve a group, and the tasks that cannot be placed before.
fn arrivals(view: &State, group: &ReplicationGroup) -> Option<(NodeId, Vec<Task>)> {
    let spec = &group.spec;
    if is_primary_leaving(view, group) {
        let standby = spec.standby?;
        let is_current =
            matches!(spec.phase, GroupPhase::Paired | GroupPhase::Fencing | GroupPhase::Switching)
                && view.replicated_copy(group.id, standby).is_some_and(CopyReport::is_up_to_date);
        let takes_over = is_current && obstacle(view, group).is_none();
        return takes_over.then(|| (standby, colocated_with(view, group).tasks));
    }

    let primary = view.replicated_copy(group.id, spec.primary);
    let is_mounted = |volume: &String| primary.is_some_and(|copy| copy.finished.contains(volume));
    let mut active = spec.volumes.iter().filter(|(_, member)| member.stage == MemberStage::Active);
    if active.all(|(volume, _)| is_mounted(volume)) {
        return None;
    }

    // A task whose own volumes are mounted is placed now, and must not find its room taken. One
    // without such volumes may have its room already.
    let is_placed = |task: &Task| {
        view.tasks().on_node(spec.primary).any(|placed| {
            placed.is_runnable() && (placed.service_id, placed.slot) == (task.service_id, task.slot)
        })
    };
    let mut tasks = colocated_with(view, group).tasks;
    tasks.retain(|task| {
        let mut volumes = volume_claims::uses(view, task);
        volumes.retain(|used| spec.volumes.contains_key(&used.volume));
        (volumes.is_empty() && !is_placed(task))
            || volumes.iter().any(|used| !is_mounted(&used.volume))
    });
    Some((spec.primary, tasks))
}

fn is_primary_leaving(view: &State, group: &ReplicationGroup) -> bool {
    let primary = view.nodes().get(group.spec.primary);
    view.is_node_lost(group.spec.primary)
        || group.spec.phase == GroupPhase::Switching
        || primary.is_some_and(|node| node.effective_availability() == Availability::Drain)
}

/// A group also has a placeholder for each job, and for each service that is scaled to zero.
fn is_meant_to_run(task: &Task) -> bool {
    let spec = &task.service_spec;
    matches!(spec.mode, ServiceMode::Replicated { replicas: 1.. }) && spec.options.stopped.is_none()
}

/// A cache of [`needed_room`].
#[derive(Debug)]
pub(crate) struct KeptRoom {
    rooms: Vec<Room>,
    is_stale: bool,
}

impl KeptRoom {
    pub(crate) fn new() -> Self {
        Self { rooms: Vec::new(), is_stale: true }
    }

    /// Applies a change to any object other than a task.
    pub(crate) fn observe(&mut self, change: &Change) {
        self.is_stale |= matches!(
            change,
            Change::ReplicationGroup(_)
                | Change::Inventory(_)
                | Change::Node(_)
                | Change::Service(_)
                | Change::Claim(_)
                | Change::Cluster(_)
        );
    }

    /// Reserves the room for one plan. Returns the loads, which the caller releases at its end.
    pub(crate) fn reserve(&mut self, view: &State, index: &mut NodeIndex) -> Vec<(NodePos, Load)> {
        if std::mem::take(&mut self.is_stale) {
            self.refresh(view, index);
        }

        let mut loads = Vec::new();
        for Room { node, requirements } in &self.rooms {
            if let (Some(pos), Some(node)) = (index.position(*node), view.nodes().get(*node)) {
                let load = nominated_load(requirements, &index.entry(pos).usage, node);
                index.reserve(pos, &load);
                loads.push((pos, load));
            }
        }
        loads
    }

    fn refresh(&mut self, view: &State, index: &mut NodeIndex) {
        let earlier = std::mem::replace(&mut self.rooms, needed_room(view));
        if earlier == self.rooms {
            return;
        }

        // Tasks that have found no room there may fit now.
        for room in earlier {
            if let Some(pos) = index.position(room.node) {
                index.reopen(pos);
            }
        }
    }
}
