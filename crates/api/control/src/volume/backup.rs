//! Handles the requests of `swarm.v1.Backups`: backups, restores and moves of volumes. The crate
//! `volume-operations` has their rules.

mod target;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Draft, Kind, State, Step};
use types::backup::{Method, PAUSE_MAX, SNAPSHOTS_MAX};
use types::claim::{PIN_LABEL, is_volume_name};
use types::level::{BACKUP_CHECKS, BACKUPS};
use types::operation::{OperationKind, OperationOutcome};
use types::{ContainerSpec, Entropy, NodeId, Operation, OperationId, ServiceSpec, Timestamp};
use volume_operations::{
    BackupSettings, MoveRequest, OperationRequest, Refusal, RequestKind, RestoreRequest,
};
use wire::swarm::v1 as pb;
use wire::swarm::v1::start_operation_request::Kind as WireKind;

pub use self::target::{add_target, list_targets, remove_target, repository, update_target};
use crate::crud;
use crate::error::ControlError;

/// Maximum length of a text that a node reports, in characters.
const TEXT_MAX: usize = 2_000;

/// Length of a snapshot ID, and the maximum stored length of a snapshot's host name.
const SNAPSHOT_ID_LEN: usize = 64;

/// Maximum number of volumes in one request for a backup.
const VOLUMES_MAX: usize = 32;

type Result<T> = std::result::Result<T, ControlError>;

pub(crate) fn refused(Refusal { cause, hint }: Refusal) -> ControlError {
    ControlError::Precondition(format!("{cause}\nhint: {hint}"))
}

fn refuse<T>(cause: String, hint: &str) -> Result<T> {
    let hint = hint.to_owned();
    Err(refused(Refusal { cause, hint }))
}

fn invalid<T>(text: String) -> Result<T> {
    Err(ControlError::Argument(text))
}

/// Rejects a spec whose backup labels are invalid, are on an unpinned volume, or name an unknown
/// backup target.
pub(crate) fn check(state: &State, spec: &ServiceSpec) -> Result<()> {
    for mount in volume_claims::named_volumes(spec) {
        let volume = &mount.source;
        let settings = BackupSettings::of(&spec.annotations.name, mount);
        let settings = settings.or_else(|why| invalid(format!("volume {volume:?}: {why}")))?;
        let Some(BackupSettings { target, .. }) = settings else {
            continue;
        };
        crud::require_level(state, BACKUPS, "a backup")?;
        if spec.mode.is_global() || mount.volume_flag(PIN_LABEL) == Some(false) {
            let cause = format!("volume {volume:?} is not pinned, so it cannot be backed up");
            return refuse(cause, "use a replicated service, and leave out x-pin: false");
        }
        // Skip the check of the target in a dry run without a cluster, whose state has no nodes.
        let knows_targets = !state.nodes().is_empty();
        if knows_targets && !state.target(&target).is_some_and(|t| t.is_confirmed) {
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
    crud::require_level(state, BACKUPS, "a backup")?;
    if request.kind() == WireKind::Verify {
        crud::require_level(state, BACKUP_CHECKS, "verifying a backup")?;
    }
    let request = OperationRequest {
        volume: volume_name(&request.volume)?.unwrap_or_default(),
        slot: Some(request.slot).filter(|slot| *slot > 0 && !request.volume.is_empty()),
        target: Some(request.target.clone()).filter(|name| !name.is_empty()),
        kind: request_kind(request)?,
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
    let (volume, host) = (&request.volume, crate::hint::node(state, other.node));
    let cause = format!(
        "volume {volume:?} must be on the same node as volume {:?}, which is on node {host}",
        other.volume
    );
    if state.claims_of(volume).any(|own| own.node == other.node) {
        Err(ControlError::SplitsGroup(format!(
            "{cause}\nhint: move the volumes to the new node first, and then restore"
        )))
    } else {
        refuse(cause, &format!("restore it with --node {host}"))
    }
}

/// Starts the backups of several volumes in one transaction, so that they share one pause.
fn start_together(
    draft: &mut Draft,
    request: &pb::StartOperationRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::OperationStatus> {
    let mut one = request.clone();
    let others = std::mem::take(&mut one.other_volumes);
    let names: BTreeSet<_> = others.iter().chain([&request.volume]).collect();
    if request.kind() != WireKind::Backup || names.iter().any(|name| name.is_empty()) {
        return invalid("only a backup of volumes can name several".to_owned());
    }
    if names.len() <= others.len() || names.len() > VOLUMES_MAX {
        return invalid(format!("name up to {VOLUMES_MAX} volumes, each only once"));
    }
    let mut first = start(draft, &one, entropy)?;
    for volume in others {
        one.volume = volume;
        let other = start(draft, &one, entropy)?;
        let node = |id| crud::find(draft.state().operations(), id).map(|found| found.node);
        if node(&other.id)? != node(&first.id)? {
            let cause = format!(
                "volume {:?} is on node {}, but volume {:?} is on node {}",
                first.volume, first.hostname, other.volume, other.hostname
            );
            return refuse(cause, "back up the volumes of each node separately");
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
    crud::require_level(draft.state(), BACKUPS, "moving a volume")?;
    let node = |id: &String| crud::parse_id::<types::Node>(id);
    let to = Some(&request.node_id).filter(|id| !id.is_empty());
    let request = MoveRequest {
        volume: volume_name(&request.volume)?.unwrap_or_default(),
        slot: Some(request.slot).filter(|slot| *slot > 0),
        to: to.map(node).transpose()?,
        avoided: (request.avoided_node_ids.iter().map(node)).collect::<Result<_>>()?,
    };
    let create = volume_operations::start_move(draft.state(), id, &request).map_err(refused)?;
    crud::run(draft, create)?;
    status_of(draft.state(), id)
}

fn volume_name(name: &str) -> Result<Option<String>> {
    match name {
        "" => Ok(None),
        _ if is_volume_name(name) => Ok(Some(name.to_owned())),
        _ => invalid(format!("invalid volume name {name:?}")),
    }
}

fn request_kind(request: &pb::StartOperationRequest) -> Result<RequestKind> {
    let node = |id: &str| {
        let parsed = (!id.is_empty()).then(|| crud::parse_id::<types::Node>(id));
        parsed.transpose()
    };
    let snapshot = &request.snapshot;
    if snapshot.len() > SNAPSHOT_ID_LEN || !snapshot.bytes().all(|b| b.is_ascii_hexdigit()) {
        return invalid(format!("invalid snapshot ID {snapshot:?}"));
    }
    let pause = Duration::from_secs(request.max_pause_secs);
    if pause > PAUSE_MAX {
        return invalid(format!("a pause can last {}s at most", PAUSE_MAX.as_secs()));
    }
    Ok(match (request.kind(), request.volume.is_empty()) {
        (WireKind::Check, true) => RequestKind::Check,
        (WireKind::List, _) => RequestKind::List,
        (WireKind::Backup, _) if request.live => RequestKind::Backup(Some(Method::Live)),
        (WireKind::Backup, _) => {
            RequestKind::Backup((!pause.is_zero()).then_some(Method::Snapshot(pause)))
        }
        (WireKind::Restore, false) => RequestKind::Restore(RestoreRequest {
            snapshot: snapshot.to_ascii_lowercase(),
            new_name: volume_name(&request.new_name)?,
            node: node(&request.node_id)?,
            abandoned: node(&request.abandoned_node_id)?,
        }),
        (WireKind::Verify, _) => RequestKind::Verify {
            prefix: snapshot.to_ascii_lowercase(),
            node: node(&request.node_id)?,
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
    if draft.state().feature_level() < types::level::COPY_GENERATIONS {
        outcome.snapshots.iter_mut().for_each(|s| s.origin.clear());
    }
    let actions =
        volume_operations::report(draft.state(), (operation, node), (phase, outcome), entropy);
    actions.into_iter().try_for_each(|a| crud::run(draft, a))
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

fn truncate_outcome(mut outcome: OperationOutcome) -> OperationOutcome {
    let cut = |text: &mut String, most: usize| *text = text.chars().take(most).collect();
    cut(&mut outcome.message, TEXT_MAX);
    cut(&mut outcome.previous, TEXT_MAX);
    let excess = outcome.snapshots.len().saturating_sub(SNAPSHOTS_MAX);
    outcome.snapshots.drain(..excess);
    for snapshot in &mut outcome.snapshots {
        cut(&mut snapshot.id, SNAPSHOT_ID_LEN);
        cut(&mut snapshot.host, SNAPSHOT_ID_LEN);
        cut(&mut snapshot.origin, SNAPSHOT_ID_LEN);
    }
    outcome
}

pub(crate) fn status_of(state: &State, id: OperationId) -> Result<pb::OperationStatus> {
    let found = state.operations().get(id);
    let found = found.ok_or_else(|| ControlError::not_found(Kind::Operation, id))?;
    Ok(status(state, found))
}

fn status(state: &State, operation: &Operation) -> pb::OperationStatus {
    let moved = operation.as_move();
    let volumes = moved.into_iter().flat_map(|moved| moved.volumes());
    let claim = state.claim(&operation.volume, operation.slot);
    pb::OperationStatus {
        origin: claim.map(|claim| claim.origin()).unwrap_or_default(),
        source_hostname: moved.map(|m| state.node_name(m.from)).unwrap_or_default(),
        moved_volumes: volumes.map(str::to_owned).collect(),
        id: operation.id.to_string(),
        kind: operation.work.name().to_owned(),
        volume: operation.volume.clone(),
        slot: operation.slot,
        target: operation.target.clone(),
        hostname: state.node_name(operation.node),
        phase: pb::OperationPhase::from(operation.phase).into(),
        outcome: Some((&operation.outcome).into()),
        created_at_ns: operation.meta.created_at.0,
        other_ids: Vec::new(),
    }
}

/// One operation, or all backups and restores.
pub fn operations(state: &State, id: &str) -> Result<Vec<pb::OperationStatus>> {
    if !id.is_empty() {
        return Ok(vec![status(state, crud::find(state.operations(), id)?)]);
    }
    let all = state.operations().iter();
    let shown = all
        .filter(|operation| !matches!(operation.work, OperationKind::Check | OperationKind::List));
    Ok(shown.map(|operation| status(state, operation)).collect())
}

/// Returns the backup health of everything that has a schedule or was backed up.
pub fn health(state: &State, now: Timestamp) -> Vec<pb::BackupHealth> {
    let row = |health: volume_operations::BackupStatus| {
        let problem = health.problem.map(|p| (p.kind.to_owned(), p.message));
        let (problem, message) = problem.unwrap_or_default();
        pb::BackupHealth {
            volume: health.volume,
            slot: health.slot,
            target: health.target,
            cron: health.cron,
            last_success_ns: health.last_success.unwrap_or_default().0,
            last_check_ns: health.last_check.unwrap_or_default().0,
            last_verified_ns: health.last_verified.unwrap_or_default().0,
            problem,
            message,
        }
    };
    volume_operations::health(state, now).into_iter().map(row).collect()
}

/// Returns the work orders for a node's active operations. An order contains the password of only
/// the repository that it uses.
pub fn orders(state: &State, node: NodeId) -> pb::OperationOrders {
    let is_own = |operation: &&Arc<Operation>| operation.involves(node) && operation.is_active();
    let own = state.operations().iter().filter(is_own);
    let complete = |one: &Arc<Operation>| {
        order(state, one, node)
            .map(|order| pb::OperationOrder { definitions: definitions(state, one), ..order })
    };
    pb::OperationOrders { orders: own.filter_map(complete).collect() }
}

fn definitions(state: &State, operation: &Operation) -> Vec<pb::VolumeDefinition> {
    let moved = operation.as_move().map(|moved| moved.volumes());
    let volumes = moved.unwrap_or_else(|| [operation.volume.as_str()].into());
    let definition = |volume: &str| {
        let options = volume_operations::host_paths::definition(state, volume)?.clone();
        let volume = volume.to_owned();
        Some(pb::VolumeDefinition { volume, options })
    };
    volumes.into_iter().filter_map(definition).collect()
}

/// The containers that a node will run once the active moves to it are done.
pub fn arriving(state: &State, node: NodeId) -> Vec<&ContainerSpec> {
    let all = state.operations().iter();
    let incoming = all.filter(|one| one.is_active() && one.node == node);
    incoming.flat_map(|one| containers(state, one)).collect()
}

/// Returns the container specs of the tasks that follow a moved volume.
fn containers<'a>(state: &'a State, operation: &Operation) -> Vec<&'a ContainerSpec> {
    let source = operation.as_move().map(|moved| moved.from);
    let there = source.into_iter().flat_map(|n| state.tasks().on_node(n));
    let moves = |task: &&Arc<types::Task>| {
        let mut all = volume_claims::uses(state, task).into_iter();
        task.is_runnable() && all.any(|one| operation.concerns(&one.volume))
    };
    let tasks = there.filter(moves);
    tasks.filter_map(|task| task.spec().container()).collect()
}

fn move_order(state: &State, operation: &Operation, node: NodeId) -> pb::OperationOrder {
    let is_source = node != operation.node;
    let image = |spec: &ContainerSpec| pb::OperationImage {
        name: spec.image.clone(),
        registry_auth: spec.pull_options.clone().unwrap_or_default().registry_auth,
    };
    let needed = containers(state, operation).into_iter();
    pb::OperationOrder {
        operation: Some(operation.into()),
        hostname: state.node_name(node),
        is_source,
        images: needed.filter(|_| !is_source).map(image).collect(),
        ..<_>::default()
    }
}

fn order(state: &State, operation: &Operation, node: NodeId) -> Option<pb::OperationOrder> {
    if operation.as_move().is_some() {
        return Some(move_order(state, operation, node));
    }
    let target = state.target(&operation.target)?;
    let (volume, slot) = match &operation.work {
        OperationKind::Restore(restore) => (&restore.source, restore.source_slot),
        _ => (&operation.volume, operation.slot),
    };
    let origin = match state.claim(volume, slot) {
        Some(claim) => claim.origin(),
        None => state.cluster()?.id.to_string(),
    };
    let together = volume_operations::captured_together(state, operation);
    Some(pb::OperationOrder {
        operation: Some(operation.into()),
        captured_together: together.iter().map(ToString::to_string).collect(),
        is_read_only: target.is_read_only,
        has_predecessor: volume_operations::has_predecessor(state, operation),
        location: target.location.clone(),
        credentials: wire::operation::credentials(target),
        repository: Some(target::repository_of(target, volume, slot)),
        hostname: state.node_name(operation.node),
        origin,
        ..<_>::default()
    })
}
