//! Handles the requests of `swarm.v1.Backups`: backups, restores and moves of volumes. The crate
//! `volume-operations` has their rules.
//!
//! A client calls [`start`], which stores an operation. Its node receives that in its [`orders`],
//! does the work, and calls [`report`] after each phase. See `design/backups.md`.

mod order;
mod target;

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_state::{Draft, Kind, State, Step};
use types::backup::{
    CLUSTER_REPOSITORY, Method, PAUSE_MAX, REPOSITORIES_MAX, SNAPSHOTS_MAX, volume_of_repository,
};
use types::claim::{PIN_LABEL, is_volume_name};
use types::generation::COPY_RECORDS_MAX;
use types::operation::{OperationKind, OperationOutcome, Phase};
use types::writer::{ServiceImage, WRITERS_MAX};
use types::{Entropy, NodeId, Operation, OperationId, ServiceSpec, Timestamp};
use volume_operations::{
    BackupSettings, MoveRequest, OperationRequest, Refusal, RequestKind, RestoreRequest,
    empty_backups,
};
use wire::swarm::v1 as pb;
use wire::swarm::v1::start_operation_request::Kind as WireKind;

pub use self::order::{arriving, orders};
pub use self::target::{add_target, kit, list_targets, remove_target, repository, update_target};
use super::CheckMode;
use crate::crud;
use crate::error::ControlError;

/// Maximum length of a text that a node reports, in characters.
const TEXT_MAX: usize = 2_000;

/// Length of a snapshot ID, and the maximum stored length of a snapshot's host name.
const SNAPSHOT_ID_LEN: usize = 64;

/// Maximum number of volumes in one request for a backup or a restore.
const VOLUMES_MAX: usize = 32;

/// Maximum size of the images that the snapshots of one listing name together.
const LISTED_IMAGES_BYTES_MAX: usize = 192 << 10;

type Result<T> = std::result::Result<T, ControlError>;

/// Returns the error for an operation that the rules refuse.
pub fn refused(Refusal { cause, hint }: Refusal) -> ControlError {
    ControlError::Precondition(format!("{cause}\nhint: {hint}"))
}

fn refuse<T>(cause: String, hint: &str) -> Result<T> {
    Err(refused(Refusal { cause, hint: hint.to_owned() }))
}

fn invalid<T>(text: String) -> Result<T> {
    Err(ControlError::Argument(text))
}

/// Rejects a spec whose backup labels are invalid, are on an unpinned volume, or name an unknown
/// backup target.
pub(crate) fn check(state: &State, spec: &ServiceSpec, mode: CheckMode) -> Result<()> {
    for mount in volume_claims::named_volumes(spec) {
        let volume = &mount.source;
        let settings = BackupSettings::of(&spec.annotations.name, mount)
            .or_else(|why| invalid(format!("volume {volume:?}: {why}")))?;
        let Some(BackupSettings { target, .. }) = settings else {
            continue;
        };

        if spec.mode.is_global() || mount.volume_flag(PIN_LABEL) == Some(false) {
            let cause = format!("volume {volume:?} is not pinned, so it cannot be backed up");
            return refuse(cause, "use a replicated service, and leave out x-pin: false");
        }

        if mode == CheckMode::Online
            && !state.target(&target).is_some_and(|target| target.is_confirmed)
        {
            let cause = format!("backup target {target:?} of volume {volume:?} does not exist");
            return refuse(cause, "add the target first, or correct its name");
        }
    }
    Ok(())
}

/// Starts an operation.
pub fn start(
    draft: &mut Draft,
    request: &pb::StartOperationRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::OperationStatus> {
    if request.kind() == WireKind::Move {
        return start_move(draft, request, OperationId::random(entropy));
    }
    if !request.other_volumes.is_empty() {
        return start_together(draft, request, entropy);
    }

    let state = draft.state();

    // The wire format has 0 and the empty string for what is not set.
    let has_slot = request.slot > 0 && !request.volume.is_empty();
    let request = OperationRequest {
        volume: parse_volume_name(&request.volume)?.unwrap_or_default(),
        slot: has_slot.then_some(request.slot),
        target: Some(request.target.clone()).filter(|name| !name.is_empty()),
        kind: parse_request_kind(request)?,
    };
    check_group(state, &request)?;

    let id = OperationId::random(entropy);
    let actions = volume_operations::start(state, id, request).map_err(refused)?;
    draft.add(Step::together(actions))?;
    status_of(draft.state(), id)
}

/// Refuses a restore on another node that would leave a task's volumes on different nodes.
fn check_group(state: &State, request: &OperationRequest) -> Result<()> {
    let Some(other) = volume_operations::separated_by(state, request) else {
        return Ok(());
    };

    let volume = &request.volume;
    let host = crate::hint::node(state, other.node);
    let cause = format!(
        "volume {volume:?} must be on the same node as volume {:?}, which is on node {host}",
        other.volume
    );

    if state.claims_of(volume).any(|claim| claim.node == other.node) {
        Err(ControlError::SplitsGroup(format!(
            "{cause}\nhint: move the volumes to the new node first, and then restore"
        )))
    } else {
        refuse(cause, &format!("restore it with --node {host}"))
    }
}

/// Starts the operations of several volumes in one transaction. Backups then share one pause, and
/// restores form a batch.
fn start_together(
    draft: &mut Draft,
    request: &pb::StartOperationRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::OperationStatus> {
    let mut single_request = request.clone();
    let others = std::mem::take(&mut single_request.other_volumes);
    let mut snapshots = std::mem::take(&mut single_request.other_snapshots).into_iter();
    let is_restore = request.kind() == WireKind::Restore;
    if is_restore && (snapshots.len() != others.len() || !request.new_name.is_empty()) {
        return invalid("restore several volumes in place, each from its backup".to_owned());
    }

    let can_name_several = is_restore || request.kind() == WireKind::Backup;
    let names: BTreeSet<_> = others.iter().chain([&request.volume]).collect();
    if !can_name_several || names.iter().any(|name| name.is_empty()) {
        return invalid("only a backup or a restore of volumes can name several".to_owned());
    }
    let has_duplicates = names.len() < others.len() + 1;
    if has_duplicates || names.len() > VOLUMES_MAX {
        return invalid(format!("name up to {VOLUMES_MAX} volumes, each only once"));
    }

    let mut first = start(draft, &single_request, entropy)?;
    for volume in others {
        single_request.volume = volume;
        if is_restore {
            single_request.snapshot = snapshots.next().unwrap_or_default();
            // The slot selects a copy of the first volume. An image volume has only one.
            single_request.slot = 0;
        }
        let other = start(draft, &single_request, entropy)?;

        let operations = draft.state().operations();
        if crud::find(operations, &other.id)?.node != crud::find(operations, &first.id)?.node {
            let cause = format!(
                "volume {:?} is on node {}, but volume {:?} is on node {}",
                first.volume, first.hostname, other.volume, other.hostname
            );
            let verb = if is_restore { "restore" } else { "back up" };
            return refuse(cause, &format!("{verb} the volumes of each node separately"));
        }
        first.other_ids.push(other.id);
    }
    Ok(first)
}

fn start_move(
    draft: &mut Draft,
    request: &pb::StartOperationRequest,
    id: OperationId,
) -> Result<pb::OperationStatus> {
    let request = MoveRequest {
        volume: parse_volume_name(&request.volume)?.unwrap_or_default(),
        slot: Some(request.slot).filter(|slot| *slot > 0),
        to: parse_node_id(&request.node_id)?,
        avoided: request
            .avoided_node_ids
            .iter()
            .map(|id| crud::parse_id::<types::Node>(id))
            .collect::<Result<_>>()?,
    };

    let create = volume_operations::start_move(draft.state(), id, &request).map_err(refused)?;
    crud::run(draft, create)?;
    status_of(draft.state(), id)
}

/// Returns `None` for an empty name.
fn parse_volume_name(name: &str) -> Result<Option<String>> {
    if name.is_empty() {
        return Ok(None);
    }
    if !is_volume_name(name) || types::removal::is_spare(name) {
        return invalid(format!("invalid volume name {name:?}"));
    }
    Ok(Some(name.to_owned()))
}

/// Returns `None` for an empty ID.
fn parse_node_id(id: &str) -> Result<Option<NodeId>> {
    if id.is_empty() {
        return Ok(None);
    }
    crud::parse_id::<types::Node>(id).map(Some)
}

/// Rejects a text that cannot begin the ID of a snapshot.
pub(crate) fn check_snapshot_id(id: &str) -> Result<()> {
    if id.len() > SNAPSHOT_ID_LEN || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return invalid(format!("invalid backup ID {id:?}"));
    }
    Ok(())
}

fn parse_request_kind(request: &pb::StartOperationRequest) -> Result<RequestKind> {
    let snapshot = &request.snapshot;
    check_snapshot_id(snapshot)?;

    let pause = Duration::from_secs(request.max_pause_secs);
    if pause > PAUSE_MAX {
        return invalid(format!("a pause can last {}s at most", PAUSE_MAX.as_secs()));
    }

    let has_volume = !request.volume.is_empty();
    Ok(match request.kind() {
        WireKind::Check if !has_volume => RequestKind::Check,
        WireKind::List => RequestKind::List,
        WireKind::Backup if request.live => RequestKind::Backup(Some(Method::Live)),
        WireKind::Backup if pause.is_zero() => RequestKind::Backup(None),
        WireKind::Backup => RequestKind::Backup(Some(Method::Snapshot(pause))),
        WireKind::Restore if has_volume => RequestKind::Restore(RestoreRequest {
            snapshot: snapshot.to_ascii_lowercase(),
            new_name: parse_volume_name(&request.new_name)?,
            node: parse_node_id(&request.node_id)?,
            abandoned: parse_node_id(&request.abandoned_node_id)?,
        }),
        WireKind::Verify => RequestKind::Verify {
            prefix: snapshot.to_ascii_lowercase(),
            node: parse_node_id(&request.node_id)?,
        },
        _ => return invalid("unknown kind of operation".to_owned()),
    })
}

/// Cancels the operation whose ID begins with a prefix.
pub fn cancel(draft: &mut Draft, prefix: &str) -> Result<pb::OperationStatus> {
    let state = draft.state().clone();
    let found: Vec<_> = state.operations().by_id_prefix(prefix).take(2).collect();
    let operation = match found[..] {
        [only] if !prefix.is_empty() => only,
        [_, _] => return invalid(format!("several operations begin with {prefix:?}")),
        _ => return Err(ControlError::not_found(Kind::Operation, prefix)),
    };

    crud::run(draft, volume_operations::cancel(&state, operation).map_err(refused)?)?;
    status_of(draft.state(), operation.id)
}

/// Advances an operation according to its node's report.
pub fn report(
    draft: &mut Draft,
    node: NodeId,
    request: pb::ReportOperationRequest,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    let operation = crud::find(draft.state().operations(), &request.id)?;
    if !operation.involves(node) {
        let text = "the operation belongs to another node";
        return Err(ControlError::Forbidden(text.to_owned()));
    }

    let phase = request.phase().into();
    let mut outcome = truncate_outcome(request.outcome.unwrap_or_default().into());

    // Only a listing needs these names, and only managers list.
    if !matches!(operation.work, OperationKind::List) {
        for snapshot in &mut outcome.snapshots {
            snapshot.inner_volumes.clear();
        }
        outcome.repositories.clear();
    }

    let operation = operation.clone();
    let actions =
        volume_operations::report(draft.state(), (&operation, node), (phase, outcome), entropy);
    let has_succeeded = phase == Phase::Done && !actions.is_empty();
    actions.into_iter().try_for_each(|action| crud::run(draft, action))?;

    if has_succeeded { super::removal::finish(draft, &operation) } else { Ok(()) }
}

/// Returns the empty backups for whose volumes a node must report when they get data.
pub(super) fn empty_backups(state: &State, node: NodeId) -> Vec<pb::EmptyBackup> {
    let watched = empty_backups::watched_by(state, node).take(COPY_RECORDS_MAX);
    watched
        .map(|backup| pb::EmptyBackup { id: backup.id.to_string(), volume: backup.volume.clone() })
        .collect()
}

/// Stores that the volumes of some of those backups have data now.
pub(super) fn report_outgrown(draft: &mut Draft, node: NodeId, ids: &[String]) -> Result<()> {
    for id in ids.iter().take(COPY_RECORDS_MAX).filter_map(|id| id.parse().ok()) {
        if let Some(action) = empty_backups::outgrow(draft.state(), node, id) {
            crud::run(draft, action)?;
        }
    }
    Ok(())
}

/// Checks that a node takes part in an active move. Returns the move's ID, and whether the node is
/// its source.
pub fn authorize_transfer(state: &State, id: &str, node: NodeId) -> Result<(OperationId, bool)> {
    let operation = crud::find(state.operations(), id)?;
    match operation.as_move() {
        Some(moved) if operation.is_active() && operation.involves(node) => {
            Ok((operation.id, moved.from == node))
        }
        _ => Err(ControlError::Forbidden(
            "the operation is not an active move of this node".to_owned(),
        )),
    }
}

fn truncate(text: &mut String, chars_max: usize) {
    *text = text.chars().take(chars_max).collect();
}

/// Limits what a node's report can add to the cluster state.
fn truncate_outcome(mut outcome: OperationOutcome) -> OperationOutcome {
    truncate(&mut outcome.message, TEXT_MAX);
    truncate(&mut outcome.previous, TEXT_MAX);

    outcome
        .repositories
        .retain(|path| path == CLUSTER_REPOSITORY || volume_of_repository(path).is_some());
    outcome.repositories.truncate(REPOSITORIES_MAX);

    let excess = outcome.snapshots.len().saturating_sub(SNAPSHOTS_MAX);
    outcome.snapshots.drain(..excess);
    if let Some(last_good) = &mut outcome.history.last_good {
        last_good.images.clear();
    }
    for snapshot in outcome.snapshots.iter_mut().chain(outcome.history.last_good.as_deref_mut()) {
        truncate(&mut snapshot.id, SNAPSHOT_ID_LEN);
        truncate(&mut snapshot.architecture, SNAPSHOT_ID_LEN);
        truncate(&mut snapshot.host, SNAPSHOT_ID_LEN);
        truncate(&mut snapshot.origin, SNAPSHOT_ID_LEN);
        snapshot.inner_volumes.retain(|name| is_volume_name(name));
        snapshot.inner_volumes.truncate(VOLUMES_MAX);
    }

    // The oldest snapshots of a very long listing go without their images.
    let mut bytes = 0;
    for snapshot in outcome.snapshots.iter_mut().rev() {
        snapshot.images.retain(ServiceImage::is_valid);
        snapshot.images.truncate(WRITERS_MAX);

        let sizes = snapshot.images.iter().map(|entry| entry.service.len() + entry.image.len());
        bytes += sizes.sum::<usize>();
        if bytes > LISTED_IMAGES_BYTES_MAX {
            snapshot.images.clear();
        }
    }
    outcome
}

pub(crate) fn status_of(state: &State, id: OperationId) -> Result<pb::OperationStatus> {
    let operation =
        state.operations().get(id).ok_or_else(|| ControlError::not_found(Kind::Operation, id))?;
    Ok(describe_operation(state, operation))
}

fn describe_operation(state: &State, operation: &Operation) -> pb::OperationStatus {
    let moved = operation.as_move();
    let volumes = moved.into_iter().flat_map(|moved| moved.volumes());
    let claim = state.claim(&operation.volume, operation.slot);
    let mut outcome = operation.outcome.clone();
    if let Some(wait) = crate::member_sets::wait_of_operation(state, operation) {
        outcome.message = wait.to_string();
    }

    pb::OperationStatus {
        origin: claim.map(|claim| claim.origin()).unwrap_or_default(),
        warning: volume_operations::architecture_warning(state, operation).unwrap_or_default(),
        source_hostname: moved.map(|moved| state.node_name(moved.from)).unwrap_or_default(),
        moved_volumes: volumes.map(str::to_owned).collect(),
        id: operation.id.to_string(),
        kind: operation.work.name().to_owned(),
        volume: operation.volume.clone(),
        slot: operation.slot,
        target: operation.target.clone(),
        hostname: state.node_name(operation.node),
        phase: pb::OperationPhase::from(operation.phase).into(),
        outcome: Some((&outcome).into()),
        created_at_ns: state.wall_time(operation.meta.created_at).0,
        other_ids: Vec::new(),
        known_since_ns: known_since(state, &operation.target).0,
    }
}

/// Returns the time after which the cluster state has known every volume that was backed up to a
/// target. If such a volume is gone, a user has removed it.
fn known_since(state: &State, target: &str) -> types::Timestamp {
    let added = state.target(target).map(|target| target.meta.created_at);

    // A recovery forgets volumes. It changes the cluster's record, so it is no later than this.
    let whole_since = state.cluster().map(|cluster| {
        if cluster.recoveries > 0 { cluster.meta.updated_at } else { cluster.meta.created_at }
    });
    state.wall_time(added.max(whole_since).unwrap_or(state.time()))
}

/// One operation, or all backups and restores.
pub fn operations(state: &State, id: &str) -> Result<Vec<pb::OperationStatus>> {
    if !id.is_empty() {
        return Ok(vec![describe_operation(state, crud::find(state.operations(), id)?)]);
    }

    let shown = state
        .operations()
        .iter()
        .filter(|operation| !matches!(operation.work, OperationKind::Check | OperationKind::List))
        // The history of a stack shows the operations of its releases.
        .filter(|operation| operation.is_active() || operation.release().is_none())
        // `volume ls --removed` shows what a removal has kept.
        .filter(|operation| operation.is_active() || operation.as_removal().is_none());
    Ok(shown.map(|operation| describe_operation(state, operation)).collect())
}

/// Returns the backup health of everything that has a schedule or was backed up.
pub fn health(state: &State, now: Timestamp) -> Vec<pb::BackupHealth> {
    let all = volume_operations::health(state, now).into_iter();
    all.map(|health| describe_health(state, health, now)).collect()
}

fn describe_health(
    state: &State,
    health: volume_operations::BackupStatus,
    now: Timestamp,
) -> pb::BackupHealth {
    // A deployer cannot change the retention of default backups, so nothing holds them.
    let change = if health.is_default {
        None
    } else {
        volume_operations::SettingsChange::of(state, &health.volume)
    };
    let held_until = change.and_then(|change| change.held_until(state.cluster_time(now)));
    let (problem, message) = health
        .problem
        .map(|problem| (problem.kind.to_owned(), problem.message))
        .unwrap_or_default();
    let claim = state.claim(&health.volume, health.slot);

    pb::BackupHealth {
        node_id: claim.map_or_default(|claim| claim.node.to_string()),
        is_default: health.is_default,
        last_bytes: health.last_bytes,
        volume: health.volume,
        slot: health.slot,
        target: health.target,
        cron: health.cron,
        retention: health.retention.map(|kept| kept.to_string()).unwrap_or_default(),
        floor: health.floor.map(|kept| kept.to_string()).unwrap_or_default(),
        held_until_ns: held_until.map_or(0, |end| state.wall_time(end).0),
        last_success_ns: health.last_success.unwrap_or_default().0,
        last_check_ns: health.last_check.unwrap_or_default().0,
        last_verified_ns: health.last_verified.unwrap_or_default().0,
        problem,
        message,
    }
}
