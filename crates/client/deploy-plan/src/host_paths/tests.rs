//! Tests of surveys of `/srv/db` on the nodes `n1`, `n2` and `n3`.

use types::container::VolumeOptions;
use types::host_path::probe::Content::{Directory, Empty, File, Missing};
use types::node::NodeDescription;
use types::{ContainerSpec, Driver, NodeState, Runtime};

use super::*;

const PATH: &str = "/srv/db";

fn id(number: u128) -> NodeId {
    NodeId::from_u128(number).unwrap()
}

fn node(number: u128) -> Node {
    let mut node = Node::new(id(number), <_>::default());
    let description = NodeDescription { hostname: format!("n{number}"), ..<_>::default() };
    (node.description, node.status.state) = (Some(description.into()), NodeState::Ready);
    node
}

fn pinned(name: &str, options: Labels) -> Mount {
    Mount {
        kind: MountKind::Volume,
        source: name.to_owned(),
        volume: Some(VolumeOptions {
            labels: [(types::claim::COPIES_LABEL.to_owned(), "one".to_owned())].into(),
            driver: Some(Driver { name: String::new(), options }),
            ..<_>::default()
        }),
        ..Mount::default()
    }
}

fn service(mounts: Vec<Mount>, constraints: &[&str]) -> ServiceSpec {
    let mut spec = ServiceSpec::default();
    let container = ContainerSpec { mounts, ..<_>::default() };
    spec.task.runtime = Runtime::Container(container.into());
    spec.task.placement = Some(types::task::Placement {
        constraints: constraints.iter().map(|c| (*c).to_owned()).collect(),
        ..<_>::default()
    });
    spec
}

fn writer(constraints: &[&str]) -> ServiceSpec {
    let path = pinned("db", host_path::driver_options(PATH));
    service(vec![path, pinned("wal", Labels::new())], constraints)
}

fn reader(path: &str, constraints: &[&str]) -> ServiceSpec {
    let bind = Mount { kind: MountKind::Bind, source: path.to_owned(), ..Mount::default() };
    service(vec![bind], constraints)
}

fn claimed(name: &str, node: u128) -> LocalVolume {
    let location =
        VolumeLocation { node_id: id(node).to_string(), slots: vec![1], ..<_>::default() };
    LocalVolume { name: name.to_owned(), locations: vec![location], ..<_>::default() }
}

/// Returns the nodes that record a copy, and the warnings. Nodes beyond `contents` do not answer.
fn conclude(
    spec: ServiceSpec,
    volumes: &[LocalVolume],
    contents: &[Content],
    is_here: bool,
) -> (String, String) {
    let (specs, nodes) = ([spec], [1, 2, 3].map(node));
    let answer = |(node, content): (&Node, &Content)| (node.id, [(PATH.into(), *content)].into());
    let answers = nodes.iter().zip(contents).map(answer).collect();
    let survey = Survey::new(&specs, &nodes, volumes);
    let (records, warnings) = survey.conclude(&answers, &|_| is_here);
    let hosts: Vec<_> = records.into_iter().map(|r| r.hostname).collect();
    (hosts.join(" "), warnings.join("\n"))
}

#[test]
fn every_copy_with_data_is_recorded_and_none_is_chosen() {
    let one = conclude(writer(&[]), &[], &[Empty, Directory, Missing], true);
    assert_eq!(one, ("n2".into(), String::new()));
    let (hosts, warning) = conclude(writer(&[]), &[], &[File, Missing, Directory], false);
    assert_eq!(hosts, "n1 n3");
    assert!(warning.contains("has data on nodes n1, n3"), "{warning}");
}

#[test]
fn a_path_with_a_claim_is_left_to_the_claim() {
    let found = conclude(writer(&[]), &[claimed("db", 1)], &[Directory; 3], true);
    assert_eq!(found, <_>::default());
}

#[test]
fn a_prepared_directory_attracts_tasks_unless_something_else_decides() {
    let (one, two) = ([Missing, Empty, Missing], [Empty, Empty, Missing]);
    assert_eq!(conclude(writer(&[]), &[], &one, false).0, "n2");
    assert_eq!(conclude(writer(&[]), &[], &two, false).0, "");
    let elsewhere = writer(&["node.hostname==n1"]);
    assert_eq!(conclude(elsewhere, &[], &one, false).0, "");
    let volumes = [claimed("wal", 3)];
    assert_eq!(conclude(writer(&[]), &volumes, &one, false).0, "");
}

#[test]
fn a_task_that_may_miss_its_data_gets_a_warning() {
    let global = ServiceSpec { mode: types::ServiceMode::Global, ..reader(PATH, &[]) };
    for (spec, contents, is_here, part) in [
        (writer(&[]), &[Missing; 3][..], true, "only on this machine"),
        (writer(&[]), &[Missing; 2], false, "has data on node n3, so"),
        (reader(PATH, &[]), &[Missing; 3], true, "on this machine, but not on nodes n1, n2, n3"),
        (global, &[File, Empty, File], false, "but not on node n2,"),
        (reader(PATH, &[]), &[], true, "but perhaps not"),
    ] {
        let (hosts, warning) = conclude(spec, &[], contents, is_here);
        assert!(hosts.is_empty() && warning.contains(part), "{warning}");
    }
}

#[test]
fn a_task_that_finds_what_it_would_find_here_gets_no_warning() {
    let on_n1 = reader(PATH, &["node.hostname==n1"]);
    for (spec, contents, is_here) in [
        (writer(&[]), [Missing; 3], false),
        (reader(PATH, &[]), [Directory; 3], true),
        (reader(PATH, &[]), [File, Empty, Missing], true),
        (on_n1, [File, Missing, Missing], true),
        (reader("/etc/localtime", &[]), [Missing; 3], true),
    ] {
        assert_eq!(conclude(spec, &[], &contents, is_here), <_>::default());
    }
}

#[test]
fn a_new_path_that_only_a_node_which_is_down_may_have_is_a_harm() {
    for (state, content, is_harm) in [
        (NodeState::Down, Missing, true),
        (NodeState::Down, Directory, false),
        (NodeState::Ready, Missing, false),
    ] {
        let specs = [writer(&[])];
        let mut nodes = [1, 2].map(node);
        nodes[1].status.state = state;
        let answers = [(id(1), [(PATH.into(), content)].into())].into();

        let harms = Survey::new(&specs, &nodes, &[]).harms(&answers);
        assert_eq!(harms.concat().contains("the unavailable node n2"), is_harm, "{harms:?}");
    }
}
