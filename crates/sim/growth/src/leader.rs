//! The leader whose work is counted: the pipeline, log entry encoding and the overlay registry.
//!
//! This code must visit only what changed, because its instructions are counted too.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use cluster_state::{Action, Commit, CommittedState, Draft, State};
use control::network;
use leadership::{LeaderState, Leadership, Limits, Pipeline};
use overlay::Registry;
use test_cluster::{Leader, TestCluster, cluster_object, overlay_engine, ready_node};
use types::network::{IpamConfig, IpamOptions};
use types::node::NodeDescription;
use types::{Annotations, ClusterId, NetworkSpec, NodeId, Timestamp};

/// The network that all tasks are on.
pub(crate) const NETWORK: &str = "all";

const NODES: usize = 4;

const LEADERSHIP: Leadership = Leadership { term: 1, epoch: 1 };

/// The maximum number of status reports per pipeline pass. A low limit forces many passes, so a
/// pass that gets slower in a large cluster shows in the cost per task.
const REPORTS_MAX: usize = 20;

/// The steps per transaction. This many updates of whole services fit into one log entry.
const STEPS_MAX: usize = 2_500;

pub(crate) type World = TestCluster<CountedLeader>;

/// Creates a cluster with a few nodes and one large network.
pub(crate) fn new_world() -> Result<World> {
    let mut world = World::new(1, Timestamp::from_secs(1_000_000), CountedLeader::new);
    world.agents.skips_ready = true;
    world.agents.reports_max = Some(REPORTS_MAX);
    let cluster = cluster_object(ClusterId::random(&mut world.entropy));
    world.act(Action::Create(cluster.into()))?;
    for _ in 0..NODES {
        let description =
            NodeDescription { engine: overlay_engine(), ..NodeDescription::default() };
        let node = ready_node(NodeId::random(&mut world.entropy), description);
        world.act(Action::Create(node.into()))?;
    }
    world.write(|draft, entropy| network::create(draft, network(), entropy))?;
    Ok(world)
}

pub(crate) struct CountedLeader {
    proposals: LeaderState,
    pipeline: Pipeline,
    registry: Registry,
}

impl CountedLeader {
    fn new(state: &State, now: Timestamp) -> Self {
        let encode = wire::log::encode_transaction;
        Self {
            proposals: LeaderState::new(LEADERSHIP, state.clone(), now, encode, Limits::default()),
            pipeline: Pipeline::new(Arc::new(control::stages::create), state.clone(), now),
            registry: Registry::new(state),
        }
    }
}

impl Leader for CountedLeader {
    const ROUNDS_MAX: usize = 100_000;
    const COMMIT_TIME: Duration = Duration::from_millis(1);

    fn round(world: &mut World) -> Option<Timestamp> {
        world.leader.pipeline.begin();
        while world.leader.pipeline.advance().is_some() {
            let plan = world.leader.pipeline.plan(world.now, &mut world.entropy);
            let mut steps = plan.steps;
            while steps.len() > STEPS_MAX {
                let rest = steps.split_off(STEPS_MAX);
                world.apply(std::mem::replace(&mut steps, rest));
            }
            world.apply(steps);
        }
        world.run_agents();
        world.leader.pipeline.timer()
    }

    fn commit(&mut self, draft: Draft) -> CommittedState {
        let entry = self.proposals.accept(draft).ok();
        let version = self.proposals.head().version();
        let committed = entry.and_then(|_| self.proposals.commit(LEADERSHIP.term, version));
        committed.expect("every transaction of the cases fits into one log entry")
    }

    fn observe(&mut self, before: &State, commit: &Arc<Commit>, after: &State, now: Timestamp) {
        for change in &commit.changes {
            self.registry.observe(change, after);
        }
        let changes = self.proposals.commits_since(before.version());
        self.pipeline.catch_up(after.clone(), changes, now);
    }
}

fn network() -> NetworkSpec {
    let config = IpamConfig { subnet: "10.8.0.0/16".into(), ..IpamConfig::default() };
    NetworkSpec {
        annotations: Annotations::named(NETWORK),
        ipam: Some(IpamOptions { driver: None, configs: vec![config] }),
        ..NetworkSpec::default()
    }
}
