//! Brings the mirrors of a restored or forced cluster state up to what their nodes have done.
//!
//! A recovery begins a new *epoch*. The stored specs may then be older than those on the nodes, and
//! could name a primary whose copy is stale. A mirror of an earlier epoch therefore gets no orders
//! until [`confirm`] has compared it with the nodes' reports. [`adopt`] adds the mirrors that the
//! cluster state lacks altogether. See `design/replicated-volumes.md`.

use cluster_state::{Action, Key, State};
use types::id::MirrorId;
use types::mirror::{MemberStage, Mirror, MirrorPhase, MirrorSpec};
use types::{Entropy, NodeId, Timestamp};
use volume_claims::FIRST_COPY;

use crate::commit::{REPORTED_TERM_MAX, next_term};

/// The spec that a node has stored for a mirror.
struct ReportedSpec<'a> {
    node: NodeId,
    mirror: MirrorId,
    spec: &'a MirrorSpec,
}

/// Every spec that a node has reported in this epoch.
fn reported_specs(view: &State) -> impl Iterator<Item = ReportedSpec<'_>> {
    view.inventories()
        .iter()
        .filter(|inventory| inventory.mirrors.epoch == view.epoch())
        .flat_map(|inventory| {
            inventory.mirrors.copies.iter().map(|(id, copy)| ReportedSpec {
                node: inventory.id,
                mirror: *id,
                spec: &copy.spec,
            })
        })
        .filter(|report| report.spec.term <= REPORTED_TERM_MAX)
}

fn nodes_of(spec: &MirrorSpec) -> impl Iterator<Item = NodeId> {
    spec.standby.into_iter().chain([spec.primary])
}

/// Whether a node has reported in this epoch, and has no copy of the mirror.
fn reports_no_copy(view: &State, mirror: MirrorId, node: NodeId) -> bool {
    view.mirror_report(node).is_some() && view.mirror_copy(mirror, node).is_none()
}

/// Whether a node's report may put a volume into a mirror. Every node that has the volume, or
/// its claim, must report that mirror too, or a node could take the volumes of others.
fn may_join(view: &State, mirror: MirrorId, volume: &str) -> bool {
    if view.mirror_of(volume).is_some() {
        return false;
    }

    let agrees = |node: NodeId| {
        let copy = view.mirror_copy(mirror, node);
        copy.is_some_and(|copy| copy.spec.volumes.contains_key(volume))
    };
    match view.claim(volume, FIRST_COPY) {
        Some(claim) => agrees(claim.node),
        None => volume_claims::holders(view, volume).into_iter().all(agrees),
    }
}

/// Whether a mirror was being created or deleted, and no node knows more. It has no data, and must
/// not take the place of a later mirror of its volumes.
fn is_abandoned(view: &State, id: MirrorId, spec: &MirrorSpec) -> bool {
    if !matches!(spec.phase, MirrorPhase::Creating | MirrorPhase::Deleting) {
        return false;
    }

    // Epoch 0 marks a node that has never reported on mirrors.
    let have_all_reported = view
        .inventories()
        .iter()
        .map(|inventory| inventory.mirrors.epoch)
        .all(|epoch| epoch == 0 || epoch == view.epoch());
    have_all_reported
        && !reported_specs(view).any(|report| report.mirror == id && report.spec.term > spec.term)
}

/// Returns the next action for a mirror of an earlier epoch, if there is one.
pub(crate) fn confirm(view: &State, mirror: &Mirror, now: Timestamp) -> Option<Action> {
    if let Some(newer) = find_newer_spec(view, mirror) {
        return accept_newer_spec(view, mirror, newer);
    }

    let spec = &mirror.spec;
    let mut next = mirror.clone();
    let are_copies_gone = nodes_of(spec).all(|node| reports_no_copy(view, mirror.id, node));

    // An adopted mirror, whose epoch is 0, may name a primary that the cluster has yet to admit.
    let is_primary_known = mirror.epoch != 0 || view.mirror_report(spec.primary).is_some();
    if is_primary_known && !are_copies_gone && is_abandoned(view, mirror.id, spec) {
        next.spec.phase = MirrorPhase::Deleting;
    }

    if next.spec.phase != MirrorPhase::Deleting {
        if are_copies_gone {
            return Some(Action::Remove(Key::Mirror(mirror.id)));
        }
        if !has_enough_reports(view, mirror) {
            return None;
        }
    }

    next.epoch = view.epoch();
    next.spec.term = next_term(mirror, now);

    // The timeouts restart, and a requested move may have been carried out long ago.
    next.since = now;
    next.degraded_at = Timestamp::ZERO;
    next.destination = None;
    Some(Action::Update(next.into()))
}

/// Returns the newest spec that a node of the mirror reports, if it is newer than the stored one.
fn find_newer_spec<'a>(view: &'a State, mirror: &Mirror) -> Option<&'a MirrorSpec> {
    let stored = &mirror.spec;

    // A node that has deleted its copy no longer knows its successor, so other nodes count then.
    let is_copy_deleted = nodes_of(stored).any(|node| reports_no_copy(view, mirror.id, node));
    reported_specs(view)
        .filter(|report| report.mirror == mirror.id)
        .filter(|report| {
            stored.involves(report.node) || (is_copy_deleted && report.spec.involves(report.node))
        })
        .map(|report| report.spec)
        .max_by_key(|spec| spec.term)
        .filter(|newest| newest.term > stored.term)
}

/// Stores a reported spec, unless it has a volume that the nodes do not agree on.
fn accept_newer_spec(view: &State, mirror: &Mirror, newer: &MirrorSpec) -> Option<Action> {
    use MemberStage::{Importing, Joining, Removing};

    let mut next = Mirror { spec: newer.clone(), ..mirror.clone() };
    for (name, member) in &newer.volumes {
        if mirror.spec.volumes.contains_key(name) || may_join(view, mirror.id, name) {
            continue;
        }
        if !matches!(member.stage, Joining | Importing | Removing) {
            return None;
        }

        // The primary may never have heard of a volume that was about to join. It joins again.
        next.spec.volumes.remove(name);
    }

    Some(Action::Update(next.into()))
}

/// Whether every node that could know a later term has reported its copy.
fn has_enough_reports(view: &State, mirror: &Mirror) -> bool {
    let spec = &mirror.spec;
    let has_copy = |node: NodeId| view.mirror_copy(mirror.id, node).is_some();

    match spec.phase {
        MirrorPhase::Alone | MirrorPhase::Isolating | MirrorPhase::Syncing => {
            // Nothing fails over in these phases. A standby that is up must still report, because
            // an operator may have promoted it by force.
            let is_standby_awaited = spec
                .standby
                .is_some_and(|node| !view.is_node_lost(node) && view.mirror_report(node).is_none());
            has_copy(spec.primary) && !is_standby_awaited
        }
        _ => nodes_of(spec).all(has_copy),
    }
}

/// Returns a mirror that nodes have and that the cluster state lacks. Without a recovery, that can
/// only be a failed creation that a node has reported late.
pub(crate) fn adopt(view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Option<Mirror> {
    let report = reported_specs(view)
        .filter(|report| {
            !view.mirrors().contains(report.mirror) && report.spec.involves(report.node)
        })
        .filter(|report| is_garbage(view, report) || is_forgotten(view, report))
        .max_by_key(|report| report.spec.term)?;

    let mut mirror = crate::creation::new_mirror(report.mirror, report.spec.clone(), now, entropy);
    if is_garbage(view, &report) {
        mirror.spec.phase = MirrorPhase::Deleting;
    }
    Some(mirror)
}

/// Whether a recovery has lost a mirror whose volumes the nodes agree on.
fn is_forgotten(view: &State, report: &ReportedSpec<'_>) -> bool {
    view.recoveries() > 0
        && report.spec.volumes.keys().all(|name| may_join(view, report.mirror, name))
}

/// Whether an unknown mirror can be deleted. Its primary must have reported, because a node that
/// the cluster has not admitted yet may have completed the creation.
fn is_garbage(view: &State, report: &ReportedSpec<'_>) -> bool {
    view.mirror_report(report.spec.primary).is_some()
        && is_abandoned(view, report.mirror, report.spec)
}
