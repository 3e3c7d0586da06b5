//! Finds the node for services that must share one because of their volumes.
//!
//! In this module, a *group* is such a set of services, and its *home* is the node that already has
//! some of its data. See `design/volumes.md`.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::capacity::Capacity;
use types::{Availability, Node, NodeId, NodeState, Task};
use volume_claims::{Binding, Group, VolumeConflict};

use crate::filter::{self, Constraints, Filter};
use crate::requirements::{Load, Requirements};
use crate::unreached_nodes;
use crate::usage::NodeUsage;

/// Why a group has no node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Impossible {
    /// The existing data does not determine one node.
    Data(VolumeConflict),
    /// The node that has the data cannot run a service.
    Home(volume_claims::RequiredNodes, Rejection),
    /// Every node rejects some service. The list has the first rejection of each node.
    NoNode(Vec<Rejection>),
}

/// A node that cannot run a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    /// The node.
    pub node: NodeId,
    /// The name of the service.
    pub service: String,
    /// The filter that rejects the node.
    pub filter: Filter,
}

/// A service of a group, with its parsed requirements.
struct Member<'a> {
    task: &'a Task,
    requirements: Requirements,
    constraints: Constraints,
}

/// How well a node suits a group that has no data yet. Lower is better.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct NodeRank {
    is_unavailable: bool,
    is_full: bool,
    is_avoided: bool,
    /// The soft expressions of the members that the node does not satisfy.
    misses: u32,
    /// The active tasks of other services.
    tasks: u32,
}

impl<'a> Member<'a> {
    fn new(task: &'a Task) -> Self {
        let requirements = Requirements::of(task);
        let constraints = filter::parse_constraints(&requirements);
        Self { task, requirements, constraints }
    }
}

/// Returns the first member that could not run on a node even if the node were available and idle.
fn first_rejection(members: &[Member<'_>], node: &Node) -> Option<Rejection> {
    let mut node = node.clone();
    node.status.state = NodeState::Ready;
    node.spec.availability = Availability::Active;
    node.reboot.maintenance = None;

    members.iter().find_map(|member| {
        Some(Rejection {
            filter: filter::check_node(&member.requirements, &member.constraints, &node)?,
            service: member.task.service_annotations().name.clone(),
            node: node.id,
        })
    })
}

/// Returns the first service of a group that could not run on a node even if the node were
/// available and idle.
pub fn rejection_on(group: &Group, node: &Node) -> Option<Rejection> {
    let members: Vec<_> = group.members().map(Member::new).collect();
    first_rejection(&members, node)
}

/// Whether a node has the resources for all tasks of a group, beside those of other services.
pub fn has_room(view: &State, group: &Group, node: &Node) -> bool {
    let members: Vec<_> = group.members().map(Member::new).collect();
    !Planner::new(view).rank(group, &members, node, &BTreeSet::new()).is_full
}

/// Returns the nodes that can run every member.
fn common_nodes(view: &State, members: &[Member<'_>]) -> BTreeSet<NodeId> {
    view.nodes()
        .iter()
        .filter(|node| first_rejection(members, node).is_none())
        .map(|node| node.id)
        .collect()
}

/// Restricts a task that will take the first claim on its volumes to the node that has the rest of
/// its group's data, or else to the nodes that can run the whole group.
pub(crate) fn restrict(
    view: &State,
    task: &Task,
    group: &Group,
    binding: &mut Binding,
) -> Result<(), VolumeConflict> {
    let others = group.members().filter(|member| member.service_id != task.service_id);
    let members: Vec<_> = others.chain([task]).map(Member::new).collect();
    let mut common = common_nodes(view, &members);
    if let Some(home) = group.home(view, &|node| common.contains(&node))? {
        return binding.require(&home.volume, home.nodes);
    }

    // A member whose host path is on none of these nodes waits alone.
    for member in &members {
        let paths = match volume_claims::path_nodes(view, member.task) {
            // The writer that the member waits for may be this task.
            Err(VolumeConflict::UnknownPath { node: None, .. }) => continue,
            paths => paths?,
        };
        for path in paths {
            if !path.nodes.is_disjoint(&common) {
                common.retain(|node| path.nodes.contains(node));
            }
        }
    }

    if let Some((volume, _)) = group.claims.first() {
        // Without other services, the usual filters decide and give the pending reason.
        if members.len() == 1 {
            return Ok(());
        }
        if common.is_empty() {
            return Err(VolumeConflict::NoCommonNode(volume.clone()));
        }
    }
    binding.common = Some(common);
    Ok(())
}

/// Chooses the nodes of several groups before any of their tasks exists.
#[derive(Debug, Clone)]
pub struct Planner<'a> {
    view: &'a State,
    /// The tasks of the groups that already have a node.
    planned: BTreeMap<NodeId, Vec<Task>>,
}

impl<'a> Planner<'a> {
    /// Starts from the tasks that the nodes have now.
    pub fn new(view: &'a State) -> Self {
        Self { view, planned: BTreeMap::new() }
    }

    /// Returns the node that has the group's data. If there is none, it returns the best node that
    /// can run all members: one that is available, has room for all, and has the fewest tasks.
    ///
    /// # Errors
    /// If no node can have all of the group's data and tasks.
    pub fn choose(&mut self, group: &Group) -> Result<NodeId, Impossible> {
        let view = self.view;
        let members: Vec<_> = group.members().map(Member::new).collect();
        let common = common_nodes(view, &members);

        let home = group.home(view, &|node| common.contains(&node));
        if let Some(home) = home.map_err(Impossible::Data)?
            && let Some(id) = home.nodes.first().copied()
        {
            let rejected = view.nodes().get(id).and_then(|node| first_rejection(&members, node));
            return rejected.map_or(Ok(id), |why| Err(Impossible::Home(home, why)));
        }

        let has_routes = members.iter().any(|member| member.requirements.has_routes());
        let unreached = if has_routes { unreached_nodes::find(view) } else { BTreeSet::new() };

        let nodes = common.iter().filter_map(|id| view.nodes().get(*id));
        let Some(best) = nodes.min_by_key(|node| self.rank(group, &members, node, &unreached))
        else {
            let rejections = view.nodes().iter().filter_map(|node| first_rejection(&members, node));
            return Err(Impossible::NoNode(rejections.collect()));
        };
        let planned = self.planned.entry(best.id).or_default();
        planned.extend(group.tasks.iter().cloned());
        Ok(best.id)
    }

    fn rank(
        &self,
        group: &Group,
        members: &[Member<'_>],
        node: &Node,
        unreached: &BTreeSet<NodeId>,
    ) -> NodeRank {
        let is_member =
            |task: &Task| members.iter().any(|member| member.task.service_id == task.service_id);
        let on_node = self.view.tasks().on_node(node.id).map(|task| &**task);
        let staying = on_node.filter(|task| task.is_active() && !is_member(task));
        let mut usage = NodeUsage::empty(Capacity::of(node, self.view.overcommit()));
        for task in staying.chain(self.planned.get(&node.id).into_iter().flatten()) {
            usage.add(&Load::of(task));
        }
        let tasks = usage.active;

        let mut is_full = false;
        for task in &group.tasks {
            is_full |= filter::check_capacity(&Requirements::of(task), node, &usage).is_some();
            usage.add(&Load::of(task));
        }

        let misses = members.iter().map(|member| u32::from(member.constraints.misses(node))).sum();
        NodeRank {
            is_unavailable: !node.accepts_tasks(),
            is_full,
            is_avoided: self.view.is_avoided(node) || unreached.contains(&node.id),
            misses,
            tasks,
        }
    }
}
