//! Finds the node for services that must share one because of their volumes.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use types::{Availability, Node, NodeId, NodeState, Task};
use volume_claims::{Binding, Group, VolumeConflict};

use crate::filter::{self, Constraints, Filter};
use crate::requirements::{Load, Requirements};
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
    reqs: Requirements,
    constraints: Constraints,
}

impl<'a> Member<'a> {
    fn new(task: &'a Task) -> Self {
        let reqs = Requirements::of(task);
        let constraints = filter::parse_constraints(&reqs);
        Self { task, reqs, constraints }
    }
}

/// Returns the first member that could not run on a node even if the node were available and idle.
fn rejection(members: &[Member<'_>], node: &Node) -> Option<Rejection> {
    let mut node = node.clone();
    (node.status.state, node.spec.availability) = (NodeState::Ready, Availability::Active);
    members.iter().find_map(|member| {
        Some(Rejection {
            filter: filter::check_node(&member.reqs, &member.constraints, &node)?,
            service: member.task.service_annotations().name.clone(),
            node: node.id,
        })
    })
}

/// Returns the first service of a group that could not run on a node even if the node were
/// available and idle.
pub fn rejection_on(group: &Group, node: &Node) -> Option<Rejection> {
    let members: Vec<_> = group.members().map(Member::new).collect();
    rejection(&members, node)
}

/// Whether a node has the resources for all tasks of a group, beside those of other services.
pub fn has_room(view: &State, group: &Group, node: &Node) -> bool {
    let members: Vec<_> = group.members().map(Member::new).collect();
    let (_, is_full, ..) = Planner::new(view).rank(group, &members, node);
    !is_full
}

fn common_nodes(view: &State, members: &[Member<'_>]) -> BTreeSet<NodeId> {
    let all = view.nodes().iter();
    let fitting = all.filter(|node| rejection(members, node).is_none());
    fitting.map(|node| node.id).collect()
}

/// Restricts a task that will take the first claim on its volumes to the node that has the rest of
/// its group's data, or else to the nodes that can run the whole group.
pub(crate) fn restrict(
    view: &State,
    task: &Task,
    group: &Group,
    binding: &mut Binding,
) -> Result<(), VolumeConflict> {
    let others = group.members().filter(|t| t.service_id != task.service_id);
    let members: Vec<_> = others.chain([task]).map(Member::new).collect();
    let common = common_nodes(view, &members);
    if let Some(home) = group.home(view, &|node| common.contains(&node))? {
        return binding.require(&home.volume, home.nodes);
    }
    match group.claims.first() {
        // Without other services, the usual filters decide and give the pending reason.
        Some(_) if members.len() == 1 => {}
        Some((volume, _)) if common.is_empty() => {
            return Err(VolumeConflict::NoCommonNode(volume.clone()));
        }
        _ => binding.common = Some(common),
    }
    Ok(())
}

/// Chooses the nodes of several groups before any of their tasks exists.
#[derive(Debug)]
pub struct Planner<'a> {
    view: &'a State,
    /// The tasks of the groups that already have a node.
    planned: BTreeMap<NodeId, Vec<Task>>,
}

impl<'a> Planner<'a> {
    /// Starts from the tasks that the nodes have now.
    pub fn new(view: &'a State) -> Self {
        let planned = BTreeMap::new();
        Self { view, planned }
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
            let rejected = view.nodes().get(id).and_then(|n| rejection(&members, n));
            return rejected.map_or(Ok(id), |why| Err(Impossible::Home(home, why)));
        }
        let nodes = common.iter().filter_map(|id| view.nodes().get(*id));
        let Some(best) = nodes.min_by_key(|node| self.rank(group, &members, node)) else {
            let all = view.nodes().iter().filter_map(|n| rejection(&members, n));
            return Err(Impossible::NoNode(all.collect()));
        };
        let planned = self.planned.entry(best.id).or_default();
        planned.extend(group.tasks.iter().cloned());
        Ok(best.id)
    }

    /// Returns the sort key of a node; lower is better.
    fn rank(&self, group: &Group, members: &[Member<'_>], node: &Node) -> (bool, bool, u32, u32) {
        let is_member = |task: &Task| members.iter().any(|m| m.task.service_id == task.service_id);
        let there = self.view.tasks().on_node(node.id).map(|task| &**task);
        let staying = there.filter(|task| task.is_active() && !is_member(task));
        let mut usage = NodeUsage::default();
        for task in staying.chain(self.planned.get(&node.id).into_iter().flatten()) {
            usage.add(&Load::of(task));
        }
        let (tasks, mut is_full) = (usage.active, false);
        for task in &group.tasks {
            is_full |= filter::check_capacity(&Requirements::of(task), node, &usage).is_some();
            usage.add(&Load::of(task));
        }
        let misses = members.iter().map(|m| u32::from(m.constraints.misses(node)));
        (!node.accepts_tasks(), is_full, misses.sum(), tasks)
    }
}
