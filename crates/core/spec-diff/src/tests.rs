//! Which changes replace which tasks.

mod running_tasks;

use types::container::{Mount, MountKind};
use types::members::Members;
use types::service::{EndpointSpec, PortConfig, UpdateConfig};
use types::task::RestartPolicy;
use types::{ContainerSpec, NodeId, NodeSpec, ServiceId, ServiceMode, TaskId};

use super::*;

fn spec(image: &str, labels: &[(&str, &str)]) -> ServiceSpec {
    let label = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    let mount = Mount {
        kind: MountKind::Volume,
        source: "data".to_owned(),
        volume: (!labels.is_empty()).then(|| VolumeOptions {
            labels: labels.iter().map(label).collect(),
            ..<_>::default()
        }),
        ..Mount::default()
    };
    let container =
        ContainerSpec { image: image.to_owned(), mounts: vec![mount], ..<_>::default() };
    let mut spec = ServiceSpec::default();
    spec.task.runtime = Runtime::Container(container.into());
    spec
}

#[test]
fn backup_settings_replace_no_task() {
    let (target, hourly) = ((backup::TARGET, "offsite"), (backup::CRON, "@hourly"));
    let specs = [&[][..], &[target], &[target, hourly]].map(|labels| spec("db", labels));
    for old in &specs {
        for new in &specs {
            assert_eq!(Difference::between(old, new), Difference::NONE);
        }
        for new in [spec("db:2", &[target]), spec("db", &[target, ("a", "b")])] {
            assert_eq!(Difference::between(old, &new), Difference::Hard);
        }
    }
}

/// The tasks that a change replaces.
#[derive(Debug, PartialEq, Eq)]
enum Replaced {
    All,
    Unassigned,
    WithoutImage,
    None,
}

fn replaced_by(edit: impl FnOnce(&mut ServiceSpec)) -> Replaced {
    let old = spec("db", &[]);
    let mut new = old.clone();
    edit(&mut new);
    let service = Service::new(ServiceId::MIN, new);
    let node = Node::new(NodeId::MIN, NodeSpec::default());

    let states = [TaskState::Pending, TaskState::Preparing, TaskState::Running];
    let answers = states.map(|state| {
        let mut task = Task::new(TaskId::MIN, old.clone());
        task.status.state = state;
        is_outdated(&task, &service, (state > TaskState::Pending).then_some(&node))
    });
    match answers {
        [true, true, true] => Replaced::All,
        [true, true, false] => Replaced::WithoutImage,
        [true, false, false] => Replaced::Unassigned,
        [false, false, false] => Replaced::None,
        other => panic!("a task that has come further is replaced first: {other:?}"),
    }
}

fn constrain(spec: &mut ServiceSpec, constraint: &str) {
    spec.task.placement.get_or_insert_default().constraints.push(constraint.to_owned());
}

fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    spec.task.container_mut().unwrap()
}

/// The rows are those of "Which changes replace tasks" in `docs/reference/updates.md`.
#[test]
fn each_change_replaces_the_tasks_that_the_manual_names() {
    type Edit = fn(&mut ServiceSpec);
    let rows: [(Replaced, &[Edit]); 4] = [
        (
            Replaced::All,
            &[
                |spec| container(spec).image.push('2'),
                |spec| container(spec).env.push("A=1".into()),
                |spec| container(spec).labels.extend([("a".into(), "b".into())]),
                |spec| spec.task.resources.reservations = Some(<_>::default()),
                |spec| spec.task.restart = Some(RestartPolicy::default()),
                |spec| spec.task.log_driver = Some(<_>::default()),
                |spec| spec.task.networks.push(<_>::default()),
                |spec| spec.task.force_update += 1,
                |spec| spec.options.members = Some(Members::Named("pg".into())),
                |spec| {
                    let ports = vec![PortConfig::default()];
                    spec.endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() });
                },
                |spec| constrain(spec, "node.labels.disk==ssd"),
            ],
        ),
        (
            Replaced::Unassigned,
            &[
                |spec| constrain(spec, "node.labels.disk!=ssd"),
                |spec| spec.task.placement.get_or_insert_default().max_replicas = 1,
                |spec| spec.options.affinities.push("service==web".into()),
                |spec| spec.options.priority = 5,
            ],
        ),
        (Replaced::WithoutImage, &[|spec| container(spec).pull_options = Some(<_>::default())]),
        (
            Replaced::None,
            &[
                |spec| spec.mode = ServiceMode::Replicated { replicas: 9 },
                |spec| spec.annotations.labels.extend([("a".into(), "b".into())]),
                |spec| spec.update = Some(UpdateConfig::default()),
                |spec| spec.endpoint = Some(EndpointSpec::default()),
                |spec| spec.options.routes.extend([("site".into(), <_>::default())]),
                |spec| spec.options.canary = 1,
            ],
        ),
    ];

    for (expected, edits) in rows {
        for (index, edit) in edits.iter().enumerate() {
            assert_eq!(replaced_by(edit), expected, "change {index}");
        }
    }
}

#[test]
fn only_a_port_in_mode_host_needs_a_new_task_to_be_limited_to_localhost() {
    use types::service::PublishMode::{Host, Ingress};

    for (image, publish_mode, expected) in
        [("postgres", Host, true), ("postgres", Ingress, false), ("nginx", Host, false)]
    {
        let port =
            PortConfig { target_port: 1, published_port: 1, publish_mode, ..PortConfig::default() };
        let mut open = spec(image, &[]);
        open.endpoint = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });

        let mut by_default = open.clone();
        let label = types::port_set::WITHOUT_ADDRESS_LABEL.to_owned();
        by_default.annotations.labels.insert(label, "1/tcp".to_owned());

        assert_eq!(replaces_tasks(&open, &by_default), expected, "{image}");
        assert_eq!(replaces_tasks(&by_default, &open), expected, "{image}");
    }
}
