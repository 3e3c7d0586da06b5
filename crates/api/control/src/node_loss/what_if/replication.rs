//! What the loss of a node means for replicated volumes.
//!
//! The nodes of a dry run have no copies to report on. So a failover is predicted from the status
//! that users see, and then applied in one step.

use cluster_state::{Action, Draft, State, Step};
use types::entropy::SeededEntropy;
use types::replication::{DiskState, GroupPhase, ReplicationGroup, ReplicationState};
use types::{NodeId, Refusal, Timestamp};
use wire::swarm::v1 as pb;

/// The effect on one group of volumes.
pub(super) struct Effect<'a> {
    group: &'a ReplicationGroup,
    is_primary: bool,
    /// The node on which the volumes continue.
    outcome: Result<NodeId, Refusal>,
}

/// Returns the effects on the groups of which a node has a copy.
pub(super) fn effects(state: &State, lost: NodeId, has_leader: bool) -> Vec<Effect<'_>> {
    state
        .replication_groups()
        .iter()
        .filter(|group| group.spec.involves(lost) && !group.spec.volumes.is_empty())
        .filter(|group| !matches!(group.spec.phase, GroupPhase::Creating | GroupPhase::Deleting))
        .map(|group| Effect {
            group,
            is_primary: group.spec.primary == lost,
            outcome: find_successor(state, group, lost, has_leader),
        })
        .collect()
}

fn find_successor(
    state: &State,
    group: &ReplicationGroup,
    lost: NodeId,
    has_leader: bool,
) -> Result<NodeId, Refusal> {
    let spec = &group.spec;
    let status = volume_replication::status(state, group);
    let is_primary = spec.primary == lost;

    // If the standby is lost, a problem matters only if the volumes are already unavailable.
    let is_paired =
        matches!(status.state, ReplicationState::Replicated | ReplicationState::Switching);
    let problem = if is_primary && is_paired {
        volume_replication::failover_obstacle(state, group)
    } else if is_primary || status.state == ReplicationState::Unavailable {
        status.problem
    } else {
        None
    };
    if let Some(problem) = problem {
        return Err(problem);
    }

    if !is_primary && has_no_disk(state, group) {
        let name = state.node_name(spec.primary);
        return Err(Refusal {
            cause: format!(
                "the disk of node {name} has failed, so the standby has the only current copy"
            ),
            hint: format!("let the standby run the tasks, and repair the disk of node {name}"),
        });
    }

    // Only a primary that is already alone needs no decision of the leader.
    if !has_leader && (is_primary || spec.phase != GroupPhase::Alone) {
        let cause = "neither copy may continue alone without a quorum".to_owned();
        return Err(Refusal { cause, hint: String::new() });
    }

    Ok(spec.peer_of(lost).unwrap_or(spec.primary))
}

/// Whether the primary's disk has failed, so that it serves from the standby's.
fn has_no_disk(state: &State, group: &ReplicationGroup) -> bool {
    let copy = state.replicated_copy(group.id, group.spec.primary);
    let device = copy.and_then(|copy| copy.device);
    device.is_some_and(|device| device.disk == DiskState::Diskless)
}

/// Applies the failovers to a state in which their primary is down.
pub(super) fn fail_over(mut state: State, effects: &[Effect<'_>], now: Timestamp) -> State {
    for effect in effects.iter().filter(|effect| effect.is_primary) {
        let (Ok(to), Some(volume)) = (&effect.outcome, effect.volumes().next()) else {
            continue;
        };

        let mut entropy = SeededEntropy::new(state.version());
        // Force the promotion, because no node confirms the steps of a failover in a dry run.
        let step =
            volume_replication::promote(&state, volume, (Some(*to), true), now, &mut entropy);
        let mut draft = Draft::new(&state, now);
        if !step.is_ok_and(|step| draft.add(step).is_ok()) {
            continue;
        }

        if let Some(report) = mount_report(draft.state(), volume) {
            let _the_tasks_wait_without_it = draft.add(Step::unguarded(report));
        }
        state = draft.finish().2;
    }
    state
}

/// Returns the report with which the primary of a volume says that tasks can use its group.
fn mount_report(state: &State, volume: &str) -> Option<Action> {
    let group = state.replication_group_of(volume)?;
    let mut report = state.replication_report(group.spec.primary)?.clone();
    let copy = report.copies.get_mut(&group.id)?;
    copy.spec = group.spec.clone();
    copy.finished = group.spec.volumes.keys().cloned().collect();
    volume_replication::report(state, group.spec.primary, report)
}

impl Effect<'_> {
    fn volumes(&self) -> impl Iterator<Item = &String> {
        self.group.spec.volumes.keys()
    }

    /// Whether another node has the current data of this volume.
    pub(super) fn keeps(&self, volume: &str) -> bool {
        self.outcome.is_ok() && self.covers(volume)
    }

    pub(super) fn covers(&self, volume: &str) -> bool {
        self.group.spec.volumes.contains_key(volume)
    }

    /// Why the tasks would not continue. That includes a fault of the standby that takes over,
    /// such as an image that it cannot get, or a full disk.
    pub(super) fn obstacle(&self, state: &State) -> Option<Refusal> {
        let successor = match &self.outcome {
            Ok(node) => *node,
            Err(refusal) => return Some(refusal.clone()),
        };

        if !self.is_primary {
            return None;
        }

        let error = &state.replicated_copy(self.group.id, successor)?.error;
        if error.is_empty() {
            return volume_replication::full_standby_disk(state, self.group);
        }
        let cause = format!("its standby {} reports: {error}", state.node_name(successor));
        Some(Refusal::new(cause, "correct that, and the node tries again"))
    }

    /// What would let the volumes continue, if they stop and one of them is in `shown`.
    pub(super) fn remedy(&self, shown: &[pb::ReplicationImpact]) -> Option<&str> {
        let is_shown = |name: &String| shown.iter().any(|impact| impact.volume == *name);
        let Refusal { hint, .. } = self.outcome.as_ref().err()?;
        (!hint.is_empty() && self.volumes().any(is_shown)).then_some(hint.as_str())
    }

    pub(super) fn impacts(&self, state: &State) -> Vec<pb::ReplicationImpact> {
        let (successor, reason) = match &self.outcome {
            Ok(node) => (state.node_name(*node), String::new()),
            Err(Refusal { cause, .. }) => (String::new(), cause.clone()),
        };
        let impact = |volume: &String| pb::ReplicationImpact {
            volume: volume.clone(),
            is_primary: self.is_primary,
            successor: successor.clone(),
            reason: reason.clone(),
        };
        self.volumes().map(impact).collect()
    }
}
