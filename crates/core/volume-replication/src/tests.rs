//! Tests of the leader's decisions, given what the nodes report. `drbd-model` has those in which
//! the nodes act, under faults.

mod conversion;
mod creation;
mod failures;
mod growth;
mod image_volumes;
mod older_disks;
mod projects;
mod recovery;
mod requests;
mod states;

use std::sync::Arc;
use std::time::Duration;

use test_state::specs::{EditSpec, service};
use test_state::{World, mounts, node_id};
use types::container::Mount;
use types::replication::{
    CopyReport, Device, DiskState, GroupPhase, LinkState, MemberStage, NodeReport,
    REPLICATED_LABEL, ReplicationGroup, ReplicationState, Usage,
};
use types::{EngineLabel, NodeState, ServiceSpec, TaskId, TaskState};

use crate::{ReplicationKeeper, orders, report, status};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// Returns a mount whose `size` is a value of `x-replicated`.
fn replicated(name: &str, size: &str) -> Mount {
    Mount { target: format!("/{name}"), ..mounts::volume(name, &[(REPLICATED_LABEL, size)]) }
}

fn database(size: &str) -> ServiceSpec {
    service("db").with_mount(replicated("data", size))
}

/// Returns three nodes with 10 GiB of free space each.
fn three_nodes() -> World {
    let mut world = World::with_nodes(3);
    for node in 1..=3 {
        world.edit_inventory(node, |_| {});
        send_report(&mut world, node, |report| report.free_bytes = 10 * GIB);
    }
    world
}

/// Returns three nodes that measure their groups, and have this much room each.
fn nodes_with_room(room: u64) -> World {
    let mut world = three_nodes();
    (1..=3).for_each(|node| set_room(&mut world, node, room));
    world
}

fn set_room(world: &mut World, node: u128, room: u64) {
    send_report(world, node, |report| {
        (report.free_bytes, report.room_bytes) = (room + 10 * GIB, Some(room));
    });
}

/// Returns a cluster whose database runs on node 1, with its standby on node 2.
fn paired() -> (World, TaskId) {
    pair(three_nodes(), "1G")
}

fn pair(mut world: World, size: &str) -> (World, TaskId) {
    world.deploy(database(size));
    let pending = world.add_task("db", 1, None, TaskState::Pending);
    settle(&mut world);
    follow_orders(&mut world);
    assert_eq!((state(&world), stage(&world)), (ReplicationState::Replicated, MemberStage::Active));

    world.end_task(pending, TaskState::Shutdown);
    let task = world.start_task("db", 1, 1);
    (world, task)
}

/// Runs the keeper until it has nothing to do.
fn settle(world: &mut World) {
    let mut keeper = ReplicationKeeper::new(&world.state, world.now);
    for _ in 0..20 {
        let plan = keeper.plan(&world.state, world.now, &mut world.entropy);
        if plan.steps.is_empty() {
            return;
        }
        plan.steps.into_iter().for_each(|step| world.apply(step));
    }
    panic!("the keeper does not settle");
}

fn wait(world: &mut World, time: Duration) {
    world.wait(time);
    settle(world);
}

fn send_report(world: &mut World, node: u128, edit: impl FnOnce(&mut NodeReport)) {
    let inventory = world.state.inventories().get(node_id(node)).unwrap();
    let mut next = inventory.replication.clone();
    edit(&mut next);
    if let Some(action) = report(&world.state, node_id(node), next) {
        world.apply(cluster_state::Step::unguarded(action));
    }
}

/// Lets a node report that it has carried out its order, apart from what `fault` changes.
fn report_copy(world: &mut World, node: u128, fault: impl FnOnce(&mut CopyReport)) {
    let group = group(world);
    let spec = group.spec.clone();
    let is_primary = spec.primary == node_id(node) && spec.phase != GroupPhase::Switching;
    let is_connected = spec.phase.is_connected();
    let mut copy = CopyReport {
        size: spec.size,
        device: Some(Device {
            is_primary,
            link: if is_connected { LinkState::Connected } else { LinkState::StandAlone },
            disk: DiskState::UpToDate,
            peer_disk: if is_connected { DiskState::UpToDate } else { DiskState::Unknown },
            is_frozen: false,
            percent: 0,
        }),
        may_resync: false,
        is_refused: false,
        sequence: 0,
        is_restored: false,
        is_damaged: false,
        is_mounted: is_primary,
        finished: spec.volumes.keys().cloned().collect(),
        differing_bytes: None,
        error: String::new(),
        usage: Usage::default(),
        spec,
    };
    fault(&mut copy);

    send_report(world, node, |report| report.copies.extend([(group.id, copy)]));
    settle(world);
}

/// Lets the nodes that are up carry out their orders, until they get no new ones.
fn follow_orders(world: &mut World) {
    for _ in 0..10 {
        for node in 1..=3 {
            let orders = orders(&world.state, node_id(node));
            let is_ordered = orders.iter().any(|order| order.spec.involves(node_id(node)));
            if is_ordered && !world.state.is_node_lost(node_id(node)) {
                report_copy(world, node, |_| {});
            }
        }
    }
}

fn device(copy: &mut CopyReport) -> &mut Device {
    copy.device.as_mut().unwrap()
}

fn lose_peer(copy: &mut CopyReport) {
    device(copy).link = LinkState::Connecting;
    device(copy).peer_disk = DiskState::Unknown;
}

fn set_node(world: &mut World, node: u128, state: NodeState) {
    world.edit_node(node, |node| node.status.state = state);
    settle(world);
}

fn set_condition(world: &mut World, node: u128, label: EngineLabel) {
    world.edit_node(node, |node| {
        let description = Arc::make_mut(node.description.get_or_insert_default());
        label.set(&mut description.engine.labels, "it has a fault");
    });
}

fn group(world: &World) -> Arc<ReplicationGroup> {
    world.state.replication_groups().iter().next().unwrap().clone()
}

fn phase(world: &World) -> GroupPhase {
    group(world).spec.phase
}

/// Returns the size of the group in MiB.
fn size(world: &World) -> u64 {
    group(world).spec.size / MIB
}

fn stage(world: &World) -> MemberStage {
    group(world).spec.volumes["data"].stage
}

/// Returns the names of the primary and the standby.
fn roles(world: &World) -> [String; 2] {
    let spec = &group(world).spec;
    [spec.primary, spec.standby.unwrap()].map(|node| world.state.node_name(node))
}

fn state(world: &World) -> ReplicationState {
    status(&world.state, &group(world)).state
}

/// Returns the cause and the hint of the group's problem.
fn problem(world: &World) -> String {
    let problem = status(&world.state, &group(world)).problem;
    problem.map(|problem| format!("{}; {}", problem.cause, problem.hint)).unwrap_or_default()
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}
