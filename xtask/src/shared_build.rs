//! Checks that `cargo unit` builds each dependency with the features of the whole workspace.
//! Otherwise cargo would build that dependency, and all that depends on it, a second time.

use std::collections::BTreeSet;

use anyhow::Context;

use crate::workspace::{cargo, root, stdout_of};

/// Returns a finding for each dependency whose features differ.
pub(crate) fn check() -> Vec<String> {
    findings().unwrap_or_else(|error| vec![format!(".cargo/config.toml: {error:#}")])
}

fn findings() -> anyhow::Result<Vec<String>> {
    let config = std::fs::read_to_string(root().join(".cargo/config.toml"))?;
    let alias = config.lines().find(|line| line.starts_with("unit = "));
    let words: Vec<_> = alias.context("there is no alias `unit`")?.split(' ').collect();
    let packages = words.windows(2).filter(|pair| pair[0] == "-p").flatten();

    let of_alias = builds(&packages.copied().collect::<Vec<_>>())?;
    let of_workspace = builds(&["--workspace"])?;
    let describe = |build| format!(".cargo/config.toml: only `cargo unit` builds {build}");
    Ok(of_alias.difference(&of_workspace).map(describe).collect())
}

/// Returns each crate that the tests of the selected packages need, with its features.
fn builds(selection: &[&str]) -> anyhow::Result<BTreeSet<String>> {
    let options = ["--locked", "--no-default-features", "--prefix=none", "--format={p} with [{f}]"];
    let tree = stdout_of(cargo().arg("tree").args(options).args(selection))?;
    Ok(tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
}
