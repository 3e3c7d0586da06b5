//! Chooses the node on which a group is recovered.
//!
//! A node is ruled out only by what a restore requires. A lack of capacity ranks it last, because
//! the data is worth restoring even if a task must then wait for room.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::capacity::Capacity;
use types::{Node, NodeId, Task};

use super::applications::Applications;
use super::{GroupState, Obstacle, Source};
use crate::copies::HeldCopy;
use crate::moves::{tasks_using, unmet_constraint};
use crate::request::check_node;
use crate::restore_group::companions;
use crate::schedule::Subject;
use crate::{architectures, host_paths};

/// What a group needs, or what a node has been given.
#[derive(Debug, Clone, Copy, Default)]
struct Load {
    claims: usize,
    nano_cpus: i64,
    memory_bytes: i64,
}

impl Load {
    fn of<'a>(claims: usize, tasks: impl Iterator<Item = &'a Task>) -> Self {
        let start = Self { claims, ..Self::default() };
        let reservations = tasks.filter_map(|task| task.spec().reservations());
        reservations.fold(start, |sum, reserved| {
            sum.plus(Self {
                claims: 0,
                nano_cpus: reserved.nano_cpus,
                memory_bytes: reserved.memory_bytes,
            })
        })
    }

    fn plus(self, other: Self) -> Self {
        Self {
            claims: self.claims + other.claims,
            nano_cpus: self.nano_cpus.saturating_add(other.nano_cpus),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
        }
    }

    fn fits(self, view: &State, node: &Node) -> bool {
        let capacity = Capacity::of(node, view.overcommit());
        node.description.is_none()
            || (self.nano_cpus <= capacity.nano_cpus && self.memory_bytes <= capacity.memory_bytes)
    }
}

/// The other nodes, each with its load including the groups that this plan has given it.
pub(super) struct Destinations<'a> {
    view: &'a State,
    lost: NodeId,
    loads: BTreeMap<NodeId, Load>,
    applications: Applications<'a>,
}

/// A group as its destination sees it.
struct Demand<'a> {
    volumes: &'a [(HeldCopy, Source)],
    tasks: Vec<Task>,
    load: Load,
    /// The nodes that get other data of the same application.
    application_nodes: BTreeSet<NodeId>,
}

/// A volume that is already on a node that is up, and so decides where its group goes.
struct Anchor {
    volume: String,
    node: NodeId,
}

impl<'a> Destinations<'a> {
    pub(super) fn new(view: &'a State, lost: NodeId) -> Self {
        let others = view.nodes().iter().filter(|node| node.id != lost);
        let load = |node: NodeId| {
            let claims = view.claims().iter().filter(|claim| claim.node == node).count();
            let tasks = view.tasks().on_node(node).filter(|task| task.is_runnable());
            Load::of(claims, tasks.map(|task| &**task))
        };
        Self {
            view,
            lost,
            applications: Applications::new(view, lost),
            loads: others.map(|node| (node.id, load(node.id))).collect(),
        }
    }

    /// Chooses the destination of a group, and adds the group to its load.
    pub(super) fn choose(
        &mut self,
        claims: &BTreeSet<Subject>,
        volumes: &[(HeldCopy, Source)],
        requested: Option<NodeId>,
    ) -> Result<GroupState, Obstacle> {
        let tasks: Vec<_> = tasks_using(self.view, claims).collect();
        let demand = Demand {
            load: Load::of(claims.len(), tasks.iter()),
            application_nodes: self.applications.nodes_of(&tasks),
            volumes,
            tasks,
        };

        let required = match self.find_anchor(claims, volumes) {
            Some(Anchor { volume, node }) if requested.is_some_and(|to| to != node) => {
                return Err(Obstacle::Elsewhere { volume, node });
            }
            Some(anchor) => Some(anchor.node),
            None => requested,
        };
        let Rank { node: to, warning, .. } = self.best_node(&demand, required)?;

        let load = self.loads.entry(to).or_default();
        *load = load.plus(demand.load);
        self.applications.record(&demand.tasks, to);
        Ok(GroupState::Ready { to, warning })
    }

    fn find_anchor(
        &self,
        claims: &BTreeSet<Subject>,
        volumes: &[(HeldCopy, Source)],
    ) -> Option<Anchor> {
        let restored = volumes.iter().filter_map(|(copy, source)| match source {
            Source::Restored(slot) => self.view.claim(&copy.volume, *slot),
            Source::Backup | Source::Parent | Source::Empty => None,
        });
        let mut placed = restored.map(|claim| &**claim).chain(companions(self.view, claims));
        if let Some(claim) = placed.next() {
            return Some(Anchor { volume: claim.volume.clone(), node: claim.node });
        }

        // A replicated volume of the group can only continue on its standby.
        claims.iter().find_map(|(volume, _)| {
            let spec = &self.view.replication_group_of(volume)?.spec;
            let standby = spec.standby.filter(|id| !self.view.is_node_lost(*id))?;
            let is_replicated = spec.volumes.get(volume)?.stage.is_replicated();
            is_replicated.then(|| Anchor { volume: volume.clone(), node: standby })
        })
    }

    fn best_node(&self, demand: &Demand<'_>, required: Option<NodeId>) -> Result<Rank, Obstacle> {
        let candidates = self
            .view
            .nodes()
            .iter()
            .filter(|node| node.id != self.lost && required.is_none_or(|id| id == node.id));

        let mut ranks = Vec::new();
        let mut obstacles = Vec::new();
        for node in candidates {
            match self.check(demand, node) {
                Ok(()) => ranks.push(self.rank(demand, node)),
                Err(obstacle) => obstacles.push(obstacle),
            }
        }

        // A constraint is checked last, so it is the obstacle of the most suitable node.
        ranks.into_iter().min().ok_or_else(|| {
            obstacles
                .into_iter()
                .max_by_key(|obstacle| matches!(obstacle, Obstacle::Constraint { .. }))
                .unwrap_or_else(|| Obstacle::NoDestination("there is no other node".to_owned()))
        })
    }

    fn check(&self, demand: &Demand<'_>, node: &Node) -> Result<(), Obstacle> {
        let view = self.view;
        let name = view.node_name(node.id);
        let refuse = |why: String| Err(Obstacle::NoDestination(why));
        if !node.accepts_tasks() {
            return refuse(format!("node {name} does not accept tasks"));
        }

        for task in &demand.tasks {
            crate::member_sets::check_apart(view, task, node.id)
                .map_err(|refusal| Obstacle::NoDestination(refusal.cause))?;
        }

        for (copy, source) in demand.volumes {
            if *source == Source::Backup {
                check_node(view, node.id, "")
                    .and_then(|node| host_paths::check_node(view, &copy.volume, node))
                    .map_err(|refusal| Obstacle::NoDestination(refusal.cause))?;
            }
            let has_claim = view.claims_of(&copy.volume).any(|claim| claim.node == node.id);
            if has_claim && !matches!(source, Source::Restored(_)) {
                let volume = &copy.volume;
                return refuse(format!("node {name} holds another replica's copy of {volume:?}"));
            }
            if self.is_other_copy_arriving(&copy.volume, node.id) {
                let volume = &copy.volume;
                return refuse(format!("node {name} is receiving another copy of {volume:?}"));
            }
        }

        for task in &demand.tasks {
            if let Some(unmet) = unmet_constraint(task, node) {
                return Err(Obstacle::Constraint {
                    service: task.service_annotations().name.clone(),
                    constraint: unmet.clone(),
                    node: node.id,
                });
            }
        }
        Ok(())
    }

    /// Whether a restore or a move is bringing a copy to a node, other than that of the lost node.
    fn is_other_copy_arriving(&self, volume: &str, node: NodeId) -> bool {
        let lost_claims = || self.view.claims_of(volume).filter(|claim| claim.node == self.lost);
        self.view
            .operations_arriving(volume, node)
            .any(|operation| !lost_claims().any(|lost| operation.concerns_copy(volume, lost.slot)))
    }

    fn rank(&self, demand: &Demand<'_>, node: &Node) -> Rank {
        let name = self.view.node_name(node.id);
        let load = self.loads.get(&node.id).copied().unwrap_or_default();

        let rejection = demand.tasks.iter().find_map(|task| {
            let why = scheduler::explain::rejection_reason(self.view, task, node)?;
            let service = &task.service_annotations().name;
            Some(format!("node {name} cannot run service {service} now: {why}"))
        });
        let is_full = !load.plus(demand.load).fits(self.view, node);
        let full = || format!("node {name} has no room for all reservations of these services");
        let warning = rejection.or_else(|| is_full.then(full));

        let of_architecture = self.architecture_warning(demand, node.id);
        let mut empty = demand.volumes.iter().filter(|(_, source)| *source == Source::Empty);
        Rank {
            has_warning: warning.is_some(),
            changes_architecture: of_architecture.is_some(),
            has_older_copy: empty.any(|(copy, _)| copy.other_copies.contains(&node.id)),
            splits_application: !demand.application_nodes.contains(&node.id),
            claims: load.claims,
            node: node.id,
            warning: match (warning, of_architecture) {
                (Some(first), Some(second)) => Some(format!("{first}; {second}")),
                (first, second) => first.or(second),
            },
        }
    }

    /// A backup of an earlier release names no architecture, so it counts as the lost node's.
    fn architecture_warning(&self, demand: &Demand<'_>, to: NodeId) -> Option<String> {
        let restored = demand.volumes.iter().filter(|(_, source)| *source == Source::Backup);
        restored.filter_map(|(copy, _)| copy.backup.as_ref()).find_map(|backup| {
            match backup.architecture.as_str() {
                "" => architectures::warning_between(self.view, self.lost, to),
                written_on => architectures::warning(self.view, written_on, to),
            }
        })
    }
}

/// Orders destinations, the best first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::struct_excessive_bools, reason = "they are the keys of the order")]
struct Rank {
    has_warning: bool,
    changes_architecture: bool,
    /// Whether a volume that is meant to start empty would get stale data.
    has_older_copy: bool,
    splits_application: bool,
    claims: usize,
    node: NodeId,
    warning: Option<String>,
}
