//! The tasks that represent [standalone containers](types::standalone).

use std::sync::Arc;

use cluster_state::{Action, Draft, Object, Record, State};
use constraint::affinity::REPLACED_LABEL;
use types::{Annotations, Entropy, Labels, ServiceSpec, Task, TaskId};
use wire::swarm::v1 as pb;

use crate::crud;
use crate::error::ControlError;

type Result<T> = std::result::Result<T, ControlError>;

/// Maximum length of a name, as in DNS. Engines have no limit.
const NAME_LEN_MAX: usize = 253;

/// The task of the container that has this name, or is about to have it.
pub fn named<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Task>> {
    let mut tasks = state.tasks().by_name(name);
    tasks.find(|task| task.is_standalone() && task.is_runnable() && task.name() == name)
}

/// Creates the task of a container, for the scheduler to place.
///
/// # Errors
/// If the request is invalid, or the name is taken.
pub fn place(
    draft: &mut Draft,
    request: pb::PlaceContainerRequest,
    entropy: &mut dyn Entropy,
) -> Result<TaskId> {
    check_name(draft.state(), &request.name)?;

    let spec: ServiceSpec = crud::spec(request.spec)?;
    let annotations = Annotations {
        labels: Labels::from_iter(request.labels),
        ..Annotations::named(&request.name)
    };
    validate::counts(&annotations, None)?;
    validate::counts(&spec, None)?;
    validate::standalone(&spec)?;

    // Release the resources of the container that this one replaces, if its task still exists.
    if let Ok(old) = find(draft.state(), &request.replaces) {
        let old = mark_replaced(old);
        crud::run(draft, Action::Update(Object::from(old)))?;
    }

    let task = Task {
        annotations: Some(Box::new(annotations)),
        ..Task::new(TaskId::random(entropy), spec)
    };
    let id = task.id;
    crud::run(draft, Action::Create(Object::from(task)))?;
    Ok(id)
}

/// Renames the task of a container.
///
/// # Errors
/// If there is no such task, or the name is invalid or taken.
pub fn rename(draft: &mut Draft, request: &pb::RenameContainerRequest) -> Result<()> {
    check_name(draft.state(), &request.name)?;
    let mut task = Task::clone(find(draft.state(), &request.task_id)?);
    let annotations = task.annotations.get_or_insert_default();
    annotations.name.clone_from(&request.name);
    crud::run(draft, Action::Update(Object::from(task)))
}

fn find<'a>(state: &'a State, id: &str) -> Result<&'a Arc<Task>> {
    let of_service =
        || ControlError::Argument(format!("task {id} does not belong to a standalone container"));
    let task = control_base::lookup::find_task(state, id)?;
    task.is_standalone().then_some(task).ok_or_else(of_service)
}

/// Validates a name with Docker's rule and error messages, which scripts look for.
fn check_name(state: &State, name: &str) -> Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && (2..=NAME_LEN_MAX).contains(&name.len())
        && name.bytes().all(is_allowed);
    if !is_valid {
        return Err(ControlError::Argument(format!(
            "Invalid container name ({name:.NAME_LEN_MAX$}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are \
             allowed, 2 to {NAME_LEN_MAX} of them"
        )));
    }

    let Some(other) = named(state, name) else {
        return Ok(());
    };
    let node = other.node_id.map(|id| state.node_name(id));
    let place = node.map_or("that is being placed".into(), |n| format!("on node {n}"));
    Err(ControlError::Exists(format!(
        "Conflict. The container name \"/{name}\" is already in use by a container {place}; remove \
         or rename that"
    )))
}

/// Returns the task changed so that its ports, reservations and labels block no other task.
fn mark_replaced(task: &Task) -> Task {
    let mut spec = ServiceSpec::clone(&task.service_spec);
    (spec.endpoint, spec.task.resources.reservations) = (None, None);
    let mut annotations = task.annotations.clone().unwrap_or_default();
    annotations.labels.insert(REPLACED_LABEL.to_owned(), String::new());
    Task {
        annotations: Some(annotations),
        service_spec: spec.into(),
        endpoint: None,
        ..task.clone()
    }
}

#[cfg(test)]
mod tests {
    use test_state::state_with;
    use types::entropy::SeededEntropy;
    use types::{ClusterId, Resources, Timestamp};

    use super::*;
    use crate::task::TaskFilter;

    fn draft() -> Draft {
        let cluster = test_cluster::cluster_object(ClusterId::MIN);
        Draft::new(&state_with(Timestamp::ZERO, [cluster.into()]), Timestamp::ZERO)
    }

    fn add(draft: &mut Draft, name: &str, replaces: Option<TaskId>) -> Result<TaskId> {
        let mut spec = ServiceSpec::default();
        spec.task.runtime = types::standalone::runtime("busybox");
        spec.task.resources.reservations =
            Some(Resources { memory_bytes: 1 << 30, ..Resources::default() });
        let request = pb::PlaceContainerRequest {
            name: name.into(),
            spec: Some((&spec).into()),
            replaces: replaces.map(|id| id.to_string()).unwrap_or_default(),
            ..Default::default()
        };
        let seed = draft.state().tasks().len() as u64;
        place(draft, request, &mut SeededEntropy::new(seed))
    }

    #[test]
    fn container_names_are_unique_in_the_cluster() {
        let draft = &mut draft();
        let task_id = add(draft, "web", None).unwrap().to_string();
        assert!(matches!(add(draft, "web", None), Err(ControlError::Exists(_))));
        add(draft, "Web", None).unwrap();
        let to =
            |name: &str| pb::RenameContainerRequest { task_id: task_id.clone(), name: name.into() };
        assert!(matches!(rename(draft, &to("Web")), Err(ControlError::Exists(_))));
        rename(draft, &to("old_web.1")).unwrap();
        add(draft, "web", None).unwrap();
        for wrong in ["", "w", "-web", "a/b", "wéb", &"w".repeat(254)] {
            assert!(matches!(add(draft, wrong, None), Err(ControlError::Argument(_))));
        }
    }

    #[test]
    fn a_replaced_container_releases_its_reservations() {
        let draft = &mut draft();
        let old = add(draft, "old", None).unwrap();
        let new = add(draft, "new", Some(old)).unwrap();
        let reserves = |id| draft.state().tasks().get(id).unwrap().spec().reservations();
        assert!(reserves(old).is_none() && reserves(new).is_some());
    }

    #[test]
    fn standalone_tasks_are_listed_only_with_a_runtime_filter() {
        let draft = &mut draft();
        add(draft, "web", None).unwrap();
        let count = |runtimes: &[&str]| {
            let filter = TaskFilter::new(wire::api::list_tasks_request::Filters {
                runtimes: runtimes.iter().map(ToString::to_string).collect(),
                ..Default::default()
            });
            filter.select(draft.state()).len()
        };
        assert_eq!((count(&[]), count(&[types::standalone::KIND])), (0, 1));
    }
}
