//! Dry runs, beside a cluster in which the leader's pipeline runs in simulated time.

mod examples;
mod limits;
mod properties;

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Commit, State};
use leadership::stages::{self, Stage};
use test_cluster::{Leader, TestCluster, Timing, cluster_object, overlay_engine, ready_node};
use types::container::{Mount, MountKind};
use types::node::NodeDescription;
use types::service::{PortConfig, PublishMode, UpdateConfig};
use types::{
    Annotations, Cluster, ClusterId, ContainerSpec, Node, NodeId, Resources, Service, ServiceMode,
    ServiceSpec, Task, Timestamp,
};

use crate::service::AscendingIds;
use crate::{Outcome, Prediction, predict, with_spec};

const SECOND: Duration = Duration::from_secs(1);
const CPU: i64 = 1_000_000_000;

/// All stages of a leader.
struct Stages {
    stages: Vec<Box<dyn Stage>>,
    /// With random IDs, chance would decide which of two slots gets the last free node.
    ids: AscendingIds,
}

impl Leader for Stages {
    const ROUNDS_MAX: usize = 1_000;

    fn round(cluster: &mut TestCluster<Self>) -> Option<Timestamp> {
        let mut timers = Vec::new();
        for index in 0..cluster.leader.stages.len() {
            let Self { stages, ids } = &mut cluster.leader;
            let plan = stages[index].plan(&cluster.state, cluster.now, ids);
            timers.extend(plan.wake_at);
            cluster.apply(plan.steps);
        }
        cluster.run_agents();
        timers.into_iter().min()
    }

    fn observe(&mut self, _: &State, commit: &Arc<Commit>, _: &State, _: Timestamp) {
        for stage in &mut self.stages {
            commit.changes.iter().for_each(|change| stage.observe(change));
        }
    }
}

struct World(TestCluster<Stages>);

impl World {
    /// A cluster whose nodes have 4 CPUs each.
    fn with_nodes(count: u128) -> Self {
        let leader = |state: &State, now| Stages {
            stages: stages::create(state, now),
            ids: AscendingIds::after(state),
        };
        let mut cluster = TestCluster::new(1, Timestamp::from_secs(1_800_000_000), leader);
        cluster.agents.timing = Timing { pull: SECOND, start: SECOND, run: SECOND, stop: SECOND };
        cluster.agents.reports_errors = true;
        cluster.act(Action::Create(cluster_object(ClusterId::MIN).into())).unwrap();

        let mut world = Self(cluster);
        (1..=count).for_each(|number| world.join(number));
        world
    }

    fn state(&self) -> &State {
        &self.0.state
    }

    fn join(&mut self, number: u128) {
        let description = NodeDescription {
            hostname: format!("n{number}"),
            resources: Resources { nano_cpus: 4 * CPU, ..Resources::default() },
            engine: overlay_engine(),
            ..NodeDescription::default()
        };
        self.0.act(Action::Create(ready_node(node(number), description).into())).unwrap();
    }

    fn edit_node(&mut self, number: u128, edit: impl FnOnce(&mut Node)) {
        let mut edited = Node::clone(self.state().nodes().get(node(number)).unwrap());
        edit(&mut edited);
        self.0.update(edited).unwrap();
    }

    fn edit_cluster(&mut self, edit: impl FnOnce(&mut Cluster)) {
        let mut cluster = Cluster::clone(self.state().cluster().unwrap());
        edit(&mut cluster);
        self.0.update(cluster).unwrap();
    }

    fn service_with(&self, spec: &ServiceSpec) -> Service {
        let old = self.0.service(&spec.annotations.name).ok();
        with_spec(self.state(), old.map(AsRef::as_ref), spec.clone(), self.0.now)
    }

    fn store(&mut self, spec: &ServiceSpec) {
        let service = self.service_with(spec);
        let exists = self.state().services().get(service.id).is_some();
        let action = if exists { Action::Update } else { Action::Create };
        self.0.act(action(service.into())).unwrap();
    }

    /// Runs for long enough to finish any update of these tests, but not to reach its deadline.
    fn run(&mut self) {
        self.0.run(orchestrator::UNPLACED_DEADLINE / 2).unwrap();
    }

    fn deploy(&mut self, spec: &ServiceSpec) {
        self.store(spec);
        self.run();
    }

    fn predict(&self, spec: &ServiceSpec) -> Prediction {
        predict(self.state(), &self.service_with(spec), self.0.now, &|| false).unwrap()
    }

    /// Returns the runnable tasks of a service, by slot.
    fn tasks(&self, name: &str) -> Vec<Arc<Task>> {
        let service = self.0.service(name).ok();
        let tasks = service.iter().flat_map(|service| self.state().tasks().of_service(service.id));
        let mut tasks: Vec<_> = tasks.filter(|task| task.is_runnable()).cloned().collect();
        tasks.sort_by_key(|task| task.slot);
        tasks
    }
}

fn node(number: u128) -> NodeId {
    NodeId::from_u128(number).unwrap()
}

fn on(number: u128) -> Outcome {
    Outcome::Placed(node(number))
}

fn waits(reason: &str) -> Outcome {
    Outcome::Waits(reason.to_owned())
}

fn outcomes(prediction: &Prediction) -> Vec<Outcome> {
    prediction.tasks.iter().map(|task| task.outcome.clone()).collect()
}

fn replaced(prediction: &Prediction) -> usize {
    prediction.tasks.iter().filter(|task| task.replaces.is_some()).count()
}

fn spec(name: &str, replicas: u64) -> ServiceSpec {
    let mut spec = ServiceSpec {
        annotations: Annotations::named(name),
        mode: ServiceMode::Replicated { replicas },
        ..ServiceSpec::default()
    };
    container(&mut spec).image = "app:1".to_owned();
    spec
}

fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    spec.task.container_mut().unwrap()
}

fn policy(spec: &mut ServiceSpec) -> &mut UpdateConfig {
    spec.update.get_or_insert_default()
}

fn reserve(spec: &mut ServiceSpec, cpus: i64) {
    spec.task.resources.reservations =
        Some(Resources { nano_cpus: cpus * CPU, ..Resources::default() });
}

fn constrain(spec: &mut ServiceSpec, constraint: &str) {
    spec.task.placement.get_or_insert_default().constraints = vec![constraint.to_owned()];
}

/// Publishes port 80 in host mode.
fn publish(spec: &mut ServiceSpec) {
    spec.endpoint.get_or_insert_default().ports = vec![PortConfig {
        target_port: 80,
        published_port: 80,
        publish_mode: PublishMode::Host,
        ..PortConfig::default()
    }];
}

fn mount(spec: &mut ServiceSpec, volume: &str) {
    container(spec).mounts = vec![Mount {
        kind: MountKind::Volume,
        source: volume.to_owned(),
        target: "/data".to_owned(),
        ..Mount::default()
    }];
}
