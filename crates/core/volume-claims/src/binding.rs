//! Determines the nodes to which a task's volumes bind it.
//!
//! The scheduler calls [`binding`] before it places a task. A pinned or external volume *requires*
//! the nodes that have it, and several such volumes require the nodes that have them all. Any other
//! data only makes its node *preferred*. If no node is left, the task stays pending with a
//! [`VolumeConflict`]. See `design/volumes.md`.

use std::collections::BTreeSet;

use cluster_state::State;
use types::claim::FIRST_NODE_LABEL;
use types::{NodeId, Task};

use crate::member_copies;
use crate::mounts::{VolumeUse, uses};
use crate::path_nodes::{last_node_with, path_nodes};
use crate::stock_engines::{DroppedData, left_data};
use crate::unpinned::{earlier_writers, last_node};

/// The nodes that a task's volumes require or prefer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Binding {
    /// The only nodes that may run the task, or `None` if any node may.
    pub required: Option<RequiredNodes>,
    /// The nodes that the task returns to while they are available, best first.
    pub preferred: Vec<NodeId>,
    /// The nodes that can also run the services that must follow the task to its new volumes, or
    /// `None` if there are no such services. Never empty.
    pub common: Option<BTreeSet<NodeId>>,
}

/// The nodes that have a volume which a task must not start without.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequiredNodes {
    /// The volume that restricts the task most, or an absolute host path that has no claim.
    pub volume: String,
    /// The nodes that have the volume. Never empty.
    pub nodes: BTreeSet<NodeId>,
}

/// Why no node can run a task until an operator acts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumeConflict {
    /// Two of the task's volumes are on different nodes.
    Split(RequiredNodes, RequiredNodes),
    /// Several nodes have a volume of this name, and no claim says which one counts.
    Ambiguous(RequiredNodes),
    /// No node has reported this external volume.
    NotFound(String),
    /// No node can run all services that must share a node with this new volume.
    NoCommonNode(String),
    /// A restore or move holds this volume. Unlike the other conflicts, this needs no operator.
    Held(String),
    /// It is not known yet which nodes have this host path. This needs no operator either.
    UnknownPath {
        /// The path on the nodes.
        path: String,
        /// A node that has yet to answer, or `None` if the path's writer has no node yet.
        node: Option<NodeId>,
    },
    /// This replicated volume is not ready for tasks.
    Replicating(String),
    /// Every available node has another member of this set, or the data of one.
    NoNodeForMember {
        /// Name of the set.
        set: String,
        /// A node that may be free, but has not reported its volumes.
        awaited: Option<NodeId>,
    },
    /// Another member of the task's set has the same copy of a volume.
    SharedCopy {
        /// Name of the volume.
        volume: String,
        /// Slot of the member that waits.
        slot: u64,
    },
    /// The container of the last task has data that its stock engine gives to no other task.
    LeftInContainer {
        /// Name of the service.
        service: String,
        /// The node with that container.
        node: NodeId,
        /// A path in the container, or a description.
        what: String,
    },
}

impl VolumeConflict {
    /// Returns the name of the volume, set or service that causes the conflict.
    pub fn volume(&self) -> &str {
        match self {
            Self::Split(_, required) | Self::Ambiguous(required) => &required.volume,
            Self::NotFound(volume) | Self::Held(volume) | Self::SharedCopy { volume, .. } => volume,
            Self::NoCommonNode(volume) | Self::Replicating(volume) => volume,
            Self::NoNodeForMember { set, .. } => set,
            Self::UnknownPath { path, .. } => path,
            Self::LeftInContainer { service, .. } => service,
        }
    }

    /// Describes the conflict for a task's status message.
    pub fn describe(&self, view: &State) -> String {
        match self {
            Self::Split(first, second) => {
                format!("{}, but {}", first.describe(view), second.describe(view))
            }
            Self::Ambiguous(copies) => format!("{}, and none is pinned", copies.describe(view)),
            Self::NotFound(volume) => format!("external volume {volume:?} is not on any node"),
            Self::NoCommonNode(volume) => {
                format!("no node can run all services that share a node with volume {volume:?}")
            }
            Self::NoNodeForMember { set, awaited } => {
                let detail = match *awaited {
                    Some(id) => format!("node {} has not reported its volumes", view.node_name(id)),
                    None => "add a node".to_owned(),
                };
                format!("each member of {set} needs its own node, and none is free; {detail}")
            }
            Self::UnknownPath { path, node: Some(node) } => {
                format!("node {} has not yet said whether it has {path}", view.node_name(*node))
            }
            Self::UnknownPath { path, node: None } => {
                format!("the service that writes to {path} has no node yet")
            }
            Self::LeftInContainer { node, what, .. } => format!(
                "{what} is in the last task's container on node {}, whose stock Docker Engine \
                 gives the next task an empty volume",
                view.node_name(*node)
            ),
            Self::SharedCopy { volume, .. } => {
                format!("another member has the same copy of volume {volume:?}")
            }
            Self::Replicating(volume) => {
                let reason = crate::replicated::hold_reason(view, volume).unwrap_or("is not ready");
                format!("volume {volume:?} {reason}")
            }
            Self::Held(volume) => {
                let is_move = view
                    .operation_holding(volume)
                    .is_some_and(|operation| operation.as_move().is_some());
                if is_move {
                    format!("volume {volume:?} is being moved")
                } else {
                    format!("volume {volume:?} is being restored")
                }
            }
        }
    }
}

impl RequiredNodes {
    /// The maximum number of node names in a message.
    const NAMED_MAX: usize = 3;

    /// Whether these are the nodes that have a host path without a claim.
    pub fn is_path(&self) -> bool {
        self.volume.starts_with('/')
    }

    /// Describes where the volume is, for a task's status message.
    pub fn describe(&self, view: &State) -> String {
        let kind = if self.is_path() { "host path" } else { "volume" };
        let volume = &self.volume;
        let names = self
            .nodes
            .iter()
            .take(Self::NAMED_MAX)
            .map(|node| view.node_name(*node))
            .collect::<Vec<_>>()
            .join(", ");

        match self.nodes.len() {
            1 => format!("{kind} {volume:?} is on node {names}"),
            ..=Self::NAMED_MAX => format!("{kind} {volume:?} is on nodes {names}"),
            count => format!("{kind} {volume:?} is on {count} nodes, including {names}"),
        }
    }
}

/// The nodes that have a volume of this name, according to their reports and to the claims.
pub fn holders(view: &State, volume: &str) -> BTreeSet<NodeId> {
    let reported = view.inventories().iter().filter(|inventory| inventory.contains(volume));
    let claimed = view.claims_of(volume).map(|claim| claim.node);
    reported.map(|inventory| inventory.id).chain(claimed).collect()
}

/// Returns the nodes that a task's volumes require or prefer. `is_allowed` evaluates the task's
/// constraints, which select among several existing copies.
///
/// # Errors
/// If no node can have all of its data.
pub fn binding(
    view: &State,
    task: &Task,
    is_allowed: &dyn Fn(NodeId) -> bool,
) -> Result<Binding, VolumeConflict> {
    if let Some(DroppedData { node, what, .. }) = left_data(view, task) {
        let service = task.service_annotations().name.clone();
        return Err(VolumeConflict::LeftInContainer { service, node, what });
    }

    let mut volumes = uses(view, task);
    check_not_held(view, task, &volumes)?;
    if let Some(shared) = volumes.iter().find(|used| member_copies::is_taken(view, task, used)) {
        let slot = shared.slot.unwrap_or(task.slot);
        return Err(VolumeConflict::SharedCopy { volume: shared.volume.clone(), slot });
    }

    // The copies that a task depends on come before those that it only prefers.
    volumes.sort_by_key(|used| !used.waits);

    let mut binding = Binding::default();
    let mut unclaimed_sole_volume = None;
    for used in &volumes {
        let claimed_node = used.claim(view).map(|claim| claim.node);
        binding.preferred.extend(claimed_node);

        let nodes = match claimed_node {
            Some(node) if used.waits => [node].into(),
            _ => candidate_copies(view, used, claimed_node.is_some(), is_allowed),
        };

        if (used.waits && !nodes.is_empty()) || used.is_external {
            if used.waits && used.is_sole && claimed_node.is_none() {
                unclaimed_sole_volume = Some(used.volume.clone());
            }
            binding.require(&used.volume, nodes)?;
        } else {
            binding.preferred.extend(crate::image::failover_nodes(view, used));
        }
    }

    binding.preferred.extend(last_node(view, task));
    binding.preferred.extend(planned_nodes(view, &volumes));

    // Only an operator can say which of several existing copies has the right data.
    if let Some(volume) = unclaimed_sole_volume
        && let Some(required) = &binding.required
        && required.nodes.len() > 1
    {
        let nodes = required.nodes.clone();
        return Err(VolumeConflict::Ambiguous(RequiredNodes { volume, nodes }));
    }

    require_paths(view, task, &mut binding)?;
    Ok(binding)
}

/// Restricts a task to the nodes that have its host paths.
fn require_paths(view: &State, task: &Task, binding: &mut Binding) -> Result<(), VolumeConflict> {
    let data_nodes = binding.required.clone().map(|required| required.nodes).unwrap_or_default();
    for RequiredNodes { volume: path, nodes } in path_nodes(view, task)? {
        // A task that has run at its data without these files must be able to restart there.
        if !last_node_with(view, task, &path).is_some_and(|last| data_nodes.contains(&last)) {
            binding.require(&path, nodes)?;
        }
    }
    Ok(())
}

/// Refuses volumes on which a restore, a move or their replication group is working.
fn check_not_held(
    view: &State,
    task: &Task,
    volumes: &[VolumeUse<'_>],
) -> Result<(), VolumeConflict> {
    for used in volumes {
        if is_held(view, task, used)
            || used.slot.is_some_and(|slot| view.is_being_recovered(&used.volume, slot))
        {
            return Err(VolumeConflict::Held(used.volume.clone()));
        }
    }

    if let Some(held) = volumes.iter().find(|used| crate::replicated::is_held(view, used)) {
        return Err(VolumeConflict::Replicating(held.volume.clone()));
    }
    Ok(())
}

/// Whether an operation keeps a task off a volume.
fn is_held(view: &State, task: &Task, used: &VolumeUse<'_>) -> bool {
    match used.slot {
        Some(slot) if types::members::is_member(&task.service_spec) => {
            member_copies::is_held(view, &used.volume, slot)
        }
        _ => view.operation_holding(&used.volume).is_some(),
    }
}

/// The nodes that a deploy has chosen for the volumes that have no claim yet.
pub fn planned_nodes(view: &State, volumes: &[VolumeUse<'_>]) -> impl Iterator<Item = NodeId> {
    volumes
        .iter()
        .filter(|used| used.waits && used.claim(view).is_none())
        .filter_map(|used| used.mount.volume_label(FIRST_NODE_LABEL)?.parse().ok())
}

/// Returns the nodes with an existing copy of a volume, preferring nodes that the constraints
/// allow. Only an external volume, or a service's sole copy before its first claim, looks for
/// existing copies. For other volumes the result is empty.
fn candidate_copies(
    view: &State,
    used: &VolumeUse<'_>,
    is_claimed: bool,
    is_allowed: &dyn Fn(NodeId) -> bool,
) -> BTreeSet<NodeId> {
    let seeks_first_claim = used.waits && used.is_sole && !is_claimed;
    if !seeks_first_claim && !used.is_external {
        return BTreeSet::new();
    }
    existing_copies(view, &used.volume, is_allowed)
}

/// Returns the nodes that have data under this name. If `is_allowed` accepts some of them, it
/// returns only those.
pub(crate) fn existing_copies(
    view: &State,
    volume: &str,
    is_allowed: &dyn Fn(NodeId) -> bool,
) -> BTreeSet<NodeId> {
    let mut nodes = holders(view, volume);
    nodes.extend(earlier_writers(view, volume));

    let allowed: BTreeSet<_> = nodes.iter().copied().filter(|node| is_allowed(*node)).collect();
    if allowed.is_empty() { nodes } else { allowed }
}

impl Binding {
    /// Restricts the task to the nodes that have a volume.
    ///
    /// # Errors
    /// If there is no such node, or if another volume excludes all of them.
    pub fn require(&mut self, volume: &str, nodes: BTreeSet<NodeId>) -> Result<(), VolumeConflict> {
        let volume = volume.to_owned();
        if nodes.is_empty() {
            return Err(VolumeConflict::NotFound(volume));
        }

        let new = RequiredNodes { volume, nodes };
        let Some(earlier) = self.required.take() else {
            self.required = Some(new);
            return Ok(());
        };

        let nodes: BTreeSet<_> = earlier.nodes.intersection(&new.nodes).copied().collect();
        if nodes.is_empty() {
            return Err(VolumeConflict::Split(earlier, new));
        }

        let narrower = std::cmp::min_by_key(earlier, new, |required| required.nodes.len());
        self.required = Some(RequiredNodes { nodes, ..narrower });
        Ok(())
    }
}
