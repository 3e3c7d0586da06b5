//! Predictions and recoveries with replicated volumes.

use types::id::ReplicationGroupId;
use types::replication::{
    CopyReport, Device, DiskState, GroupPhase, GroupSpec, LinkState, Member, MemberStage,
    NodeReport, ReplicationGroup,
};
use wire::swarm::v1::service_impact::Outcome;

use super::what_if::{managers, outcomes};
use super::*;
use crate::node_loss::recover;

/// Service `db` on `n1`, whose volume `data` has its standby on `n2`.
pub(super) fn world(phase: GroupPhase, volumes: &[&str]) -> World {
    world_with(phase, service("db", volumes))
}

pub(super) fn world_with(phase: GroupPhase, service: ServiceSpec) -> World {
    let mut world = World::new();
    world.deploy_on(1, service);
    let member = Member { size: 1 << 30, stage: MemberStage::Active, grows: false };
    let spec = GroupSpec {
        term: 1,
        index: 0,
        phase,
        primary: id(1),
        standby: Some(id(2)),
        size: member.size,
        usable_size: member.size,
        reset_term: 0,
        is_forced: false,
        is_verifying: false,
        volumes: [("data".to_owned(), member)].into(),
    };
    for node in [1, 2] {
        let report = NodeReport {
            copies: [(ReplicationGroupId::MIN, copy(&spec, node == 1))].into(),
            ..<_>::default()
        };
        world.run(volume_replication::report(&world.state, id(node), report).unwrap());
    }
    world.create(ReplicationGroup {
        id: ReplicationGroupId::MIN,
        meta: <_>::default(),
        spec,
        secret: types::SecretBytes::new(vec![b'0'; 32]),
        epoch: world.state.epoch(),
        since: NOW,
        degraded_at: Timestamp::ZERO,
        destination: None,
        verified_at: NOW,
        differing_bytes: 0,
    });
    world
}

pub(super) fn report_error(world: &mut World, node: u128, error: &str) {
    let mut report = world.state.replication_report(id(node)).unwrap().clone();
    report.copies.values_mut().for_each(|copy| copy.error = error.to_owned());
    world.run(volume_replication::report(&world.state, id(node), report).unwrap());
}

fn copy(spec: &GroupSpec, is_primary: bool) -> CopyReport {
    CopyReport {
        spec: spec.clone(),
        size: spec.size,
        device: Some(Device {
            is_primary,
            link: LinkState::Connected,
            disk: DiskState::UpToDate,
            peer_disk: DiskState::UpToDate,
            is_frozen: false,
            percent: 0,
        }),
        may_resync: false,
        is_refused: false,
        sequence: 0,
        is_restored: false,
        is_damaged: false,
        is_mounted: is_primary,
        finished: (spec.volumes.keys().filter(|_| is_primary).cloned()).collect(),
        differing_bytes: None,
        error: String::new(),
        usage: types::replication::Usage::default(),
    }
}

#[test]
fn a_paired_volume_fails_over_with_its_task() {
    let world = world(GroupPhase::Paired, &["data"]);
    let loss = world.loss_of(1, &managers(&[true; 3]));
    assert_eq!(outcomes(&loss), [("db", Outcome::Moves, 1)]);
    assert_eq!(loss.services[0].destinations, ["n2"]);
    assert_eq!(loss.replicated_volumes[0].successor, "n2");
    assert_eq!((loss.volumes.len(), loss.remedy.as_str()), (0, ""));
    let loss = world.loss_of(2, &managers(&[true; 3]));
    assert_eq!(loss.replicated_volumes[0].successor, "n1");
    assert_eq!(outcomes(&loss), []);
}

#[test]
fn a_volume_that_cannot_fail_over_is_predicted_with_the_cause() {
    let cases = [
        (GroupPhase::Syncing, &["data"][..], true, "one current copy"),
        (GroupPhase::Paired, &["data", "logs"], true, "\"logs\""),
        (GroupPhase::Paired, &["data"], false, "without a quorum"),
    ];
    for (phase, volumes, is_n3_reachable, cause) in cases {
        let loss = world(phase, volumes).loss_of(1, &managers(&[true, true, is_n3_reachable]));
        let found = &loss.replicated_volumes[0];
        assert!(found.successor.is_empty() && found.reason.contains(cause), "{found:?}");
        assert_eq!(loss.services[0].running_after, 0);
        assert!(loss.summary.contains("replicated volume data becomes unavailable"));
        assert!(!loss.remedy.is_empty());
    }
}

#[test]
fn a_volume_stays_with_the_files_of_an_image_volume_inside_it() {
    let mut spec = service("db", &["data"]);
    let labels = &mut spec.task.container_mut().unwrap().labels;
    labels.insert(types::image_volume::LABEL.to_owned(), true.to_string());
    let mut world = world_with(GroupPhase::Paired, spec);
    let inner = types::image_volume::name("db", 1, "/data/pg");
    let mut claim = types::Claim::new(types::ClaimId::MIN, &inner, 1, id(1));
    (claim.pinned, claim.created) = (true, true);
    world.create(claim);

    let group = world.state.replication_group_of("data").unwrap().clone();
    let status = volume_replication::status(&world.state, &group);
    assert!(!status.can_fail_over);
    assert!(status.problem.unwrap().cause.contains("/data/pg of service db is not replicated"));

    let loss = world.loss_of(1, &managers(&[true; 3]));
    assert!(loss.replicated_volumes[0].successor.is_empty());
    assert!(loss.volumes.iter().any(|volume| volume.name == inner));
    assert!(loss.remedy.contains("mount a replicated volume at /data/pg"), "{}", loss.remedy);

    let request = (Some(id(2)), false);
    assert!(
        volume_replication::promote(
            &world.world.state,
            "data",
            request,
            NOW,
            &mut world.world.entropy
        )
        .is_err()
    );

    // The loss of its node does not make the task give up the inner volume.
    world.set(1, NodeState::Down);
    assert!(volume_replication::failover_obstacle(&world.state, &group).is_some());
}

#[test]
fn a_primary_without_a_disk_does_not_outlast_its_standby() {
    // With the local volume `logs`, the standby cannot take over, and the volume is degraded.
    for volumes in [&["data"][..], &["data", "logs"]] {
        let mut world = world(GroupPhase::Paired, volumes);
        let mut report = world.state.replication_report(id(1)).unwrap().clone();
        let copy = report.copies.get_mut(&ReplicationGroupId::MIN).unwrap();
        copy.device.as_mut().unwrap().disk = DiskState::Diskless;
        world.run(volume_replication::report(&world.state, id(1), report).unwrap());
        let loss = world.loss_of(2, &managers(&[true; 3]));
        let found = &loss.replicated_volumes[0];
        assert!(
            found.successor.is_empty() && found.reason.contains("only current copy"),
            "{found:?}"
        );
        assert!(loss.summary.contains("data becomes unavailable"));
    }
}

#[test]
fn a_recovery_restores_only_the_local_volumes_and_does_so_on_the_standby() {
    let mut world = world(GroupPhase::Paired, &["data", "logs"]);
    world.back_up("data", 1);
    world.back_up("logs", 1);
    // Otherwise, the node with the fewest tasks would be chosen.
    world.deploy_on(2, service("web", &[]));
    world.set(1, NodeState::Down);
    let request =
        pb::RecoveryRequest { node_id: id(1).to_string(), allow_empty: true, ..<_>::default() };
    let plan = recover::plan(&world.state, &request).unwrap();
    let [group] = &plan.groups[..] else {
        panic!("{plan:?}");
    };
    let names = group.volumes.iter().flat_map(|one| &one.volume);
    assert_eq!(Vec::from_iter(names.map(|held| &held.name)), ["logs"]);
    assert_eq!(group.destination, "n2");
}

/// The database and a web server reserve 2 GiB each on `n1`. Its standby has room for one of them,
/// and so has `n3`, which ranks lower because it has more tasks.
fn competing(n3_has_room: bool) -> World {
    let mut world = world_with(GroupPhase::Paired, reserving(service("db", &["data"]), 2));
    world.deploy_on(1, reserving(service("web", &[]), 2));
    world.deploy_on(2, reserving(service("large", &[]), 2));
    world.deploy_on(3, reserving(service("small", &[]), if n3_has_room { 1 } else { 3 }));
    world.deploy_on(3, service("tiny", &[]));
    world
}

#[test]
fn a_task_without_data_does_not_take_the_room_of_the_standby() {
    let mut world = competing(true);
    let loss = world.loss_of(1, &managers(&[true; 3]));
    assert_eq!(outcomes(&loss), [("db", Outcome::Moves, 1), ("web", Outcome::Moves, 1)]);

    let mut drained = competing(true);
    drained.change(1, |node| node.spec.availability = types::Availability::Drain);
    world.set(1, NodeState::Down);
    assert_eq!([world.places("web"), drained.places("web")], [["n3"], ["n3"]]);
}

#[test]
fn the_room_is_kept_also_from_a_task_that_fits_nowhere_else() {
    let mut world = competing(false);
    let loss = world.loss_of(1, &managers(&[true; 3]));
    assert_eq!(outcomes(&loss), [("db", Outcome::Moves, 1), ("web", Outcome::NoRoom, 0)]);

    world.set(1, NodeState::Down);
    let tasks = world.tasks("web");
    let waiting = tasks.iter().find(|task| task.status.state == TaskState::Pending).unwrap();
    assert!(waiting.status.err.contains("insufficient resources on 2 nodes"), "{waiting:?}");
}

#[test]
fn no_room_is_kept_on_a_standby_that_cannot_take_over() {
    let cases = [(GroupPhase::Alone, &["data"][..]), (GroupPhase::Paired, &["data", "logs"])];
    for (phase, volumes) in cases {
        let mut world = world_with(phase, reserving(service("db", volumes), 3));
        world.deploy_on(3, reserving(service("large", &[]), 3));
        world.set(1, NodeState::Down);

        world.deploy(reserving(service("web", &[]), 2));
        assert_eq!(world.places("web"), ["n2"], "{phase:?}");
    }
}

#[test]
fn a_volume_fails_over_only_to_a_node_that_has_the_host_paths_of_its_tasks() {
    let mut spec = service("db", &["data"]);
    let path = "/srv/certificates".to_owned();
    let mount =
        Mount { source: path.clone(), target: path.clone(), readonly: true, ..<_>::default() };
    spec.task.container_mut().unwrap().mounts.push(mount);
    let mut world = world_with(GroupPhase::Paired, spec);

    let mut successor_if = |holders: &[u128]| {
        for node in 1..=3 {
            let stored = world.state.inventories().get(id(node)).unwrap();
            let mut inventory = types::Inventory::clone(stored);
            inventory.paths.insert(path.clone(), holders.contains(&node));
            world.run(Action::Update(inventory.into()));
        }
        world.loss_of(1, &managers(&[true; 3])).replicated_volumes.remove(0)
    };

    let stays = successor_if(&[1]);
    assert!(stays.successor.is_empty() && stays.reason.contains(&path), "{stays:?}");
    assert_eq!(successor_if(&[1, 2]).successor, "n2");
    assert_eq!(successor_if(&[]).successor, "n2");
}
