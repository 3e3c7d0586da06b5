//! Tests of the rules against a small cluster state.

mod claims;
mod groups;
mod placement;

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Action, Object, State, Step};
use test_state::node_id as node;
use types::claim::VolumePolicy;
use types::container::{Mount, MountKind};
use types::entropy::SeededEntropy;
use types::{
    Annotations, Claim, ClaimId, Cluster, ClusterId, Inventory, Meta, Node, NodeId, NodeState,
    Service, ServiceId, ServiceMode, ServiceSpec, Task, TaskId, TaskState, Timestamp, host_path,
};

use crate::*;

fn nodes<const N: usize>(numbers: [u128; N]) -> BTreeSet<NodeId> {
    numbers.map(node).into()
}

/// Parses `SOURCE[,ro][,type=TYPE][,LABEL=VALUE]...`. A path is a bind mount unless it has a label.
fn mount(text: &str) -> Mount {
    let mut words = text.split(',');
    let mut mount = Mount {
        kind: MountKind::Volume,
        source: words.next().unwrap().replace("SLOT", "{{.Task.Slot}}"),
        ..Mount::default()
    };
    for word in words {
        let Some((key, value)) = word.split_once('=') else {
            mount.readonly = true;
            continue;
        };
        let options = mount.volume.get_or_insert_default();
        let (map, key) = match key {
            "type" => (&mut options.driver.get_or_insert_default().options, key.into()),
            _ => (&mut options.labels, format!("swarm.volume.{key}")),
        };
        map.insert(key, value.to_owned());
    }
    match &mut mount.volume {
        _ if !mount.source.starts_with('/') => {}
        None => mount.kind = MountKind::Bind,
        Some(options) => {
            let driver = options.driver.get_or_insert_default();
            driver.options = host_path::driver_options(&mount.source);
            mount.source = host_path::volume_name(&mount.source);
        }
    }
    mount
}

fn spec(name: &str, replicas: u64, mounts: &[&str]) -> ServiceSpec {
    let mut spec = ServiceSpec {
        annotations: Annotations::named(name),
        mode: ServiceMode::Replicated { replicas },
        ..ServiceSpec::default()
    };
    spec.task.container_mut().unwrap().mounts = mounts.iter().map(|text| mount(text)).collect();
    spec
}

/// A cluster of three nodes that pins volumes.
struct World {
    state: State,
    entropy: SeededEntropy,
    seconds: u64,
}

impl World {
    fn new() -> Self {
        Self::with_policy(VolumePolicy::Pin)
    }

    fn with_policy(policy: VolumePolicy) -> Self {
        let mut world =
            Self { state: State::default(), entropy: SeededEntropy::new(53), seconds: 0 };
        let mut cluster = Cluster::new(ClusterId::MIN, <_>::default());
        (cluster.feature_level, cluster.volume_policy) = (types::level::NEWEST, policy);
        world.create(cluster);
        for id in 1..=3 {
            let mut new = Node::new(node(id), <_>::default());
            new.status.state = NodeState::Ready;
            world.create(new);
        }
        world
    }

    fn commit(&mut self, step: Step) {
        self.seconds += 1;
        test_state::commit(&mut self.state, Timestamp::from_secs(self.seconds), [step]);
    }

    fn create(&mut self, object: impl Into<Object>) {
        self.commit(Step::unguarded(Action::Create(object.into())));
    }

    /// Creates or updates a service.
    fn deploy(&mut self, spec: ServiceSpec) -> ServiceId {
        let known = self.state.services().by_name(&spec.annotations.name).next();
        let Some(mut service) = known.map(|known| Service::clone(known)) else {
            let id = ServiceId::random(&mut self.entropy);
            self.create(Service::new(id, spec));
            return id;
        };
        let id = service.id;
        service.spec = Arc::new(spec);
        self.commit(Step::unguarded(Action::Update(service.into())));
        id
    }

    fn service(&mut self, name: &str, replicas: u64, mounts: &[&str]) -> ServiceId {
        self.deploy(spec(name, replicas, mounts))
    }

    /// Returns a task that is not stored yet.
    fn task(&mut self, service: ServiceId, slot: u64) -> Task {
        let spec = self.state.services().get(service).unwrap().spec.clone();
        Task {
            service_id: Some(service),
            slot,
            ..Task::new(TaskId::random(&mut self.entropy), spec)
        }
    }

    /// Stores a task on a node, with the claims that its assignment takes, and runs the keeper.
    fn place(&mut self, service: ServiceId, slot: u64, on: u128, state: TaskState) -> Task {
        let mut task = self.task(service, slot);
        let all = uses(&self.state, &task);
        let mut step = claim_step(&self.state, &task, &all, node(on), &mut self.entropy);
        (task.node_id, task.status.state) = (Some(node(on)), state);
        task.desired_state = TaskState::Running;
        step.actions.push(Action::Create(task.clone().into()));
        self.commit(step);
        self.keep();
        task
    }

    fn run(&mut self, service: ServiceId, slot: u64, on: u128) -> Task {
        self.place(service, slot, on, TaskState::Running)
    }

    /// Lets the node report the end of a task.
    fn end(&mut self, task: &Task, state: TaskState) -> Task {
        let mut task = Task::clone(self.state.tasks().get(task.id).unwrap());
        task.status.state = state;
        self.commit(Step::unguarded(Action::Update(task.clone().into())));
        self.keep();
        task
    }

    fn keep(&mut self) {
        let mut keeper = ClaimKeeper::new(&self.state, Timestamp::ZERO);
        let plan = keeper.plan(&self.state, Timestamp::ZERO, &mut self.entropy);
        plan.steps.into_iter().for_each(|step| self.commit(step));
    }

    fn claim(&mut self, volume: &str, slot: u64, on: u128) {
        let mut claim = Claim::new(ClaimId::random(&mut self.entropy), volume, slot, node(on));
        claim.created = true;
        self.create(claim);
    }

    fn report(&mut self, on: u128, local: &[&str], shared: &[&str]) {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        self.create(Inventory {
            id: node(on),
            meta: Meta::default(),
            local: names(local),
            shared: names(shared),
            empty: BTreeSet::new(),
            is_disk_full: false,
            replication: <_>::default(),
            generations: <_>::default(),
        });
    }

    fn binding(&mut self, service: ServiceId, slot: u64) -> Result<Binding, VolumeConflict> {
        let task = self.task(service, slot);
        binding(&self.state, &task, &|_| true)
    }

    fn required(&mut self, service: ServiceId, slot: u64) -> Option<BTreeSet<NodeId>> {
        let binding = self.binding(service, slot).unwrap();
        binding.required.map(|required| required.nodes)
    }

    fn slots(&self, volume: &str) -> Vec<u64> {
        self.state.claims_of(volume).map(|c| c.slot).collect()
    }
}
