//! The releases that users run, and their programs.
//!
//! The programs are too large for the repository. They are kept as `COMMIT/swarmd.xz` and
//! `COMMIT/swarmctl.xz` in `../shared/released`, or in the directory that
//! `SWARM_RELEASED_ARCHIVES` names, and are unpacked beside the running test at first use.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, ensure};

use crate::binaries::Binaries;

const ARCHIVES: &str = "SWARM_RELEASED_ARCHIVES";
const PROGRAMS: [&str; 2] = ["swarmd", "swarmctl"];

/// A release that this build must be able to replace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Release {
    /// Its version number.
    pub version: &'static str,
    /// The newest feature level that it knows.
    pub level: u32,
    commit: &'static str,
}

impl Release {
    /// The first release.
    pub const V0_1_0: Self = Self {
        version: "0.1.0",
        level: 1,
        commit: "eeaca11",
    };

    /// The release that introduced feature level 2.
    pub const V0_2_0: Self = Self {
        version: "0.2.0",
        level: 2,
        commit: "9b0967a",
    };

    /// The latest release.
    pub const LAST: Self = Self::V0_2_0;

    /// The directory with the state that it stored, which is part of the repository.
    pub fn fixture(self) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixtures/level-{}", self.level))
    }

    /// Its programs. If this machine does not have them, prints that and returns `None`.
    ///
    /// # Errors
    /// If they cannot be unpacked, or are missing while `CI` is set.
    pub fn programs(self) -> anyhow::Result<Option<Binaries>> {
        let default = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/released");
        let archives = std::env::var_os(ARCHIVES).map_or_else(default, PathBuf::from);
        self.programs_from(&archives, std::env::var_os("CI").is_some())
    }

    fn programs_from(self, archives: &Path, is_ci: bool) -> anyhow::Result<Option<Binaries>> {
        let archives = archives.join(self.commit);
        if !archives.is_dir() {
            let missing = format!(
                "the programs of release {} are not in {}\nhint: set {ARCHIVES} to the directory \
                 that contains {}",
                self.version,
                archives.display(),
                self.commit
            );
            ensure!(!is_ci, missing);
            eprintln!("skipped: {missing}");
            return Ok(None);
        }
        let own = std::env::current_exe().context("find the running program")?;
        let dir = own.with_file_name(format!("released-{}", self.commit));
        unpack(&archives, &dir).with_context(|| format!("unpack {}", archives.display()))?;
        Binaries::in_dir(dir).map(Some)
    }
}

/// Creates `dir` unless it exists. It appears complete or not at all.
fn unpack(archives: &Path, dir: &Path) -> anyhow::Result<()> {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    if dir.is_dir() {
        return Ok(());
    }
    let partial = tempfile::tempdir_in(dir.parent().context("find the parent directory")?)?;
    for name in PROGRAMS {
        let program = partial.path().join(name);
        let archive = program.with_extension("xz");
        fs::copy(archives.join(name).with_extension("xz"), &archive)?;
        // Only xz opens the program for writing. A descriptor of this process could be inherited
        // by a child of another test, and the program could not be run until that closed it.
        let status = Command::new("xz").arg("-d").arg(&archive).status();
        ensure!(status.context("run xz")?.success(), "xz failed on {name}");
        fs::set_permissions(&program, Permissions::from_mode(0o755))?;
    }
    match fs::rename(partial.path(), dir) {
        // Another process was faster.
        Err(_) if dir.is_dir() => Ok(()),
        renamed => Ok(renamed?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_programs_skip_a_test_but_fail_it_in_ci() {
        let empty = tempfile::tempdir().unwrap();
        let find = |is_ci| Release::LAST.programs_from(empty.path(), is_ci);
        assert!(find(false).unwrap().is_none());
        let error = find(true).unwrap_err().to_string();
        assert!(error.contains(Release::LAST.version), "{error}");
    }
}
