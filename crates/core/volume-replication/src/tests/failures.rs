//! A copy continues alone only if it is known to have every acknowledged write.

use super::*;

/// Returns a cluster whose primary continues alone, because the standby's node is down.
fn alone() -> World {
    let (mut world, _) = paired();
    set_node(&mut world, 2, NodeState::Down);
    report_copy(&mut world, 1, lose_peer);
    assert_eq!(phase(&world), GroupPhase::Fencing);

    follow_orders(&mut world);
    assert_eq!(phase(&world), GroupPhase::Alone);
    world
}

/// Like [`alone`], once the standby is back and has been told to resync.
fn syncing() -> World {
    let mut world = alone();
    set_node(&mut world, 2, NodeState::Ready);
    report_copy(&mut world, 2, |copy| device(copy).disk = DiskState::Outdated);
    wait(&mut world, 2 * SECOND);
    assert_eq!(phase(&world), GroupPhase::Syncing);
    world
}

fn is_resyncing(copy: &mut CopyReport) {
    let device = device(copy);
    device.link = LinkState::Resyncing;
    device.percent = 40;
    *(if device.is_primary { &mut device.peer_disk } else { &mut device.disk }) =
        DiskState::Inconsistent;
}

#[test]
fn a_failover_moves_the_claim_and_evicts_the_task_once_the_standby_has_isolated_itself() {
    let (mut world, task) = paired();
    let before = group(&world).spec.term;
    report_copy(&mut world, 2, lose_peer);
    assert_eq!(phase(&world), GroupPhase::Paired);

    set_node(&mut world, 1, NodeState::Down);
    assert_eq!(phase(&world), GroupPhase::Fencing);
    assert!(group(&world).spec.term > before);
    assert_has(&problem(&world), "node n1 is down, and the standby is taking over");

    report_copy(&mut world, 2, |copy| copy.spec.term = before);
    assert_eq!(phase(&world), GroupPhase::Fencing, "the report is of an earlier term");
    report_copy(&mut world, 2, lose_peer);
    assert_eq!(phase(&world), GroupPhase::Fencing, "the standby could still connect");

    let generation = world.claim("data").generation.number;
    report_copy(&mut world, 2, |_| {});
    assert_eq!((phase(&world), roles(&world)), (GroupPhase::Alone, ["n2", "n1"].map(String::from)));
    assert_eq!(world.claim("data").node, node_id(2));
    assert!(world.claim("data").generation.number > generation);
    assert!(!world.task(task).is_runnable());
}

#[test]
fn a_primary_that_the_standby_still_reaches_gets_a_minute() {
    let (mut world, _) = paired();

    set_node(&mut world, 1, NodeState::Down);
    wait(&mut world, 59 * SECOND);
    assert_eq!(phase(&world), GroupPhase::Paired);

    wait(&mut world, SECOND);
    assert_eq!(phase(&world), GroupPhase::Fencing);
}

#[test]
fn a_primary_whose_engine_has_stopped_is_replaced_as_soon_as_it_is_down() {
    let (mut world, _) = paired();
    set_condition(&mut world, 1, EngineLabel::ImpairedEngine);
    wait(&mut world, 10 * MINUTE);
    assert_eq!(phase(&world), GroupPhase::Paired);

    set_node(&mut world, 1, NodeState::Down);
    assert_eq!(phase(&world), GroupPhase::Fencing);
}

#[test]
fn a_full_disk_of_the_standby_is_a_problem_but_the_failover_is_tried() {
    let (mut world, _) = paired();
    set_condition(&mut world, 2, EngineLabel::FullEngineDisks);
    assert!(!status(&world.state, &group(&world)).can_fail_over);
    assert_has(&problem(&world), "the disk of its standby n2 is almost full; free space");

    report_copy(&mut world, 2, lose_peer);
    set_node(&mut world, 1, NodeState::Down);
    follow_orders(&mut world);
    assert_eq!(roles(&world), ["n2", "n1"]);
}

#[test]
fn a_damaged_file_system_makes_the_volume_unavailable_and_stops_its_task() {
    let (mut world, task) = paired();

    report_copy(&mut world, 2, |copy| copy.is_damaged = true);
    assert!(world.task(task).is_runnable(), "only the primary has the file system");

    report_copy(&mut world, 1, |copy| copy.is_damaged = true);
    assert!(!world.task(task).is_runnable());
    assert_eq!((state(&world), phase(&world)), (ReplicationState::Unavailable, GroupPhase::Paired));
    assert_has(&problem(&world), "its file system is damaged; wait while node n1 stops the tasks");

    report_copy(&mut world, 1, |copy| {
        (copy.is_damaged, copy.is_mounted) = (true, false);
        copy.error = "run e2fsck".to_owned();
    });
    assert_has(&problem(&world), "node n1 reports: run e2fsck; first try the other copy");

    wait(&mut world, 31 * 24 * 60 * MINUTE);
    assert!(!group(&world).spec.is_verifying, "the other copy may be the intact one");
    assert!(crate::verify(&world.state, "data", world.now, &mut world.entropy).is_err());

    report_copy(&mut world, 1, |_| {});
    assert_eq!(state(&world), ReplicationState::Replicated);
}

#[test]
fn a_standby_that_is_behind_never_takes_over() {
    let (mut outdated, _) = paired();
    report_copy(&mut outdated, 2, |copy| device(copy).disk = DiskState::Outdated);
    let mut has_missed_writes = alone();
    set_node(&mut has_missed_writes, 2, NodeState::Ready);
    send_report(&mut has_missed_writes, 2, |report| report.free_bytes = GIB);

    for mut world in [outdated, has_missed_writes] {
        set_node(&mut world, 1, NodeState::Down);
        wait(&mut world, 60 * MINUTE);

        assert_eq!(roles(&world), ["n1", "n2"]);
        assert_eq!(state(&world), ReplicationState::Unavailable);
        assert_has(&problem(&world), "no other copy is known to be current");
        assert_has(&problem(&world), &format!("promote data {} --force", node_id(2)));
    }
}

#[test]
fn a_standby_that_could_not_run_the_task_does_not_take_over_and_says_so_beforehand() {
    let local = Mount { target: "/cache".to_owned(), ..mounts::volume("cache", &[]) };
    for (spec, cause) in [
        (database("1G").with_mount(local), "also need volume \"cache\""),
        (database("1G").with_constraint("node.hostname==n1"), "cannot run service db"),
    ] {
        let (mut world, old) = paired();
        assert!(status(&world.state, &group(&world)).can_fail_over);
        world.deploy(spec);
        world.add_claim("cache", 1, 1);
        world.end_task(old, TaskState::Shutdown);
        world.start_task("db", 1, 1);
        assert!(!status(&world.state, &group(&world)).can_fail_over);
        assert_has(&problem(&world), cause);

        report_copy(&mut world, 2, lose_peer);
        set_node(&mut world, 1, NodeState::Down);
        assert_eq!(phase(&world), GroupPhase::Paired);
        assert_has(&problem(&world), cause);
    }
}

#[test]
fn after_a_partition_the_primary_is_preferred_unless_it_stays_silent() {
    let (mut world, task) = paired();
    report_copy(&mut world, 1, lose_peer);
    report_copy(&mut world, 2, |_| {});
    assert_eq!(phase(&world), GroupPhase::Fencing);

    let mut silent = world.clone();
    wait(&mut silent, 30 * SECOND);
    assert_eq!(roles(&silent), ["n2", "n1"]);

    report_copy(&mut world, 1, |_| {});
    assert_eq!((phase(&world), roles(&world)), (GroupPhase::Alone, ["n1", "n2"].map(String::from)));
    assert!(world.task(task).is_runnable());
}

#[test]
fn a_primary_whose_disk_fails_hands_over_or_else_keeps_serving_from_the_standby() {
    let fail_disk = |copy: &mut CopyReport| device(copy).disk = DiskState::Diskless;
    let (mut world, _) = paired();
    let mut stuck = world.clone();

    report_copy(&mut world, 1, fail_disk);
    report_copy(&mut world, 1, fail_disk);
    report_copy(&mut world, 2, |_| {});
    assert_eq!(roles(&world), ["n2", "n1"]);

    stuck.edit_node(2, |node| node.spec.availability = types::Availability::Pause);
    report_copy(&mut stuck, 1, fail_disk);
    assert_eq!((phase(&stuck), state(&stuck)), (GroupPhase::Paired, ReplicationState::Degraded));
    assert_has(&problem(&stuck), "the disk of node n1 has failed");
}

#[test]
fn only_drbd_decides_between_two_copies_that_are_both_in_doubt() {
    let in_doubt = |copy: &mut CopyReport| {
        device(copy).disk = DiskState::Consistent;
        device(copy).is_primary = false;
        device(copy).link = LinkState::StandAlone;
    };
    let (mut world, _) = paired();

    report_copy(&mut world, 1, in_doubt);
    report_copy(&mut world, 1, in_doubt);
    assert_eq!(phase(&world), GroupPhase::Fencing);
    assert_has(&problem(&world), "the copy on node n1 is not known to be current");

    // A current standby that may yet isolate itself needs no handshake.
    report_copy(&mut world, 2, lose_peer);
    assert_eq!(phase(&world), GroupPhase::Fencing);

    report_copy(&mut world, 2, in_doubt);
    assert_eq!(phase(&world), GroupPhase::Syncing);

    // A copy that has used up its permit without connecting gets another one.
    report_copy(&mut world, 1, in_doubt);
    let term = group(&world).spec.term;
    wait(&mut world, 2 * SECOND);
    assert!(group(&world).spec.term > term);
    assert_eq!(phase(&world), GroupPhase::Syncing);
}

#[test]
fn a_volume_has_two_copies_again_only_once_both_nodes_have_seen_the_resync_end() {
    let mut world = syncing();
    report_copy(&mut world, 1, is_resyncing);
    report_copy(&mut world, 2, is_resyncing);
    wait(&mut world, 60 * MINUTE);
    assert_eq!(
        (state(&world), roles(&world)),
        (ReplicationState::Syncing, ["n1", "n2"].map(String::from))
    );
    assert_eq!(status(&world.state, &group(&world)).percent, Some(40));

    report_copy(&mut world, 2, |copy| copy.may_resync = true);
    assert_eq!(phase(&world), GroupPhase::Syncing, "the standby could still be overwritten");
    report_copy(&mut world, 2, |_| {});
    report_copy(&mut world, 1, is_resyncing);
    assert_eq!(phase(&world), GroupPhase::Confirming);

    let mut unconfirmed = world.clone();
    wait(&mut unconfirmed, 10 * SECOND);
    assert_eq!(phase(&unconfirmed), GroupPhase::Isolating);

    report_copy(&mut world, 1, |_| {});
    assert_eq!((state(&world), problem(&world)), (ReplicationState::Replicated, String::new()));
}

#[test]
fn a_resync_that_fails_isolates_the_primary_and_an_unrelated_copy_starts_over() {
    let mut frozen = syncing();
    report_copy(&mut frozen, 1, |copy| device(copy).is_frozen = true);
    assert_eq!(phase(&frozen), GroupPhase::Isolating);
    report_copy(&mut frozen, 1, lose_peer);
    assert_eq!(phase(&frozen), GroupPhase::Isolating);
    report_copy(&mut frozen, 1, |_| {});
    assert_eq!(phase(&frozen), GroupPhase::Alone);

    let mut unrelated = syncing();
    report_copy(&mut unrelated, 1, lose_peer);
    assert_eq!(group(&unrelated).spec.reset_term, 0);
    report_copy(&mut unrelated, 2, |copy| {
        lose_peer(copy);
        copy.may_resync = true;
        copy.is_refused = true;
    });
    assert_eq!(group(&unrelated).spec.reset_term, group(&unrelated).spec.term);
}

#[test]
fn a_copy_that_only_the_primary_refuses_starts_over_too() {
    let mut world = syncing();
    report_copy(&mut world, 1, lose_peer);
    report_copy(&mut world, 2, |copy| {
        lose_peer(copy);
        copy.may_resync = true;
    });

    report_copy(&mut world, 1, |copy| copy.is_refused = true);
    assert_eq!(group(&world).spec.reset_term, 0, "it has connected after all");

    report_copy(&mut world, 1, |copy| {
        lose_peer(copy);
        copy.is_refused = true;
    });
    assert_eq!(group(&world).spec.reset_term, group(&world).spec.term);
}

#[test]
fn a_standby_is_replaced_after_ten_minutes_and_its_copy_stays_until_the_new_one_is_complete() {
    let mut world = alone();
    assert_eq!(state(&world), ReplicationState::Degraded);
    assert_has(&problem(&world), "node n2 is down; bring that node back; after ten minutes");
    wait(&mut world, 9 * MINUTE);
    assert_eq!(roles(&world), ["n1", "n2"]);
    assert!(orders(&world.state, node_id(3)).is_empty());

    wait(&mut world, MINUTE);
    assert_eq!(roles(&world), ["n1", "n3"]);
    let former = &orders(&world.state, node_id(2))[0];
    assert!(!former.is_obsolete && former.secret.is_empty());

    follow_orders(&mut world);
    assert_eq!(phase(&world), GroupPhase::Paired);
    assert!(orders(&world.state, node_id(2))[0].is_obsolete);
    assert!(!orders(&world.state, node_id(3))[0].is_obsolete);

    // Both nodes must have seen that the copies are in sync.
    report_copy(&mut world, 3, lose_peer);
    assert!(!orders(&world.state, node_id(2))[0].is_obsolete);
}

#[test]
fn a_primary_without_a_disk_stops_serving_when_it_loses_the_standby_too() {
    let (mut world, _) = paired();
    world.edit_node(2, |node| node.spec.availability = types::Availability::Pause);

    report_copy(&mut world, 1, |copy| {
        device(copy).disk = DiskState::Diskless;
        lose_peer(copy);
    });

    assert_eq!(phase(&world), GroupPhase::Fencing);
}
