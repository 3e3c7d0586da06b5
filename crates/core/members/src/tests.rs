//! Tests of each rule on its own. `control::member_sets::tests` has those with all stages.

mod health;
mod identity;
mod placement;
mod rule;

use std::time::Duration;

use test_state::specs::{self, EditSpec};
use test_state::{World, mounts};
use types::backup::Method;
use types::claim::COPIES_LABEL;
use types::operation::OperationKind;
use types::{NodeState, ServiceSpec, TaskId};

use crate::{Health, Set};

const MINUTE: Duration = Duration::from_secs(60);

/// Returns a service whose replicas are members of a set, each with a copy of the volume `data`.
fn database(name: &str, replicas: u64, set: &str) -> ServiceSpec {
    specs::service(name)
        .with_replicas(replicas)
        .with_mount(mounts::volume("data", &[(COPIES_LABEL, "one")]))
        .with(|spec| spec.options.members = set.parse().ok())
}

/// Returns four nodes, and the set `db`, whose member N has been healthy on node N for a while.
fn healthy_set<const N: usize>() -> (World, [TaskId; N]) {
    let mut world = World::with_nodes(4);
    world.deploy(database("db", N as u64, "true"));

    let tasks = std::array::from_fn(|index| {
        let number = index as u64 + 1;
        world.add_claim("data", number, number.into());
        world.start_task("db", number, number.into())
    });
    world.wait(10 * MINUTE);
    (world, tasks)
}

/// Returns the condition of a member of the only set, counted from 1.
fn health(world: &World, number: usize) -> Health {
    Set::all(&world.state)[0].members[number - 1].health(&world.state, world.now)
}

fn make_unhealthy(world: &mut World, task: TaskId) {
    world.edit_task(task, |task| task.status.err = types::message::UNHEALTHY.into());
}

fn lose_node(world: &mut World, number: u128) {
    world.edit_node(number, |node| node.status.state = NodeState::Down);
}

fn backup(method: Method) -> OperationKind {
    OperationKind::Backup { method, retention: None }
}
