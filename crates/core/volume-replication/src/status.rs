//! Describes a replication group to operators: its state, its most important problem, and the
//! remedy.

use cluster_state::State;
use scheduler::failovers::colocated_with;
use types::NodeId;
use types::replication::{
    CopyReport, DiskState, GroupPhase, LinkState, ReplicationGroup, ReplicationState,
};

use crate::placement::{Need, choose_node, failover_obstacle, full_standby_disk, standby_has_room};
use crate::requests::is_usable;
use crate::{Refusal, growth, phases, removed};

const HAS_OLDER_DISK: &str = "has returned with an older disk, such as one from a snapshot";

/// The state of a group in a user's terms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The state that users see.
    pub state: ReplicationState,
    /// The progress of a resync or a comparison.
    pub percent: Option<u32>,
    /// Whether the tasks would start on the standby if the primary's node were lost now.
    pub can_fail_over: bool,
    /// What is wrong, in a sentence whose subject is the volume.
    pub problem: Option<Refusal>,
}

/// Describes a group.
pub fn status(view: &State, group: &ReplicationGroup) -> Status {
    let primary = last_report(view, group, Some(group.spec.primary));
    let percent = primary
        .and_then(|copy| copy.device)
        .filter(|device| matches!(device.link, LinkState::Resyncing | LinkState::Verifying))
        .map(|device| device.percent);
    let (state, problem) = state_and_problem(view, group, primary);

    let can_fail_over = state == ReplicationState::Replicated && problem.is_none();
    let problem = problem.or_else(|| explain_delayed_switchover(view, group));
    let problem = match (problem, growth::problem(view, group)) {
        // The lack of a second copy comes first, and its remedy also lets the group grow.
        (Some(problem), Some(growth)) if state != ReplicationState::Replicated => {
            Some(Refusal { cause: format!("{}; {}", problem.cause, growth.cause), ..problem })
        }
        (Some(problem), Some(growth)) => {
            Some(Refusal { cause: format!("{}; {}", growth.cause, problem.cause), ..growth })
        }
        (problem, growth) => problem.or(growth),
    };

    Status {
        state,
        percent,
        can_fail_over,
        problem: with_node_error(view, group, problem).or_else(|| explain_differences(group)),
    }
}

fn state_and_problem(
    view: &State,
    group: &ReplicationGroup,
    primary: Option<&CopyReport>,
) -> (ReplicationState, Option<Refusal>) {
    let phase = group.spec.phase;
    if matches!(phase, GroupPhase::Creating | GroupPhase::Deleting) && group.epoch == view.epoch() {
        return (ReplicationState::Creating, None);
    }
    if let Some(problem) = explain_unavailable(view, group) {
        return (ReplicationState::Unavailable, Some(problem));
    }

    let is_connected = primary.is_some_and(CopyReport::is_connected);
    match phase {
        GroupPhase::Switching => (ReplicationState::Switching, None),
        GroupPhase::Paired => match explain_failed_disk(view, group) {
            Some(problem) => (ReplicationState::Degraded, Some(problem)),
            None => (ReplicationState::Replicated, explain_no_failover(view, group)),
        },
        GroupPhase::Syncing | GroupPhase::Confirming if is_connected => {
            let cause = "it has one current copy until the standby is rebuilt";
            let hint = "keep the primary's node running until then";
            (ReplicationState::Syncing, Some(Refusal::new(cause, hint)))
        }
        _ => (ReplicationState::Degraded, Some(explain_degraded(view, group))),
    }
}

/// The last report of a node that is not down.
fn last_report<'a>(
    view: &'a State,
    group: &ReplicationGroup,
    node: Option<NodeId>,
) -> Option<&'a CopyReport> {
    view.replicated_copy(group.id, node.filter(|node| !view.is_node_lost(*node))?)
}

/// Why no task can use the volume.
fn explain_unavailable(view: &State, group: &ReplicationGroup) -> Option<Refusal> {
    let spec = &group.spec;
    let name = view.node_name(spec.primary);
    let primary = last_report(view, group, Some(spec.primary));

    let cause = if group.epoch != view.epoch() {
        "the cluster was recovered, and its nodes have not confirmed which copy is current".into()
    } else if let Some(problem) = explain_restored_primary(view, group) {
        return Some(problem);
    } else if view.is_node_lost(spec.primary) {
        let standby = last_report(view, group, spec.standby);
        let is_current =
            !spec.phase.is_degraded() && standby.is_some_and(|copy| copy.is_up_to_date());
        match failover_obstacle(view, group) {
            None if is_current => {
                let cause = format!("node {name} is down, and the standby is taking over");
                return Some(Refusal::new(cause, "wait for the failover"));
            }
            Some(obstacle) if is_current => format!("node {name} is down, and {}", obstacle.cause),
            _ => format!("node {name} is down, and no other copy is known to be current"),
        }
    } else if primary.is_some_and(|copy| copy.spec.term > spec.term) {
        format!("node {name} has a newer record of it than the cluster")
    } else if primary.is_some_and(is_being_rebuilt) {
        let cause = format!("the copy on node {name} is being rebuilt from the standby's");
        return Some(Refusal::new(cause, "keep both nodes running until that has ended"));
    } else if primary.is_some_and(|copy| !copy.is_up_to_date() && !copy.is_primary()) {
        format!("the copy on node {name} is not known to be current")
    } else {
        return explain_damage(view, group);
    };

    let cause = match spec.standby.filter(|node| is_restored(view, group, *node)) {
        Some(node) => format!("{cause}; node {} {HAS_OLDER_DISK}", view.node_name(node)),
        None => cause,
    };
    Some(Refusal::new(cause, recovery_hint(view, group)))
}

/// Why the tasks wait for a repair of the file system. A node that cannot repair it unattended
/// reports the command as its error.
fn explain_damage(view: &State, group: &ReplicationGroup) -> Option<Refusal> {
    let primary = group.spec.primary;
    let copy = last_report(view, group, Some(primary)).filter(|copy| copy.is_damaged)?;
    let volume = group.spec.volumes.keys().next()?;

    let name = view.node_name(primary);
    let hint = if copy.is_mounted || copy.error.is_empty() {
        format!("wait while node {name} stops the tasks and checks it, and then examine its disk")
    } else if group.spec.phase == GroupPhase::Paired {
        format!(
            "first try the other copy with `swarmctl volume promote {volume}`, and then run \
             `swarmctl volume replication verify {volume}` if that one works; if both are damaged, \
             run `e2fsck` on the primary, or restore a backup"
        )
    } else {
        format!("run that command on node {name}, or restore a backup")
    };
    Some(Refusal::new("its file system is damaged", hint))
}

fn is_being_rebuilt(copy: &CopyReport) -> bool {
    copy.device.is_some_and(|device| device.link == LinkState::Resyncing) && !copy.is_up_to_date()
}

/// Whether a node has last reported that its copy is on an older disk.
fn is_restored(view: &State, group: &ReplicationGroup, node: NodeId) -> bool {
    view.replicated_copy(group.id, node).is_some_and(|copy| copy.is_restored)
}

/// Why the volume is unavailable while its primary has an older disk.
fn explain_restored_primary(view: &State, group: &ReplicationGroup) -> Option<Refusal> {
    let spec = &group.spec;
    if !is_restored(view, group, spec.primary) {
        return None;
    }

    let cause = format!("node {} {HAS_OLDER_DISK}", view.node_name(spec.primary));
    let standby = last_report(view, group, spec.standby);
    if !spec.phase.is_degraded() && standby.is_some_and(CopyReport::is_up_to_date) {
        return Some(Refusal::new(cause, "wait until the standby's copy has replaced that one"));
    }

    let cause = match spec.standby.filter(|node| is_restored(view, group, *node)) {
        Some(node) => format!("{cause}, and so has node {}", view.node_name(node)),
        None => format!("{cause}, and no other copy is known to be current"),
    };
    Some(Refusal::new(cause, recovery_hint(view, group)))
}

fn recovery_hint(view: &State, group: &ReplicationGroup) -> String {
    let pair = || [group.spec.primary].into_iter().chain(group.spec.standby);
    let remedy = if pair().any(|node| is_restored(view, group, node)) {
        "bring both of its nodes back with their latest disks, or restore it from a backup"
    } else {
        "bring both of its nodes back"
    };

    let usable = best_usable_copy(view, group);
    let Some((node, volume)) = usable.zip(group.spec.volumes.keys().next()) else {
        return "bring its nodes back, or restore it from a backup".to_owned();
    };
    let loss = if is_restored(view, group, node) {
        "which lacks the writes since its snapshot"
    } else {
        "which may lack the latest writes"
    };
    let name = view.node_name(node);
    let hint = format!(
        "{remedy}; to continue on the copy of node {name}, {loss}, run `swarmctl volume promote \
         {volume} {node} --force`"
    );

    match group.spec.peer_of(node) {
        Some(peer) if is_restored(view, group, node) => {
            format!("{hint}, unless the copy of node {} is newer", view.node_name(peer))
        }
        _ => hint,
    }
}

/// Returns the node whose copy is the most likely to have the latest writes.
fn best_usable_copy(view: &State, group: &ReplicationGroup) -> Option<NodeId> {
    let spec = &group.spec;
    let mut pair: Vec<_> = [spec.primary].into_iter().chain(spec.standby).collect();

    // A standby that was already behind may be older than the primary's snapshot.
    if !spec.phase.is_degraded() {
        pair.sort_by_key(|node| is_restored(view, group, *node));
    }

    // A former standby may still have a copy.
    let mut nodes = pair.into_iter().chain(view.nodes().iter().map(|node| node.id));
    nodes.find(|node| last_report(view, group, Some(*node)).is_some_and(is_usable))
}

/// Why a primary whose disk has failed keeps serving from the standby's. The group stays paired
/// meanwhile, although it has one copy.
fn explain_failed_disk(view: &State, group: &ReplicationGroup) -> Option<Refusal> {
    let primary = group.spec.primary;
    let device = last_report(view, group, Some(primary))?.device?;
    if device.disk != DiskState::Diskless {
        return None;
    }

    let Refusal { cause, hint } = failover_obstacle(view, group)?;
    let name = view.node_name(primary);
    let cause = format!(
        "it has one current copy, because the disk of node {name} has failed, and it cannot fail \
         over: {cause}"
    );
    Some(Refusal::new(cause, hint))
}

/// Why a paired volume would not fail over.
fn explain_no_failover(view: &State, group: &ReplicationGroup) -> Option<Refusal> {
    let obstacle = match failover_obstacle(view, group).or_else(|| full_standby_disk(view, group)) {
        Some(obstacle) => obstacle,
        None if standby_has_room(view, group) => return None,
        None => Refusal::new(
            "the standby's node has no room for its tasks",
            "free resources on that node, or lower the reservations of the tasks",
        ),
    };

    Some(Refusal::new(format!("it cannot fail over: {}", obstacle.cause), obstacle.hint))
}

/// Why a switchover that was asked for does not begin.
fn explain_delayed_switchover(view: &State, group: &ReplicationGroup) -> Option<Refusal> {
    let is_due = group.spec.phase == GroupPhase::Paired && phases::wants_switchover(view, group);
    is_due.then(|| removed::switchover_obstacle(view, group))?
}

/// Why the volume has one copy.
fn explain_degraded(view: &State, group: &ReplicationGroup) -> Refusal {
    let spec = &group.spec;
    let reason = match spec.standby.filter(|id| view.nodes().contains(*id)) {
        Some(id) if view.is_node_lost(id) => format!("node {} is down", view.node_name(id)),
        Some(id) if is_restored(view, group, id) => {
            let name = view.node_name(id);
            let cause = format!("it has one current copy, because node {name} {HAS_OLDER_DISK}");
            return Refusal::new(cause, "keep the primary's node running until that is rebuilt");
        }
        Some(id) => format!("node {} is not connected", view.node_name(id)),
        None => "its standby was removed".to_owned(),
    };

    let excluded: Vec<_> = spec.standby.into_iter().chain([spec.primary]).collect();
    let hint = match choose_node(view, &colocated_with(view, group), Need::of(spec), &excluded) {
        Ok(_) => "bring that node back; after ten minutes, another node replaces it".to_owned(),
        Err(reason) => {
            format!("bring that node back, or add one; no other can hold a copy ({reason})")
        }
    };

    Refusal::new(format!("it has one current copy, because {reason}"), hint)
}

/// Adds the error of a node's last step to a problem.
fn with_node_error(
    view: &State,
    group: &ReplicationGroup,
    problem: Option<Refusal>,
) -> Option<Refusal> {
    let mut nodes = [group.spec.primary].into_iter().chain(group.spec.standby);
    let error = nodes.find_map(|node| {
        let copy = last_report(view, group, Some(node)).filter(|copy| !copy.error.is_empty())?;
        Some(format!("node {} reports: {}", view.node_name(node), copy.error))
    });

    match (problem, error) {
        (Some(problem), Some(error)) => {
            Some(Refusal { cause: format!("{}; {error}", problem.cause), ..problem })
        }
        (None, Some(error)) => Some(Refusal::new(error, "correct that, and the node tries again")),
        (problem, None) => problem,
    }
}

fn explain_differences(group: &ReplicationGroup) -> Option<Refusal> {
    let volume = group.spec.volumes.keys().next()?;
    if group.differing_bytes == 0 {
        return None;
    }

    let kibibytes = group.differing_bytes.div_ceil(1 << 10);
    Some(Refusal::new(
        format!("its copies differed in {kibibytes} KiB, which were copied from the primary"),
        format!(
            "check the disks of both nodes and your data, and then run \
                 `swarmctl volume replication verify {volume}`"
        ),
    ))
}
