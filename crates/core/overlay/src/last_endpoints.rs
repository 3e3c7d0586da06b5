//! Follows [`State::last_endpoints`], so that a change of one task need not read all the others.

use std::collections::BTreeSet;

use cluster_state::{Change, State};
use imbl::{OrdMap, OrdSet};
use types::{NodeState, ServiceId, Task, TaskId};

/// The last endpoints of all services.
#[derive(Debug, Clone, Default)]
pub(crate) struct LastEndpoints {
    /// The tasks that may be last endpoints. Most services have none, and no entry.
    candidates: OrdMap<ServiceId, OrdSet<TaskId>>,
    chosen: OrdMap<ServiceId, OrdSet<TaskId>>,
}

impl LastEndpoints {
    pub(crate) fn of(view: &State) -> Self {
        let mut last_endpoints = Self::default();
        last_endpoints.update(view.tasks().iter().map(|task| &**task), view);
        last_endpoints
    }

    pub(crate) fn contains(&self, task: &Task) -> bool {
        let chosen = task.service_id.and_then(|service| self.chosen.get(&service));
        chosen.is_some_and(|tasks| tasks.contains(&task.id))
    }

    /// Applies a change that `view` already contains. Returns the tasks that have become last
    /// endpoints, or have ceased to be.
    pub(crate) fn observe(&mut self, change: &Change, view: &State) -> Vec<TaskId> {
        match change {
            Change::Task(diff) => self.update(std::iter::once(&**diff.latest()), view),
            Change::Node(diff) => {
                let [old, new] = [&diff.old, &diff.new]
                    .map(|node| node.as_ref().map(|node| node.status.state == NodeState::Down));
                if old == new {
                    return Vec::new();
                }
                self.update(view.tasks().on_node(diff.latest().id).map(|task| &**task), view)
            }
            _ => Vec::new(),
        }
    }

    fn update<'t>(&mut self, tasks: impl Iterator<Item = &'t Task>, view: &State) -> Vec<TaskId> {
        let mut services = BTreeSet::new();
        for task in tasks {
            let Some(service) = task.service_id else { continue };
            services.insert(service);

            let latest = view.tasks().get(task.id);
            if latest.is_some_and(|latest| view.may_be_last_endpoint(latest)) {
                self.candidates.entry(service).or_default().insert(task.id);
            } else if let Some(candidates) = self.candidates.get_mut(&service) {
                candidates.remove(&task.id);
                if candidates.is_empty() {
                    self.candidates.remove(&service);
                }
            }
        }
        services.into_iter().flat_map(|service| self.choose(service, view)).collect()
    }

    /// Chooses the last endpoints of a service again, and returns the difference.
    fn choose(&mut self, service: ServiceId, view: &State) -> Vec<TaskId> {
        let mut after: OrdSet<TaskId> = OrdSet::new();
        if self.candidates.contains_key(&service) {
            after.extend(view.last_endpoints(service).into_iter().map(|task| task.id));
        }
        let before = self.chosen.remove(&service).unwrap_or_default();

        let added = after.iter().filter(|task| !before.contains(*task));
        let removed = before.iter().filter(|task| !after.contains(*task));
        let changed: Vec<TaskId> = added.chain(removed).copied().collect();

        if !after.is_empty() {
            self.chosen.insert(service, after);
        }
        changed
    }
}
