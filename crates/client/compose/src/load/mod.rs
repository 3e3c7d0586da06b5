//! Loads compose files into one model.

mod canonical;
mod compare;
mod discover;
mod dotenv;
pub(crate) mod environment;
pub(crate) mod interpolate;
mod lacking;
mod merge;
mod merge_stack;
mod number;
mod one_off;
mod origins;
mod paths;
mod reader;
mod render;
mod restricted;
mod select;
pub(crate) mod short;
mod traefik;
mod words;
mod yaml;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::Value;

use self::interpolate::Gap;
pub use self::one_off::Overrides;
use self::origins::Origins;
use self::reader::{IncludedVariables, Reader, Scope};
use self::select::Selection;
pub(crate) use self::select::joined_service;
use crate::error::{ComposeError, Result};
use crate::field::Field;
use crate::host::{Host, Variables};
use crate::spec::Preview;

/// How files are read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Dialect {
    /// By the Compose Specification, as `docker compose` reads them.
    #[default]
    Compose,
    /// As `docker stack` reads them.
    Stack,
}

/// The command-line options that select and load a project.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// How files are read.
    pub dialect: Dialect,
    /// The compose files; `-` is standard input. If empty, the default files are searched for.
    pub files: Vec<PathBuf>,
    /// The name of the project.
    pub name: Option<String>,
    /// The base of relative paths. The default is the directory of the first file.
    pub project_directory: Option<PathBuf>,
    /// Files that are read instead of `.env`.
    pub env_files: Vec<PathBuf>,
    /// The enabled profiles.
    pub profiles: Vec<String>,
    /// The services that the command applies to. An empty list selects all enabled services.
    pub services: Vec<String>,
    /// Whether to leave out the dependencies of `services`.
    pub no_deps: bool,
    /// Set if the files are deployed as a preview, whose name is then in `name`.
    pub preview: Option<Preview>,
}

/// All files of a project as one model.
#[derive(Debug, Clone)]
pub struct Project {
    /// The name of the project, which is the name of its stack.
    pub name: String,
    /// Variables that were taken as empty because they are not set.
    pub unset: Vec<String>,
    /// The variables of the env files in whose place the cluster stores another value.
    pub shadowed: Vec<String>,
    /// Warnings about likely mistakes in the files.
    pub warnings: Vec<String>,
    /// The hosts of its routes, if it is a preview.
    pub preview_hosts: BTreeSet<String>,
    /// If it is a preview, the name that each service has in the project that it previews.
    pub originals: BTreeMap<String, String>,
    pub(crate) is_named_by_directory: bool,
    /// Whether the files were read for a preview.
    pub(crate) is_preview: bool,
    pub(crate) dialect: Dialect,
    pub(crate) dir: PathBuf,
    pub(crate) model: Value,
    pub(crate) variables: Variables,
    pub(crate) origins: Origins,
    pub(crate) selection: Selection,
    pub(crate) deployed: crate::spec::Deployed,
    pub(crate) repository: Option<crate::repository::Repository>,
    /// The texts in which variables were taken as empty.
    pub(crate) gaps: Vec<Gap>,
    /// The services whose `env_file` is the missing `.env`, for which the stored variables stand.
    pub(crate) without_env_file: BTreeSet<String>,
    /// The services that get all stored variables.
    with_all_stored: BTreeSet<String>,
    files: Vec<PathBuf>,
    included: IncludedVariables,
}

impl Project {
    /// Finds and reads the files.
    ///
    /// # Errors
    /// If a file is missing or invalid, or a variable that it requires is not set.
    pub fn load(host: &Host, options: &Options) -> Result<Self> {
        Self::read(&mut Reader::new(host, options.dialect), options)
    }

    fn read(reader: &mut Reader<'_>, options: &Options) -> Result<Self> {
        let host = reader.host;
        if let Some(Err(why)) = host.repository.as_ref().map(|r| r.check_readable(&host.dir)) {
            return Err(ComposeError::Unreadable(format!("cannot read the project: {why}")));
        }

        let mut found = discover::find(reader, options)?;
        let name = discover::name(reader, options, &found)?;
        let is_named_by_directory = discover::is_named_by_directory(reader, options, &found);
        if options.dialect == Dialect::Compose {
            found.variables.insert(discover::PROJECT_NAME.to_owned(), name.clone());
        }
        if let Some(preview) = &options.preview {
            found.variables.insert(Preview::HOST_VARIABLE.to_owned(), preview.host.clone());
            let mut files = Preview::FILES.iter().map(|name| found.dir.join(name));
            let file = files.find(|file| file.is_file() && !found.files.contains(file));
            found.files.extend(file);
        }

        let scope = Scope { dir: &found.dir, variables: &found.variables, parents: &[] };
        let ignores_env = options.dialect == Dialect::Stack && found.dir.join(".env").is_file();
        let model = reader.model(&found.files, &scope).map_err(|error| match &error {
            ComposeError::Invalid(problem)
                if ignores_env && problem.why.starts_with("variable ") =>
            {
                error.with_hint("`stack deploy` does not read .env, but `compose up` does")
            }
            _ => error,
        })?;

        let mut project = Self {
            name,
            unset: Vec::new(),
            shadowed: reader.shadowed.take().into_iter().collect(),
            warnings: Vec::new(),
            preview_hosts: BTreeSet::new(),
            originals: BTreeMap::new(),
            is_named_by_directory,
            is_preview: options.preview.is_some(),
            dialect: options.dialect,
            dir: found.dir,
            model,
            variables: found.variables,
            origins: std::mem::take(&mut reader.origins),
            selection: Selection::default(),
            deployed: <_>::default(),
            repository: host.repository.clone(),
            gaps: Vec::new(),
            without_env_file: BTreeSet::new(),
            with_all_stored: BTreeSet::new(),
            files: found.files,
            included: std::mem::take(&mut reader.included),
        };
        let finished = project.finish(reader, options);
        finished.map_err(|error| project.located(error))?;

        project.gaps = reader.interpolator.gaps.take();
        project.unset = interpolate::unset_names(&project.gaps);
        project.warnings = std::mem::take(&mut reader.warnings);
        project.warnings.extend(host.skipped_file_warnings());
        if host.builds_on_node() {
            project.own_images();
        }
        if let Some(preview) = &options.preview {
            let made = project.make_preview(host, preview, &options.services);
            made.map_err(|error| project.located(error))?;
        }
        Ok(project)
    }

    /// Returns the compose files that were found or named, without those that they include.
    pub fn compose_files(&self) -> &[PathBuf] {
        &self.files
    }

    /// Returns the `build` sections in the text of a compose file as they are written, by the names
    /// of their services in the cluster. An invalid text has none.
    pub fn build_sections(&self, text: &str) -> BTreeMap<String, String> {
        let documents = yaml::documents("", text, self.dialect).unwrap_or_default();
        documents
            .iter()
            .filter_map(|document| document.value["services"].as_object())
            .flatten()
            .filter(|(_, service)| !service["build"].is_null())
            .map(|(name, service)| (self.service_name(name), service["build"].to_string()))
            .collect()
    }

    /// Finds only the name of the project, by which its stored variables are looked up.
    ///
    /// # Errors
    /// If the name is not given, and the files are missing or do not give a valid one.
    pub fn name_of(host: &Host, options: &Options) -> Result<String> {
        if let Some(name) = &options.name {
            return Ok(name.clone());
        }

        // A line of `.env` may require a stored variable.
        let mut reader = Reader::new(host, options.dialect);
        reader.interpolator.tolerates_missing = true;
        let found = discover::find(&reader, options)?;

        reader.interpolator.tolerates_missing = false;
        discover::name(&reader, options, &found)
    }

    fn finish(&mut self, reader: &mut Reader<'_>, options: &Options) -> Result<()> {
        self.selection = select::select(&self.part("services"), options, &self.variables)?;
        match self.dialect {
            Dialect::Compose => self.complete(reader),
            Dialect::Stack => Ok(()),
        }
    }

    /// Reads the env files, splits the commands and fills in the defaults of the selected services.
    /// The services must be in canonical form.
    fn complete(&mut self, reader: &mut Reader<'_>) -> Result<()> {
        for name in &self.selection.selected {
            if environment::lacks_env_file(reader.host, self, name)? {
                self.without_env_file.insert(name.clone());
            }
            if environment::gets_all_stored(reader.host, self, name)? {
                self.with_all_stored.insert(name.clone());
            }
            let mut service = environment::resolve(reader, self, name)?;
            canonical::complete((name, &mut service), self.dialect, &mut reader.warnings)?;
            self.model["services"][name] = service;
        }
        Ok(())
    }

    /// The services that the command applies to, by their names in the files.
    pub fn services(&self) -> impl Iterator<Item = &str> {
        self.selection.selected.iter().map(String::as_str)
    }

    /// All profiles that services belong to.
    pub fn profiles(&self) -> BTreeSet<String> {
        let services = self.part("services").map().unwrap_or_default();
        let profiles = services.iter().flat_map(|(_, s)| select::profiles_of(s));
        profiles.flatten().collect()
    }

    /// Sets the number of replicas of a service.
    ///
    /// # Errors
    /// If it is not among the selected services.
    pub fn scale(&mut self, service: &str, replicas: u64) -> Result<()> {
        if !self.selection.selected.contains(service) {
            return Err(ComposeError::UnknownService(service.to_owned()));
        }
        let service = &mut self.model["services"][service];
        merge::discard(service, &["deploy".to_owned(), "replicas".to_owned()]);
        service["scale"] = replicas.into();
        Ok(())
    }

    /// A top-level mapping.
    pub(crate) fn part(&self, key: &str) -> Field<'_> {
        Field::at(key, &self.model[key])
    }

    /// The variables of the file that declares the service, secret or config that `path` leads to.
    pub(crate) fn variables_at(&self, mut path: &str) -> &Variables {
        loop {
            match (self.included.get(path), path.rsplit_once('.')) {
                (Some(variables), _) => return variables,
                (None, Some((parent, _))) if !self.declares(path) => path = parent,
                (None, _) => return &self.variables,
            }
        }
    }

    /// Whether a path is that of an entry in a top-level mapping. Its name may contain dots.
    fn declares(&self, path: &str) -> bool {
        let split = path.split_once('.');
        split.is_some_and(|(part, name)| self.model[part].get(name).is_some())
    }

    pub(crate) fn located(&self, error: ComposeError) -> ComposeError {
        error.located(|path| match path {
            "" => String::new(),
            path => self.origins.find(path),
        })
    }

    /// An absolute path, from one that may be relative or begin with `~`.
    pub(crate) fn path(&self, field: &Field<'_>, text: &str) -> Result<PathBuf> {
        let home = self.variables.get("HOME").filter(|home| !home.is_empty());
        match (Path::new(text).strip_prefix("~"), home) {
            (Ok(rest), Some(home)) => Ok(Path::new(home).join(rest)),
            _ if text.starts_with('~') => {
                field.fail("that home directory is not known, write the whole path")
            }
            _ => Ok(self.dir.join(text)),
        }
    }

    /// Returns the full name of a network, volume, secret or config. The project's name is added as
    /// a prefix, unless the resource is external or has an explicit `name`.
    pub(crate) fn full_name(&self, name: &str, declared: &Field<'_>) -> Result<String> {
        if let Some(name) = declared.get("name")?.filter(|name| !name.is_empty()) {
            return name.text();
        }
        match declared.get("external")? {
            // `external: {name: …}` is the legacy syntax.
            Some(old) if old.value.is_object() => match old.get("name")? {
                Some(name) => name.text(),
                None => Ok(name.to_owned()),
            },
            Some(external) if external.boolean()? => Ok(name.to_owned()),
            _ => Ok(format!("{}_{name}", self.name)),
        }
    }
}
