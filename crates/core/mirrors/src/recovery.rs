//! Brings the mirrors of a restored or forced cluster state up to what their nodes have done.

use cluster_state::{Action, Key, State};
use types::id::MirrorId;
use types::mirror::{MemberStage, Mirror, MirrorPhase, MirrorSpec};
use types::{Entropy, NodeId, Timestamp};

use crate::commit::{REPORTED_TERM_MAX, next_term};

/// Every spec that a node has reported in this epoch.
fn reported(view: &State) -> impl Iterator<Item = (NodeId, MirrorId, &MirrorSpec)> {
    let fresh = view.inventories().iter();
    let fresh = fresh.filter(|inventory| inventory.mirrors.epoch == view.epoch());
    fresh.flat_map(|inventory| {
        let copies = inventory.mirrors.copies.iter();
        let credible = copies.filter(|(_, copy)| copy.spec.term <= REPORTED_TERM_MAX);
        credible.map(|(id, copy)| (inventory.id, *id, &copy.spec))
    })
}

/// Whether the word of a node may put a volume into a mirror. Every node that has the volume, or
/// its claim, must report that mirror too, or a node could take the volumes of others.
fn may_join(view: &State, mirror: MirrorId, volume: &str) -> bool {
    let agrees = |node: NodeId| {
        let copy = view.mirror_copy(mirror, node);
        copy.is_some_and(|copy| copy.spec.volumes.contains_key(volume))
    };
    view.mirror_of(volume).is_none()
        && match view.claim(volume, 1) {
            Some(claim) => agrees(claim.node),
            None => volume_claims::holders(view, volume).into_iter().all(agrees),
        }
}

/// Whether a mirror was being created or deleted, and no node knows more. It has no data, and must
/// not take the place of a later mirror of its volumes.
fn is_abandoned(view: &State, id: MirrorId, spec: &MirrorSpec) -> bool {
    let mut epochs = view.inventories().iter().map(|i| i.mirrors.epoch);
    let mut specs = reported(view).filter(|(_, other, _)| *other == id);
    matches!(spec.phase, MirrorPhase::Creating | MirrorPhase::Deleting)
        && epochs.all(|epoch| epoch == 0 || epoch == view.epoch())
        && specs.all(|(.., theirs)| theirs.term <= spec.term)
}

/// Returns the next action for a mirror of an earlier epoch, if there is one.
pub(crate) fn confirm(view: &State, mirror: &Mirror, now: Timestamp) -> Option<Action> {
    let (spec, mut next) = (&mirror.spec, mirror.clone());
    let members = || spec.standby.into_iter().chain([spec.primary]);
    let has_copy = |node: NodeId| view.mirror_copy(mirror.id, node).is_some();
    let has_none = |node: NodeId| view.mirror_report(node).is_some() && !has_copy(node);
    // A node that has deleted its copy no longer knows its successor, so others are heard then.
    let is_trail_broken = members().any(has_none);
    let credible = reported(view).filter(|(node, id, theirs)| {
        *id == mirror.id && (spec.involves(*node) || (is_trail_broken && theirs.involves(*node)))
    });
    let newest = credible.map(|(.., theirs)| theirs).max_by_key(|s| s.term);
    if let Some(newer) = newest.filter(|newest| newest.term > spec.term) {
        let is_known =
            |name: &str| spec.volumes.contains_key(name) || may_join(view, mirror.id, name);
        // The primary may never have heard of a volume that was about to join. It joins again.
        let is_new = |stage| {
            matches!(stage, MemberStage::Joining | MemberStage::Importing | MemberStage::Removing)
        };
        next.spec = newer.clone();
        let volumes = &mut next.spec.volumes;
        volumes.retain(|name, member| is_known(name) || !is_new(member.stage));
        let is_credible = volumes.keys().all(|name| is_known(name));
        return is_credible.then(|| Action::Update(next.into()));
    }
    // An adopted mirror may name a primary that the cluster has yet to admit.
    let is_primary_heard = mirror.epoch != 0 || view.mirror_report(spec.primary).is_some();
    if is_primary_heard && !members().all(has_none) && is_abandoned(view, mirror.id, spec) {
        next.spec.phase = MirrorPhase::Deleting;
    }
    let is_confirmed = match next.spec.phase {
        MirrorPhase::Deleting => true,
        _ if members().all(has_none) => return Some(Action::Remove(Key::Mirror(mirror.id))),
        MirrorPhase::Alone | MirrorPhase::Isolating | MirrorPhase::Syncing => {
            // A standby that is up is still heard, because an operator may have forced it.
            let is_awaited = |node| !view.is_node_lost(node) && view.mirror_report(node).is_none();
            has_copy(spec.primary) && !spec.standby.is_some_and(is_awaited)
        }
        _ => members().all(has_copy),
    };
    is_confirmed.then(|| {
        // The timeouts restart, and an operator's wish may have been carried out long ago.
        (next.epoch, next.since, next.destination) = (view.epoch(), now, None);
        next.degraded_at = Timestamp::ZERO;
        next.spec.term = next_term(mirror, now);
        Action::Update(next.into())
    })
}

/// Returns a mirror that nodes have and that the cluster state lacks. Without a recovery, that can
/// only be a failed creation that a node has reported late.
pub(crate) fn adopt(view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Option<Mirror> {
    let is_forgotten = |id: MirrorId, spec: &MirrorSpec| {
        view.recoveries() > 0 && spec.volumes.keys().all(|name| may_join(view, id, name))
    };
    // A primary that the cluster has not admitted yet may have completed the creation.
    let is_garbage = |id: MirrorId, spec: &MirrorSpec| {
        view.mirror_report(spec.primary).is_some() && is_abandoned(view, id, spec)
    };
    let unknown = reported(view).filter(|(node, id, spec)| {
        !view.mirrors().contains(*id)
            && spec.involves(*node)
            && (is_garbage(*id, spec) || is_forgotten(*id, spec))
    });
    let (_, id, spec) = unknown.max_by_key(|(.., spec)| spec.term)?;
    let mut mirror = crate::creation::mirror(id, spec.clone(), now, entropy);
    if is_garbage(id, spec) {
        mirror.spec.phase = MirrorPhase::Deleting;
    }
    Some(mirror)
}
