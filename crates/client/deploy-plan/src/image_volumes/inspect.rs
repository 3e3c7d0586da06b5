//! Asks the nodes which anonymous volumes the containers of a service have.

use types::ContainerSpec;
use types::container::Mount;
use types::image_volume::{self, LABEL};
use wire::api::{Service, Task, TaskState, Version};

use crate::spec::normalized;
use crate::{Cluster, Error, Notes, Result};

/// What a node has told about the container of a task.
pub(crate) struct InspectedTask {
    pub(crate) slot: u64,
    pub(crate) node_id: String,
    /// Its anonymous volumes, or `None` if the node did not answer.
    pub(crate) mounts: Option<Vec<AnonymousMount>>,
}

/// An anonymous volume in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnonymousMount {
    /// The name that the engine has generated.
    pub name: String,
    /// The path in the container.
    pub target: String,
}

/// How much a list says about each task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// It leaves out the specs, which make it large. Without its spec, a task that has only named
    /// volumes is inspected too. That costs a request, and finds nothing to adopt.
    Summary,
    /// It includes the specs.
    WithSpecs,
}

/// Lists the tasks of a service that are meant to run.
pub(super) fn tasks_meant_to_run(
    service: &Service,
    detail: Detail,
    cluster: &dyn Cluster,
) -> Result<Vec<Task>> {
    let mut tasks = cluster.tasks(service, detail)?;
    tasks.retain(|task| task.desired_state() == TaskState::Running);
    Ok(tasks)
}

/// Asks the nodes for the anonymous volumes of tasks. Only an admin gets answers.
pub(super) fn inspect_tasks(tasks: Vec<Task>, cluster: &dyn Cluster) -> Vec<InspectedTask> {
    let mut inspection = Inspection::default();
    for task in tasks {
        if inspection.must_ask_about(&task) {
            let mounts = cluster.anonymous_mounts(&task);
            inspection.record(task, mounts);
        }
    }
    inspection.found
}

/// What the nodes have told about the tasks of one service so far.
#[derive(Default)]
struct Inspection {
    /// The tasks that have anonymous volumes, or may have some.
    found: Vec<InspectedTask>,
    /// The specs of which a task has none. That says nothing about the tasks of another spec, which
    /// run beside them in the middle of an update.
    versions_without_volumes: Vec<Version>,
}

impl Inspection {
    fn must_ask_about(&self, task: &Task) -> bool {
        let has_sibling_without_volumes =
            task.spec_version.is_some_and(|v| self.versions_without_volumes.contains(&v));
        !has_sibling_without_volumes && !has_only_named_volumes(task)
    }

    /// `mounts` is `None` if the node did not answer.
    fn record(&mut self, task: Task, mounts: Option<Vec<AnonymousMount>>) {
        if mounts.as_ref().is_some_and(Vec::is_empty) {
            self.versions_without_volumes.extend(task.spec_version);
        } else if mounts.is_some() || has_started(&task) {
            self.found.push(InspectedTask { slot: task.slot, node_id: task.node_id, mounts });
        }
    }
}

/// Whether the spec of a task shows that each of its writable volumes has a name.
fn has_only_named_volumes(task: &Task) -> bool {
    let spec = task.spec.clone().and_then(|spec| types::TaskSpec::try_from(spec).ok());

    spec.as_ref().and_then(types::TaskSpec::container).is_some_and(|container| {
        image_volume::are_kept_by(container)
            && !container.mounts.iter().any(Mount::is_writable_anonymous_volume)
    })
}

fn is_running(task: &Task) -> bool {
    task.status.iter().any(|status| status.state() == TaskState::Running)
}

/// Whether a task has a container. It may still be waiting for its health check.
fn has_started(task: &Task) -> bool {
    is_running(task) || task.status.iter().any(|status| status.state() == TaskState::Starting)
}

/// Fails if the tasks of a service have data in volumes that their successors would not get. Only
/// an admin can ask the nodes, so other users get a warning instead.
///
/// # Errors
/// If there is such a volume, or a request fails.
pub fn require_named_volumes(
    service: &Service,
    cluster: &dyn Cluster,
    notes: &mut Notes,
) -> Result<()> {
    let Some(spec) = service.spec.as_ref().and_then(normalized) else {
        return Ok(());
    };

    let Some(container) = spec.task.container() else {
        return Ok(());
    };
    if spec.mode.is_job() || has_decided_on_volumes(container) {
        return Ok(());
    }

    let tasks = tasks_meant_to_run(service, Detail::Summary, cluster)?;
    let Some(task) = tasks.iter().find(|task| is_running(task)) else {
        return Ok(());
    };

    let name = &spec.annotations.name;
    match cluster.anonymous_mounts(task).as_deref() {
        Some([]) => {}
        Some([AnonymousMount { target, .. }, ..]) => {
            return Err(Error::Refused(format!(
                "service {name} would lose its data in {target}, which is in a volume without a \
                 name; nothing was changed\nhint: {}, which keeps that data",
                remedy(container)
            )));
        }
        None => notes.warn(format!(
            "if the image of service {name} declares a volume, its next task starts without that \
             data"
        )),
    }
    Ok(())
}

/// Whether a container gives all its volumes names, or its author has turned that off on purpose.
fn has_decided_on_volumes(container: &ContainerSpec) -> bool {
    container.labels.contains_key(LABEL)
        && image_volume::unknown_value(container).is_none()
        && !container.mounts.iter().any(Mount::is_anonymous_volume)
}

/// Says how to give names to the anonymous volumes of a container.
fn remedy(container: &ContainerSpec) -> String {
    match image_volume::unknown_value(container) {
        Some(value) => format!("change {LABEL} from {value:?} to true and deploy the service"),
        None => "deploy the service with --force-recreate once".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use wire::api::task_spec::Runtime;
    use wire::api::{self, TaskSpec, mount};

    use super::*;

    fn task(label: Option<&str>, mounts: &[api::Mount]) -> Task {
        let container = api::ContainerSpec {
            image: "redis".to_owned(),
            labels: label.map(|value| (LABEL.to_owned(), value.to_owned())).into_iter().collect(),
            mounts: mounts.to_vec(),
            ..api::ContainerSpec::default()
        };
        let spec = TaskSpec { runtime: Some(Runtime::Container(container)), ..TaskSpec::default() };
        Task { spec: Some(spec), ..Task::default() }
    }

    fn volume(source: &str) -> api::Mount {
        api::Mount {
            r#type: mount::Type::Volume.into(),
            source: source.to_owned(),
            target: "/data".to_owned(),
            ..api::Mount::default()
        }
    }

    #[test]
    fn a_task_is_inspected_unless_its_own_spec_names_all_its_data() {
        let read_only = api::Mount { readonly: true, ..volume("") };
        assert!(has_only_named_volumes(&task(Some("true"), &[volume("data"), read_only])));

        assert!(!has_only_named_volumes(&task(Some("true"), &[volume("")])));
        assert!(!has_only_named_volumes(&task(Some("True"), &[])));
        assert!(!has_only_named_volumes(&task(None, &[volume("data")])));
        assert!(!has_only_named_volumes(&Task::default()));
    }

    fn container(label: Option<&str>, mounts: &[api::Mount]) -> ContainerSpec {
        let spec = types::TaskSpec::try_from(task(label, mounts).spec.unwrap()).unwrap();
        spec.container().unwrap().clone()
    }

    #[test]
    fn a_mistyped_label_does_not_skip_the_check_before_a_stop() {
        for value in ["true", "false"] {
            assert!(has_decided_on_volumes(&container(Some(value), &[volume("data")])));
            assert!(!has_decided_on_volumes(&container(Some(value), &[volume("")])));
        }

        for value in ["True", "FALSE", "1", ""] {
            let container = container(Some(value), &[]);
            assert!(!has_decided_on_volumes(&container), "{value:?}");
            assert!(remedy(&container).contains(&format!("from {value:?} to true")));
        }
        assert!(!has_decided_on_volumes(&container(None, &[])));
    }

    /// A running task. The spec of version 2 has the label, and the earlier ones do not.
    fn replica(slot: u64, version: u64) -> Task {
        let status = api::TaskStatus { state: TaskState::Running.into(), ..Default::default() };
        let label = (version == 2).then_some("true");
        let spec_version = Some(Version { index: version });
        Task { slot, spec_version, status: Some(status), ..task(label, &[]) }
    }

    struct Inspected {
        asked: Vec<u64>,
        found: Vec<u64>,
    }

    /// Returns slots. `answer` says whether a slot has an anonymous volume, if its node tells.
    fn inspect(tasks: &[Task], answer: impl Fn(u64) -> Option<bool>) -> Inspected {
        let mut inspection = Inspection::default();
        let mut asked = Vec::new();
        for task in tasks {
            if inspection.must_ask_about(task) {
                asked.push(task.slot);
                let mount = || AnonymousMount { name: "0f".into(), target: "/data".into() };
                let mounts = answer(task.slot).map(|has_one| Vec::from_iter(has_one.then(mount)));
                inspection.record(task.clone(), mounts);
            }
        }
        Inspected { asked, found: inspection.found.iter().map(|task| task.slot).collect() }
    }

    #[test]
    fn in_the_middle_of_an_update_each_task_is_judged_by_its_own_spec() {
        let tasks = [replica(1, 2), replica(2, 0), replica(3, 0), replica(4, 1), replica(5, 1)];

        let inspected = inspect(&tasks, |slot| Some(slot >= 4));

        assert_eq!(inspected.asked, [2, 4, 5]);
        assert_eq!(inspected.found, [4, 5]);
    }

    #[test]
    fn a_summary_finds_the_same_volumes_with_one_more_request() {
        let tasks = [replica(1, 2), replica(2, 2), replica(3, 1)];
        let summaries = tasks.map(|task| Task { spec: None, ..task });

        let inspected = inspect(&summaries, |slot| Some(slot == 3));

        assert_eq!(inspected.asked, [1, 3]);
        assert_eq!(inspected.found, [3]);
    }

    #[test]
    fn without_answers_only_the_started_tasks_that_the_update_has_not_replaced_are_in_doubt() {
        let waiting = Task { status: None, ..replica(3, 1) };

        let inspected = inspect(&[replica(1, 2), replica(2, 1), waiting], |_| None);

        assert_eq!(inspected.found, [2]);
    }
}
