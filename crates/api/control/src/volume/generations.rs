//! The generations of copies: what nodes report and ask, and what operators see of it.

use cluster_state::{Action, Draft, State};
use types::claim::VOLUME_NAME_BYTES_MAX;
use types::generation::{COPY_RECORDS_MAX, CopyRecords, ReportedGenerations, is_origin};
use types::level::COPY_GENERATIONS;
use types::{Claim, Cluster, NodeId, TaskId};
use volume_claims::{Obstacle, is_current_copy, obstacle};
use wire::swarm::v1 as pb;
use wire::swarm::v1::volume_location::Status;

use super::Result;
use crate::crud;
use crate::error::ControlError;
use crate::hint;

/// Records that the cluster state was restored or forced. From then on, a claim counts only once
/// the nodes have confirmed it.
pub fn begin_epoch(draft: &mut Draft) -> Result<()> {
    let state = draft.state();
    let cluster = state.cluster();
    let Some(cluster) = cluster.filter(|_| state.feature_level() >= COPY_GENERATIONS) else {
        return Ok(());
    };
    let cluster =
        Cluster { recoveries: cluster.recoveries.saturating_add(1), ..Cluster::clone(cluster) };
    crud::run(draft, Action::Update(cluster.into()))
}

fn cluster_id(state: &State) -> String {
    let id = state.cluster().map(|cluster| cluster.id.to_string());
    id.unwrap_or_default()
}

/// Reads the records of a node. Those of other clusters and invalid ones are ignored, so that one
/// damaged file does not block the node's report.
fn read(state: &State, all: Vec<pb::CopyRecords>) -> CopyRecords {
    let cluster = cluster_id(state);
    let own = all.into_iter().filter(|one| one.cluster_id == cluster);
    let is_valid = |record: &pb::CopyRecord| {
        record.volume.len() <= VOLUME_NAME_BYTES_MAX && is_origin(&record.origin)
    };
    let valid = own.flat_map(|one| one.records).filter(is_valid);
    let records = valid.filter_map(|record| wire::generation::read_records([record]).ok());
    records.flatten().take(COPY_RECORDS_MAX).collect()
}

fn write(state: &State, records: &CopyRecords) -> Option<pb::CopyRecords> {
    (!records.is_empty()).then(|| pb::CopyRecords {
        cluster_id: cluster_id(state),
        records: wire::generation::records(records),
    })
}

/// Returns what the inventory of a node stores of its records and of its volumes in use.
pub(super) fn reported(
    state: &State,
    node: NodeId,
    copies: Vec<pb::CopyRecords>,
    in_use: Vec<String>,
) -> ReportedGenerations {
    if state.feature_level() < COPY_GENERATIONS {
        return ReportedGenerations::default();
    }
    let mut next = ReportedGenerations {
        epoch: state.epoch(),
        records: read(state, copies),
        ..<_>::default()
    };
    // Only the first report after a recovery shows what ran before the new leader stopped it.
    next.in_use = match state.inventories().get(node).map(|i| &i.generations) {
        Some(known) if known.epoch == next.epoch => known.in_use.clone(),
        _ if state.recoveries() == 0 => <_>::default(),
        _ => (in_use.into_iter().filter(|name| next.of(name).next().is_some())).collect(),
    };
    next
}

/// Returns the answer to a node's report: the records that the node must store. Pass a committed
/// state, because a record of a claim that is lost would supersede the current copy.
pub fn record_updates(state: &State, node: NodeId) -> pb::ReportVolumesResponse {
    let copies = state.inventories().get(node).and_then(|inventory| {
        let claims = state.claims().iter().map(|claim| &**claim);
        let mut updates =
            volume_claims::record_updates(claims, node, &inventory.generations.records);
        while updates.len() > COPY_RECORDS_MAX {
            updates.pop_last();
        }
        write(state, &updates)
    });
    pb::ReportVolumesResponse { copies }
}

/// Tells a node whether one of its tasks may start on the node's copies.
pub fn check_start(
    state: &State,
    node: NodeId,
    request: pb::CheckStartRequest,
) -> Result<pb::CheckStartResponse> {
    let invalid = |_| ControlError::Argument(format!("invalid task ID {:?}", request.task_id));
    let id: TaskId = request.task_id.parse().map_err(invalid)?;
    let wait = |wait_reason| pb::CheckStartResponse { wait_reason, copies: None };
    let task = state.tasks().get(id);
    let Some(task) = task.filter(|task| task.node_id == Some(node) && task.is_runnable()) else {
        return Ok(wait("the task is no longer wanted on this node".to_owned()));
    };
    let stored = read(state, request.copies);
    let uses = volume_claims::uses(state, task);
    let claims = uses.iter().filter_map(|one| one.claim(state));
    let claims = claims.map(|claim| &**claim).filter(|c| c.node == node);
    for claim in claims.clone() {
        let record = stored.get(&(claim.volume.clone(), claim.slot));
        if let Some(found) = volume_claims::start_obstacle(state, claim, record) {
            let (cause, hint) = (found.describe(state, claim), remedy(state, claim, found));
            return Ok(wait(format!("{cause}; hint: {hint}")));
        }
    }
    Ok(pb::CheckStartResponse {
        wait_reason: String::new(),
        copies: write(state, &volume_claims::record_updates(claims, node, &stored)),
    })
}

/// Returns the command that pins a claim to a node.
pub(super) fn pin(state: &State, claim: &Claim, node: NodeId) -> String {
    let (volume, node) = (&claim.volume, hint::node(state, node));
    let node = match state.claims_of(volume).nth(1) {
        Some(_) => format!("{node} --slot {}", claim.slot),
        None => node,
    };
    format!("`swarmctl volume pin {volume} {node}`")
}

fn remedy(state: &State, claim: &Claim, found: Obstacle) -> String {
    let keep = pin(state, claim, claim.node);
    let has_copy = |node| (state.inventories().get(node)).is_none_or(|i| i.contains(&claim.volume));
    match found {
        _ if state.feature_level() < COPY_GENERATIONS => {
            "pin the volume to that node, or raise the feature level".to_owned()
        }
        Obstacle::Superseded(node) if !state.nodes().contains(node) => format!(
            "admit that node if it joined after the backup of the cluster, or restore the volume; \
             to continue with the older data, run {keep}"
        ),
        Obstacle::Superseded(node) if has_copy(node) => format!(
            "select the newer copy with {}, or keep this one with {keep}",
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

/// Reports a claim whose copy must not be used. The wait for a node that is not down is left out,
/// because it is short.
pub(super) fn problem(state: &State, claim: &Claim) -> Option<pb::VolumeProblem> {
    let found = obstacle(state, claim)?;
    let kind = match found {
        Obstacle::Superseded(_) => "superseded",
        Obstacle::Unconfirmed(node) => {
            let is_blocked = state.is_node_lost(node) && !state.is_node_lost(claim.node);
            is_blocked.then_some("unconfirmed")?
        }
    };
    Some(pb::VolumeProblem {
        kind: kind.to_owned(),
        message: found.describe(state, claim),
        hint: remedy(state, claim, found),
    })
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
    let mut own = state.claims_of(volume).filter(|c| c.node == node).peekable();
    if own.peek().is_some() {
        let is_superseded = own.all(|claim| is_current(state, claim, node) == Some(false));
        return is_superseded.then_some(Status::Superseded);
    }
    let of_claims = state.claims_of(volume);
    let of_claims = of_claims.filter_map(|claim| is_current(state, claim, node));
    let records = state.inventories().get(node)?.generations.of(volume);
    let unclaimed = records.filter(|(slot, _)| state.claim(volume, *slot).is_none());
    // The cluster state has lost the claim, or an operator has released it.
    let of_records = unclaimed.map(|(slot, record)| {
        let all = state.inventories().iter();
        let mut all = all.filter_map(|other| other.generations.get(volume, slot));
        record.is_current && all.all(|other| other.generation <= record.generation)
    });
    let is_current = of_claims.chain(of_records).max()?;
    Some(if is_current { Status::Current } else { Status::Superseded })
}

/// Returns a warning if an operator pins a claim to a superseded copy, or an empty text.
pub(super) fn pin_warning(state: &State, claim: &Claim, node: NodeId) -> String {
    match is_current_copy(state, claim, node) {
        Some(false) => format!(
            "the copy on node {} was superseded, so it lacks the later changes",
            state.node_name(node)
        ),
        _ => String::new(),
    }
}
