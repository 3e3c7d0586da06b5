//! Replicated volumes through the control API and all of the leader's stages. The simulator covers
//! the faults of DRBD.

mod image_volumes;
mod lost_pairs;
mod removals;

use types::naming::STACK_LABEL;
use types::replication::{GroupPhase, MemberStage, NodeReport, REPLICATED_WITH_LABEL};
use types::service::{EndpointSpec, PortConfig, PublishMode};
use types::{Availability, NodeId, NodeRole, NodeState, ServiceMode, ServiceSpec};
use wire::swarm::v1 as pb;

use super::world::{GIB, World, id, spec};
use crate::volume;

/// A cluster in which service `db` runs on these volumes.
fn running(volumes: &[&str]) -> World {
    let mut world = World::new();
    world.deploy(spec("db", volumes)).unwrap();
    world.run();
    assert_eq!(world.running("db").len(), 1);
    world
}

fn lose(world: &mut World, node: NodeId) {
    world.change(node, |node| node.status.state = NodeState::Down);
    world.run();
}

fn promote(world: &mut World, node: NodeId, force: bool) -> Result<pb::MirrorStatus, String> {
    let request =
        pb::PromoteMirrorRequest { volume: "data".to_owned(), node_id: node.to_string(), force };
    world.edit(|draft, entropy| super::promote(draft, &request, entropy))
}

fn third(world: &World) -> NodeId {
    let (primary, standby) = world.pair("data");
    let mut nodes = (1..=3).map(id);
    nodes.find(|n| ![primary, standby].contains(n)).unwrap()
}

#[test]
fn no_task_runs_before_both_copies_exist() {
    let mut world = World::new();
    world.deploy(spec("db", &["data=1G"])).unwrap();
    assert_eq!(world.status("data").state, "creating");
    assert_eq!(world.running("db"), []);
    world.run();
    assert_eq!(world.running("db"), [world.pair("data").0]);
    assert!(world.status("data").can_fail_over);
}

#[test]
fn an_idle_pair_writes_nothing() {
    let mut world = running(&["data=1G"]);
    let before = world.state.digest();
    world.run();
    assert_eq!(world.state.digest(), before);
}

#[test]
fn the_volumes_and_services_of_a_group_fail_over_together() {
    let mut world = running(&["data=1G", "wal=2G"]);
    world.deploy(spec("archiver", &["wal=2G"])).unwrap();
    let (primary, standby) = world.pair("data");
    assert_eq!(world.status("wal").size_bytes, 3 * GIB);
    lose(&mut world, primary);
    assert_eq!(world.running("db"), [standby]);
    assert_eq!(world.running("archiver"), [standby]);
    let status = world.status("wal");
    assert_eq!((&*status.state, status.can_fail_over), ("degraded", false));
    assert!(status.problem.contains("one current copy"), "{status:?}");
    assert_eq!(status.standby.unwrap().disk(), pb::DiskState::Outdated);
}

#[test]
fn nothing_fails_over_to_a_copy_that_is_behind_unless_it_is_forced() {
    let mut world = running(&["data=1G"]);
    let (primary, standby) = world.pair("data");
    lose(&mut world, standby);
    world.change(primary, |node| node.status.state = NodeState::Down);
    world.change(standby, |node| node.status.state = NodeState::Ready);
    world.run();
    let status = world.status("data");
    assert_eq!((&*status.state, world.pair("data").0), ("unavailable", primary));
    assert!(status.hint.contains("--force"), "{status:?}");
    assert!(promote(&mut world, standby, false).is_err());
    let other = third(&world);
    assert!(promote(&mut world, other, true).unwrap_err().contains("no usable copy"));
    promote(&mut world, standby, true).unwrap();
    world.run();
    assert_eq!(world.running("db"), [standby]);
}

#[test]
fn a_resync_is_not_repeated_if_the_primary_sees_its_end_a_moment_later() {
    let phase = |world: &World| world.state.replication_group_of("data").unwrap().spec.phase;
    for (steps, gives_up) in [(2, false), (6, true)] {
        let mut world = running(&["data=1G"]);
        let standby = world.pair("data").1;
        lose(&mut world, standby);
        world.is_primary_late = true;
        world.change(standby, |node| node.status.state = NodeState::Ready);
        let is_confirming = (0..10).any(|_| {
            world.step();
            phase(&world) == GroupPhase::Confirming
        });
        assert!(is_confirming);
        let has_left = (0..steps).any(|_| {
            world.step();
            phase(&world) != GroupPhase::Confirming
        });
        assert_eq!(has_left, gives_up);
        world.is_primary_late = false;
        world.run();
        assert_eq!(phase(&world), GroupPhase::Paired);
    }
}

#[test]
fn a_drain_exchanges_the_roles_and_then_replaces_the_standby() {
    let mut world = running(&["data=1G"]);
    let ((primary, standby), other) = (world.pair("data"), third(&world));
    world.change(primary, |node| node.spec.availability = Availability::Drain);
    world.is_mount_late = true;
    world.run();
    assert_eq!(world.pair("data"), (standby, primary));
    world.is_mount_late = false;
    world.run();
    assert_eq!(world.running("db"), [standby]);
    assert_eq!(world.pair("data"), (standby, other));
    assert!(world.state.replication_report(primary).unwrap().copies.is_empty());
}

#[test]
fn a_node_without_a_copy_becomes_the_standby_before_it_is_promoted() {
    let mut world = running(&["data=1G"]);
    let ((primary, _), other) = (world.pair("data"), third(&world));
    promote(&mut world, other, false).unwrap();
    world.run();
    assert_eq!(world.pair("data"), (other, primary));
    assert_eq!(world.running("db"), [other]);
    assert_eq!(world.status("data").destination_id, "");
}

#[test]
fn a_pinned_volume_is_converted_where_it_is_with_its_tasks_stopped_and_back() {
    let mut world = running(&["data"]);
    world.deploy(spec("reader", &["data"])).unwrap();
    let home = world.running("db");
    for (label, stage) in [("1G", MemberStage::Importing), ("false", MemberStage::Exporting)] {
        let mut was_copied = false;
        world.deploy(spec("db", &[&format!("data={label}")])).unwrap();
        for _ in 0..15 {
            let group = world.state.replication_group_of("data");
            if group.is_some_and(|group| group.spec.volumes["data"].stage == stage) {
                assert_eq!((world.running("db"), world.running("reader")), (vec![], vec![]));
                was_copied = true;
            }
            world.step();
        }
        assert!(was_copied, "{stage:?}");
        assert_eq!((&world.running("db"), &world.running("reader")), (&home, &home));
        assert_eq!(world.state.replication_group_of("data").is_some(), label == "1G");
    }
}

#[test]
fn a_volume_grows_and_stays_replicated_without_its_label() {
    let mut world = running(&["data=1G"]);
    world.deploy(spec("db", &["data=2G"])).unwrap();
    world.run();
    let refusal = world.deploy(spec("db", &["data=1G"])).unwrap_err();
    assert!(refusal.contains("cannot shrink from 2G to 1G"), "{refusal}");
    let refusal = world.deploy(spec("db", &["data=1T"])).unwrap_err();
    assert!(refusal.contains("cannot grow"), "{refusal}");
    let warnings = volume::warnings(&world.state, None, &spec("db", &["data"]));
    assert!(warnings[0].contains("stays replicated"), "{warnings:?}");
    world.deploy(spec("db", &["data"])).unwrap();
    world.run();
    assert_eq!(world.state.replication_group_of("data").unwrap().spec.usable_size, 2 * GIB);
}

#[test]
fn a_cluster_that_cannot_replicate_refuses_the_service() {
    let refusal = |world: &mut World, spec: ServiceSpec| world.deploy(spec).unwrap_err();
    let mut world = World::new();
    let mut global = spec("db", &["data=1G"]);
    global.mode = ServiceMode::Global;
    for (spec, cause) in [
        (spec("db", &["data=yes"]), "or a size such as"),
        (spec("db", &["data=200G"]), "MiB free"),
        (spec("db", &["data=1G", "logs"]), "\"logs\" is not replicated"),
        (spec("db", &["data=1G", "logs=false"]), "\"logs\" is not replicated"),
        (global, "a global service"),
    ] {
        let found = refusal(&mut world, spec);
        assert!(found.contains(cause), "{found}");
    }
    let unsupported =
        NodeReport { unsupported: "no drbd\nmodule\nhint: load it".to_owned(), ..<_>::default() };
    world.report(id(1), &unsupported).unwrap();
    world.report(id(2), &unsupported).unwrap();
    let found = refusal(&mut world, spec("db", &["data=1G"]));
    assert!(
        found.contains("no second node") && found.contains("n1, n2: no drbd module; load it"),
        "{found}"
    );
    world.change(id(1), |node| node.role = NodeRole::Worker);
    assert!(refusal(&mut world, spec("db", &["data=1G"])).contains("needs 3 managers"));
}

#[test]
fn a_replication_group_and_a_service_never_have_the_same_port() {
    let publishing = |name: &str, published_port| ServiceSpec {
        endpoint: Some(EndpointSpec {
            ports: vec![PortConfig {
                target_port: 80,
                published_port,
                publish_mode: PublishMode::Host,
                ..<_>::default()
            }],
            ..<_>::default()
        }),
        ..spec(name, &[])
    };
    let mut world = World::new();
    world.deploy(publishing("early", 61_200)).unwrap();
    world.deploy(spec("db", &["data=1G"])).unwrap();
    world.run();
    assert_eq!(world.state.replication_group_of("data").unwrap().spec.index, 1);
    let found = world.deploy(publishing("late", 61_201)).unwrap_err();
    assert!(found.contains("61201/tcp carries a volume"), "{found}");
}

#[test]
fn a_mount_joins_the_volumes_that_it_names_only_within_its_stack() {
    let in_stack = |name: &str, stack: &str| {
        let mut spec = spec(name, &[&format!("{name}=1G")]);
        spec.annotations.labels.insert(STACK_LABEL.into(), stack.into());
        let mount = &mut spec.task.container_mut().unwrap().mounts[0];
        let labels = &mut mount.volume.as_mut().unwrap().labels;
        labels.insert(REPLICATED_WITH_LABEL.into(), "data".into());
        spec
    };
    let mut world = World::new();
    for (name, stack) in [("data", "shop"), ("wal", "shop"), ("foreign", "blog")] {
        world.deploy(in_stack(name, stack)).unwrap();
        world.run();
    }
    assert_eq!(world.status("wal").id, world.status("data").id);
    assert_ne!(world.status("foreign").id, world.status("data").id);
    let both = world.deploy(spec("both", &["data=1G", "foreign=1G"]));
    assert!(both.unwrap_err().contains("created apart"));
}

#[test]
fn only_the_two_nodes_receive_the_secret_and_no_other_can_report_for_them() {
    let mut world = running(&["data=1G"]);
    let ((primary, _), other) = (world.pair("data"), third(&world));
    let mut forged = world.state.replication_report(primary).unwrap().clone();
    for copy in forged.copies.values_mut() {
        (copy.spec.primary, copy.spec.term) = (other, u64::MAX);
    }
    world.report(other, &forged).unwrap();
    assert_eq!(world.pair("data").0, primary);
    assert!(super::orders(&world.state, other).orders[0].secret.is_empty());
    assert!(!super::orders(&world.state, primary).orders[0].secret.is_empty());
}

#[test]
fn the_copies_are_neither_pinned_nor_removed_one_by_one() {
    let mut world = running(&["data=1G"]);
    let (_, standby) = world.pair("data");
    let pin = pb::PinVolumeRequest {
        name: "data".to_owned(),
        node_id: standby.to_string(),
        allow_empty: true,
        ..<_>::default()
    };
    let pinned = world.edit(|draft, entropy| volume::pin(draft, &pin, entropy));
    assert!(pinned.unwrap_err().contains("is replicated"));
    let node = world.state.nodes().get(standby).unwrap();
    assert!(volume::check_node_removal(&world.state, node).is_err());
    let release = |world: &mut World, node_id: String| {
        let request = pb::ReleaseVolumeRequest {
            name: "data".to_owned(),
            node_id,
            force: true,
            ..<_>::default()
        };
        world.edit(|draft, _| volume::release(draft, &request))
    };
    assert!(release(&mut world, String::new()).unwrap_err().contains("uses the volume"));
    let mut stopped = spec("db", &["data=1G"]);
    stopped.mode = ServiceMode::Replicated { replicas: 0 };
    world.deploy(stopped).unwrap();
    assert!(release(&mut world, standby.to_string()).unwrap_err().contains("two copies"));
    release(&mut world, String::new()).unwrap();
    (0..3).for_each(|_| world.run());
    assert!(world.state.replication_groups().is_empty() && world.state.claim("data", 1).is_none());
}

#[test]
fn after_a_recovery_no_node_can_take_a_volume_with_an_invented_replication_group() {
    let mut world = running(&["data=1G"]);
    world.deploy(spec("victim", &["files"])).unwrap();
    let home = world.running("victim");
    let ((primary, standby), victim) = (world.pair("data"), home[0]);
    let thief = if victim == primary { standby } else { primary };
    let mut forged = world.state.replication_report(thief).unwrap().clone();
    let (known, mut copy) = forged.copies.pop_first().unwrap();
    (copy.spec.primary, copy.spec.standby) = (thief, Some(victim));
    copy.spec.term += 1;
    copy.finished.clear();
    let (_, member) = copy.spec.volumes.pop_first().unwrap();
    copy.spec.volumes.insert("files".to_owned(), member);
    let recovered = world.edit(|draft, _| volume::generations::begin_epoch(draft));
    recovered.unwrap();
    for group in [known, types::id::ReplicationGroupId::MAX] {
        forged.copies = [(group, copy.clone())].into();
        world.report(thief, &forged).unwrap();
        assert!(world.state.replication_group_of("files").is_none());
        assert_eq!(world.running("victim"), home);
    }
}

#[test]
fn only_the_standby_is_told_to_fetch_the_images_of_the_tasks() {
    let mut world = running(&["data=1G"]);
    let mut unrelated = spec("web", &[]);
    unrelated.task.container_mut().unwrap().image = "unrelated".to_owned();
    world.deploy(unrelated).unwrap();
    let image = spec("db", &[]).task.container().unwrap().image.clone();

    let (primary, standby) = world.pair("data");
    let images = |node| {
        let orders = super::orders(&world.state, node).images.into_iter();
        orders.map(|image| image.name).collect::<Vec<_>>()
    };
    assert_eq!(images(standby), [image]);
    assert!(images(primary).is_empty() && images(third(&world)).is_empty());
}
