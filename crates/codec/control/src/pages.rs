//! Lists of tasks in pages, each made when it is asked for.

use std::sync::Arc;

use prost::Message;
use store::State;
use types::Task;
use wire::convert::task_summary;
use wire::{api, swarm::v1 as pb};

use crate::crud;
use crate::error::ControlError;
use crate::task::TaskFilter;

/// Tasks in one message of a list.
const PAGE_DEFAULT: usize = 500;

/// Most tasks in one message.
const PAGE_MAX: usize = 2_000;

/// A message is not filled further than this: clients accept 4 MiB, and one task more is under
/// the 1.5 MiB that a spec may have.
const PAGE_BYTES_MAX: usize = 2 << 20;

/// The tasks that pass a filter in one version of the tables, in the order of their ids.
pub struct Pages {
    tasks: std::vec::IntoIter<Arc<Task>>,
    version: u64,
    tasks_max: usize,
    shown: fn(&Task) -> api::Task,
}

impl Pages {
    /// Finds the tasks.
    ///
    /// # Errors
    /// If the task to go on after has no valid id.
    pub fn new(state: &State, request: pb::StreamTasksRequest) -> Result<Self, ControlError> {
        let after = match request.after_task_id.as_str() {
            "" => None,
            id => Some(crud::parse_id::<Task>(id)?),
        };
        let filter = TaskFilter::new(request.filters.unwrap_or_default());
        let tasks: Vec<_> = filter.after(state, after).into_iter().cloned().collect();
        Ok(Self {
            tasks: tasks.into_iter(),
            version: state.version(),
            tasks_max: match request.page_size as usize {
                0 => PAGE_DEFAULT,
                size => size.min(PAGE_MAX),
            },
            shown: match (request.brief, request.summary) {
                (true, _) => brief,
                (false, true) => task_summary,
                (false, false) => |task| task.into(),
            },
        })
    }
}

impl Iterator for Pages {
    type Item = pb::StreamTasksResponse;

    fn next(&mut self) -> Option<Self::Item> {
        let (mut tasks, mut bytes) = (Vec::new(), 0);
        while tasks.len() < self.tasks_max
            && bytes < PAGE_BYTES_MAX
            && let Some(task) = self.tasks.next()
        {
            let task = (self.shown)(&task);
            bytes += task.encoded_len();
            tasks.push(task);
        }
        let version = Some(api::Version {
            index: self.version,
        });
        (!tasks.is_empty()).then_some(pb::StreamTasksResponse { tasks, version })
    }
}

/// What a table shows of a task.
fn brief(task: &Task) -> api::Task {
    let runtime = task.spec().container().map(|container| {
        api::task_spec::Runtime::Container(api::ContainerSpec {
            image: container.image.clone(),
            ..<_>::default()
        })
    });
    api::Task {
        spec: Some(api::TaskSpec {
            runtime,
            ..<_>::default()
        }),
        service_annotations: None,
        ..task_summary(task)
    }
}
