//! The rings: an inner crate never depends on an outer one, and the core depends on no runtime.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

/// The folders of the inner rings, from the inside out. All other crates are tools: the last ring.
const RINGS: [&str; 3] = ["crates/core", "crates/codec", "crates/shell"];

/// What the core must not depend on outside of its tests.
const BANNED_IN_CORE: [&str; 4] = ["tokio", "tonic", "prost", "futures-util"];

/// Findings about the dependencies of the workspace's crates.
pub(crate) fn check(root: &Path) -> Vec<String> {
    match metadata(root) {
        Ok(packages) => {
            let rings = rings(root, &packages);
            packages
                .iter()
                .flat_map(|package| check_package(package, &rings))
                .collect()
        }
        Err(why) => vec![format!("cargo metadata: {why}")],
    }
}

fn metadata(root: &Path) -> Result<Vec<Value>, String> {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".into());
    let output = Command::new(cargo)
        .args(["metadata", "--format-version", "1", "--no-deps", "--locked"])
        .current_dir(root)
        .output()
        .map_err(|e| e.to_string())?;
    let json: Value = serde_json::from_slice(&output.stdout).map_err(|e| e.to_string())?;
    json["packages"]
        .as_array()
        .cloned()
        .ok_or_else(|| "no packages".to_owned())
}

/// The ring of each crate, by its name.
fn rings<'a>(root: &Path, packages: &'a [Value]) -> BTreeMap<&'a str, usize> {
    let placed = |package: &'a Value| {
        let manifest = Path::new(package["manifest_path"].as_str()?);
        let ring = RINGS
            .iter()
            .position(|folder| manifest.starts_with(root.join(folder)));
        Some((package["name"].as_str()?, ring.unwrap_or(RINGS.len())))
    };
    packages.iter().filter_map(placed).collect()
}

fn check_package(package: &Value, rings: &BTreeMap<&str, usize>) -> Vec<String> {
    let name = package["name"].as_str().unwrap_or_default();
    let ring = rings.get(name).copied().unwrap_or(RINGS.len());
    let dependencies = package["dependencies"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    let shipped = dependencies
        .iter()
        .filter(|d| d["kind"].as_str() != Some("dev"));
    let names = shipped.filter_map(|d| d["name"].as_str());
    names
        .filter_map(|dependency| finding(name, ring, dependency, rings))
        .collect()
}

fn finding(
    name: &str,
    ring: usize,
    dependency: &str,
    rings: &BTreeMap<&str, usize>,
) -> Option<String> {
    if rings.get(dependency).is_some_and(|other| *other > ring) {
        return Some(format!(
            "{name}: ring {ring} depends on {dependency} of an outer ring"
        ));
    }
    let banned = ring == 0 && BANNED_IN_CORE.contains(&dependency);
    banned.then(|| format!("{name}: core crates do not depend on {dependency}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inner_ring_may_not_depend_on_an_outer_one() {
        let root = crate::tidy::root();
        let packages = metadata(&root).unwrap();
        let rings = rings(&root, &packages);
        assert_eq!(
            ["store", "wire", "manager", "sim"].map(|name| rings[name]),
            [0, 1, 2, 3]
        );
        assert!(finding("store", 0, "wire", &rings).is_some());
        assert!(finding("store", 0, "tokio", &rings).is_some());
        assert!(finding("manager", 2, "store", &rings).is_none());
        assert!(finding("store", 0, "types", &rings).is_none());
    }
}
