//! Tests of graceful daemon shutdown, and of reports after a power cut.

use types::Availability;

use super::*;

/// A node whose daemon has just stopped.
fn stopped_daemon() -> Rig {
    let mut rig = Rig::new(1, NodeState::Unknown);
    let stream = rig.open(node_id(0), "");
    rig.input(Input::StreamClosed { stream });
    rig
}

fn keep_alive(rig: &mut Rig, absence: Absence) -> Result<Answer, CallError> {
    let (call, node) = (CallId(rig.fresh()), node_id(0));
    rig.input(Input::Absent { call, node, absence });
    rig.answer(call).unwrap()
}

/// Sends the same keep-alive report for `seconds`, and returns the node's state.
fn after(rig: &mut Rig, absence: Absence, seconds: u64) -> NodeState {
    for _ in 0..seconds {
        let _answer = keep_alive(rig, absence);
        rig.pass(secs(1));
    }
    rig.node(node_id(0)).status.state
}

#[test]
fn keep_alive_extends_deadline_across_leaders() {
    let mut rig = stopped_daemon();
    assert_eq!(after(&mut rig, Absence::TasksRun, 2), NodeState::Disconnected);
    let written = rig.proposals();
    assert_eq!(after(&mut rig, Absence::TasksRun, 100), NodeState::Disconnected);
    assert_eq!(rig.proposals(), written);
    rig.new_leader(2);
    assert_eq!(after(&mut rig, Absence::TasksRun, 100), NodeState::Disconnected);
    rig.pass(3 * PERIOD);
    assert_eq!(after(&mut rig, Absence::TasksRun, 2), NodeState::Down);
}

#[test]
fn end_of_keep_alive_marks_node_down_no_sooner_than_a_crash() {
    let mut rig = stopped_daemon();
    after(&mut rig, Absence::TasksRun, 1);
    assert_eq!(after(&mut rig, Absence::Over, 4), NodeState::Disconnected);
    assert_eq!(after(&mut rig, Absence::Over, 2), NodeState::Down);
    let mut rig = stopped_daemon();
    after(&mut rig, Absence::TasksRun, 60);
    assert_eq!(after(&mut rig, Absence::Over, 1), NodeState::Down);
}

#[test]
fn a_drained_node_is_not_awaited() {
    let mut rig = stopped_daemon();
    after(&mut rig, Absence::TasksRun, 60);
    let mut node = rig.node(node_id(0)).clone();
    node.spec.availability = Availability::Drain;
    rig.act(Action::Update(Object::from(node)));
    assert_eq!(after(&mut rig, Absence::TasksRun, 1), NodeState::Down);
}

#[test]
fn a_node_with_a_task_that_has_yet_to_start_is_not_awaited() {
    for (state, wanted) in
        [(TaskState::Preparing, NodeState::Down), (TaskState::Running, NodeState::Disconnected)]
    {
        let (mut rig, task) = (stopped_daemon(), task_id(0));
        rig.add_task(task, node_id(0), &[]);
        let status = Box::new(status(state, ""));
        rig.act(Action::Report { task, status });
        assert_eq!(after(&mut rig, Absence::TasksRun, 20), wanted);
    }
}

#[test]
fn keep_alive_is_rejected_once_daemon_is_back() {
    let mut rig = stopped_daemon();
    after(&mut rig, Absence::TasksRun, 60);
    let session = rig.register(node_id(0));
    for absence in [Absence::TasksRun, Absence::Over] {
        assert_eq!(keep_alive(&mut rig, absence), Err(CallError::StaleSession));
    }
    assert!(rig.heartbeat(node_id(0), &session).is_ok());
    assert_eq!(rig.node(node_id(0)).status.state, NodeState::Ready);
}

#[test]
fn failure_of_stopping_task_is_recorded_as_shutdown() {
    let mut rig = Rig::new(1, NodeState::Unknown);
    let session = rig.register(node_id(0));
    let tasks = [task_id(0), task_id(1)];
    tasks.iter().for_each(|t| rig.add_task(*t, node_id(0), &[]));
    let (task, state) = (tasks[0], TaskState::Shutdown);
    rig.act(Action::Desire { task, state });
    let (call, node) = (CallId(rig.fresh()), node_id(0));
    let updates = tasks.map(|t| (t, status(TaskState::Failed, "started"))).into();
    rig.input(Input::UpdateStatus { call, node, session, updates });
    rig.pass(secs(1));
    assert_eq!(tasks.map(|t| rig.task_state(t)), [state, TaskState::Failed]);
}

#[test]
fn stopped_task_completes_only_with_stated_reason() {
    let mut rig = Rig::new(1, NodeState::Unknown);
    let session = rig.register(node_id(0));
    let tasks = [task_id(0), task_id(1), task_id(2)];
    tasks.iter().for_each(|t| rig.add_task(*t, node_id(0), &[]));
    for task in [tasks[0], tasks[1]] {
        let state = TaskState::Shutdown;
        rig.act(Action::Desire { task, state });
    }
    let mut updates = tasks.map(|t| (t, status(TaskState::Complete, "finished")));
    updates[1].1.stated_reason = Some(types::TaskReason::Finished);
    let (call, node) = (CallId(rig.fresh()), node_id(0));
    rig.input(Input::UpdateStatus { call, node, session, updates: updates.into() });
    rig.pass(secs(1));
    assert_eq!(
        tasks.map(|t| rig.task_state(t)),
        [TaskState::Shutdown, TaskState::Complete, TaskState::Complete]
    );
}

#[test]
fn leave_marks_node_down_unless_sent_by_clone() {
    for (has_keep_alive, before) in [(false, NodeState::Ready), (true, NodeState::Disconnected)] {
        let mut rig = Rig::new(1, NodeState::Unknown);
        let stream = StreamId(rig.fresh());
        rig.input(Input::OpenSession(OpenSession {
            machine: Some(7),
            stream,
            node: node_id(0),
            description: None,
            session: String::new(),
            addr: "10.0.0.9".into(),
        }));
        if has_keep_alive {
            rig.input(Input::StreamClosed { stream });
            after(&mut rig, Absence::TasksRun, 2);
        }
        let mut left = |machine| after(&mut rig, Absence::Left { machine }, 1);
        assert_eq!(left(8), before);
        assert_eq!(left(7), NodeState::Down);
    }
}

#[test]
fn a_task_that_was_lost_with_its_node_keeps_that_error_unless_it_has_finished() {
    let mut rig = Rig::new(1, NodeState::Unknown);
    let why = format!("{}host", types::task::LOST_WITH_NODE);
    let [killed, finished] = [task_id(0), task_id(1)];
    for task in [killed, finished] {
        rig.add_task(task, node_id(0), &[]);
        let lost = types::TaskStatus { err: why.as_str().into(), ..status(TaskState::Running, "") };
        rig.act(Action::Report { task, status: Box::new(lost) });
        rig.act(Action::Desire { task, state: TaskState::Shutdown });
    }

    let session = rig.register(node_id(0));
    let failure = types::TaskStatus { err: "exit 137".into(), ..status(TaskState::Failed, "") };
    let success = types::TaskStatus {
        stated_reason: Some(types::TaskReason::Finished),
        ..status(TaskState::Complete, "")
    };
    rig.report(node_id(0), &session, vec![(killed, failure), (finished, success)]);
    rig.pass(secs(1));

    let error = |task| &*rig.state.tasks().get(task).unwrap().status.err;
    assert_eq!([error(killed), error(finished)], [why.as_str(), ""]);
    assert_eq!(rig.task_state(killed), TaskState::Shutdown);
}
