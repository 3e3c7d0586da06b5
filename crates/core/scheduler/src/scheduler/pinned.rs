//! Schedules tasks with named volumes. Each is first pinned to the node that has its data, blocked,
//! or left to the ranking. A pinned task is then treated like a preassigned one. See
//! `design/volumes.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::Step;
use types::members::is_member;
use types::{NodeId, NodeState, ServiceId, ServiceMode, Task};
use volume_claims::production::DataInUse;
use volume_claims::{Binding, Group, VolumeConflict};

use super::preassigned::PendingTask;
use super::{Cycle, Scheduler};
use crate::failures::{SpecKey, penalty};
use crate::filter::{Counts, Filter, parse_constraints};
use crate::pinned_tasks::Review;
use crate::queue::VolumePin;
use crate::requirements::Requirements;
use crate::{copy_nodes, pinning};

/// The choices of this plan, which the cluster state does not show yet.
#[derive(Default)]
struct Turns {
    /// How many tasks of each service were spread over the nodes that have their volume.
    taken: BTreeMap<Option<ServiceId>, usize>,
    /// The node that each service's last task was pinned to.
    nodes: BTreeMap<ServiceId, NodeId>,
}

/// The sort key of a node that a task's volumes allow. Lower is better.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct NodeRank {
    failures: u32,
    /// The soft constraints that the node does not satisfy.
    soft_misses: u32,
    data_beside: DataInUse,
    peer_tasks: usize,
    service_tasks: u32,
    active_tasks: u32,
    node: NodeId,
}

impl Scheduler {
    /// Reviews the tasks for which a claim, a node or their service has changed.
    pub(super) fn review_pins(&mut self, cycle: &mut Cycle) {
        self.pins.mark_new_image_volumes(cycle.view);
        if self.pins.is_empty() {
            return;
        }

        let mut turns = Turns::default();
        for id in self.pins.take_stale() {
            if let Some(task) = cycle.pending(id) {
                let (pin, review) = self.review(task, &mut turns, cycle);
                self.queue.set_pin(task, pin, &mut self.classes);
                self.pins.put(id, review);
            }
        }
    }

    /// Decides how a task's volumes restrict it, and records what that decision depends on.
    fn review(
        &mut self,
        task: &Arc<Task>,
        turns: &mut Turns,
        cycle: &mut Cycle,
    ) -> (Option<VolumePin>, Review) {
        let volumes = volume_claims::uses(cycle.view, task).into_iter();
        let mut review =
            Review { volumes: volumes.map(|used| used.volume).collect(), ..Review::default() };

        let paths = volume_claims::selecting_paths(&task.service_spec);
        review.volumes.extend(paths.map(types::host_path::volume_name));

        let group = Group::undecided(cycle.view, task);
        if let Some(group) = group.or_else(|| Group::of_owner(cycle.view, task)) {
            // The group's first claim decides. Until then, a change to any node can matter.
            let volumes = group.claims.into_iter().map(|(volume, _)| volume);
            review.volumes.extend(volumes);
            review.nodes.extend(cycle.view.nodes().iter().map(|node| node.id));
        }

        if let Some(writer) = volume_claims::stopping_writer(cycle.view, task) {
            let name = &writer.service_annotations().name;
            let exists = writer.service_id.is_some_and(|id| cycle.view.services().contains(id));
            let kind = if exists { "a task of service" } else { "removed service" };
            let reason = format!("no suitable node ({kind} {name} still writes to its data)");
            if !cycle.report_pending(task, &reason) {
                self.pins.set_stale(task.id);
            }
            review.nodes.extend(writer.node_id);
            return (Some(VolumePin::Blocked), review);
        }

        if let Some(set) = members::set_for_placement(cycle.view, task) {
            let claims = set.members.iter().flat_map(|member| member.claims(cycle.view));
            review.volumes.extend(claims.map(|claim| claim.volume.clone()));
            review.nodes.extend(cycle.view.nodes().iter().map(|node| node.id));
        }

        match pinning::binding(cycle.view, task) {
            Ok(binding) => {
                let node = self
                    .choose_pinned_node(task, &binding, turns, cycle)
                    .or_else(|| self.choose_away_from_peers(task, turns, cycle));
                turns.nodes.extend(task.service_id.zip(node));

                review.nodes.extend(node);
                review.nodes.extend(binding.preferred);
                let required = binding.required.iter();
                review.nodes.extend(required.flat_map(|required| &required.nodes));
                review.required = binding.required;
                (node.map(VolumePin::Node), review)
            }
            Err(conflict) => {
                if !cycle.report_pending(task, &pinning::conflict_reason(cycle.view, &conflict)) {
                    self.pins.set_stale(task.id);
                }
                let holders =
                    review.volumes.iter().map(|volume| volume_claims::holders(cycle.view, volume));
                review.nodes.extend(holders.flatten());
                if let VolumeConflict::UnknownPath { node: Some(node), .. }
                | VolumeConflict::LeftInContainer { node, .. } = conflict
                {
                    review.nodes.insert(node);
                }
                (Some(VolumePin::Blocked), review)
            }
        }
    }

    /// Returns the node to pin a task to, or `None` to leave it to the ranking.
    fn choose_pinned_node(
        &self,
        task: &Arc<Task>,
        binding: &Binding,
        turns: &mut Turns,
        cycle: &Cycle,
    ) -> Option<NodeId> {
        let mut keeping = volume_claims::stock_engines::keeping_nodes(cycle.view, task);
        if *binding == Binding::default() && keeping.is_none() {
            return None;
        }

        let mut pending = PendingTask::new(task);
        pending.affinities.resolve(cycle.view);

        let required = binding.required.as_ref().map(|required| &required.nodes);
        let possible = required.or(binding.common.as_ref());

        // A stock engine gets a task whose data it would drop only if no other node can take it.
        if let Some(nodes) = &mut keeping {
            nodes.retain(|node| {
                possible.is_none_or(|possible| possible.contains(node))
                    && self.is_worth_waiting_for(&pending, *node, cycle)
            });
        }
        let allowed = keeping.as_ref().filter(|nodes| !nodes.is_empty()).or(possible);
        let is_allowed = |node: &NodeId| allowed.is_none_or(|nodes| nodes.contains(node));
        let mut preferred = binding.preferred.iter().copied().filter(is_allowed);
        let home = preferred.find(|node| self.is_worth_waiting_for(&pending, *node, cycle));
        home.or_else(|| self.spread_over(&pending, allowed?, turns, cycle))
    }

    /// Whether a node can take the task now or very soon.
    fn is_worth_waiting_for(&self, pending: &PendingTask, node: NodeId, cycle: &Cycle) -> bool {
        let Some(pos) = self.index.position(node) else {
            return false;
        };
        let entry = self.index.entry(pos);
        let Some(known) = &entry.node else {
            return false;
        };
        if penalty(self.failures.of(SpecKey::of(pending.task)), node) > 0 {
            return false;
        }

        match self.failed_filter(pending, pos, cycle) {
            None => true,
            // A new leader has not heard from the node yet.
            Some(Filter::Ready) => known.status.state == NodeState::Unknown,
            // The task that it replaces may still hold the capacity.
            Some(Filter::Resources | Filter::HostPorts | Filter::Slots) => {
                entry.usage.stopping().tasks > 0
            }
            Some(_) => false,
        }
    }

    /// Picks among the nodes that the task's volumes allow, round-robin from the least loaded.
    /// Falls back to the first if none fits. Returns `None` if they allow every node.
    fn spread_over(
        &self,
        pending: &PendingTask,
        nodes: &BTreeSet<NodeId>,
        turns: &mut Turns,
        cycle: &Cycle,
    ) -> Option<NodeId> {
        let mut all = cycle.view.nodes().iter();
        if nodes.len() > 1 && all.all(|node| node.is_witness() || nodes.contains(&node.id)) {
            return None;
        }

        let service = pending.task.service_id;
        let mut fitting: Vec<_> =
            nodes.iter().filter_map(|node| self.rank_if_fits(pending, *node, cycle)).collect();
        fitting.sort_unstable();

        let turn = turns.taken.entry(service).or_default();
        let chosen = turn.checked_rem(fitting.len()).map(|index| fitting[index].node);
        *turn += 1;
        chosen.or(nodes.first().copied())
    }

    /// Returns the node with the fewest tasks of a service's [`volume_claims::peers`], unless the
    /// service has none, or has preferences of its own. The ranking spreads several replicas.
    fn choose_away_from_peers(
        &self,
        task: &Arc<Task>,
        turns: &Turns,
        cycle: &Cycle,
    ) -> Option<NodeId> {
        let spec = &task.service_spec;
        let has_preferences = !spec.options.affinities.is_empty()
            || spec.task.placement.iter().any(|placement| !placement.preferences.is_empty());
        if has_preferences || spec.mode != (ServiceMode::Replicated { replicas: 1 }) {
            return None;
        }
        let peers = volume_claims::peers::of(cycle.view, spec);
        if peers.is_empty() {
            return None;
        }

        let mut occupied = Vec::new();
        for peer in peers {
            let tasks = cycle.view.tasks().of_service(peer.id).filter(|task| task.is_runnable());
            occupied.extend(tasks.filter_map(|task| task.node_id));
            occupied.extend(turns.nodes.get(&peer.id).copied());
        }

        let pending = PendingTask::new(task);
        let constraints = parse_constraints(&Requirements::of(task));
        let ranks = cycle.view.nodes().iter().filter_map(|node| {
            let rank = self.rank_if_fits(&pending, node.id, cycle)?;
            let peer_tasks = occupied.iter().filter(|id| **id == node.id).count();
            Some(NodeRank { soft_misses: constraints.misses(node).into(), peer_tasks, ..rank })
        });
        ranks.min().map(|rank| rank.node)
    }

    /// Ranks a node by its failures and its load, if the task fits on it.
    fn rank_if_fits(&self, pending: &PendingTask, node: NodeId, cycle: &Cycle) -> Option<NodeRank> {
        let pos = self.index.position(node)?;
        let entry = self.index.entry(pos);
        let fits = entry.node.is_some() && self.failed_filter(pending, pos, cycle).is_none();

        fits.then(|| NodeRank {
            failures: penalty(self.failures.of(SpecKey::of(pending.task)), node),
            soft_misses: 0,
            data_beside: copy_nodes::data_beside(cycle.view, &pending.task.service_spec, node),
            peer_tasks: 0,
            service_tasks: self.index.service_tasks(pending.task.service_id, pos),
            active_tasks: entry.usage.active,
            node,
        })
    }

    /// Why a task cannot run on its node. `failed` is `None` if the node was removed.
    pub(super) fn pending_reason(
        &self,
        task: &Task,
        node: NodeId,
        failed: Option<Filter>,
        cycle: &Cycle,
    ) -> String {
        match (self.pins.required(task.id), failed) {
            (Some(required), _) => pinning::unavailable_reason(cycle.view, required, node, failed),
            (None, None) => format!("no suitable node (node {node} does not exist)"),
            (None, Some(failed)) => {
                let mut counts = Counts::default();
                counts.add(failed, 1);
                counts.text()
            }
        }
    }
}

impl Cycle<'_> {
    /// Returns the claim changes and guards for an assignment. Returns `None` if this plan already
    /// changes a claim of the task or its group; the next plan then reviews the task again.
    /// Also returns `None`, and reports why, if the task's data is on another node.
    pub(super) fn claim_step(&mut self, task: &Task, node: NodeId) -> Option<Step> {
        // A review cannot see the assignments of this plan, so a plan places only one member.
        if is_member(&task.service_spec) && std::mem::replace(&mut self.has_placed_member, true) {
            self.has_more_work = true;
            return None;
        }

        let volumes = volume_claims::uses(self.view, task);
        if volumes.is_empty() {
            return Some(Step::default());
        }

        // Reviews are cached, and a task that was made for a node ignores them. This check reads
        // only the state, so that neither can start a task without its data.
        if let Some(missing) = pinning::missing_on(self.view, &volumes, node) {
            debug_assert!(task.node_id.is_some(), "the review of a pinned task is up to date");
            self.set_reason(task, &format!("no suitable node ({})", missing.describe(self.view)));
            return None;
        }

        let claim_keys =
            || volumes.iter().filter_map(|used| Some((used.volume.clone(), used.slot?)));
        let group = Group::undecided(self.view, task).into_iter();
        let mut decisive = claim_keys().chain(group.flat_map(|group| group.claims));
        if decisive.any(|key| self.claimed.contains(&key)) {
            self.has_more_work = true;
            return None;
        }

        let step = volume_claims::claim_step(self.view, task, &volumes, node, self.entropy);
        if !step.actions.is_empty() {
            self.claimed.extend(claim_keys());
        }
        Some(step)
    }
}
