//! The faults that aim at the two nodes of a replication group, and what operators ask of it.

use types::NodeId;
use types::replication::{CopyReport, GroupPhase, NodeReport, ReplicationGroup, ReplicationState};
use wire::swarm::v1 as pb;

use super::{REPLICATED_SERVICE, ReplicatedVolumes};
use crate::script::params::MS;
use crate::script::rng::Rng;
use crate::script::schedule::{Act, Step};
use crate::script::spec_text;
use crate::world::World;

impl World {
    /// Returns the primary and the standby of the volume.
    fn replication_nodes(&self) -> Option<[NodeId; 2]> {
        let spec = &self.oracle.state().replication_group_of(REPLICATED_SERVICE)?.spec;
        Some([spec.primary, spec.standby?])
    }

    fn agent_of(&self, node: NodeId) -> Option<usize> {
        self.agents.iter().position(|agent| agent.node == node)
    }

    pub(crate) fn replication_fault(&mut self, step: &Step) {
        let Some([primary, standby]) = self.replication_nodes() else {
            return;
        };
        let node = match step.act {
            Act::HidePrimary | Act::RebootPrimary | Act::FailPrimaryDisk | Act::RestorePrimary => {
                primary
            }
            _ => standby,
        };
        let Some(at) = self.agent_of(node) else {
            return;
        };
        let (us, act) = (step.ms * MS, step.act);
        self.note(("a", at), act as u64, || format!("suffers {}", act.word()));
        match act {
            Act::HidePrimary => self.cut_agent(at, 0),
            Act::RebootPrimary | Act::RebootStandby => {
                self.stop_node(Act::RebootNode, at, us, false);
            }
            Act::CutReplication => self.replication.cut_until = self.now + us,
            Act::SnapshotCopies => {
                let ReplicatedVolumes { fleet, snapshots, .. } = &mut self.replication;
                for node in [primary, standby] {
                    snapshots.extend(fleet.snapshot(node).map(|snapshot| (node, snapshot)));
                }
            }
            Act::RestorePrimary => self.restore_disk(at, standby, us),
            Act::RestoreStandby => self.restore_disk(at, primary, us),
            Act::DisconnectStandby => {
                if let Some(group) = self.oracle.state().replication_group_of(REPLICATED_SERVICE) {
                    self.replication.fleet.disconnect_politely(node, group.id);
                }
            }
            _ => {
                self.replication.fleet.set_disk_broken(node, true);
                self.replication.broken_until.insert(node, self.now + us);
                self.replication.failed_disks.insert(node);
            }
        }
    }

    /// Reboots a machine with the disk of its last snapshot, if its peer's copy is current.
    fn restore_disk(&mut self, at: usize, peer: NodeId, us: u64) {
        let group = self.oracle.state().replication_group_of(REPLICATED_SERVICE);
        let snapshot = self.replication.snapshots.get(&self.agents[at].node).cloned();
        let (Some(group), Some(snapshot)) = (group.map(|group| group.id), snapshot) else {
            return;
        };

        let fleet = &mut self.replication.fleet;
        let is_current =
            |report: NodeReport| report.copies.get(&group).is_some_and(CopyReport::is_up_to_date);
        if fleet.report(peer).is_some_and(is_current)
            && fleet.audit(peer, Some(group), REPLICATED_SERVICE).is_ok()
        {
            self.stop_node(Act::RebootNode, at, us, false);
            self.replication.fleet.restore(&snapshot);
        }
    }

    /// Ends the faults of disks that are over, and lets partitions also cut the link of DRBD.
    pub(super) fn apply_replication_faults(&mut self) {
        let (now, is_healed) = (self.now, self.healed);
        let broken = &mut self.replication.broken_until;
        for (node, _) in broken.extract_if(.., |_, until| is_healed || *until <= now) {
            self.replication.fleet.set_disk_broken(node, false);
        }
        if is_healed {
            return self.replication.fleet.repair();
        }
        let Some([one, other]) = self.replication_nodes() else {
            return;
        };
        for (from, to) in [(one, other), (other, one)] {
            let is_cut = self.replication.cut_until > now || self.is_partitioned(from, to);
            self.replication.fleet.set_cut(from, to, is_cut);
        }
    }

    /// Whether two nodes are managers that a partition separates.
    fn is_partitioned(&self, from: NodeId, to: NodeId) -> bool {
        let host = |node| self.host_on(self.agent_of(node)?);
        (host(from).zip(host(to))).is_some_and(|pair| self.cut.contains(&pair))
    }

    pub(crate) fn operate_replication(&mut self, at: usize, step: &Step) {
        let (clock, mut rng, volume) =
            (self.clock(at), Rng::new(step.at), REPLICATED_SERVICE.to_owned());
        self.edit(at, |draft| match step.act {
            Act::Replicate => {
                let size = 64 + step.how % 2 * 64;
                let text =
                    format!("{REPLICATED_SERVICE} replicas=1 image=stable replicated={size}M");
                spec_text::edit(draft, &text, clock, &mut rng).expect("the line is valid")
            }
            Act::SwitchPrimary => {
                let request = pb::PromoteMirrorRequest { volume, ..<_>::default() };
                control::volume::replication::promote(draft, &request, &mut rng).map(drop)
            }
            _ => {
                let request = pb::VerifyMirrorRequest { volume };
                control::volume::replication::verify(draft, &request, &mut rng).map(drop)
            }
        });
    }

    /// Forces the promotion of a primary that has rebooted and whose standby is lost for good, as
    /// the volume's status advises. The leader never does that, because the copy may be behind.
    pub(crate) fn force_stranded_primary(&mut self) {
        let group = self.oracle.state().replication_group_of(REPLICATED_SERVICE);
        let group = group.filter(|group| self.is_primary_stranded(group));
        let (Some(group), Some(leader)) = (group, self.leader()) else {
            return;
        };
        let (id, primary) = (group.id, group.spec.primary);

        // Only a primary whose disk has failed can lack writes. The operator accepts that loss.
        if let Err(found) = self.replication.fleet.audit(primary, Some(id), REPLICATED_SERVICE) {
            if self.replication.failed_disks.contains(&primary) {
                self.replication.fleet.accept_loss(REPLICATED_SERVICE);
            } else if !self.replication.is_abandoned {
                self.violate(found.rule, found.text);
            }
        }

        let request = pb::PromoteMirrorRequest {
            volume: REPLICATED_SERVICE.to_owned(),
            node_id: primary.to_string(),
            force: true,
        };
        let mut rng = Rng::new(self.now);
        self.mark("an operator forces a promotion");
        self.edit(leader, |draft| {
            control::volume::replication::promote(draft, &request, &mut rng).map(drop)
        });
    }

    /// Whether only the standby could prove that the primary's copy is current, and it is gone or
    /// has an older disk.
    fn is_primary_stranded(&self, group: &ReplicationGroup) -> bool {
        let (state, spec) = (self.oracle.state(), &group.spec);
        let awaits_standby = matches!(spec.phase, GroupPhase::Fencing | GroupPhase::Syncing);
        let is_restored =
            |node| state.replicated_copy(group.id, node).is_some_and(|copy| copy.is_restored);
        let is_standby_gone =
            spec.standby.is_none_or(|node| !self.is_alive(node) || is_restored(node));

        awaits_standby
            && is_standby_gone
            && self.is_alive(spec.primary)
            && group.epoch == state.epoch()
            && volume_replication::status(state, group).state == ReplicationState::Unavailable
    }
}
