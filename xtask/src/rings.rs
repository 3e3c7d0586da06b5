//! Checks the dependency graph: no crate depends on an outer ring, and the core uses no runtime.

use crate::workspace::Workspace;

/// The directories of the inner rings, from the inside out. All other crates are in the last ring.
const RINGS: [&str; 4] = ["crates/core", "crates/codec", "crates/api", "crates/shell"];

/// Crates that the core must not depend on outside its tests.
const BANNED_IN_CORE: [&str; 4] = ["tokio", "tonic", "prost", "futures-util"];

/// Pairs in which the first crate must not reach the second, because builds would be slow, or
/// because the first does no I/O.
const BANNED_PATHS: [(&str, &str); 7] = [
    ("deploy-plan", "tokio"),
    ("wire", "tonic"),
    ("control", "tonic"),
    ("swarm-sim", "tonic"),
    ("rpc", "scheduler"),
    ("agent", "scheduler"),
    ("compose", "scheduler"),
];

/// The only crate of the shell that `swarmctl` may reach. It also runs on macOS, and the others
/// may use what only Linux has.
const PORTABLE_SHELL: &str = "engine-client";

/// Returns a finding for each forbidden dependency.
pub(crate) fn check() -> Vec<String> {
    Workspace::load().map_or_else(|error| vec![format!("{error:#}")], |all| findings(&all))
}

fn findings(workspace: &Workspace) -> Vec<String> {
    let ring = |name: &str| {
        let dir = &workspace.0.get(name)?.dir;
        Some(RINGS.iter().take_while(|ring| !dir.starts_with(ring)).count())
    };
    let mut findings = Vec::new();
    for (name, package) in &workspace.0 {
        for dependency in &package.dependencies {
            if ring(dependency) > ring(name) {
                findings.push(format!("{name}: depends on {dependency} of an outer ring"));
            } else if ring(name) == Some(0) && BANNED_IN_CORE.contains(&dependency.as_str()) {
                findings.push(format!("{name}: core crates do not depend on {dependency}"));
            }
        }
    }
    for name in workspace.closure(vec!["swarmctl"]) {
        if ring(name) == Some(3) && name != PORTABLE_SHELL {
            findings.push(format!("swarmctl: must not reach {name}, which may need Linux"));
        }
    }
    for (from, to) in BANNED_PATHS {
        if workspace.closure(vec![from]).contains(to) {
            findings.push(format!("{from}: must not reach {to}; see `cargo tree -i {to}`"));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_forbidden_dependencies() {
        assert_eq!(check(), [""; 0]);
        for (from, to, expected) in [
            ("pki", "wire", "pki: depends on wire of an outer ring"),
            ("manager", "sim", "manager: depends on sim of an outer ring"),
            ("pki", "tokio", "pki: core crates do not depend on tokio"),
            ("deploy", "sandbox", "swarmctl: must not reach sandbox"),
            ("overlay", "scheduler", "rpc: must not reach scheduler"),
        ] {
            let mut workspace = Workspace::load().unwrap();
            workspace.0.get_mut(from).unwrap().dependencies.push(to.to_owned());
            let findings = findings(&workspace).join("\n");
            assert!(findings.contains(expected), "{findings}");
        }
    }
}
