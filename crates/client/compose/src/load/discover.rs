//! Finds the files, the variables and the name of a project.

use std::path::{Path, PathBuf};

use super::reader::Reader;
use super::{Dialect, Options};
use crate::error::{ComposeError, Result};
use crate::host::{Host, STDIN, Variables, clean};

/// The default file names, in the order in which Docker Compose prefers them.
const COMPOSE_FILES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// The default file names, in the order in which `stack deploy` prefers them.
const STACK_FILES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];

const OVERRIDE_FILES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

pub(super) const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";

/// The files, directory and variables of a project, found before any compose file is read.
pub(super) struct Discovered {
    pub files: Vec<PathBuf>,
    pub dir: PathBuf,
    pub variables: Variables,
}

pub(super) fn find(reader: &Reader<'_>, options: &Options) -> Result<Discovered> {
    let host = reader.host;
    let mut variables = host.variables.clone();
    let mut files = absolute(host, &options.files);
    let project_dir = |files: &[PathBuf]| match (&options.project_directory, files.first()) {
        (Some(dir), _) => clean(&host.dir.join(dir)),
        (None, Some(file)) if file.has_root() => file.parent().unwrap_or(file).to_owned(),
        _ => host.dir.clone(),
    };
    let search_dir = project_dir(&files);

    if options.dialect == Dialect::Stack {
        if files.is_empty() {
            let missing = || {
                ComposeError::invalid("", "no compose file is here; name one with --compose-file")
            };
            files.push(first_in(&search_dir, &STACK_FILES).ok_or_else(missing)?);
        }
        return Ok(Discovered { files, dir: search_dir, variables });
    }

    for (name, stored) in &host.stored {
        variables.entry(name.clone()).or_insert_with(|| stored.value.clone());
    }

    // Read the variables first, because they may name the compose files.
    let mut env_files = absolute(host, &options.env_files);
    if env_files.is_empty() {
        env_files = split_path_list(host, variables.get("COMPOSE_ENV_FILES"), ",");
    }
    let is_disabled = variables
        .get("COMPOSE_DISABLE_ENV_FILE")
        .is_some_and(|value| matches!(&*value.to_lowercase(), "1" | "t" | "true"));
    let default_env_file = |dir: &Path| {
        if env_files.is_empty() && !is_disabled {
            Vec::from_iter(first_in(dir, &[".env"]))
        } else {
            Vec::new()
        }
    };
    reader.add_variables(
        &[&env_files[..], &default_env_file(&search_dir)].concat(),
        &mut variables,
    )?;

    if files.is_empty() {
        let separator = variables.get("COMPOSE_PATH_SEPARATOR").filter(|s| !s.is_empty());
        files = split_path_list(host, variables.get("COMPOSE_FILE"), separator.map_or(":", |s| s));
    }
    if files.is_empty() {
        // A Git source whose file is gone must not deploy another project in its place.
        let (levels, place) =
            if host.repository.is_some() { (1, "") } else { (usize::MAX, " or above it") };
        let found =
            search_dir.ancestors().take(levels).find_map(|dir| first_in(dir, &COMPOSE_FILES));
        files.push(found.ok_or_else(|| {
            ComposeError::invalid("", format!("there is no compose file in this directory{place}"))
                .with_hint("create compose.yaml, or name a file with -f")
        })?);
        files.extend(override_of(&files[0]));
    }

    // The files may be in another directory, which has a `.env` file of its own.
    let dir = clean(&project_dir(&files));
    if dir != clean(&search_dir) {
        reader.add_variables(&default_env_file(&dir), &mut variables)?;
    }
    Ok(Discovered { files, dir, variables })
}

/// The override file that Compose reads together with a file that has a default name.
pub(super) fn override_of(file: &Path) -> Option<PathBuf> {
    let is_default = COMPOSE_FILES.iter().any(|name| file.ends_with(name));
    if !is_default {
        return None;
    }
    first_in(file.parent()?, &OVERRIDE_FILES)
}

fn first_in(dir: &Path, names: &[&str]) -> Option<PathBuf> {
    let mut paths = names.iter().map(|name| dir.join(name));
    paths.find(|path| path.exists() && !path.is_dir())
}

fn absolute(host: &Host, paths: &[PathBuf]) -> Vec<PathBuf> {
    let to_absolute = |path: &PathBuf| {
        if path == Path::new(STDIN) {
            path.clone()
        } else {
            host.dir.join(path).components().collect()
        }
    };
    paths.iter().map(to_absolute).collect()
}

fn split_path_list(host: &Host, list: Option<&String>, separator: &str) -> Vec<PathBuf> {
    let paths = list.into_iter().flat_map(|list| list.split(separator));
    let paths: Vec<_> = paths.filter(|path| !path.is_empty()).map(PathBuf::from).collect();
    absolute(host, &paths)
}

/// Returns the project name. Its sources, in order of precedence, are the flag, the environment,
/// the `name` key and the name of the project directory.
pub(super) fn name(reader: &Reader<'_>, options: &Options, found: &Discovered) -> Result<String> {
    if let Some(name) = options.name.as_ref().or(reader.host.stored_project.as_ref()) {
        return Ok(name.clone());
    }
    if let Some(name) = written_name(reader, found)? {
        return Ok(name);
    }

    let dir = found.dir.file_name().unwrap_or_default().to_string_lossy();
    let name = normalized(&dir);
    if name.is_empty() { Err(invalid_name_error(&dir)) } else { Ok(name) }
}

/// Returns whether nothing but its directory names the project.
pub(super) fn is_named_by_directory(
    reader: &Reader<'_>,
    options: &Options,
    found: &Discovered,
) -> bool {
    options.name.is_none() && matches!(written_name(reader, found), Ok(None))
}

/// Returns the name in the environment, or else that in the files.
fn written_name(reader: &Reader<'_>, found: &Discovered) -> Result<Option<String>> {
    if let Some(name) = found.variables.get(PROJECT_NAME).filter(|name| !name.is_empty()) {
        return if normalized(name) == *name {
            Ok(Some(name.clone()))
        } else {
            Err(invalid_name_error(name))
        };
    }

    let mut written = String::new();
    for file in &found.files {
        for document in reader.parse(file)? {
            if let Some(name) = document.value["name"].as_str() {
                written = name.to_owned();
            }
        }
    }
    let lookup = |name: &str| found.variables.get(name).cloned();
    let written = reader.interpolator.text(&written, "name", &lookup)?;
    Ok(Some(normalized(&written)).filter(|name| !name.is_empty()))
}

fn normalized(name: &str) -> String {
    let mut name = name.to_lowercase();
    name.retain(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
    name.trim_start_matches(['-', '_']).to_owned()
}

fn invalid_name_error(name: &str) -> ComposeError {
    ComposeError::invalid("", format!("\"{name}\" is not a valid project name"))
        .with_hint("choose one with -p, using lowercase letters, digits, hyphens and underscores")
}
