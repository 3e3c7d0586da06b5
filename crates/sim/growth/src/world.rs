//! A leader without a log, and nodes that do what they are told.
//!
//! Nothing here looks at more than what changed, or it would be counted.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use control::{ControlError, crud, objects, service};
use leadership::{Leadership, Leading, Limits, Pipeline, stages};
use overlay::Registry;
use store::{Action, Change, Draft, State, Step};
use types::entropy::SeededEntropy;
use types::network::{IpamConfig, IpamOptions};
use types::node::{EngineDescription, Membership, NodeDescription, PluginDescription};
use types::{
    Annotations, Cluster, ClusterId, ClusterSpec, Entropy, NetworkSpec, Node, NodeId, NodeSpec,
    NodeState, ServiceId, ServiceSpec, Task, TaskId, TaskState, TaskStatus, Timestamp,
};

/// The network that all tasks are on.
pub(crate) const NETWORK: &str = "all";

const NODES: usize = 4;

const TERM: u64 = 1;

/// Most reports between two passes. Few, so that what a pass costs shows in what a task costs.
const REPORTS_MAX: usize = 20;

/// Passes within which everything must have happened.
const PASSES_MAX: usize = 100_000;

/// A cluster with its leader.
pub(crate) struct World {
    leading: Leading,
    pipeline: Pipeline,
    registry: Registry,
    now: Timestamp,
    entropy: SeededEntropy,
    /// Tasks whose nodes have something to report.
    behind: BTreeSet<TaskId>,
}

impl World {
    /// A few nodes and one large network.
    pub(crate) fn new() -> Result<Self> {
        let (state, now) = (State::default(), Timestamp::from_secs(1_000_000));
        let leadership = Leadership {
            term: TERM,
            epoch: 1,
        };
        let encode = wire::log::encode_transaction;
        let mut world = Self {
            pipeline: Pipeline::new(Arc::new(stages::make), state.clone(), now),
            registry: Registry::new(&state),
            leading: Leading::new(leadership, state, now, encode, Limits::default()),
            now,
            entropy: SeededEntropy::new(1),
            behind: BTreeSet::new(),
        };
        world.write(|draft, entropy| crud::create(draft, cluster(entropy), State::clusters))?;
        for _ in 0..NODES {
            world.write(|draft, entropy| crud::create(draft, node(entropy), State::nodes))?;
        }
        world.write(|draft, entropy| objects::create_network(draft, network(), entropy))?;
        Ok(world)
    }

    /// The tables.
    pub(crate) fn state(&self) -> &State {
        self.leading.head()
    }

    /// Tasks that run.
    pub(crate) fn running(&self) -> u64 {
        self.state().tasks().count(TaskState::Running) as u64
    }

    /// A write of a client.
    pub(crate) fn write<T>(
        &mut self,
        edit: impl FnOnce(&mut Draft, &mut dyn Entropy) -> Result<T, ControlError>,
    ) -> Result<T> {
        let mut draft = Draft::new(self.state(), self.now);
        let done = edit(&mut draft, &mut self.entropy)?;
        let accepted = self.leading.accept(draft);
        accepted.map_err(|large| anyhow!("a write of {} bytes", large.bytes))?;
        self.commit();
        Ok(done)
    }

    /// Creates a service.
    pub(crate) fn create(&mut self, spec: ServiceSpec) -> Result<ServiceId> {
        let now = self.now;
        self.write(|draft, entropy| Ok(service::create(draft, spec, now, entropy)?.id))
    }

    /// The first task of a slot fails.
    pub(crate) fn fail(&mut self, service: ServiceId, slot: u64) -> Result<()> {
        let task = self.state().tasks().of_slot(service, slot).next();
        let step = self.report(task.context("the slot is empty")?, TaskState::Failed);
        self.propose(vec![step]);
        Ok(())
    }

    /// Lets stages and nodes work, and time pass where nothing else helps, until something holds.
    pub(crate) fn until(&mut self, holds: impl Fn(&Self) -> bool) -> Result<()> {
        for _ in 0..PASSES_MAX {
            if holds(self) {
                return Ok(());
            }
            let before = self.state().version();
            self.pass();
            if self.state().version() == before {
                let next = self.pipeline.timer().context("nothing more happens")?;
                self.now = self.now.max(next);
            }
        }
        bail!("not within {PASSES_MAX} passes")
    }

    fn pass(&mut self) {
        self.pipeline.begin();
        while self.pipeline.advance().is_some() {
            let plan = self.pipeline.plan(self.now, &mut self.entropy);
            self.propose(plan.steps);
        }
        let ids = std::iter::from_fn(|| self.behind.pop_first());
        let ids: Vec<_> = ids.take(REPORTS_MAX).collect();
        let tasks = ids.iter().filter_map(|id| self.state().tasks().get(*id));
        let reports = tasks.filter_map(|task| Some(self.report(task, next_state(task)?)));
        self.propose(reports.collect());
    }

    fn report(&self, task: &Task, state: TaskState) -> Step {
        let status = TaskStatus {
            state,
            timestamp: self.now,
            applied_at: self.now,
            ..task.status.clone()
        };
        Step::unguarded(Action::Report {
            task: task.id,
            status: Box::new(status),
        })
    }

    fn propose(&mut self, steps: Vec<Step>) {
        let mut steps = steps.into_iter().peekable();
        while steps.peek().is_some() {
            self.leading.accept_steps(&mut steps, self.now);
            self.commit();
        }
    }

    /// Everything in flight is committed, and all are told.
    fn commit(&mut self) {
        let seen = self.pipeline.head().version();
        for version in seen + 1..=self.state().version() {
            let Some(done) = self.leading.commit(TERM, version) else {
                continue;
            };
            for change in &done.commit.changes {
                self.registry.observe(change, &done.state);
                if let Change::Task(diff) = change {
                    let behind = diff.new.iter().filter(|task| next_state(task).is_some());
                    self.behind.extend(behind.map(|task| task.id));
                }
            }
        }
        self.now = self.now.plus(Duration::from_millis(1));
        let (head, news) = (self.state().clone(), self.leading.news(seen));
        self.pipeline.catch_up(head, news, self.now);
    }
}

/// What the node of a task reports next.
fn next_state(task: &Task) -> Option<TaskState> {
    let next = match task.desired_state {
        wanted if wanted > TaskState::Running => TaskState::Shutdown,
        wanted => wanted,
    };
    (task.is_active() && next > task.status.state).then_some(next)
}

fn cluster(entropy: &mut dyn Entropy) -> Cluster {
    let spec = ClusterSpec {
        annotations: Annotations::named(types::cluster::CLUSTER_NAME),
        task_history_retention_limit: types::defaults::TASK_HISTORY_RETENTION_LIMIT,
        ..ClusterSpec::default()
    };
    Cluster {
        feature_level: types::level::NEWEST,
        ..Cluster::new(ClusterId::random(entropy), spec)
    }
}

fn node(entropy: &mut dyn Entropy) -> Node {
    let mut node = Node::new(NodeId::random(entropy), NodeSpec::default());
    node.spec.membership = Membership::Accepted;
    node.status.state = NodeState::Ready;
    let description = NodeDescription {
        engine: EngineDescription {
            plugins: vec![PluginDescription::of_networks()],
            ..EngineDescription::default()
        },
        ..NodeDescription::default()
    };
    node.description = Some(Arc::new(description));
    node
}

fn network() -> NetworkSpec {
    let config = IpamConfig {
        subnet: "10.8.0.0/16".into(),
        ..IpamConfig::default()
    };
    NetworkSpec {
        annotations: Annotations::named(NETWORK),
        ipam: Some(IpamOptions {
            driver: None,
            configs: vec![config],
        }),
        ..NetworkSpec::default()
    }
}
