//! Member sets on an in-memory cluster with all stages of the leader.

mod data;
mod forgotten_copies;
mod joining;
mod restores;
mod turns;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Commit, State};
use leadership::stages::{self, Stage};
use test_cluster::{Leader, TestCluster, Timing, cluster_object, ready_node, status_report};
use types::claim::COPIES_LABEL;
use types::container::{Mount, MountKind, VolumeOptions};
use types::node::NodeDescription;
use types::{
    Annotations, Availability, Cluster, ClusterId, Node, NodeId, ServiceMode, ServiceSpec, Task,
    TaskState, Timestamp,
};
use wire::swarm::v1 as pb;
use wire::swarm::v1::set_member_override_request::Scope;

use crate::service::{self, ServiceUpdate};

const SECOND: Duration = Duration::from_secs(1);

struct Stages {
    stages: Vec<Box<dyn Stage>>,
    /// The fewest tasks that have run after any transaction.
    fewest: usize,
}

impl Leader for Stages {
    const ROUNDS_MAX: usize = 200;

    fn round(cluster: &mut TestCluster<Self>) -> Option<Timestamp> {
        let mut timers = Vec::new();
        for index in 0..cluster.leader.stages.len() {
            let stage = &mut cluster.leader.stages[index];
            let plan = stage.plan(&cluster.state, cluster.now, &mut cluster.entropy);
            timers.extend(plan.wake_at);
            cluster.apply(plan.steps);
        }
        cluster.run_agents();
        timers.into_iter().min()
    }

    fn observe(&mut self, _: &State, commit: &Arc<Commit>, after: &State, _: Timestamp) {
        for stage in &mut self.stages {
            commit.changes.iter().for_each(|change| stage.observe(change));
        }
        self.fewest = self.fewest.min(running(after).len());
    }
}

/// Returns the running tasks by service and slot.
fn running(state: &State) -> Vec<Arc<Task>> {
    let mut tasks: Vec<_> = state.tasks().iter().cloned().collect();
    tasks.retain(|task| {
        task.status.state == TaskState::Running && task.is_runnable() && !state.is_stranded(task)
    });
    tasks.sort_by_key(|task| (task.service_annotations().name.clone(), task.slot));
    tasks
}

/// A service with a volume, as `compose up` sends it.
fn spec(name: &str, replicas: u64, members: &str) -> ServiceSpec {
    let mut spec = ServiceSpec {
        annotations: Annotations::named(name),
        mode: ServiceMode::Replicated { replicas },
        ..ServiceSpec::default()
    };
    spec.options.members = members.parse().ok();
    set_image(&mut spec, "db:1");
    keep_image_volumes(&mut spec, true);

    let labels = [(COPIES_LABEL.to_owned(), "one".to_owned())].into();
    spec.task.container_mut().unwrap().mounts.push(Mount {
        kind: MountKind::Volume,
        source: format!("{name}-data"),
        target: "/data".to_owned(),
        volume: Some(VolumeOptions { labels, ..VolumeOptions::default() }),
        ..Mount::default()
    });
    spec
}

fn set_image(spec: &mut ServiceSpec, image: &str) {
    image.clone_into(&mut spec.task.container_mut().unwrap().image);
}

fn keep_image_volumes(spec: &mut ServiceSpec, are_kept: bool) {
    let labels = &mut spec.task.container_mut().unwrap().labels;
    labels.insert(types::image_volume::LABEL.to_owned(), are_kept.to_string());
}

fn mount(spec: &mut ServiceSpec) -> &mut Mount {
    &mut spec.task.container_mut().unwrap().mounts[0]
}

/// The set `db` on four nodes: once as the replicas of a service, and once as three services.
fn both_forms() -> [World; 2] {
    let services = ["db-1", "db-2", "db-3"].map(|name| spec(name, 1, "db"));
    [World::with([spec("db", 3, "true")]), World::with(services)]
}

struct World {
    cluster: TestCluster<Stages>,
    /// The nodes of the tasks after the first deploy.
    homes: Vec<NodeId>,
}

impl World {
    fn with(specs: impl IntoIterator<Item = ServiceSpec>) -> Self {
        let leader = |state: &State, now| Stages { stages: stages::create(state, now), fewest: 0 };
        let mut cluster = TestCluster::new(1, Timestamp::from_secs(1_800_000_000), leader);
        cluster.agents.timing = Timing { pull: SECOND, start: SECOND, run: SECOND, stop: SECOND };
        let object = cluster_object(ClusterId::MIN);
        cluster.act(Action::Create(object.into())).unwrap();

        let mut world = Self { cluster, homes: Vec::new() };
        (1..=4).for_each(|number| world.join(number));
        specs.into_iter().for_each(|spec| world.create(spec).unwrap());
        world.run();
        world.homes = world.nodes();
        world
    }

    fn join(&mut self, number: u128) {
        let id = NodeId::from_u128(number).unwrap();
        let facts =
            NodeDescription { hostname: format!("n{number}"), ..NodeDescription::default() };
        self.cluster.act(Action::Create(ready_node(id, facts).into())).unwrap();
        let report = pb::ReportVolumesRequest::default();
        self.cluster.write(|draft, _| crate::volume::report(draft, id, report)).unwrap();
    }

    fn state(&self) -> &State {
        &self.cluster.state
    }

    /// Runs for two minutes, and returns the fewest tasks that ran meanwhile.
    fn run(&mut self) -> usize {
        self.cluster.leader.fewest = running(self.state()).len();
        self.cluster.run(120 * SECOND).unwrap();
        self.cluster.leader.fewest
    }

    fn create(&mut self, spec: ServiceSpec) -> Result<(), String> {
        let now = self.cluster.now;
        let created =
            self.cluster.write(|draft, entropy| service::create(draft, spec, now, entropy));
        created.map(drop).map_err(|error| error.to_string())
    }

    /// Edits every service.
    fn update(&mut self, edit: impl Fn(&mut ServiceSpec)) -> Result<(), String> {
        for old in self.state().clone().services().iter() {
            let mut spec = ServiceSpec::clone(&old.spec);
            edit(&mut spec);
            self.send(ServiceUpdate::to(old, spec))?;
        }
        Ok(())
    }

    fn send(&mut self, update: ServiceUpdate) -> Result<(), String> {
        let now = self.cluster.now;
        let updated = self.cluster.write(|draft, _| service::update(draft, update, now));
        updated.map(drop).map_err(|error| error.to_string())
    }

    fn upgrade(&mut self, image: &str) {
        self.update(|spec| set_image(spec, image)).unwrap();
    }

    /// Edits the node of a member, counted from 1.
    fn edit_home(&mut self, member: usize, edit: impl FnOnce(&mut Node)) {
        let mut node = Node::clone(self.state().nodes().get(self.homes[member - 1]).unwrap());
        edit(&mut node);
        self.cluster.update(node).unwrap();
    }

    fn set(&mut self, member: usize, availability: Availability) {
        self.edit_home(member, |node| node.spec.availability = availability);
    }

    fn make_unhealthy(&mut self, task: &Task) {
        let error = Some(types::message::UNHEALTHY);
        self.cluster.act(status_report(task, TaskState::Running, error, self.cluster.now)).unwrap();
    }

    fn ignore_members(&mut self, scope: Scope, target: impl ToString) {
        let request = pb::SetMemberOverrideRequest {
            target: target.to_string(),
            scope: scope.into(),
            ..pb::SetMemberOverrideRequest::default()
        };
        self.cluster.write(|draft, _| super::set_override(draft, &request)).unwrap();
    }

    fn nodes(&self) -> Vec<NodeId> {
        running(self.state()).iter().flat_map(|task| task.node_id).collect()
    }

    fn distinct_nodes(&self) -> usize {
        BTreeSet::from_iter(self.nodes()).len()
    }

    /// Returns how many tasks run an image.
    fn count(&self, image: &str) -> usize {
        let tasks = running(self.state());
        tasks.iter().filter(|task| task.spec().container().unwrap().image == image).count()
    }
}

#[track_caller]
fn assert_has(text: impl AsRef<str>, part: &str) {
    assert!(text.as_ref().contains(part), "{part:?} is not in {:?}", text.as_ref());
}
