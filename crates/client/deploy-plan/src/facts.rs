//! The questions that the planner asks. No answer changes what the cluster runs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use compose::{FileKind, Obstacle, Seed, SeedSize};
use docker_cli::spec::image::Pinned;
use types::{Node, Timestamp};
use wire::api::{Network, SecretReference, Service, Task};
use wire::swarm::v1::proposed_change::Change;
use wire::swarm::v1::{
    CheckChangesResponse, ListReleasesResponse, OperationStatus, ServiceProgress, VolumeLocation,
};

use crate::{AnonymousMount, Detail, File, Lookup, NewVolume, Probes, Request, Result, Volumes};

/// Whom the planner can ask.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// The cluster, with its nodes, registries and backup targets.
    pub cluster: &'a dyn Cluster,
    /// The machine that has the project's files.
    pub machine: &'a dyn Machine,
}

/// Questions about the cluster. One that returns no [`Result`] must not fail a deploy.
pub trait Cluster {
    /// Returns the services of a stack, without the jobs of one-off commands.
    fn services(&self, stack: &str) -> Result<Vec<Service>>;

    /// Returns the service with exactly this name, in any stack.
    fn service(&self, name: &str) -> Result<Option<Service>>;

    /// Returns the tasks of a service.
    fn tasks(&self, service: &Service, detail: Detail) -> Result<Vec<Task>>;

    /// Returns how far the tasks of a service are, if the manager reports it.
    fn progress(&self, service: &Service) -> Option<ServiceProgress>;

    /// Returns the releases of a stack, newest first, and what the leader knows of its settings.
    fn releases(&self, stack: &str) -> Result<ListReleasesResponse>;

    /// Returns the network with exactly this name.
    fn network(&self, name: &str) -> Result<Option<Network>>;

    /// Returns the network that a user means by a name or an ID.
    fn external_network(&self, name: &str) -> Result<Option<Network>>;

    /// Returns the ID of a secret or config, and fails if there is none.
    fn external_file(&self, kind: FileKind, name: &str) -> Result<String>;

    /// Returns the secrets or configs whose names begin with a prefix.
    fn files(&self, kind: FileKind, prefix: &str) -> Result<Vec<StoredFile>>;

    /// Returns whether the secret or config with an ID has the value of `file`.
    fn has_value(&self, id: &str, file: &File) -> Result<bool>;

    /// Returns the nodes that can run tasks.
    fn nodes(&self) -> Result<Vec<Node>>;

    /// Returns the feature level of the cluster.
    fn feature_level(&self) -> Result<u32>;

    /// Returns what the leader would say to these changes.
    fn check(&self, changes: Vec<Change>) -> Result<CheckChangesResponse>;

    /// Returns the services of a stack for which `compose pull` has found a newer image.
    fn pulled(&self, stack: &str) -> Result<BTreeSet<String>>;

    /// Returns the image for each lookup, in order.
    fn images(&self, request: &Request, lookups: &[Lookup]) -> Result<Vec<Pinned>>;

    /// Returns whether a registry confirms a reference.
    fn is_in_registry(&self, reference: &str, with_login: bool) -> bool;

    /// Returns all volumes.
    fn volumes(&self) -> Result<Volumes>;

    /// Returns the anonymous volumes in a task's container, or `None` if its node does not tell.
    fn anonymous_mounts(&self, task: &Task) -> Option<Vec<AnonymousMount>>;

    /// Returns the host path that a node's copy of a volume binds, if the node names one.
    fn volume_device(&self, volume: &str, copy: &VolumeLocation) -> Option<String>;

    /// Returns what each node has at each path.
    fn probe(&self, nodes: &[Node], paths: &[&str]) -> Probes;

    /// Returns the names of the nodes on which Docker Compose runs a project.
    fn compose_nodes(&self, project: &str) -> Vec<String>;

    /// Returns the backup target of the volumes that name none. A deployer may not ask for it.
    fn default_target(&self) -> Option<String>;

    /// Returns the volumes of which a target has backups.
    fn target_volumes(&self, target: &str) -> Search<TargetVolumes>;

    /// Returns the backups under the name of each volume, in order.
    fn backups(&self, volumes: &[NewVolume]) -> Vec<Search<OperationStatus>>;

    /// Compares a source with what was last sent to its volume. `secrets` hold the content that the
    /// volume began with.
    fn source_change(
        &self,
        stack: &str,
        seed: &Seed,
        secrets: &[SecretReference],
    ) -> Result<SourceChange>;

    /// Returns whether a source has an edit that was neither sent nor left out on purpose.
    fn has_new_edits(&self, seed: &Seed) -> Result<bool>;

    /// Finds an archive of a source that the managers still have. The tickets that are `deployed`
    /// come first. With `keeps_owners`, one of them also fits if only its owners differ.
    fn archive(
        &self,
        seed: &Seed,
        deployed: &BTreeSet<String>,
        keeps_owners: bool,
    ) -> Result<Option<Archive>>;
}

/// Questions about the machine that deploys.
pub trait Machine {
    /// Returns the time, for the ages in messages.
    fn now(&self) -> Timestamp;

    /// Returns the user's login for the registry of an image.
    fn login(&self, image: &str) -> Result<Option<String>>;

    /// Returns whether there is a file, or a directory with content, at a path.
    fn has_data(&self, path: &str) -> bool;

    /// Returns whether a source is a directory.
    fn is_directory(&self, seed: &Seed) -> bool;

    /// See [`Seed::size`].
    fn size(&self, seed: &Seed) -> io::Result<SeedSize>;

    /// See [`Seed::warnings`].
    fn warnings(&self, seed: &Seed) -> Vec<String>;

    /// See [`Seed::obstacles`].
    fn obstacles(&self, seed: &Seed) -> io::Result<Vec<Obstacle>>;

    /// See [`Seed::parts`].
    fn parts(&self, seed: &Seed, stack: &str) -> io::Result<Vec<compose::File>>;

    /// Chooses the key for a new archive of a source, and returns the name of its ticket.
    fn new_ticket(&self, seed: &Seed) -> io::Result<String>;
}

/// A secret or config that the cluster has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredFile {
    /// Its ID.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
}

/// The answer of a backup target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Search<T> {
    /// What the target has.
    Found(T),
    /// The user may not ask.
    Denied,
    /// Why there is no answer.
    Failed(String),
}

/// The volumes of which a target has backups.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TargetVolumes {
    /// Their names.
    pub names: Vec<String>,
    /// Why the list is incomplete, if it is.
    pub gap: Option<String>,
}

/// How a source differs from what was last sent to its volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceChange {
    /// It has the same files.
    None,
    /// The project no longer has any of the files, as in a checkout without the data.
    Emptied,
    /// It has other files.
    Edited,
    /// There is nothing to compare it with, or it cannot be read.
    Unknown,
}

/// An archive of a source that the managers have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Archive {
    /// The ID of its ticket.
    pub id: String,
    /// The name of its ticket.
    pub name: String,
    /// Whether it gives a private file a different owner from the source.
    pub has_other_owner: bool,
    /// What the leader says about the copies of the archive.
    pub warning: Option<String>,
}
