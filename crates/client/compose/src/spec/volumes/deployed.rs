//! What a cluster already runs of a project, where that decides the form of a bind mount or a
//! network mode.
//!
//! A deploy must not give a running service other data than it has. Earlier releases copied a
//! file even from a directory that a service writes to, and took every absolute path for a path
//! of the node.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use types::container::{Mount, MountKind};
use types::shared_network;
use wire::api::ServiceSpec;
use wire::api::task_spec::Runtime;

use crate::load::Project;

/// The mounts and network modes of a project's deployed services.
#[derive(Debug, Clone, Default)]
pub(crate) struct Deployed {
    /// The paths of nodes that a service writes to.
    written: BTreeSet<PathBuf>,
    /// The names of the secrets and configs that services use, without their versions.
    files: BTreeSet<String>,
    /// The services that have joined another's network namespace.
    members: BTreeSet<String>,
    /// Whether the feature level predates shared network namespaces.
    shares_no_networks: bool,
    /// Whether the feature level predates mounts of a file in a written directory.
    copies_all_files: bool,
}

impl Project {
    /// Tells the conversion which services of the project the cluster has, and its feature level.
    pub fn set_deployed(&mut self, services: &[&ServiceSpec], level: u32) {
        let mut deployed = Deployed {
            copies_all_files: level < types::level::STORED_CONTENT,
            shares_no_networks: level < types::level::SHARED_NETWORKS,
            ..Deployed::default()
        };
        for spec in services {
            let runtime = spec.task.as_ref().and_then(|task| task.runtime.as_ref());
            let Some(Runtime::Container(container)) = runtime else {
                continue;
            };
            let mode = container.labels.get(shared_network::LABEL);
            if mode.is_some_and(|mode| mode != shared_network::SHAREABLE) {
                deployed.members.extend(spec.annotations.iter().map(|a| a.name.clone()));
            }
            let secrets = container.secrets.iter().map(|secret| &secret.secret_name);
            let names = secrets.chain(container.configs.iter().map(|config| &config.config_name));
            let unversioned = names.map(|name| name.split_once(".v").map_or(&**name, |n| n.0));
            deployed.files.extend(unversioned.map(str::to_owned));
            let mounts = container.mounts.iter().filter(|mount| !mount.readonly);
            let mounts = mounts.filter_map(|mount| Mount::try_from(mount.clone()).ok());
            deployed.written.extend(mounts.filter_map(node_path));
        }
        self.deployed = deployed;
    }
}

fn node_path(mount: Mount) -> Option<PathBuf> {
    match mount.kind {
        MountKind::Bind => Some(mount.source.into()),
        _ => mount.original_bind().map(|bind| bind.source.into()),
    }
}

impl Deployed {
    /// Whether the cluster lets services share a network namespace.
    pub(crate) fn can_share(&self) -> bool {
        !self.shares_no_networks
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
        self.copies_all_files || self.files.contains(name)
    }
}
