//! Backs up and restores the cluster state. All managers are lost, a new machine starts a new log
//! from an older backup, and the surviving nodes reconnect to it.

use std::collections::BTreeSet;

use consensus::ReadId;
use control::ca::certificate;
use control::recovery;
use types::{Availability, NodeId};
use wire::state_backup::Header;

use crate::bugs::Bug;
use crate::disk::Disk;
use crate::manager::host::{Host, index, raft_id};
use crate::oracle::Backup;
use crate::script::params::SEC;
use crate::world::{AgentEvent, Event, World};

/// How long after a restore the operator admits and removes nodes.
const CLEANUP_DELAY: u64 = 20 * SEC;

/// The latest backup, and the progress of a restore.
#[derive(Default)]
pub(crate) struct Recovery {
    /// The read that a backup waits for.
    pub(crate) asked: Option<ReadId>,
    newest: Option<Backup>,
    /// No manager is left.
    pub(crate) is_lost: bool,
    restored_at: u64,
    /// Nodes that are missing from the backup, until they are admitted.
    unknown_nodes: BTreeSet<NodeId>,
    /// Nodes of the backup whose machines are gone, until they are removed.
    former: BTreeSet<NodeId>,
}

impl Recovery {
    pub(crate) fn is_done(&self) -> bool {
        self.unknown_nodes.is_empty() && self.former.is_empty()
    }
}

/// Whether a manager follows a leader that still hears it. One that is cut off keeps naming its
/// leader until its own election timeout.
fn is_led_by(host: &Host, leader: &Host) -> bool {
    let (Some(follower), Some(leading)) = (&host.process, &leader.process) else {
        return false;
    };

    let progress = leading.consensus.progress(raft_id(host.at));
    follower.consensus.status().leader == Some(raft_id(leader.at))
        && progress.is_some_and(|progress| progress.active)
}

impl World {
    /// Takes a backup, once a quorum has confirmed that the manager leads.
    pub(crate) fn back_up(&mut self, at: usize) {
        let (head, members) = (self.head(at), self.log_members(at));
        let Some(process) = self.hosts[at].process.as_ref() else {
            return;
        };
        let header = Header {
            taken_at: self.time(),
            term: process.consensus.status().term,
            version: "simulated".into(),
            managers: members.into_iter().map(|member| member.addr).collect(),
        };
        let cluster_state = match self.bug {
            Some(Bug::BackUpHead) => &head,
            _ => &process.state,
        };
        if cluster_state.cluster().is_some() {
            let taken = Backup::take(&self.oracle, &header, cluster_state);
            let kept = taken.map(|new| self.recovery.newest = new.or(self.recovery.newest.take()));
            self.record_verdict(kept);
            self.mark("a backup is taken");
        }
    }

    /// B2: a restore is refused while a manager of its backup leads a majority.
    pub(crate) fn try_restore(&mut self) {
        let Some(backup) = &self.recovery.newest else {
            return;
        };
        let answers = |h: &&Host| h.process.is_some() && h.paused_until <= self.now;
        let named = |h: &&Host| backup.header.managers.contains(&h.addr());
        let most = match self.bug {
            Some(Bug::AskOneManager) => 1,
            _ => usize::MAX,
        };
        let mut asked = self.hosts.iter().filter(named).take(most).filter(answers);
        let refused = asked.any(|h| backup.objection(h.node, &self.log_members(h.at)).is_some());
        let leader = self.leader().map(|at| &self.hosts[at]);
        let leader = leader.filter(named).filter(answers);
        let follows = |h: &&Host| leader.is_some_and(|leader| is_led_by(h, leader));
        let voters = self.voters.iter().map(|id| &self.hosts[index(*id)]);
        if !refused && voters.filter(answers).filter(follows).count() > self.voters.len() / 2 {
            self.violate("B2", "a backup is restored beside a leader with a majority");
        }
        self.mark_if(refused, "a restore is refused");
    }

    /// Permanently destroys all managers' machines, if there is a usable backup.
    pub(crate) fn lose_all_managers(&mut self, restored_after: u64) {
        let (cluster_state, recovery) = (self.oracle.state(), &self.recovery);
        let Some(backup) = recovery.newest.as_ref().filter(|_| !recovery.is_lost) else {
            return;
        };
        let known =
            |n: &NodeId| cluster_state.nodes().contains(*n) || recovery.unknown_nodes.contains(n);
        let left = (0..self.agents.len()).filter(|at| self.host_on(*at).is_none());
        let left = left.map(|at| &self.agents[at]).filter(|a| !a.removed);
        let left: BTreeSet<_> = left.map(|agent| agent.node).filter(known).collect();
        let rows: BTreeSet<_> = backup.cluster_state.nodes().iter().map(|node| node.id).collect();
        let unknown_nodes = &left - &rows;
        if !backup.has_roots_for(cluster_state, &unknown_nodes) {
            return;
        }
        (self.recovery.unknown_nodes, self.recovery.former) = (unknown_nodes, &rows - &left);
        self.recovery.is_lost = true;
        for at in 0..self.hosts.len() {
            if !std::mem::replace(&mut self.hosts[at].gone, true) {
                self.crash_manager(at, 0);
                self.machine_leaves(self.hosts[at].node);
                self.identities.hold(self.hosts[at].node, None);
            }
            self.hosts[at].disk = Disk::default();
        }
        self.note(("net", 0), 37, || "loses all its managers".into());
        self.after(restored_after, Event::Restore);
    }

    /// Restores the latest backup on a new machine, which becomes the only manager.
    pub(crate) fn restore(&mut self) {
        let Some(backup) = self.recovery.newest.clone() else {
            return;
        };
        let (at, node) = (self.hosts.len(), NodeId::random(&mut self.rng));
        self.init_manager(&backup.cluster_state, node);
        let own = self.identities.of(node).map(|i| self.identities.record(i));
        let chain = own.unwrap_or_default().certificate;
        let record = recovery::first_manager(node, &chain, Availability::Active);
        let cluster_state = match backup.restore(record, self.time()) {
            Ok(cluster_state) => cluster_state,
            Err(violation) => return self.record_verdict(Err(violation)),
        };
        let version = cluster_state.version();
        let is_older = backup.cluster_state.version() < self.oracle.state().version();
        self.mark_if(is_older, "a restore loses writes");
        self.oracle.rewind(&backup, &cluster_state);
        self.note_restored_groups(&cluster_state);
        self.clients.rewind(version);
        self.identities.rewind(&cluster_state);
        let mut host = Host::new(at, node, self.new_clock());
        host.level_max = types::level::NEWEST;
        let (snapshot, hard_state) = consensus::import(&host.member(), backup.header.term);
        (self.voters, self.learners) = ([raft_id(at)].into(), BTreeSet::new());
        self.members_index = snapshot.index;
        host.disk.put(&snapshot, cluster_state.clone());
        (host.disk.mark, host.disk.hard_state) = (Some(snapshot), hard_state);
        if let Some(cluster) = cluster_state.cluster() {
            self.record_verdict(host.keyring.open(None).and(host.keyring.adopt(cluster)));
            self.mark_if(cluster.spec.auto_lock_managers, "a locked cluster is restored");
            self.mark_if(cluster.root_ca.root_rotation.is_some(), "a rotation is restored");
        }
        host.keyring.write();
        host.keyring.close();
        self.hosts.push(host);
        (self.recovery.is_lost, self.recovery.restored_at) = (false, self.now);
        self.note(("m", at), version, || format!("is restored at version {version}"));
        self.boot_manager(at);
        (0..self.agents.len()).for_each(|agent| self.find_restored(agent));
    }

    /// Points an agent at the restored manager.
    fn find_restored(&mut self, at: usize) {
        self.drop_link(at, false);
        self.agents[at].assignments_version = 0;
        self.agent_later(at, SEC, AgentEvent::Connect);
        if self.bug == Some(Bug::ForgetOnRestore) {
            self.forget_everything(at);
        }
    }

    /// Admits the nodes that the backup lacks, and removes those that are gone. Runs every second.
    pub(crate) fn reconcile_nodes_after_restore(&mut self) {
        let (cluster_state, recovery) = (self.oracle.state(), &mut self.recovery);
        if recovery.is_done() || recovery.is_lost {
            return;
        }
        let is_known =
            |id| cluster_state.nodes().contains(id) || control::node::is_removed(cluster_state, id);
        recovery.unknown_nodes.retain(|id| !is_known(*id));
        recovery.former.retain(|id| cluster_state.nodes().contains(*id));
        let is_due = self.now >= recovery.restored_at + CLEANUP_DELAY;
        let Some(at) = self.leader().filter(|_| is_due) else {
            return;
        };
        let (clock, head, members) = (self.clock(at), self.head(at), self.log_members(at));
        let waiting: Vec<_> = self.recovery.unknown_nodes.iter().copied().collect();
        self.mark_if(!waiting.is_empty(), "nodes that a backup did not know are admitted");
        self.edit(at, |draft| certificate::admit(draft, &[], &waiting).map(drop));
        for id in self.recovery.former.clone() {
            if head.nodes().contains(id) {
                let id = id.to_string();
                self.edit(at, |d| control::node::remove(d, &id, true, &members, clock).map(drop));
            }
        }
    }
}
