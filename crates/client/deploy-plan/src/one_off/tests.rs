//! Tests of the job that a one-off command gets, and of its node.

use types::Annotations;
use types::container::VolumeOptions;
use types::network::NetworkAttachmentConfig;
use wire::swarm::v1::{LocalVolume, VolumeLocation};

use super::*;

fn volume(source: &str, labels: &[(&str, &str)]) -> Mount {
    let labels = labels.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    Mount {
        kind: MountKind::Volume,
        source: source.to_owned(),
        target: "/data".to_owned(),
        volume: Some(VolumeOptions { labels: labels.collect(), ..<_>::default() }),
        ..Mount::default()
    }
}

fn job_with(mounts: Vec<Mount>) -> ServiceSpec {
    let mut spec = ServiceSpec {
        annotations: Annotations::named("shop_web"),
        mode: ServiceMode::Replicated { replicas: 3 },
        ..ServiceSpec::default()
    };
    let proxied = ("traefik.enable".to_owned(), "true".to_owned());
    spec.annotations.labels.extend([proxied]);
    spec.options.routes = [("web".to_owned(), "a.test:80".parse().unwrap())].into();
    spec.options.affinities = vec!["service!=shop_web".into(), "service==shop_db".into()];
    spec.task.networks =
        vec![NetworkAttachmentConfig { aliases: vec!["web".to_owned()], ..<_>::default() }];
    spec.task.container_mut().unwrap().mounts = mounts;
    let how = OneOffOptions {
        name: "shop_web-run-1".to_owned(),
        kind: OneOff::Attached,
        tty: false,
        takes_input: true,
        waits_for_dependencies: true,
        keeps_aliases: false,
        alias: None,
    };
    to_job(spec, &how)
}

fn copies(name: &str, all: &[(&str, Status, u64)]) -> Volumes {
    let location = |(node, status, slot): &(&str, Status, u64)| VolumeLocation {
        node_id: (*node).to_owned(),
        status: (*status).into(),
        slots: Vec::from_iter(Some(*slot).filter(|slot| *slot > 0)),
        ..<_>::default()
    };
    Volumes(vec![LocalVolume {
        name: name.to_owned(),
        locations: all.iter().map(location).collect(),
        ..<_>::default()
    }])
}

fn task(slot: u64, node: &str, desired: TaskState) -> api::Task {
    api::Task { slot, node_id: node.to_owned(), desired_state: desired.into(), ..<_>::default() }
}

fn constraints(spec: &ServiceSpec) -> Vec<String> {
    spec.task.placement.clone().unwrap_or_default().constraints
}

#[test]
fn a_job_gets_no_requests_backups_or_data_of_a_replica() {
    let data = volume("shop_data", &[(backup::TARGET, "off"), (COPIES_LABEL, "one")]);
    let anonymous = volume("shop_web-cache-{{.Task.Slot}}", &[(PIN_LABEL, "true")]);
    let job = job_with(vec![data, anonymous]);
    assert_eq!(OneOff::of(&job), Some(OneOff::Attached));
    assert!(job.options.routes.is_empty() && job.task.networks[0].aliases.is_empty());
    assert_eq!(job.options.affinities, ["service==shop_db"]);
    assert_eq!(Vec::from_iter(job.annotations.labels.keys()), [ORIGIN_LABEL]);
    let expected = [volume("shop_data", &[(COPIES_LABEL, "one")]), volume("", &[])];
    assert_eq!(job.task.container().unwrap().mounts, expected);
}

#[test]
fn a_job_runs_where_the_first_replica_has_its_data() {
    let tasks = [
        task(1, "earlier", TaskState::Shutdown),
        task(2, "second", TaskState::Running),
        task(1, "first", TaskState::Running),
    ];
    let per_node = [(COPIES_LABEL, "per-node")];
    for (labels, locations, node, pin) in [
        (&[(COPIES_LABEL, "one")][..], &[("data", Status::Pinned, 1)][..], "data", None),
        (
            &per_node[..],
            &[("second", Status::Preferred, 2), ("data", Status::Preferred, 1)][..],
            "data",
            Some(false),
        ),
        (&[][..], &[("first", Status::Unclaimed, 0)][..], "first", Some(false)),
    ] {
        let mut job = job_with(vec![volume("shop_data", labels)]);
        follow_data(&mut job, &copies("shop_data", locations), &tasks);
        assert_eq!(constraints(&job), [format!("node.id=={node}")]);
        assert_eq!(mounts(&job).next().unwrap().volume_flag(PIN_LABEL), pin);
    }
}

#[test]
fn a_job_without_data_may_run_anywhere() {
    let mut job = job_with(Vec::new());
    let tasks = [task(1, "first", TaskState::Running)];
    follow_data(&mut job, &Volumes::default(), &tasks);
    assert!(constraints(&job).is_empty());
}
