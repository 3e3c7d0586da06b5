//! What operators are told about a mirror.

use cluster_state::State;
use types::NodeId;
use types::mirror::{CopyReport, DiskState, LinkState, Mirror, MirrorPhase};

use crate::Refusal;
use crate::placement::{choose, failover_obstacle, group_of, standby_has_room};
use crate::requests::is_usable;

/// The state of a mirror in a user's terms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// One of `creating`, `replicated`, `switching`, `degraded`, `syncing` and `unavailable`.
    pub state: &'static str,
    /// The progress of a resync or a comparison.
    pub percent: Option<u32>,
    /// Whether the tasks would start on the standby if the primary's node were lost now.
    pub can_fail_over: bool,
    /// What is wrong, in a sentence whose subject is the volume.
    pub problem: Option<Refusal>,
}

/// Describes a mirror.
pub fn status(view: &State, mirror: &Mirror) -> Status {
    let spec = &mirror.spec;
    let primary = last_report(view, mirror, Some(spec.primary));
    let device = primary.and_then(|copy| copy.device);
    let is_working = |link| matches!(link, LinkState::Resyncing | LinkState::Verifying);
    let percent = device.filter(|d| is_working(d.link)).map(|d| d.percent);
    let (state, problem) = match (unavailability(view, mirror), spec.phase) {
        (_, MirrorPhase::Creating | MirrorPhase::Deleting) if mirror.epoch == view.epoch() => {
            ("creating", None)
        }
        (Some(problem), _) => ("unavailable", Some(problem)),
        (_, MirrorPhase::Switching) => ("switching", None),
        (_, MirrorPhase::Paired) => match lasting_detachment(view, mirror) {
            Some(problem) => ("degraded", Some(problem)),
            None => ("replicated", risk(view, mirror)),
        },
        (_, MirrorPhase::Syncing | MirrorPhase::Confirming)
            if primary.is_some_and(CopyReport::is_connected) =>
        {
            let cause = "it has one current copy until the standby is rebuilt";
            let hint = "keep the primary's node running until then";
            ("syncing", Some(Refusal::new(cause, hint)))
        }
        _ => ("degraded", Some(degradation(view, mirror))),
    };
    Status {
        state,
        percent,
        can_fail_over: state == "replicated" && problem.is_none(),
        problem: failure(view, mirror, problem).or_else(|| differences(mirror)),
    }
}

/// The last report of a node that is not down.
fn last_report<'a>(
    view: &'a State,
    mirror: &Mirror,
    node: Option<NodeId>,
) -> Option<&'a CopyReport> {
    view.mirror_copy(mirror.id, node.filter(|node| !view.is_node_lost(*node))?)
}

/// Why no task can use the volume.
fn unavailability(view: &State, mirror: &Mirror) -> Option<Refusal> {
    let (spec, name) = (&mirror.spec, view.node_name(mirror.spec.primary));
    let primary = last_report(view, mirror, Some(spec.primary));
    let cause = if mirror.epoch != view.epoch() {
        "the cluster was recovered, and its nodes have not confirmed which copy is current".into()
    } else if view.is_node_lost(spec.primary) {
        let standby = last_report(view, mirror, spec.standby);
        let is_current = !spec.phase.is_degraded() && standby.is_some_and(|c| c.is_up_to_date());
        match failover_obstacle(view, mirror) {
            None if is_current => {
                let cause = format!("node {name} is down, and the standby is taking over");
                return Some(Refusal::new(cause, "wait for the failover"));
            }
            Some(obstacle) if is_current => format!("node {name} is down, and {}", obstacle.cause),
            _ => format!("node {name} is down, and no other copy is known to be current"),
        }
    } else if primary.is_some_and(|copy| copy.spec.term > spec.term) {
        format!("node {name} has a newer record of it than the cluster")
    } else if primary.is_some_and(|copy| !copy.is_up_to_date() && !copy.is_primary()) {
        format!("the copy on node {name} is not known to be current")
    } else {
        return None;
    };
    Some(Refusal::new(cause, remedy(view, mirror)))
}

fn remedy(view: &State, mirror: &Mirror) -> String {
    let nodes = [mirror.spec.primary].into_iter().chain(mirror.spec.standby);
    let mut nodes = nodes.chain(view.nodes().iter().map(|node| node.id));
    let usable = nodes.find(|node| last_report(view, mirror, Some(*node)).is_some_and(is_usable));
    match usable.zip(mirror.spec.volumes.keys().next()) {
        Some((node, volume)) => format!(
            "bring both of its nodes back; to continue on the copy of node {}, which may lack the \
             latest writes, run `swarmctl volume promote {volume} {node} --force`",
            view.node_name(node)
        ),
        None => "bring its nodes back, or restore it from a backup".to_owned(),
    }
}

/// Why a primary whose disk has failed keeps serving from the standby's. The mirror stays paired
/// meanwhile, although it has one copy.
fn lasting_detachment(view: &State, mirror: &Mirror) -> Option<Refusal> {
    let primary = mirror.spec.primary;
    let device = last_report(view, mirror, Some(primary))?.device?;
    if device.disk != DiskState::Diskless {
        return None;
    }
    let Refusal { cause, hint } = failover_obstacle(view, mirror)?;
    let name = view.node_name(primary);
    let cause = format!(
        "it has one current copy, because the disk of node {name} has failed, and it cannot fail \
         over: {cause}"
    );
    Some(Refusal::new(cause, hint))
}

/// Why a paired volume would not fail over.
fn risk(view: &State, mirror: &Mirror) -> Option<Refusal> {
    let is_full = || !standby_has_room(view, mirror);
    let full = || {
        let hint = "free resources on that node, or lower the reservations of the tasks";
        Refusal::new("the standby's node has no room for its tasks", hint)
    };
    let mut found = failover_obstacle(view, mirror).or_else(|| is_full().then(full))?;
    found.cause = format!("it cannot fail over: {}", found.cause);
    Some(found)
}

/// Why the volume has one copy.
fn degradation(view: &State, mirror: &Mirror) -> Refusal {
    let spec = &mirror.spec;
    let why = match spec.standby.filter(|id| view.nodes().contains(*id)) {
        Some(id) if view.is_node_lost(id) => format!("node {} is down", view.node_name(id)),
        Some(id) => format!("node {} is not connected", view.node_name(id)),
        None => "its standby was removed".to_owned(),
    };
    let excluded: Vec<_> = spec.standby.into_iter().chain([spec.primary]).collect();
    let hint = match choose(view, &group_of(view, mirror), spec.size, &excluded) {
        Ok(_) => "bring that node back; after ten minutes, another node replaces it".to_owned(),
        Err(why) => format!("bring that node back, or add one; no other can hold a copy ({why})"),
    };
    Refusal::new(format!("it has one current copy, because {why}"), hint)
}

/// Adds the error of a node's last step to a problem.
fn failure(view: &State, mirror: &Mirror, problem: Option<Refusal>) -> Option<Refusal> {
    let mut nodes = [mirror.spec.primary].into_iter().chain(mirror.spec.standby);
    let error = nodes.find_map(|node| {
        let copy = last_report(view, mirror, Some(node)).filter(|c| !c.error.is_empty())?;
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

fn differences(mirror: &Mirror) -> Option<Refusal> {
    let volume = mirror.spec.volumes.keys().next()?;
    (mirror.differing_bytes > 0).then(|| {
        let kibibytes = mirror.differing_bytes.div_ceil(1 << 10);
        Refusal::new(
            format!("its copies differed in {kibibytes} KiB, which were copied from the primary"),
            format!(
                "check the disks of both nodes and your data, and then run \
                 `swarmctl volume replication verify {volume}`"
            ),
        )
    })
}
