//! Tests of the migration's steps, and of the majority that it needs.

use std::sync::Arc;

use cluster_state::Object;
use test_state::{commit, mounts, specs, state_with};
use types::level::NEWEST;
use types::service::{EndpointSpec, PortConfig};
use types::settings::{Carrier, escaped};
use types::{
    Cluster, ClusterId, ClusterSpec, Service, ServiceId, ServiceSpec, Task, TaskId, Timestamp,
};

use super::*;

fn spec_with(carrier: Carrier, key: &str, value: &str) -> ServiceSpec {
    let mut spec = specs::service("old");
    let container = spec.task.container_mut().unwrap();
    match carrier {
        Carrier::ContainerLabel => container.labels = [(key.into(), value.into())].into(),
        Carrier::VolumeLabel => container.mounts.push(mounts::volume("data", &[(key, value)])),
        _ => {
            let ports = vec![PortConfig { name: key.into(), ..PortConfig::default() }];
            spec.endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() });
        }
    }
    spec
}

/// Returns a cluster with one service, which has one task.
fn cluster(feature_level: u32, spec: ServiceSpec) -> State {
    let cluster = Cluster { feature_level, ..Cluster::new(ClusterId::MIN, ClusterSpec::default()) };
    let task = Task { service_id: Some(ServiceId::MIN), ..Task::new(TaskId::MIN, spec.clone()) };
    let objects: [Object; 3] =
        [cluster.into(), Service::new(ServiceId::MIN, spec).into(), task.into()];
    state_with(Timestamp::ZERO, objects)
}

fn service_spec(state: &State) -> &Arc<ServiceSpec> {
    &state.services().get(ServiceId::MIN).unwrap().spec
}

#[test]
fn a_name_is_escaped_if_it_was_no_setting_when_it_was_stored() {
    use Carrier::{ContainerLabel, PortName, VolumeLabel};

    for (level, carrier, key, value, is_escaped) in [
        (1, PortName, "swarm.localhost", "", true),
        (2, PortName, "swarm.localhost", "", false),
        (2, PortName, "swarm.only:eth1", "", true),
        (2, ContainerLabel, "swarmd.run.privileged", "true", true),
        (3, ContainerLabel, "swarmd.run.privileged", "true", false),
        (3, ContainerLabel, "swarmd.run.id", "42", true),
        (3, ContainerLabel, "swarmd.run.network-mode", "service:db", true),
        (4, ContainerLabel, "swarmd.keep-logs", "false", true),
        (5, ContainerLabel, "swarmd.keep-logs", "false", false),
        (1, VolumeLabel, "swarm.volume.pin", "true", false),
        (6, VolumeLabel, "swarm.volume.pin", "maybe", true),
        (2, VolumeLabel, "swarm.volume.backup.to", "offsite", false),
        (2, VolumeLabel, "swarm.volume.backup", "daily", true),
        (3, VolumeLabel, "swarm.volume.replicated", "1G", true),
        (5, VolumeLabel, "swarm.volume.multi-writer", "true", true),
        (6, VolumeLabel, "swarm.volume.multi-writer", "true", false),
        (1, ContainerLabel, "com.example.team", "shop", false),
    ] {
        let before = cluster(level, spec_with(carrier, key, value));
        let after = migrated(&before).unwrap();

        let spec = service_spec(&after);
        let escaped_keys: Vec<_> = escaped::originals(spec).map(|name| name.key).collect();
        assert_eq!(escaped_keys, Vec::from_iter(is_escaped.then_some(key)), "{key} at {level}");
        assert_eq!(after.tasks().get(TaskId::MIN).unwrap().service_spec, *spec, "{key}");
        assert_eq!(after.feature_level(), PREVIOUS);
    }
}

#[test]
fn a_migration_that_is_interrupted_after_any_step_ends_in_the_same_specs() {
    let first = cluster(1, spec_with(Carrier::VolumeLabel, "swarm.volume.multi-writer", "true"));
    let expected = migrated(&first).unwrap();

    let mut state = first;
    while let Some(plan) = next(&state) {
        commit(&mut state, Timestamp::ZERO, plan.steps.into_iter().take(1));

        let continued = migrated(&state).unwrap();
        assert_eq!(service_spec(&continued), service_spec(&expected));
        assert_eq!(
            continued.tasks().get(TaskId::MIN).unwrap().service_spec,
            *service_spec(&expected)
        );
    }
}

#[test]
fn a_current_state_and_an_empty_one_need_nothing() {
    let spec = spec_with(Carrier::VolumeLabel, "swarm.volume.pin", "maybe");
    assert_eq!(next(&cluster(PREVIOUS, spec.clone())), None);
    assert_eq!(next(&cluster(NEWEST, spec)), None);
    assert_eq!(next(&State::default()), None);
}

#[test]
fn most_voters_must_be_known_to_support_the_level() {
    let (new, last, old) = (Some(NEWEST), Some(PREVIOUS), Some(PREVIOUS - 1));
    for (levels, expected) in [
        (&[new][..], true),
        (&[new, None], false),
        (&[new, last, None], true),
        (&[new, new, old], true),
        (&[new, old, None], false),
        (&[new, new, old, old], false),
    ] {
        let voters: Vec<_> = levels.iter().map(|&level_max| Voter { level_max }).collect();
        assert_eq!(has_majority(&voters), expected, "{levels:?}");
    }
}
