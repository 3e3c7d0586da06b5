//! The machine that deploys: its environment, working directory and files.

use std::collections::BTreeMap;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::OnceLock;

use docker_cli::parse::text::{decode, read_bounded};

/// The file name that stands for standard input.
pub(crate) const STDIN: &str = "-";

/// Environment variables by name.
pub(crate) type Variables = BTreeMap<String, String>;

/// The environment, working directory and standard input of the calling process.
#[derive(Debug)]
pub struct Host {
    pub(crate) variables: Variables,
    pub(crate) dir: PathBuf,
    /// A cache of standard input, which can be read only once but may be loaded in both dialects.
    stdin: OnceLock<Vec<u8>>,
}

impl Host {
    /// A host with this working directory and environment.
    pub fn new(dir: &Path, variables: impl IntoIterator<Item = (String, String)>) -> Self {
        Self {
            variables: variables.into_iter().collect(),
            dir: dir.to_owned(),
            stdin: OnceLock::new(),
        }
    }

    /// The working directory and environment of this process.
    pub fn current() -> Self {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self::new(&std::env::current_dir().unwrap_or_default(), variables)
    }

    pub(crate) fn bytes(&self, path: &Path) -> io::Result<Vec<u8>> {
        if path != Path::new(STDIN) {
            return read_bounded(std::fs::File::open(self.dir.join(path))?);
        }
        if let Some(bytes) = self.stdin.get() {
            return Ok(bytes.clone());
        }
        let bytes = read_bounded(io::stdin())?;
        Ok(self.stdin.get_or_init(|| bytes).clone())
    }

    pub(crate) fn text(&self, path: &Path) -> io::Result<String> {
        decode(&self.bytes(path)?).map_err(io::Error::other)
    }

    /// A path as messages show it: relative to the working directory if it is inside it.
    pub(crate) fn shown(&self, path: &Path) -> String {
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
