//! What a cluster already runs of a project, where that decides the form of a bind mount or a
//! network mode.
//!
//! A deploy must not give a running service other data than it has. A deployed service may
//! have a copy of a file from a directory that a service writes to, or a path of the node that lies
//! inside the project.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use types::claim::FormerWriter;
use types::container::{Mount, MountKind};
use types::naming::RESOLVE_STARTING_LABEL;
use types::seed::DIRECTORY_LABEL;
use types::{host_path, image_volume, shared_network};
use wire::api::task_spec::Runtime;
use wire::api::{ContainerSpec, ServiceSpec, mount, secret_reference};

use super::remembered::{Meanings, SOURCES_LABEL};
use crate::load::Project;

/// Paths of a node, by their paths in a container.
type PathsByTarget = BTreeMap<String, PathBuf>;

/// A secret that a service has in a small directory, whose files are mounted one by one.
#[derive(Debug, Clone)]
pub(super) struct SecretInDirectory {
    /// Its name, without the version.
    pub name: String,
    /// Its path in the container.
    pub target: String,
    /// Its path in the directory.
    pub inside: PathBuf,
    pub is_world_readable: bool,
}

/// The mounts and network modes of a project's deployed services.
#[derive(Debug, Clone, Default)]
pub(crate) struct Deployed {
    /// The paths of nodes that a service writes to.
    written: BTreeSet<PathBuf>,
    /// The names of the secrets and configs that services use, without their versions.
    files: BTreeSet<String>,
    /// Those of them that stay copies even if their mount has `:rw`.
    lasting_copies: BTreeSet<String>,
    /// The secrets in directories, by the names of their services.
    secrets_in_directories: BTreeMap<String, Vec<SecretInDirectory>>,
    /// The volumes of project paths that services mount, with those paths.
    roots: BTreeMap<String, PathBuf>,
    /// The project paths whose volumes exist, but are not mounted.
    unmounted_roots: Vec<PathBuf>,
    /// The names of the volumes that nodes have.
    volumes: BTreeSet<String>,
    /// The directories at which nodes have mounted network file systems.
    network_mounts: Vec<String>,
    /// The content of the services' [`SOURCES_LABEL`].
    meanings: Meanings,
    /// The host paths of the services without that label, by the names of the services.
    unlabelled: BTreeMap<String, PathsByTarget>,
    /// The services that have joined another's network namespace.
    members: BTreeSet<String>,
}

impl Project {
    /// Tells the conversion which services of the project the cluster has.
    pub fn set_deployed(&mut self, services: &[&ServiceSpec]) {
        let mut deployed = Deployed::default();
        for spec in services {
            let Some(container) = container_of(spec) else {
                continue;
            };
            let mode = container.labels.get(shared_network::LABEL);
            if mode.is_some_and(|mode| mode != shared_network::SHAREABLE) {
                deployed.members.extend(spec.annotations.iter().map(|a| a.name.clone()));
            }
            deployed.add_sources(spec, container);
        }
        self.deployed = deployed;
    }

    /// Tells the conversion which volumes the nodes have. It must follow [`Self::set_deployed`].
    pub fn set_volumes(&mut self, names: BTreeSet<String>) {
        self.deployed.unmounted_roots = names
            .iter()
            .filter(|name| !self.deployed.mounts_volume(name))
            .filter_map(|name| super::roots::root_named(self, name))
            .collect();
        self.deployed.volumes = names;
    }

    /// Tells the conversion where nodes have mounted network file systems. It must follow
    /// [`Self::set_deployed`].
    pub fn set_network_mounts(&mut self, directories: Vec<String>) {
        self.deployed.network_mounts = directories;
    }

    /// Tells the conversion how services that are gone have used those volumes. It must follow
    /// [`Self::set_volumes`]. What a deployed service says takes precedence.
    pub fn set_former_writers(&mut self, writers: Vec<FormerWriter>) {
        let deployed = &mut self.deployed;
        for writer in writers.into_iter().filter(|writer| writer.stack == self.name) {
            if let Some(root) = writer.source.strip_prefix("./") {
                deployed.unmounted_roots.push(root.into());
                if !writer.host_path.is_empty() && !root.starts_with("../") {
                    deployed.meanings.entry(writer.host_path).or_insert(writer.source);
                }
            } else if !writer.host_path.is_empty() {
                deployed.written.insert(PathBuf::from(&writer.host_path));
                deployed.meanings.entry(writer.source).or_insert(writer.host_path);
            }
        }
    }
}

pub(super) fn container_of(spec: &ServiceSpec) -> Option<&ContainerSpec> {
    match spec.task.as_ref()?.runtime.as_ref()? {
        Runtime::Container(container) => Some(container),
        _ => None,
    }
}

/// Returns the names of a container's secrets and configs, without their versions.
pub(super) fn file_names(container: &ContainerSpec) -> impl Iterator<Item = &str> {
    let secrets = container.secrets.iter().map(|secret| secret.secret_name.as_str());
    let configs = container.configs.iter().map(|config| config.config_name.as_str());
    secrets.chain(configs).map(without_version)
}

fn without_version(name: &str) -> &str {
    name.split_once(".v").map_or(name, |(stem, _)| stem)
}

/// Returns the secrets on top of the empty tmpfs with which a small directory begins.
fn secrets_in_directories(container: &ContainerSpec) -> Vec<SecretInDirectory> {
    let mut found = Vec::new();
    for directory in container.mounts.iter().filter(|m| m.r#type() == mount::Type::Tmpfs) {
        for secret in &container.secrets {
            if let Some(secret_reference::Target::File(file)) = &secret.target
                && let Ok(inside) = Path::new(&file.name).strip_prefix(&directory.target)
            {
                found.push(SecretInDirectory {
                    name: without_version(&secret.secret_name).to_owned(),
                    target: file.name.clone(),
                    inside: inside.to_owned(),
                    is_world_readable: file.mode & 0o004 != 0,
                });
            }
        }
    }
    found
}

/// Returns the paths of its node that a container writes to.
pub(super) fn written_paths(container: &ContainerSpec) -> PathsByTarget {
    container
        .mounts
        .iter()
        .filter(|mount| !mount.readonly)
        .filter_map(|mount| Mount::try_from(mount.clone()).ok())
        .filter_map(|mount| Some((mount.target.clone(), node_path(mount)?)))
        .collect()
}

fn node_path(mount: Mount) -> Option<PathBuf> {
    match mount.kind {
        MountKind::Bind => Some(mount.source.into()),
        _ => mount.original_bind().map(|bind| bind.source.into()),
    }
}

impl Deployed {
    fn add_sources(&mut self, spec: &ServiceSpec, container: &ContainerSpec) {
        let annotations = spec.annotations.clone().unwrap_or_default();
        let label = annotations.labels.get(SOURCES_LABEL);
        let meanings: Meanings =
            label.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();

        // A release that sets these labels has made a copy only of a file that lacked `:rw`. A
        // scheduled job has only the second one.
        let predates_written_files = !container.labels.contains_key(image_volume::LABEL)
            && !annotations.labels.contains_key(RESOLVE_STARTING_LABEL);
        for name in file_names(container) {
            self.files.insert(name.to_owned());
            if predates_written_files || meanings.values().any(|meaning| meaning == name) {
                self.lasting_copies.insert(name.to_owned());
            }
        }

        for mount in &container.mounts {
            let shown =
                mount.volume_options.as_ref().and_then(|volume| volume.labels.get(DIRECTORY_LABEL));
            if let Some(root) = shown.and_then(|shown| shown.strip_prefix("./")) {
                self.roots.insert(mount.source.clone(), root.into());
            }
        }

        let secrets = secrets_in_directories(container);
        self.secrets_in_directories.insert(annotations.name.clone(), secrets);

        let paths = written_paths(container);
        self.written.extend(paths.values().cloned());
        self.meanings.extend(meanings);
        if label.is_none() {
            self.unlabelled.insert(annotations.name, paths);
        }
    }

    /// Returns the secrets that the service with this name in the cluster has in directories.
    pub(super) fn secrets_in_directories(&self, service: &str) -> &[SecretInDirectory] {
        self.secrets_in_directories.get(service).map_or(&[], Vec::as_slice)
    }

    /// Returns the project paths that have volumes.
    pub(super) fn roots(&self) -> impl Iterator<Item = &PathBuf> {
        self.roots.values().chain(&self.unmounted_roots)
    }

    /// Returns whether a service mounts the volume of a project path.
    pub(super) fn mounts_volume(&self, name: &str) -> bool {
        self.roots.contains_key(name)
    }

    /// Returns whether the volume of a project path is mounted, or exists on a node.
    pub(crate) fn has_volume(&self, name: &str) -> bool {
        self.mounts_volume(name) || self.volumes.contains(name)
    }

    /// Returns whether a converted host path is on a network file system. One that already has a
    /// volume does not count, because its claim and its backups would end.
    pub(super) fn is_network_path(&self, mount: &Mount) -> bool {
        let is_mounted =
            |path: &str| self.network_mounts.iter().any(|outer| host_path::contains(outer, path));
        mount.host_path().is_some_and(is_mounted) && !self.has_volume(&mount.source)
    }

    /// Returns the remembered sources whose host paths a service still writes to.
    pub(super) fn labelled_paths(&self) -> Meanings {
        let mut meanings = self.meanings.clone();
        meanings.retain(|_, path| self.written.contains(Path::new(path)));
        meanings
    }

    /// Returns the path in the project that an absolute source, or one above it, has stood for.
    pub(super) fn project_path(&self, source: &Path) -> Option<PathBuf> {
        // In reverse order, a path comes before those above it.
        self.meanings.iter().rev().find_map(|(known, meaning)| {
            let inside = source.strip_prefix(known).ok().filter(|_| known.starts_with('/'))?;
            Some(Path::new(meaning.strip_prefix("./")?).iter().chain(inside).collect())
        })
    }

    /// Returns the host path that a service without remembered sources writes to at `target`.
    pub(super) fn unlabelled_path(&self, service: &str, target: &str) -> Option<&PathBuf> {
        self.unlabelled.get(service)?.get(target)
    }

    /// Returns whether the file with this name in the cluster stays a copy although it has `:rw`.
    pub(super) fn is_lasting_copy(&self, name: &str) -> bool {
        self.lasting_copies.contains(name) && !self.mounts_volume(name)
    }

    /// Whether the service with this name in the cluster is in another's network namespace.
    pub(crate) fn is_member(&self, service: &str) -> bool {
        self.members.contains(service)
    }

    /// Whether a deployed service has data at, above or below this path of its node. A directory
    /// above the project does not count, because tools that manage a machine mount `/`.
    pub(super) fn has_data_at(&self, path: &Path, project_dir: &Path) -> bool {
        let is_above =
            |written: &Path| path.starts_with(written) && written.starts_with(project_dir);
        let mut all = self.written.iter();
        all.any(|written| written.starts_with(path) || is_above(written))
    }

    /// Whether the file with this name in the cluster stays a read-only copy, even in a directory
    /// that a service writes to.
    pub(super) fn copies(&self, name: &str) -> bool {
        self.files.contains(name)
    }
}
