//! The releases that users run, and their programs.
//!
//! At first use, the programs of a release are put into the user's cache directory. They are
//! unpacked from archives if there are any, and built from the release's commit otherwise. See
//! "Upgrades" in `design/testing.md`.

use std::env::var_os;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::binaries::{Binaries, cargo_build, run, workspace};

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
    pub const V0_1_0: Self = Self { version: "0.1.0", level: 1, commit: "eeaca11" };

    /// The release that introduced feature level 2.
    pub const V0_2_0: Self = Self { version: "0.2.0", level: 2, commit: "9b0967a" };

    /// The release that introduced feature level 3.
    pub const V0_3_0: Self = Self { version: "0.3.0", level: 3, commit: "39ddacac" };

    /// The release that introduced feature level 4.
    pub const V0_4_0: Self = Self { version: "0.4.0", level: 4, commit: "6b5d0bb8" };

    /// The release that introduced feature level 5.
    pub const V0_5_0: Self = Self { version: "0.5.0", level: 5, commit: "de36341b" };

    /// The release that introduced feature level 6.
    pub const V0_6_0: Self = Self { version: "0.6.0", level: 6, commit: "c507ca2d" };

    /// The release that introduced feature level 7.
    pub const V0_7_0: Self = Self { version: "0.7.0", level: 7, commit: "16c40bdd" };

    /// The latest release whose version is lower than this build's.
    pub const LAST: Self = Self::V0_7_0;

    /// The directory with the state that it stored, which is part of the repository.
    pub fn fixture(self) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixtures/level-{}", self.level))
    }

    /// Returns its programs. A build takes minutes, so it happens only if `CI` or
    /// `SWARM_BUILD_RELEASES` is set. Otherwise, the test is skipped and the result is `None`.
    ///
    /// # Errors
    /// If they cannot be unpacked or built.
    pub fn programs(self) -> anyhow::Result<Option<Binaries>> {
        let default = || workspace().join("../shared/released");
        let archives = var_os("SWARM_RELEASED_ARCHIVES").map_or_else(default, PathBuf::from);
        let (archives, dir) = (archives.join(self.commit), cache_dir()?.join(self.commit));
        if archives.is_dir() {
            create_once(&dir, |into| unpack(&archives, into))?;
        } else if var_os("CI").or_else(|| var_os("SWARM_BUILD_RELEASES")).is_some() {
            create_once(&dir, |into| build(&workspace(), self.commit, into))?;
        } else if !dir.is_dir() {
            let version = self.version;
            test_skip::skip(&format!("needs release {version}; SWARM_BUILD_RELEASES=1 builds it"));
            return Ok(None);
        }
        Binaries::in_dir(dir).map(Some)
    }
}

fn cache_dir() -> anyhow::Result<PathBuf> {
    let in_home = || Some(std::env::home_dir()?.join(".cache"));
    let cache = var_os("XDG_CACHE_HOME").map(PathBuf::from).or_else(in_home);
    Ok(cache.context("find the cache directory")?.join("swarmd-tools/releases"))
}

/// Creates `dir` unless it exists. It appears complete or not at all.
fn create_once(dir: &Path, fill: impl FnOnce(&Path) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let parent = dir.parent().context("find the parent directory")?;
    fs::create_dir_all(parent)?;
    let lock = File::create(parent.join("lock"))?;
    lock.lock()?;
    if !dir.is_dir() {
        let partial = tempfile::tempdir_in(parent)?;
        fill(partial.path()).with_context(|| format!("create {}", dir.display()))?;
        fs::rename(partial.path(), dir)?;
    }
    Ok(())
}

fn unpack(archives: &Path, into: &Path) -> anyhow::Result<()> {
    for name in PROGRAMS {
        let program = into.join(name);
        let archive = program.with_extension("xz");
        fs::copy(archives.join(name).with_extension("xz"), &archive)?;
        // Only xz opens the program for writing. A descriptor of this process could be inherited
        // by a child of another test, and the program could not be run until that closed it.
        run(Command::new("xz").arg("-d").arg(&archive))?;
        fs::set_permissions(&program, Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// Makes a debug build of a commit.
fn build(repository: &Path, commit: &str, into: &Path) -> anyhow::Result<()> {
    let source = tempfile::tempdir_in(into)?;
    let (archive, target) = (source.path().join("source.tar"), source.path().join("target"));
    let mut git = Command::new("git");
    git.args(["archive", commit, "--output"]).arg(&archive);
    run(git.current_dir(repository))
        .with_context(|| format!("read commit {commit}; try `git fetch --unshallow`"))?;
    run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&source))?;
    let mut cargo = cargo_build(source.path(), &target);
    // Today's lints do not apply to a release.
    cargo.env_remove("RUSTC_WORKSPACE_WRAPPER");
    run(cargo.env("CARGO_INCREMENTAL", "0").env("CARGO_PROFILE_DEV_DEBUG", "false"))?;
    for name in PROGRAMS {
        fs::rename(target.join("debug").join(name), into.join(name))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A repository whose working tree no longer compiles.
    const REPOSITORY: &str = r#"git init -q; mkdir -p src/bin
        printf '[package]\nname = "old"\n[workspace]' >Cargo.toml
        echo 'fn main() { print!("released") }' | tee src/bin/swarmd.rs >src/bin/swarmctl.rs
        cargo generate-lockfile --offline; git add .; git tag v1 $(git write-tree)
        echo broken >src/bin/swarmd.rs"#;

    #[test]
    fn the_last_release_directly_precedes_this_build() {
        let minor = |version: &str| version.split('.').nth(1).unwrap().parse::<u32>().unwrap();
        let gap = minor(env!("CARGO_PKG_VERSION")) - minor(Release::LAST.version);
        assert!(gap <= 1, "add the last release, and update Release::LAST");
    }

    #[test]
    fn a_release_is_built_once_from_its_commit_and_a_failure_is_not_cached() {
        let repository = tempfile::tempdir().unwrap();
        let mut shell = Command::new("sh");
        shell.args(["-ec", REPOSITORY]).env("GIT_CONFIG_GLOBAL", "/dev/null");
        run(shell.current_dir(&repository)).unwrap();
        let dir = repository.path().join("cache/v1");
        let provide = |commit| create_once(&dir, |into| build(repository.path(), commit, into));
        let error = format!("{:#}", provide("missing").unwrap_err());
        assert!(error.contains("git fetch --unshallow"), "{error}");
        provide("v1").unwrap();
        provide("missing").unwrap();
        let output = Command::new(Binaries::in_dir(dir).unwrap().swarmd()).output();
        assert_eq!(output.unwrap().stdout, b"released");
    }
}
