//! The crates of the workspace and their dependencies.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::Value;

/// One crate of the workspace.
#[derive(Clone)]
pub(crate) struct Package {
    /// Its directory, relative to the root.
    pub(crate) dir: PathBuf,
    pub(crate) dependencies: Vec<String>,
}

/// All crates, by name.
#[derive(Clone)]
pub(crate) struct Workspace(pub(crate) BTreeMap<String, Package>);

impl Workspace {
    pub(crate) fn load() -> anyhow::Result<Self> {
        let args = ["metadata", "--format-version=1", "--no-deps", "--locked"];
        let json: Value = serde_json::from_str(&stdout_of(cargo().args(args))?)?;
        let packages = json["packages"].as_array().into_iter().flatten();
        let packages = packages.map(read_package).collect::<Option<_>>();
        packages.map(Self).context("cannot read cargo's metadata")
    }

    /// Returns these crates, and the direct dependencies of every workspace crate that they reach.
    pub(crate) fn closure<'a>(&'a self, mut pending: Vec<&'a str>) -> BTreeSet<&'a str> {
        let mut reached = BTreeSet::new();
        while let Some(name) = pending.pop() {
            if reached.insert(name)
                && let Some(package) = self.0.get(name)
            {
                pending.extend(package.dependencies.iter().map(String::as_str));
            }
        }
        reached
    }
}

fn read_package(json: &Value) -> Option<(String, Package)> {
    let dir = Path::new(json["manifest_path"].as_str()?).parent()?;
    let all = json["dependencies"].as_array()?;
    let built_in = all.iter().filter(|dependency| dependency["kind"] != "dev");
    let names = built_in.filter_map(|dependency| Some(dependency["name"].as_str()?.to_owned()));

    let dir = dir.strip_prefix(root()).ok()?.to_owned();
    let package = Package { dir, dependencies: names.collect() };
    Some((json["name"].as_str()?.to_owned(), package))
}

/// Returns the root directory of the workspace.
pub(crate) fn root() -> PathBuf {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.parent().unwrap_or(own).to_path_buf()
}

/// Returns cargo's target directory, which holds this program.
pub(crate) fn target_dir() -> PathBuf {
    let own = std::env::current_exe().unwrap_or_default();
    own.ancestors().nth(2).map_or_else(|| root().join("target"), PathBuf::from)
}

/// Returns cargo, without the variables that `cargo run` set for this program. Some build scripts
/// watch them, and their crates would be built again.
pub(crate) fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command.current_dir(root());
    command
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn stdout_of(command: &mut Command) -> anyhow::Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("cannot run {program}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} failed\n{errors}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Runs a command that must succeed, and lets it write to this program's output.
pub(crate) fn finish(command: &mut Command) -> anyhow::Result<()> {
    let program = command.get_program().display().to_string();
    let status = command.status().with_context(|| format!("cannot run {program}"))?;
    ensure!(status.success(), "{program} failed");
    Ok(())
}
