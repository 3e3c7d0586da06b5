//! The secrets and configs of a stack. They are immutable, so a new value creates a new version:
//! `NAME`, `NAME.v2`, `NAME.v3`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use compose::{FileKind, Stack};
use types::release::{PROJECT_FILE_LABEL, VERSION_LABEL};
use wire::api::{Annotations, ConfigSpec, Driver, SecretSpec, Service, ServiceSpec};
use wire::swarm::v1::proposed_change::Change;

use crate::existing::Existing;
use crate::spec::{PLACEHOLDER_ID, container, edit_file_references};
use crate::{Cluster, Error, Result, StoredFile};

/// A secret or config that a deploy creates, or finds with the same value.
#[derive(Clone)]
pub struct File {
    /// Whether it is a secret or a config.
    pub kind: FileKind,
    /// The name of this version.
    pub name: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its value. That of a ticket is known only when its archive is sent.
    pub data: Vec<u8>,
    /// The template language of the value.
    pub templating: Option<String>,
    /// The existing object that has the same value, if any.
    pub stored: Option<StoredFile>,
    /// The name by which the files refer to it.
    declared: String,
}

impl File {
    /// Returns the first version of a file.
    pub(crate) fn new(file: &compose::File) -> Self {
        let mut labels = file.labels.clone();
        if file.is_project_file {
            labels.insert(PROJECT_FILE_LABEL.to_owned(), true.to_string());
        }

        Self {
            kind: file.kind,
            name: file.name.clone(),
            labels,
            data: file.data.clone(),
            templating: file.template_driver.clone(),
            stored: None,
            declared: file.name.clone(),
        }
    }

    /// Returns a file that stands for an external one.
    pub(crate) fn placeholder(kind: FileKind, name: &str) -> Self {
        Self {
            kind,
            name: name.to_owned(),
            labels: BTreeMap::new(),
            data: vec![0],
            templating: None,
            stored: None,
            declared: name.to_owned(),
        }
    }

    /// Reuses a version with the same value if a deployed service uses it or it is the newest, and
    /// otherwise chooses the next version.
    fn choose_version(
        source: &compose::File,
        deployed: &[&ServiceSpec],
        cluster: &dyn Cluster,
    ) -> Result<Self> {
        let mut file = Self::new(source);
        let listed = cluster.files(source.kind, &source.name)?.into_iter();
        let mut versions: Vec<_> =
            listed.filter_map(|stored| Some((version_of(source, &stored)?, stored))).collect();
        let Some(newest) = versions.iter().map(|(version, _)| *version).max() else {
            return Ok(file);
        };

        // After a rollback, the services use an earlier version than the newest.
        let is_used = |stored: &StoredFile| deployed.iter().any(|spec| uses(spec, &stored.id));
        versions.retain(|(version, stored)| *version == newest || is_used(stored));
        versions.sort_by_key(|(version, stored)| Reverse((is_used(stored), *version)));
        for (_, stored) in versions {
            file.name.clone_from(&stored.name);
            if cluster.has_value(&stored.id, &file)? {
                file.stored = Some(stored);
                break;
            }
        }

        let kind = source.kind.name();
        let name = &source.name;
        if file.stored.is_none() {
            if source.has_fixed_name {
                return Err(Error::Refused(format!(
                    "{kind} {name} exists with another value: create another {kind} by changing \
                     its `name`, or leave `name` out to have versions numbered; nothing was changed"
                )));
            }
            file.name = format!("{name}.v{}", u64::from(newest) + 1);
        }
        if file.name != *name {
            file.labels.insert(VERSION_LABEL.to_owned(), name.clone());
        }
        Ok(file)
    }

    /// Returns the change that creates the file, or gives it its labels.
    pub fn change(&self) -> Change {
        let annotations = Some(Annotations {
            name: self.name.clone(),
            labels: self.labels.clone(),
            ..Annotations::default()
        });
        let data = self.data.clone().into();
        let templating = self.templating.clone().map(|name| Driver { name, ..Driver::default() });

        match self.kind {
            FileKind::Secret => {
                Change::Secret(SecretSpec { annotations, data, templating, driver: None })
            }
            FileKind::Config => Change::Config(ConfigSpec { annotations, data, templating }),
        }
    }
}

/// Returns which version of a file an existing object is, or `None` if it is unrelated.
fn version_of(source: &compose::File, stored: &StoredFile) -> Option<u32> {
    let suffix = stored.name.strip_prefix(&source.name)?;
    if suffix.is_empty() {
        return Some(1);
    }
    if source.has_fixed_name || !stored.labels.contains_key(VERSION_LABEL) {
        return None;
    }
    suffix.strip_prefix(".v")?.parse().ok()
}

/// Whether a spec refers to the secret or config with this ID.
fn uses(spec: &ServiceSpec, id: &str) -> bool {
    container(spec).is_some_and(|container| {
        container.secrets.iter().any(|reference| reference.secret_id == id)
            || container.configs.iter().any(|reference| reference.config_id == id)
    })
}

/// All secrets and configs that the services of a stack refer to.
#[derive(Default)]
pub(crate) struct Files {
    /// Those that the deploy creates unless they exist.
    pub declared: Vec<File>,
    /// The IDs of those that exist, by the names that the specs of the stack use.
    ids: BTreeMap<(FileKind, String), String>,
}

impl Files {
    /// Fails if an external file is missing, or one with a fixed name has another value.
    pub(crate) fn look_up(
        stack: &Stack,
        existing: &Existing,
        cluster: &dyn Cluster,
    ) -> Result<Self> {
        let mut external: BTreeSet<_> =
            stack.services.iter().flat_map(compose::Service::files).collect();
        for file in &stack.files {
            external.remove(&(file.kind, file.name.as_str()));
        }

        let mut files = Self::default();
        for (kind, name) in external {
            files.note_existing(kind, name, cluster.external_file(kind, name)?);
        }
        let deployed = existing.specs();
        for source in &stack.files {
            files.declare(source, &deployed, cluster)?;
        }
        Ok(files)
    }

    /// Adds a file, in the version that has its value.
    pub(crate) fn declare(
        &mut self,
        source: &compose::File,
        deployed: &[&ServiceSpec],
        cluster: &dyn Cluster,
    ) -> Result<()> {
        let file = File::choose_version(source, deployed, cluster)?;
        if let Some(stored) = &file.stored {
            self.note_existing(file.kind, &file.declared, stored.id.clone());
        }
        self.declared.push(file);
        Ok(())
    }

    pub(crate) fn note_existing(&mut self, kind: FileKind, name: &str, id: String) {
        self.ids.insert((kind, name.to_owned()), id);
    }

    pub(crate) fn id(&self, kind: FileKind, name: &str) -> Option<&str> {
        self.ids.get(&(kind, name.to_owned())).map(String::as_str)
    }

    /// Gives the references of a spec their IDs and the names of their versions.
    pub(crate) fn bind(&self, spec: &mut ServiceSpec) {
        edit_file_references(spec, |kind, name, id| {
            self.id(kind, name).unwrap_or(PLACEHOLDER_ID).clone_into(id);

            let mut declared = self.declared.iter();
            if let Some(file) = declared.find(|file| file.kind == kind && file.declared == *name) {
                name.clone_from(&file.name);
            }
        });
    }
}

/// Returns whether a deployed service lacks the current value of a secret or config that the stack
/// declares for it.
///
/// # Errors
/// If a question gets no answer.
pub fn has_edited_files(
    stack: &Stack,
    declared: &compose::Service,
    deployed: &Service,
    cluster: &dyn Cluster,
) -> Result<bool> {
    let specs: Vec<_> = deployed.spec.iter().collect();
    let used = declared.files();

    for source in stack.files.iter().filter(|file| used.contains(&(file.kind, &file.name))) {
        let stored = File::choose_version(source, &specs, cluster)?.stored;
        if !stored.is_some_and(|version| specs.iter().any(|spec| uses(spec, &version.id))) {
            return Ok(true);
        }
    }
    Ok(false)
}
