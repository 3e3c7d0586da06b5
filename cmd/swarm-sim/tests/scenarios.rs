//! Regression scenarios for known orchestrator outages and for failures that the simulator found.
//! Each must keep all invariants and converge.

use sim::{Bug, Marks, Options, Scenario, run_scenario};

/// The scenarios in which an operator request is expected to be rejected.
const REFUSED: &[&str] = &[
    "a_port_goes_from_one_service_to_another",
    "a_single_copy_keeps_all_its_tasks_under_faults",
    "volumes_are_moved_and_restored_under_faults",
];

fn run(name: &str, text: &str) -> Marks {
    let scenario: Scenario = text.parse().unwrap_or_else(|why| panic!("{name}: {why}"));
    let result = run_scenario(&scenario, &Options::default(), None);
    let outcome = result.unwrap_or_else(|failure| panic!("{name}: {failure}"));
    outcome.marks
}

/// Runs a scenario, and checks that operator requests are rejected only if [`REFUSED`] lists it.
/// After an unexpected rejection, the scenario would not test what it describes.
fn holds(name: &str, text: &str) {
    let refused = run(name, text).contains_key("operator refused");
    assert_eq!(refused, REFUSED.contains(&name), "{name}: operators refused");
}

/// Runs a scenario with a planted bug, and returns the rule that catches it.
fn rule_broken_by(bug: Bug, text: &str) -> Option<String> {
    let options = Options { bug: Some(bug), ..Options::default() };
    let scenario: Scenario = text.parse().unwrap_or_else(|why| panic!("{why}"));
    run_scenario(&scenario, &options, None).err().map(|failure| failure.rule().to_owned())
}

macro_rules! scenario {
    ($name:ident) => {
        include_str!(concat!("../../../crates/sim/sim/scenarios/", stringify!($name), ".sim"))
    };
}

/// Neither a leader change nor a stalled leader reschedules a task.
#[test]
fn tasks_are_placed_once_whatever_happens_to_their_leaders() {
    let placed = [
        (scenario!(leader_changes_leave_tasks_and_ports_alone), 5),
        (scenario!(a_stalled_leader_stops_no_task), 4),
        (scenario!(all_managers_restart_at_once), 4),
    ];
    for (text, tasks) in placed {
        assert_eq!(run(text, text).get("task assigned"), Some(&tasks));
    }
}

#[test]
fn a_restored_claim_follows_its_data_only_because_the_nodes_remember() {
    let text = scenario!(a_cluster_state_from_before_a_move_is_restored);
    let marks = run(text, text);
    assert!(marks.contains_key("a claim follows a newer copy"), "{marks:?}");
    assert!(!marks.contains_key("an operator accepts a copy"), "{marks:?}");
    assert_eq!(rule_broken_by(Bug::ForgetGenerations, text).as_deref(), Some("V4"));
}

/// Three nodes fail three times each. Each of two addresses leaves each of them at most once.
#[test]
fn an_address_leaves_each_flapping_node_at_most_once() {
    let text = scenario!(flapping_nodes_do_not_make_addresses_flap);
    let marks = run(text, text);
    let moves = marks.get("an address moves").copied().unwrap_or(0);
    assert!((2..=6).contains(&moves), "{marks:?}");
    let has_yielded = marks.contains_key("a node without a session yields an address");
    assert!(has_yielded, "{marks:?}");
}

#[test]
#[ignore = "soak: one run waits in vain for the cluster to converge"]
fn each_planted_bug_of_floating_addresses_is_caught() {
    let text = scenario!(flapping_nodes_do_not_make_addresses_flap);
    for (bug, rule) in
        [(Bug::FailBack, "A1"), (Bug::KeepDeadHolder, "A2"), (Bug::ForgetAddress, "A3")]
    {
        assert_eq!(rule_broken_by(bug, text).as_deref(), Some(rule));
    }
}

#[test]
fn machines_are_rebooted_in_turn_and_never_while_another_is_down() {
    let text = scenario!(machines_are_rebooted_in_turn);
    // The cluster has three managers and five workers.
    assert_eq!(run(text, text).get("node rebooted in its turn"), Some(&8));

    assert_eq!(rule_broken_by(Bug::RebootBlindly, text).as_deref(), Some("T2"));
}

#[test]
fn a_pause_of_all_machines_marks_no_node_down() {
    let text = scenario!(all_machines_pause_at_once);
    let marks = run(text, text);
    assert_eq!((marks.get("node called down"), marks.get("task assigned")), (None, Some(&5)));
}

#[test]
fn a_replica_is_stopped_for_its_absence_only_once_its_replacement_runs() {
    let text = scenario!(nodes_return_before_their_replicas_are_replaced);
    let marks = run(text, text);
    assert!(marks.contains_key("an absent replica is confirmed"), "{marks:?}");

    assert_eq!(rule_broken_by(Bug::StopAbsent, text).as_deref(), Some("O12"));
}

#[test]
fn stopping_a_second_member_is_noticed() {
    let text = scenario!(members_stop_in_turn);
    assert_eq!(rule_broken_by(Bug::SecondMember, text).as_deref(), Some("S1"));
}

#[test]
fn each_trap_of_drbd_loses_a_write_without_its_defense() {
    let text = scenario!(a_replicated_volume_meets_the_traps_of_drbd);
    for bug in [Bug::UnfreezeFirst, Bug::PromoteOutdated, Bug::PromoteConsistent] {
        let rule = rule_broken_by(bug, text);
        assert!(matches!(rule.as_deref(), Some("M1" | "M2")), "{bug:?}: {rule:?}");
    }
}

#[test]
fn an_older_disk_loses_writes_only_if_its_bitmap_is_trusted() {
    let text = scenario!(each_copy_returns_with_an_older_disk);
    let marks = run(text, text);
    assert_eq!(marks.get("a disk is restored from a snapshot"), Some(&3), "{marks:?}");

    assert_eq!(rule_broken_by(Bug::TrustBitmap, text).as_deref(), Some("M1"));
}

#[test]
fn the_migration_ends_although_each_of_its_entries_has_another_leader() {
    let text = scenario!(leaders_die_after_each_entry_of_the_migration);
    let marks = run(text, text);

    // There are six raises, and the label is escaped before them.
    let deaths = marks.get("a leader dies after an entry of the migration");
    assert!(deaths > Some(&6), "{marks:?}");
    assert_eq!(marks.get("task assigned"), Some(&2), "{marks:?}");
}

#[test]
#[ignore = "soak: repeats three scenarios to check what they reach"]
fn the_scenarios_of_replicated_volumes_reach_what_they_describe() {
    for (text, expected) in [
        (
            scenario!(a_replicated_volume_meets_the_traps_of_drbd),
            [("a standby takes over", 1), ("a replication group is paired again", 3)],
        ),
        (
            scenario!(a_restored_cluster_finds_the_primary_of_its_volume),
            [("a standby takes over", 1), ("a restore loses writes", 1)],
        ),
        (
            scenario!(a_volume_is_converted_both_ways_under_faults),
            [("a pair exchanges its roles", 1), ("a replicated volume becomes local", 1)],
        ),
        (
            scenario!(a_primary_reboots_and_its_standby_never_returns),
            [("an operator forces a promotion", 1), ("a standby is replaced", 1)],
        ),
    ] {
        let marks = run(text, text);
        let audited = ("acknowledged writes of a volume are audited", 1);
        for (mark, count) in expected.into_iter().chain([audited]) {
            assert!(marks.get(mark) >= Some(&count), "{mark}: {marks:?}");
        }
    }
}

#[test]
fn dns_records_are_never_empty_and_foreign_ones_stay() {
    let text = scenario!(dns_records_follow_the_working_nodes);
    let marks = run(text, text);
    assert!(marks.contains_key("a DNS write of a former leader lands"), "{marks:?}");
    assert!(marks.get("DNS records are written") > Some(&9), "{marks:?}");

    // The provider fails one call in twenty, so a single run may see no failure.
    let has_failure = |marks: &Marks| marks.contains_key("the DNS provider fails");
    let mut reseeded = ["seed 4", "seed 10"].into_iter().map(|seed| text.replace("seed 2", seed));
    assert!(has_failure(&marks) || reseeded.any(|text| has_failure(&run(&text, &text))));

    for (bug, rule) in [(Bug::DeleteRecordsFirst, "N1"), (Bug::AdoptEveryName, "N2")] {
        assert_eq!(rule_broken_by(bug, text).as_deref(), Some(rule));
    }
}

#[test]
fn a_restored_cluster_resumes_an_address_that_one_of_its_nodes_holds() {
    let text = scenario!(a_restored_cluster_finds_the_holder_of_its_address);
    let marks = run(text, text);
    assert!(marks.contains_key("an address moves"), "{marks:?}");
    assert_eq!(marks.get("a paused address resumes"), Some(&1), "{marks:?}");
}

#[test]
fn each_release_ends_whole_and_half_a_rollback_is_noticed() {
    let text = scenario!(releases_end_whole_despite_new_leaders_and_lost_nodes);
    assert!(text.contains("seed 38\n"));
    let outcomes = [
        "a release is deployed",
        "a release is rolled back",
        "a release is interrupted",
        "a rollback keeps an upgraded database",
    ];

    // With some seeds, the last reboot hits the node of the migration, and fails that release.
    let ends_as_planned = |text: &String| {
        let marks = run(text, text);
        outcomes.map(|mark| marks.get(mark).copied().unwrap_or(0)) == [4, 3, 1, 2]
    };
    let mut variants = (38..46).map(|seed| text.replace("seed 38\n", &format!("seed {seed}\n")));
    let text = variants.find(ends_as_planned).unwrap();

    assert_eq!(rule_broken_by(Bug::HalfRollback, &text).as_deref(), Some("D1"));
}

#[test]
fn snapshots_precede_the_new_image_and_return_only_to_stopped_services() {
    let text = scenario!(upgrades_are_undone_with_their_data);
    assert!(text.contains("seed 39\n"));

    // The faults of a single seed can defeat all four undos.
    let variants = || (38..46).map(|seed| text.replace("seed 39\n", &format!("seed {seed}\n")));
    assert!(variants().any(|text| run(&text, &text).contains_key("snapshot restored")));

    for (bug, rule) in [(Bug::StartBeforeSnapshot, "D5"), (Bug::RestoreWhileRunning, "D6")] {
        let broken = variants().find_map(|text| rule_broken_by(bug, &text));
        assert_eq!(broken.as_deref(), Some(rule));
    }
}

#[test]
fn volume_operations_complete_despite_faults() {
    let text = scenario!(volumes_are_moved_and_restored_under_faults);
    let marks = run(text, text);
    for reached in ["volume moved", "volume restored", "volume backed up"] {
        assert!(marks.contains_key(reached), "{reached}: {marks:?}");
    }
}

/// The run itself checks that each node ends with a key that is newer than the last rotation.
#[test]
fn traffic_keys_are_rotated_whoever_leads() {
    let text = scenario!(traffic_keys_rotate_despite_lost_nodes_and_new_leaders);
    let marks = run(text, text);
    assert!(marks.get("traffic key rotated") > Some(&15), "{marks:?}");
    assert!(marks.contains_key("agent lost for good"), "{marks:?}");
}

/// The leader detects both copies before any election.
#[test]
fn leader_detects_managers_restored_from_old_copies() {
    let text = scenario!(a_manager_restored_from_an_old_copy_joins_as_another_member);
    let marks = run(text, text);
    let noticed = marks.get("old copy of a manager's state noticed");
    assert_eq!(noticed, Some(&2));
}

/// No design keeps that copy from leading for a moment, so the simulator discards it.
#[test]
fn a_copy_that_elects_itself_is_not_taken_for_a_second_leader() {
    let text = scenario!(a_copy_of_the_only_manager_elects_itself);
    assert!(text.contains("seed 2\n"));

    // With some seeds, the real leader reaches the copy before that has elected itself.
    let elects_itself = |seed| {
        let marks = run(text, &text.replace("seed 2\n", &format!("seed {seed}\n")));
        assert_eq!(marks.get("old copy of a manager's state restored"), Some(&1));
        !marks.contains_key("old copy of a manager's state noticed")
    };
    assert!((2..18).any(elects_itself));
}

/// Despite leader changes, each slot of a job runs once, and an update replaces each slot once.
#[test]
fn leader_changes_repeat_no_slot_of_a_job_and_none_of_an_update() {
    let jobs = scenario!(jobs_run_as_often_as_asked_whoever_leads);
    let marks = run(jobs, jobs);
    let times = (marks.get("task assigned"), marks.get("task completes"));
    assert_eq!(times, (Some(&14), Some(&14)));
    let updates = scenario!(an_update_continues_across_leader_changes);
    let marks = run(updates, updates);
    let times = (marks.get("task assigned"), marks.get("update completes"));
    assert_eq!(times, (Some(&12), Some(&2)));
}

/// Expects 12 assignments: two initial tasks, one canary, four that the autoscaler adds with the
/// old version, and five replacements after the canary is promoted.
#[test]
fn the_autoscaler_adds_no_canary_and_does_not_flap_whoever_leads() {
    let text = scenario!(an_autoscaled_canary_outlasts_its_leaders);
    let marks = run(text, text);
    let counts = ["task assigned", "autoscaler removes replicas", "operator refused"];
    assert_eq!(counts.map(|mark| marks.get(mark)), [Some(&12), Some(&1), None], "{marks:?}");
}

/// A leader's crash may lose an ACME order, but only one that the CA has issued nothing for.
#[test]
fn each_host_gets_one_certificate_although_leaders_die_at_each_step() {
    let text = scenario!(leaders_die_while_they_order_certificates);
    let marks = run(text, text);
    let count = |mark| marks.get(mark).copied().unwrap_or(0);
    let certificates = ["CA issues a certificate", "certificate of a host stored"];
    assert_eq!(certificates.map(count), [12, 12], "{marks:?}");
    assert!(count("CA takes an order") > 12, "{marks:?}");
    assert!(count("CA hands out a certificate again") > 0, "{marks:?}");
}

/// Two of the four workers are removed. The third has a volume, and the fourth returns in time.
#[test]
fn removes_only_nodes_without_data_that_stay_down() {
    let text = scenario!(only_nodes_without_data_that_stay_down_are_removed);
    assert_eq!(run(text, text).get("a down node is removed"), Some(&2));
}

/// Each of the six nodes is asked once, by one of two leaders.
#[test]
fn new_leader_continues_shortening_certificates() {
    let text = scenario!(certificates_are_shortened_whoever_leads);
    let marks = run(text, text);
    let asked = marks.get("a node is asked for a shorter certificate");
    assert_eq!(asked, Some(&6), "{marks:?}");
}

/// Expects 13 assignments: six before the backup, four after it, and replacements for only the
/// three tasks that ran on the lost managers.
#[test]
fn workers_keep_the_tasks_that_a_restored_backup_knows() {
    let text = scenario!(all_managers_are_lost_and_a_backup_is_restored);
    assert_eq!(run(text, text).get("task assigned"), Some(&13));
}

/// Code changes alter histories, so check that each scenario still reaches its marks.
#[test]
fn scenarios_reach_their_marks() {
    let situations: &[(&str, &[&str])] = &[
        (
            scenario!(a_leader_is_demoted_while_it_is_cut_off),
            &[
                "a manager crashes while it is demoted",
                "the leader is to be a worker",
                "a removed manager stops",
            ],
        ),
        (
            scenario!(a_demoted_manager_and_a_removed_worker_come_back),
            &["a demoted manager refused", "a removed node refused"],
        ),
        (
            scenario!(everything_is_rotated_while_machines_are_away),
            &["tokens and all certificates rotated", "a join token refused"],
        ),
        (
            scenario!(everything_is_drained_and_scaled_to_zero_and_comes_back),
            &["every node drained", "every service scaled to zero"],
        ),
        (scenario!(an_update_continues_across_leader_changes), &["leader change during an update"]),
        (
            scenario!(every_node_is_drained_in_the_middle_of_an_update),
            &["every node drained", "update completes"],
        ),
        (scenario!(nodes_change_before_a_rollback), &["rollback completes", "task rejected"]),
        (
            scenario!(a_global_service_changes_its_order_while_its_update_fails),
            &["container never healthy", "update completes"],
        ),
    ];
    reach(situations);
}

#[test]
fn maintenance_scenarios_reach_their_marks() {
    reach(&[
        (
            scenario!(the_root_is_replaced_while_machines_are_away),
            &[
                "a rotation is taken back",
                "a rotation replaces one that settles",
                "a rotation ends",
            ],
        ),
        (
            scenario!(the_unlock_key_changes_while_a_manager_is_off),
            &["a manager is unlocked with the key from before", "crash during a change of keys"],
        ),
        (
            scenario!(all_managers_are_lost_and_a_backup_is_restored),
            &[
                "a restore is refused",
                "a restore loses writes",
                "a locked cluster is restored",
                "nodes that a backup did not know are admitted",
            ],
        ),
    ]);
}

fn reach(situations: &[(&str, &[&str])]) {
    for (text, marks) in situations {
        let reached = run(text, text);
        for mark in *marks {
            assert!(reached.contains_key(mark), "{mark}: {text}");
        }
    }
}

macro_rules! scenarios {
    ($($name:ident,)+) => {
        $(#[test]
        fn $name() {
            let text = scenario!($name);
            holds(stringify!($name), text);
        })+

        #[test]
        fn every_scenario_is_a_test() {
            let tests = [$(stringify!($name),)+];
            let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../../crates/sim/sim/scenarios");
            for file in std::fs::read_dir(dir).expect("the directory is there") {
                let file = file.expect("an entry is read").file_name();
                let name = file.to_string_lossy().replace(".sim", "");
                assert!(tests.contains(&name.as_str()), "{name}");
            }
        }
    };
}

scenarios! {
    a_cluster_state_from_before_a_move_is_restored,
    a_copy_of_the_only_manager_elects_itself,
    a_demoted_manager_and_a_removed_worker_come_back,
    a_drain_is_reverted_long_after_the_last_fault,
    a_full_disk_stops_writes_and_nothing_else,
    a_global_service_changes_its_order_while_its_update_fails,
    a_leader_is_demoted_while_it_is_cut_off,
    a_learner_is_removed_while_it_is_cut_off,
    a_manager_restored_from_an_old_copy_joins_as_another_member,
    a_manager_that_lost_its_log_joins_as_another_member,
    a_port_goes_from_one_service_to_another,
    a_primary_reboots_and_its_standby_never_returns,
    a_replicated_volume_meets_the_traps_of_drbd,
    a_restored_cluster_finds_the_holder_of_its_address,
    a_restored_cluster_finds_the_primary_of_its_volume,
    a_single_copy_keeps_all_its_tasks_under_faults,
    a_stalled_leader_stops_no_task,
    a_volume_is_converted_both_ways_under_faults,
    all_machines_pause_at_once,
    all_managers_are_lost_and_a_backup_is_restored,
    all_managers_restart_at_once,
    an_autoscaled_canary_outlasts_its_leaders,
    an_update_continues_across_leader_changes,
    an_update_that_cannot_run_is_rolled_back,
    certificates_are_shortened_whoever_leads,
    containers_that_ignore_their_stop_are_waited_for,
    demoted_managers_needed_for_quorum_keep_leading,
    dns_records_follow_the_working_nodes,
    each_copy_returns_with_an_older_disk,
    every_node_is_drained_in_the_middle_of_an_update,
    everything_is_drained_and_scaled_to_zero_and_comes_back,
    everything_is_rotated_while_machines_are_away,
    flapping_nodes_do_not_make_addresses_flap,
    jobs_on_lost_nodes_are_not_run_twice,
    jobs_run_as_often_as_asked_whoever_leads,
    leader_changes_leave_tasks_and_ports_alone,
    leaders_die_after_each_entry_of_the_migration,
    leaders_die_while_they_order_certificates,
    machines_are_rebooted_in_turn,
    members_stop_in_turn,
    no_duplicate_tasks_when_no_node_fits,
    nodes_change_before_a_rollback,
    nodes_return_before_their_replicas_are_replaced,
    nodes_that_were_away_follow_an_update_one_after_another,
    only_nodes_without_data_that_stay_down_are_removed,
    releases_end_whole_despite_new_leaders_and_lost_nodes,
    tasks_of_a_worker_that_was_cut_off_are_replaced_and_cleared_away,
    the_root_is_replaced_while_machines_are_away,
    the_unlock_key_changes_while_a_manager_is_off,
    traffic_keys_rotate_despite_lost_nodes_and_new_leaders,
    two_of_three_managers_are_away,
    upgrades_are_undone_with_their_data,
    volumes_are_moved_and_restored_under_faults,
}
