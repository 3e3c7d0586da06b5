//! Secrets and configs of a stack. Their values cannot change, so another value is another version:
//! `NAME`, `NAME.v2`, `NAME.v3`.

use compose::FileKind;
use docker_cli::parse::filter::Filters;
use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::out;
use manager_client::payload::{Entry, Kind, New};
use wire::swarm::v1::proposed_change::Change;

/// Tells a later version from an object that somebody named like one.
const VERSION_LABEL: &str = "swarmctl.version-of";

/// A secret or config that is to be there.
pub(crate) struct File {
    pub kind: Kind,
    /// The name by which services ask for it.
    pub declared: String,
    /// Under the name of its version.
    pub new: New,
    has_fixed_name: bool,
    /// The one in the cluster that has this value.
    pub found: Option<Entry>,
}

impl File {
    pub(crate) fn new(file: &compose::File) -> Self {
        Self {
            kind: kind(file.kind),
            declared: file.name.clone(),
            new: New {
                name: file.name.clone(),
                labels: file.labels.clone(),
                data: file.data.clone(),
                driver: None,
                templating: file.template_driver.clone(),
            },
            has_fixed_name: file.has_fixed_name,
            found: None,
        }
    }

    /// Settles on the newest version if it has this value, else on the next one.
    pub(crate) async fn choose_version(&mut self, client: &Client) -> Result<()> {
        let filters = Filters::parse(&[format!("name={}", self.declared)], &["name"])?;
        let listed = self.kind.list(client, &filters).await?.into_iter();
        let versions = listed.filter_map(|entry| Some((self.version_of(&entry)?, entry)));
        let Some((version, newest)) = versions.max_by_key(|(version, _)| *version) else {
            return Ok(());
        };
        self.new.name.clone_from(&newest.name);
        let (kind, name) = (self.kind.name(), &self.declared);
        if self.kind.has_value(client, &newest, &self.new).await? {
            self.found = Some(newest);
        } else if self.has_fixed_name {
            return Err(CliError::Failed(format!(
                "{kind} {name} exists with another value: create another {kind} by changing its \
                 `name`, or leave `name` out to have versions numbered; nothing was changed"
            )));
        } else {
            self.new.name = format!("{name}.v{}", u64::from(version) + 1);
        }
        if self.new.name != *name {
            self.new
                .labels
                .insert(VERSION_LABEL.to_owned(), name.clone());
        }
        Ok(())
    }

    fn version_of(&self, entry: &Entry) -> Option<u32> {
        match entry.name.strip_prefix(&self.declared)? {
            "" => Some(1),
            _ if self.has_fixed_name || !entry.labels.contains_key(VERSION_LABEL) => None,
            suffix => suffix.strip_prefix(".v")?.parse().ok(),
        }
    }

    /// Creates it unless it is there, and returns its id.
    pub(crate) async fn make(&self, client: &Client) -> Result<String> {
        if let Some(found) = &self.found {
            self.kind.relabel(client, found, &self.new).await?;
            return Ok(found.id.clone());
        }
        let id = self.kind.create(client, &self.new).await?;
        out::print(&format!("created {} {}", self.kind.name(), self.new.name))?;
        Ok(id)
    }
}

pub(crate) fn kind(kind: FileKind) -> Kind {
    match kind {
        FileKind::Secret => Kind::Secret,
        FileKind::Config => Kind::Config,
    }
}

/// The change that makes a secret or config.
pub(crate) fn change(kind: Kind, new: &New) -> Change {
    match kind {
        Kind::Secret => Change::Secret(new.secret()),
        Kind::Config => Change::Config(new.config()),
    }
}
