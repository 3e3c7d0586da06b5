//! Paginated task lists. Each page is built on demand.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::State;
use prost::Message;
use types::{ServiceId, Task};
use wire::convert::task_summary;
use wire::{api, swarm::v1 as pb};

use crate::crud;
use crate::error::ControlError;
use crate::task::TaskFilter;

/// Default number of tasks in a page.
const PAGE_DEFAULT: usize = 500;

/// Maximum number of tasks in a page.
const PAGE_MAX: usize = 2_000;

/// Size at which a page is full. Clients accept 4 MiB, and the last task adds less than the 1.5 MiB
/// that a spec may have.
const PAGE_BYTES_MAX: usize = 2 << 20;

/// The tasks that match a filter in one version of the cluster state.
pub struct Pages {
    tasks: std::vec::IntoIter<Arc<Task>>,
    version: u64,
    order: pb::TaskOrder,
    tasks_max: usize,
    shown: fn(&Task) -> api::Task,
}

impl Pages {
    /// Finds the tasks.
    ///
    /// # Errors
    /// If `after_task_id` is invalid, or is combined with an order other than by ID.
    pub fn new(state: &State, request: pb::StreamTasksRequest) -> Result<Self, ControlError> {
        let order = request.order();
        let after = if request.after_task_id.is_empty() {
            None
        } else if order == pb::TaskOrder::Id {
            Some(crud::parse_id::<Task>(&request.after_task_id)?)
        } else {
            let text = "after_task_id: goes only with the order of ids";
            return Err(ControlError::Argument(text.into()));
        };

        let filter = TaskFilter::new(request.filters.unwrap_or_default());
        let found = filter
            .select(state)
            .into_iter()
            .filter(|task| Some(task.id) > after)
            .map(|task| crate::task::for_clients(state, task).into_owned());

        Ok(Self {
            tasks: sorted(state, found, order).into_iter(),
            order,
            version: state.version(),
            tasks_max: match request.page_size as usize {
                0 => PAGE_DEFAULT,
                size => size.min(PAGE_MAX),
            },
            shown: if request.brief {
                brief
            } else if request.summary {
                task_summary
            } else {
                |task| task.into()
            },
        })
    }
}

impl Iterator for Pages {
    type Item = pb::StreamTasksResponse;

    fn next(&mut self) -> Option<Self::Item> {
        let mut tasks = Vec::new();
        let mut bytes = 0;
        while tasks.len() < self.tasks_max
            && bytes < PAGE_BYTES_MAX
            && let Some(task) = self.tasks.next()
        {
            let task = (self.shown)(&task);
            bytes += task.encoded_len();
            tasks.push(task);
        }

        let version = Some(api::Version { index: self.version });
        (!tasks.is_empty()).then_some(pb::StreamTasksResponse {
            tasks,
            version,
            order: self.order.into(),
        })
    }
}

fn sorted(
    state: &State,
    tasks: impl Iterator<Item = Arc<Task>>,
    order: pb::TaskOrder,
) -> Vec<Arc<Task>> {
    if order == pb::TaskOrder::Id {
        let mut tasks: Vec<_> = tasks.collect();
        tasks.sort_by_cached_key(|task| task.id);
        return tasks;
    }

    let mut services: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for task in tasks {
        let tasks = services.entry(task.service_id).or_default();
        tasks.push(((task.slot, task.id), task));
    }

    let mut services: Vec<_> = services.into_iter().collect();
    if order == pb::TaskOrder::ServiceName {
        let name = |id: ServiceId| match state.services().get(id) {
            Some(service) => service.spec.annotations.name.clone(),
            None => id.to_string(),
        };
        services.sort_by_cached_key(|(id, _)| id.map(name));
    }

    let by_slot = services.into_iter().flat_map(|(_, mut tasks)| {
        tasks.sort_unstable_by_key(|(key, _)| *key);
        tasks
    });
    by_slot.map(|(_, task)| task).collect()
}

/// Returns only the fields of a task that a table shows.
fn brief(task: &Task) -> api::Task {
    let runtime = task.spec().container().map(|container| {
        api::task_spec::Runtime::Container(api::ContainerSpec {
            image: container.image.clone(),
            ..<_>::default()
        })
    });
    api::Task {
        spec: Some(api::TaskSpec { runtime, ..<_>::default() }),
        service_annotations: None,
        ..task_summary(task)
    }
}

#[cfg(test)]
mod tests {
    use cluster_state::Object;
    use types::{Service, ServiceSpec, TaskId, Timestamp};

    use super::*;
    use test_state::state_with;

    #[test]
    fn pages_have_and_report_the_requested_order() {
        let service_id = |number| ServiceId::from_u128(number).unwrap();
        let service = |number, name: &str| {
            let mut spec = ServiceSpec::default();
            spec.annotations.name = name.into();
            Object::from(Service::new(service_id(number), spec))
        };
        let task = |number, service, slot| {
            Object::from(Task {
                id: TaskId::from_u128(number).unwrap(),
                service_id: Some(service_id(service)),
                slot,
                ..executor::testing::task("any", |_| {})
            })
        };
        let services = [service(1, "web"), service(2, "db")];
        let tasks = [task(1, 1, 10), task(2, 2, 5), task(3, 1, 9), task(4, 3, 7)];
        let state = state_with(Timestamp::ZERO, services.into_iter().chain(tasks));
        for (order, slots) in [
            (pb::TaskOrder::Id, [10, 5, 9, 7]),
            (pb::TaskOrder::ServiceId, [9, 10, 5, 7]),
            (pb::TaskOrder::ServiceName, [7, 5, 9, 10]),
        ] {
            let request =
                pb::StreamTasksRequest { order: order.into(), page_size: 3, ..<_>::default() };
            let resumed = pb::StreamTasksRequest {
                after_task_id: TaskId::MIN.to_string(),
                ..request.clone()
            };
            let is_by_id = order == pb::TaskOrder::Id;
            assert_eq!(Pages::new(&state, resumed).is_ok(), is_by_id);
            let pages: Vec<_> = Pages::new(&state, request).unwrap().collect();
            let found = pages.iter().flat_map(|page| &page.tasks);
            assert_eq!(found.map(|task| task.slot).collect::<Vec<_>>(), slots);
            assert!(pages.iter().all(|page| page.order() == order));
        }
    }
}
