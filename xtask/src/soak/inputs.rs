//! Hashes the files that an area depends on, as they are in the working tree.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use sha2::{Digest, Sha256};

use super::areas::{self, Area};
use crate::workspace::{Workspace, root, stdout_of};

/// Every area depends on these.
const COMMON: [&str; 5] =
    [".cargo", "Cargo.lock", "Cargo.toml", "rust-toolchain.toml", "xtask/src/soak/areas.rs"];

/// The hashes of an area's sources.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Fingerprint {
    /// The code that the area is meant to test, and its tests.
    pub(super) covered: String,
    /// Everything that it is built from.
    pub(super) inputs: String,
}

/// The workspace, and the hash of each file that Git does not ignore.
pub(super) struct Sources {
    workspace: Workspace,
    files: BTreeMap<PathBuf, String>,
}

impl Sources {
    pub(super) fn read() -> anyhow::Result<Self> {
        let git = |args: &[&str]| stdout_of(Command::new("git").args(args).current_dir(root()));
        let exclude = format!(":!{}", super::RECORD_DIR);
        let list =
            git(&["ls-files", "-z", "--cached", "--others", "--exclude-standard", &exclude])?;
        let paths: Vec<_> = list.split('\0').filter(|path| root().join(path).is_file()).collect();
        let hashes = git(&[&["hash-object", "--"], &paths[..]].concat())?;
        Ok(Self {
            workspace: Workspace::load()?,
            files: paths.iter().map(PathBuf::from).zip(hashes.lines().map(String::from)).collect(),
        })
    }

    pub(super) fn fingerprint(&self, area: &Area) -> Fingerprint {
        let covered: Vec<_> = area.covers.split(' ').map(|name| self.path(name)).collect();
        let mut crates: Vec<_> = area.runs.split(' ').collect();
        for package in area.runs.split(' ').filter_map(|name| self.workspace.0.get(name)) {
            crates.extend(package.dev_dependencies.iter().map(String::as_str));
        }
        let inputs = self.workspace.closure(crates).into_iter().chain(COMMON);
        let inputs: Vec<_> = inputs.map(|name| self.path(name)).collect();
        let is_in = |paths: &[&Path], file: &Path| paths.iter().any(|path| file.starts_with(path));
        let is_covered =
            |file: &Path| is_in(&covered, file) || areas::of_file(file) == Some(area.name);
        Fingerprint {
            covered: self.hash(is_covered),
            inputs: self.hash(|file| is_covered(file) || is_in(&inputs, file)),
        }
    }

    /// Resolves the name of a crate to its directory. Any other name is a path.
    fn path<'a>(&'a self, name: &'a str) -> &'a Path {
        self.workspace.0.get(name).map_or(Path::new(name), |package| &package.dir)
    }

    fn hash(&self, is_selected: impl Fn(&Path) -> bool) -> String {
        let mut hash = Sha256::new();
        for (path, content) in self.files.iter().filter(|(path, _)| is_selected(path)) {
            hash.update(format!("{content} {}\0", path.display()));
        }
        format!("{:x}", hash.finalize())
    }
}

#[cfg(test)]
mod tests {
    use super::areas::{AREAS, named};
    use super::*;

    fn sources() -> Sources {
        Sources { workspace: Workspace::load().unwrap(), files: BTreeMap::new() }
    }

    #[test]
    fn areas_name_only_crates_and_paths_that_exist() {
        let sources = sources();
        for area in AREAS {
            for name in area.covers.split(' ').chain(area.runs.split(' ')).chain(COMMON) {
                assert!(root().join(sources.path(name)).exists(), "{}: {name}", area.name);
            }
        }
    }

    #[test]
    fn a_file_affects_the_areas_that_cover_it_or_depend_on_it() {
        let mut sources = sources();
        for (file, area, expected) in [
            ("crates/shell/sandbox/src/lib.rs", "rig-data", (true, true)),
            ("crates/shell/sandbox/src/lib.rs", "rig-networks", (false, true)),
            ("crates/shell/sandbox/src/lib.rs", "sim", (false, false)),
            ("integration/tests/rig/moves.rs", "rig-data", (true, true)),
            ("integration/tests/rig/ingress/a.py", "rig-networks", (true, true)),
            ("Cargo.lock", "sim", (false, true)),
            ("design/testing.md", "rig", (false, false)),
        ] {
            let [before, after] = ["before", "after"].map(|content| {
                sources.files.insert(file.into(), content.to_owned());
                sources.fingerprint(named(area).unwrap())
            });
            let changed = (before.covered != after.covered, before.inputs != after.inputs);
            assert_eq!(changed, expected, "{file} in {area}");
        }
    }
}
