//! Secrets and configs of a stack. Their values cannot change, so another value is another version:
//! `NAME`, `NAME.v2`, `NAME.v3`.

use compose::{FileDeclaration, Source};

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::out;
use crate::parse::filter::Filters;
use crate::parse::keyed;
use crate::payload::{self, Entry, Kind, New};

/// Tells a later version from an object that somebody named like one.
const VERSION_LABEL: &str = "swarmctl.version-of";

/// A secret or config that is to be there.
pub(super) struct File {
    pub kind: Kind,
    /// The name by which services ask for it.
    pub declared: String,
    /// Under the name of its version.
    pub new: New,
    has_fixed_name: bool,
    /// The one in the cluster that has this value.
    found: Option<Entry>,
}

impl File {
    /// Reads the value.
    pub(super) fn read(kind: Kind, file: &FileDeclaration) -> Result<Self> {
        Ok(Self {
            kind,
            declared: file.name.clone(),
            new: value(file)?,
            has_fixed_name: file.has_fixed_name,
            found: None,
        })
    }

    /// Settles on the newest version if it has this value, else on the next one.
    pub(super) async fn choose_version(&mut self, client: &Client) -> Result<()> {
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
    pub(super) async fn make(&self, client: &Client) -> Result<String> {
        if let Some(found) = &self.found {
            self.kind.relabel(client, found, &self.new).await?;
            return Ok(found.id.clone());
        }
        let id = self.kind.create(client, &self.new).await?;
        out::print(&format!("created {} {}", self.kind.name(), self.new.name))?;
        Ok(id)
    }
}

fn value(file: &FileDeclaration) -> Result<New> {
    let name = &file.name;
    let unreadable = |from: String, why: &str| {
        CliError::Failed(format!(
            "cannot read the value of {name} from {from}: {why}"
        ))
    };
    let data = match &file.source {
        Source::Text(text) => text.clone().into_bytes(),
        Source::File(path) => payload::read(path)
            .map_err(|error| unreadable(path.display().to_string(), &error.to_string()))?,
        Source::Variable(variable) => std::env::var(variable)
            .map_err(|_| unreadable(format!("variable {variable}"), "it is not set"))?
            .into_bytes(),
    };
    let refuse = |why| CliError::Usage(format!("labels of {name}: {why}"));
    Ok(New {
        name: name.clone(),
        labels: keyed::labels(&file.labels).map_err(refuse)?,
        data,
        driver: None,
        templating: file.template_driver.clone(),
    })
}
