//! The transitions between the phases of a mirror.

use std::time::Duration;

use cluster_state::State;
use types::mirror::{CopyReport, Device, DiskState, MemberStage, Mirror, MirrorPhase};
use types::{Availability, NodeId, NodeState};

use crate::commit::next_term;
use crate::copies::Copies;
use crate::placement::{choose, failover_obstacle, group_of, rejects_copy};
use crate::timer::Timer;

/// How long a creation or a switchover may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// The minimum time between two attempts to create a mirror.
const CREATION_DELAY: Duration = Duration::from_secs(30);

/// How long the primary may be down for the managers while the standby is still connected to it.
const CONNECTED_ABSENCE_MAX: Duration = Duration::from_secs(60);

/// How long the standby waits for a primary that is up to answer in `Fencing`.
const FENCING_PATIENCE: Duration = Duration::from_secs(30);

/// How long a switchover waits for the primary to unmount, once the tasks have ended.
const UNMOUNT_PATIENCE: Duration = Duration::from_secs(30);

/// How long a connected primary may take to see that a resync has ended.
const CONFIRMING_PATIENCE: Duration = Duration::from_secs(10);

/// The minimum time between two attempts to reconnect.
const RECONNECT_DELAY: Duration = Duration::from_secs(2);

/// How long a standby may stay away before another node replaces it.
const STANDBY_ABSENCE_MAX: Duration = Duration::from_secs(10 * 60);

/// How often the copies are compared.
const VERIFY_PERIOD: Duration = Duration::from_secs(30 * 24 * 3_600);

/// How often a mirror without a standby looks for a node with room.
const SEARCH_PERIOD: Duration = Duration::from_secs(30);

/// Returns the mirror after its next transition, if one is due.
pub(crate) fn advance(view: &State, mirror: &Mirror, timer: &mut Timer) -> Option<Mirror> {
    let copies = Copies::of(view, mirror);
    let mut decision = Decision { view, mirror, copies, timer };
    match mirror.spec.phase {
        MirrorPhase::Creating => decision.creating(),
        MirrorPhase::Paired => decision.failure().or_else(|| decision.maintenance()),
        MirrorPhase::Switching => decision.switching(),
        MirrorPhase::Fencing => decision.fencing(),
        MirrorPhase::Isolating => decision.isolating(),
        MirrorPhase::Alone => decision.alone(),
        MirrorPhase::Syncing => decision.syncing(),
        MirrorPhase::Confirming => decision.confirming(),
        MirrorPhase::Deleting => None,
    }
}

fn disk(copy: &CopyReport) -> DiskState {
    copy.device.map_or(DiskState::Diskless, |device| device.disk)
}

/// Whether the primary's copy is current after a resync permit has let it connect. DRBD's word is
/// not enough then, because it calls any copy current that meets a peer without a disk.
fn is_proven(primary: &CopyReport) -> bool {
    let is_ahead = |d: Device| matches!(d.peer_disk, DiskState::Inconsistent | DiskState::Outdated);
    primary.is_up_to_date() && (primary.is_primary() || primary.device.is_some_and(is_ahead))
}

struct Decision<'a> {
    view: &'a State,
    mirror: &'a Mirror,
    copies: Copies<'a>,
    timer: &'a mut Timer,
}

impl Decision<'_> {
    fn enter(&self, phase: MirrorPhase) -> Mirror {
        let mut next = self.mirror.clone();
        (next.spec.phase, next.spec.is_forced) = (phase, false);
        next
    }

    /// Enters a phase with the roles exchanged.
    fn exchange(&self, phase: MirrorPhase) -> Option<Mirror> {
        let mut next = self.enter(phase);
        next.spec.primary = next.spec.standby.replace(next.spec.primary)?;
        // The copy of the former primary is kept, so that only the changes are sent to it.
        next.spec.reset_term = 0;
        next.destination = None;
        Some(next)
    }

    fn is_primary_lost(&self) -> bool {
        self.view.is_node_lost(self.mirror.spec.primary)
    }

    fn is_standby_lost(&self) -> bool {
        (self.mirror.spec.standby).is_none_or(|node| self.view.is_node_lost(node))
    }

    fn has_lasted(&mut self, time: Duration) -> bool {
        self.timer.has_passed(self.mirror.since, time)
    }

    fn creating(&mut self) -> Option<Mirror> {
        // Nothing repairs copies that a fault has separated, because there is no resync permit.
        let Copies { primary, standby } = self.copies;
        let is_stale =
            |c: &CopyReport| matches!(disk(c), DiskState::Consistent | DiskState::Outdated);
        let is_spoiled = primary.into_iter().chain(standby).any(is_stale)
            || primary.is_some_and(|copy| copy.is_up_to_date() && !copy.is_in_sync());
        let timeout = if is_spoiled { CREATION_DELAY } else { STEP_TIMEOUT };
        if self.is_primary_lost() || self.is_standby_lost() || self.has_lasted(timeout) {
            return Some(self.enter(MirrorPhase::Deleting));
        }
        let is_ready = |copy: &CopyReport| copy.is_mounted && copy.is_in_sync();
        primary.is_some_and(is_ready).then(|| self.enter(MirrorPhase::Paired))
    }

    /// Leaves `Paired` if the pair cannot continue.
    fn failure(&mut self) -> Option<Mirror> {
        let primary = self.copies.primary.filter(|_| !self.is_primary_lost());
        let is_due = match primary {
            Some(copy) if copy.is_up_to_date() => !copy.is_in_sync(),
            // A primary without a disk serves from the standby's, until that can take over. But a
            // conversion prevents a failover, and may wait for a growth, which needs both disks.
            Some(copy) => {
                let mut members = self.mirror.spec.volumes.values();
                let is_settled = members.all(|member| member.stage == MemberStage::Active);
                !(copy.is_primary() && copy.is_connected() && is_settled) || self.may_fail_over()
            }
            None => self.is_primary_lost() && self.may_fail_over() && self.is_primary_gone(),
        };
        is_due.then(|| self.enter(MirrorPhase::Fencing))
    }

    /// The standby's last report, in any term. It only decides whether fencing is worth trying.
    fn last_of_standby(&self) -> Option<&CopyReport> {
        self.view.mirror_copy(self.mirror.id, self.mirror.spec.standby?)
    }

    fn may_fail_over(&self) -> bool {
        self.last_of_standby().is_some_and(CopyReport::is_up_to_date)
            && failover_obstacle(self.view, self.mirror).is_none()
    }

    /// Whether a primary that is down is worth replacing. One that the standby still reaches has
    /// only lost the managers, or its daemon.
    fn is_primary_gone(&mut self) -> bool {
        let node = self.view.nodes().get(self.mirror.spec.primary);
        let is_reached = self.last_of_standby().is_some_and(CopyReport::is_connected);
        node.filter(|_| is_reached).is_none_or(|node| {
            let down_since = node.meta.updated_at;
            self.timer.has_passed(down_since, CONNECTED_ABSENCE_MAX)
        })
    }

    /// Moves and compares a healthy pair.
    fn maintenance(&mut self) -> Option<Mirror> {
        let primary = self.copies.primary.filter(|copy| copy.is_in_sync());
        let primary = primary.filter(|_| !self.is_primary_lost())?;
        if self.mirror.spec.is_verifying
            && let Some(differing) = primary.differing_bytes
        {
            // DRBD sends the blocks that differ when the nodes connect again.
            let mut next = self.enter(match differing {
                0 => MirrorPhase::Paired,
                _ => MirrorPhase::Isolating,
            });
            next.spec.is_verifying = false;
            (next.verified_at, next.differing_bytes) = (self.timer.now, differing);
            return Some(next);
        }
        self.relocation(primary).or_else(|| {
            let is_due = self.timer.has_passed(self.mirror.verified_at, VERIFY_PERIOD);
            let mut next = self.mirror.clone();
            next.spec.is_verifying = true;
            (is_due && !self.mirror.spec.is_verifying).then_some(next)
        })
    }

    /// Takes the next step of a drain or a move.
    fn relocation(&self, primary: &CopyReport) -> Option<Mirror> {
        let (spec, destination) = (&self.mirror.spec, self.mirror.destination);
        if self.wanted_standby().is_some() {
            // Right after a switchover, a disconnection would interrupt the promotion.
            return primary.is_mounted.then(|| self.enter(MirrorPhase::Isolating));
        }
        let node = self.view.nodes().get(spec.primary)?;
        if destination.is_none() && node.spec.availability != Availability::Drain {
            return None;
        }
        let is_standby_unwanted = destination.is_some_and(|node| spec.standby != Some(node));
        if is_standby_unwanted || failover_obstacle(self.view, self.mirror).is_some() {
            let mut canceled = self.mirror.clone();
            return canceled.destination.take().map(|_| canceled);
        }
        let is_settled = spec.volumes.iter().all(|(name, member)| {
            member.stage == MemberStage::Active && !crate::members::is_in_operation(self.view, name)
        });
        is_settled.then(|| self.enter(MirrorPhase::Switching))
    }

    /// Returns a node without a copy that should become the standby: the destination of a move, or
    /// one that relieves a drained standby.
    fn wanted_standby(&self) -> Option<NodeId> {
        let (view, spec) = (self.view, &self.mirror.spec);
        if let Some(id) = self.mirror.destination.filter(|id| !spec.involves(*id)) {
            let why =
                rejects_copy(view, &group_of(view, self.mirror), view.nodes().get(id)?, spec.size);
            return why.is_none().then_some(id);
        }
        let standby = view.nodes().get(spec.standby?);
        let drained = standby.filter(|node| node.spec.availability == Availability::Drain)?;
        let group = group_of(view, self.mirror);
        choose(view, &group, spec.size, &[spec.primary, drained.id]).ok()
    }

    fn switching(&mut self) -> Option<Mirror> {
        let has_failed = self.is_primary_lost()
            || self.is_standby_lost()
            || self.copies.primary.is_some_and(|copy| !copy.is_in_sync())
            || self.is_held_open()
            || self.has_lasted(STEP_TIMEOUT);
        if has_failed {
            let mut next = self.enter(MirrorPhase::Paired);
            next.destination = None;
            return Some(next);
        }
        self.copies.primary.filter(|copy| !copy.is_primary())?;
        self.exchange(MirrorPhase::Paired)
    }

    /// Whether the primary still fails to unmount some time after its tasks have ended, because
    /// another program uses a volume.
    fn is_held_open(&mut self) -> bool {
        let (view, spec) = (self.view, &self.mirror.spec);
        let is_refused = |copy: &CopyReport| copy.is_mounted && !copy.error.is_empty();
        if !self.copies.primary.is_some_and(is_refused) {
            return false;
        }
        let mut ended_at = self.mirror.since;
        for task in view.tasks().on_node(spec.primary) {
            let uses = volume_claims::uses(view, task);
            if uses.iter().any(|one| spec.volumes.contains_key(&one.volume)) {
                if task.is_active() {
                    return false;
                }
                ended_at = ended_at.max(task.status.applied_at);
            }
        }
        self.timer.has_passed(ended_at, UNMOUNT_PATIENCE)
    }

    fn fencing(&mut self) -> Option<Mirror> {
        let Copies { primary, standby } = self.copies;
        let primary = primary.filter(|_| !self.is_primary_lost());
        if primary.is_some_and(CopyReport::is_current_and_isolated) {
            return Some(self.enter(MirrorPhase::Alone));
        }
        let is_primary_behind = primary.is_some_and(|copy| !copy.is_up_to_date());
        let is_free = failover_obstacle(self.view, self.mirror).is_none();
        if standby.is_some_and(CopyReport::is_current_and_isolated) && is_free {
            let is_due =
                is_primary_behind || self.is_primary_lost() || self.has_lasted(FENCING_PATIENCE);
            return self.exchange(MirrorPhase::Alone).filter(|_| is_due);
        }
        // Only DRBD can tell which copy is newer. Nothing fails over from then on, so both nodes
        // must be there.
        let is_standby_out = standby.is_some_and(|copy| !is_free || !copy.is_up_to_date());
        let has_disk = primary.is_some_and(|copy| disk(copy) != DiskState::Diskless);
        (is_primary_behind && has_disk && is_standby_out && !self.is_standby_lost())
            .then(|| self.enter(MirrorPhase::Syncing))
    }

    fn isolating(&self) -> Option<Mirror> {
        match self.copies.primary? {
            copy if !is_proven(copy) => Some(self.enter(MirrorPhase::Syncing)),
            copy => (copy.is_current_and_isolated()).then(|| self.enter(MirrorPhase::Alone)),
        }
    }

    fn alone(&mut self) -> Option<Mirror> {
        let is_running = |c: &CopyReport| c.is_primary() && c.is_up_to_date() && !c.is_frozen();
        if !self.copies.primary.is_some_and(is_running) || self.is_primary_lost() {
            return None;
        }
        if let Some(node) = self.replacement() {
            let mut next = self.mirror.clone();
            next.spec.standby = Some(node);
            next.spec.reset_term = next_term(self.mirror, self.timer.now);
            next.degraded_at = self.timer.now;
            return Some(next);
        }
        let node = self.view.nodes().get(self.mirror.spec.standby?)?;
        let has_yielded = self.copies.standby.is_some_and(|copy| !copy.is_primary());
        let is_ready = node.status.state == NodeState::Ready && has_yielded;
        (is_ready && self.has_lasted(RECONNECT_DELAY)).then(|| self.enter(MirrorPhase::Syncing))
    }

    /// Returns a node that should replace a standby which is not connected.
    fn replacement(&mut self) -> Option<NodeId> {
        if let Some(node) = self.wanted_standby() {
            return Some(node);
        }
        let spec = &self.mirror.spec;
        let standby = spec.standby.filter(|id| self.view.nodes().contains(*id));
        let degraded_at = self.mirror.degraded_at;
        if standby.is_some() && !self.timer.has_passed(degraded_at, STANDBY_ABSENCE_MAX) {
            return None;
        }
        self.timer.check_again(SEARCH_PERIOD);
        let excluded: Vec<_> = standby.into_iter().chain([spec.primary]).collect();
        let group = group_of(self.view, self.mirror);
        choose(self.view, &group, spec.size, &excluded).ok()
    }

    fn syncing(&mut self) -> Option<Mirror> {
        let Copies { primary, standby } = self.copies;
        let primary = primary.filter(|_| !self.is_primary_lost())?;
        let is_in_sync = standby.is_some_and(|copy| copy.is_in_sync() && !copy.may_resync);
        if is_in_sync && primary.is_up_to_date() {
            return Some(self.enter(MirrorPhase::Confirming));
        }
        if !is_proven(primary) {
            return self.renewal();
        }
        let has_failed = primary.is_frozen()
            || standby.is_some_and(|copy| !copy.may_resync && !copy.is_connected());
        let is_absent =
            !primary.is_connected() && (self.is_standby_lost() || self.replacement().is_some());
        if has_failed || is_absent {
            return Some(self.enter(MirrorPhase::Isolating));
        }
        // The time of a long resync does not count as an absence of the standby.
        let degraded_at = self.mirror.degraded_at;
        if primary.is_connected() && self.timer.has_passed(degraded_at, STANDBY_ABSENCE_MAX / 4) {
            let mut next = self.mirror.clone();
            next.degraded_at = self.timer.now;
            return Some(next);
        }
        let spec = &self.mirror.spec;
        let is_unrelated = primary.is_primary() && standby.is_some_and(|copy| copy.is_refused);
        (is_unrelated && spec.reset_term != spec.term).then(|| {
            let mut next = self.mirror.clone();
            next.spec.reset_term = next_term(self.mirror, self.timer.now);
            next
        })
    }

    /// Begins a new term of `Syncing` if a copy needs another resync permit to connect.
    fn renewal(&mut self) -> Option<Mirror> {
        let is_stuck = |c: &CopyReport| !c.is_up_to_date() && !c.may_resync && !c.is_connected();
        let mut copies = self.copies.primary.into_iter().chain(self.copies.standby);
        (copies.any(is_stuck) && self.has_lasted(RECONNECT_DELAY)).then(|| {
            let mut next = self.mirror.clone();
            (next.spec.term, next.since) = (next.spec.term + 1, self.timer.now);
            next
        })
    }

    fn confirming(&mut self) -> Option<Mirror> {
        let primary = self.copies.primary?;
        if primary.is_in_sync() {
            return Some(self.enter(MirrorPhase::Paired));
        }
        // A resync ends on the standby first.
        let may_follow = primary.is_connected() && !primary.is_frozen();
        (!may_follow || self.has_lasted(CONFIRMING_PATIENCE))
            .then(|| self.enter(MirrorPhase::Isolating))
    }
}
