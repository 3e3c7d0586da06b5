//! What the cluster and its targets hold, and which of it belongs to a project.

use std::collections::{BTreeMap, BTreeSet};

use wire::swarm::v1 as pb;
use wire::swarm::v1::volume_location::Status;

/// Separates the name of a volume from the ID of the operation that has replaced its data.
const REPLACED_INFIX: &str = ".before-";

/// The backups of one copy of a volume on one target.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Repository {
    pub volume: String,
    pub slot: u64,
    pub target: String,
}

impl Repository {
    pub(super) fn of(health: &pb::BackupHealth) -> Self {
        Self { volume: health.volume.clone(), slot: health.slot, target: health.target.clone() }
    }
}

/// The content of a repository.
#[derive(Debug, Default)]
pub(super) struct Listing {
    /// The origin of the data that the volume has now.
    pub own_origin: String,
    /// In the order of their history, which need not be that of their dates.
    pub backups: Vec<pb::BackupSnapshot>,
}

/// Everything from which points are made. Only `releases` and `backups` are limited to the project.
#[derive(Debug, Default)]
pub(super) struct Inventory {
    /// `None` for the whole cluster.
    pub project: Option<String>,
    pub overview: pb::ClusterOverview,
    pub volumes: Vec<pb::LocalVolume>,
    /// Newest first.
    pub removed: Vec<pb::RemovedVolume>,
    pub operations: Vec<pb::OperationStatus>,
    pub health: Vec<pb::BackupHealth>,
    /// Those of each stack, newest first.
    pub releases: Vec<pb::Release>,
    /// `None` for a repository that could not be read.
    pub backups: BTreeMap<Repository, Option<Listing>>,
    /// Whether a lost node has been missing since a restore of the cluster state.
    pub awaits_cluster_recovery: bool,
}

/// Returns the volume whose earlier data a volume keeps, if its name says so.
pub(super) fn replaced_volume(name: &str) -> Option<&str> {
    name.rsplit_once(REPLACED_INFIX).map(|(volume, _)| volume)
}

/// Whether tasks use this copy, or wait for it.
pub(super) fn is_in_use(location: &pb::VolumeLocation) -> bool {
    use Status::{Missing, Pinned, Primary};
    matches!(location.status(), Pinned | Primary | Missing)
}

impl Inventory {
    /// Returns the stacks to list that have services.
    pub(super) fn deployed_stacks(&self) -> BTreeSet<String> {
        let is_wanted = |stack: &String| self.project.as_ref().is_none_or(|one| one == stack);
        let stacks = self.overview.services.iter().map(|service| &service.stack);
        stacks.filter(|stack| !stack.is_empty() && is_wanted(stack)).cloned().collect()
    }

    /// Whether the project has services, volumes or backups.
    pub(super) fn knows_project(&self) -> bool {
        !self.deployed_stacks().is_empty()
            || !self.backups.is_empty()
            || self.own_volumes().next().is_some()
            || self.own_removed().next().is_some()
    }

    /// Returns the removed volumes to list.
    pub(super) fn own_removed(&self) -> impl Iterator<Item = &pb::RemovedVolume> {
        self.removed.iter().filter(|removed| self.includes(&removed.name))
    }

    /// Whether a volume is to be listed. One that nothing has mounted, such as a volume that only a
    /// target knows, belongs to the project that its name begins with.
    pub(super) fn includes(&self, name: &str) -> bool {
        let name = replaced_volume(name).unwrap_or(name);
        let Some(project) = &self.project else {
            // The repository without a volume is that of the cluster state.
            return !name.is_empty();
        };

        let users = self.volume(name).map(|volume| self.stacks_of(volume)).unwrap_or_default();
        if !users.is_empty() {
            return users.contains(project.as_str());
        }

        // The volume `shop_eu_data` is not of `shop` if there is a stack `shop_eu`.
        let is_prefix = |stack: &str| name.strip_prefix(stack).is_some_and(|n| n.starts_with('_'));
        let deployed = self.overview.services.iter().map(|service| service.stack.as_str());
        let mut stacks = deployed.chain(self.volumes.iter().flat_map(|one| self.stacks_of(one)));
        is_prefix(project) && !stacks.any(|stack| stack.len() > project.len() && is_prefix(stack))
    }

    /// Returns the stacks whose services mount a volume, or have done so.
    fn stacks_of<'a>(&'a self, volume: &'a pb::LocalVolume) -> BTreeSet<&'a str> {
        let services = self.overview.services.iter();
        let mounting = services.filter(|service| volume.services.contains(&service.name));
        let former = volume.former_writers.iter().map(|writer| writer.stack.as_str());
        mounting.map(|service| service.stack.as_str()).chain(former).collect()
    }

    pub(super) fn volume(&self, name: &str) -> Option<&pb::LocalVolume> {
        self.volumes.iter().find(|volume| volume.name == name)
    }

    /// Returns the volumes to list.
    pub(super) fn own_volumes(&self) -> impl Iterator<Item = &pb::LocalVolume> {
        self.volumes.iter().filter(|volume| self.includes(&volume.name))
    }

    /// Returns the names of the volumes to list that hold the data of a service.
    pub(super) fn volumes_in_use(&self) -> impl Iterator<Item = &str> {
        let holds_data = |volume: &&pb::LocalVolume| {
            !volume.services.is_empty() && volume.locations.iter().any(is_in_use)
        };
        self.own_volumes().filter(holds_data).map(|volume| volume.name.as_str())
    }

    /// Returns the nodes that are down with data in use, by their IDs.
    pub(super) fn lost_nodes(&self) -> BTreeMap<String, LostNode> {
        let mut lost = BTreeMap::new();
        for volume in self.own_volumes() {
            for location in volume.locations.iter().filter(|at| is_in_use(at) && !at.node_is_up) {
                let new = || LostNode { name: self.node_name(location), volumes: Vec::new() };
                let node = lost.entry(location.node_id.clone()).or_insert_with(new);
                node.volumes.push(volume.name.clone());
            }
        }
        lost
    }

    /// Returns the word for a node in a command. A host name may have passed to another machine.
    pub(super) fn node_name(&self, location: &pb::VolumeLocation) -> String {
        let named = self.overview.nodes.iter().filter(|node| node.name == location.hostname);
        let is_unique = named.map(|node| &node.id).eq([&location.node_id]);
        if is_unique { location.hostname.clone() } else { location.node_id.clone() }
    }
}

/// A node that is down or removed.
#[derive(Debug)]
pub(super) struct LostNode {
    /// The word for it in a command.
    pub name: String,
    /// The volumes whose current data it has.
    pub volumes: Vec<String>,
}
