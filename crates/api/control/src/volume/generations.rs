//! Exchanges the generations of volume copies with nodes, and explains stale copies to operators.
//!
//! Beside each copy, a node stores a *record* of the newest claim that it has seen. It sends these
//! records with every report of its volumes, and before it starts a task. The answer has the
//! records that it must store next. A restored cluster state learns from them where the current
//! data is. See `design/volumes.md`.

#[cfg(test)]
mod tests;

use cluster_state::{Action, Draft, State};
use types::claim::{AbandonedCopy, VOLUME_NAME_BYTES_MAX};
use types::generation::{COPY_RECORDS_MAX, CopyRecords, ReportedGenerations, is_origin};
use types::message::WAITS_FOR_SNAPSHOT;
use types::{Claim, Cluster, NodeId, TaskId, Timestamp};
use volume_claims::{Obstacle, is_current_copy};
use wire::swarm::v1 as pb;
use wire::swarm::v1::volume_location::Status;

use super::{Result, may_have_volume, refuse};
use crate::crud;
use crate::error::ControlError;
use crate::hint;

/// Records that the cluster state was restored or forced. From then on, a claim counts only once
/// the nodes have confirmed it.
pub fn begin_epoch(draft: &mut Draft) -> Result<()> {
    let Some(cluster) = draft.state().cluster() else {
        return Ok(());
    };

    let cluster =
        Cluster { recoveries: cluster.recoveries.saturating_add(1), ..Cluster::clone(cluster) };
    crud::run(draft, Action::Update(cluster.into()))
}

fn cluster_id(state: &State) -> String {
    state.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default()
}

/// Reads the records of a node. Those of other clusters and invalid ones are ignored, so that one
/// damaged file does not block the node's report.
pub(super) fn decode_records(state: &State, batches: Vec<pb::CopyRecords>) -> CopyRecords {
    let cluster = cluster_id(state);
    batches
        .into_iter()
        .filter(|batch| batch.cluster_id == cluster)
        .flat_map(|batch| batch.records)
        .filter(|record| record.volume.len() <= VOLUME_NAME_BYTES_MAX && is_origin(&record.origin))
        .filter_map(|record| wire::generation::read_records([record]).ok())
        .flatten()
        .take(COPY_RECORDS_MAX)
        .collect()
}

fn encode_records(state: &State, records: &CopyRecords) -> Option<pb::CopyRecords> {
    (!records.is_empty()).then(|| pb::CopyRecords {
        cluster_id: cluster_id(state),
        records: wire::generation::records(records),
    })
}

/// Returns what the inventory of a node stores of its records and of its volumes in use.
pub(super) fn from_report(
    state: &State,
    node: NodeId,
    copies: Vec<pb::CopyRecords>,
    in_use: Vec<String>,
    last_writes: Vec<pb::LastWrite>,
) -> ReportedGenerations {
    let mut next = ReportedGenerations {
        epoch: state.epoch(),
        records: decode_records(state, copies),
        ..ReportedGenerations::default()
    };
    next.last_writes = last_writes
        .into_iter()
        .filter(|write| next.of(&write.volume).next().is_some())
        .map(|write| (write.volume, Timestamp(write.time_ns)))
        .collect();

    // Only the first report after a recovery shows what ran before the new leader stopped it.
    if let Some(stored) = state.inventories().get(node)
        && stored.generations.epoch == next.epoch
    {
        next.in_use = stored.generations.in_use.clone();
    } else if state.recoveries() > 0 {
        next.in_use = in_use.into_iter().filter(|name| next.of(name).next().is_some()).collect();
    }
    next
}

/// Returns the answer to a node's report: the records that the node must store. Pass a committed
/// state, because a record of a claim that is lost would supersede the current copy.
pub fn record_updates(state: &State, node: NodeId) -> pb::ReportVolumesResponse {
    let Some(inventory) = state.inventories().get(node) else {
        return pb::ReportVolumesResponse::default();
    };

    let claims = state.claims().iter().map(|claim| &**claim);
    let mut updates =
        volume_claims::record_updates(state, claims, node, &inventory.generations.records);
    while updates.len() > COPY_RECORDS_MAX {
        updates.pop_last();
    }

    pb::ReportVolumesResponse {
        copies: encode_records(state, &updates),
        recorded_numbers: super::setbacks::recorded_numbers(state, node),
        empty_backups: super::backup::empty_backups(state, node),
        wanted_paths: volume_claims::wanted_paths(state, node)
            .into_iter()
            .map(str::to_owned)
            .collect(),
    }
}

/// Returns whether the task with this ID waits for a snapshot of its volumes.
pub fn awaits_snapshot(state: &State, task_id: &str) -> bool {
    let task = task_id.parse::<TaskId>().ok().and_then(|id| state.tasks().get(id));
    task.is_some_and(|task| volume_operations::snapshots::holds_start(state, task))
}

/// Tells a node whether one of its tasks may start on the node's copies.
pub fn check_start(
    state: &State,
    node: NodeId,
    request: pb::CheckStartRequest,
) -> Result<pb::CheckStartResponse> {
    let wait = |wait_reason| pb::CheckStartResponse { wait_reason, copies: None };

    let Ok(id) = request.task_id.parse::<TaskId>() else {
        return Err(ControlError::Argument(format!("invalid task ID {:?}", request.task_id)));
    };
    let task = state.tasks().get(id);
    let Some(task) = task.filter(|task| task.node_id == Some(node) && task.is_runnable()) else {
        return Ok(wait("the task is no longer wanted on this node".to_owned()));
    };

    if volume_operations::snapshots::holds_start(state, task) {
        let gate = volume_claims::writers::gate(state, task);
        return Ok(wait(gate.map_or_else(|| WAITS_FOR_SNAPSHOT.to_owned(), |gate| gate.reason())));
    }

    let is_unknown = |volume: &&String| volume_claims::needs_first_claim(state, task, volume);
    if let Some(volume) = request.image_volumes.iter().find(is_unknown) {
        return Ok(wait(format!("waiting for its node to report volume {volume:?}")));
    }

    if let Some(volume) = volume_replication::delays_first_start(state, task) {
        return Ok(wait(format!("waiting for volume {volume:?} to be replicated")));
    }

    let stored = decode_records(state, request.copies);
    let uses = volume_claims::uses(state, task);
    let claims = uses
        .iter()
        .filter_map(|used| used.claim(state))
        .map(|claim| &**claim)
        .filter(|claim| claim.node == node);

    for claim in claims.clone() {
        let record = stored.get(&(claim.volume.clone(), claim.slot));
        if let Some(obstacle) = volume_claims::start_obstacle(state, claim, record) {
            let cause = obstacle.describe(state, claim);
            let hint = remedy(state, claim, obstacle);
            return Ok(wait(format!("{cause}; hint: {hint}")));
        }
    }

    if let Some(reason) = super::setbacks::wait_reason(state, task, &request.empty_volumes) {
        return Ok(wait(reason));
    }

    Ok(pb::CheckStartResponse {
        wait_reason: String::new(),
        copies: encode_records(state, &volume_claims::record_updates(state, claims, node, &stored)),
    })
}

/// Returns the command that pins a claim to a node.
pub(super) fn pin(state: &State, claim: &Claim, node: NodeId) -> String {
    let volume = &claim.volume;
    let mut node = hint::node(state, node);

    let has_several_copies = state.claims_of(volume).nth(1).is_some();
    if has_several_copies {
        node = format!("{node} --slot {}", claim.slot);
    }
    format!("`swarmctl volume pin {volume} {node}`")
}

fn remedy(state: &State, claim: &Claim, obstacle: Obstacle) -> String {
    let keep = pin(state, claim, claim.node);
    match obstacle {
        Obstacle::Superseded(node) if !state.nodes().contains(node) => format!(
            "admit that node if it joined after the backup of the cluster, or restore the volume; \
             to continue with the older data, run {keep}"
        ),
        Obstacle::Superseded(node) if may_have_volume(state, node, &claim.volume) => format!(
            "tasks may have written to both copies; select that one with {}, or keep this one \
             with {keep}",
            pin(state, claim, node)
        ),
        Obstacle::Superseded(_) => format!(
            "that copy no longer exists, so restore the volume; to continue with the older data, \
             run {keep}"
        ),
        Obstacle::Unconfirmed(node) if state.is_node_lost(node) => format!(
            "bring that node back, or remove it with {}; if the volume has not moved, run {keep}",
            hint::remove_node(state, node)
        ),
        Obstacle::Unconfirmed(_) => {
            format!("wait for that node; if the volume has not moved, run {keep}")
        }
    }
}

/// Refuses to remove a node with a copy that an operator may still choose. The cluster would forget
/// that copy, and start the tasks on the other one.
pub(super) fn check_node_removal(state: &State, node: NodeId) -> Result<()> {
    let has_candidate = |claim: &Claim| {
        volume_claims::superseding_node(state, claim).is_some()
            && is_current_copy(state, claim, node) == Some(true)
            && may_have_volume(state, node, &claim.volume)
    };
    let contested = state
        .claims()
        .iter()
        .filter(|claim| claim.pinned && claim.node != node)
        .filter(|claim| !state.is_volume_of_copy(&claim.volume))
        .find(|claim| has_candidate(claim));
    let Some(claim) = contested else { return Ok(()) };

    let here = state.node_name(claim.node);
    refuse(
        &format!(
            "the node has a copy of volume {:?} with data that the one on node {here} may lack",
            claim.volume
        ),
        &format!(
            "to keep that data, run {} and move the volume; to give it up, run {} first, or use \
             --force",
            pin(state, claim, node),
            pin(state, claim, claim.node)
        ),
    )
}

/// Reports a claim whose copy must not be used. The wait for a node that is not down is left out,
/// because it is short.
pub(super) fn problem(state: &State, claim: &Claim) -> Option<pb::VolumeProblem> {
    let obstacle = volume_claims::obstacle(state, claim)?;
    let kind = match obstacle {
        Obstacle::Superseded(_) => "superseded",
        Obstacle::Unconfirmed(node) => {
            if !state.is_node_lost(node) || state.is_node_lost(claim.node) {
                return None;
            }
            "unconfirmed"
        }
    };

    Some(pb::VolumeProblem {
        kind: kind.to_owned(),
        message: obstacle.describe(state, claim),
        hint: remedy(state, claim, obstacle),
    })
}

/// Reports the superseded copies with writes that the current one lacks.
pub(super) fn newer_writes(state: &State, claim: &Claim) -> Option<pb::VolumeProblem> {
    let describe = |copy: &AbandonedCopy| {
        let written_at = newer_write(state, claim, copy)?;
        let cause = if copy.has_diverged() {
            "the current copy may lack those writes".to_owned()
        } else {
            format!("the volume was restored from a backup of {}", copy.backup_time)
        };
        Some(format!(
            "the superseded copy of volume {:?} on node {} was written to until {written_at}, \
             but {cause}",
            claim.volume,
            state.node_name(copy.node)
        ))
    };
    let descriptions: Vec<_> = claim.abandoned.iter().filter_map(describe).collect();

    (!descriptions.is_empty()).then(|| pb::VolumeProblem {
        kind: "newer-writes".to_owned(),
        message: descriptions.join("; "),
        hint: format!(
            "copy what you need from the volume on that node; to end this warning, run {}",
            pin(state, claim, claim.node)
        ),
    })
}

/// Returns the abandoned copies that a pin to `node` must keep. It ends only the warnings that the
/// operator can have seen, and another node may still return with newer writes.
pub(super) fn abandoned_after_pin(
    state: &State,
    claim: &Claim,
    node: NodeId,
) -> Vec<AbandonedCopy> {
    let others = claim.abandoned.iter().filter(|copy| copy.node != node);
    others.filter(|copy| newer_write(state, claim, copy).is_none()).copied().collect()
}

/// Returns the time of the last write to an abandoned copy, if its backup lacks that write.
fn newer_write(state: &State, claim: &Claim, copy: &AbandonedCopy) -> Option<Timestamp> {
    let inventory = state.inventories().get(copy.node)?;
    let written_at = *inventory.generations.last_writes.get(&claim.volume)?;

    let is_elsewhere = copy.node != claim.node && inventory.contains(&claim.volume);
    (is_elsewhere && written_at > copy.backup_time).then_some(written_at)
}

/// Whether a node's copy is the claim's current one, if that is known. A copy without a generation
/// counts if its node has taken the name of the claim's lost node.
fn is_current(state: &State, claim: &Claim, node: NodeId) -> Option<bool> {
    is_current_copy(state, claim, node).or_else(|| {
        let has_its_name = state.node_name(node) == state.node_name(claim.node);
        (has_its_name && state.is_node_lost(claim.node)).then_some(true)
    })
}

/// Returns the status of a node's copy, if its generation decides that.
pub(super) fn status(state: &State, volume: &str, node: NodeId) -> Option<Status> {
    let mut claims_on_node = state.claims_of(volume).filter(|claim| claim.node == node).peekable();
    if claims_on_node.peek().is_some() {
        let is_superseded =
            claims_on_node.all(|claim| is_current(state, claim, node) == Some(false));
        return is_superseded.then_some(Status::Superseded);
    }

    // The node may have a copy of a claim that names another node.
    let mut verdicts: Vec<bool> =
        state.claims_of(volume).filter_map(|claim| is_current(state, claim, node)).collect();

    // Or the cluster state has lost the claim, or an operator has released it.
    for (slot, record) in state.inventories().get(node)?.generations.of(volume) {
        if state.claim(volume, slot).is_none() {
            let is_newest = state
                .inventories()
                .iter()
                .filter_map(|other| other.generations.get(volume, slot))
                .all(|other| other.generation <= record.generation);
            verdicts.push(record.is_current && is_newest);
        }
    }

    if verdicts.is_empty() {
        return None;
    }
    let is_current = verdicts.contains(&true);
    Some(if is_current { Status::Current } else { Status::Superseded })
}

/// Returns a warning if an operator pins a claim to a superseded copy, or an empty text.
pub(super) fn pin_warning(state: &State, claim: &Claim, node: NodeId) -> String {
    if is_current_copy(state, claim, node) != Some(false) {
        return String::new();
    }

    format!(
        "the copy on node {} was superseded, so it lacks the later changes",
        state.node_name(node)
    )
}
