//! Node 2 has the data. Node 1, which is otherwise the best choice, has another architecture.

use std::sync::Arc;

use types::node::NodeDescription;

use super::*;

fn mixed_world() -> World {
    let mut world = World::new(&[("to", "offsite")], false);
    world.finish();

    for (number, architecture) in [(1, "aarch64"), (2, "x86_64"), (3, "amd64")] {
        let mut description = NodeDescription::default();
        architecture.clone_into(&mut description.platform.architecture);
        let mut next = Node::clone(world.state.nodes().get(node(number)).unwrap());
        next.description = Some(Arc::new(description));
        world.write(vec![Action::Update(next.into())]);
    }
    world
}

#[test]
fn a_move_prefers_the_same_architecture_and_warns_of_another() {
    for (to, destination, warns) in [(None, node(3), false), (Some(node(1)), node(1), true)] {
        let mut world = mixed_world();
        let request = MoveRequest { volume: "data".to_owned(), to, ..<_>::default() };
        world.write(vec![start_move(&world.state, OperationId::MIN, &request).unwrap()]);

        let started = world.get(OperationId::MIN);
        let warning = architecture_warning(&world.state, started).unwrap_or_default();
        assert_eq!(started.node, destination);
        assert_eq!(warning.contains("amd64, but node"), warns, "{warning}");
    }
}

#[test]
fn a_database_moves_to_another_architecture_only_if_the_node_is_named() {
    for (image, to, moves) in
        [("app", None, true), ("postgres:17", None, false), ("postgres:17", Some(node(1)), true)]
    {
        let mut world = mixed_world();
        world.set(3, NodeState::Down);
        let mut service = Service::clone(world.state.services().get(ServiceId::MIN).unwrap());
        Arc::make_mut(&mut service.spec).task.container_mut().unwrap().image = image.to_owned();
        world.write(vec![Action::Update(service.into())]);

        let request = MoveRequest { volume: "data".to_owned(), to, ..<_>::default() };
        assert_eq!(start_move(&world.state, OperationId::MIN, &request).is_ok(), moves, "{image}");
    }
}

#[test]
fn a_recovery_prefers_the_same_architecture_and_warns_of_another() {
    let mut world = mixed_world();
    world.set(2, NodeState::Down);

    for (to, destination, warns) in [(None, node(3), false), (Some(node(1)), node(1), true)] {
        let recovery = Recovery { node: node(2), to, allow_empty: false };
        let group = recovery.plan(&world.state, Copies::of(&world.state).on(node(2))).remove(0);
        let GroupState::Ready { to, warning } = group.state else { panic!("{group:?}") };

        assert_eq!(to, destination);
        assert_eq!(warning.is_some_and(|text| text.contains("has arm64")), warns);
    }
}
