//! Locates `swarmd` and `swarmctl`, and rebuilds them if they are stale.
//!
//! Cargo gives a test the path of a binary only if both are in one crate, so the tests build the
//! binaries themselves. They do so once per test executable, with its profile and target directory,
//! which is fast if nothing changed. Set `SWARM_BIN_DIR` to use prebuilt binaries instead.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, anyhow, ensure};

use crate::releases::Release;

/// The environment variable that names a directory of prebuilt binaries.
const BIN_DIR: &str = "SWARM_BIN_DIR";

/// The programs under test.
#[derive(Debug, Clone)]
pub struct Binaries {
    dir: PathBuf,
}

impl Binaries {
    /// Builds the binaries of this workspace for a test.
    ///
    /// # Errors
    /// If the build fails. The error includes the compiler output.
    pub fn built() -> anyhow::Result<Self> {
        static BUILT: OnceLock<Result<PathBuf, String>> = OnceLock::new();
        let build = || match std::env::var_os(BIN_DIR) {
            Some(dir) => Ok(PathBuf::from(dir)),
            None => build().map_err(|error| format!("{error:#}")),
        };
        let dir = BUILT.get_or_init(build).clone().map_err(|e| anyhow!(e))?;
        Self::in_dir(dir)
    }

    /// Finds the binaries next to the running executable. Benchmarks use this and never build.
    ///
    /// # Errors
    /// If a binary is missing.
    pub fn beside_this_program() -> anyhow::Result<Self> {
        let program = std::env::current_exe().context("find this program's own file")?;
        let dir = program.parent().context("find this program's directory")?;
        Self::in_dir(std::env::var_os(BIN_DIR).map_or_else(|| dir.to_owned(), PathBuf::from))
    }

    /// Finds the binaries in `SWARM_RELEASED_DIR`, or else those of [`Release::LAST`].
    ///
    /// # Errors
    /// If a binary is missing from that directory, or [`Release::programs`] fails.
    pub fn released() -> anyhow::Result<Option<Self>> {
        match std::env::var_os("SWARM_RELEASED_DIR") {
            Some(dir) => Self::in_dir(dir.into()).map(Some),
            None => Release::LAST.programs(),
        }
    }

    /// Returns the directory of the binaries.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Finds the binaries in `dir`.
    ///
    /// # Errors
    /// If a binary is missing.
    pub fn in_dir(dir: PathBuf) -> anyhow::Result<Self> {
        for name in ["swarmd", "swarmctl"] {
            ensure!(
                dir.join(name).is_file(),
                "{name} is not in {}: build it with `cargo build --release -p swarmd -p swarmctl` \
                 or name its directory in {BIN_DIR}",
                dir.display()
            );
        }
        Ok(Self { dir })
    }

    /// Returns the path of the daemon.
    pub fn swarmd(&self) -> PathBuf {
        self.dir.join("swarmd")
    }

    /// Returns the path of the CLI.
    pub fn swarmctl(&self) -> PathBuf {
        self.dir.join("swarmctl")
    }
}

/// Builds with the profile of the running test.
fn build() -> anyhow::Result<PathBuf> {
    let test = std::env::current_exe().context("find the test's own file")?;
    let profile_dir = test_skip::profile_dir(&test).with_context(|| {
        let test = test.display();
        format!(
            "{test} is not in a target directory of cargo: name the programs' \
             directory in {BIN_DIR}"
        )
    })?;
    let target_dir = profile_dir.parent().context("find the target directory")?;
    let profile = match profile_dir.file_name().and_then(|name| name.to_str()) {
        Some("debug") | None => "dev",
        Some(name) => name,
    };
    // These arguments select the features that `cargo test --workspace` does, so that no crate is
    // built a second time. The features of dev-dependencies count only if a test is named.
    let mut build = cargo_build(&workspace(), target_dir);
    build.args(["--workspace", "--test=skipped", "--profile", profile]);
    if profile == "dev" {
        // Debug builds leave out jemalloc.
        build.arg("--no-default-features");
    }
    run(&mut build).context("build swarmd and swarmctl")?;
    Ok(profile_dir.to_owned())
}

/// Returns the root of the repository.
pub(crate) fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("")
}

/// Returns the command that builds both programs of a source tree.
pub(crate) fn cargo_build(source: &Path, target_dir: &Path) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // Cargo sets these for the test. Build scripts that watch them would run again.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command.args(["build", "--quiet", "--locked", "--bin=swarmd", "--bin=swarmctl"]);
    command.arg("--target-dir").arg(target_dir).current_dir(source);
    command
}

/// Runs a command, and fails with its error output.
pub(crate) fn run(command: &mut Command) -> anyhow::Result<()> {
    let program = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("run {program}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} failed:\n{errors}");
    Ok(())
}
