//! A cluster in memory, on which the leader's stages run, for the tests of this module.

mod recover;
mod replication;
mod restores;
mod verdict;
mod what_if;

use std::sync::Arc;

use cluster_state::{Action, Draft, Object};
use dry_run::Budget;
use test_state::node_id as id;
use types::container::{Mount, MountKind};
use types::entropy::SeededEntropy;
use types::node::NodeDescription;
use types::{
    Annotations, Capability, ContainerSpec, Node, NodeState, Resources, Runtime, Service,
    ServiceId, ServiceMode, ServiceSpec, TaskState, Timestamp,
};
use volume_operations::BackupController;
use wire::swarm::v1 as pb;
use wire::swarm::v1::OperationPhase;

use crate::error::ControlError;
use crate::{crud, volume};

const NOW: Timestamp = Timestamp(1_800_000_000_000_000_000);

const GIB: i64 = 1 << 30;

/// A replicated service with one task.
fn service(name: &str, volumes: &[&str]) -> ServiceSpec {
    let mount = |name: &&str| Mount {
        kind: MountKind::Volume,
        source: (*name).to_owned(),
        target: format!("/{name}"),
        ..Mount::default()
    };
    let container = ContainerSpec {
        image: "app".to_owned(),
        mounts: volumes.iter().map(mount).collect(),
        ..<_>::default()
    };
    let mut spec = ServiceSpec {
        annotations: Annotations::named(name),
        mode: ServiceMode::Replicated { replicas: 1 },
        ..ServiceSpec::default()
    };
    spec.task.runtime = Runtime::Container(container.into());
    spec
}

fn reserving(mut spec: ServiceSpec, gibibytes: i64) -> ServiceSpec {
    spec.task.resources.reservations =
        Some(Resources { memory_bytes: gibibytes * GIB, ..<_>::default() });
    spec
}

fn constrained(mut spec: ServiceSpec, constraint: &str) -> ServiceSpec {
    let placement = spec.task.placement.get_or_insert_default();
    placement.constraints.push(constraint.to_owned());
    spec
}

fn stop(spec: &mut ServiceSpec) {
    spec.options.stopped = Some(types::options::Stopped { grace_period: None });
}

/// Nodes `n1` to `n3` with 4 GiB each, and a backup target.
struct World {
    world: test_state::World,
}

test_state::extends_world!(World);

impl World {
    fn new() -> Self {
        let mut world = test_state::World::with_nodes(0);
        world.add_target(|target| "@yearly".clone_into(&mut target.cron));

        let mut cluster = Self { world };
        (1..=3).for_each(|number| cluster.join(number, &format!("n{number}"), &[]));
        cluster
    }

    /// Commits an edit, and lets the leader and the nodes do what follows from it.
    fn edit<R>(
        &mut self,
        edit: impl FnOnce(&mut Draft, &mut SeededEntropy) -> Result<R, ControlError>,
    ) -> Result<R, ControlError> {
        let world = &mut self.world;
        let result = world.try_commit(edit)?;
        loop {
            let now = world.now;
            world.state = dry_run::settle(world.state.clone(), now, &mut Budget(100_000)).unwrap();
            let mut controller = BackupController::new(&world.state, now);
            let plan = controller.plan(&world.state, now, &mut world.entropy);
            if plan.steps.is_empty() {
                return Ok(result);
            }
            world.commit(plan.steps);
        }
    }

    fn run(&mut self, action: Action) {
        self.edit(|draft, _| crud::run(draft, action)).unwrap();
    }

    fn create(&mut self, object: impl Into<Object>) {
        self.run(Action::Create(object.into()));
    }

    fn join(&mut self, number: u128, hostname: &str, volumes: &[&str]) {
        let mut node = Node::new(id(number), <_>::default());
        let mut description = NodeDescription { hostname: hostname.to_owned(), ..<_>::default() };
        description.resources.memory_bytes = 4 * GIB;
        let capabilities = [Capability::Routes, Capability::HostPaths, Capability::RunOptions];
        description.engine.plugins.extend(capabilities);
        (node.status.state, node.description) = (NodeState::Ready, Some(Arc::new(description)));
        self.create(node);
        let report = pb::ReportVolumesRequest {
            local: volumes.iter().map(|name| (*name).to_owned()).collect(),
            ..<_>::default()
        };
        let reported = self.edit(|draft, _| volume::report(draft, id(number), report));
        reported.unwrap();
    }

    fn change(&mut self, number: u128, edit: impl FnOnce(&mut Node)) {
        let mut node = Node::clone(self.state.nodes().get(id(number)).unwrap());
        edit(&mut node);
        self.run(Action::Update(node.into()));
    }

    fn set(&mut self, number: u128, state: NodeState) {
        self.change(number, |node| node.status.state = state);
    }

    fn deploy(&mut self, spec: ServiceSpec) {
        let service = Service::new(ServiceId::random(&mut self.entropy), spec);
        self.create(service);
    }

    /// Deploys a service while only one node takes tasks.
    fn deploy_on(&mut self, number: u128, spec: ServiceSpec) {
        let pause = |world: &mut Self, availability| {
            for other in (1..=3).filter(|other| *other != number) {
                world.change(other, |node| node.spec.availability = availability);
            }
        };
        pause(self, types::Availability::Pause);
        self.deploy(spec);
        pause(self, types::Availability::Active);
    }

    fn report(&mut self, operation: &str, phases: &[OperationPhase]) {
        let node = crud::find(self.state.operations(), operation).unwrap().node;
        for phase in phases {
            let report = pb::ReportOperationRequest {
                id: operation.to_owned(),
                phase: (*phase).into(),
                ..<_>::default()
            };
            let reported = self.edit(|draft, rng| volume::backup::report(draft, node, report, rng));
            reported.unwrap();
        }
    }

    fn back_up(&mut self, volume: &str, slot: u64) {
        let request = pb::StartOperationRequest {
            kind: pb::start_operation_request::Kind::Backup.into(),
            volume: volume.to_owned(),
            slot,
            ..<_>::default()
        };
        let started = self.edit(|draft, rng| volume::backup::start(draft, &request, rng));
        let phases = [OperationPhase::Running, OperationPhase::Done];
        self.report(&started.unwrap().id, &phases);
    }

    fn tasks(&self, service: &str) -> Vec<Arc<types::Task>> {
        self.state.tasks().of_service(self.service(service).id).cloned().collect()
    }

    fn update(
        &mut self,
        name: &str,
        edit: impl FnOnce(&mut ServiceSpec),
    ) -> Result<Arc<Service>, ControlError> {
        let old = self.service(name);
        let mut update = crate::service::ServiceUpdate::to(&old, ServiceSpec::clone(&old.spec));
        edit(&mut update.spec);
        self.edit(|draft, _| crate::service::update(draft, update, NOW))
    }

    /// The names of the nodes that are up and run a service's tasks.
    fn places(&self, service: &str) -> Vec<String> {
        let service = self.state.services().by_name(service).next().unwrap();
        let tasks = self.state.tasks().of_service(service.id);
        let running = tasks.filter(|t| t.status.state == TaskState::Running && t.is_runnable());
        let nodes = running.filter_map(|task| task.node_id);
        let up = nodes.filter(|node| !self.state.is_node_lost(*node));
        up.map(|node| self.state.node_name(node)).collect()
    }
}
