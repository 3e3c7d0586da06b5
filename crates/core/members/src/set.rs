//! Reads the members of a set from the cluster state.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::State;
use types::members::{SetId, member_name, slots, stack_of};
use types::{Claim, NodeId, Service, ServiceSpec, Task, TaskId, TaskState};

/// The declared members of one set.
#[derive(Debug, Clone)]
pub struct Set<'a> {
    /// Its stack and name.
    pub id: SetId<'a>,
    /// The members, in the order of their numbers.
    pub members: Vec<Member<'a>>,
}

/// One declared replica of a service in a set.
#[derive(Debug, Clone)]
pub struct Member<'a> {
    /// Its name, such as `db-2`.
    pub name: String,
    /// Its service.
    pub service: &'a Arc<Service>,
    /// Its slot in that service.
    pub slot: u64,
    /// The task that runs, or else the newest one.
    pub task: Option<&'a Arc<Task>>,
}

impl<'a> Set<'a> {
    /// Returns all sets of the cluster.
    pub fn all(view: &'a State) -> Vec<Self> {
        let ids: BTreeSet<_> =
            view.services().iter().filter_map(|service| SetId::of(&service.spec)).collect();
        ids.into_iter().map(|id| Self::read(view, id)).collect()
    }

    /// Returns the set with this ID.
    pub fn read(view: &'a State, id: SetId<'a>) -> Self {
        let members = view
            .services_of_set(id)
            .flat_map(|service| Member::all_of(view, service, &service.spec));
        Self::new(id, members.collect())
    }

    /// Returns the set that a task is a member of.
    ///
    /// A task remains a member after its service has lost the setting, together with the others
    /// that had it. The update that ends a set thus still replaces one member at a time.
    pub fn of_task(view: &'a State, task: &'a Task) -> Option<Self> {
        let service = view.services().get(task.service_id?)?;
        if let Some(id) = SetId::of(&service.spec) {
            return Some(Self::read(view, id));
        }

        let id = SetId::of(&task.service_spec)?;
        let mut members = Vec::new();
        for service in view.services().iter().filter(|other| stack_of(&other.spec) == id.stack) {
            let task_specs = view.tasks().of_service(service.id).map(|task| &task.service_spec);
            let mut specs =
                [&service.spec].into_iter().chain(&service.previous_spec).chain(task_specs);
            if let Some(spec) = specs.find(|spec| SetId::of(spec) == Some(id)) {
                members.extend(Member::all_of(view, service, spec));
            }
        }
        Some(Self::new(id, members))
    }

    fn new(id: SetId<'a>, mut members: Vec<Member<'a>>) -> Self {
        members.sort_by_key(|member| {
            let service: &'a Service = member.service;
            let name = service.spec.annotations.name.as_str();
            // This puts `etcd10` after `etcd9`.
            let stem = name.trim_end_matches(|last: char| last.is_ascii_digit());
            (stem, name.len(), name, member.slot)
        });
        Self { id, members }
    }

    /// Returns the number of members that are a majority.
    pub fn majority(&self) -> usize {
        types::quorum::majority(self.members.len())
    }
}

impl<'a> Member<'a> {
    /// Returns the members of a service. `spec` is the one that names them.
    fn all_of(
        view: &'a State,
        service: &'a Arc<Service>,
        spec: &'a ServiceSpec,
    ) -> impl Iterator<Item = Self> {
        slots(&service.spec).map(move |slot| {
            // A newer task may be pulling its image while the old one still runs.
            let task = view.tasks().of_slot(service.id, slot).max_by_key(|task| {
                (has_process(view, task), task.is_runnable(), task.meta.created_at)
            });
            Self { name: member_name(spec, slot), service, slot, task }
        })
    }

    /// Returns whether a task fills this member's slot.
    pub fn has(&self, task: &Task) -> bool {
        task.service_id == Some(self.service.id) && task.slot == self.slot
    }

    /// Returns the node that has the member's data, or else the one that runs it.
    pub fn node(&self, view: &State) -> Option<NodeId> {
        let assigned = || self.task.filter(|task| task.is_active())?.node_id;
        self.data_node(view).or_else(assigned)
    }

    /// Returns the node that has the member's data, if it has any yet.
    pub fn data_node(&self, view: &State) -> Option<NodeId> {
        self.claims(view).first().map(|claim| claim.node)
    }

    /// Returns the claims of the volumes that the member waits for.
    pub fn claims<'s>(&self, view: &'s State) -> Vec<&'s Arc<Claim>> {
        let task = self.placeholder();
        let volumes = volume_claims::uses(view, &task);
        volumes.iter().filter(|used| used.waits).filter_map(|used| used.claim(view)).collect()
    }

    /// Returns a task like the next one that the member will get.
    pub fn placeholder(&self) -> Task {
        Task {
            service_id: Some(self.service.id),
            slot: self.slot,
            ..Task::new(TaskId::MIN, self.service.spec.clone())
        }
    }
}

/// Returns whether a task has been started and has not ended, on a node that is up.
pub(crate) fn has_process(view: &State, task: &Task) -> bool {
    matches!(task.status.state, TaskState::Starting | TaskState::Running)
        && task.node_id.is_some_and(|node| !view.is_node_lost(node))
}
