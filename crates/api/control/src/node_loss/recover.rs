//! Recovers the volumes of a lost node. `volume_operations::Recovery` has the rules.
//!
//! A group is recovered in two steps. The first restores its backups. The second, which the caller
//! requests once those have succeeded, moves the remaining claims. The cluster therefore never
//! gives up a volume's data by itself. See `design/backups.md`.
//!
//! A *group* is a set of volumes that must be on the same node, and a *claim* binds one copy of a
//! volume to its node.

use cluster_state::{Action, Draft, Key, Kind, State, Step};
use types::claim::INVENTORY_NAMES_MAX;
use types::data_history::DataHistory;
use types::{Claim, Entropy, Node, NodeId, NodeState, OperationId, Timestamp};
use volume_operations::{
    Copies, GROUP_VOLUMES_MAX, GroupState, HeldCopy, LastBackup, Obstacle, Recovery, RecoveryGroup,
    Source, is_silent,
};
use wire::swarm::v1 as pb;
use wire::swarm::v1::recovered_volume::Source as WireSource;

use super::{clause, held_volume};
use crate::error::ControlError;
use crate::volume::backup::{refused, status_of};
use crate::{crud, hint, volume};

type Result<T> = std::result::Result<T, ControlError>;

/// The status message of a node that [`abandon`] has marked as down.
const ABANDONED: &str = "an operator has declared it to be off";

/// Describes what a recovery would do now.
pub fn plan(state: &State, request: &pb::RecoveryRequest) -> Result<pb::RecoveryPlan> {
    let recovery = validate(state, request)?;
    if !is_silent(state, recovery.node) {
        let host = hint::node(state, recovery.node);
        return Err(ControlError::Precondition(format!(
            "node {host} is not down\nhint: if you have just switched it off, try again in a \
             moment; otherwise move its data with `swarmctl node drain --move-volumes {host}`"
        )));
    }

    let mut draft = Draft::new(state, state.time());
    if request.includes_lost_pairs {
        forget_lost_pairs(&mut draft, recovery.node, |_| true)?;
    }
    let state = draft.state();

    let groups = recovery.plan(state, lost_copies(state, recovery.node, request));
    let node = state.nodes().get(recovery.node);
    let targets = state.targets().iter().filter(|target| target.is_confirmed);

    // A caller who recovers the whole cluster gives up every node that has not returned.
    let is_given_up =
        |id: NodeId| id == recovery.node || (request.includes_lost_pairs && is_silent(state, id));
    let describe = |group| describe_group(state, &recovery, group, &is_given_up);
    Ok(pb::RecoveryPlan {
        hostname: state.node_name(recovery.node),
        is_awaited: !state.is_node_lost(recovery.node),
        predates_restore: predates_restore(state, recovery.node),
        groups: groups.iter().map(describe).collect(),
        targets: targets.map(|target| target.name().to_owned()).collect(),
        next_step: node.map_or_else(String::new, |node| hint::remove_node(state, node.id)),
    })
}

/// Whether the cluster state was recovered, and a node has not reported its volumes since.
fn predates_restore(state: &State, node: NodeId) -> bool {
    let inventory = state.inventories().get(node);
    state.recoveries() > 0
        && inventory.is_none_or(|inventory| inventory.generations.epoch != state.epoch())
}

/// Removes the replication groups of a primary that hold a wanted volume, if neither of their nodes
/// has returned since a restore. The claims stay, so no task starts before its backup is restored.
/// A node that does return keeps its copy, because nodes never delete that of an unknown group.
fn forget_lost_pairs(
    draft: &mut Draft,
    primary: NodeId,
    is_wanted: impl Fn(&String) -> bool,
) -> Result<()> {
    let state = draft.state().clone();
    let is_gone = |node: NodeId| is_silent(&state, node) && predates_restore(&state, node);

    for group in state.replication_groups().iter() {
        let spec = &group.spec;
        let is_lost =
            spec.primary == primary && is_gone(primary) && spec.standby.is_none_or(is_gone);
        if is_lost && spec.volumes.keys().any(&is_wanted) {
            crud::run(draft, Action::Remove(Key::ReplicationGroup(group.id)))?;
        }
    }
    Ok(())
}

/// Marks a node as down that the leader is still waiting for, so that nothing waits for its tasks.
/// If the node does register, the dispatcher marks it as ready again.
pub fn abandon(draft: &mut Draft, id: &str) -> Result<()> {
    let mut node = Node::clone(crud::find(draft.state().nodes(), id)?);
    if node.status.state != NodeState::Unknown {
        return Ok(());
    }

    node.status.state = NodeState::Down;
    node.status.message = ABANDONED.to_owned();
    crud::run(draft, Action::Update(node.into()))
}

/// Takes the next step for the requested volumes, and returns the restores to wait for.
pub fn advance(
    draft: &mut Draft,
    request: &pb::RecoveryRequest,
    entropy: &mut dyn Entropy,
) -> Result<pb::RecoveryProgress> {
    let recovery = validate(draft.state(), request)?;
    if request.includes_lost_pairs {
        forget_lost_pairs(draft, recovery.node, |volume| request.volumes.contains(volume))?;
    }

    let state = draft.state().clone();
    let (requested, others): (Vec<_>, Vec<_>) = lost_copies(&state, recovery.node, request)
        .into_iter()
        .partition(|copy| request.volumes.contains(&copy.volume));
    if let Some(copy) = requested.first() {
        check_still_lost(&state, recovery.node, copy)?;
    }

    let mut started = Vec::new();
    for group in recovery.plan(&state, requested) {
        if let Some(other) = others.iter().find(|copy| group.includes(&copy.volume)) {
            return Err(ControlError::Precondition(format!(
                "volume {:?} must be recovered together with these volumes\nhint: run the \
                 command again",
                other.volume
            )));
        }

        match &group.state {
            GroupState::Active { operations, .. } => started.extend(operations),
            GroupState::Ready { to, .. } => {
                started.extend(advance_group(draft, &recovery, &group, *to, entropy)?);
            }
            GroupState::Blocked(why) => {
                return Err(ControlError::Precondition(describe_obstacle(&state, &recovery, why)));
            }
        }
    }

    let operations = started.into_iter().map(|id| status_of(draft.state(), id));
    Ok(pb::RecoveryProgress { operations: operations.collect::<Result<_>>()? })
}

fn check_still_lost(state: &State, node: NodeId, copy: &HeldCopy) -> Result<()> {
    if state.is_node_lost(node) {
        return Ok(());
    }
    Err(ControlError::Precondition(format!(
        "node {} is not down, and keeps volume {:?}\nhint: `swarmctl volume ls` shows whether a \
         task still waits",
        state.node_name(node),
        copy.volume
    )))
}

/// Starts the restores of a group. If it needs none, moves its claims instead.
fn advance_group(
    draft: &mut Draft,
    recovery: &Recovery,
    group: &RecoveryGroup,
    to: NodeId,
    entropy: &mut dyn Entropy,
) -> Result<Vec<OperationId>> {
    let mut started = Vec::new();
    for restore in recovery.restores(group, to) {
        let id = OperationId::random(entropy);
        let actions = volume_operations::start(draft.state(), id, restore).map_err(refused)?;
        draft.add(Step::together(actions))?;
        started.push(id);
    }
    if !started.is_empty() {
        return Ok(started);
    }

    for (copy, source) in &group.volumes {
        for slot in copy.slots.iter().copied() {
            match source {
                Source::Restored(restored) => {
                    share_restored_copy(draft, &copy.volume, slot, *restored)?
                }
                Source::Parent | Source::Empty => pin(draft, &copy.volume, slot, to, entropy)?,
                Source::Backup => {}
            }
        }
    }
    Ok(started)
}

/// Lets a replica use the copy that was restored for another one, as it did on the lost node.
fn share_restored_copy(draft: &mut Draft, name: &str, slot: u64, restored_slot: u64) -> Result<()> {
    let state = draft.state().clone();
    let find_claim =
        |slot| state.claim(name, slot).ok_or_else(|| ControlError::not_found(Kind::Claim, name));
    let lost = find_claim(slot)?;
    let restored = find_claim(restored_slot)?;

    // The restored snapshot is in the repository of the other slot.
    let history = DataHistory { restored: None, ..restored.history.clone() };
    let Claim { id, meta, pinned, .. } = **lost;
    let moved = Claim { id, meta, slot, pinned, history, ..Claim::clone(restored) };
    crud::run(draft, Action::Update(moved.into()))?;

    // The replica's task waits on the lost node until it is evicted.
    let waiting = state.tasks().on_node(lost.node).filter(|task| {
        volume_claims::uses(&state, task)
            .iter()
            .any(|used| used.volume == name && used.slot == Some(slot))
    });
    volume::evict(draft, waiting).map(drop)
}

/// Binds a claim to a node that need not have the volume.
fn pin(
    draft: &mut Draft,
    name: &str,
    slot: u64,
    to: NodeId,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    let request = pb::PinVolumeRequest {
        name: name.to_owned(),
        node_id: to.to_string(),
        slot,
        allow_empty: true,
        all_slots: false,
    };
    volume::pin(draft, &request, entropy).map(drop)
}

/// Validates a request, and returns the operator's choices.
fn validate(state: &State, request: &pb::RecoveryRequest) -> Result<Recovery> {
    if request.volumes.len() > GROUP_VOLUMES_MAX
        || request.found_backups.len() > INVENTORY_NAMES_MAX
    {
        return Err(ControlError::Argument(format!(
            "a request can name {GROUP_VOLUMES_MAX} volumes and {INVENTORY_NAMES_MAX} backups"
        )));
    }

    for found in request.found_backups.iter().filter(|found| found.chosen) {
        volume::backup::check_snapshot_id(&found.snapshot)?;
    }

    let node = crud::parse_id::<Node>(&request.node_id)?;
    let to = match request.destination_id.as_str() {
        "" => None,
        id => Some(crud::find(state.nodes(), id)?.id),
    };
    if to == Some(node) {
        let text = "the destination must be a different node from the lost one";
        return Err(ControlError::Argument(text.to_owned()));
    }

    Ok(Recovery { node, to, allow_empty: request.allow_empty })
}

/// Returns the copies that need a recovery, including the backups that the caller has found.
fn lost_copies(state: &State, node: NodeId, request: &pb::RecoveryRequest) -> Vec<HeldCopy> {
    let mut copies = Copies::of(state);
    for found in &request.found_backups {
        let backup = LastBackup {
            slot: found.slot,
            target: found.target.clone(),
            time: Timestamp(found.time_ns),
            step: found.step,
            is_dump: found.dump,
            snapshot: found.snapshot.clone(),
            architecture: found.architecture.clone(),
            is_chosen: found.chosen,
        };
        copies.add_backup(&found.volume, backup);
    }

    let mut held = copies.on(node);
    held.retain(|copy| !is_replicated(state, &copy.volume));
    held
}

/// Whether a volume is replicated. It is not recovered from a backup, because its standby may have
/// newer data.
fn is_replicated(state: &State, volume: &str) -> bool {
    let member =
        state.replication_group_of(volume).and_then(|group| group.spec.volumes.get(volume));
    member.is_some_and(|member| member.stage.is_replicated())
}

fn describe_group(
    state: &State,
    recovery: &Recovery,
    group: &RecoveryGroup,
    is_given_up: &dyn Fn(NodeId) -> bool,
) -> pb::RecoveryGroup {
    let volume = |(copy, source): &(HeldCopy, Source)| pb::RecoveredVolume {
        volume: Some(held_volume(state, copy)),
        source: match source {
            Source::Backup => WireSource::Backup,
            Source::Restored(_) | Source::Parent => WireSource::Restored,
            Source::Empty => WireSource::Empty,
        }
        .into(),
    };
    let mut shown = pb::RecoveryGroup {
        volumes: group.volumes.iter().map(volume).collect(),
        set_note: super::sets::recovery_note(state, recovery.node, group).unwrap_or_default(),
        ..pb::RecoveryGroup::default()
    };

    let to = match &group.state {
        GroupState::Ready { to, warning } => {
            let unconfirmed = || warn_of_newer_copy(state, recovery.node, group, is_given_up);
            shown.warning = warning.clone().or_else(unconfirmed).unwrap_or_default();
            to
        }
        GroupState::Active { to, .. } => {
            shown.is_active = true;
            to
        }
        GroupState::Blocked(why) => {
            shown.problem = describe_obstacle(state, recovery, why);
            return shown;
        }
    };

    shown.destination_id = to.to_string();
    shown.destination = state.node_name(*to);
    shown
}

/// Warns if another node may have newer data, of which a restored cluster state knows nothing.
fn warn_of_newer_copy(
    state: &State,
    lost: NodeId,
    group: &RecoveryGroup,
    is_given_up: &dyn Fn(NodeId) -> bool,
) -> Option<String> {
    let volumes = group.volumes.iter();
    let mut claims = volumes.flat_map(|(copy, _)| state.claims_of(&copy.volume));
    claims.find_map(|claim| {
        let found = volume_claims::obstacle(state, claim)?;
        let is_other =
            !matches!(found, volume_claims::Obstacle::Unconfirmed(id) if is_given_up(id));
        (claim.node == lost && is_other).then(|| found.describe(state, claim))
    })
}

/// Describes an obstacle, with a hint.
fn describe_obstacle(state: &State, recovery: &Recovery, obstacle: &Obstacle) -> String {
    let (cause, hint) = match obstacle {
        Obstacle::TooLarge => (
            format!("more than {GROUP_VOLUMES_MAX} volumes must be on one node"),
            "restore them one at a time on the same node".to_owned(),
        ),
        Obstacle::Rejoined { volume, node } => (
            format!("node {} has the current data of volume {volume:?}", state.node_name(*node)),
            format!(
                "{}; --to recovers the volume without that copy",
                hint::use_rejoined(volume, *node)
            ),
        ),
        Obstacle::Unused(volume) => {
            let node = recovery.node;
            (
                format!("no service uses volume {volume}, and it has no backup of the files"),
                format!("to give it up, run `swarmctl volume rm --force --node {node} {volume}`"),
            )
        }
        Obstacle::NoBackup(volumes) => (
            clause("volume", volumes, ["has", "have"]).unwrap_or_default()
                + " no backup of the files",
            format!("bring the node back; {}", hint::start_empty(state, recovery.node)),
        ),
        Obstacle::Constraint { service, constraint, node } => {
            let name = state.node_name(*node);
            let quoted = hint::quoted(constraint);
            (
                format!(
                    "node {name} does not satisfy constraint {constraint:?} of service {service}"
                ),
                format!(
                    "label a node, or run `swarmctl service update --detach --constraint-rm \
                     {quoted} {service}`, and recover again"
                ),
            )
        }
        Obstacle::Elsewhere { volume, node } => (
            format!(
                "volume {volume:?}, which must be on the same node, is already on node {}",
                state.node_name(*node)
            ),
            "leave out --to".to_owned(),
        ),
        Obstacle::NoDestination(why) => (
            format!("no node can take the data: {why}"),
            "select or add a node that is active".to_owned(),
        ),
    };

    format!("{cause}\nhint: {hint}")
}
