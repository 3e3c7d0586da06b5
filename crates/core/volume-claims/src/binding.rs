//! Determines the nodes to which a task's volumes bind it.

use std::collections::BTreeSet;

use cluster_state::State;
use types::claim::FIRST_NODE_LABEL;
use types::{NodeId, Task};

use crate::mounts::{VolumeUse, uses};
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
    /// The volume that restricts the task most.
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
    /// This replicated volume is not ready for tasks.
    Replicating(String),
}

impl VolumeConflict {
    /// Returns the name of the volume that causes the conflict.
    pub fn volume(&self) -> &str {
        match self {
            Self::Split(_, required) | Self::Ambiguous(required) => &required.volume,
            Self::NotFound(volume) | Self::Held(volume) => volume,
            Self::NoCommonNode(volume) | Self::Replicating(volume) => volume,
        }
    }

    /// Describes the conflict for a task's status message.
    pub fn describe(&self, view: &State) -> String {
        match self {
            Self::Split(a, b) => format!("{}, but {}", a.describe(view), b.describe(view)),
            Self::Ambiguous(copies) => format!("{}, and none is pinned", copies.describe(view)),
            Self::NotFound(volume) => format!("external volume {volume:?} is not on any node"),
            Self::NoCommonNode(volume) => {
                format!("no node can run all services that share a node with volume {volume:?}")
            }
            Self::Replicating(volume) => {
                let doing = crate::replicated::hold(view, volume).unwrap_or("is not ready");
                format!("volume {volume:?} {doing}")
            }
            Self::Held(volume) => {
                match view.operation_holding(volume).and_then(|hold| hold.as_move()) {
                    Some(_) => format!("volume {volume:?} is being moved"),
                    None => format!("volume {volume:?} is being restored"),
                }
            }
        }
    }
}

impl RequiredNodes {
    /// The maximum number of node names in a message.
    const NAMED_MAX: usize = 3;

    /// Describes where the volume is, for a task's status message.
    pub fn describe(&self, view: &State) -> String {
        let names = self.nodes.iter().take(Self::NAMED_MAX);
        let names: Vec<_> = names.map(|node| view.node_name(*node)).collect();
        let (volume, names) = (&self.volume, names.join(", "));
        match self.nodes.len() {
            1 => format!("volume {volume:?} is on node {names}"),
            ..=Self::NAMED_MAX => format!("volume {volume:?} is on nodes {names}"),
            all => format!("volume {volume:?} is on {all} nodes, including {names}"),
        }
    }
}

/// The nodes that have a volume of this name, according to their reports and to the claims.
pub fn holders(view: &State, volume: &str) -> BTreeSet<NodeId> {
    let reported = view.inventories().iter().filter(|i| i.contains(volume));
    let claimed = view.claims_of(volume).map(|claim| claim.node);
    reported.map(|i| i.id).chain(claimed).collect()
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
    let mut binding = Binding::default();
    let mut undecided = None;
    let mut all = uses(view, task);
    let is_held = |one: &&VolumeUse<'_>| {
        view.operation_holding(&one.volume).is_some()
            || (one.slot).is_some_and(|slot| view.is_being_recovered(&one.volume, slot))
    };
    if let Some(held) = all.iter().find(is_held) {
        return Err(VolumeConflict::Held(held.volume.clone()));
    }
    if let Some(held) = all.iter().find(|one| crate::replicated::is_held(view, one)) {
        return Err(VolumeConflict::Replicating(held.volume.clone()));
    }
    // The copies that a task depends on come before those that it only prefers.
    all.sort_by_key(|one| !one.waits);
    for one in &all {
        let claimed = one.claim(view).map(|claim| claim.node);
        let must_wait = view.pins_volumes() && one.waits;
        let nodes = match claimed {
            Some(node) if must_wait => [node].into(),
            _ => copies(view, one, claimed.is_some(), is_allowed),
        };
        let is_required =
            (must_wait && !nodes.is_empty()) || (view.pins_volumes() && one.is_external);
        binding.preferred.extend(claimed);
        if !is_required {
            binding.preferred.extend(crate::image::refuges(view, one));
            binding.preferred.extend(nodes.iter().filter(|_| one.waits));
            continue;
        }
        if must_wait && one.is_sole && claimed.is_none() {
            undecided = Some(one.volume.clone());
        }
        binding.require(&one.volume, nodes)?;
    }
    let unclaimed = all.iter().filter(|o| o.waits && o.claim(view).is_none());
    let first_nodes = unclaimed.filter_map(|one| one.mount.volume_label(FIRST_NODE_LABEL));
    let first_nodes = first_nodes.filter_map(|id| id.parse::<NodeId>().ok());
    binding.preferred.extend(last_node(view, task));
    binding.preferred.extend(first_nodes);
    match (undecided, &binding.required) {
        (Some(volume), Some(RequiredNodes { nodes, .. })) if nodes.len() > 1 => {
            let nodes = nodes.clone();
            Err(VolumeConflict::Ambiguous(RequiredNodes { volume, nodes }))
        }
        _ => Ok(binding),
    }
}

/// Returns the nodes with an existing copy of a volume, preferring nodes that the constraints
/// allow. Only an external volume, or a service's sole copy before its first claim, looks for
/// existing copies. For other volumes the result is empty.
fn copies(
    view: &State,
    one: &VolumeUse<'_>,
    is_claimed: bool,
    is_allowed: &dyn Fn(NodeId) -> bool,
) -> BTreeSet<NodeId> {
    let seeks_first_claim = one.waits && one.is_sole && !is_claimed;
    if !seeks_first_claim && !one.is_external {
        return BTreeSet::new();
    }
    existing_copies(view, &one.volume, is_allowed)
}

/// Returns the nodes that have data under this name. If `is_allowed` accepts some of them, it
/// returns only those.
pub(crate) fn existing_copies(
    view: &State,
    volume: &str,
    is_allowed: &dyn Fn(NodeId) -> bool,
) -> BTreeSet<NodeId> {
    let mut all = holders(view, volume);
    all.extend(earlier_writers(view, volume));
    let allowed: BTreeSet<_> = all.iter().copied().filter(|n| is_allowed(*n)).collect();
    if allowed.is_empty() { all } else { allowed }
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
        let Some(known) = self.required.take() else {
            self.required = Some(new);
            return Ok(());
        };
        let nodes: BTreeSet<_> = known.nodes.intersection(&new.nodes).copied().collect();
        if nodes.is_empty() {
            return Err(VolumeConflict::Split(known, new));
        }
        let narrower = std::cmp::min_by_key(known, new, |required| required.nodes.len());
        self.required = Some(RequiredNodes { nodes, ..narrower });
        Ok(())
    }
}
