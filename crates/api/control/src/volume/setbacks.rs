//! Passes what nodes observe about the age of their data to the rules of
//! [`volume_operations::setbacks`], and reports the result. See `design/data-history.md`.

use cluster_state::{Action, Draft, State};
use types::data_history::Cause;
use types::generation::COPY_RECORDS_MAX;
use types::{Claim, Entropy, NodeId, Refusal, Task, TaskId};
use volume_operations::{recorded_number, setbacks};
use wire::swarm::v1 as pb;

use super::Result;
use super::generations::decode_records;
use crate::crud;

/// The kind of problem of a volume whose data has gone backwards.
pub const WENT_BACKWARDS: &str = "went-backwards";

/// Returns the numbers that a node must find in the records beside its volumes. Pass a committed
/// state.
pub(super) fn recorded_numbers(state: &State, node: NodeId) -> Vec<pb::RecordedNumber> {
    // Most volumes have no backup, so start from the backups.
    let backups = state
        .operations()
        .iter()
        .filter(|operation| operation.node == node && operation.outcome.history.is_recorded);
    let numbers = backups.filter_map(|backup| {
        let claim = state.claim(&backup.volume, backup.slot).filter(|claim| claim.node == node)?;
        let number = backup.outcome.history.position.number;
        (recorded_number(state, claim) == Some(number)).then(|| pb::RecordedNumber {
            volume: claim.volume.clone(),
            slot: claim.slot,
            number,
        })
    });
    numbers.take(COPY_RECORDS_MAX).collect()
}

/// Stores the setbacks that a node's report shows. Call it before the report replaces the node's
/// inventory.
pub fn report(
    draft: &mut Draft,
    node: NodeId,
    request: &pb::ReportVolumesRequest,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    for missed in request.missed_numbers.iter().take(COPY_RECORDS_MAX) {
        if let Some(action) = after_missed_number(draft.state(), node, missed) {
            crud::run(draft, action)?;
        }
    }

    // A disk is exchanged only while its node is away.
    if request.begins_session {
        let mut actions = after_lost_generations(draft.state(), node, request);
        actions.extend(setbacks::comparisons(draft.state(), node, entropy));
        actions.into_iter().try_for_each(|action| crud::run(draft, action))?;
    }
    Ok(())
}

fn after_missed_number(state: &State, node: NodeId, missed: &pb::MissedNumber) -> Option<Action> {
    let expected = missed.expected.as_ref()?;
    let claim = state.claim(&expected.volume, expected.slot).filter(|claim| claim.node == node)?;
    let cause: Option<Cause> = missed.cause().into();
    setbacks::after_missed_number(state, claim, expected.number, cause?)
}

/// A node never replaces the generation of a copy with an earlier one, so only an older disk has
/// one. That covers the time from a move to the next backup.
fn after_lost_generations(
    state: &State,
    node: NodeId,
    request: &pb::ReportVolumesRequest,
) -> Vec<Action> {
    let Some(stored) = state.inventories().get(node) else {
        return Vec::new();
    };

    let reported = decode_records(state, request.copies.clone());
    let actions = reported.iter().filter_map(|((volume, slot), record)| {
        let claim = state.claim(volume, *slot).filter(|claim| claim.node == node)?;
        let earlier_report = stored.generations.get(volume, *slot)?;
        let is_lost = earlier_report.generation == claim.generation.number
            && record.generation < earlier_report.generation;
        if is_lost { setbacks::after_lost_generation(state, claim) } else { None }
    });
    actions.collect()
}

/// Returns the actions for a task that starts on empty volumes whose last backups have files.
pub fn before_start(state: &State, node: NodeId, request: &pb::CheckStartRequest) -> Vec<Action> {
    let task = request.task_id.parse::<TaskId>().ok().and_then(|id| state.tasks().get(id));
    let Some(task) = task.filter(|task| task.node_id == Some(node)) else {
        return Vec::new();
    };

    // A task may mount a volume twice.
    let mut uses = volume_claims::uses(state, task);
    uses.retain(|used| request.empty_volumes.contains(&used.volume));
    uses.sort_by(|a, b| a.volume.cmp(&b.volume));
    uses.dedup_by(|a, b| a.volume == b.volume);

    uses.iter()
        .filter_map(|used| used.claim(state))
        .filter(|claim| claim.node == node)
        .filter_map(|claim| setbacks::after_empty_start(state, claim, task))
        .collect()
}

/// Returns why a database must not start: it would create a new one in place of the one that was
/// deleted. Other programs start, because their volumes may be empty by design, as a queue's is.
pub(super) fn wait_reason(state: &State, task: &Task, empty_volumes: &[String]) -> Option<String> {
    // The size of a dump does not tell whether the volume had files, but the cause does.
    let had_files = |claim: &Claim| {
        claim.history.setback.as_ref().is_some_and(|setback| {
            setback.cause == Cause::Emptied || setback.last_good.snapshot.bytes > 0
        })
    };

    let uses = volume_claims::uses(state, task);
    let Refusal { cause, hint } = uses
        .iter()
        .filter(|used| empty_volumes.contains(&used.volume))
        .filter(|used| volume_claims::databases::initializes(&task.service_spec, used))
        .filter_map(|used| used.claim(state))
        .filter(|claim| had_files(claim))
        .find_map(|claim| setbacks::describe(state, claim))?;
    Some(format!("{cause}; hint: {hint}"))
}

/// Stores the setbacks of [`before_start`].
pub fn record_start(
    draft: &mut Draft,
    node: NodeId,
    request: &pb::CheckStartRequest,
) -> Result<()> {
    let actions = before_start(draft.state(), node, request);
    actions.into_iter().try_for_each(|action| crud::run(draft, action))
}

/// Accepts the data of a claim with a setback, if the request pins it to its own node. Returns
/// whether it has.
pub(super) fn accept(draft: &mut Draft, request: &pb::PinVolumeRequest) -> Result<bool> {
    let state = draft.state();
    let claim = super::slot_to_pin(state, request)
        .ok()
        .and_then(|slot| state.claim(&request.name, slot))
        .filter(|claim| claim.node.to_string() == request.node_id);

    match claim.and_then(|claim| setbacks::accept(state, claim)) {
        Some(action) => crud::run(draft, action).map(|()| true),
        None => Ok(false),
    }
}

/// Whether the problem of a volume's backups is a setback, which the volume reports too.
pub fn is_setback(health: &pb::BackupHealth) -> bool {
    [volume_operations::BACKWARDS, volume_operations::UNPROVEN].contains(&health.problem.as_str())
}

/// Reports the setback of a claim.
pub(super) fn problem(state: &State, claim: &Claim) -> Option<pb::VolumeProblem> {
    let kind = match claim.history.setback.as_ref()?.cause {
        Cause::OlderDisk | Cause::Emptied => WENT_BACKWARDS,
        Cause::NoRecord => volume_operations::UNPROVEN,
    };
    let Refusal { cause, hint } = setbacks::describe(state, claim)?;
    Some(pb::VolumeProblem { kind: kind.to_owned(), message: cause, hint })
}
