//! Fallbacks for older managers.

use std::sync::Arc;

use cluster_state::{Action, Draft, State};
use control_base::crud;
use orchestrator::replaces_tasks;
use types::{Service, Task, level};

use crate::task_routes::may_be_protected;
use crate::{Result, served};

/// Copies routes into the specs of the tasks that an update would otherwise leave without them.
/// `before` is the state without that update.
///
/// Managers of release 0.4.0 can store and apply this form. It costs one action for each task, but
/// only when a task with changed routes outlives a second update.
pub fn write_into_tasks(draft: &mut Draft, before: &State, updated: &Service) -> Result<()> {
    let Some(old) = before.services().get(updated.id) else { return Ok(()) };
    if before.feature_level() >= level::LOGINS {
        return Ok(());
    }

    for task in before.tasks().of_service(old.id) {
        if task.status.state.is_terminal() || !may_be_protected(old, task) {
            continue;
        }

        let mut stored_specs = updated.previous_spec.iter().chain([&updated.spec]);
        if stored_specs.any(|spec| !replaces_tasks(&task.service_spec, spec)) {
            continue;
        }

        let last_routes = &served::spec_of(old, task).options.routes;
        if *last_routes != task.service_spec.options.routes {
            let mut task = Task::clone(task);
            Arc::make_mut(&mut task.service_spec).options.routes.clone_from(last_routes);
            crud::run(draft, Action::Update(task.into()))?;
        }
    }
    Ok(())
}
