//! Tests of the rules against a small cluster state.

mod claims;
mod groups;
mod image_volumes;
mod path_nodes;
mod placement;
mod replicas;
mod sole_writers;

use std::collections::BTreeSet;

use cluster_state::Action;
use test_state::{World, node_id as node};
use types::container::{Mount, MountKind};
use types::{
    Annotations, NodeId, ServiceId, ServiceMode, ServiceSpec, Task, TaskId, TaskState, Timestamp,
    host_path,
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

/// A cluster of three nodes, in which the claim keeper runs.
struct Pinning {
    world: World,
}

test_state::extends_world!(Pinning);

impl Pinning {
    fn new() -> Self {
        Self { world: World::with_nodes(3) }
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
        let mut step =
            claim_step(&self.world.state, &task, &all, node(on), &mut self.world.entropy);
        (task.node_id, task.status.state) = (Some(node(on)), state);
        task.desired_state = TaskState::Running;
        step.actions.push(Action::Create(task.clone().into()));
        self.apply(step);
        self.keep();
        task
    }

    fn run(&mut self, service: ServiceId, slot: u64, on: u128) -> Task {
        self.place(service, slot, on, TaskState::Running)
    }

    /// Lets the node report the end of a task.
    fn end(&mut self, task: &Task, state: TaskState) -> Task {
        self.edit_task(task.id, |task| task.status.state = state);
        let ended = Task::clone(&self.world.task(task.id));
        self.keep();
        ended
    }

    fn keep(&mut self) {
        let mut keeper = ClaimKeeper::new(&self.state, Timestamp::ZERO);
        let plan = keeper.plan(&self.world.state, Timestamp::ZERO, &mut self.world.entropy);
        plan.steps.into_iter().for_each(|step| self.apply(step));
    }

    fn report(&mut self, on: u128, local: &[&str], shared: &[&str]) {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        self.edit_inventory(on, |inventory| {
            inventory.local = names(local);
            inventory.shared = names(shared);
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
