//! Handles the requests about removed volumes. `volume_operations::removal` has their rules.
//!
//! Clients of every release delete a local volume with a request to the engine of its node, which
//! passes the leader. [`Deletion`] recognizes that request, so that the leader can start a removal
//! instead. See `design/undelete.md`.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_state::{Action, Draft, Kind, State, Step};
use types::access::{Login, Role};
use types::claim::is_volume_name;
use types::removal::{LIST_HINT, NOW_QUERY, PERIOD_MAX, SpareState, is_spare, removal_of_spare};
use types::{Cluster, Entropy, NodeId, Operation, OperationId, Timestamp};
use volume_operations::removal::{self, NoUndo, SpareNews, VolumeCopy};
use wire::swarm::v1 as pb;
use wire::swarm::v1::report_spare_request::News;

use super::backup::refused;
use super::{Result, refuse};
use crate::crud;
use crate::error::ControlError;

/// Maximum number of volumes in one request to undelete.
const VOLUMES_MAX: usize = 32;

/// Maximum number of removed volumes that nodes can add to the cluster state by themselves.
const ADOPTED_MAX: usize = 5_000;

/// Maximum size of the record that a node reports for a spare.
const RECORD_BYTES_MAX: usize = 64 << 10;

/// The number of characters of an operation's ID in the name of the spare of a restore.
const RESTORE_ID_LEN: usize = 8;

/// Who removes or undeletes a volume.
#[derive(Debug, Clone, Default)]
pub struct Requester {
    /// The name of the user; empty for a caller without one.
    name: String,
    is_deployer: bool,
}

impl Requester {
    /// Looks up the caller with this credential.
    pub fn of(state: &State, login: Option<Login>, now: Timestamp) -> Self {
        match login.and_then(|login| state.user_of(login, now)) {
            Some(user) => {
                Self { name: user.annotations.name.clone(), is_deployer: user.role != Role::Admin }
            }
            None => Self { name: String::new(), is_deployer: login.is_some() },
        }
    }
}

/// A request to an engine to delete a volume, whose data must be kept.
#[derive(Debug, Clone)]
pub struct Deletion {
    volume: String,
    node: NodeId,
    requester: Requester,
}

impl Deletion {
    /// Returns `None` for a request that may go to the engine of `node` as it is.
    ///
    /// # Errors
    /// If the engine would delete the files of a replicated volume in both copies.
    pub fn of(
        state: &State,
        request: &pb::EngineRequest,
        node: NodeId,
        requester: Requester,
    ) -> Result<Option<Self>> {
        let is_deletion = request.method == "DELETE" && request.task_id.is_empty();
        let name = request.operation.strip_prefix("volumes/").filter(|name| is_volume_name(name));
        let (true, Some(volume)) = (is_deletion, name) else {
            return Ok(None);
        };

        if state.replication_group_of(volume).is_some_and(|group| group.spec.involves(node)) {
            return refuse(
                &format!("volume {volume:?} is replicated"),
                "its two copies can only be removed together",
            );
        }

        let is_given_up = request.query == NOW_QUERY || is_spare(volume) || is_of_restore(volume);
        if (is_given_up && !requester.is_deployer) || no_undo(state, volume, node).is_some() {
            return Ok(None);
        }
        Ok(Some(Self { volume: volume.to_owned(), node, requester }))
    }

    /// Starts the removal. The inner error says why the volume is in use.
    pub fn start(
        &self,
        draft: &mut Draft,
        id: OperationId,
    ) -> Result<std::result::Result<(), String>> {
        let state = draft.state();
        match removal::start(state, id, copy(state, &self.volume, self.node), &self.requester.name)
        {
            Ok(actions) => Ok(Ok(draft.add(Step::together(actions))?)),
            Err(refusal) => Ok(Err(refusal.cause)),
        }
    }
}

/// Whether a volume has the data from before a restore. An admin removes it to get the space back.
fn is_of_restore(volume: &str) -> bool {
    volume.rsplit_once(".before-").is_some_and(|(_, id)| id.len() == RESTORE_ID_LEN)
}

fn copy<'a>(state: &State, volume: &'a str, node: NodeId) -> VolumeCopy<'a> {
    VolumeCopy { volume, node, stack: access::stack_of_volume(state, volume) }
}

/// Returns why the removal of a volume from a node could not be undone.
fn no_undo(state: &State, volume: &str, node: NodeId) -> Option<NoUndo> {
    removal::no_undo(state, copy_to_keep(state, volume, node))
}

/// Returns why a user must not count on undoing the removal of a volume from a node.
pub(super) fn no_promise(state: &State, volume: &str, node: NodeId) -> Option<NoUndo> {
    removal::no_promise(state, copy_to_keep(state, volume, node))
}

/// The primary stands for both copies of a replicated volume.
fn copy_to_keep<'a>(state: &State, volume: &'a str, node: NodeId) -> VolumeCopy<'a> {
    let group = state.replication_group_of(volume).filter(|group| group.spec.involves(node));
    copy(state, volume, group.map_or(node, |group| group.spec.primary))
}

/// Handles `Volumes/Release`. The primary of a replicated volume first parks its data, and
/// `finish` releases it.
pub fn release(
    draft: &mut Draft,
    request: &pb::ReleaseVolumeRequest,
    requester: &Requester,
    entropy: &mut dyn Entropy,
) -> Result<pb::ReleaseVolumeResponse> {
    let state = draft.state().clone();
    let name = request.name.as_str();
    if let Some(id) = removal_of_spare(name).filter(|_| request.now) {
        let discard = removal::discard(&state, id).map_err(refused)?;
        if !request.dry_run {
            crud::run(draft, discard)?;
        }
        return Ok(pb::ReleaseVolumeResponse::default());
    }

    let is_whole = request.node_id.is_empty() && !request.now && !request.dry_run;
    let primary = state.replication_group_of(name).map(|group| group.spec.primary);
    // Users remove a volume by force when both of its copies are broken.
    let can_save = |node: &NodeId| {
        no_undo(&state, name, *node).is_none()
            && (!request.force || removal::is_served(&state, name, *node))
    };
    let Some(primary) = primary.filter(|node| is_whole && can_save(node)) else {
        super::release(draft, request)?;
        return Ok(pb::ReleaseVolumeResponse::default());
    };

    // The removal must not begin unless the release would succeed.
    super::release(&mut draft.clone(), request)?;
    let id = OperationId::random(entropy);
    let actions = removal::start(&state, id, copy(&state, name, primary), &requester.name);
    draft.add(Step::together(actions.map_err(refused)?))?;

    let kept_until_ns = state.wall_time(state.time()).plus(state.keep_removed()).0;
    Ok(pb::ReleaseVolumeResponse { operation_id: id.to_string(), kept_until_ns })
}

/// Releases a replicated volume whose removal has just parked its data.
pub(super) fn finish(draft: &mut Draft, done: &Operation) -> Result<()> {
    let group = draft.state().replication_group_of(&done.volume);
    let was_replicated = done.as_removal().is_some_and(|removal| removal.was_protected);
    if !was_replicated || group.is_none_or(|group| group.spec.primary != done.node) {
        return Ok(());
    }

    let name = done.volume.clone();
    super::release(draft, &pb::ReleaseVolumeRequest { name, force: true, ..Default::default() })
}

/// Ends the removals that wait for nodes which are down, because their copies are being released.
pub(super) fn abandon(draft: &mut Draft, volume: &str, nodes: &BTreeSet<NodeId>) -> Result<()> {
    let state = draft.state().clone();
    for operation in state.operations_replacing(volume) {
        let is_stuck = nodes.contains(&operation.node) && state.is_node_lost(operation.node);
        if is_stuck && operation.as_removal().is_some() {
            crud::run(draft, volume_operations::cancel(&state, operation).map_err(refused)?)?;
        }
    }
    Ok(())
}

/// Returns the removed volumes that can come back, newest first.
pub fn list(state: &State) -> Vec<pb::RemovedVolume> {
    let mut all: Vec<_> = state
        .removed_volumes()
        .filter(|(_, removal)| removal.can_be_undone())
        .map(|(record, removal)| pb::RemovedVolume {
            name: record.volume.clone(),
            id: record.id.to_string(),
            spare: types::removal::spare_name(&record.volume, record.id),
            node_id: record.node.to_string(),
            hostname: state.node_name(record.node),
            user: removal.user.clone(),
            removed_at_ns: state.wall_time(removal.removed_at).0,
            kept_until_ns: state.wall_time(removal.kept_until()).0,
            bytes: record.outcome.total_bytes,
        })
        .collect();
    all.sort_by_key(|volume| std::cmp::Reverse(volume.removed_at_ns));
    all
}

/// Starts to bring removed volumes back.
pub fn undelete(
    draft: &mut Draft,
    request: &pb::UndeleteVolumesRequest,
    requester: &Requester,
    entropy: &mut dyn Entropy,
) -> Result<pb::UndeleteVolumesResponse> {
    let state = draft.state().clone();
    let distinct: BTreeSet<_> = request.names.iter().collect();
    if distinct.len() != request.names.len() || !(1..=VOLUMES_MAX).contains(&distinct.len()) {
        let text = format!("name 1 to {VOLUMES_MAX} volumes, each only once");
        return Err(ControlError::Argument(text));
    }
    check_ids(&state, request)?;

    let chosen: std::result::Result<Vec<_>, _> =
        request.names.iter().map(|name| removal::choose(&state, name, &request.ids)).collect();
    let operations = removal::start_undeletes(
        &state,
        &chosen.map_err(refused)?,
        (&requester.name, !requester.is_deployer),
        |volume| access::stack_of_volume(&state, volume),
        entropy,
    )
    .map_err(refused)?;

    let operation_ids = operations.iter().map(|operation| operation.id.to_string()).collect();
    for operation in operations {
        let mut actions = removal::end_backups(&state, &operation.volume, operation.node);
        actions.push(Action::Create(operation.into()));
        draft.add(Step::together(actions))?;
    }
    Ok(pb::UndeleteVolumesResponse { operation_ids })
}

/// Refuses an ID that selects nothing, so that a typo does not bring other data back.
fn check_ids(state: &State, request: &pb::UndeleteVolumesRequest) -> Result<()> {
    if request.ids.len() > VOLUMES_MAX {
        return Err(ControlError::Argument(format!("name up to {VOLUMES_MAX} IDs")));
    }

    let mut candidates = list(state);
    candidates.retain(|volume| request.names.contains(&volume.name));
    let selects = |prefix: &String| {
        !prefix.is_empty() && candidates.iter().any(|volume| volume.id.starts_with(prefix))
    };
    match request.ids.iter().find(|prefix| !selects(prefix)) {
        None => Ok(()),
        Some(prefix) => {
            refuse(&format!("no removal of these volumes has the ID {prefix:?}"), LIST_HINT)
        }
    }
}

/// Sets how long the volumes that are removed from now on are kept. Returns whether that changes.
pub fn set_period(draft: &mut Draft, period: Duration) -> Result<bool> {
    let state = draft.state().clone();
    let cluster =
        state.cluster().ok_or_else(|| ControlError::not_found(Kind::Cluster, "default"))?;
    if period > PERIOD_MAX {
        return Err(ControlError::Argument("removed volumes can be kept for up to a year".into()));
    }
    if period == state.keep_removed() {
        return Ok(false);
    }

    let cluster = Cluster { keep_removed: Some(period), ..Cluster::clone(cluster) };
    crud::run(draft, Action::Update(cluster.into()))?;
    Ok(true)
}

/// Returns the spares that a node should have, and what is to become of them.
pub(super) fn orders(state: &State, node: NodeId) -> Vec<pb::SpareOrder> {
    let on_node = state.removed_volumes().filter(|(record, _)| record.node == node);
    on_node
        .filter(|(_, removal)| removal.spare != SpareState::Lost)
        .map(|(record, removal)| pb::SpareOrder {
            name: types::removal::spare_name(&record.volume, record.id),
            state: pb::removal_record::Spare::from(removal.spare).into(),
            is_in_use: removal::is_being_undeleted(state, record.id),
            is_measured: record.outcome.total_bytes > 0,
        })
        .collect()
}

/// Records what a node says about one of its spares.
pub fn report_spare(
    draft: &mut Draft,
    node: NodeId,
    request: pb::ReportSpareRequest,
) -> Result<()> {
    let state = draft.state().clone();
    let invalid = || ControlError::Argument("invalid report about a removed volume".to_owned());
    let id = removal_of_spare(&request.name).ok_or_else(invalid)?;

    let news = match request.news.ok_or_else(invalid)? {
        News::Bytes(bytes) => SpareNews::Size(bytes),
        News::Evicted(_) => SpareNews::Evicted,
        News::Gone(_) => SpareNews::Gone,
        News::Found(found) => {
            SpareNews::Found(Box::new(read_found(&state, found).ok_or_else(invalid)?))
        }
    };
    let actions = removal::report_spare(&state, node, id, news);
    actions.into_iter().try_for_each(|action| crud::run(draft, action))
}

/// Reads the record beside a spare, unless the cluster state must not store it.
fn read_found(state: &State, found: pb::SpareRecord) -> Option<Operation> {
    let is_own = state.cluster().is_some_and(|cluster| cluster.id.to_string() == found.cluster_id);
    let is_bounded = prost::Message::encoded_len(&found) <= RECORD_BYTES_MAX
        && state.removed_volumes().count() < ADOPTED_MAX;
    let mut record = Operation::try_from(found.removal?).ok()?;

    let types::operation::OperationKind::Removal(removal) = &mut record.work else {
        return None;
    };
    removal.user.retain(|character| !types::text::is_control(character));
    // What the machine has brought from another cluster is listed, but only for admins to take.
    if !is_own {
        removal.stack = None;
        removal.claims.clear();
    }
    (is_bounded && is_volume_name(&record.volume)).then_some(record)
}

/// Refuses to remove a node that keeps the data of a removed volume, which could still come back.
/// A node that has left cannot return, and has named that data.
pub(crate) fn check_node_removal(state: &State, node: &types::Node) -> Result<()> {
    let mut removed = state.removed_volumes();
    let kept = removed.find(|(record, removal)| record.node == node.id && removal.can_be_undone());
    let Some((record, _)) = kept.filter(|_| node.status.message != types::message::HAS_LEFT) else {
        return Ok(());
    };

    refuse(
        &format!("the node keeps the removed volume {}, which can be undeleted", record.volume),
        &format!("{}; to give up those of this node, use --force", types::removal::LIST_HINT),
    )
}
