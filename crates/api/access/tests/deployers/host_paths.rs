//! Deployers get no access to host paths, even under the name of one of their volumes.

use types::operation::{OperationKind, Phase, Restore};
use types::{Inventory, NodeId, Operation, OperationId, host_path};

use super::*;

fn bound(source: &str, labels: &[(&str, &str)]) -> Mount {
    let mut mount = volume(source, labels);
    mount.volume.as_mut().unwrap().driver =
        Some(Driver { name: String::new(), options: host_path::driver_options("/srv/db") });
    mount
}

/// Tries to back up `volume`, or to restore `source` into it, as the deployer of `shop`.
fn try_to(world: &World, source: Option<&str>, volume: &str) -> Result<()> {
    let work = match source {
        None => OperationKind::Backup { method: types::backup::Method::Live, retention: None },
        Some(source) => OperationKind::Restore(Restore {
            source: source.to_owned(),
            source_slot: 1,
            snapshot: String::new(),
            abandoned: None,
        }),
    };
    let operation = Operation {
        id: OperationId::MIN,
        meta: <_>::default(),
        volume: volume.to_owned(),
        slot: 1,
        node: NodeId::MIN,
        target: "offsite".to_owned(),
        work,
        phase: Phase::Assigned,
        outcome: <_>::default(),
    };
    let mut draft = Draft::new(&world.state, Timestamp::ZERO);
    control_base::crud::run(&mut draft, Action::Create(operation.into()))?;
    authorize(&mut draft, &world.state, 0, &deployer("shop"))
}

fn assert_out_of_reach(world: &World, name: &str, cause: &str) {
    forbidden(try_to(world, None, name), cause);
    forbidden(try_to(world, Some(name), name), cause);
    forbidden(try_to(world, Some(name), "shop_copy"), cause);
}

#[test]
fn a_converted_bind_mount_is_for_admins_and_never_belongs_to_a_stack() {
    let (mut world, name) = (World::new(), host_path::volume_name("/srv/db"));
    let mut spec = in_shop("shop_pg", "busybox:latest");
    container_mut(&mut spec).mounts = vec![bound(&name, &[(host_path::LABEL, "bind")])];
    let refused = world.create(&deployer("shop"), spec.clone());
    forbidden(refused, "a bind mount (\"/srv/db\")");
    world.create(&ADMIN, spec).unwrap();
    assert_out_of_reach(&world, &name, "volume");
    forbidden(try_to(&world, Some("shop_data"), &name), "volume");
}

#[test]
fn a_volume_of_the_stack_is_out_of_reach_once_an_admin_declares_it_as_a_host_path() {
    let mut world = World::new();
    let mut other = in_shop("shop_other", "busybox:latest");
    container_mut(&mut other).mounts = vec![volume("shop_files", &[])];
    world.create(&deployer("shop"), other).unwrap();
    try_to(&world, None, "shop_data").unwrap();
    try_to(&world, Some("shop_files"), "shop_data").unwrap();
    let bind = |spec: &mut ServiceSpec| container_mut(spec).mounts = vec![bound("shop_data", &[])];
    world.update(&ADMIN, "shop_db", bind).unwrap();
    let into_it = try_to(&world, Some("shop_files"), "shop_data");
    forbidden(into_it, "driver options");
    assert_out_of_reach(&world, "shop_data", "driver options");
}

#[test]
fn a_volume_of_the_stack_is_out_of_reach_while_a_node_has_it_as_a_host_path() {
    let mut world = World::new();
    let inventory = Inventory {
        id: NodeId::MIN,
        meta: <_>::default(),
        local: ["shop_data".to_owned()].into(),
        shared: ["shop_data".to_owned()].into(),
        empty: std::collections::BTreeSet::new(),
        unnamed: std::collections::BTreeSet::new(),
        network_mounts: std::collections::BTreeSet::new(),
        paths: std::collections::BTreeMap::new(),
        is_disk_full: false,
        replication: <_>::default(),
        generations: <_>::default(),
    };
    let create = Action::Create(inventory.into());
    let report = |draft: &mut Draft, _: &mut _| control_base::crud::run(draft, create);
    world.edit(&ADMIN, report).unwrap();
    assert_out_of_reach(&world, "shop_data", "driver options");
}

#[test]
fn a_service_with_a_host_path_blocks_only_the_deploys_that_change_it() {
    let mut world = World::new();
    let bind = |spec: &mut ServiceSpec| {
        container_mut(spec).mounts = vec![bound("shop_data", &[])];
        *spec = service::spec(Some((&*spec).into())).unwrap();
    };
    let mut spec = ServiceSpec::clone(&world.update(&ADMIN, "shop_db", bind).unwrap().spec);
    let refusals = |stack: &str, spec: &ServiceSpec| {
        let mut checker = service::check::Checker::new(&world.state, Timestamp::ZERO)
            .on_behalf_of(deployer(stack));
        let change = Some(pb::proposed_change::Change::Service(spec.into()));
        checker.check(pb::ProposedChange { change }).unwrap();
        checker.finish().refusals.concat()
    };

    assert_eq!(refusals("shop", &spec), "");
    assert!(refusals("blog", &spec).contains("does not belong"));
    spec.task.force_update += 1;
    assert!(refusals("shop", &spec).contains("make it the host path \"/"));
    forbidden(world.update(&deployer("shop"), "shop_db", |_| {}), "driver options");
}

#[test]
fn a_directory_that_was_taken_over_can_be_backed_up_but_not_restored() {
    let mut world = World::new();
    let take_over = |spec: &mut ServiceSpec| {
        container_mut(spec).mounts =
            vec![bound("shop_data", &[(types::seed::DIRECTORY_LABEL, "./db")])];
    };
    world.update(&ADMIN, "shop_db", take_over).unwrap();

    try_to(&world, None, "shop_data").unwrap();
    forbidden(try_to(&world, Some("shop_data"), "shop_data"), "driver options");
    forbidden(try_to(&world, Some("shop_data"), "shop_copy"), "driver options");
}
