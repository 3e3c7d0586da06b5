//! The checkout from which a Git source deploys.
//!
//! It is deleted after the deploy, so none of its paths can be one of a node. And nobody watches
//! that deploy, so a file that the checkout lacks is an error instead of an empty directory.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use crate::host::clean;

/// How Git lists the mode of a submodule.
const SUBMODULE_MODE: &[u8] = b"160000 ";

/// It belongs to the process, because one command may load its files through several hosts.
static DECRYPTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Returns the content of each file that this process has decrypted in a Git source's checkout.
pub fn decrypted_in_checkout() -> BTreeSet<String> {
    DECRYPTED.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

pub(crate) fn note_decrypted(content: &[u8]) {
    let text = String::from_utf8_lossy(content).into_owned();
    DECRYPTED.lock().unwrap_or_else(PoisonError::into_inner).insert(text);
}

/// A checkout without its submodules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Repository {
    root: PathBuf,
    /// Relative to the root.
    submodules: Vec<PathBuf>,
}

impl Repository {
    pub(crate) fn at(root: &Path) -> Self {
        let mut git = Command::new("git");
        git.args(["ls-files", "--stage", "-z"]).current_dir(root).stdin(Stdio::null());
        let listed = git.output().map(|output| output.stdout).unwrap_or_default();

        let submodules = listed
            .split(|byte| *byte == 0)
            .filter(|entry| entry.starts_with(SUBMODULE_MODE))
            .filter_map(|entry| entry.splitn(2, |byte| *byte == b'\t').nth(1))
            .map(|path| PathBuf::from(OsStr::from_bytes(path)));
        Self { root: root.to_owned(), submodules: submodules.collect() }
    }

    /// Returns the way from the project's directory to an absolute path, unless that is a path of
    /// a node. The root is deep in a directory of its own, so too many `..` still end up there.
    pub(crate) fn relative(&self, project: &Path, path: &Path) -> Option<PathBuf> {
        let top: PathBuf = self.root.components().take(2).collect();
        if !path.starts_with(top) {
            return None;
        }
        project.ancestors().enumerate().find_map(|(levels, ancestor)| {
            let up: PathBuf = std::iter::repeat_n("..", levels).collect();
            Some(up.join(path.strip_prefix(ancestor).ok()?))
        })
    }

    /// Refuses a path that is not in the commit, although it may look so.
    pub(crate) fn check_readable(&self, path: &Path) -> Result<(), String> {
        let real = match path.canonicalize() {
            Ok(real) => real,
            Err(_) if path.is_symlink() => return Err("it is a link to nothing".to_owned()),
            Err(_) => clean(path),
        };
        let Ok(inside) = real.strip_prefix(&self.root) else {
            return Err("it is outside the repository".to_owned());
        };
        self.refuse_submodule(|submodule| inside.starts_with(submodule))
    }

    /// Refuses the source of a bind mount that cannot travel. It is relative to `project`.
    pub(crate) fn check_bind(
        &self,
        project: &Path,
        source: &Path,
        is_read_only: bool,
    ) -> Result<(), String> {
        let path = clean(&project.join(source));
        self.check_readable(&path)?;
        let real = path.canonicalize().unwrap_or_else(|_| path.clone());
        self.refuse_submodule(|submodule| self.root.join(submodule).starts_with(&real))?;

        let why = if !source.starts_with("..") {
            return Ok(());
        } else if !is_read_only {
            "it is outside the project, and not mounted with :ro"
        } else if !path.exists() {
            "it does not exist"
        } else if project.starts_with(&real) {
            // Its copy would not show the project's volumes.
            "it contains the project"
        } else {
            return Ok(());
        };
        Err(why.to_owned())
    }

    fn refuse_submodule(&self, is_needed: impl Fn(&Path) -> bool) -> Result<(), String> {
        match self.submodules.iter().find(|submodule| is_needed(submodule)) {
            Some(submodule) => Err(format!(
                "it needs the submodule {}, and submodules are not fetched",
                submodule.display()
            )),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_the_commit_has_can_be_bound() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap().join("repository");
        let project = root.join("shop");
        for path in ["shop/site/theme", "shop/conf", "shared"] {
            std::fs::create_dir_all(root.join(path)).unwrap();
        }
        std::os::unix::fs::symlink("/usr", project.join("link")).unwrap();
        let repository = Repository { root, submodules: vec!["shop/site/theme".into()] };
        let check = |source: &str, is_read_only| {
            repository.check_bind(&project, Path::new(source), is_read_only)
        };

        for (source, is_read_only) in [("conf", true), ("data", false), ("../shared", true)] {
            assert_eq!(check(source, is_read_only), Ok(()), "{source}");
        }
        for (source, is_read_only, why) in [
            ("../shared", false, ":ro"),
            ("../missing", true, "does not exist"),
            ("../../beside", true, "outside the repository"),
            ("link", true, "outside the repository"),
            ("site", true, "submodule shop/site/theme"),
            ("site/theme/css", false, "submodule shop/site/theme"),
        ] {
            assert!(check(source, is_read_only).unwrap_err().contains(why), "{source}");
        }
    }

    #[test]
    fn a_path_near_the_checkout_is_never_one_of_a_node() {
        let repository = Repository { root: "/top/deep/repository".into(), submodules: Vec::new() };
        let relative =
            |path| repository.relative(Path::new("/top/deep/repository/shop"), Path::new(path));
        assert_eq!(relative("/top/deep/repository/shared/a"), Some("../shared/a".into()));
        assert_eq!(relative("/top/deep/data"), Some("../../data".into()));
        assert_eq!(relative("/srv/data"), None);
    }
}
