//! The platforms of builds and images in a mixed cluster.

use std::sync::Arc;

use types::NodeId;
use types::entropy::SeededEntropy;
use types::node::NodeDescription;
use wire::api::task_spec::Runtime;
use wire::swarm::v1::VolumeLocation;

use super::*;

const ARM: usize = 2;

/// Two x86-64 nodes, and then an arm64 node.
fn fleet() -> Fleet {
    let mut entropy = SeededEntropy::new(1);
    let node = |architecture: &str| {
        let platform = Platform { os: "linux".to_owned(), architecture: architecture.to_owned() };
        let mut node = Node::new(NodeId::random(&mut entropy), types::NodeSpec::default());
        node.description =
            Some(Arc::new(NodeDescription { platform, ..NodeDescription::default() }));
        node.status.state = NodeState::Ready;
        node
    };
    Fleet { nodes: ["x86_64", "x86_64", "aarch64"].map(node).into(), volumes: Volumes::default() }
}

fn with_data(node: usize, status: Status) -> Fleet {
    let mut fleet = fleet();
    let node_id = fleet.nodes[node].id.to_string();
    let copy = VolumeLocation { node_id, status: status.into(), ..VolumeLocation::default() };
    let name = "data".to_owned();
    fleet.volumes.0.push(LocalVolume { name, locations: vec![copy], ..LocalVolume::default() });
    fleet
}

/// A service that mounts the volume `data`.
fn service(architecture: &str, constraint: &str) -> ServiceSpec {
    let mount = api::Mount { source: "data".to_owned(), ..api::Mount::default() };
    let container = api::ContainerSpec { mounts: vec![mount], ..api::ContainerSpec::default() };
    let platform = api::Platform { os: "linux".to_owned(), architecture: architecture.to_owned() };
    let placement = Placement {
        constraints: constraint.split_terminator(',').map(str::to_owned).collect(),
        platforms: vec![platform],
        ..Placement::default()
    };

    let mut spec = ServiceSpec::default();
    let task = spec.task.get_or_insert_default();
    task.runtime = Some(Runtime::Container(container));
    task.placement = Some(placement);
    spec
}

fn chosen(fleet: &Fleet, constraint: &str, running: &str) -> String {
    fleet.choose(&[&service("", constraint)], &[&service(running, "")]).unwrap().architecture
}

#[test]
fn the_running_platform_stays_while_it_has_a_ready_node_and_otherwise_the_most_common_wins() {
    let mut fleet = fleet();
    assert_eq!(chosen(&fleet, "", ""), "amd64");
    assert_eq!(chosen(&fleet, "", "arm64"), "arm64");

    fleet.nodes[ARM].status.state = NodeState::Down;
    assert_eq!(chosen(&fleet, "", "arm64"), "amd64");

    fleet.nodes[ARM].status.state = NodeState::Ready;
    for node in &mut fleet.nodes[..ARM] {
        node.spec.availability = Availability::Drain;
    }
    assert_eq!(chosen(&fleet, "", "amd64"), "arm64");
}

#[test]
fn constraints_and_data_decide_even_if_their_node_is_down() {
    let on_arm = "node.platform.arch==aarch64";
    let mut fleet = fleet();
    fleet.nodes[ARM].status.state = NodeState::Down;
    assert_eq!(chosen(&fleet, on_arm, "amd64"), "arm64");

    let shared = fleet.choose(&[&service("", ""), &service("", on_arm)], &[]);
    assert_eq!(shared.unwrap().architecture, "arm64");

    for status in [Status::Pinned, Status::Preferred, Status::Unclaimed] {
        let mut fleet = with_data(ARM, status);
        fleet.nodes[ARM].status.state = NodeState::Down;
        assert_eq!(chosen(&fleet, "", "amd64"), "arm64", "{status:?}");
    }
    assert_eq!(chosen(&with_data(ARM, Status::Superseded), "", ""), "amd64");
}

#[test]
fn an_image_is_refused_only_if_nodes_fit_and_none_can_run_it() {
    let arm_image = service("arm64", "");
    let mut fleet = fleet();
    fleet.nodes[ARM].status.state = NodeState::Down;
    assert_eq!(fleet.mismatch(&arm_image), None);
    assert_eq!(fleet.mismatch(&service("s390x", "node.labels.later==yes")), None);
    assert!(fleet.mismatch(&service("s390x", "")).is_some());
    assert!(fleet.mismatch(&service("arm64", "node.platform.arch==x86_64")).is_some());

    assert!(with_data(0, Status::Pinned).mismatch(&arm_image).unwrap().contains("have its data"));
    assert_eq!(with_data(0, Status::Preferred).mismatch(&arm_image), None);
}

#[test]
fn a_service_that_stays_as_it_is_does_not_stop_a_deploy() {
    let spec = service("s390x", "");
    assert!(needs_platform_check(&spec, None));
    assert!(needs_platform_check(&spec, Some(&service("amd64", ""))));
    assert!(!needs_platform_check(&spec, Some(&spec)));
}

#[test]
fn a_global_service_for_a_platform_without_nodes_can_get_a_new_image() {
    let global = |architecture: &str, image: &str| {
        let mut spec = service(architecture, "");
        spec.mode = Some(Mode::Global(api::GlobalService::default()));
        let labels = &mut spec.annotations.get_or_insert_default().labels;
        labels.insert(compose::PLATFORM_LABEL.to_owned(), format!("linux/{architecture}"));

        let container = api::ContainerSpec { image: image.to_owned(), ..Default::default() };
        spec.task.get_or_insert_default().runtime = Some(Runtime::Container(container));
        spec
    };

    let new = global("s390x", "agent:2");
    assert!(!needs_platform_check(&new, None));
    assert!(!needs_platform_check(&new, Some(&global("s390x", "agent:1"))));
    assert!(needs_platform_check(&new, Some(&global("amd64", "agent:1"))));
}

/// Returns the targets for a list, with `!` after those that are required.
fn targets(fleet: &Fleet, listed: &str, constraint: &str, deployed: &[&ServiceSpec]) -> String {
    let listed: Vec<_> = listed.split(' ').map(str::to_owned).collect();
    let targets = fleet.targets(&listed, &[&service("", constraint)], deployed).into_iter();
    let names = targets.map(|target| target.text + if target.is_required { "!" } else { "" });
    Vec::from_iter(names).join(" ")
}

/// A deployed service whose image is for these architectures.
fn running(image: &str, architectures: &[&str]) -> ServiceSpec {
    let mut spec = service("", "");
    let task = spec.task.get_or_insert_default();
    let container = api::ContainerSpec { image: image.to_owned(), ..api::ContainerSpec::default() };
    task.runtime = Some(Runtime::Container(container));
    task.placement.get_or_insert_default().platforms =
        architectures.iter().flat_map(|name| platforms_in(&service(name, ""))).collect();
    spec
}

#[test]
fn a_new_service_requires_only_the_platform_that_its_nodes_would_choose() {
    let listed = "s390x arm64 amd64";
    assert_eq!(targets(&fleet(), listed, "", &[]), "amd64! s390x arm64");
    assert_eq!(targets(&fleet(), listed, "node.platform.arch==aarch64", &[]), "arm64! s390x amd64");
    assert_eq!(targets(&with_data(ARM, Status::Pinned), listed, "", &[]), "arm64! s390x amd64");

    assert_eq!(targets(&fleet(), "s390x arm64", "", &[]), "arm64! s390x");
    assert_eq!(targets(&fleet(), "s390x ppc64le", "", &[]), "");
}

#[test]
fn a_deployed_service_requires_only_the_platforms_that_it_would_lose() {
    let (listed, stored) = ("amd64 arm64", "swarmd.internal/web:1");
    let after = |spec: ServiceSpec| targets(&fleet(), listed, "", &[&spec]);

    assert_eq!(after(running(stored, &["arm64"])), "arm64! amd64");
    assert_eq!(after(running(stored, &["amd64", "arm64"])), "amd64! arm64!");
    assert_eq!(after(running("example.com/web:1", &["amd64", "arm64"])), "amd64! arm64");
}

#[test]
fn a_list_has_one_build_for_each_architecture() {
    let listed = "linux/arm/v7 linux/x86_64 linux/arm/v6 linux a/b/c/d linux/amd64/v3";
    assert_eq!(targets(&fleet(), listed, "", &[]), "linux/x86_64! linux/arm/v7");
}
