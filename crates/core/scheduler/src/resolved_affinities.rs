//! Caches the services that the affinities of a class match.
//!
//! Evaluating a node then needs only the task counts of those services. Image affinities depend
//! only on the node, and belong to the node filters.

use std::collections::BTreeSet;

use cluster_state::State;
use constraint::affinity::Affinity;
use types::{Service, ServiceId, Task};

use crate::affinities;
use crate::index::{NodeIndex, NodePos};

/// Affinities to what runs on a node.
#[derive(Debug, Default)]
pub(crate) struct ResolvedAffinities {
    all: Vec<ResolvedAffinity>,
}

#[derive(Debug)]
struct ResolvedAffinity {
    affinity: Affinity,
    /// The matching services.
    services: BTreeSet<ServiceId>,
}

impl ResolvedAffinities {
    /// Collects all affinities except those to images.
    pub(crate) fn of(affinities: Option<&Vec<Affinity>>) -> Self {
        let dynamic = affinities.into_iter().flatten().filter(|a| !a.is_static());
        let resolved = |affinity: &Affinity| ResolvedAffinity {
            affinity: affinity.clone(),
            services: BTreeSet::new(),
        };
        Self { all: dynamic.map(resolved).collect() }
    }

    /// Looks up the matching services.
    pub(crate) fn resolve(&mut self, view: &State) {
        for resolved in &mut self.all {
            resolved.services = affinities::services(&resolved.affinity, view);
        }
    }

    /// Applies a service change, and returns whether the set of matching services changed.
    pub(crate) fn follow(&mut self, id: ServiceId, new: Option<&Service>) -> bool {
        let mut moved = false;
        for resolved in &mut self.all {
            moved |= match new.filter(|s| resolved.affinity.matches_service(s)) {
                Some(_) => resolved.services.insert(id),
                None => resolved.services.remove(&id),
            };
        }
        moved
    }

    /// Whether there are no affinities.
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns the matching services, or `None` if an affinity selects individual tasks. Nodes that
    /// run none of these services all evaluate the same.
    pub(crate) fn services(&self) -> Option<impl Iterator<Item = ServiceId>> {
        let single = self.all.iter().any(|b| b.affinity.selects_tasks());
        let services = self.all.iter().flat_map(|b| b.services.iter().copied());
        (!single).then_some(services)
    }

    /// Whether a hard `==` affinity excludes all nodes without a match.
    pub(crate) fn requires_match(&self) -> bool {
        let mut hard = self.all.iter().filter(|b| !b.affinity.is_soft());
        hard.any(|b| b.affinity.is_positive())
    }

    /// Whether a hard affinity selects individual tasks. It cannot see the current plan's
    /// assignments, so such tasks are scheduled one per plan.
    pub(crate) fn is_serial(&self) -> bool {
        let mut hard = self.all.iter().filter(|b| !b.affinity.is_soft());
        hard.any(|b| b.affinity.selects_tasks())
    }

    /// Whether `task` is the target of an `==` affinity.
    pub(crate) fn attracts(&self, task: &Task) -> bool {
        let service = |resolved: &ResolvedAffinity| {
            task.service_id.is_some_and(|s| resolved.services.contains(&s))
        };
        let mut wanted = self.all.iter().filter(|b| b.affinity.is_positive());
        wanted.any(|b| service(b) || (b.affinity.selects_tasks() && b.affinity.matches_task(task)))
    }

    /// Whether a node satisfies all hard affinities.
    pub(crate) fn hold(&self, index: &NodeIndex, view: &State, pos: NodePos) -> bool {
        let mut hard = self.all.iter().filter(|b| !b.affinity.is_soft());
        hard.all(|b| b.holds(index, view, pos))
    }

    /// Counts the soft affinities that a node does not satisfy.
    pub(crate) fn misses(&self, index: &NodeIndex, view: &State, pos: NodePos) -> u32 {
        let soft = self.all.iter().filter(|b| b.affinity.is_soft());
        let missed = soft.filter(|b| !b.holds(index, view, pos));
        u32::try_from(missed.count()).unwrap_or(u32::MAX)
    }
}

impl ResolvedAffinity {
    fn holds(&self, index: &NodeIndex, view: &State, pos: NodePos) -> bool {
        let found = if self.affinity.selects_tasks() {
            affinities::finds_task(&self.affinity, view, index.entry(pos).id, None)
        } else {
            let mut services = self.services.iter();
            services.any(|id| index.service_tasks(Some(*id), pos) > 0)
        };
        self.affinity.holds(found)
    }
}
