//! Which nodes the groups of one project get.

use types::claim::FIRST_NODE_LABEL;
use types::{Availability, Resources};

use super::*;

const NODE_MEMORY: i64 = 10 << 30;

fn store(name: &str) -> ServiceSpec {
    service(name).with_image(name).with_mount(replicated(name, "1G"))
}

fn reserving(name: &str, percent: i64) -> ServiceSpec {
    let memory = Resources { memory_bytes: NODE_MEMORY / 100 * percent, ..Resources::default() };
    store(name).with(|spec| spec.task.resources.reservations = Some(memory))
}

/// Deploys services whose volumes have their names, and returns the primary and standby of each.
fn deploy(world: &mut World, specs: Vec<ServiceSpec>) -> Vec<String> {
    let mut pairs = Vec::new();
    for spec in specs {
        let name = spec.annotations.name.clone();
        world.deploy(spec);
        world.add_task(&name, 1, None, TaskState::Pending);
        settle(world);

        let spec = &world.state.replication_group_of(&name).unwrap().spec;
        let nodes = [spec.primary, spec.standby.unwrap()].map(|node| world.state.node_name(node));
        pairs.push(nodes.join(" "));
    }
    pairs
}

#[test]
fn the_groups_of_a_project_share_their_nodes_and_other_projects_are_spread() {
    let specs = ["shop_db", "shop_cache", "shop_web", "blog_db"].map(store);

    assert_eq!(deploy(&mut three_nodes(), specs.into()), ["n1 n2", "n1 n2", "n1 n2", "n3 n1"]);
}

#[test]
fn the_first_group_goes_to_the_node_that_the_deploy_has_chosen() {
    let node = node_id(3).to_string();
    let labels = [(REPLICATED_LABEL, "1G"), (FIRST_NODE_LABEL, node.as_str())];
    let db = service("shop_db").with_mount(mounts::volume("shop_db", &labels));

    assert_eq!(deploy(&mut three_nodes(), vec![db, store("shop_web")]), ["n3 n1", "n3 n1"]);
}

#[test]
fn tasks_that_are_not_placed_yet_count_against_the_room_of_the_shared_nodes() {
    let mut world = three_nodes();
    for node in 1..=3 {
        world.edit_node(node, |node| {
            let description = Arc::make_mut(node.description.get_or_insert_default());
            description.resources.memory_bytes = NODE_MEMORY;
        });
    }

    let specs = ["shop_a", "shop_b", "shop_c"].map(|name| reserving(name, 40));
    let pairs = deploy(&mut world, specs.into());

    assert_eq!(pairs[..2], ["n1 n2", "n1 n2"]);
    assert!(pairs[2].starts_with("n3"), "{pairs:?}");
}

#[test]
fn a_node_that_takes_no_tasks_is_not_preferred() {
    let mut world = three_nodes();
    deploy(&mut world, vec![store("shop_db")]);
    world.edit_node(1, |node| node.spec.availability = Availability::Pause);

    assert_eq!(deploy(&mut world, vec![store("shop_web")]), ["n3 n2"]);
}

#[test]
fn a_service_that_says_where_it_belongs_is_placed_by_itself() {
    let apart = store("shop_b").with(|spec| spec.options.affinities.push("service!=shop_a".into()));

    assert_eq!(deploy(&mut three_nodes(), vec![store("shop_a"), apart]), ["n1 n2", "n3 n1"]);
}
