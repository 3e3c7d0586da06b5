//! The machine that deploys: its environment, working directory and files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::{Mutex, OnceLock, PoisonError};

use docker_cli::parse::input::read_bounded;

use crate::placeholder;
use crate::preview_files::ForPreview;
use crate::repository::{self, Repository};
use crate::sops::Encrypted;

/// The file name that stands for standard input.
pub(crate) const STDIN: &str = "-";

/// The variable with an age key that only `sops` gets. Compose files cannot refer to it.
pub const AGE_KEY_VARIABLE: &str = "SWARMCTL_AGE_KEY";

/// The variable that turns off decryption and the checks for placeholders, for an application that
/// handles such files itself.
const RAW_FILES_VARIABLE: &str = "SWARMCTL_RAW_FILES";

/// The variable with the root of the checkout from which a Git source deploys.
const REPOSITORY_VARIABLE: &str = "SWARMCTL_REPOSITORY";

/// Set if the Git source has a build node.
const BUILDS_VARIABLE: &str = "SWARMCTL_GIT_BUILDS";

/// Environment variables by name.
pub(crate) type Variables = BTreeMap<String, String>;

/// A variable that the cluster stores for a project.
#[derive(Clone)]
pub struct StoredVariable {
    /// Its value.
    pub value: String,
    /// The deployer who set it, if the caller may do more than a deployer.
    pub restricted_by: Option<String>,
}

/// The environment, working directory and standard input of the calling process.
pub struct Host {
    pub(crate) variables: Variables,
    pub(crate) dir: PathBuf,
    /// A cache of standard input, which can be read only once but may be loaded in both dialects.
    stdin: OnceLock<Vec<u8>>,
    /// The project whose stored variables have been read, and those variables.
    pub(crate) stored_project: Option<String>,
    pub(crate) stored: BTreeMap<String, StoredVariable>,
    /// Whether the encrypted `env_file`s of services count as empty.
    pub(crate) skips_encrypted_env_files: bool,
    /// Set if the files are read for a preview.
    pub(crate) for_preview: Option<ForPreview>,
    age_key: Option<String>,
    /// The checkout of a Git source, outside of which nothing is read.
    pub(crate) repository: Option<Repository>,
    /// A cache of plain texts, because each call of `sops` may ask for a passphrase.
    decrypted: Mutex<BTreeMap<Encrypted, Vec<u8>>>,
    /// The files that have been decrypted, as messages show them.
    decrypted_files: Mutex<BTreeSet<String>>,
}

// The other fields hold passwords.
impl std::fmt::Debug for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Host").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl Host {
    /// A host with this working directory and environment.
    pub fn new(dir: &Path, variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut variables: Variables = variables.into_iter().collect();
        let age_key = variables.remove(AGE_KEY_VARIABLE);
        let root = variables.remove(REPOSITORY_VARIABLE);
        if root.is_some() {
            // Whoever can push a branch must not get the source's logins.
            variables.remove("DOCKER_AUTH_CONFIG");
        }

        Self {
            variables,
            dir: dir.to_owned(),
            stdin: OnceLock::new(),
            stored_project: None,
            stored: BTreeMap::new(),
            skips_encrypted_env_files: false,
            for_preview: None,
            age_key,
            repository: root.map(|root| Repository::at(Path::new(&root))),
            decrypted: Mutex::default(),
            decrypted_files: Mutex::default(),
        }
    }

    /// The working directory and environment of this process.
    pub fn current() -> Self {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self::new(&std::env::current_dir().unwrap_or_default(), variables)
    }

    /// Adds the variables that the cluster stores for a project. They take precedence over env
    /// files, but not over the environment, and they cannot rename the project.
    pub fn set_stored(&mut self, project: String, variables: BTreeMap<String, StoredVariable>) {
        self.stored_project = Some(project);
        self.stored = variables;
    }

    /// Whether this is the job of a Git source that builds its images.
    pub fn builds_on_node(&self) -> bool {
        self.repository.is_some() && self.variables.contains_key(BUILDS_VARIABLE)
    }

    /// Whether a deployer has set a stored variable, and the caller may do more than a deployer.
    pub(crate) fn has_restricted(&self) -> bool {
        self.stored.values().any(|variable| variable.restricted_by.is_some())
    }

    /// The names of the stored variables to which the environment gives another value.
    pub fn overridden(&self) -> Vec<&str> {
        let differs = |(name, stored): &(&String, &StoredVariable)| {
            self.variables.get(*name).is_some_and(|value| *value != stored.value)
        };
        self.stored.iter().filter(differs).map(|(name, _)| name.as_str()).collect()
    }

    /// Lets a command that deploys nothing work without the key of a service's `env_file`.
    pub fn skip_encrypted_env_files(&mut self) {
        self.skips_encrypted_env_files = true;
    }

    /// Whether files are deployed as they are, even if they are encrypted or placeholders.
    pub(crate) fn takes_raw_files(&self) -> bool {
        let value = self.variables.get(RAW_FILES_VARIABLE);
        value.is_some_and(|value| matches!(&*value.to_lowercase(), "1" | "true"))
    }

    /// Whether [`Self::bytes`] would decrypt a file.
    pub(crate) fn is_encrypted(&self, path: &Path) -> bool {
        let is_recognized = |content: Vec<u8>| Encrypted::recognize(path, &content).is_some();
        !self.takes_raw_files() && self.raw_bytes(path).is_ok_and(is_recognized)
    }

    /// Reads a file, and decrypts it if SOPS has encrypted it. A placeholder is an error.
    pub(crate) fn bytes(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.plain_content(path, self.raw_bytes(path)?).map_err(|error| match &self.for_preview {
            Some(preview) => preview.refuse(error),
            None => error,
        })
    }

    /// The error has the kind `PermissionDenied` if the file needs a key that is not here.
    pub(crate) fn plain_content(&self, path: &Path, content: Vec<u8>) -> io::Result<Vec<u8>> {
        if self.takes_raw_files() {
            return Ok(content);
        }

        placeholder::check(&content)?;
        let Some(encrypted) = Encrypted::recognize(path, &content) else {
            return Ok(content);
        };

        let plain = self.decrypt(encrypted)?;
        let mut files = self.decrypted_files.lock().unwrap_or_else(PoisonError::into_inner);
        files.insert(self.shown(&clean(path)));
        Ok(plain)
    }

    /// The files that have been decrypted so far.
    pub fn decrypted_files(&self) -> Vec<String> {
        let files = self.decrypted_files.lock().unwrap_or_else(PoisonError::into_inner);
        files.iter().cloned().collect()
    }

    fn decrypt(&self, encrypted: Encrypted) -> io::Result<Vec<u8>> {
        let mut decrypted = self.decrypted.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(plain) = decrypted.get(&encrypted) {
            return Ok(plain.clone());
        }

        let mut environment = self.variables.clone();
        environment.extend(self.age_key.clone().map(|key| ("SOPS_AGE_KEY".to_owned(), key)));
        let plain = encrypted.decrypt(&environment)?;
        if self.repository.is_some() {
            repository::note_decrypted(&plain);
        }
        decrypted.insert(encrypted, plain.clone());
        Ok(plain)
    }

    /// Reads a file as it is.
    pub(crate) fn raw_bytes(&self, path: &Path) -> io::Result<Vec<u8>> {
        if path != Path::new(STDIN) {
            if let Some(repository) = &self.repository {
                repository.check_readable(&self.dir.join(path)).map_err(io::Error::other)?;
            }
            return read_bounded(std::fs::File::open(self.dir.join(path))?);
        }
        if let Some(bytes) = self.stdin.get() {
            return Ok(bytes.clone());
        }
        let bytes = read_bounded(io::stdin())?;
        Ok(self.stdin.get_or_init(|| bytes).clone())
    }

    pub(crate) fn text(&self, path: &Path) -> io::Result<String> {
        Ok(text::decode(&self.bytes(path)?)?)
    }

    /// A path as messages show it: relative to the working directory if it is inside it.
    pub fn shown(&self, path: &Path) -> String {
        let relative = path.strip_prefix(&self.dir).unwrap_or(path);
        relative.display().to_string()
    }
}

/// Removes `.` and `..` from a path without asking the file system.
pub(crate) fn clean(path: &Path) -> PathBuf {
    let mut whole = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir if whole.file_name().is_some() => _ = whole.pop(),
            Component::ParentDir if whole.has_root() => {}
            part => whole.push(part),
        }
    }
    whole
}
