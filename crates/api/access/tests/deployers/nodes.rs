//! Nodes that limit what deployers can safely be given.

use types::node::NodeDescription;
use types::{Node, NodeId, TaskId};

use super::*;

fn add(world: &mut World, object: Object) {
    let create = |d: &mut Draft, _: &mut _| crud::run(d, Action::Create(object));
    world.edit(&ADMIN, create).unwrap();
}

fn add_node(world: &mut World, version: &str) {
    let mut description = NodeDescription::default();
    version.clone_into(&mut description.engine.version);
    let mut node = Node::new(NodeId::MIN, <_>::default());
    node.description = Some(Arc::new(description));
    add(world, node.into());
}

fn mounting(service: &str, name: &str) -> ServiceSpec {
    let mut spec = plain(service);
    container_mut(&mut spec).mounts.push(volume(name, &[]));
    let label = types::naming::STACK_LABEL.to_owned();
    spec.annotations.labels.insert(label, "shop".to_owned());
    spec
}

#[test]
fn a_volume_is_new_only_if_every_engine_has_said_so() {
    let (mut world, who) = (World::new(), deployer("shop"));
    add_node(&mut world, "28.0.1");
    let refused = world.create(&who, mounting("shop_a", "shop_one"));
    forbidden(refused, "has not reported all its volumes");
    // What the refusal proposes.
    let created = world.create(&ADMIN, mounting("shop_a", "shop_one")).unwrap();
    let again = service::ServiceUpdate::to(&created, mounting("shop_a", "shop_one"));
    let update = |d: &mut Draft, _: &mut _| service::update(d, again, Timestamp::ZERO);
    world.edit(&who, update).unwrap();

    let report = pb::ReportVolumesRequest { local: vec!["shop_old".into()], ..<_>::default() };
    let report = |d: &mut Draft, _: &mut _| control::volume::report(d, NodeId::MIN, report);
    world.edit(&ADMIN, report).unwrap();
    world.create(&who, mounting("shop_b", "shop_two")).unwrap();
    let known = world.create(&who, mounting("shop_c", "shop_old"));
    forbidden(known, "does not belong");
}

#[test]
fn a_deployer_runs_no_command_as_a_host_process() {
    for (version, is_allowed) in [("28.0.1", true), ("process-1.2.3", false)] {
        let mut world = World::new();
        add_node(&mut world, version);
        let service = world.service("shop_db");
        let mut task = Task::new(TaskId::MIN, service.spec.clone());
        (task.service_id, task.node_id) = (Some(service.id), Some(NodeId::MIN));
        add(&mut world, task.into());
        let command = pb::ExecCommand { task_id: TaskId::MIN.to_string(), ..<_>::default() };
        let input = Some(Input::Command(command));
        let ran = deployer("shop").may_run(&world.state, &pb::ExecInput { input });
        assert_eq!(ran.is_ok(), is_allowed, "{ran:?}");
    }
}
