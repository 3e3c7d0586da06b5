//! The generations of copies: what nodes store on their disks, report, and ask before a start.
//!
//! The leader's answers are the product's. V4 compares them with where the data really is, which a
//! restore of the cluster state does not rewind.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::{Diff, State};
use control::volume::generations;
use types::generation::CopyRecords;
use types::{Claim, NodeId, Task, TaskId};
use volume_claims::Obstacle;
use wire::swarm::v1 as pb;

use crate::agent::engine::ContainerState;
use crate::bugs::Bug;
use crate::script::params::SEC;
use crate::script::rng::Rng;
use crate::world::World;

/// The interval between a node's reports.
const REPORT_PERIOD: u64 = 5 * SEC;

/// The records of the nodes, and the truth that they are checked against.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    /// Whether nodes report their volumes. They do in scenarios with operations on volumes.
    pub(crate) is_enabled: bool,
    /// The records on each node's disk.
    disks: BTreeMap<NodeId, CopyRecords>,
    /// The volumes of each task that has started.
    mounts: BTreeMap<TaskId, Vec<String>>,
    /// The volumes on which tasks ran when each node's session began.
    in_use: BTreeMap<NodeId, Vec<String>>,
    /// The newest copy on which a task has started, by volume name and slot.
    writers: BTreeMap<(String, u64), Writer>,
}

/// A copy on which a task has started.
#[derive(Debug, Clone, Copy)]
struct Writer {
    node: NodeId,
    generation: u64,
}

impl Copies {
    fn read(&self, state: &State, node: NodeId) -> Vec<pb::CopyRecords> {
        let records = |records| pb::CopyRecords {
            cluster_id: state.cluster().map(|c| c.id.to_string()).unwrap_or_default(),
            records: wire::generation::records(records),
        };
        self.disks.get(&node).map(records).into_iter().collect()
    }

    fn store(&mut self, node: NodeId, updates: Option<pb::CopyRecords>) {
        let updates = wire::generation::read_records(updates.unwrap_or_default().records);
        let disk = self.disks.entry(node).or_default();
        for (key, new) in updates.unwrap_or_default() {
            if disk.get(&key).is_none_or(|old| old.generation <= new.generation) {
                disk.insert(key, new);
            }
        }
    }
}

impl World {
    /// Returns the leader, if an agent has a working session with it. The real calls begin with a
    /// read barrier, so a deposed leader never answers.
    pub(crate) fn leader_of(&self, at: usize) -> Option<usize> {
        let (agent, leader) = (&self.agents[at], self.leader()?);
        let link = agent.link.as_ref()?;
        let is_away = agent.paused_until > self.now
            || self.hosts[leader].paused_until > self.now
            || self.agent_cut.contains(&(at, leader));
        (link.session.is_some() && link.manager == leader && !is_away).then_some(leader)
    }

    /// Notes the volumes that are in use when an agent's session begins.
    pub(crate) fn note_volumes_in_use(&mut self, at: usize) {
        let (agent, copies) = (&self.agents[at], &mut self.copies);
        let all = agent.containers.iter();
        let running = all.filter(|(_, container)| container.lifecycle == ContainerState::Running);
        let volumes = running.filter_map(|(task, _)| copies.mounts.get(task));
        let volumes = volumes.flatten().cloned().collect();
        copies.in_use.insert(agent.node, volumes);
    }

    /// Lets each connected node report its records, and store those of the answer. Runs every
    /// second.
    pub(crate) fn report_copies(&mut self) {
        if !self.copies.is_enabled {
            return;
        }
        for at in 0..self.agents.len() {
            let is_due = (self.now + at as u64 * SEC) % REPORT_PERIOD < SEC;
            let Some(leader) = self.leader_of(at).filter(|_| is_due) else {
                continue;
            };
            let (node, state) = (self.agents[at].node, self.oracle.state().clone());
            let head = self.head(leader);
            if !head.nodes().contains(node) {
                continue;
            }
            let request = pb::ReportVolumesRequest {
                local: self.replication.volumes(node),
                copies: self.copies.read(&state, node),
                in_use: self.copies.in_use.get(&node).cloned().unwrap_or_default(),
                ..<_>::default()
            };
            self.edit(leader, |draft| control::volume::report(draft, node, request));
            let answer = generations::record_updates(&state, node);
            self.store_records(node, answer.copies);
        }
        self.pin_blocked_claims();
    }

    /// Does what the hints say about a claim that waits for a copy which will never return: once
    /// the faults have ended, the operator accepts the claimed copy.
    fn pin_blocked_claims(&mut self) {
        let is_over = self.healed && self.recovery.is_done();
        let Some(at) = self.leader().filter(|_| is_over) else {
            return;
        };
        let clock = self.clock(at);
        let Some(head) = self.leading(at).and_then(|l| l.at_rest(clock)).cloned() else {
            return;
        };
        let alive = self.agents.iter().filter(|a| !a.lost && !a.removed);
        let alive: BTreeSet<_> = alive.map(|agent| agent.node).collect();
        for claim in head.claims().iter().filter(|claim| claim.pinned) {
            let is_blocked = match volume_claims::obstacle(&head, claim) {
                Some(Obstacle::Unconfirmed(node)) => !alive.contains(&node),
                Some(Obstacle::Superseded(_)) => true,
                None => false,
            };
            if is_blocked && head.nodes().contains(claim.node) {
                let request = pb::PinVolumeRequest {
                    name: claim.volume.clone(),
                    node_id: claim.node.to_string(),
                    slot: claim.slot,
                    ..<_>::default()
                };
                let pin = |d: &mut _| control::volume::pin(d, &request, &mut Rng::new(0)).map(drop);
                self.edit(at, pin);
                self.mark("an operator accepts a copy");

                // That gives up a newer copy which is gone. The new generation need not exceed that
                // copy's, because the clock of an earlier leader may have been ahead.
                let key = (claim.volume.clone(), claim.slot);
                if self.copies.writers.get(&key).is_some_and(|last| !alive.contains(&last.node)) {
                    self.copies.writers.remove(&key);
                }
            }
        }
    }

    /// Does what an agent does before it starts a task. Returns why the task must wait.
    pub(crate) fn check_start(&mut self, at: usize, task: &Task) -> Result<(), String> {
        if !self.copies.is_enabled || !volume_claims::needs_review(task) {
            return Ok(());
        }
        let (node, state) = (self.agents[at].node, self.oracle.state().clone());
        if self.leader_of(at).is_none() {
            let has_volumes = !volume_claims::uses(&state, task).is_empty();
            return if has_volumes { Err("waiting for a manager".to_owned()) } else { Ok(()) };
        }
        let request = pb::CheckStartRequest {
            task_id: task.id.to_string(),
            copies: self.copies.read(&state, node),
            ..<_>::default()
        };
        let answer = generations::check_start(&state, node, request).map_err(|e| e.to_string())?;
        let skips_wait = self.bug == Some(Bug::StartBeforeSnapshot)
            && generations::awaits_snapshot(&state, &task.id.to_string());
        if !answer.wait_reason.is_empty() && !skips_wait {
            self.mark_if(state.recoveries() > 0, "a task waits for the current copy");
            return Err(answer.wait_reason);
        }
        self.store_records(node, answer.copies);
        for one in volume_claims::uses(&state, task) {
            let mounts = self.copies.mounts.entry(task.id).or_default();
            mounts.push(one.volume.clone());
            if let Some(claim) = one.claim(&state).filter(|claim| claim.node == node) {
                self.check_writer(&state, claim);
            }
        }
        Ok(())
    }

    fn store_records(&mut self, node: NodeId, updates: Option<pb::CopyRecords>) {
        if self.bug != Some(Bug::ForgetGenerations) {
            self.copies.store(node, updates);
        }
    }

    /// V4: no task starts on a pinned copy after a task has started on a later one elsewhere.
    fn check_writer(&mut self, state: &State, claim: &Claim) {
        let (key, generation) = ((claim.volume.clone(), claim.slot), claim.generation.number);
        // The replication group decides which copy of a replicated volume is current, and M1 checks
        // that.
        if generation == 0 || state.replication_group_of(&claim.volume).is_some() {
            return;
        }
        let last = self.copies.writers.get(&key).copied();
        let later = last.filter(|last| last.generation >= generation);
        let Some(later) = later else {
            let node = claim.node;
            self.copies.writers.insert(key, Writer { node, generation });
            return;
        };
        // A copy that the cluster cannot ask about counts only if this node has heard of it.
        let own = self.copies.disks.get(&claim.node).and_then(|d| d.get(&key));
        let is_known = is_member(state, later.node) || own.is_some_and(|own| !own.is_current);
        if later.node != claim.node && is_known && claim.pinned {
            let (volume, here, there) = (&claim.volume, claim.node, later.node);
            let text = format!(
                "a task starts on {here} in generation {generation}, but volume {volume} went to \
                 {there} in generation {}",
                later.generation
            );
            self.violate("V4", text);
        }
    }

    /// Records coverage, and the confirmations that the product makes without the newer copy.
    pub(crate) fn claim_changed(&mut self, diff: &Diff<Claim>) {
        let (Some(old), Some(new), true) = (&diff.old, &diff.new, self.copies.is_enabled) else {
            return;
        };
        let state = self.oracle.state().clone();
        let is_unconfirmed = old.generation.epoch != state.epoch();
        let has_followed = old.node != new.node && new.generation.epoch != state.epoch();
        self.mark_if(has_followed && new.generation.number > 0, "a claim follows a newer copy");
        let key = (new.volume.clone(), new.slot);
        let Some(last) = self.copies.writers.get(&key) else {
            return;
        };
        let own = state.inventories().get(new.node);
        let was_in_use = own.is_some_and(|i| i.generations.in_use.contains(&new.volume));
        let may_skip = was_in_use || !new.pinned;
        let is_skipped =
            !is_member(&state, last.node) || (state.is_node_lost(last.node) && may_skip);
        if is_unconfirmed && new.generation.epoch == state.epoch() && is_skipped {
            self.copies.writers.remove(&key);
        }
    }
}

/// Whether the cluster state knows a node as one that reports volumes.
fn is_member(state: &State, node: NodeId) -> bool {
    state.nodes().contains(node) && state.inventories().contains(node)
}
