//! Resolves the paths of a container to the places that store them, as an engine would.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use types::container::Mount;
use types::{ContainerSpec, ServiceMode, ServiceSpec};

use crate::project::{ENTRY_LABEL, EXIT_CODE_LABEL, Protection, Source, SourceKind};

/// The container of a task, or the one that a service specifies.
#[derive(Debug, Clone)]
pub(crate) struct Container {
    /// The name of the service in the file.
    pub service: String,
    pub is_job: bool,
    spec: ContainerSpec,
}

/// A directory on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Place {
    /// The name of a volume, or a host path.
    pub volume: String,
    subpath: PathBuf,
}

impl Place {
    pub(crate) fn contains(&self, other: &Self) -> bool {
        self.volume == other.volume && other.subpath.starts_with(&self.subpath)
    }

    fn of(mount: &Mount) -> Self {
        let subpath = mount.volume.as_ref().map(|options| PathBuf::from(&options.subpath));
        let volume = mount.host_path().unwrap_or(&mount.source).to_owned();
        Self { volume, subpath: subpath.unwrap_or_default() }
    }
}

impl Container {
    pub(crate) fn of(service: &ServiceSpec) -> Self {
        Self {
            service: service.annotations.name.trim_start_matches("shop_").to_owned(),
            is_job: matches!(service.mode, ServiceMode::ReplicatedJob { .. }),
            spec: service.task.container().cloned().unwrap_or_default(),
        }
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.spec.labels.contains_key(EXIT_CODE_LABEL)
    }

    pub(crate) fn is_one_off(&self) -> bool {
        self.service.contains("-run-")
    }

    /// Compares two containers without their protection, whose changes replace no task.
    pub(crate) fn runs_like(&self, other: &Self) -> bool {
        self.spec.image == other.spec.image
            && self.is_broken() == other.is_broken()
            && self.entries() == other.entries()
            && self.places() == other.places()
    }

    /// Returns the source of each target, according to the file that the container was made from.
    pub(crate) fn entries(&self) -> BTreeMap<PathBuf, Source> {
        let mut entries = BTreeMap::new();
        for (key, value) in &self.spec.labels {
            let Some(target) = key.strip_prefix(ENTRY_LABEL) else {
                continue;
            };

            // An anonymous volume belongs to one target of one service.
            let mut source = Source(value.clone());
            if source.kind() == SourceKind::AnonymousVolume {
                source = Source(format!("{value}/{}{target}", self.service));
            }
            entries.insert(PathBuf::from(target), source);
        }
        entries
    }

    /// Returns the place of each target that is really mounted for writing.
    pub(crate) fn places(&self) -> BTreeMap<PathBuf, Place> {
        self.writable_mounts()
            .map(|mount| (PathBuf::from(&mount.target), Place::of(mount)))
            .collect()
    }

    /// Returns the place that stores a path, which is in the innermost mount that contains it.
    pub(crate) fn resolve(&self, path: &Path) -> Option<Place> {
        let mut places = self.places();
        let target = path.ancestors().find(|ancestor| places.contains_key(*ancestor))?;

        let mut place = places.remove(target)?;
        place.subpath.extend(path.strip_prefix(target).ok()?);
        Some(place)
    }

    /// Returns whether the container can write to all of a place.
    pub(crate) fn reaches(&self, place: &Place) -> bool {
        self.places().values().any(|mounted| mounted.contains(place))
    }

    pub(crate) fn protects(&self, place: &Place, protection: Protection) -> bool {
        let (label, expected) = match protection {
            Protection::Backups => ("swarm.volume.backup.to", "offsite"),
            Protection::Exclusiveness => ("swarm.volume.exclusive", "true"),
        };

        self.writable_mounts()
            .filter(|mount| Place::of(mount).volume == place.volume)
            .filter_map(|mount| mount.volume.as_ref()?.labels.get(label))
            .any(|value| value == expected)
    }

    fn writable_mounts(&self) -> impl Iterator<Item = &Mount> {
        self.spec.mounts.iter().filter(|mount| !mount.readonly)
    }
}
