//! Replicated volumes: the requests of operators, and the exchange with nodes. The rules are in the
//! crate `volume-replication`.

mod check;
pub(crate) mod standby_images;
#[cfg(test)]
mod tests;
#[cfg(test)]
pub(crate) mod world;

use cluster_state::{Draft, State, Step};
use types::claim::is_volume_name;
use types::replication::{
    DiskState, GROUPS_MAX, GroupPhase, MemberStage, NodeReport, ReplicationGroup, ReplicationState,
    VOLUMES_MAX,
};
use types::{Entropy, NodeId};
use volume_replication::Refusal;
use wire::swarm::v1 as pb;

pub(crate) use self::check::check_size;
pub(super) use self::check::{check, check_node_removal, warnings};
use super::list::Users;
use super::{Result, refuse};
use crate::crud;
use crate::error::ControlError;

/// Maximum number of characters of a node's explanation that are stored.
const TEXT_MAX: usize = 400;

fn refused(Refusal { cause, hint }: Refusal) -> ControlError {
    ControlError::Precondition(format!("{cause}\nhint: {hint}"))
}

/// Lists the replication groups that hold volumes.
pub fn list(state: &State, request: &pb::ListMirrorsRequest) -> pb::ListMirrorsResponse {
    let mut selected: Vec<_> = state
        .replication_groups()
        .iter()
        .filter(|group| group.spec.phase != GroupPhase::Deleting && !group.spec.volumes.is_empty())
        .filter(|group| {
            request.volume.is_empty() || group.spec.volumes.contains_key(&request.volume)
        })
        .collect();
    selected.sort_by_key(|group| group.spec.volumes.keys().next());

    let groups = selected.iter().map(|group| status(state, group)).collect();
    pb::ListMirrorsResponse { mirrors: groups }
}

/// Describes a group for clients.
pub fn status(state: &State, group: &ReplicationGroup) -> pb::MirrorStatus {
    let spec = &group.spec;
    let status = volume_replication::status(state, group);
    let is_syncing = status.state == ReplicationState::Syncing;
    let (problem, hint) =
        status.problem.map(|problem| (problem.cause, problem.hint)).unwrap_or_default();
    let was_verified = group.verified_at > group.meta.created_at;

    pb::MirrorStatus {
        id: group.id.to_string(),
        volumes: wire::replication::spec(spec).volumes,
        size_bytes: spec.size,
        state: status.state.name().to_owned(),
        primary: Some(describe_copy(state, group, spec.primary, is_syncing)),
        standby: spec.standby.map(|node| describe_copy(state, group, node, is_syncing)),
        percent: status.percent,
        verifying: spec.is_verifying,
        verified_at_ns: if was_verified { state.wall_time(group.verified_at).0 } else { 0 },
        differing_bytes: group.differing_bytes,
        destination_id: group.destination.map(|node| node.to_string()).unwrap_or_default(),
        can_fail_over: status.can_fail_over,
        is_mounting: is_mounting(state, group),
        problem,
        hint,
    }
}

fn is_mounting(state: &State, group: &ReplicationGroup) -> bool {
    let primary = state.replicated_copy(group.id, group.spec.primary);
    group.spec.volumes.iter().any(|(name, member)| {
        member.stage == MemberStage::Active
            && !primary.is_some_and(|copy| copy.finished.contains(name))
    })
}

fn describe_copy(
    state: &State,
    group: &ReplicationGroup,
    node: NodeId,
    is_syncing: bool,
) -> pb::MirrorCopy {
    let copy = state.replicated_copy(group.id, node);
    let device = copy.and_then(|copy| copy.device);
    let mut disk = device.map_or(DiskState::Unknown, |device| device.disk);

    // A standby that was cut off still calls its copy current.
    let is_cut_off = node != group.spec.primary && group.spec.phase.is_degraded() && !is_syncing;
    if (is_cut_off && disk == DiskState::UpToDate) || copy.is_some_and(|copy| copy.is_restored) {
        disk = DiskState::Outdated;
    }

    pb::MirrorCopy {
        node_id: node.to_string(),
        hostname: state.node_name(node),
        node_is_up: !state.is_node_lost(node),
        disk: pb::DiskState::from(disk).into(),
    }
}

/// Adds the step of a request, and returns the new status of the volume's group.
fn apply(draft: &mut Draft, volume: &str, step: Step) -> Result<pb::MirrorStatus> {
    draft.add(step)?;

    let state = draft.state();
    Ok(state.replication_group_of(volume).map(|group| status(state, group)).unwrap_or_default())
}

/// Makes a node the primary of a volume, or starts that.
pub fn promote(
    draft: &mut Draft,
    request: &pb::PromoteMirrorRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::MirrorStatus> {
    let state = draft.state();
    let node = if request.node_id.is_empty() {
        None
    } else {
        Some(crud::find(state.nodes(), &request.node_id)?.id)
    };

    let step = volume_replication::promote(
        state,
        &request.volume,
        (node, request.force),
        state.time(),
        entropy,
    )
    .map_err(refused)?;
    apply(draft, &request.volume, step)
}

/// Starts a comparison of a volume's copies.
pub fn verify(
    draft: &mut Draft,
    request: &pb::VerifyMirrorRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::MirrorStatus> {
    let state = draft.state();
    let step = volume_replication::verify(state, &request.volume, state.time(), entropy)
        .map_err(refused)?;
    apply(draft, &request.volume, step)
}

/// Returns the orders for a node. Pass a committed state.
pub fn orders(state: &State, node: NodeId) -> pb::MirrorOrders {
    let cluster = state.cluster().map(|cluster| cluster.id.to_string());
    let orders = volume_replication::orders(state, node);
    pb::MirrorOrders {
        cluster_id: cluster.unwrap_or_default(),
        orders: orders.iter().map(wire::replication::order).collect(),
        images: standby_images::orders(state, node),
    }
}

/// Stores the report of a node, unless it is unchanged.
pub fn report(draft: &mut Draft, node: NodeId, request: pb::ReportMirrorsRequest) -> Result<()> {
    let state = draft.state();
    let decoded = wire::replication::read_report(request.report.unwrap_or_default())
        .map_err(|error| ControlError::Argument(error.to_string()))?;
    let report = sanitize_report(decoded)?;

    // An inventory that this call created would claim that the node has no volumes.
    if !state.inventories().contains(node) {
        return refuse("the node has not reported its volumes yet", "try again");
    }

    if let Some(action) = volume_replication::report(state, node, report) {
        crud::run(draft, action)?;
    }
    Ok(())
}

/// Checks the limits of a report, and shortens its texts to one printable line each.
fn sanitize_report(mut report: NodeReport) -> Result<NodeReport> {
    let is_valid = |copy: &types::replication::CopyReport| {
        let volumes = &copy.spec.volumes;
        copy.spec.index < GROUPS_MAX
            && volumes.len() <= VOLUMES_MAX
            && volumes.keys().all(|name| is_volume_name(name))
            && copy.finished.iter().all(|name| volumes.contains_key(name))
    };
    if report.copies.len() > 2 * GROUPS_MAX as usize || !report.copies.values().all(is_valid) {
        let text = "the report exceeds the limits of replicated volumes";
        return Err(ControlError::Argument(text.to_owned()));
    }

    let errors = report.copies.values_mut().map(|copy| &mut copy.error);
    for text in errors.chain([&mut report.unsupported]) {
        let printable = |c| if types::text::is_control(c) { ' ' } else { c };
        // The text is quoted within one line of a message that has its own hint.
        let line = text.replace("\nhint: ", "; ");
        *text = line.chars().take(TEXT_MAX).map(printable).collect();
    }
    Ok(report)
}

/// Makes both nodes delete a replicated volume. The caller releases its claim afterwards.
pub(super) fn remove(draft: &mut Draft, volume: &str) -> Result<()> {
    let state = draft.state();
    let step = volume_replication::remove_volume(state, volume, state.time()).map_err(refused)?;
    Ok(draft.add(step)?)
}

/// Refuses to choose a copy of a replicated volume by hand.
pub(super) fn check_pin(state: &State, volume: &str) -> Result<()> {
    if state.replication_group_of(volume).is_none() {
        return Ok(());
    }

    refuse(
        &format!("volume {volume:?} is replicated"),
        &format!("select its node with `swarmctl volume promote {volume} NODE`"),
    )
}

/// Reports what is wrong with the replication of a volume.
pub(super) fn problem(state: &State, volume: &str, users: &Users) -> Option<pb::VolumeProblem> {
    let problem = |subject: String, Refusal { cause, hint }| pb::VolumeProblem {
        kind: "replication".to_owned(),
        message: format!("{subject}: {cause}"),
        hint,
    };

    if let Some(group) = state.replication_group_of(volume) {
        let found = volume_replication::status(state, group).problem?;
        return Some(problem(format!("replicated volume {volume:?}"), found));
    }

    let mut tasks = users.tasks.iter().map(|user| user.task);
    let found = tasks.find_map(|task| volume_replication::single_copy(state, task, volume))?;
    Some(problem(format!("volume {volume:?} has one copy"), found))
}

/// The remedy for a task that waits for a replicated volume.
pub(super) fn remedy(state: &State, volume: &str) -> String {
    let problem = match state.replication_group_of(volume) {
        Some(group) => volume_replication::status(state, group).problem,
        None => volume_replication::creation_obstacle(state, volume),
    };

    match problem {
        Some(problem) => format!("{}; {}", problem.cause, problem.hint),
        None => "wait for the nodes of the volume".to_owned(),
    }
}
