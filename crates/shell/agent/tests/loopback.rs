//! Whole agents with simulated executors against a fake manager on loopback.

#![expect(clippy::unwrap_used, reason = "helpers of tests, which may fail")]

mod fake;

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::{Agent, AgentState, Config, Connect, ConnectError, Fleet, Peer, SessionFacts};
use disk_storage::LocalDb;
use executor::{
    BoxFuture, ExecError, Executor, Exit, FoundState, FoundTask, LogOptions, LogStream, Started,
    TaskRun,
};
use executor_sim::{SimConfig, SimEngine, SimExecutor};
use fake::{Manager, Plain, remove, update};
use tonic::transport::Channel;
use types::node::{NodeDescription, OWN_AGENT_LABEL};
use types::{NodeId, Task, TaskId, TaskState};
use wire::api;

struct Node {
    id: NodeId,
    manager: Manager,
    engine: Arc<SimEngine>,
    dir: tempfile::TempDir,
}

impl Node {
    async fn new() -> Self {
        let id = executor::testing::node_id();
        Self {
            id,
            manager: Manager::start(id).await,
            engine: Arc::new(SimEngine::new(SimConfig::default())),
            dir: tempfile::tempdir().unwrap(),
        }
    }

    fn config(&self) -> Config {
        let (database, _) = LocalDb::open(&self.dir.path().join("db")).unwrap();
        Config {
            node: self.id,
            executor: Arc::new(SimExecutor::attach(self.engine.clone())),
            database: Some(database),
            connect: Arc::new(Plain),
            managers: vec![self.manager.peer()],
            amend: Arc::new(|_| {}),
            examiner: None,
            networks: None,
        }
    }

    fn start(&self) -> Agent {
        Agent::start(self.config()).unwrap()
    }

    /// Assigns tasks without sending an incremental message.
    fn assign(&self, count: usize) -> Vec<TaskId> {
        let tasks: Vec<Task> = (0..count).map(|_| self.task()).collect();
        let ids = tasks.iter().map(|t| t.id).collect();
        self.manager.with(|s| s.tasks.extend(tasks.into_iter().map(|t| (t.id, t))));
        ids
    }

    fn task(&self) -> Task {
        self.task_that_prints("hello\nworld")
    }

    fn task_that_prints(&self, text: &str) -> Task {
        let mut task = executor::testing::task("web", |spec| {
            spec.labels.insert("sim.log".into(), text.into());
        });
        task.node_id = Some(self.id);
        task.status.state = TaskState::Assigned;
        task
    }

    /// Returns the process IDs of the running tasks. A restarted task would have a new one.
    async fn pids(&self) -> BTreeMap<TaskId, i32> {
        let executor = SimExecutor::attach(self.engine.clone());
        let found = executor.adopt(self.id).await.unwrap();
        let running = found.into_iter().filter_map(|f| match f.state {
            FoundState::Running(started) => Some((f.task_id, started.container.pid)),
            _ => None,
        });
        running.collect()
    }
}

#[tokio::test]
async fn assigned_tasks_run_and_are_reported_and_the_node_is_described() {
    let node = Node::new().await;
    let ids = node.assign(20);
    let agent = node.start();
    node.manager.until_all(TaskState::Running).await;
    assert_eq!(node.engine.running_count(), ids.len());
    let labels = node.manager.with(|s| {
        let engine = s.description.clone().unwrap().engine.unwrap();
        engine.labels
    });
    assert!(labels.contains_key(OWN_AGENT_LABEL));
    node.manager.until("heartbeats come", |s| s.heartbeats > 3).await;
    let mut facts = agent.facts();
    let facts = facts.wait_for(Option::is_some).await.unwrap().clone();
    let SessionFacts { node: record, managers, root_ca, .. } = facts.unwrap();
    assert_eq!((record.id, root_ca.as_slice()), (node.id, &b"root"[..]));
    assert_eq!(managers[0].0, node.manager.peer());
    agent.stop().await;
    assert_eq!(node.engine.running_count(), ids.len(), "stopping leaves tasks running");
}

#[tokio::test]
async fn tasks_survive_a_lost_session() {
    let node = Node::new().await;
    let ids = node.assign(5);
    let agent = node.start();
    node.manager.until_all(TaskState::Running).await;
    let before = node.pids().await;
    node.manager.drop_session().await;
    node.manager.with(|s| s.tasks.remove(&ids[0]));
    node.manager.until("a second session", |s| s.sessions == 2).await;
    let extra = node.assign(1)[0];
    node.manager.until("assignments are open again", |s| s.assignment_streams >= 2).await;
    let change = node.manager.with(|s| update(&s.tasks[&extra]));
    node.manager.send(vec![change]).await;
    node.manager.until_all(TaskState::Running).await;
    let after = node.pids().await;
    assert!(ids[1..].iter().all(|id| before[id] == after[id]));
    assert!(!after.contains_key(&ids[0]) && after.contains_key(&extra));
    agent.stop().await;
}

#[tokio::test]
async fn a_restarted_agent_adopts_its_tasks_without_a_manager() {
    let node = Node::new().await;
    let ids = node.assign(5);
    let agent = node.start();
    node.manager.until_all(TaskState::Running).await;
    let before = node.pids().await;
    agent.stop().await;

    // Without a manager: the end of a task is noticed and kept for later.
    let mut config = node.config();
    config.managers.clear();
    let alone = Agent::start(config).unwrap();
    let executor = SimExecutor::attach(node.engine.clone());
    executor.kill(ids[0]).await.unwrap();
    alone.stop().await;

    let agent = node.start();
    node.manager
        .until("the end is reported", |s| s.statuses[&ids[0]].state == TaskState::Failed)
        .await;
    let after = node.pids().await;
    assert!(ids[1..].iter().all(|id| before[id] == after[id]));
    agent.stop().await;
}

#[tokio::test]
async fn adopts_or_removes_tasks_after_losing_the_database() {
    let node = Node::new().await;
    let ids = node.assign(4);
    let agent = node.start();
    node.manager.until_all(TaskState::Running).await;
    let before = node.pids().await;
    agent.stop().await;
    node.manager.with(|s| s.tasks.remove(&ids[0]));
    let mut config = node.config();
    config.database = None;
    let agent = Agent::start(config).unwrap();
    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(20);
    while node.engine.running_count() != 3 {
        assert!(tokio::time::Instant::now() < deadline, "remains were not removed");
        tokio::task::yield_now().await;
    }
    let after = node.pids().await;
    assert!(ids[1..].iter().all(|id| before[id] == after[id]));
    agent.stop().await;
}

#[tokio::test]
async fn resyncs_after_a_gap_in_the_assignments() {
    let node = Node::new().await;
    node.assign(1);
    let agent = node.start();
    node.manager.until_all(TaskState::Running).await;
    node.manager.lose_message();
    let extra = node.assign(1)[0];
    node.manager.send(vec![remove(extra)]).await;
    node.manager.until("the stream is opened anew", |s| s.assignment_streams == 2).await;
    node.manager.until_all(TaskState::Running).await;
    assert_eq!(node.manager.with(|s| s.sessions), 1, "the session goes on");
    agent.stop().await;
}

#[tokio::test]
async fn the_output_of_tasks_is_published_on_request() {
    let node = Node::new().await;
    let ids = node.assign(2);
    let agent = node.start();
    node.manager.until_all(TaskState::Running).await;
    let selector =
        api::LogSelector { task_ids: vec![ids[1].to_string()], ..api::LogSelector::default() };
    node.manager
        .subscribe(api::SubscriptionMessage {
            id: "s1".into(),
            selector: Some(selector),
            options: Some(api::LogSubscriptionOptions::default()),
            close: false,
        })
        .await;
    node.manager.until("the output is there", |s| s.logs_closed).await;
    let text: String = node.manager.with(|s| {
        assert!(s.log_lines.iter().all(|(id, _)| *id == ids[1]));
        s.log_lines.iter().map(|(_, line)| line.as_str()).collect()
    });
    assert_eq!(text.replace('\n', ""), "helloworld");
    agent.stop().await;
}

/// Returns a subscription that follows a task's logs.
fn following(id: &str, task: &str) -> api::SubscriptionMessage {
    api::SubscriptionMessage {
        id: id.into(),
        selector: Some(api::LogSelector {
            task_ids: vec![task.into()],
            ..api::LogSelector::default()
        }),
        options: Some(api::LogSubscriptionOptions {
            follow: true,
            ..api::LogSubscriptionOptions::default()
        }),
        close: false,
    }
}

#[tokio::test]
async fn heartbeats_do_not_wait_behind_output_that_nobody_reads() {
    let node = Node::new().await;
    // This exceeds a connection's window of 1 MiB.
    let task = node.task_that_prints(&format!("{:1024}\n", "much").repeat(2_048));
    let id = task.id;
    node.manager.with(|s| {
        s.tasks.insert(id, task);
        s.logs_stall = true;
    });
    let agent = node.start();
    node.manager.until_all(TaskState::Running).await;
    let follower = following("stalls", &id.to_string());
    node.manager.subscribe(follower).await;
    node.manager.until("output comes", |s| s.stalled == 1).await;
    let before = node.manager.with(|s| s.heartbeats);
    node.manager.until("heartbeats go on", |s| s.heartbeats > before + 25).await;
    assert_eq!(node.manager.with(|s| s.sessions), 1, "the session goes on");
    agent.stop().await;
}

#[tokio::test]
async fn closed_subscriptions_release_their_permits() {
    let node = Node::new().await;
    let ids = node.assign(1);
    let agent = node.start();
    node.manager.until_all(TaskState::Running).await;
    // Reach the agent's limit of concurrent subscriptions.
    let quiet = (0..64).map(|n| following(&format!("quiet-{n}"), "nobody"));
    for message in quiet.clone() {
        node.manager.subscribe(message).await;
    }
    for message in quiet {
        let close = true;
        let message = api::SubscriptionMessage { close, ..message };
        node.manager.subscribe(message).await;
    }
    let last = following("last", &ids[0].to_string());
    node.manager.subscribe(last).await;
    node.manager.until("the last one is served", |s| s.log_lines.len() == 2).await;
    agent.stop().await;
}

/// A connector with a local manager in addition to the remote ones.
struct WithOwnManager {
    own: Channel,
}

impl Connect for WithOwnManager {
    fn connect<'a>(&'a self, peer: &'a Peer) -> BoxFuture<'a, Result<Channel, ConnectError>> {
        Plain.connect(peer)
    }

    fn local(&self) -> Option<Channel> {
        Some(self.own.clone())
    }

    fn machine(&self) -> Option<u64> {
        None
    }
}

#[tokio::test]
async fn prefers_the_local_manager_and_falls_back_to_a_remote_one() {
    let node = Node::new().await;
    let own = Manager::start(node.id).await;
    let mut config = node.config();
    config.connect = Arc::new(WithOwnManager { own: Plain.connect(&own.peer()).await.unwrap() });
    let agent = Agent::start(config).unwrap();
    own.until("the own manager has a session", |s| s.heartbeats > 0).await;
    assert_eq!(node.manager.with(|s| s.sessions), 0);
    // The local manager listed only itself, so the agent now dials it over the network.
    own.drop_session().await;
    own.until("there is another session", |s| s.sessions == 2).await;
    let mut state = agent.state();
    let addr = own.peer().addr;
    let by_network = |s: &AgentState| match s {
        AgentState::Connected { manager } => manager.as_ref() == Some(&addr),
        _ => false,
    };
    state.wait_for(by_network).await.unwrap();
    agent.stop().await;
}

#[tokio::test]
async fn fails_over_from_an_unreachable_manager() {
    let node = Node::new().await;
    let mut config = node.config();
    let dead = Peer { node: None, addr: "127.0.0.1:1".into() };
    config.managers.insert(0, dead.clone());
    let agent = Agent::start(config).unwrap();
    node.manager.until("there is a session", |s| s.heartbeats > 0).await;
    agent.stop().await;

    let mut config = node.config();
    config.managers = vec![dead];
    let agent = Agent::start(config).unwrap();
    let mut state = agent.state();
    let failed = |s: &AgentState| matches!(s, AgentState::Connecting { last: Some(_) });
    let state = state.wait_for(failed).await.unwrap().clone();
    let AgentState::Connecting { last: Some(error) } = state else {
        panic!("it said that it failed");
    };
    assert_eq!(error.to_string(), "cannot connect to manager 127.0.0.1:1");
    agent.stop().await;
}

#[tokio::test]
async fn a_fleet_of_agents_shares_one_process() {
    let mut managers = Vec::new();
    let mut configs = Vec::new();
    for _ in 0..50 {
        let node = Node::new().await;
        node.assign(10);
        let mut config = node.config();
        config.database = None;
        configs.push(config);
        managers.push(node);
    }
    let fleet = Fleet::start(configs).unwrap();
    fleet.connected().await;
    for node in &managers {
        node.manager.until_all(TaskState::Running).await;
    }
    fleet.stop().await;
}

#[tokio::test]
async fn a_node_that_left_stops_and_removes_every_task_and_takes_no_more() {
    let node = Node::new().await;
    node.assign(5);
    let agent = node.start();
    node.manager.until_all(TaskState::Running).await;
    assert_eq!(agent.remove_all_tasks(std::time::Duration::from_secs(20)).await, 0);
    assert_eq!(node.engine.running_count(), 0);
    let executor = SimExecutor::attach(node.engine.clone());
    assert_eq!(executor.adopt(node.id).await.unwrap(), []);
    agent.stop().await;
    // The database is empty too, so a new agent adopts nothing.
    node.manager.with(|s| s.tasks.clear());
    let again = node.start();
    node.manager.until("a further session", |s| s.sessions >= 2).await;
    assert_eq!(node.engine.running_count(), 0);
    again.stop().await;
}

/// An executor whose engine can be made unreachable.
struct Flaky {
    inner: SimExecutor,
    is_down: std::sync::atomic::AtomicBool,
}

impl Flaky {
    fn answer<'a, T>(
        &'a self,
        answer: BoxFuture<'a, Result<T, ExecError>>,
    ) -> BoxFuture<'a, Result<T, ExecError>> {
        if self.is_down.load(std::sync::atomic::Ordering::SeqCst) {
            Box::pin(async { Err(ExecError::retry("the engine is away")) })
        } else {
            answer
        }
    }
}

impl Executor for Flaky {
    executor::without_engine!();

    fn name(&self) -> &'static str {
        "flaky"
    }

    fn is_local(&self) -> bool {
        false
    }

    fn describe(&self) -> BoxFuture<'_, Result<NodeDescription, ExecError>> {
        self.answer(self.inner.describe())
    }

    fn adopt(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<FoundTask>, ExecError>> {
        self.answer(self.inner.adopt(node))
    }

    fn prepare<'a>(&'a self, run: &'a TaskRun) -> BoxFuture<'a, Result<(), ExecError>> {
        self.answer(self.inner.prepare(run))
    }

    fn start<'a>(&'a self, run: &'a TaskRun) -> BoxFuture<'a, Result<Started, ExecError>> {
        self.answer(self.inner.start(run))
    }

    fn wait(&self, task: TaskId) -> BoxFuture<'_, Result<Exit, ExecError>> {
        self.answer(self.inner.wait(task))
    }

    fn stop(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        self.answer(self.inner.stop(task))
    }

    fn stop_within(
        &self,
        task: TaskId,
        _: Option<std::time::Duration>,
    ) -> BoxFuture<'_, Result<(), ExecError>> {
        self.stop(task)
    }

    fn kill(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        self.answer(self.inner.kill(task))
    }

    fn remove(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        self.answer(self.inner.remove(task))
    }

    fn remove_keeping_data(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
        self.remove(task)
    }

    fn task_containers(&self) -> BoxFuture<'_, Result<Vec<executor::TaskContainer>, ExecError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    fn command(
        &self,
        task: TaskId,
        command: executor::ExecCommand,
    ) -> BoxFuture<'_, Result<executor::RunningCommand, ExecError>> {
        self.answer(self.inner.command(task, command))
    }

    fn logs(
        &self,
        task: TaskId,
        options: LogOptions,
    ) -> BoxFuture<'_, Result<LogStream, ExecError>> {
        self.answer(self.inner.logs(task, options))
    }
}

#[tokio::test]
async fn a_short_executor_outage_does_not_block_a_new_session() {
    let node = Node::new().await;
    node.assign(1);
    let executor =
        Arc::new(Flaky { inner: SimExecutor::attach(node.engine.clone()), is_down: false.into() });
    let config = Config { executor: executor.clone(), ..node.config() };
    let agent = Agent::start(config).unwrap();
    node.manager.until_all(TaskState::Running).await;
    executor.is_down.store(true, std::sync::atomic::Ordering::SeqCst);
    let before = node.manager.with(|s| s.sessions);
    agent.reconnect();
    node.manager.until("there is another session", |s| s.sessions > before).await;
    assert_eq!(node.manager.with(|s| reported_outage(s)), None);
    assert!(matches!(
        &*agent.state().borrow(),
        AgentState::Connecting { .. } | AgentState::Connected { .. }
    ));
    agent.stop().await;
}

/// No manager answers.
struct Unreachable;

impl Connect for Unreachable {
    fn connect<'a>(&'a self, _: &'a Peer) -> BoxFuture<'a, Result<Channel, ConnectError>> {
        Box::pin(async { Err("nobody is there".into()) })
    }

    fn local(&self) -> Option<Channel> {
        None
    }

    fn machine(&self) -> Option<u64> {
        None
    }
}

#[tokio::test(start_paused = true)]
async fn detects_an_executor_outage_without_a_session() {
    let engine = Arc::new(SimEngine::new(SimConfig::default()));
    let executor = Arc::new(Flaky { inner: SimExecutor::attach(engine), is_down: false.into() });
    let agent = Agent::start(Config {
        node: executor::testing::node_id(),
        executor: executor.clone(),
        database: None,
        connect: Arc::new(Unreachable),
        managers: vec![Peer { node: None, addr: "nowhere:2377".to_owned() }],
        amend: Arc::new(|_| {}),
        examiner: None,
        networks: None,
    })
    .unwrap();
    let mut state = agent.state();
    let tried = |s: &AgentState| matches!(s, AgentState::Connecting { last: Some(_) });
    state.wait_for(tried).await.unwrap();
    executor.is_down.store(true, std::sync::atomic::Ordering::SeqCst);
    let is_waiting =
        |s: &AgentState| matches!(s, AgentState::WaitingForExecutor { reason: Some(_) });
    let hour = std::time::Duration::from_secs(3600);
    let noticed = tokio::time::timeout(hour, state.wait_for(is_waiting)).await;
    assert!(noticed.is_ok());
    agent.stop().await;
}

/// Counts the connections that are opened.
#[derive(Default)]
struct Counting(std::sync::atomic::AtomicU64);

impl Connect for Counting {
    fn connect<'a>(&'a self, peer: &'a Peer) -> BoxFuture<'a, Result<Channel, ConnectError>> {
        self.0.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
        Plain.connect(peer)
    }

    fn local(&self) -> Option<Channel> {
        None
    }

    fn machine(&self) -> Option<u64> {
        None
    }
}

#[tokio::test]
async fn a_node_that_is_down_for_its_executor_does_not_reconnect_for_each_heartbeat() {
    let (node, connect) = (Node::new().await, Arc::new(Counting::default()));
    node.manager.with(|s| s.is_down = true);
    let config = Config {
        executor: Arc::new(Flaky {
            inner: SimExecutor::attach(node.engine.clone()),
            is_down: true.into(),
        }),
        connect: connect.clone(),
        ..node.config()
    };
    let agent = Agent::start(config).unwrap();
    let refused = |s: &fake::State| s.heartbeats >= 5;
    node.manager.until("five are refused", refused).await;
    agent.stop().await;
    // Each outage report has its own connection, and the last may not have arrived.
    let reports = node.manager.with(|s| s.sessions);
    let opened = connect.0.load(std::sync::atomic::Ordering::SeqCst);
    assert!(opened <= reports + 2, "{opened} for {reports} reports");
}

fn reported_outage(state: &fake::State) -> Option<String> {
    let engine = state.description.clone()?.engine?;
    engine.labels.get("swarm.executor-trouble").cloned()
}

#[tokio::test]
async fn reports_an_executor_outage_and_recovers() {
    let node = Node::new().await;
    node.assign(2);
    let executor =
        Arc::new(Flaky { inner: SimExecutor::attach(node.engine.clone()), is_down: true.into() });
    let config = Config { executor: executor.clone(), ..node.config() };
    let agent = Agent::start(config).unwrap();
    node.manager
        .until("the reason is told", |s| {
            reported_outage(s).as_deref() == Some("the engine is away")
        })
        .await;
    assert!(matches!(&*agent.state().borrow(), AgentState::WaitingForExecutor { reason: Some(_) }));
    executor.is_down.store(false, std::sync::atomic::Ordering::SeqCst);
    node.manager.until_all(TaskState::Running).await;
    assert_eq!(node.manager.with(|s| reported_outage(s)), None);
    agent.stop().await;
}
