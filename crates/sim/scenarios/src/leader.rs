//! Runs the real pipeline on a test cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Commit, Resume, State, Step};
use leadership::Pipeline;
use test_cluster::{Leader, TestCluster, cluster_object};
use types::entropy::SeededEntropy;
use types::{ClusterId, ServiceId, TaskState, Timestamp};

/// When every script starts: midnight UTC on a Thursday.
const START_SECS: u64 = 1_767_225_600;

/// The cluster that a script runs on.
pub type World = TestCluster<ScriptLeader>;

/// Creates a cluster without nodes and services.
pub fn new_world() -> World {
    let mut world = World::new(1, Timestamp::from_secs(START_SECS), |state, now| ScriptLeader {
        pipeline: pipeline(state, now),
        least_running: BTreeMap::new(),
    });
    world.agents.reports_errors = true;
    world.agents.timing.start = Duration::from_secs(1);
    world.agents.timing.stop = Duration::from_secs(1);
    let cluster = cluster_object(ClusterId::random(&mut world.entropy));
    world.apply(vec![Step::unguarded(Action::Create(cluster.into()))]);
    world
}

/// A leader with all stages.
#[derive(Debug)]
pub struct ScriptLeader {
    pipeline: Pipeline,
    least_running: BTreeMap<ServiceId, usize>,
}

impl ScriptLeader {
    /// Recreates the stages from the cluster state, as a new leader does.
    pub fn restart(&mut self, now: Timestamp) {
        self.pipeline = pipeline(self.pipeline.head(), now);
    }

    /// Whether a new leader would change anything.
    pub(crate) fn successor_has_work(&self, now: Timestamp) -> bool {
        let mut fresh = pipeline(self.pipeline.head(), now);
        let mut entropy = SeededEntropy::new(2);
        let next = || fresh.advance().map(|_| fresh.plan(now, &mut entropy));
        std::iter::from_fn(next).any(|plan| !plan.steps.is_empty())
    }

    /// Returns a service's minimum number of running tasks since the previous call.
    pub(crate) fn take_least_running(&mut self, service: ServiceId) -> usize {
        let current = running(self.pipeline.head(), service);
        self.least_running.insert(service, current).unwrap_or(current)
    }
}

impl Leader for ScriptLeader {
    const ROUNDS_MAX: usize = 20_000;

    fn round(world: &mut World) -> Option<Timestamp> {
        world.leader.pipeline.begin();
        while world.leader.pipeline.advance().is_some() {
            let plan = world.leader.pipeline.plan(world.now, &mut world.entropy);
            world.apply(plan.steps);
        }
        world.run_agents();
        world.leader.pipeline.timer()
    }

    fn observe(&mut self, _: &State, commit: &Arc<Commit>, after: &State, now: Timestamp) {
        let changes = Resume::Commits(vec![commit.clone()]);
        self.pipeline.catch_up(after.clone(), changes, now);
        for (service, least) in &mut self.least_running {
            *least = running(after, *service).min(*least);
        }
    }
}

fn pipeline(state: &State, now: Timestamp) -> Pipeline {
    Pipeline::new(Arc::new(control::stages::create), state.clone(), now)
}

fn running(state: &State, service: ServiceId) -> usize {
    let tasks = state.tasks().of_service(service);
    tasks.filter(|t| t.status.state == TaskState::Running).count()
}
