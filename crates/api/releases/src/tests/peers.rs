//! Services that may copy each other's data, although no key says so.

use std::collections::BTreeSet;

use control::volume::databases::members_hint;
use test_state::mounts::from_compose;
use types::{Node, NodeState, image_volume};

use super::*;

fn redis(name: &str, argument: &str) -> ServiceSpec {
    let mut spec = from_compose(spec(name, "redis:7"));
    spec.task.container_mut().unwrap().args = vec![argument.to_owned()];
    spec
}

/// Returns a cluster of three nodes, of which the first already runs several tasks.
fn uneven_shop() -> Shop {
    let mut shop = Shop::new();
    let mode = ServiceMode::Replicated { replicas: 4 };
    shop.deploy(&[ServiceSpec { mode, ..spec("web", "app:1") }]);

    for number in [7, 8] {
        let description = types::node::NodeDescription::default();
        let node = ready_node(NodeId::from_u128(number).unwrap(), description);
        shop.0.act(Action::Create(node.into())).unwrap();
    }
    shop
}

impl Shop {
    fn node_of(&self, name: &str) -> Option<NodeId> {
        let mut tasks = self.0.state.tasks().of_service(self.service(name)?.id);
        tasks.find(|task| task.is_runnable())?.node_id
    }
}

#[test]
fn peers_get_a_node_each() {
    for (argument, expected) in [("--replicaof=shop_a:6379", 3), ("--dir=shop_archive", 2)] {
        let mut shop = uneven_shop();
        shop.deploy(&[redis("a", "--save"), redis("b", argument), redis("c", argument)]);

        let nodes = BTreeSet::from(["a", "b", "c"].map(|name| shop.node_of(name).unwrap()));
        assert_eq!(nodes.len(), expected, "{argument}");
    }
}

#[test]
fn only_a_task_with_files_waits_for_its_image_volume() {
    for (argument, is_empty, waits) in [
        ("redis://shop_a.shop_default", false, true),
        ("redis://shop_a.shop_default", true, false),
        ("--save", false, true),
    ] {
        let mut shop = uneven_shop();
        shop.deploy(&[redis("a", "--save"), redis("b", argument)]);
        let home = shop.node_of("a").unwrap();
        let volume = image_volume::name("shop_a", 1, "/data");
        let report = pb::ReportVolumesRequest {
            empty: Vec::from_iter(is_empty.then(|| volume.clone())),
            local: vec![volume],
            ..pb::ReportVolumesRequest::default()
        };
        shop.0.write(|draft, _| control::volume::report(draft, home, report)).unwrap();
        shop.0.run(SECOND).unwrap();

        let mut node = Node::clone(shop.0.state.nodes().get(home).unwrap());
        node.status.state = NodeState::Down;
        shop.0.update(node).unwrap();
        shop.0.run(60 * SECOND).unwrap();

        let has_moved = shop.node_of("a").is_some_and(|node| node != home);
        assert_eq!(has_moved, !waits, "{argument}, {is_empty}");

        let to_recover = volume_operations::Copies::of(&shop.0.state).on(home);
        assert_eq!(to_recover.len(), usize::from(waits), "{argument}, {is_empty}");
    }
}

#[test]
fn peers_with_separate_data_get_one_hint() {
    for (second_volume, target, expected) in
        [("b", "/data", 1), ("a", "/data", 0), ("b", "/dumps", 0)]
    {
        let mut shop = Shop::new();
        let before = shop.0.state.clone();
        let mut specs = [
            with_volume(redis("a", "--save"), "a"),
            with_volume(redis("b", "shop_a"), second_volume),
        ];
        specs[1].task.container_mut().unwrap().mounts[0].target = target.to_owned();
        shop.deploy(&specs);

        let after = &shop.0.state;
        let hints =
            |before| specs.iter().filter_map(|spec| members_hint(before, after, spec)).count();
        assert_eq!([hints(&before), hints(after)], [expected, 0]);
    }
}
