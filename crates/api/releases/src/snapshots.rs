//! Takes local snapshots before a release starts another image on a service's data.
//!
//! [`start`] creates the operations together with the release. All changes then wait while the
//! nodes copy files. Afterwards, one upgraded service of each snapshot is updated first, so that
//! the data is captured between the end of its old task and the start of its new one, and has all
//! that the old one has acknowledged. The other changes follow the capture.
//!
//! A snapshot that fails keeps its images from starting if it is [`required`]. An image that comes
//! without a release gets its snapshot from [`outside`]. See `design/snapshots.md`.

mod choice;
mod other_releases;
pub(super) mod outside;
pub(super) mod required;
pub(super) mod restore;
mod scope;
pub(super) mod summary;

use std::collections::BTreeSet;

use cluster_state::{Action, Draft, State};
use control_base::crud;
use control_base::lookup::service_named;
use types::level::REQUIRED_SNAPSHOTS;
use types::local_snapshot::LocalSnapshot;
use types::operation::{OperationKind, OperationOutcome, Phase};
use types::release::{Member, MemberState, Release, ReleaseState};
use types::{Capability, Entropy, Meta, NodeId, Operation, OperationId};
use volume_claims::continuity::mounts_of;
use volume_claims::writers::required::has_fresh_backup;
use volume_operations::snapshots::Snapshot;

use super::Result;

/// What a snapshot is taken for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// A release, which fails with the snapshot.
    Release,
    /// A release with `--accept`, which continues without a snapshot that has failed before.
    AcceptedRelease,
    /// A one-off command or an update by hand.
    OutsideRelease,
}

impl Occasion {
    /// Returns the occasion of a release whose user has given `--accept`, or has not.
    pub(super) fn of_release(accepts: bool) -> Self {
        if accepts { Self::AcceptedRelease } else { Self::Release }
    }
}

/// Starts the snapshots that a release needs.
pub(super) fn start(
    draft: &mut Draft,
    release: &Release,
    occasion: Occasion,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    let state = draft.state().clone();
    // A rollback with data keeps what it replaces anyway.
    if restore::is_with_data(&state, release) {
        return Ok(());
    }

    for operation in operations(&state, release, occasion, entropy) {
        crud::run(draft, Action::Create(operation.into()))?;
    }
    required::check(draft.state(), release)
}

/// Returns the operations of the snapshots that the waiting members of a release need.
fn operations(
    state: &State,
    release: &Release,
    occasion: Occasion,
    entropy: &mut dyn Entropy,
) -> Vec<Operation> {
    let is_outside_release = occasion == Occasion::OutsideRelease;
    let mut operations = Vec::new();
    for scope in scope::of_release(state, release, is_outside_release) {
        let is_waived =
            occasion == Occasion::AcceptedRelease && has_just_failed(state, release, &scope);
        let is_required = !is_waived && is_only_way_back(state, &scope);

        for (node, volumes) in scope.volumes_by_node(state) {
            let Some((volume, slot)) = volumes.first_key_value() else { continue };
            let mut operation = Operation {
                id: OperationId::random(entropy),
                meta: Meta::default(),
                volume: volume.clone(),
                slot: *slot,
                node,
                target: String::new(),
                work: OperationKind::LocalSnapshot(LocalSnapshot {
                    release: release.id,
                    images: scope.images.clone(),
                    volumes,
                    captured_at: None,
                    is_outside_release,
                    is_required,
                    earlier_attempts: Vec::new(),
                }),
                phase: Phase::Assigned,
                outcome: OperationOutcome::default(),
            };

            if let Some(why) = scope.obstacle.clone().or_else(|| node_obstacle(state, node)) {
                operation.phase = Phase::Failed;
                operation.outcome.message = why;
            }
            operations.push(operation);
        }
    }
    operations
}

/// Whether the release before this one has failed together with a snapshot of the same data. Only
/// then has the user seen the risk, and `--accept` may have been meant for another harm otherwise.
fn has_just_failed(state: &State, release: &Release, scope: &scope::Scope) -> bool {
    let mut releases = state.releases_of(release.stack()).into_iter();
    let previous = releases.find(|other| other.number < release.number);
    let Some(failed) = previous.filter(|previous| previous.state != ReleaseState::Deployed) else {
        return false;
    };

    let nodes = scope.volumes_by_node(state);
    let is_in_scope = |name: &&str| nodes.values().any(|volumes| volumes.contains_key(*name));
    taken_by(state, failed)
        .iter()
        .any(|snapshot| snapshot.failure().is_some() && snapshot.volumes().iter().any(is_in_scope))
}

/// Whether a snapshot can begin, and no fresh backups take its place. If it cannot begin, the
/// admission check has decided whether that needs consent.
fn is_only_way_back(state: &State, scope: &scope::Scope) -> bool {
    let nodes = scope.volumes_by_node(state);
    let can_begin =
        scope.obstacle.is_none() && nodes.keys().all(|node| node_obstacle(state, *node).is_none());
    let has_backups =
        nodes.values().flatten().all(|(volume, slot)| has_fresh_backup(state, volume, *slot));

    state.feature_level() >= REQUIRED_SNAPSHOTS && can_begin && !has_backups
}

/// Returns why a node cannot take snapshots.
fn node_obstacle(state: &State, node: NodeId) -> Option<String> {
    let is_supported =
        state.nodes().get(node).is_some_and(|node| node.has(Capability::LocalSnapshots));
    let name = state.node_name(node);
    (!is_supported)
        .then(|| format!("node {name} needs swarmd, and a local Docker Engine that runs as root"))
}

/// Returns the snapshots that a release has taken itself.
fn taken_by<'a>(state: &'a State, release: &Release) -> Vec<Snapshot<'a>> {
    let mut snapshots = Snapshot::of_release(state, release.id);
    snapshots.retain(|snapshot| !snapshot.is_outside_release());
    snapshots
}

/// Returns whether a node still works on a snapshot or a restore of the release. A node that has
/// gone down after the capture finishes its part when it returns.
pub(super) fn are_under_way(state: &State, release: &Release) -> bool {
    let is_awaited = |operation: &Operation| match operation.as_snapshot() {
        Some(work) if work.is_outside_release => false,
        Some(work) => work.captured_at.is_none() || !state.is_node_lost(operation.node),
        None => true,
    };
    state.operations().iter().any(|operation| {
        operation.is_active() && operation.release() == Some(release.id) && is_awaited(operation)
    })
}

/// Returns the indexes of the only members that may change now, or `None` if no snapshot restricts
/// that. `held` has the members that wait for other reasons.
///
/// A snapshot is captured at once if none of its services can go first, as when the release begins
/// with a migration.
pub(super) fn advance(
    draft: &mut Draft,
    release: &Release,
    held: &BTreeSet<usize>,
) -> Option<BTreeSet<usize>> {
    let state = draft.state().clone();
    let mut pending = taken_by(&state, release);
    pending.retain(|snapshot| {
        snapshot.is_pending() || required::is_being_finished(&state, release, snapshot)
    });
    if pending.is_empty() {
        return None;
    }

    let mut first_members = BTreeSet::new();
    for snapshot in pending.iter().filter(|snapshot| snapshot.is_in(Phase::Stopping)) {
        let is_upgrading = |member: &Member| {
            member.state == MemberState::Deploying
                && member.spec.iter().any(|spec| snapshot.predates(spec))
        };
        if release.members.iter().any(is_upgrading) {
            continue;
        }

        let mut due = (0..release.members.len()).filter(|index| !held.contains(index));
        if let Some(index) =
            due.find(|index| can_go_first(&state, release, &release.members[*index], snapshot))
        {
            first_members.insert(index);
        } else {
            let _planned_again_if_dropped = draft.add(snapshot.capture());
        }
    }
    Some(first_members)
}

/// Whether the new tasks of a member would wait for the capture, and for no other change.
fn can_go_first(
    state: &State,
    release: &Release,
    member: &Member,
    snapshot: &Snapshot<'_>,
) -> bool {
    let (Some(spec), Some(service)) = (&member.spec, service_named(state, &member.name)) else {
        return false;
    };
    let awaits_dependency = scope::with_dependencies(release, member)
        .iter()
        .any(|other| other.name != member.name && other.state == MemberState::Waiting);

    // A new port or route may have to be freed first, and a changed mount may need a conversion.
    let keeps_resources = mounts_of(spec) == mounts_of(&service.spec)
        && spec.endpoint == service.spec.endpoint
        && spec.options.routes == service.spec.options.routes;

    member.state == MemberState::Waiting
        && snapshot.predates(spec)
        && keeps_resources
        && !awaits_dependency
        && (!(spec.options.requires_snapshot || snapshot.is_required())
            || required::can_be_undone(state, release))
        && volume_claims::may_have_claims(spec)
        && !scope::written_volumes(state, spec).is_empty()
}
