//! Releases whose tasks run on a node that the entry node cannot reach.

use types::EngineLabel;
use types::data_path::Links;
use types::node::{EngineDescription, NodeDescription};

use super::*;

const ENTRY: NodeId = NodeId::MIN;
const HOME: NodeId = NodeId::MAX;

/// A public entry node, and a worker behind NAT that has just joined.
fn shop_with_worker_at_home() -> Shop {
    let mut description = NodeDescription { hostname: "home".into(), ..NodeDescription::default() };
    description.engine.plugins.extend([
        Capability::StoredImages,
        Capability::Routes,
        Capability::TunneledHop,
    ]);
    let mut home = ready_node(HOME, description);
    home.status.addr = "192.0.2.2".to_owned();
    let links = Links { addresses: vec![[10, 0, 0, 2].into()], ..Links::default() };
    home.data_path.links = Some(Box::new(links));

    let mut shop = Shop::new();
    let [entry_proxy, home_proxy] = [ENTRY, HOME].map(|id| test_state::running_proxy(id).into());
    for object in [home.into(), test_state::enabled_ingress().into(), entry_proxy, home_proxy] {
        shop.0.act(Action::Create(object)).unwrap();
    }
    shop
}

fn edit_entry(shop: &mut Shop, edit: impl FnOnce(&mut EngineDescription)) {
    let mut entry = types::Node::clone(shop.0.state.nodes().get(ENTRY).unwrap());
    edit(&mut Arc::make_mut(entry.description.as_mut().unwrap()).engine);
    shop.0.write(|draft, _| control_base::crud::update(draft, entry, State::nodes)).unwrap();
}

fn report(shop: &mut Shop, unreached: Option<NodeId>) {
    let text = unreached.map(|id| id.to_string()).unwrap_or_default();
    edit_entry(shop, |engine| EngineLabel::UnreachedProxies.set(&mut engine.labels, text));
}

fn site(image: &str) -> ServiceSpec {
    let mut spec = spec("web", image);
    spec.options.routes.insert("www".to_owned(), "shop.test:80,scheme=http".parse().unwrap());
    spec
}

fn at_home(mut spec: ServiceSpec) -> ServiceSpec {
    spec.task.placement.get_or_insert_default().constraints.push("node.hostname==home".into());
    spec
}

fn nodes_of(shop: &Shop, name: &str) -> Vec<NodeId> {
    let tasks = shop.0.state.tasks().of_service(shop.service(name).unwrap().id);
    tasks.filter(|task| task.is_runnable()).filter_map(|task| task.node_id).collect()
}

#[test]
fn only_tasks_with_routes_avoid_an_unreached_node() {
    let mut shop = shop_with_worker_at_home();
    report(&mut shop, Some(HOME));
    let four = |spec| ServiceSpec { mode: ServiceMode::Replicated { replicas: 4 }, ..spec };

    let release = shop.deploy(&[four(site("app:1")), four(spec("worker", "app:1"))]);

    assert_eq!(release.failure, "");
    assert_eq!(nodes_of(&shop, "web"), [ENTRY; 4]);
    assert!(nodes_of(&shop, "worker").contains(&HOME));
}

#[test]
fn a_release_fails_if_no_entry_node_reaches_its_tasks_even_if_the_report_comes_late() {
    let mut shop = shop_with_worker_at_home();
    shop.start(&[at_home(site("app:1"))]);
    shop.0.run(15 * SECOND).unwrap();
    report(&mut shop, Some(HOME));

    let release = shop.finish();
    assert_eq!(release.outcome, "failed");
    for part in ["no entry node reaches", "node home at port 2378/tcp", "--encrypt-traffic"] {
        assert!(release.failure.contains(part), "{}", release.failure);
    }
}

#[test]
fn a_report_that_is_withdrawn_fails_no_release() {
    let mut shop = shop_with_worker_at_home();
    report(&mut shop, Some(HOME));
    shop.start(&[at_home(site("app:1"))]);
    shop.0.run(18 * SECOND).unwrap();
    report(&mut shop, None);

    assert_eq!(shop.finish().failure, "");
}

#[test]
fn an_unreached_service_that_the_release_does_not_change_does_not_fail_it() {
    let mut shop = shop_with_worker_at_home();
    assert_eq!(shop.deploy(&[at_home(site("app:1"))]).failure, "");
    report(&mut shop, Some(HOME));

    let mut request = shop.request(&[spec("worker", "app:1")]);
    request.unchanged.push("shop_web".to_owned());
    shop.send(&ADMIN, &request).unwrap();

    assert_eq!(shop.finish().outcome, "deployed");
}
