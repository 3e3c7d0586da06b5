//! Sources whose meaning is decided once, and then remembered in a label of their services.
//!
//! `~/db` and `../files` depend on who deploys from where, and so does whether an absolute path is
//! inside the project. A file with `:rw` was a config in earlier releases. The spec has only the
//! result, so the label adds what the file said.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

pub use types::claim::SOURCES_LABEL;
use types::host_path;
use types::seed::DIRECTORY_LABEL;
use wire::api::ServiceSpec;

use super::deployed::{container_of, file_names, written_paths};
use crate::error::Result;
use crate::field::Field;
use crate::host::clean;
use crate::load::Project;
use crate::spec::Stack;
use crate::spec::context::Context;

/// What each source stands for, by the source as the file writes it.
pub(crate) type Meanings = BTreeMap<String, String>;

/// A path outside the project that starts at a directory of the client.
struct ClientPath {
    /// `~`, or one or more `..`.
    start: PathBuf,
    rest: PathBuf,
}

impl ClientPath {
    fn parse(source: &str) -> Option<Self> {
        let path = clean(Path::new(source));
        let start: PathBuf = if source.starts_with('~') {
            PathBuf::from("~")
        } else {
            path.components().take_while(|part| *part == Component::ParentDir).collect()
        };

        let rest = path.strip_prefix(&start).ok()?.to_owned();
        (!start.as_os_str().is_empty()).then_some(Self { start, rest })
    }

    /// Returns this path as the deploy that resolved `known` to `resolved` would have, if one of
    /// the two paths contains the other.
    fn resolve_like(&self, known: &Self, resolved: &Path) -> Option<PathBuf> {
        let overlaps = self.rest.starts_with(&known.rest) || known.rest.starts_with(&self.rest);
        if self.start != known.start || !overlaps || !resolved.ends_with(&known.rest) {
            return None;
        }

        let start = resolved.ancestors().nth(known.rest.components().count())?;
        Some(clean(&start.join(&self.rest)))
    }
}

/// Returns the sources of the host paths that deployed services write to. A service without the
/// label is assumed to have had the source that it has now, if its path ends like that source.
pub(in crate::spec) fn deployed_paths(project: &Project) -> Result<Meanings> {
    let mut known = project.deployed.labelled_paths();
    for (name, service) in project.part("services").map()? {
        for item in service.items_of("volumes")? {
            let source = item.value["source"].as_str().unwrap_or_default();
            let target = item.value["target"].as_str().unwrap_or_default();
            if let Some(path) =
                project.deployed.unlabelled_path(&project.service_name(name), target)
                && let Some(ClientPath { rest, .. }) = ClientPath::parse(source)
                && !rest.as_os_str().is_empty()
                && path.ends_with(rest)
            {
                known.entry(source.to_owned()).or_insert_with(|| path.display().to_string());
            }
        }
    }

    Ok(known)
}

/// Returns the path on the node for the source of a bind mount.
pub(super) fn node_path(context: &Context<'_>, field: &Field<'_>, source: &str) -> Result<PathBuf> {
    let local = clean(&context.project.path(field, source)?);
    let Some(wanted) = ClientPath::parse(source) else {
        return Ok(local);
    };

    let known = &context.deployed_paths;
    let deployed =
        known.get_key_value(source).into_iter().chain(known).find_map(|(other, path)| {
            wanted.resolve_like(&ClientPath::parse(other)?, Path::new(path))
        });
    let path = deployed.unwrap_or_else(|| local.clone());
    if path != local {
        context.warn(
            field,
            format_args!(
                "{source} stays {}, where its data is; to use {}, write that path in the file",
                path.display(),
                local.display()
            ),
        );
    }

    context.notes.borrow_mut().meanings.insert(source.to_owned(), path.display().to_string());
    Ok(path)
}

impl Stack {
    /// Returns the value of [`SOURCES_LABEL`] for a service of this stack, if it needs the label.
    /// An empty object says that all its host paths were written in full.
    pub fn sources_label(&self, spec: &ServiceSpec) -> Option<String> {
        let container = container_of(spec)?;
        let paths: Vec<_> = written_paths(container)
            .into_values()
            .filter(|path| !host_path::is_system(&path.to_string_lossy()))
            .collect();

        let mounts_project_path = |shown: &str| {
            let volumes = container.mounts.iter().flat_map(|mount| &mount.volume_options);
            let mut roots = volumes.filter_map(|volume| volume.labels.get(DIRECTORY_LABEL));
            roots.any(|root| Path::new(shown).starts_with(root))
        };

        let mut meanings = self.meanings.clone();
        meanings.retain(|_, meaning| {
            paths.iter().any(|path| path == Path::new(meaning))
                || file_names(container).any(|name| name == meaning)
                || mounts_project_path(meaning.as_str())
        });
        if paths.is_empty() && meanings.is_empty() {
            return None;
        }
        serde_json::to_string(&meanings).ok()
    }
}
