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
    affinities: Vec<ResolvedAffinity>,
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
        let dynamic = affinities.into_iter().flatten().filter(|affinity| !affinity.is_static());
        let resolved = |affinity: &Affinity| ResolvedAffinity {
            affinity: affinity.clone(),
            services: BTreeSet::new(),
        };
        Self { affinities: dynamic.map(resolved).collect() }
    }

    /// Looks up the matching services.
    pub(crate) fn resolve(&mut self, view: &State) {
        for resolved in &mut self.affinities {
            resolved.services = affinities::matching_services(&resolved.affinity, view);
        }
    }

    /// Applies a service change, and returns whether the set of matching services changed.
    pub(crate) fn service_changed(&mut self, id: ServiceId, new: Option<&Service>) -> bool {
        let mut has_changed = false;
        for resolved in &mut self.affinities {
            let matches = new.is_some_and(|service| resolved.affinity.matches_service(service));
            has_changed |=
                if matches { resolved.services.insert(id) } else { resolved.services.remove(&id) };
        }
        has_changed
    }

    /// Whether there are no affinities.
    pub(crate) fn is_empty(&self) -> bool {
        self.affinities.is_empty()
    }

    /// Returns the matching services, or `None` if an affinity selects individual tasks. Nodes that
    /// run none of these services all evaluate the same.
    pub(crate) fn services(&self) -> Option<impl Iterator<Item = ServiceId>> {
        if self.affinities.iter().any(|resolved| resolved.affinity.selects_tasks()) {
            return None;
        }
        Some(self.affinities.iter().flat_map(|resolved| resolved.services.iter().copied()))
    }

    /// Whether a hard `==` affinity excludes all nodes without a match.
    pub(crate) fn requires_match(&self) -> bool {
        self.hard().any(|resolved| resolved.affinity.is_positive())
    }

    /// Whether a hard affinity selects individual tasks. It cannot see the current plan's
    /// assignments, so such tasks are scheduled one per plan.
    pub(crate) fn is_serial(&self) -> bool {
        self.hard().any(|resolved| resolved.affinity.selects_tasks())
    }

    /// Whether `task` is the target of an `==` affinity.
    pub(crate) fn attracts(&self, task: &Task) -> bool {
        self.affinities
            .iter()
            .any(|resolved| resolved.affinity.is_positive() && resolved.matches(task))
    }

    /// Whether a node satisfies all hard affinities.
    pub(crate) fn hold(&self, index: &NodeIndex, view: &State, pos: NodePos) -> bool {
        self.hard().all(|resolved| resolved.holds(index, view, pos))
    }

    /// Counts the soft affinities that a node does not satisfy.
    pub(crate) fn misses(&self, index: &NodeIndex, view: &State, pos: NodePos) -> u32 {
        let soft = self.affinities.iter().filter(|resolved| resolved.affinity.is_soft());
        let missed = soft.filter(|resolved| !resolved.holds(index, view, pos));
        u32::try_from(missed.count()).unwrap_or(u32::MAX)
    }

    fn hard(&self) -> impl Iterator<Item = &ResolvedAffinity> {
        self.affinities.iter().filter(|resolved| !resolved.affinity.is_soft())
    }
}

impl ResolvedAffinity {
    fn matches(&self, task: &Task) -> bool {
        task.service_id.is_some_and(|service| self.services.contains(&service))
            || (self.affinity.selects_tasks() && self.affinity.matches_task(task))
    }

    fn holds(&self, index: &NodeIndex, view: &State, pos: NodePos) -> bool {
        let found = if self.affinity.selects_tasks() {
            affinities::has_matching_task(&self.affinity, view, index.entry(pos).id, None)
        } else {
            self.services.iter().any(|id| index.service_tasks(Some(*id), pos) > 0)
        };
        self.affinity.holds(found)
    }
}
