//! Checks that the architecture's table of features is complete, and names only what exists.

use std::collections::BTreeSet;
use std::path::Path;

use super::{File, markdown};
use crate::workspace::Workspace;

const PAGE: &str = "design/architecture.md";
const HEADING: &str = "Features";

/// The directories of the crates that the programs are built from.
const PRODUCT: [&str; 7] = [
    "crates/core",
    "crates/codec",
    "crates/api",
    "crates/shell",
    "crates/client",
    "cmd/swarmd",
    "cmd/swarmctl",
];

/// A crate in one of those directories that only tests use.
const TEST_TOOL: &str = "command-reference";

/// Returns a finding for each crate that no feature lists, and each name that does not exist.
pub(super) fn check(
    pages: &[File],
    workspace: &Workspace,
    exists: impl Fn(&Path) -> bool,
) -> Vec<String> {
    let page = pages.iter().find(|page| page.name == PAGE);
    let rows = markdown::rows(page.map_or("", |page| &page.text), HEADING);
    let names = rows.iter().flatten().flat_map(|cell| cell.split('`').skip(1).step_by(2));

    let mut findings = Vec::new();
    let mut listed = BTreeSet::new();
    for name in names {
        let (package_name, module) = name.split_once("::").unwrap_or((name, "lib"));
        let package_name = package_name.replace('_', "-");
        let Some(package) = workspace.0.get(&package_name) else {
            findings.push(format!("{PAGE}: a feature lists `{name}`, which is not a crate"));
            continue;
        };

        let path = package.dir.join("src").join(module.replace("::", "/"));
        if name.contains("::") && !exists(&path) && !exists(&path.with_extension("rs")) {
            findings.push(format!("{PAGE}: a feature lists `{name}`, which is not a module"));
        }
        listed.insert(package_name);
    }

    for (name, package) in &workspace.0 {
        let is_product = PRODUCT.iter().any(|dir| package.dir.starts_with(dir));
        if is_product && name != TEST_TOOL && !listed.contains(name) {
            findings.push(format!("{PAGE}: add `{name}` to a row below \"{HEADING}\""));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manual::file;
    use crate::workspace::Package;

    fn findings(crates: &str) -> Vec<String> {
        let package = |name: &str, dir: &str| {
            let dir = Path::new(dir).join(name);
            (name.to_owned(), Package { dir, dependencies: vec![] })
        };
        let packages = [
            package("raft-store", "crates/shell"),
            package("consensus", "crates/core"),
            package("sim", "crates/sim"),
        ];
        let text = format!(
            "## Code map\n|a|\n|-|\n| `consensus` |\n## Features\n|a|b|\n|-|-|\n| Raft | {crates} |"
        );
        let exists = |path: &Path| path == Path::new("crates/shell/raft-store/src/clock.rs");

        check(&[file(PAGE, &text)], &Workspace(packages.into()), exists)
    }

    #[test]
    fn a_module_lists_its_crate_and_test_tools_need_no_row() {
        assert_eq!(findings("`raft_store::clock`, `consensus`"), [""; 0]);
    }

    #[test]
    fn a_crate_that_only_another_table_names_is_reported() {
        let expected = "design/architecture.md: add `consensus` to a row below \"Features\"";
        assert_eq!(findings("`raft-store`"), [expected]);
    }

    #[test]
    fn outdated_names_are_reported() {
        let found = findings("`consensus`, `replicated-store`, `raft_store::time`");

        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].ends_with("`replicated-store`, which is not a crate"));
        assert!(found[1].ends_with("`raft_store::time`, which is not a module"));
    }
}
