//! What the loss of a node means for replicated volumes.
//!
//! The nodes of a dry run have no copies to report on. So a failover is predicted from the status
//! that users see, and then applied in one step.

use cluster_state::{Action, Draft, State, Step};
use types::entropy::SeededEntropy;
use types::mirror::{DiskState, Mirror, MirrorPhase};
use types::{NodeId, Timestamp};
use wire::swarm::v1 as pb;

/// The effect on one group of volumes.
pub(super) struct Effect<'a> {
    mirror: &'a Mirror,
    is_primary: bool,
    /// The node on which the volumes continue, or else why they stop and the remedy.
    outcome: Result<NodeId, (String, String)>,
}

/// Returns the effects on the groups of which a node has a copy.
pub(super) fn effects(state: &State, lost: NodeId, has_leader: bool) -> Vec<Effect<'_>> {
    let all = state.mirrors().iter().map(|mirror| &**mirror);
    let there = all.filter(|mirror| {
        let is_new_or_gone = [MirrorPhase::Creating, MirrorPhase::Deleting];
        mirror.spec.involves(lost) && !is_new_or_gone.contains(&mirror.spec.phase)
    });
    let effect = |mirror| Effect {
        mirror,
        is_primary: mirror.spec.primary == lost,
        outcome: outcome(state, mirror, lost, has_leader),
    };
    there.map(effect).collect()
}

fn outcome(
    state: &State,
    mirror: &Mirror,
    lost: NodeId,
    has_leader: bool,
) -> Result<NodeId, (String, String)> {
    let (spec, status) = (&mirror.spec, mirrors::status(state, mirror));
    let is_primary = spec.primary == lost;
    let is_paired = matches!(status.state, "replicated" | "switching");
    let problem = if is_paired {
        mirrors::failover_obstacle(state, mirror).filter(|_| is_primary)
    } else {
        (status.problem).filter(|_| is_primary || status.state == "unavailable")
    };
    match problem {
        None if !is_primary && has_no_disk(state, mirror) => {
            let name = state.node_name(spec.primary);
            Err((
                format!(
                    "the disk of node {name} has failed, so the standby has the only current copy"
                ),
                format!("let the standby run the tasks, and repair the disk of node {name}"),
            ))
        }
        Some(problem) => Err((problem.cause, problem.hint)),
        // Only a primary that is already alone needs no decision of the leader.
        None if !has_leader && (is_primary || spec.phase != MirrorPhase::Alone) => {
            Err(("neither copy may continue alone without a quorum".to_owned(), String::new()))
        }
        None => Ok(spec.peer_of(lost).unwrap_or(spec.primary)),
    }
}

/// Whether the primary's disk has failed, so that it serves from the standby's.
fn has_no_disk(state: &State, mirror: &Mirror) -> bool {
    let copy = state.mirror_copy(mirror.id, mirror.spec.primary);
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
        let step = mirrors::promote(&state, volume, (Some(*to), true), now, &mut entropy);
        let mut draft = Draft::new(&state, now);
        if !step.is_ok_and(|step| draft.add(step).is_ok()) {
            continue;
        }
        if let Some(report) = mounted(draft.state(), volume) {
            let _the_tasks_wait_without_it = draft.add(Step::unguarded(report));
        }
        state = draft.finish().2;
    }
    state
}

/// Returns the report with which the primary of a volume says that tasks can use its group.
fn mounted(state: &State, volume: &str) -> Option<Action> {
    let mirror = state.mirror_of(volume)?;
    let mut report = state.mirror_report(mirror.spec.primary)?.clone();
    let copy = report.copies.get_mut(&mirror.id)?;
    copy.spec = mirror.spec.clone();
    copy.finished = mirror.spec.volumes.keys().cloned().collect();
    mirrors::report(state, mirror.spec.primary, report)
}

impl Effect<'_> {
    fn volumes(&self) -> impl Iterator<Item = &String> {
        self.mirror.spec.volumes.keys()
    }

    /// Whether another node has the current data of this volume.
    pub(super) fn keeps(&self, volume: &str) -> bool {
        self.outcome.is_ok() && self.mirror.spec.volumes.contains_key(volume)
    }

    /// What would let the volumes continue, if they stop and one of them is in `shown`.
    pub(super) fn remedy(&self, shown: &[pb::ReplicationImpact]) -> Option<&str> {
        let is_shown = |name: &String| shown.iter().any(|one| one.volume == *name);
        let (_, hint) = self.outcome.as_ref().err()?;
        Some(hint.as_str()).filter(|hint| !hint.is_empty() && self.volumes().any(is_shown))
    }

    pub(super) fn impacts(&self, state: &State) -> Vec<pb::ReplicationImpact> {
        let (successor, reason) = match &self.outcome {
            Ok(node) => (state.node_name(*node), String::new()),
            Err((cause, _)) => (String::new(), cause.clone()),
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
