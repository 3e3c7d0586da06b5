//! Reads the files that the Traefik service of a project would see in its container.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use ingress_traefik::below_mount;
use serde_json::Value;

use super::items;
use crate::field::{Field, join};
use crate::host::Host;
use crate::load::{Dialect, Project, yaml};

/// Bounds the search of a directory, which may contain a loop of links.
const ENTRIES_MAX: usize = 10_000;

/// The values of a configuration, by their path. The items of a list are joined with commas.
pub(super) type Keys = Vec<(String, String)>;

/// Parses TOML or YAML. The error quotes nothing, because the file may hold passwords.
pub(super) fn parse(name: &str, text: &str) -> Result<Value, &'static str> {
    if name.to_ascii_lowercase().ends_with(".toml") {
        return toml::from_str(text).map_err(|_| "is not valid TOML");
    }
    if without_comments(text).all(|line| ["", "---"].contains(&line)) {
        return Ok(Value::Null);
    }

    // Traefik reads only the first document.
    let documents =
        yaml::documents(name, text, Dialect::Compose).map_err(|_| "is not valid YAML")?;
    Ok(documents.into_iter().next().map(|document| document.value).unwrap_or_default())
}

pub(super) fn without_comments(text: &str) -> impl Iterator<Item = &str> {
    text.lines().map(str::trim).filter(|line| !line.starts_with('#'))
}

/// Returns the keys of a configuration as labels would spell them.
pub(super) fn flatten(value: &Value) -> Keys {
    let mut keys = Keys::new();
    collect("", value, &mut keys);
    keys
}

fn collect(path: &str, value: &Value, keys: &mut Keys) {
    match value {
        // These are turned on by being present.
        Value::Object(fields) if fields.is_empty() && !path.contains('.') => {
            keys.push((path.to_owned(), "true".to_owned()));
        }
        Value::Object(fields) => {
            for (key, value) in fields {
                collect(&join(path, key), value, keys);
            }
        }
        Value::Array(items) if items.iter().any(Value::is_object) => {
            for (index, item) in items.iter().enumerate() {
                collect(&format!("{path}[{index}]"), item, keys);
            }
        }
        _ => {
            let texts = Field::at("", value).texts().unwrap_or_default();
            keys.push((path.to_owned(), texts.join(",")));
        }
    }
}

/// What a mount or a config provides at a path in the container.
pub(super) enum Found {
    Text(String),
    Nothing,
    /// The file is there or may be, but not on this machine.
    Unknown {
        is_directory: bool,
    },
}

/// The file system of a service in canonical form.
#[derive(Clone, Copy)]
pub(super) struct Container<'a> {
    pub(super) project: &'a Project,
    pub(super) host: &'a Host,
    pub(super) service: &'a Value,
}

/// A config or secret of the service.
struct MountedFile<'a> {
    path: PathBuf,
    declaration: &'a Value,
}

fn target_of(mount: &Value) -> &str {
    mount["target"].as_str().unwrap_or_default()
}

impl<'a> Container<'a> {
    /// Returns what each mount provides at a path. The last one covers the others.
    pub(super) fn sources(self, path: &str) -> Vec<Found> {
        let mut mounts: Vec<_> = items(self.service, "volumes").collect();
        mounts.sort_by_key(|mount| target_of(mount).len());

        let files = self.mounted_files().filter(|file| file.path == Path::new(path));
        mounts
            .into_iter()
            .filter_map(|mount| Some(self.read_mount(mount, below_mount(target_of(mount), path)?)))
            .chain(files.map(|file| self.read_declared(file.declaration)))
            .collect()
    }

    /// Returns the content of a file, if it is on this machine.
    pub(super) fn read(self, path: &str) -> Option<String> {
        let path = format!("/{}", path.trim_start_matches("./").trim_start_matches('/'));
        match self.sources(&path).pop()? {
            Found::Text(text) => Some(text),
            Found::Nothing | Found::Unknown { .. } => None,
        }
    }

    /// Returns a path, and all that is known to be below it.
    pub(super) fn paths_below(self, root: &str) -> BTreeSet<String> {
        let mut pending: Vec<_> = items(self.service, "volumes")
            .map(|mount| Path::new("/").join(target_of(mount)))
            .chain(self.mounted_files().map(|file| file.path))
            .filter(|path| path.starts_with(root))
            .chain([root.into()])
            .collect();

        let mut paths = BTreeSet::new();
        while let Some(path) = pending.pop() {
            let text = path.to_string_lossy();
            if paths.len() >= ENTRIES_MAX || !paths.insert(text.to_string()) {
                continue;
            }

            let directories = items(self.service, "volumes").filter_map(|mount| {
                let rest = below_mount(target_of(mount), &text)?;
                self.source_of(mount)?.join(rest).read_dir().ok()
            });
            pending
                .extend(directories.flatten().flatten().map(|entry| path.join(entry.file_name())));
        }
        paths
    }

    fn source_of(self, mount: &Value) -> Option<PathBuf> {
        if mount["type"] != "bind" {
            return None;
        }
        let source = self.project.path(&Field::at("", mount), mount["source"].as_str()?).ok()?;
        source.exists().then_some(source)
    }

    /// Reads the file `rest` below a mount, or the mounted file itself if that is empty.
    fn read_mount(self, mount: &Value, rest: &str) -> Found {
        let is_directory = !rest.is_empty();
        let Some(source) = self.source_of(mount) else {
            return Found::Unknown { is_directory };
        };

        let file = if is_directory { source.join(rest) } else { source };
        if is_directory && mount["x-decrypt"] != true && self.host.is_encrypted(&file) {
            return Found::Unknown { is_directory: false };
        }
        match self.host.text(&file) {
            Ok(text) => Found::Text(text),
            Err(_) if !file.exists() => Found::Nothing,
            Err(_) => Found::Unknown { is_directory: false },
        }
    }

    fn mounted_files(self) -> impl Iterator<Item = MountedFile<'a>> {
        [("configs", "/"), ("secrets", "/run/secrets")].into_iter().flat_map(move |(part, base)| {
            items(self.service, part).map(move |used| {
                let source = used["source"].as_str().unwrap_or_default();
                let path = Path::new(base).join(used["target"].as_str().unwrap_or(source));
                MountedFile { path, declaration: &self.project.model[part][source] }
            })
        })
    }

    fn read_declared(self, declaration: &Value) -> Found {
        let file = || self.host.text(&self.project.dir.join(declaration["file"].as_str()?)).ok();
        let text = declaration["content"].as_str().map(str::to_owned).or_else(file);
        text.map_or(Found::Unknown { is_directory: false }, Found::Text)
    }
}
