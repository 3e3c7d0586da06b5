//! Copies together with the leader's stages, on two simulated nodes.

mod drills;
mod previews;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Commit, Record, State};
use leadership::stages::{self, Stage};
use test_cluster::{Leader, TestCluster};
use types::backup::{CHECKS_OFF, Retention, Snapshot};
use types::claim::COPIES_LABEL;
use types::container::{Mount, MountKind, VolumeOptions};
use types::naming::STACK_LABEL;
use types::node::{NodeDescription, OWN_AGENT_LABEL};
use types::operation::{OperationOutcome, Phase};
use types::{
    Annotations, Capability, Cluster, ClusterId, ContainerSpec, Meta, Node, NodeId, NodeState,
    OperationId, Resources, Runtime, SecretBytes, Service, ServiceSpec, Target, TargetId,
    TaskState, Timestamp,
};
use volume_operations::{OperationRequest, RequestKind};
use wire::swarm::v1 as pb;

/// A Friday, at 08:00 UTC.
const NOW: Timestamp = Timestamp(1_800_000_000_000_000_000);

const CPU: i64 = 1_000_000_000;

struct Stages(Vec<Box<dyn Stage>>);

impl Leader for Stages {
    const ROUNDS_MAX: usize = 1_000;

    fn round(cluster: &mut TestCluster<Self>) -> Option<Timestamp> {
        let mut timers = Vec::new();
        for index in 0..cluster.leader.0.len() {
            let plan =
                cluster.leader.0[index].plan(&cluster.state, cluster.now, &mut cluster.entropy);
            timers.extend(plan.wake_at);
            cluster.apply(plan.steps);
        }
        cluster.run_agents();
        timers.into_iter().min()
    }

    fn observe(&mut self, _: &State, commit: &Arc<Commit>, _: &State, _: Timestamp) {
        for change in &commit.changes {
            self.0.iter_mut().for_each(|stage| stage.observe(change));
        }
    }
}

struct World {
    cluster: TestCluster<Stages>,
    /// The volumes on the disk of each node.
    disks: BTreeMap<NodeId, BTreeSet<String>>,
    /// The nodes whose disks are almost full.
    full_disks: BTreeSet<NodeId>,
    /// What nodes answer to a restore, if they fail it.
    restore_error: Option<&'static str>,
    /// Whether nodes leave their reports of volumes as they are.
    are_reports_late: bool,
}

/// Returns a service of a stack, with a volume at `/data` unless its name is empty.
fn spec(stack: &str, name: &str, volume: &str) -> ServiceSpec {
    let labels = [(COPIES_LABEL.to_owned(), "one".to_owned())].into();
    let mount = Mount {
        kind: MountKind::Volume,
        source: volume.to_owned(),
        target: "/data".to_owned(),
        volume: Some(VolumeOptions { labels, ..VolumeOptions::default() }),
        ..Mount::default()
    };
    let mounts = if volume.is_empty() { Vec::new() } else { vec![mount] };
    let container = ContainerSpec { image: format!("{name}:1"), mounts, ..Default::default() };

    let mut spec = ServiceSpec { annotations: named(stack, name), ..ServiceSpec::default() };
    spec.task.runtime = Runtime::Container(Box::new(container));
    spec
}

/// Lets a service reserve CPUs, which nodes have only after [`World::give_cpus`].
fn reserving(cpus: i64, mut spec: ServiceSpec) -> ServiceSpec {
    spec.task.resources.reservations =
        Some(Resources { nano_cpus: cpus * CPU, ..Resources::default() });
    spec
}

fn named(stack: &str, name: &str) -> Annotations {
    let labels = [(STACK_LABEL.to_owned(), stack.to_owned())].into();
    Annotations { labels, ..Annotations::named(format!("{stack}_{name}")) }
}

impl World {
    /// The project `shop`, whose service `db` has a volume with a backup.
    fn new() -> Self {
        let mut cluster = TestCluster::new(1, NOW, |state, now| Stages(stages::create(state, now)));
        let object = Cluster {
            feature_level: types::level::NEWEST,
            ..test_cluster::cluster_object(ClusterId::MIN)
        };
        cluster.act(Action::Create(object.into())).unwrap();
        cluster.act(Action::Create(target().into())).unwrap();

        let mut world = Self {
            cluster,
            disks: BTreeMap::new(),
            full_disks: BTreeSet::new(),
            restore_error: None,
            are_reports_late: false,
        };
        (1..=2).for_each(|number| world.join(number));
        world.run(1);
        world.create(spec("shop", "db", "shop_data"));
        world.back_up("shop_data");
        world
    }

    fn state(&self) -> &State {
        &self.cluster.state
    }

    fn join(&mut self, number: u128) {
        let id = NodeId::from_u128(number).unwrap();
        let mut engine = test_cluster::overlay_engine();
        engine.plugins.extend([Capability::StackCopies, Capability::Routes]);
        engine.labels.insert(OWN_AGENT_LABEL.into(), env!("CARGO_PKG_VERSION").into());
        let description = NodeDescription {
            hostname: format!("n{number}"),
            engine,
            ..NodeDescription::default()
        };

        self.cluster.act(Action::Create(test_cluster::ready_node(id, description).into())).unwrap();
        self.disks.insert(id, BTreeSet::new());
    }

    fn change_node(&mut self, id: NodeId, change: impl FnOnce(&mut Node)) {
        let mut node = Node::clone(self.state().nodes().get(id).unwrap());
        change(&mut node);
        self.cluster.update(node).unwrap();
    }

    fn set_node_state(&mut self, id: NodeId, state: NodeState) {
        self.change_node(id, |node| node.status.state = state);
    }

    /// Gives CPUs to the node of `shop_data`, so that all tasks that reserve any compete for it.
    fn give_cpus(&mut self, cpus: i64) {
        self.change_node(self.home("shop_data"), |node| {
            Arc::make_mut(node.description.as_mut().unwrap()).resources.nano_cpus = cpus * CPU;
        });
    }

    fn is_running(&self, service: &str) -> bool {
        let id = self.cluster.service(service).unwrap().id;
        self.state().tasks().of_service(id).any(|task| task.status.state == TaskState::Running)
    }

    /// Replaces the leader by one that knows only the cluster state.
    fn change_leader(&mut self) {
        self.cluster.leader = Stages(stages::create(&self.cluster.state, self.cluster.now));
    }

    /// Takes from a node the capability to hold copies.
    fn bar_copies(&mut self, id: NodeId) {
        self.change_node(id, |node| {
            let description = Arc::make_mut(node.description.as_mut().unwrap());
            let plugins = [Capability::OverlayNetworks, Capability::Routes];
            description.engine.plugins = plugins.into_iter().collect();
        });
    }

    fn create(&mut self, spec: ServiceSpec) {
        let now = self.cluster.now;
        let created = self
            .cluster
            .write(|draft, entropy| control::service::create(draft, spec, now, entropy));
        created.unwrap();
        self.run(2);
    }

    /// Sets a label of `shop_db`.
    fn label(&mut self, key: &str, value: &str) {
        let mut service = Service::clone(self.cluster.service("shop_db").unwrap());
        Arc::make_mut(&mut service.spec).annotations.labels.insert(key.into(), value.into());
        service.spec_version = service.next_spec_version();
        self.cluster.update(service).unwrap();
    }

    fn back_up(&mut self, volume: &str) {
        let request = OperationRequest {
            volume: volume.to_owned(),
            slot: None,
            target: None,
            kind: RequestKind::Backup(None),
        };
        let id = OperationId::random(&mut self.cluster.entropy);
        for action in volume_operations::start(self.state(), id, request).unwrap() {
            self.cluster.act(action).unwrap();
        }
        self.run(3);
    }

    fn home(&self, volume: &str) -> NodeId {
        self.state().claim(volume, 1).unwrap().node
    }

    fn volumes(&self) -> Vec<&str> {
        let all: BTreeSet<_> = self.disks.values().flatten().map(String::as_str).collect();
        all.into_iter().collect()
    }

    fn services(&self) -> Vec<&str> {
        let all: BTreeSet<_> = self.state().services().iter().map(|one| one.name()).collect();
        all.into_iter().collect()
    }

    /// Runs the leader and the nodes for some seconds.
    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.cluster.write(|draft, entropy| crate::advance(draft, entropy)).unwrap();
            self.cluster.run(Duration::from_secs(1)).unwrap();

            let nodes: Vec<_> = self.disks.keys().copied().collect();
            for node in nodes {
                if !self.state().is_node_lost(node) {
                    self.run_node(node);
                }
            }
        }
    }

    /// Creates the volumes of tasks, advances each operation by a phase, and obeys deletions.
    fn run_node(&mut self, node: NodeId) {
        let state = self.state().clone();
        let disk = self.disks.get_mut(&node).unwrap();
        for task in state.tasks().on_node(node).filter(|task| task.is_active()) {
            let mounts = volume_claims::named_volumes(&task.service_spec);
            disk.extend(mounts.map(|mount| mount.source.clone()));
        }
        for volume in control::volume::discarded::on_node(&state, node) {
            disk.remove(&volume);
        }

        for operation in state.operations().iter().filter(|operation| operation.node == node) {
            let is_restore = operation.work.replaces_data();
            let mut outcome = OperationOutcome::default();
            let phase = match (operation.phase, self.restore_error) {
                (Phase::Assigned, _) => Phase::Running,
                (Phase::Running, Some(error)) if is_restore => {
                    error.clone_into(&mut outcome.message);
                    Phase::Failed
                }
                (Phase::Running, _) if is_restore => Phase::Stopping,
                (Phase::Running | Phase::Swapping, _) => Phase::Done,
                _ => continue,
            };
            if phase == Phase::Done {
                disk.insert(operation.volume.clone());
            }
            if phase == Phase::Done && !is_restore {
                let snapshot = Snapshot { id: "a".repeat(64), bytes: 1_000, ..Snapshot::default() };
                outcome.snapshots.push(snapshot);
            }

            let entropy = &mut self.cluster.entropy;
            for action in
                volume_operations::report(&state, (operation, node), (phase, outcome), entropy)
            {
                self.cluster.act(action).unwrap();
            }
        }

        if self.are_reports_late {
            return;
        }
        let local = disk.iter().cloned().collect();
        let disk_full = self.full_disks.contains(&node);
        let report = pb::ReportVolumesRequest { local, disk_full, ..Default::default() };
        self.cluster.write(|draft, _| control::volume::report(draft, node, report)).unwrap();
    }
}

fn target() -> Target {
    Target {
        id: TargetId::MIN,
        meta: Meta::default(),
        annotations: Annotations::named("offsite"),
        location: "/backups".to_owned(),
        credentials: BTreeMap::new(),
        password: SecretBytes::new(&b"password"[..]),
        cron: "@yearly".to_owned(),
        check_cron: CHECKS_OFF.to_owned(),
        floor: None,
        time_zone: String::new(),
        retention: Retention::default(),
        has_cluster_state: false,
        is_confirmed: true,
        is_read_only: false,
        default_since: Timestamp::ZERO,
    }
}
