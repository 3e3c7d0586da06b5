//! Jobs that run by a schedule.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;
use types::options::{Concurrency, MissedRuns, Schedule};
use types::{NodeState, ServiceMode, ServiceSpec, SlotKey, TaskState, Timestamp};

use super::fixture::{Behaviour, Cluster, set_image, spec};
use crate::{ON_TIME_MAX, next_run};

const MINUTE: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);

fn job(cron: &str, edit: impl FnOnce(&mut Schedule)) -> ServiceSpec {
    let mut spec = spec(ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions: 3 });
    let mut schedule = Schedule::of(cron);
    edit(&mut schedule);
    spec.options.schedule = Some(schedule);
    spec.task.restart = Some(types::task::RestartPolicy::default());
    spec
}

/// A cluster with a job, at the beginning of a minute.
fn cluster(spec: ServiceSpec, behaviour: Behaviour) -> Cluster {
    let mut c = Cluster::new(2, spec);
    c.now = Timestamp::from_secs(1_020);
    let mut service = types::Service::clone(c.get());
    service.job_status.as_mut().unwrap().last_execution = c.now;
    c.act(cluster_state::Action::Update(cluster_state::Object::from(service)));
    c.agents.set_behaviour("v1", behaviour);
    c.settle();
    c
}

/// Tasks in this state, by run.
fn by_run(c: &Cluster, state: TaskState) -> BTreeMap<u64, usize> {
    let mut runs = BTreeMap::new();
    for task in c.in_state(state) {
        *runs.entry(task.job_iteration.unwrap()).or_default() += 1;
    }
    runs
}

fn iteration(c: &Cluster) -> u64 {
    c.get().job_status.unwrap().iteration
}

#[test]
fn a_run_with_an_unknown_outcome_is_not_repeated_and_the_next_one_takes_place() {
    let mut spec = job("*/5 * * * *", |schedule| schedule.concurrency = Concurrency::Forbid);
    spec.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    spec.task.restart = None;
    let mut c = cluster(spec, Behaviour::Runs);
    c.run(3 * MINUTE + 10 * SECOND);

    let node = c.in_state(TaskState::Running)[0].node_id;
    c.set_node_state(c.nodes.iter().position(|id| Some(*id) == node).unwrap(), NodeState::Down);
    c.agents.set_behaviour("v1", Behaviour::Completes);
    c.run(4 * MINUTE);
    assert_eq!(c.created().len(), 1);

    c.run(MINUTE);
    assert_eq!(by_run(&c, TaskState::Complete), [(2, 1)].into());
}

#[test]
fn a_scheduled_job_has_no_task_before_it_is_due_and_runs_each_time_it_is() {
    let mut c = cluster(job("*/5 * * * *", |_| {}), Behaviour::Completes);
    let due = Timestamp::from_secs(1_200);
    assert_eq!(next_run(&c.state, c.get(), c.now), Some(due));
    c.run(2 * MINUTE + 59 * SECOND);
    assert!(c.created().is_empty());
    c.run(2 * SECOND);
    assert_eq!(by_run(&c, TaskState::Complete), [(1, 3)].into());
    assert_eq!(c.get().job_status.unwrap().last_execution, due);
    let next = Timestamp::from_secs(1_500);
    assert_eq!(next_run(&c.state, c.get(), c.now), Some(next));
    assert!(c.plan().steps.is_empty(), "planning again proposes nothing");
    c.run(5 * MINUTE);
    assert_eq!(by_run(&c, TaskState::Complete), [(1, 3), (2, 3)].into());
}

#[test]
fn a_scheduled_global_job_runs_on_every_node_also_on_one_that_joins_during_the_run() {
    let mut spec = job("* * * * *", |_| {});
    spec.mode = ServiceMode::GlobalJob;
    let mut c = cluster(spec, Behaviour::Completes);
    c.add_node();
    c.run(2 * SECOND);
    assert!(c.created().is_empty(), "nothing is due yet");
    c.run(MINUTE);
    assert_eq!(by_run(&c, TaskState::Complete), [(1, 3)].into());
    c.add_node();
    c.run(2 * SECOND);
    assert_eq!(by_run(&c, TaskState::Complete), [(1, 4)].into());
}

#[test]
fn upstream_has_no_schedules_and_a_run_that_is_not_over_is_left_alone_by_default() {
    let mut c = cluster(job("* * * * *", |_| {}), Behaviour::Runs);
    c.run(3 * MINUTE);
    assert_eq!((iteration(&c), c.created().len()), (1, 2));
    let newest_due = Timestamp::from_secs(1_200);
    assert_eq!(c.get().job_status.unwrap().last_execution, newest_due);
    c.agents.set_behaviour("v1", Behaviour::Completes);
    c.run(30 * SECOND);
    assert_eq!(iteration(&c), 1, "a time that was left out is not made up for");
    c.run(MINUTE);
    assert_eq!(iteration(&c), 2);
}

#[test]
fn a_run_replaces_the_one_before_where_the_schedule_says_so() {
    let spec = job("* * * * *", |s| s.concurrency = Concurrency::Replace);
    let mut c = cluster(spec, Behaviour::Runs);
    c.agents.timing.stop = 5 * SECOND;
    c.run(2 * MINUTE + SECOND);
    assert_eq!(iteration(&c), 2);
    let live = |c: &Cluster| by_run(c, TaskState::Running);
    assert_eq!(live(&c), [(1, 2)].into(), "the old tasks stop first");
    c.run(5 * SECOND);
    assert_eq!(live(&c), [(2, 2)].into());
    assert_eq!(by_run(&c, TaskState::Shutdown), [(1, 2)].into());
}

#[test]
fn allow_policy_lets_overlapping_runs_finish() {
    for leaders in [false, true] {
        let spec = job("* * * * *", |s| s.concurrency = Concurrency::Allow);
        let mut c = cluster(spec, Behaviour::Runs);
        c.expect_runs_side_by_side();
        c.run(3 * MINUTE + SECOND);
        let each = |n| (1..=3).map(|run| (run, n)).collect::<BTreeMap<_, _>>();
        assert_eq!(by_run(&c, TaskState::Running), each(2));
        let failed = c.in_state(TaskState::Running)[0].id;
        c.fail(failed);
        c.run(10 * SECOND);
        assert_eq!(by_run(&c, TaskState::Running), each(2), "it is run again in its run");
        c.agents.set_behaviour("v1", Behaviour::Completes);
        for _ in 0..20 {
            if leaders {
                c.change_leader();
            }
            c.run(SECOND);
        }
        assert_eq!(by_run(&c, TaskState::Complete), each(3));
        assert_eq!(c.created().len(), 10);
        assert!(c.plan().steps.is_empty());
    }
}

#[test]
fn an_earlier_run_that_is_over_is_not_begun_again_when_more_completions_are_asked_for() {
    let spec = job("* * * * *", |s| {
        s.concurrency = Concurrency::Allow;
        s.history = 5;
    });
    let mut c = cluster(spec, Behaviour::Completes);
    c.run(2 * MINUTE + SECOND);
    c.update(|s| {
        s.mode = ServiceMode::ReplicatedJob { max_concurrent: 5, total_completions: 5 };
    });
    c.run(20 * SECOND);
    assert_eq!(by_run(&c, TaskState::Complete), [(1, 3), (2, 5)].into());
    c.change_leader();
    c.run(MINUTE);
    assert_eq!(by_run(&c, TaskState::Complete), [(1, 3), (2, 5), (3, 5)].into());
}

#[test]
fn keeps_newest_run_and_configured_history() {
    for (history, limit) in [(0, 5), (2, 5), (2, 0), (2, -1)] {
        let spec = job("* * * * *", |s| s.history = history);
        let mut c = cluster(spec, Behaviour::Completes);
        c.set_history(limit);
        c.run(6 * MINUTE + SECOND);
        let kept = by_run(&c, TaskState::Complete);
        let first = 6 - u64::from(history);
        assert_eq!(kept, (first..=6).map(|run| (run, 3)).collect(), "{history} {limit}");
        c.change_leader();
        c.settle();
        assert_eq!(by_run(&c, TaskState::Complete), kept);
        assert_eq!(c.created().len(), 18);
    }
}

#[test]
fn lowering_history_deletes_old_runs_immediately() {
    let mut c = cluster(job("* * * * *", |s| s.history = 4), Behaviour::Completes);
    c.run(5 * MINUTE + SECOND);
    assert_eq!(by_run(&c, TaskState::Complete).len(), 5);
    c.update(|s| s.options.schedule.as_mut().unwrap().history = 1);
    c.settle();
    assert_eq!(by_run(&c, TaskState::Complete).len(), 2);
}

/// Advances the clock while there is no leader.
fn without_leader(c: &mut Cluster, time: Duration) {
    c.now = c.now.plus(time);
    c.change_leader();
    c.settle();
}

#[test]
fn missed_runs_run_once_or_are_skipped() {
    for (missed, runs) in [(MissedRuns::Once, 2), (MissedRuns::Skip, 1)] {
        let spec = job("0 * * * *", |s| s.missed = missed);
        let mut c = cluster(spec, Behaviour::Completes);
        c.run(3_580 * SECOND - 1_020 * SECOND);
        c.run(30 * SECOND);
        assert_eq!(iteration(&c), 1);
        without_leader(&mut c, 5 * 60 * MINUTE + 10 * MINUTE);
        c.run(MINUTE);
        assert_eq!(iteration(&c), runs, "{missed:?}");
        let due = Timestamp::from_secs(6 * 3_600);
        assert_eq!(c.get().job_status.unwrap().last_execution, due);
        c.run(50 * MINUTE);
        assert_eq!(iteration(&c), runs + 1, "the next one is on time");
    }
}

#[test]
fn a_change_of_leader_makes_no_run_missed() {
    let spec = job("*/2 * * * *", |s| s.missed = MissedRuns::Skip);
    let mut c = cluster(spec, Behaviour::Completes);
    c.run(175 * SECOND);
    assert_eq!(iteration(&c), 1);
    without_leader(&mut c, ON_TIME_MAX);
    assert_eq!(iteration(&c), 2);
}

#[test]
fn an_update_waits_for_the_next_run_unless_it_is_forced() {
    let mut c = cluster(job("*/10 * * * *", |_| {}), Behaviour::Completes);
    c.run(4 * MINUTE);
    assert_eq!(iteration(&c), 1);
    c.update(|s| set_image(s, "v2"));
    c.agents.set_behaviour("v2", Behaviour::Completes);
    c.run(MINUTE);
    assert_eq!((iteration(&c), c.created().len()), (1, 3));
    c.update(|s| s.task.force_update += 1);
    c.run(MINUTE);
    assert_eq!((iteration(&c), c.created().len()), (2, 6));
    c.run(10 * MINUTE);
    assert_eq!((iteration(&c), c.created().len()), (3, 9));
}

#[test]
fn a_schedule_that_changes_counts_from_now_on() {
    let mut c = cluster(job("0 0 1 1 *", |_| {}), Behaviour::Completes);
    c.run(10 * MINUTE);
    c.update(|s| s.options.schedule.as_mut().unwrap().cron = "* * * * *".into());
    c.settle();
    assert_eq!(iteration(&c), 0, "what would have been due is not made up for");
    c.run(MINUTE);
    assert_eq!(iteration(&c), 1);
}

#[test]
fn removing_the_schedule_starts_no_run() {
    let mut c = cluster(job("0 0 1 1 *", |_| {}), Behaviour::Completes);
    c.update(|s| s.options.schedule = None);
    c.run(SECOND);
    assert_eq!(by_run(&c, TaskState::Complete), [].into());
    c.update(|s| s.task.force_update += 1);
    c.run(SECOND);
    assert_eq!(by_run(&c, TaskState::Complete), [(1, 3)].into());
    c.update(|s| s.options.schedule = Some(Schedule::of("* * * * *")));
    c.run(5 * SECOND);
    assert_eq!(iteration(&c), 1, "one that gets a schedule waits for it");
}

#[test]
fn a_job_that_gets_a_schedule_while_it_runs_comes_to_its_end_first() {
    for concurrency in [Concurrency::Forbid, Concurrency::Allow] {
        let mut spec = job("* * * * *", |_| {});
        spec.options.schedule = None;
        let mut c = cluster(spec, Behaviour::Runs);
        assert_eq!(by_run(&c, TaskState::Running), [(0, 2)].into());
        c.update(|s| {
            let mut schedule = Schedule::of("*/5 * * * *");
            schedule.concurrency = concurrency;
            s.options.schedule = Some(schedule);
        });
        c.run(SECOND);
        c.agents.set_behaviour("v1", Behaviour::Completes);
        c.run(5 * SECOND);
        assert_eq!(by_run(&c, TaskState::Complete), [(0, 3)].into());
        c.run(5 * MINUTE);
        assert_eq!(by_run(&c, TaskState::Complete), [(0, 3), (1, 3)].into());
    }
}

#[test]
fn run_finishes_after_policy_changes_to_allow() {
    for before in [Concurrency::Forbid, Concurrency::Replace] {
        let spec = job("*/5 * * * *", |s| s.concurrency = before);
        let mut c = cluster(spec, Behaviour::Runs);
        c.expect_runs_side_by_side();
        c.run(4 * MINUTE);
        assert_eq!(by_run(&c, TaskState::Running), [(1, 2)].into());
        c.update(|s| s.options.schedule.as_mut().unwrap().concurrency = Concurrency::Allow);
        c.run(5 * MINUTE);
        assert_eq!(by_run(&c, TaskState::Running), [(1, 2)].into());
        let failed = c.in_state(TaskState::Running)[0].id;
        c.fail(failed);
        c.run(10 * SECOND);
        assert_eq!(by_run(&c, TaskState::Running), [(1, 2)].into());
        c.agents.set_behaviour("v1", Behaviour::Completes);
        c.run(10 * SECOND);
        let both = [(1, 3), (2, 3)].into();
        assert_eq!(by_run(&c, TaskState::Complete), both, "one was due");
        assert!(c.plan().steps.is_empty());
    }
}

#[test]
fn forced_run_replaces_run_that_cannot_overlap() {
    let mut c = cluster(job("*/5 * * * *", |_| {}), Behaviour::Runs);
    c.run(4 * MINUTE);
    assert_eq!(by_run(&c, TaskState::Running), [(1, 2)].into());
    c.update(|s| {
        s.options.schedule.as_mut().unwrap().concurrency = Concurrency::Allow;
        s.task.force_update += 1;
    });
    c.run(5 * SECOND);
    assert_eq!(by_run(&c, TaskState::Running), [(2, 2)].into());
    assert_eq!(by_run(&c, TaskState::Shutdown), [(1, 2)].into());
}

#[test]
fn a_clock_that_is_behind_repeats_no_run() {
    let mut c = cluster(job("* * * * *", |_| {}), Behaviour::Completes);
    c.run(2 * MINUTE + SECOND);
    c.now = c.now.minus(90 * SECOND);
    c.change_leader();
    c.run(80 * SECOND);
    assert_eq!(iteration(&c), 2);
    c.run(75 * SECOND);
    assert_eq!(iteration(&c), 3);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn leader_changes_neither_skip_nor_double_a_run(
        concurrency in prop::sample::select(vec![
            Concurrency::Allow, Concurrency::Forbid, Concurrency::Replace,
        ]),
        missed in prop::sample::select(vec![MissedRuns::Skip, MissedRuns::Once]),
        global in any::<bool>(),
        history in 0..3u32,
        gaps in prop::collection::vec((1..9_000u64, 0..40u64, any::<bool>()), 10..40),
    ) {
        let mut spec = job("*/1 * * * *", |s| {
            s.concurrency = concurrency;
            s.missed = missed;
            s.history = history;
        });
        if global {
            spec.mode = ServiceMode::GlobalJob;
        }
        let mut c = cluster(spec, Behaviour::Completes);
        c.expect_runs_side_by_side();
        for (wait_ms, gap_secs, drop_plan) in gaps {
            c.run(Duration::from_millis(wait_ms));
            if drop_plan {
                // The old leader planned, and what it planned was never appended.
                let _lost = c.plan();
            }
            without_leader(&mut c, Duration::from_secs(gap_secs));
        }
        c.run(5 * SECOND);
        let minutes = c.now.secs() / 60 - 1_020 / 60;
        prop_assert_eq!(iteration(&c), minutes);
        let size = if global { 2 } else { 3 };
        prop_assert_eq!(c.created().len() as u64, minutes * size);
        prop_assert!(c.plan().steps.is_empty());
        c.change_leader();
        prop_assert!(c.plan().steps.is_empty());
    }

    #[test]
    fn runs_complete_exactly_whatever_happens_to_nodes_tasks_and_leaders(
        concurrency in prop::sample::select(vec![
            Concurrency::Allow, Concurrency::Forbid, Concurrency::Replace,
        ]),
        global in any::<bool>(),
        limit in -1..3i64,
        events in prop::collection::vec((0..8u8, 0..3usize, 1..40u64), 5..40),
    ) {
        let mut spec = job("* * * * *", |s| {
            s.concurrency = concurrency;
            s.history = 100;
        });
        if global {
            spec.mode = ServiceMode::GlobalJob;
        }
        let mut c = cluster(spec, Behaviour::Runs);
        c.add_node();
        c.set_history(limit);
        if concurrency == Concurrency::Allow {
            c.expect_runs_side_by_side();
        }
        let (began, mut asked) = (c.now, 0);
        for (event, which, secs) in events {
            happen(&mut c, event, which);
            asked += u64::from(event == FORCE);
            c.run(Duration::from_secs(secs));
            c.check_concurrency();
            let due = c.now.since(began).as_secs() / 60;
            prop_assert!(iteration(&c) <= due + asked, "a due time is one run");
            let idle = c.plan().steps.is_empty();
            prop_assert!(idle, "planning on the planned state proposes nothing");
        }
        for node in 0..3 {
            c.set_node_state(node, NodeState::Ready);
        }
        c.agents.set_behaviour("v1", Behaviour::Completes);
        c.run(3 * MINUTE);
        check_completions(&c, concurrency, 3);
    }
}

/// The event that forces a run.
const FORCE: u8 = 5;

fn happen(c: &mut Cluster, event: u8, which: usize) {
    let behave = |c: &mut Cluster, behaviour| c.agents.set_behaviour("v1", behaviour);
    match event {
        0 => behave(c, Behaviour::Completes),
        1 => behave(c, Behaviour::Runs),
        2 => behave(c, Behaviour::Crashes),
        3 => c.set_node_state(which, NodeState::Down),
        4 => c.set_node_state(which, NodeState::Ready),
        FORCE => c.update(|s| s.task.force_update += 1),
        6 => c.change_leader(),
        _ => {
            let running = c.in_state(TaskState::Running);
            if let Some(id) = running.get(which).map(|t| t.id) {
                c.fail(id);
            }
        }
    }
}

/// Checks that no slot completed twice in a run, and that overlapping runs are complete unless they
/// failed. An earlier run of a global job may lack the nodes that were down.
fn check_completions(c: &Cluster, concurrency: Concurrency, slots: usize) {
    let mut done: BTreeMap<(u64, SlotKey), usize> = BTreeMap::new();
    for task in c.in_state(TaskState::Complete) {
        let run = task.job_iteration.unwrap();
        *done.entry((run, SlotKey::of(task))).or_default() += 1;
    }
    assert!(done.values().all(|n| *n == 1), "{done:?}");
    let whole = |run| done.keys().filter(|(r, _)| *r == run).count() == slots;
    assert!(whole(iteration(c)), "{done:?}");
    let is_global = c.get().spec.mode.is_global();
    if concurrency == Concurrency::Allow && !is_global {
        let mut sound =
            (1..=iteration(c)).filter(|run| !c.leader.monitor.failed_runs.contains(run));
        assert!(sound.all(whole), "{done:?}");
    }
}

/// Records that cluster time has been ahead of the wall clock since `since`.
fn set_lead(c: &mut Cluster, since: Timestamp, lead: Duration) {
    if c.state.cluster().is_none() {
        c.set_history(10);
    }
    let mut object = types::Cluster::clone(c.state.cluster().unwrap());
    object.clock_leads.retain(|period| period.since < since);
    object.clock_leads.push(types::clock::ClockLead { since, measured_at: c.now, lead });
    c.act(cluster_state::Action::Update(object.into()));
    c.settle();
}

#[test]
fn a_job_runs_once_at_each_due_time_of_the_wall_clock_while_cluster_time_is_ahead() {
    let mut c = cluster(job("0 * * * *", |_| {}), Behaviour::Completes);

    // It is 00:17 in cluster time, and 00:07 by the wall clock.
    set_lead(&mut c, Timestamp::ZERO, 10 * MINUTE);
    c.run(52 * MINUTE);
    assert_eq!(iteration(&c), 0);
    c.run(MINUTE + 10 * SECOND);
    assert_eq!(iteration(&c), 1);

    // The wall clock is set back by a few seconds.
    set_lead(&mut c, Timestamp::ZERO, 10 * MINUTE + 5 * SECOND);
    c.run(58 * MINUTE);
    assert_eq!(iteration(&c), 1);

    // It is set forward, so the timer of the next run is outdated.
    set_lead(&mut c, Timestamp::ZERO, 9 * MINUTE);
    let before = iteration(&c);
    c.run(MINUTE);
    assert_eq!(iteration(&c), before + 1);
}

#[test]
fn a_run_that_was_missed_while_a_lead_shrank_is_made_up_once() {
    let mut c =
        cluster(job("0 * * * *", |one| one.missed = MissedRuns::Once), Behaviour::Completes);
    let hours = |count: u32| count * 60 * MINUTE;
    set_lead(&mut c, Timestamp::ZERO, Duration::ZERO);
    c.now = c.now.plus(hours(5));
    set_lead(&mut c, Timestamp::from_secs(2_000), hours(5));
    assert_eq!(iteration(&c), 0);

    // The cluster was off for an hour, in which its time stood still.
    let restart = c.now;
    c.now = restart.plus(SECOND);
    set_lead(&mut c, restart, hours(4));
    c.run(10 * MINUTE);
    assert_eq!(iteration(&c), 1);
}
