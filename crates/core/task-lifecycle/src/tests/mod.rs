//! Tests of the task lifecycle.

mod history;
mod interlock;
mod rig;

use std::time::Duration;

use types::TaskState::*;

use crate::*;
use rig::*;

fn connected() -> Rig {
    let mut rig = Rig::new();
    rig.connect();
    rig
}

#[test]
fn task_advances_through_states_with_messages() {
    let mut rig = connected();
    rig.assign(task(task_id(1), &[]));
    let id = task_id(1);
    let expected = [(Preparing, "preparing"), (Starting, "starting"), (Running, "started")];
    for (state, text) in expected {
        let status = rig.status(id);
        assert_eq!((status.state, status.message.as_ref()), (state, text));
        rig.finish(id);
    }
    rig.exit(id, 0);
    rig.finish(id);
    let status = rig.status(id);
    assert_eq!((status.state, status.message.as_ref()), (Complete, "finished"));
    let names: Vec<_> = rig.commands.iter().map(|(_, name)| *name).collect();
    assert_eq!(names, ["prepare", "start", "wait"]);
}

#[test]
fn task_stays_ready_until_desired_running() {
    let mut rig = connected();
    let mut waiting = task(task_id(1), &[]);
    waiting.desired_state = Ready;
    rig.assign(waiting);
    rig.settle();
    assert_eq!(rig.state(task_id(1)), Ready);
    rig.desire(task_id(1), Running);
    rig.settle();
    assert_eq!(rig.state(task_id(1)), Running);
}

#[test]
fn a_start_is_not_retried_while_a_restored_state_holds_the_task_back() {
    let mut rig = connected();
    let id = task_id(1);
    rig.assign(task(id, &[]));
    rig.finish(id);
    rig.fail(id, Failure::Retry("no network yet".into()));

    let mut held = task(id, &[]);
    held.desired_state = Ready;
    rig.assign(held);
    rig.pass(Duration::from_secs(5));
    assert!(!rig.in_flight.contains_key(&id));

    rig.desire(id, Running);
    rig.settle();
    assert_eq!(rig.state(id), Running);
}

#[test]
fn a_fatal_error_rejects_before_starting_and_fails_from_then_on() {
    for (steps, expected) in [(0, Rejected), (1, Failed), (2, Failed)] {
        let mut rig = connected();
        let id = task_id(1);
        rig.assign(task(id, &[]));
        for _ in 0..steps {
            rig.finish(id);
        }
        rig.fail(id, Failure::Fatal("cannot".into()));
        let status = rig.status(id);
        assert_eq!((status.state, &*status.err), (expected, "cannot"));
        rig.settle();
        assert_ne!(rig.containers.get(&id), Some(&Container::Running), "nothing is left running");
    }
}

#[test]
fn engine_outage_sets_no_error_on_running_task() {
    let mut rig = connected();
    let id = task_id(1);
    rig.assign(task(id, &[]));
    rig.settle();
    assert_eq!(rig.state(id), Running);
    rig.fail(id, Failure::Retry("engine does not answer".into()));
    rig.pass(Duration::from_secs(2));
    rig.settle();
    let status = rig.status(id);
    assert_eq!((status.state, &*status.err), (Running, ""));
}

#[test]
fn an_exit_is_complete_or_failed_with_its_code() {
    for (code, expected) in [(0, Complete), (3, Failed)] {
        let mut rig = connected();
        let id = task_id(1);
        rig.assign(task(id, &[]));
        rig.settle();
        rig.exit(id, code);
        rig.settle();
        let status = rig.status(id);
        assert_eq!(status.state, expected);
        assert_eq!(status.container.unwrap().exit_code, code);
        assert_eq!(rig.tasks[&id].status.state, expected);
    }
}

#[test]
fn transient_error_is_reported_and_retried_with_backoff() {
    let mut rig = connected();
    let id = task_id(1);
    rig.assign(task(id, &[]));
    let mut pauses = Vec::new();
    for _ in 0..8 {
        rig.fail(id, Failure::Retry("engine does not answer".into()));
        while rig.take_report() {}
        assert_eq!(&*rig.tasks[&id].status.err, "engine does not answer");
        assert_eq!(rig.state(id), Preparing);
        let since = rig.now;
        while !rig.in_flight.contains_key(&id) {
            rig.pass(Duration::from_secs(1));
        }
        pauses.push(rig.now.since(since).as_secs());
    }
    assert_eq!(pauses, [1, 2, 4, 8, 16, 30, 30, 30]);
    rig.settle();
    assert_eq!(&*rig.status(id).err, "", "success ends the complaint");
}

#[test]
fn expired_backoff_clears_its_timer() {
    let mut rig = connected();
    let mut held = task(task_id(1), &[]);
    held.desired_state = Ready;
    rig.assign(held.clone());
    rig.fail(held.id, Failure::Retry("engine does not answer".into()));
    // An earlier agent reported the task as prepared.
    held.status.state = Ready;
    rig.assign(held);
    while rig.take_report() {}
    rig.now = rig.now.plus(Duration::from_secs(2));
    assert!(rig.worker.wake_at().is_some());
    rig.input(Input::Tick);
    assert_eq!(rig.worker.wake_at(), None);
}

#[test]
fn stop_interrupts_backoff() {
    let mut rig = connected();
    let id = task_id(1);
    rig.assign(task(id, &[]));
    rig.fail(id, Failure::Retry("no".into()));
    rig.desire(id, Shutdown);
    assert_eq!(rig.commands.last(), Some(&(id, "stop")));
    rig.finish(id);
    assert_eq!(rig.state(id), Shutdown);
}

#[test]
fn a_stop_replaces_a_running_prepare_and_late_answers_are_ignored() {
    let mut rig = connected();
    let id = task_id(1);
    rig.assign(task(id, &[]));
    let prepare = rig.in_flight[&id].attempt;
    rig.desire(id, Shutdown);
    rig.answer(id, prepare, CommandOutcome::Prepared);
    assert_eq!(rig.state(id), Preparing);
    rig.finish(id);
    assert_eq!(rig.state(id), Shutdown);
}

#[test]
fn a_stop_that_hangs_beyond_its_grace_becomes_a_kill() {
    let mut rig = connected();
    let id = task_id(1);
    rig.assign(task(id, &[]));
    rig.settle();
    rig.desire(id, Shutdown);
    rig.pass(Duration::from_secs(39));
    assert_eq!(rig.commands.last(), Some(&(id, "stop")));
    rig.pass(Duration::from_secs(2));
    assert_eq!(rig.commands.last(), Some(&(id, "kill")));
}

#[test]
fn a_stop_that_hangs_becomes_a_kill_even_if_the_task_is_wanted_again() {
    let mut rig = connected();
    let id = task_id(1);
    rig.assign(task(id, &[]));
    rig.settle();
    rig.desire(id, Shutdown);
    rig.desire(id, Running);
    rig.pass(Duration::from_secs(41));
    assert_eq!(rig.commands.last(), Some(&(id, "kill")));
    rig.finish(id);
    assert_eq!(rig.state(id), Shutdown);
}

#[test]
fn a_removed_task_is_stopped_then_removed_then_forgotten() {
    let mut rig = connected();
    let id = task_id(1);
    rig.assign(task(id, &[]));
    rig.settle();
    rig.commands.clear();
    rig.remove(id);
    rig.settle();
    assert_eq!(rig.commands, [(id, "stop"), (id, "remove")]);
    assert!(rig.worker.is_empty() && rig.containers.is_empty());
    assert!(matches!(rig.writes.last(), Some(Write::Forget(_))));
}

#[test]
fn orphaned_task_is_stopped() {
    let mut rig = connected();
    let id = task_id(1);
    rig.assign(task(id, &[]));
    rig.settle();
    let mut given_up = types::Task::clone(&rig.tasks[&id]);
    given_up.status.state = Orphaned;
    rig.assign(given_up);
    rig.settle();
    assert_eq!(rig.containers[&id], Container::Exited(143));
    assert_eq!(rig.state(id), Orphaned);
}

#[test]
fn task_waits_for_secret_until_complete_set() {
    let mut rig = connected();
    let id = task_id(1);
    rig.assign(task(id, &[3]));
    rig.crash(0, false);
    assert!(rig.status(id).err.contains("waiting for secret \"s3\""));
    assert!(rig.in_flight.is_empty());
    rig.connect();
    rig.settle();
    assert_eq!(rig.state(id), Running);
}

#[test]
fn a_task_whose_secret_was_removed_is_rejected_with_the_reason() {
    let mut rig = connected();
    let id = task_id(1);
    rig.assign(task(id, &[9]));
    rig.settle();
    let status = rig.status(id);
    let why = "secret \"s9\" was removed from the cluster";
    assert_eq!((status.state, &*status.err), (Rejected, why));
    assert_eq!(rig.tasks[&id].status.state, Rejected, "the managers know");
}

#[test]
fn a_task_that_lost_its_secret_while_it_started_fails_and_is_stopped() {
    let mut rig = connected();
    let id = task_id(1);
    rig.increment(vec![Change::UpdateSecret(secret(9))]);
    rig.assign(task(id, &[9]));
    rig.finish(id);
    assert_eq!(rig.state(id), Starting);
    rig.crash(0, true);
    rig.commands.clear();
    rig.connect();
    rig.settle();
    assert_eq!(rig.state(id), Failed);
    assert_eq!(rig.commands, [(id, "stop")]);
    assert_eq!(rig.containers[&id], Container::Exited(143));
}

#[test]
fn missed_assignment_triggers_one_resync() {
    let mut rig = connected();
    rig.sequence = 7;
    rig.increment(vec![Change::UpdateTask(task(task_id(1), &[]).into())]);
    rig.sequence = 8;
    rig.increment(vec![Change::UpdateTask(task(task_id(2), &[]).into())]);
    assert_eq!((rig.resyncs, rig.worker.len()), (1, 0));
    rig.sequence = 0;
    rig.assign(task(task_id(3), &[]));
    assert_eq!(rig.worker.len(), 1);
}

#[test]
fn losing_the_managers_leaves_tasks_running_and_reports_wait() {
    let mut rig = connected();
    let id = task_id(1);
    rig.assign(task(id, &[]));
    rig.settle();
    rig.disconnect();
    rig.pass(Duration::from_secs(100_000));
    assert_eq!(rig.state(id), Running);
    rig.exit(id, 1);
    rig.finish(id);
    assert_eq!((rig.state(id), rig.reports.len()), (Failed, 0));
    rig.connect();
    rig.settle();
    assert_eq!(rig.tasks[&id].status.state, Failed);
}

#[test]
fn after_a_reconnect_only_statuses_that_the_managers_lack_are_reported() {
    let mut rig = connected();
    for n in 0..5 {
        rig.assign(task(task_id(n), &[]));
    }
    rig.settle();
    rig.disconnect();
    rig.exit(task_id(2), 0);
    rig.finish(task_id(2));
    rig.connect();
    let reported: Vec<_> = rig.reports.iter().flat_map(|(_, s)| s).map(|s| s.0).collect();
    assert_eq!(reported, [task_id(2)]);
}

#[test]
fn a_refused_report_is_sent_again_after_a_pause() {
    let mut rig = connected();
    rig.assign(task(task_id(1), &[]));
    let (report, _) = rig.reports.remove(0);
    rig.input(Input::Reported { report, accepted: false });
    assert!(rig.reports.is_empty());
    rig.pass(limits::REPORT_RETRY_PAUSE);
    assert_eq!(rig.reports.len(), 1);
}

#[test]
fn leftovers_are_removed_only_after_complete_set() {
    let mut rig = Rig::new();
    rig.containers.insert(task_id(1), Container::Running);
    rig.containers.insert(task_id(2), Container::Running);
    rig.boot();
    rig.pass(Duration::from_secs(1000));
    assert!(rig.commands.is_empty());
    let mut known = task(task_id(2), &[]);
    known.status.state = Running;
    rig.tasks.insert(task_id(2), known.into());
    rig.connect();
    rig.settle();
    assert_eq!(rig.containers.keys().collect::<Vec<_>>(), [&task_id(2)]);
    assert_eq!(rig.containers[&task_id(2)], Container::Running, "adopted");
    assert_eq!(rig.starts.get(&task_id(2)), None, "not started anew");
}

#[test]
fn a_task_without_its_credentials_waits_for_a_manager_before_it_is_prepared() {
    let mut rig = Rig::new();
    let known = task(task_id(1), &[]);
    rig.worker = Worker::new([StoredTask {
        task: known.clone().into(),
        status: None,
        assigned: true,
        incomplete: true,
    }]);
    rig.input(Input::Found(Vec::new()));
    assert!(rig.in_flight.is_empty());
    rig.tasks.insert(known.id, known.into());
    rig.connect();
    assert!(rig.in_flight.contains_key(&task_id(1)));
}

/// Starts a task, calls `meanwhile`, delivers `outcome`, and returns the reason that results.
fn reason_after(outcome: &CommandOutcome, meanwhile: fn(&mut Rig)) -> Option<types::TaskReason> {
    let (mut rig, id) = (connected(), task_id(1));
    rig.assign(task(id, &[]));
    rig.settle();
    meanwhile(&mut rig);
    let attempt = rig.in_flight.remove(&id).unwrap().attempt;
    rig.answer(id, attempt, outcome.clone());
    let (_, status) = rig.worker.tasks().next().unwrap();
    assert_eq!(status.stated_reason, status.reason());
    status.stated_reason
}

#[test]
fn missing_task_fails_only_if_this_agent_saw_it_run() {
    use types::TaskReason::{Interrupted, Lost};
    let missing = CommandOutcome::Failed(Failure::Missing("gone".into()));
    for outcome in [missing, CommandOutcome::Lost(Ended::default())] {
        assert_eq!(reason_after(&outcome, |_| {}), Some(Lost));
        let restart = |rig: &mut Rig| rig.crash(0, false);
        assert_eq!(reason_after(&outcome, restart), Some(Interrupted));
        let adopt = |rig: &mut Rig| {
            rig.crash(0, false);
            rig.input(Input::Adopted(vec![task_id(1)]));
        };
        assert_eq!(reason_after(&outcome, adopt), Some(Lost));
    }
}

#[test]
fn every_terminal_state_has_a_reason() {
    use types::TaskReason as Why;
    let exit = |success| Ended { success, ..Ended::default() };
    for (outcome, reason) in [
        (CommandOutcome::Ended(exit(true)), Why::Finished),
        (CommandOutcome::Ended(exit(false)), Why::Failed),
        (CommandOutcome::Interrupted(exit(true)), Why::Interrupted),
        (CommandOutcome::Killed(Why::Unhealthy, exit(true)), Why::Unhealthy),
    ] {
        assert_eq!(reason_after(&outcome, |_| {}), Some(reason));
    }
}

#[test]
fn a_replica_that_is_stopped_while_it_is_unhealthy_has_failed() {
    for (recovers, state, error) in
        [(false, Failed, "its health check failed: no disk"), (true, Shutdown, "")]
    {
        let mut rig = connected();
        let id = task_id(1);
        let mut assignment = std::sync::Arc::new(task(id, &[]));
        types::assignment::Order::KeepUnhealthy.add_to(&mut assignment);
        rig.assign(types::Task::clone(&assignment));
        rig.settle();

        let mut changes = vec![CommandOutcome::Unhealthy("no disk".to_owned())];
        changes.extend(recovers.then_some(CommandOutcome::Recovered));
        for change in changes {
            let attempt = rig.in_flight.remove(&id).unwrap().attempt;
            rig.answer(id, attempt, change);
            assert_eq!(rig.state(id), Running);
        }

        rig.desire(id, Shutdown);
        rig.settle();
        let status = rig.status(id);
        assert_eq!((status.state, &*status.err), (state, error));
    }
}

#[test]
fn the_status_follows_the_comparisons_of_the_files_to_the_end() {
    let mut rig = connected();
    let id = task_id(1);
    rig.assign(task(id, &[]));
    rig.settle();
    let started_at = rig.status(id).timestamp;
    rig.pass(Duration::from_secs(2));

    let mut compare = |has_kept_files, result: Option<CommandOutcome>| {
        let attempt = rig.in_flight.remove(&id).unwrap().attempt;
        let result = result.map(Box::new);
        rig.answer(id, attempt, CommandOutcome::Compared { has_kept_files, result });
        rig.status(id)
    };

    let kept = compare(true, None);
    assert!(kept.has_kept_files());
    assert_eq!((kept.state, kept.timestamp), (Running, started_at));
    assert_eq!(compare(false, None).message, "started");

    let killed = CommandOutcome::Killed(types::TaskReason::OutOfMemory, Ended::default());
    let ended = compare(true, Some(killed));
    assert!(ended.state == Failed && ended.has_kept_files());
}
