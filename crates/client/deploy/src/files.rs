//! The secrets and configs of a stack. They are immutable, so a new value creates a new version:
//! `NAME`, `NAME.v2`, `NAME.v3`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use compose::FileKind;
use docker_cli::parse::filter::Filters;
use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::out;
use manager_client::secret_config::{Entry, Kind, NewEntry};
use types::release::{PROJECT_FILE_LABEL, VERSION_LABEL};
use wire::api::Service;
use wire::api::task_spec::Runtime;
use wire::swarm::v1::proposed_change::Change;

/// A secret or config that the stack declares.
pub(crate) struct File {
    pub kind: Kind,
    /// The name that services refer to.
    pub declared: String,
    /// The object to create, with its versioned name.
    pub new: NewEntry,
    has_fixed_name: bool,
    /// The existing object that has the same value, if any.
    pub found: Option<Entry>,
    /// The archive to upload, if this secret is a ticket, which holds an archive's encryption key.
    pub upload: Option<crate::seeds::Upload>,
}

impl File {
    pub(crate) fn new(file: &compose::File) -> Self {
        let mut labels = file.labels.clone();
        if file.is_project_file {
            labels.insert(PROJECT_FILE_LABEL.to_owned(), "true".to_owned());
        }

        Self {
            kind: kind(file.kind),
            declared: file.name.clone(),
            new: NewEntry {
                name: file.name.clone(),
                labels,
                data: file.data.clone(),
                templating: file.template_driver.clone(),
            },
            has_fixed_name: file.has_fixed_name,
            found: None,
            upload: None,
        }
    }

    /// Reuses a version with the same value if a deployed service uses it or it is the newest, and
    /// otherwise chooses the next version.
    pub(crate) async fn choose_version(
        &mut self,
        client: &Client,
        deployed: &BTreeMap<String, Service>,
    ) -> Result<()> {
        let filters = Filters::parse(&[format!("name={}", self.declared)], &["name"])?;
        let listed = self.kind.list(client, &filters).await?.into_iter();
        let mut versions: Vec<_> =
            listed.filter_map(|entry| Some((self.version_of(&entry)?, entry))).collect();
        let Some(newest) = versions.iter().map(|(version, _)| *version).max() else {
            return Ok(());
        };

        // After a rollback, the services use an earlier version than the newest.
        let is_used = |entry: &Entry| deployed.values().any(|service| uses(service, &entry.id));
        versions.retain(|(version, entry)| *version == newest || is_used(entry));
        versions.sort_by_key(|(version, entry)| Reverse((is_used(entry), *version)));
        for (_, entry) in versions {
            self.new.name.clone_from(&entry.name);
            if self.kind.has_value(client, &entry.id, &self.new).await? {
                self.found = Some(entry);
                break;
            }
        }

        let kind = self.kind.name();
        let name = &self.declared;
        if self.found.is_none() {
            if self.has_fixed_name {
                return Err(CliError::Failed(format!(
                    "{kind} {name} exists with another value: create another {kind} by changing \
                     its `name`, or leave `name` out to have versions numbered; nothing was changed"
                )));
            }
            self.new.name = format!("{name}.v{}", u64::from(newest) + 1);
        }
        if self.new.name != *name {
            self.new.labels.insert(VERSION_LABEL.to_owned(), name.clone());
        }
        Ok(())
    }

    /// Returns which version of this file an existing object is, or `None` if it is unrelated.
    fn version_of(&self, entry: &Entry) -> Option<u32> {
        match entry.name.strip_prefix(&self.declared)? {
            "" => Some(1),
            _ if self.has_fixed_name || !entry.labels.contains_key(VERSION_LABEL) => None,
            suffix => suffix.strip_prefix(".v")?.parse().ok(),
        }
    }

    /// Creates the object unless it exists, and returns its ID.
    pub(crate) async fn ensure_exists(&self, client: &Client) -> Result<String> {
        if let Some(found) = &self.found {
            self.kind.relabel(client, found, &self.new).await?;
            return Ok(found.id.clone());
        }
        let id = match &self.upload {
            Some(upload) => upload.send(client, &self.new).await?,
            None => self.kind.create(client, &self.new).await?,
        };
        out::print(&format!("created {} {}", self.kind.name(), self.new.name))?;
        Ok(id)
    }
}

/// Whether the current spec of a service refers to the secret or config with this ID.
pub(crate) fn uses(service: &Service, id: &str) -> bool {
    let task = service.spec.as_ref().and_then(|spec| spec.task.as_ref());
    let Some(Runtime::Container(container)) = task.and_then(|task| task.runtime.as_ref()) else {
        return false;
    };
    container.secrets.iter().any(|reference| reference.secret_id == id)
        || container.configs.iter().any(|reference| reference.config_id == id)
}

pub(crate) fn kind(kind: FileKind) -> Kind {
    match kind {
        FileKind::Secret => Kind::Secret,
        FileKind::Config => Kind::Config,
    }
}

/// Returns the change that creates a secret or config.
pub(crate) fn change(kind: Kind, new: &NewEntry) -> Change {
    match kind {
        Kind::Secret => Change::Secret(new.secret()),
        Kind::Config => Change::Config(new.config()),
    }
}
