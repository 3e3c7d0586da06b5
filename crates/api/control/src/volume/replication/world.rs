//! A cluster in memory whose nodes have a DRBD that never fails, for the tests of this module.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Draft};
use dry_run::{Budget, settle};
use types::container::{Mount, MountKind, VolumeOptions};
use types::entropy::SeededEntropy;
use types::replication::{
    CopyReport, Device, DiskState, GroupPhase, LinkState, NodeReport, Order, REPLICATED_LABEL,
};
use types::{
    Annotations, ContainerSpec, Node, NodeId, NodeRole, Runtime, ServiceMode, ServiceSpec,
    TaskState,
};
use wire::swarm::v1 as pb;

use crate::error::ControlError;
use crate::service::{self, ServiceUpdate};
use crate::{crud, volume};

pub(super) const GIB: u64 = 1 << 30;

pub(super) fn id(number: u128) -> NodeId {
    NodeId::from_u128(number).unwrap()
}

/// A service with one task. Each volume is `NAME`, or `NAME=SIZE` for a replicated one.
pub(crate) fn spec(name: &str, volumes: &[&str]) -> ServiceSpec {
    let mount = |text: &&str| {
        let (name, size) = text.split_once('=').unwrap_or((text, ""));
        let label = (!size.is_empty()).then(|| (REPLICATED_LABEL.to_owned(), size.to_owned()));
        Mount {
            kind: MountKind::Volume,
            source: name.to_owned(),
            target: format!("/{name}"),
            volume: Some(VolumeOptions { labels: label.into_iter().collect(), ..<_>::default() }),
            ..Mount::default()
        }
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

/// The managers `n1` to `n3`, with 100 GiB of free space each.
pub(crate) struct World {
    world: test_state::World,
    /// Whether a primary has yet to see the end of a resync that has ended on its standby.
    pub(super) is_primary_late: bool,
    /// Whether a primary has yet to mount the file system.
    pub(super) is_mount_late: bool,
}

test_state::extends_world!(World);

impl World {
    pub(crate) fn new() -> Self {
        let mut world = test_state::World::with_nodes(3);
        for number in 1..=3 {
            world.edit_node(number, |node| {
                node.role = NodeRole::Manager;
                Arc::make_mut(node.description.as_mut().unwrap()).resources.memory_bytes = 4 << 30;
            });
        }
        let mut world = Self { world, is_primary_late: false, is_mount_late: false };

        for node in (1..=3).map(id) {
            let reported = world.edit(|draft, _| volume::report(draft, node, <_>::default()));
            reported.unwrap();
        }
        world.run();
        world
    }

    /// Commits an edit, and lets the leader do what follows from it. No node reports on a
    /// replication group.
    pub(super) fn edit<R>(
        &mut self,
        edit: impl FnOnce(&mut Draft, &mut SeededEntropy) -> Result<R, ControlError>,
    ) -> Result<R, String> {
        let world = &mut self.world;
        let result = world.try_commit(edit).map_err(|error| error.to_string())?;
        loop {
            // A dry run leaves the groups alone.
            world.state = settle(world.state.clone(), world.now, &mut Budget(100_000)).unwrap();
            let mut keeper = volume_replication::ReplicationKeeper::new(&world.state, world.now);
            let plan = keeper.plan(&world.state, world.now, &mut world.entropy);
            if plan.steps.is_empty() {
                return Ok(result);
            }
            world.commit(plan.steps);
        }
    }

    /// Lets the nodes that are up follow their orders for a simulated half minute.
    pub(crate) fn run(&mut self) {
        for _ in 0..15 {
            self.step();
        }
    }

    /// Lets each node that is up follow its present orders.
    pub(super) fn step(&mut self) {
        self.wait(Duration::from_secs(2));
        for node in (1..=3).map(id) {
            if !self.state.is_node_lost(node) {
                let orders = volume_replication::orders(&self.state, node).into_iter();
                let kept = orders.filter(|order| !order.is_obsolete);
                let copies = kept.map(|order| (order.id, self.follow(&order, node)));
                let report = NodeReport {
                    free_bytes: 100 * GIB,
                    copies: copies.collect(),
                    ..<_>::default()
                };
                self.report(node, &report).unwrap();
            }
        }
    }

    pub(super) fn report(&mut self, node: NodeId, report: &NodeReport) -> Result<(), String> {
        let report = Some(wire::replication::report(report));
        self.edit(|draft, _| super::report(draft, node, pb::ReportMirrorsRequest { report }))
    }

    /// The state of a copy once its node has done all that an order asks for.
    fn follow(&self, order: &Order, node: NodeId) -> CopyReport {
        let spec = order.spec.clone();
        let is_primary = spec.primary == node && spec.phase != GroupPhase::Switching;
        let has_peer = (spec.peer_of(node)).is_some_and(|peer| !self.state.is_node_lost(peer));
        let (link, peer_disk) = match (spec.phase.is_connected(), has_peer) {
            (true, true) if is_primary && self.is_primary_late => {
                (LinkState::Resyncing, DiskState::Inconsistent)
            }
            (true, true) => (LinkState::Connected, DiskState::UpToDate),
            (true, false) => (LinkState::Connecting, DiskState::Unknown),
            (false, _) => (LinkState::StandAlone, DiskState::Unknown),
        };

        let finished = spec.volumes.keys().filter(|_| is_primary);
        CopyReport {
            size: spec.size,
            device: Some(Device {
                is_primary,
                link,
                disk: DiskState::UpToDate,
                peer_disk,
                is_frozen: false,
                percent: 0,
            }),
            may_resync: false,
            is_refused: false,
            sequence: 0,
            is_restored: false,
            is_damaged: false,
            is_mounted: is_primary && !self.is_mount_late,
            finished: finished.cloned().collect(),
            differing_bytes: None,
            error: String::new(),
            usage: types::replication::Usage::default(),
            spec,
        }
    }

    pub(super) fn change(&mut self, node: NodeId, edit: impl FnOnce(&mut Node)) {
        let mut node = Node::clone(self.state.nodes().get(node).unwrap());
        edit(&mut node);
        let update = Action::Update(node.into());
        self.edit(|draft, _| crud::run(draft, update)).unwrap();
    }

    /// Creates or updates a service.
    pub(crate) fn deploy(&mut self, spec: ServiceSpec) -> Result<(), String> {
        let (now, name) = (self.now, &spec.annotations.name);
        let old = self.state.services().by_name(name).next().cloned();
        let deployed = self.edit(|draft, entropy| match old {
            None => service::create(draft, spec, now, entropy),
            Some(old) => service::update(draft, ServiceUpdate::to(&old, spec), now),
        });
        deployed.map(drop)
    }

    /// The nodes on which tasks of a service are running and wanted.
    pub(super) fn running(&self, name: &str) -> Vec<NodeId> {
        let service = self.state.services().by_name(name).next().unwrap();
        let tasks = self.state.tasks().of_service(service.id);
        let running = tasks.filter(|t| t.is_runnable() && t.status.state == TaskState::Running);
        running.filter_map(|task| task.node_id).collect()
    }

    /// The primary and the standby of a volume.
    pub(super) fn pair(&self, volume: &str) -> (NodeId, NodeId) {
        let spec = &self.state.replication_group_of(volume).unwrap().spec;
        (spec.primary, spec.standby.unwrap())
    }

    pub(super) fn status(&self, volume: &str) -> pb::MirrorStatus {
        super::status(&self.state, self.state.replication_group_of(volume).unwrap())
    }
}
