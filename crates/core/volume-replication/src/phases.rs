//! The transitions between the phases of a replication group.
//!
//! The keeper calls [`advance`], which decides from the reports of the primary and the standby.
//! These are the main paths:
//!
//! ```text
//! creation    Creating ─> Paired
//! switchover  Paired ─> Switching ─> Paired
//! failure     Paired ─> Fencing ─> Alone
//! repair      Alone ─> Syncing ─> Confirming ─> Paired
//! disconnect  Paired, Syncing or Confirming ─> Isolating ─> Alone
//! ```
//!
//! Only in `Alone` may a primary acknowledge writes that its peer lacks. Only in `Syncing` does a
//! node get the *resync permit*, which lets DRBD overwrite its copy once. Timeouts decide when the
//! leader acts, and never whether that is safe. `design/replicated-volumes.md` lists every
//! transition.

use std::time::Duration;

use cluster_state::State;
use scheduler::failovers::colocated_with;
use types::replication::{CopyReport, DiskState, GroupPhase, MemberStage, ReplicationGroup};
use types::{Availability, NodeId, NodeState};

use crate::commit::next_term;
use crate::copies::Copies;
use crate::placement::{Need, choose_node, failover_obstacle, rejects_copy};
use crate::previous;
use crate::timer::Timer;

/// How long a creation or a switchover may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// The minimum time between two attempts to create a group.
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

/// How often a group without a standby looks for a node with room.
const SEARCH_PERIOD: Duration = Duration::from_secs(30);

/// Returns the group after its next transition, if one is due.
pub(crate) fn advance(
    view: &State,
    group: &ReplicationGroup,
    timer: &mut Timer,
) -> Option<ReplicationGroup> {
    let copies = Copies::of(view, group);
    let mut decision = Decision { view, group, copies, timer };

    match group.spec.phase {
        GroupPhase::Creating => decision.leave_creating(),
        GroupPhase::Paired => decision.fence_on_failure().or_else(|| decision.maintain_pair()),
        GroupPhase::Switching => decision.leave_switching(),
        GroupPhase::Fencing => decision.leave_fencing(),
        GroupPhase::Isolating => decision.leave_isolating(),
        GroupPhase::Alone => decision.advance_alone(),
        GroupPhase::Syncing => decision.advance_syncing(),
        GroupPhase::Confirming => decision.leave_confirming(),
        GroupPhase::Deleting => None,
    }
}

/// Whether a move, a drain or a reboot asks the primary to hand over.
pub(crate) fn wants_switchover(view: &State, group: &ReplicationGroup) -> bool {
    view.nodes().get(group.spec.primary).is_some_and(|node| {
        let is_leaving = node.spec.availability == Availability::Drain || node.is_in_maintenance();
        is_leaving || group.destination.is_some()
    })
}

/// Whether the primary must give up its copy, because the standby's is current and cannot take
/// over.
///
/// DRBD would send the copy of the former primary to the standby, even from an older disk. Nobody
/// writes in `Fencing`, so the standby stays current for as long as this order holds.
pub(crate) fn must_invalidate_primary(view: &State, group: &ReplicationGroup) -> bool {
    let Copies { primary: Some(primary), standby: Some(standby) } = Copies::of(view, group) else {
        return false;
    };

    // The order must last while the node has detached its copy to carry it out.
    let may_be_older = !primary.is_primary()
        && !matches!(disk_state(primary), DiskState::UpToDate | DiskState::Inconsistent);

    group.spec.phase == GroupPhase::Fencing
        && may_be_older
        && !previous::is_unnumbered(primary)
        && standby.is_current_and_isolated()
        && group.spec.standby.is_some_and(|node| !view.is_node_lost(node))
        && failover_obstacle(view, group).is_some()
}

fn disk_state(copy: &CopyReport) -> DiskState {
    copy.device.map_or(DiskState::Diskless, |device| device.disk)
}

/// Whether the primary's copy is current after a resync permit has let it connect. The disk state
/// is not enough then, because DRBD calls any copy current that meets a peer without a disk.
fn is_proven(primary: &CopyReport) -> bool {
    let is_peer_behind = primary.device.is_some_and(|device| {
        matches!(device.peer_disk, DiskState::Inconsistent | DiskState::Outdated)
    });
    primary.is_up_to_date() && (primary.is_primary() || is_peer_behind)
}

/// The inputs of one decision. Its methods return the next group, or `None` to leave it as it is.
struct Decision<'a> {
    view: &'a State,
    group: &'a ReplicationGroup,
    copies: Copies<'a>,
    timer: &'a mut Timer,
}

impl<'a> Decision<'a> {
    fn enter(&self, phase: GroupPhase) -> ReplicationGroup {
        let mut next = self.group.clone();
        next.spec.phase = phase;
        next.spec.is_forced = false;
        next
    }

    fn enter_with_swapped_roles(&self, phase: GroupPhase) -> Option<ReplicationGroup> {
        let mut next = self.enter(phase);
        next.spec.primary = self.group.spec.standby?;
        next.spec.standby = Some(self.group.spec.primary);

        // The copy of the former primary is kept, so that only the changes are sent to it.
        next.spec.reset_term = 0;
        next.destination = None;
        Some(next)
    }

    fn is_primary_lost(&self) -> bool {
        self.view.is_node_lost(self.group.spec.primary)
    }

    fn is_standby_lost(&self) -> bool {
        self.group.spec.standby.is_none_or(|node| self.view.is_node_lost(node))
    }

    /// The primary's report of this term, unless its node is down.
    fn live_primary(&self) -> Option<&'a CopyReport> {
        if self.is_primary_lost() { None } else { self.copies.primary }
    }

    /// Whether the current phase began at least this long ago.
    fn has_lasted(&mut self, time: Duration) -> bool {
        self.timer.has_passed(self.group.since, time)
    }

    fn leave_creating(&mut self) -> Option<ReplicationGroup> {
        // Nothing repairs copies that a fault has separated, because there is no resync permit.
        let Copies { primary, standby } = self.copies;
        let has_stale_copy = primary.into_iter().chain(standby).any(|copy| {
            copy.is_restored
                || matches!(disk_state(copy), DiskState::Consistent | DiskState::Outdated)
        });
        let is_spoiled = has_stale_copy
            || primary.is_some_and(|copy| copy.is_up_to_date() && !copy.is_in_sync());
        let timeout = if is_spoiled { CREATION_DELAY } else { STEP_TIMEOUT };

        if self.is_primary_lost() || self.is_standby_lost() || self.has_lasted(timeout) {
            return Some(self.enter(GroupPhase::Deleting));
        }

        let is_ready = primary.is_some_and(|copy| copy.is_mounted && copy.is_in_sync());
        is_ready.then(|| self.enter(GroupPhase::Paired))
    }

    /// Leaves `Paired` if the pair cannot continue.
    fn fence_on_failure(&mut self) -> Option<ReplicationGroup> {
        let must_fence = match self.live_primary() {
            Some(copy) if copy.is_up_to_date() => !copy.is_in_sync(),
            // A primary without a disk serves from the standby's, until that can take over. But a
            // conversion prevents a failover, and may wait for a growth, which needs both disks.
            Some(copy) => {
                let mut members = self.group.spec.volumes.values();
                let is_settled = members.all(|member| member.stage == MemberStage::Active);
                let can_serve = copy.is_primary() && copy.is_connected() && is_settled;
                !can_serve || self.may_fail_over()
            }
            None => self.is_primary_lost() && self.may_fail_over() && self.is_primary_gone(),
        };

        must_fence.then(|| self.enter(GroupPhase::Fencing))
    }

    /// The standby's last report, in any term. It only decides whether fencing is worth trying.
    fn last_standby_report(&self) -> Option<&CopyReport> {
        self.view.replicated_copy(self.group.id, self.group.spec.standby?)
    }

    fn may_fail_over(&self) -> bool {
        self.last_standby_report().is_some_and(CopyReport::is_up_to_date)
            && failover_obstacle(self.view, self.group).is_none()
    }

    /// Whether a primary that is down is worth replacing. One that the standby still reaches has
    /// only lost the managers, or its daemon, unless it has said that its engine does not answer.
    fn is_primary_gone(&mut self) -> bool {
        let Some(node) = self.view.nodes().get(self.group.spec.primary) else {
            return true;
        };
        let has_no_engine = node.conditions().engine_impairment().is_some();
        if has_no_engine || !self.last_standby_report().is_some_and(CopyReport::is_connected) {
            return true;
        }

        let down_since = node.meta.updated_at;
        self.timer.has_passed(down_since, CONNECTED_ABSENCE_MAX)
    }

    /// Moves and compares a healthy pair.
    fn maintain_pair(&mut self) -> Option<ReplicationGroup> {
        let primary = self.live_primary().filter(|copy| copy.is_in_sync())?;

        // A comparison would overwrite the standby's copy, which may be the intact one.
        if primary.is_damaged {
            return self.relocate(primary);
        }

        if self.group.spec.is_verifying
            && let Some(differing_bytes) = primary.differing_bytes
        {
            return Some(self.finish_verification(differing_bytes));
        }

        self.relocate(primary).or_else(|| self.start_periodic_verification())
    }

    fn start_periodic_verification(&mut self) -> Option<ReplicationGroup> {
        let is_due = self.timer.has_passed(self.group.verified_at, VERIFY_PERIOD);
        if !is_due || self.group.spec.is_verifying {
            return None;
        }

        let mut next = self.group.clone();
        next.spec.is_verifying = true;
        Some(next)
    }

    fn finish_verification(&self, differing_bytes: u64) -> ReplicationGroup {
        // DRBD sends the blocks that differ when the nodes connect again.
        let phase = if differing_bytes == 0 { GroupPhase::Paired } else { GroupPhase::Isolating };

        let mut next = self.enter(phase);
        next.spec.is_verifying = false;
        next.verified_at = self.timer.now;
        next.differing_bytes = differing_bytes;
        next
    }

    /// Takes the next step of a drain or a move.
    fn relocate(&self, primary: &CopyReport) -> Option<ReplicationGroup> {
        let spec = &self.group.spec;
        let destination = self.group.destination;

        if self.wanted_standby().is_some() {
            // Right after a switchover, a disconnection would interrupt the promotion.
            return primary.is_mounted.then(|| self.enter(GroupPhase::Isolating));
        }

        if !wants_switchover(self.view, self.group) {
            return None;
        }

        // If the standby cannot take over, a move is canceled, and a drain waits.
        let is_standby_unwanted = destination.is_some_and(|node| spec.standby != Some(node));
        if is_standby_unwanted || failover_obstacle(self.view, self.group).is_some() {
            let canceled = ReplicationGroup { destination: None, ..self.group.clone() };
            return destination.is_some().then_some(canceled);
        }

        let is_settled = spec.volumes.iter().all(|(name, member)| {
            member.stage == MemberStage::Active && !crate::members::is_in_operation(self.view, name)
        });
        let is_saving = crate::removed::switchover_obstacle(self.view, self.group).is_some();
        (is_settled && !is_saving).then(|| self.enter(GroupPhase::Switching))
    }

    /// Returns a node without a copy that should become the standby: the destination of a move, or
    /// one that relieves a drained standby.
    fn wanted_standby(&self) -> Option<NodeId> {
        let view = self.view;
        let spec = &self.group.spec;

        if let Some(id) = self.group.destination
            && !spec.involves(id)
        {
            let colocated = colocated_with(view, self.group);
            let rejection = rejects_copy(view, &colocated, view.nodes().get(id)?, Need::of(spec));
            return rejection.is_none().then_some(id);
        }

        let standby = view.nodes().get(spec.standby?)?;
        if standby.spec.availability != Availability::Drain {
            return None;
        }
        let colocated = colocated_with(view, self.group);
        choose_node(view, &colocated, Need::of(spec), &[standby.id, spec.primary]).ok()
    }

    fn leave_switching(&mut self) -> Option<ReplicationGroup> {
        let has_failed = self.is_primary_lost()
            || self.is_standby_lost()
            || self.copies.primary.is_some_and(|copy| !copy.is_in_sync())
            || self.is_held_open()
            || self.has_lasted(STEP_TIMEOUT);
        if has_failed {
            let mut next = self.enter(GroupPhase::Paired);
            next.destination = None;
            return Some(next);
        }

        let has_stepped_down = self.copies.primary.is_some_and(|copy| !copy.is_primary());
        if !has_stepped_down {
            return None;
        }
        self.enter_with_swapped_roles(GroupPhase::Paired)
    }

    /// Whether the primary still fails to unmount some time after its tasks have ended, because
    /// another program uses a volume.
    fn is_held_open(&mut self) -> bool {
        let view = self.view;
        let spec = &self.group.spec;
        let has_unmount_failed =
            self.copies.primary.is_some_and(|copy| copy.is_mounted && !copy.error.is_empty());
        if !has_unmount_failed {
            return false;
        }

        let mut ended_at = self.group.since;
        for task in view.tasks().on_node(spec.primary) {
            let uses = volume_claims::uses(view, task);
            if uses.iter().any(|used| spec.volumes.contains_key(&used.volume)) {
                if task.is_active() {
                    return false;
                }
                ended_at = ended_at.max(task.status.applied_at);
            }
        }

        self.timer.has_passed(ended_at, UNMOUNT_PATIENCE)
    }

    fn leave_fencing(&mut self) -> Option<ReplicationGroup> {
        let primary = self.live_primary();
        let standby = self.copies.standby;

        // The primary is preferred, because its tasks then keep running.
        if primary.is_some_and(CopyReport::is_current_and_isolated) {
            return Some(self.enter(GroupPhase::Alone));
        }

        let is_primary_behind = primary.is_some_and(|copy| !copy.is_up_to_date());
        let can_fail_over = failover_obstacle(self.view, self.group).is_none();
        if standby.is_some_and(CopyReport::is_current_and_isolated) && can_fail_over {
            let is_due =
                is_primary_behind || self.is_primary_lost() || self.has_lasted(FENCING_PATIENCE);
            return if is_due { self.enter_with_swapped_roles(GroupPhase::Alone) } else { None };
        }

        if must_invalidate_primary(self.view, self.group) {
            return None;
        }

        // Only DRBD can tell which copy is newer. Nothing fails over from then on, so both nodes
        // must be there.
        let is_standby_unfit = standby.is_some_and(|copy| !can_fail_over || !copy.is_up_to_date());
        let has_disk = primary.is_some_and(|copy| disk_state(copy) != DiskState::Diskless);
        let needs_handshake = is_primary_behind && has_disk && is_standby_unfit;
        (needs_handshake && !self.is_standby_lost()).then(|| self.enter(GroupPhase::Syncing))
    }

    fn leave_isolating(&self) -> Option<ReplicationGroup> {
        let primary = self.copies.primary?;
        if !is_proven(primary) {
            return Some(self.enter(GroupPhase::Syncing));
        }

        primary.is_current_and_isolated().then(|| self.enter(GroupPhase::Alone))
    }

    /// Once the primary serves, replaces the standby or reconnects to it.
    fn advance_alone(&mut self) -> Option<ReplicationGroup> {
        let primary = self.live_primary()?;
        if !primary.is_primary() || !primary.is_up_to_date() || primary.is_frozen() {
            return None;
        }

        // The operator has accepted the copy as it was then, and no older disk that comes later.
        if self.group.spec.is_forced {
            return Some(self.enter(GroupPhase::Alone));
        }

        if let Some(node) = self.replacement_standby() {
            let mut next = self.group.clone();
            next.spec.standby = Some(node);
            next.spec.reset_term = next_term(self.group, self.timer.now);
            next.degraded_at = self.timer.now;
            return Some(next);
        }

        let node = self.view.nodes().get(self.group.spec.standby?)?;
        let has_stepped_down = self.copies.standby.is_some_and(|copy| !copy.is_primary());
        let is_ready = node.status.state == NodeState::Ready && has_stepped_down;
        (is_ready && self.has_lasted(RECONNECT_DELAY)).then(|| self.enter(GroupPhase::Syncing))
    }

    /// Returns a node that should replace a standby which is not connected.
    fn replacement_standby(&mut self) -> Option<NodeId> {
        if let Some(node) = self.wanted_standby() {
            return Some(node);
        }

        let spec = &self.group.spec;
        let standby = spec.standby.filter(|id| self.view.nodes().contains(*id));
        let degraded_at = self.group.degraded_at;
        if standby.is_some() && !self.timer.has_passed(degraded_at, STANDBY_ABSENCE_MAX) {
            return None;
        }

        // A standby that reboots keeps its copy, unless the reboot has stalled.
        let turn =
            self.view.cluster().and_then(|cluster| cluster.reboots.run.as_ref()?.turn.as_ref());
        if turn.is_some_and(|turn| Some(turn.node) == standby && turn.is_under_way()) {
            self.timer.check_again(SEARCH_PERIOD);
            return None;
        }

        self.timer.check_again(SEARCH_PERIOD);
        let excluded: Vec<_> = standby.into_iter().chain([spec.primary]).collect();
        let colocated = colocated_with(self.view, self.group);
        choose_node(self.view, &colocated, Need::of(spec), &excluded).ok()
    }

    fn advance_syncing(&mut self) -> Option<ReplicationGroup> {
        let primary = self.live_primary()?;
        let standby = self.copies.standby;

        let is_in_sync = standby.is_some_and(|copy| copy.is_in_sync() && !copy.may_resync);
        if is_in_sync && primary.is_up_to_date() {
            return Some(self.enter(GroupPhase::Confirming));
        }
        if !is_proven(primary) {
            return self.renew_resync_permit();
        }

        let has_failed = primary.is_frozen()
            || standby.is_some_and(|copy| !copy.may_resync && !copy.is_connected());
        let is_standby_absent = !primary.is_connected()
            && (self.is_standby_lost() || self.replacement_standby().is_some());
        if has_failed || is_standby_absent {
            return Some(self.enter(GroupPhase::Isolating));
        }

        // The time of a long resync does not count as an absence of the standby.
        let degraded_at = self.group.degraded_at;
        if primary.is_connected() && self.timer.has_passed(degraded_at, STANDBY_ABSENCE_MAX / 4) {
            let mut next = self.group.clone();
            next.degraded_at = self.timer.now;
            return Some(next);
        }

        // DRBD refuses to connect unrelated copies, so the standby starts over with an empty one.
        // Only the primary refuses if its disk failed while the last resync was ending.
        let spec = &self.group.spec;
        let is_refused_by_primary = primary.is_refused && !primary.is_connected();
        let is_unrelated = primary.is_primary()
            && standby.is_some_and(|copy| copy.is_refused || is_refused_by_primary);
        if is_unrelated && spec.reset_term != spec.term {
            let mut next = self.group.clone();
            next.spec.reset_term = next_term(self.group, self.timer.now);
            return Some(next);
        }

        None
    }

    /// Begins a new term of `Syncing` if a copy needs another resync permit to connect.
    fn renew_resync_permit(&mut self) -> Option<ReplicationGroup> {
        let Copies { primary, standby } = self.copies;
        let needs_permit = primary
            .into_iter()
            .chain(standby)
            .any(|copy| !copy.is_up_to_date() && !copy.may_resync && !copy.is_connected());
        if !needs_permit || !self.has_lasted(RECONNECT_DELAY) {
            return None;
        }

        let mut next = self.group.clone();
        next.spec.term += 1;
        next.since = self.timer.now;
        Some(next)
    }

    fn leave_confirming(&mut self) -> Option<ReplicationGroup> {
        let primary = self.copies.primary?;
        if primary.is_in_sync() {
            return Some(self.enter(GroupPhase::Paired));
        }

        // A resync ends on the standby first.
        let may_catch_up = primary.is_connected() && !primary.is_frozen();
        if may_catch_up && !self.has_lasted(CONFIRMING_PATIENCE) {
            return None;
        }
        Some(self.enter(GroupPhase::Isolating))
    }
}
