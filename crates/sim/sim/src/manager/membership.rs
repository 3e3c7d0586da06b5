//! Raft membership: joining, leaving and the role manager.
//!
//! A machine that loses its state, or rejoins after removal, is a new raft member. Its old index in
//! the host list is never reused, and neither is its raft ID.

use consensus::{
    Input, LogPosition, Member, MemberChange, Membership, ProposalId, RaftId, Removal, Role,
};
use leadership::member::announced;
use leadership::roles;
use types::{NodeId, NodeRole};

use crate::bugs::Bug;
use crate::bugs::planted::EndReason;
use crate::disk::Disk;
use crate::disk::faults::StateCopy;
use crate::manager::host::{Host, Waiter, index, raft_id};
use crate::script::params::SEC;
use crate::script::rng::mix;
use crate::security::Keyring;
use crate::world::{Event, World};

/// The maximum time that a leader needs to detect a lost manager. No other manager is removed
/// during that time, because a cluster of three does not survive losing two.
const NOTICED: u64 = 10 * SEC;

/// How long a membership change may take before another one is tried.
const CHANGE_MAX: u64 = 5 * SEC;

const MANAGERS_MAX: usize = 7;

/// The role manager's next action.
enum MemberAction {
    Role(NodeId, NodeRole),
    StepDown,
    Change(MemberChange),
}

impl World {
    /// Runs the leader's role manager: applies desired roles, adds learners, and promotes those
    /// that have caught up.
    pub(crate) fn roles(&mut self, at: usize) {
        if self.hosts[at].process.as_ref().is_none_or(|p| p.leadership.is_none()) {
            return;
        }
        self.forget_old_change(at);
        // Pick at random, so that a rejected change does not starve the others.
        let member_actions = self.member_actions(at);
        let some = self.rng.under(member_actions.len().max(1) as u64);
        let Some(action) = member_actions.into_iter().nth(usize::try_from(some).unwrap_or(0))
        else {
            return;
        };
        match action {
            MemberAction::Role(node, role) => self.set_role(at, node, role),
            MemberAction::StepDown => self.transfer(at),
            MemberAction::Change(change) => {
                if let MemberChange::AddLearner(member) = &change {
                    self.admit(at, index(member.raft_id));
                }
                let id = ProposalId(self.number());
                let now = self.now;
                if let Some(process) = self.process(at) {
                    process.changing = Some((id, now));
                }
                self.mark(match change {
                    MemberChange::AddLearner(_) => "a manager is let in",
                    MemberChange::Promote(_) => "a manager is given a vote",
                    MemberChange::Remove(_) => "a manager is taken out",
                    MemberChange::UpdateAddr(_) => "a manager changes its address",
                });
                self.raft(at, Input::Change { id, change });
            }
        }
    }

    fn forget_old_change(&mut self, at: usize) {
        let now = self.now;
        if let Some(process) = self.process(at)
            && process.changing.is_some_and(|(_, since)| now > since + CHANGE_MAX)
        {
            process.changing = None;
        }
    }

    /// Clears a membership change that has succeeded or failed.
    pub(crate) fn change_ended(&mut self, at: usize, id: ProposalId) {
        if let Some(process) = self.process(at)
            && process.changing.is_some_and(|(known, _)| known == id)
        {
            process.changing = None;
        }
    }

    fn member_actions(&self, at: usize) -> Vec<MemberAction> {
        let Some(process) = self.hosts[at].process.as_ref() else {
            return Vec::new();
        };
        let status = process.consensus.status();
        let members = &status.membership;
        let free = process.changing.is_none() && status.role == Role::Leader;
        let shown = self.log_members(at);
        let due = roles::pending_changes(&process.state, &shown, self.hosts[at].node).into_iter();
        let due = due.filter(|action| !action.costs_quorum(&shown));
        let step = |action| match action {
            roles::RoleChange::Promote(node) => Some(MemberAction::Role(node, NodeRole::Manager)),
            roles::RoleChange::Demote(node) => Some(MemberAction::Role(node, NodeRole::Worker)),
            roles::RoleChange::StepDown(_) => Some(MemberAction::StepDown),
            roles::RoleChange::Remove(_, id) => self.remove(RaftId::new(id)?),
        };
        let mut member_actions: Vec<_> = due.filter_map(step).collect();
        member_actions.extend(self.joiners(at, &process.state, members));
        let learners = members.learners.iter();
        member_actions.extend(learners.map(|l| MemberAction::Change(MemberChange::Promote(*l))));
        member_actions.retain(|d| free || matches!(d, MemberAction::Role(..)));
        member_actions
    }

    /// Returns the raft members as the control API reports them.
    pub(crate) fn log_members(&self, at: usize) -> Vec<control::Member> {
        let Some(process) = self.hosts[at].process.as_ref() else {
            return Vec::new();
        };
        let status = process.consensus.status();
        let shown = |m: &Member| {
            let progress = process.consensus.progress(m.raft_id);
            let own = m.raft_id == status.raft_id;
            Some(control::Member {
                raft_id: m.raft_id.get(),
                node_id: m.node_id.parse().ok()?,
                addr: m.addr.clone(),
                leader: status.leader == Some(m.raft_id),
                voter: status.membership.voters.contains(&m.raft_id),
                reachable: own || progress.is_some_and(|p| p.active),
                match_index: progress.map_or(0, |p| p.matched),
            })
        };
        let members = status.membership.members.values();
        members.filter_map(shown).collect()
    }

    fn remove(&self, id: RaftId) -> Option<MemberAction> {
        self.may_remove(id).then_some(MemberAction::Change(MemberChange::Remove(id)))
    }

    /// Returns the changes for the machines that want to join and are allowed to.
    fn joiners(
        &self,
        at: usize,
        state: &cluster_state::State,
        members: &Membership,
    ) -> Vec<MemberAction> {
        let asks = |h: &&Host| {
            let id = raft_id(h.at);
            let known = members.members.contains_key(&id) || members.removed.contains(&id);
            let reaches = h.at == at || !self.cut.contains(&(h.at, at));
            let up = h.process.is_some() && h.paused_until <= self.now;
            !h.gone && !known && up && reaches
        };
        let may = |h: &&Host| roles::may_join(state, h.node).is_ok();
        let hosts = self.hosts.iter().filter(asks).filter(may);
        // A node that joins again has lost its log, so its old raft member is removed first.
        let member_actions =
            hosts.filter_map(|host| match members.member_of_node(&host.node.to_string()) {
                Some(old) => self.remove(old.raft_id),
                None => Some(MemberAction::Change(MemberChange::AddLearner(host.member()))),
            });
        member_actions.collect()
    }

    /// Whether enough time has passed since the last loss to remove this member.
    fn may_remove(&self, id: RaftId) -> bool {
        self.now >= self.newest_loss + NOTICED || self.hosts[index(id)].gone
    }

    fn set_role(&mut self, at: usize, id: NodeId, role: NodeRole) {
        let Some(mut draft) = self.draft(at) else {
            return;
        };
        let followed = control::node::apply_role(&mut draft, id, role);
        if followed.is_ok() && !draft.is_empty() {
            self.accept(at, draft, Waiter::Pipeline);
        }
    }

    /// Handles a membership entry that a manager has applied.
    pub(crate) fn members_changed(&mut self, at: usize, entry: u64, members: &Membership) {
        if entry > self.members_index {
            self.members_index = entry;
            self.voters = members.voters.clone();
            self.learners = members.learners.clone();
            self.mark("members changed");
            let shown: Vec<_> =
                members.voters.iter().map(|id| format!("m{}", index(*id))).collect();
            let learners = members.learners.len();
            self.note(("m", at), entry, || {
                format!("sees voters {} and {learners} learners", shown.join(" "))
            });
            self.start_promoted();
        }
        if self.leading(at).is_some() {
            let list = announced(&self.log_members(at));
            self.feed(at, dispatcher::Input::Managers(list));
        }
    }

    /// R1: occasionally sends the manager a removal notice from a peer that forced a new cluster
    /// with only the first log entry. The manager has committed later writes, which would be lost,
    /// so it must not accept the removal.
    pub(crate) fn report_forced_cluster(&mut self, at: usize) {
        let is_due = !self.healed && mix(self.seed ^ self.now).is_multiple_of(2_000);
        let end = if self.bug == Some(Bug::BelieveForced) { u64::MAX } else { 1 };
        let by = raft_id(self.hosts.len());
        let Some(process) = self.process(at).filter(|p| is_due && p.state.version() > 0) else {
            return;
        };
        if process.consensus.status().removal != Removal::No {
            return;
        }
        let fork = Some(LogPosition { term: end, index: end });
        process.consensus.handle(Input::RemovalNotice { by, fork });
        if process.consensus.status().removal != Removal::No {
            self.violate("R1", format!("m{at} gives up writes that a forced manager lacks"));
        }
        self.mark("a stale manager was forced");
    }

    /// Stops a manager that has learned of its removal, and discards its state.
    pub(crate) fn manager_leaves(&mut self, at: usize) {
        self.end_leadership(at, &EndReason::Deposed);
        let host = &mut self.hosts[at];
        (host.process, host.gone, host.keyring) = (None, true, Keyring::default());
        self.mark("a removed manager stops");
        self.note(("m", at), 3, || "was removed and stops".into());
    }

    /// Starts a manager on each promoted node whose agent is running.
    pub(crate) fn start_promoted(&mut self) {
        let wanted: Vec<NodeId> = {
            let nodes = self.oracle.state().nodes();
            let managers = nodes.iter().filter(|n| {
                n.role == NodeRole::Manager && n.spec.desired_role == NodeRole::Manager
            });
            managers.map(|n| n.id).collect()
        };
        for node in wanted {
            let runs = self.hosts.iter().any(|h| h.node == node && !h.gone);
            let machine = self.agents.iter().find(|a| a.node == node);
            let may = machine.is_none_or(|a| a.worker.is_some() && !a.removed);
            // The node needs its manager certificate first.
            let certified = self.identities.role(node) == Some(NodeRole::Manager);
            if !runs && may && certified && !self.recovery.is_lost {
                self.mark("a promoted node starts a manager");
                self.new_host(node);
            }
        }
    }

    /// Starts a manager with an empty log.
    pub(crate) fn new_host(&mut self, node: NodeId) -> usize {
        let at = self.hosts.len();
        let clock = self.new_clock();
        self.hosts.push(Host::new(at, node, clock));
        self.boot_manager(at);
        at
    }

    /// Whether a remaining manager could win an election if this one were lost permanently.
    ///
    /// Members count votes by the latest membership that they know is committed, so a change adds
    /// no fault tolerance until the survivors know of it. No loss is safe during a change, which
    /// may promote the lost member. A lost learner counts as a lost voter, because the leader may
    /// promote it before detecting the loss.
    pub(crate) fn may_lose(&self, at: usize) -> bool {
        let changes = |h: &Host| h.changes_members_after(self.members_index);
        if self.hosts[at].gone || self.hosts.iter().any(changes) {
            return false;
        }
        let whole = |h: &Host| !matches!(h.copy, StateCopy::Runs { .. });
        let there = |h: &&Host| h.at != at && !h.gone && !h.lost && whole(h);
        let member = |id: &RaftId| &self.hosts[index(*id)];
        let left: Vec<_> = self.voters.iter().map(member).filter(there).collect();
        let learners = self.learners.iter().map(member);
        let lost_learners = learners.filter(|h| !there(h)).count();
        let members = self.voters.len() + lost_learners;
        let wins = |candidate: &&Host| {
            let votes = |h: &&&Host| h.newest_entry() <= candidate.disk.last();
            let votes = left.iter().filter(votes).count();
            candidate.disk.hard_state.commit >= self.members_index && votes > members / 2
        };
        let is_member = self.voters.contains(&raft_id(at)) || self.learners.contains(&raft_id(at));
        !is_member || left.iter().any(wins)
    }

    /// Destroys a manager's state. It rejoins as a new member after `down`.
    pub(crate) fn lose_state(&mut self, at: usize, down: u64) {
        if !self.may_lose(at) {
            return;
        }
        self.newest_loss = self.now;
        self.mark("state of a manager lost");
        self.note(("m", at), 4, || "loses its state".into());
        self.join_again(at, down);
    }

    /// Restarts a machine's manager with an empty log.
    pub(crate) fn join_again(&mut self, at: usize, down: u64) {
        self.crash_manager(at, down);
        if self.bug == Some(Bug::ReuseRaftId) {
            self.hosts[at].disk = Disk::default();
            return;
        }
        self.hosts[at].gone = true;
        let (node, clock) = (self.hosts[at].node, self.hosts[at].clock.clone());
        let new = self.hosts.len();
        self.hosts.push(Host::new(new, node, clock));
        // The keys are kept for the archived log.
        self.hosts[new].keyring = std::mem::take(&mut self.hosts[at].keyring);
        self.after(down, Event::BootManager(new));
    }

    /// Starts promoted managers, stops demoted ones and rejoins stranded ones. Runs every second.
    pub(crate) fn reconcile_managers(&mut self) {
        self.start_promoted();
        self.stop_demoted();
        if self.healed {
            self.help_stranded();
        }
    }

    /// Stops the manager on each connected node that has become a worker.
    fn stop_demoted(&mut self) {
        for at in 0..self.hosts.len() {
            let host = &self.hosts[at];
            let node = self.oracle.state().nodes().get(host.node);
            let worker = node.is_none_or(|n| {
                n.role == NodeRole::Worker && n.spec.desired_role == NodeRole::Worker
            });
            let is_connected = self
                .agent_on(at)
                .is_some_and(|a| self.agents[a].link.as_ref().is_some_and(|l| l.session.is_some()));
            let votes = self.voters.contains(&raft_id(at));
            let runs = !host.gone && host.process.is_some() && self.members_index > 0;
            if runs && worker && is_connected && !votes && node.is_some() {
                self.mark("a node hears that it is a worker");
                self.manager_leaves(at);
            }
        }
    }

    /// Rejoins, as an operator would, a manager that was partitioned while all its peers were
    /// replaced. No manager that it knows can notify it of its removal.
    fn help_stranded(&mut self) {
        for at in 0..self.hosts.len() {
            let host = &self.hosts[at];
            let Some(process) = host.process.as_ref().filter(|_| !host.gone) else {
                continue;
            };
            let known = process.consensus.status().membership;
            let votes = self.voters.contains(&raft_id(at));
            let answers = |id: &RaftId| self.voters.contains(id) && !self.hosts[index(*id)].lost;
            let stranded = !known.voters.is_empty() && !known.voters.iter().any(answers);
            if stranded && !votes {
                self.mark("a stranded manager joins again by hand");
                self.join_again(at, SEC);
            }
        }
    }

    /// Returns how many more managers may be added.
    pub(crate) fn free_manager_seats(&self) -> usize {
        let nodes = self.oracle.state().nodes();
        let wanted = nodes.iter().filter(|n| n.spec.desired_role == NodeRole::Manager);
        MANAGERS_MAX.saturating_sub(wanted.count())
    }
}
