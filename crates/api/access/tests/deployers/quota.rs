//! A stack stays within its quota, however its services grow.

use control::service::plan;
use control::service::plan::PlannedChange;
use types::options::{Concurrency, Schedule};
use types::service::FailureAction;
use types::{Node, NodeId, Resources, ServiceMode};

use super::*;

/// Returns a world in which `shop` has no services, and a quota of tasks and of memory in MiB.
fn world(tasks: u64, mebibytes: u64) -> World {
    let mut world = World::new();
    let db = world.service("shop_db").id.to_string();
    world.edit(&ADMIN, |d, _| service::remove(d, &db)).unwrap();
    let set = |r: &mut pb::GrantRequest| {
        (r.quota_tasks, r.quota_memory_bytes) = (Some(tasks), Some(mebibytes << 20));
    };
    world.grant("shop", set).unwrap();
    world
}

fn resize(spec: &mut ServiceSpec, replicas: u64, mebibytes: i64) {
    scale(spec, replicas);
    spec.task.resources.limits =
        Some(Resources { memory_bytes: mebibytes << 20, ..<_>::default() });
}

fn sized(name: &str, replicas: u64, mebibytes: i64) -> ServiceSpec {
    let mut spec = in_shop(name, "busybox");
    resize(&mut spec, replicas, mebibytes);
    spec
}

fn add_node(world: &mut World) {
    let node = Node::new(NodeId::random(&mut world.entropy), <_>::default());
    world.store(Action::Create(node.into()));
}

#[test]
fn every_mode_counts_with_its_most_tasks_for_deployers_and_admins() {
    let modes: [Edit; 5] = [
        |s| scale(s, 3),
        |s| s.options.autoscale = Some("min=1,max=3,cpu=0.5".parse().unwrap()),
        |s| s.mode = ServiceMode::Global,
        |s| s.mode = ServiceMode::GlobalJob,
        |s| s.mode = ServiceMode::ReplicatedJob { max_concurrent: 3, total_completions: 50 },
    ];
    for (edit, who) in modes.iter().flat_map(|e| [(e, deployer("shop")), (e, ADMIN)]) {
        let (mut world, mut spec) = (world(4, 0), in_shop("shop_a", "busybox"));
        (0..3).for_each(|_| add_node(&mut world));
        edit(&mut spec);
        world.create(&who, spec).unwrap();
        let more = world.create(&who, sized("shop_b", 2, 0));
        refused(more, "would need 5 tasks, and may use 4 tasks");
        world.create(&who, sized("shop_b", 1, 0)).unwrap();
    }
}

#[test]
fn a_quota_rejects_what_could_use_any_amount() {
    let (mut world, shop) = (world(0, 512), deployer("shop"));
    refused(world.create(&shop, sized("shop_a", 1, 0)), "needs a memory limit");
    let mut job = sized("shop_job", 1, 64);
    job.mode = ServiceMode::GlobalJob;
    job.options.schedule =
        Some(Schedule { concurrency: Concurrency::Allow, ..Schedule::of("* * * * *") });
    refused(world.create(&shop, job), "concurrent runs");
    world.grant("shop", |r| r.quota_nano_cpus = Some(1_000_000_000)).unwrap();
    let mut spec = sized("shop_a", 3, 64);
    refused(world.create(&shop, spec.clone()), "needs a CPU limit");
    spec.task.resources.limits.as_mut().unwrap().nano_cpus = 500_000_000;
    refused(world.create(&shop, spec), "would need 1.5 CPUs");
}

#[test]
fn a_manual_rollback_needs_room_and_an_automatic_one_keeps_its_room() {
    for action in [FailureAction::Pause, FailureAction::Rollback] {
        let (mut world, shop) = (world(0, 512), deployer("shop"));
        let mut spec = sized("shop_a", 2, 256);
        spec.update.get_or_insert_default().failure_action = action;
        world.create(&shop, spec).unwrap();
        world.update(&shop, "shop_a", |s| resize(s, 2, 128)).unwrap();
        if action == FailureAction::Rollback {
            world.set_update_state("shop_a", UpdateState::Updating);
            refused(world.create(&shop, sized("shop_b", 1, 256)), "768 MiB");
            world.set_update_state("shop_a", UpdateState::Completed);
        }
        world.create(&shop, sized("shop_b", 1, 256)).unwrap();
        refused(world.roll_back(&shop, "shop_a"), "768 MiB");
    }
}

#[test]
fn the_new_replicas_of_a_canary_update_count_with_the_previous_spec() {
    let (mut world, shop) = (world(0, 512), deployer("shop"));
    let mut spec = sized("shop_a", 2, 256);
    spec.options.canary = 1;
    let old = world.create(&shop, spec).unwrap();
    let task = Task { service_id: Some(old.id), ..Task::new(TaskId::MIN, old.spec.clone()) };
    world.store(Action::Create(task.into()));
    refused(world.update(&shop, "shop_a", |s| resize(s, 3, 64)), "768 MiB");
    world.update(&shop, "shop_a", |s| resize(s, 2, 64)).unwrap();
    world.store(Action::Remove(cluster_state::Key::Task(TaskId::MIN)));
    world.set_update_state("shop_a", UpdateState::Updating);
    refused(world.update(&shop, "shop_a", |s| scale(s, 3)), "768 MiB");
    world.set_update_state("shop_a", UpdateState::Completed);
    world.update(&shop, "shop_a", |s| scale(s, 8)).unwrap();
}

#[test]
fn an_outdated_task_counts_until_it_is_stopped() {
    let (mut world, shop) = (world(0, 512), deployer("shop"));
    let old = world.create(&shop, sized("shop_a", 1, 512)).unwrap();
    let task = Task { service_id: Some(old.id), ..Task::new(TaskId::MIN, old.spec.clone()) };
    world.store(Action::Create(task.into()));
    world.update(&shop, "shop_a", |s| resize(s, 1, 64)).unwrap();
    refused(world.update(&shop, "shop_a", |s| scale(s, 2)), "576 MiB");
    world.store(Action::Desire { task: TaskId::MIN, state: types::TaskState::Shutdown });
    world.update(&shop, "shop_a", |s| scale(s, 8)).unwrap();
}

#[test]
fn a_stack_above_its_quota_is_reported_and_can_do_everything_but_grow() {
    let (mut world, shop) = (world(0, 0), deployer("shop"));
    world.create(&shop, sized("shop_a", 5, 0)).unwrap();
    let set = |r: &mut pb::GrantRequest| (r.quota_tasks, r.quota_memory_bytes) = (Some(3), Some(1));
    assert!(world.grant("shop", set).unwrap().contains("needs 5 tasks"));
    assert_eq!(world.violations(), ["access-quota shop"]);
    world.update(&shop, "shop_a", |s| s.task.force_update = 1).unwrap();
    world.update(&shop, "shop_a", |s| scale(s, 4)).unwrap();
    refused(world.update(&shop, "shop_a", |s| scale(s, 5)), "5 tasks");
    world.update(&shop, "shop_a", |s| scale(s, 1)).unwrap();
    refused(world.update(&shop, "shop_a", |s| scale(s, 2)), "memory limit");
    world.grant("shop", |r| r.quota_memory_bytes = Some(0)).unwrap();
    assert!(world.violations().is_empty());
}

#[test]
fn a_node_that_joins_can_take_a_global_service_above_the_quota() {
    let (mut world, mut spec) = (world(1, 0), in_shop("shop_a", "busybox"));
    spec.mode = ServiceMode::Global;
    add_node(&mut world);
    world.create(&deployer("shop"), spec).unwrap();
    add_node(&mut world);
    assert_eq!(world.violations(), ["access-quota shop"]);
}

#[test]
fn without_a_quota_only_admins_exceed_ten_thousand_tasks_even_in_a_dry_run() {
    let (mut world, shop) = (world(0, 0), deployer("shop"));
    let big = sized("shop_big", 10_001, 0);
    let change = (PlannedChange::Create(big.clone()), &shop);
    let visible = masked(&world.state, &shop);
    refused(plan::of(&visible, change, Timestamp::ZERO, &|| false), "10000 tasks");
    refused(world.create(&shop, big.clone()), "10000 tasks");
    world.create(&ADMIN, big).unwrap();
    world.grant("shop", |r| r.quota_tasks = Some(20_000)).unwrap();
    world.update(&shop, "shop_big", |s| scale(s, 20_000)).unwrap();
}

#[test]
fn replicated_volumes_count_with_their_stated_sizes() {
    let mut world = world(0, 0);
    world.grant("shop", |request| request.quota_replicated_bytes = Some(3 << 30)).unwrap();
    let with_volume = |name: &str, size: &str| {
        let labels = [(types::replication::REPLICATED_LABEL, size)];
        let mut spec = in_shop(name, "busybox");
        spec.task.container_mut().unwrap().mounts = vec![test_state::mounts::volume(name, &labels)];
        spec
    };
    let mut create = |spec: ServiceSpec| {
        // This skips the checks of the nodes, of which this cluster has none.
        let service = types::Service::new(types::ServiceId::random(&mut world.entropy), spec);
        world.edit(&deployer("shop"), |draft, _| crud::run(draft, Action::Create(service.into())))
    };

    create(with_volume("shop_a", "2G")).unwrap();
    refused(create(with_volume("shop_b", "2G")), "needs 4096 MiB for replicated volumes");
    create(with_volume("shop_b", "1G")).unwrap();
    refused(create(with_volume("shop_c", "true")), "has a quota of 3072 MiB");
    create(in_shop("shop_d", "busybox")).unwrap();
}
