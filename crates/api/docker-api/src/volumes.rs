//! Merges the volumes of all nodes, so that the cluster looks like one engine.
//!
//! A local volume is on one node, and its containers run there. That node is not known at creation,
//! so the volume is *pending* until its first container is placed. Until then, an empty volume with
//! a different name holds its options and labels.

use std::collections::BTreeMap;

use docker_json::read::Json;
use http::Method;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::containers::LABEL_NODE_NAME;
use crate::route::Version;
use crate::standalone::set;
use crate::{ApiError, Query, Result};

/// The name suffix of a pending volume.
const PENDING: &str = ".swarm-pending";

/// A request that may concern a cluster volume (CSI).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Write {
    /// Creates a volume of either kind.
    Create,
    /// Updates a volume, which only cluster volumes support.
    Update,
}

impl Write {
    /// Classifies a request.
    pub fn of(method: &Method, path: &str) -> Option<Self> {
        let path = percent_decode_str(path).decode_utf8_lossy();
        match (method.as_str(), &crate::route::split(&path).1[..]) {
            ("POST", ["volumes", "create"]) => Some(Self::Create),
            ("PUT", ["volumes", _, ..]) => Some(Self::Update),
            _ => None,
        }
    }
}

/// A request that deletes named volumes of an engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Deletion {
    /// Deletes the volume with this name.
    One(String),
    /// Deletes all that no container refers to.
    Prune,
}

impl Deletion {
    /// Classifies a request. From API 1.42 on, a prune without the filter `all` deletes only
    /// anonymous volumes. Pass the version that the engine will apply.
    pub fn of(method: &Method, path: &str, version: Version, query: &Query) -> Option<Self> {
        let path = percent_decode_str(path).decode_utf8_lossy();
        match (method.as_str(), &crate::route::split(&path).1[..]) {
            ("DELETE", ["volumes", name]) => Some(Self::One((*name).to_owned())),
            ("POST", ["volumes", "prune"]) => {
                let filters = serde_json::from_str::<Value>(query.text("filters"));
                let has_all = filters.is_ok_and(|filters| filters.get("all").is_some());
                (has_all || version < Version(1, 42)).then_some(Self::Prune)
            }
            _ => None,
        }
    }

    /// Whether the request may delete this volume.
    pub fn includes(&self, volume: &str) -> bool {
        match self {
            Self::One(name) => name == volume,
            Self::Prune => true,
        }
    }
}

/// Whether a request lists the volumes of an engine.
pub fn is_list(method: &Method, path: &str) -> bool {
    method == Method::GET && crate::route::split(path).1[..] == ["volumes"]
}

/// Removes volumes from an engine's list.
pub fn hide(list: &mut Value, is_hidden: impl Fn(&str) -> bool) {
    if let Some(all) = list.get_mut("Volumes").and_then(Value::as_array_mut) {
        all.retain(|volume| !volume["Name"].as_str().is_some_and(&is_hidden));
    }
}

/// Whether a `POST /volumes/create` body asks for a cluster volume. The engine ignores the case of
/// keys.
pub fn is_cluster_volume(body: &Value) -> bool {
    let mut fields = body.as_object().into_iter().flatten();
    fields.any(|(key, value)| key.eq_ignore_ascii_case("ClusterVolumeSpec") && !value.is_null())
}

/// The error of a request for a cluster volume.
pub fn unsupported() -> ApiError {
    ApiError::unsupported("cluster volumes (CSI) are not supported; use a local volume")
}

/// The name under which an engine keeps a volume while it is pending.
pub fn pending_name(name: &str) -> String {
    format!("{name}{PENDING}")
}

/// Rewrites a `POST /volumes/create` body to create a pending volume, and returns the original
/// name. Returns `None` for anonymous volumes, and for plugin volumes, which may span nodes.
///
/// # Errors
/// If the body cannot be read.
pub fn make_pending(body: &mut Value) -> Result<Option<String>> {
    let json = Json::new(body);
    let (name, driver): (String, String) = (json.get("Name")?, json.get("Driver")?);
    if name.is_empty() || !["", "local"].contains(&driver.as_str()) {
        return Ok(None);
    }
    set(body, "Name", pending_name(&name).into());
    Ok(Some(name))
}

/// Returns the body that creates the real volume for a pending one.
pub fn to_create(name: &str, pending: &Value) -> Value {
    json!({"Name": name, "DriverOpts": pending["Options"], "Labels": pending["Labels"]})
}

/// Renders a volume for clients: adds its node as a label, or strips the suffix if it is pending.
pub fn shown(node: &str, mut volume: Value) -> Value {
    let Some(name) = volume["Name"].as_str() else {
        return volume;
    };
    match name.strip_suffix(PENDING).map(str::to_owned) {
        Some(name) => (volume["Name"], volume["Mountpoint"]) = (name.into(), "".into()),
        None if volume["Labels"].is_object() => volume["Labels"][LABEL_NODE_NAME] = node.into(),
        None => volume["Labels"] = json!({LABEL_NODE_NAME: node}),
    }
    volume
}

/// Merges the nodes' volume lists. A name that exists on several nodes is shown as `NODE/NAME`.
pub fn merged(lists: Vec<(String, Value)>, warnings: &[String]) -> Value {
    let mut by_name = BTreeMap::<String, Vec<Value>>::new();
    for (node, list) in lists {
        for volume in list["Volumes"].as_array().into_iter().flatten() {
            let volume = shown(&node, volume.clone());
            if let Some(name) = volume["Name"].as_str() {
                by_name.entry(name.to_owned()).or_default().push(volume);
            }
        }
    }

    let mut volumes = Vec::new();
    for (name, mut namesakes) in by_name {
        let node = |volume: &Value| Some(volume["Labels"][LABEL_NODE_NAME].as_str()?.to_owned());
        // Show a pending volume only if no real one exists.
        namesakes.sort_by_key(|volume| node(volume).is_none());
        namesakes.truncate(namesakes.iter().filter_map(node).count().max(1));

        let is_shared = namesakes.len() > 1;
        for volume in &mut namesakes {
            if is_shared && let Some(node) = node(volume) {
                volume["Name"] = format!("{node}/{name}").into();
            }
        }
        volumes.extend(namesakes);
    }
    json!({"Volumes": volumes, "Warnings": warnings})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_the_requests_that_delete_named_volumes() {
        let of = |method, path: &str, minor, query: &str| {
            Deletion::of(&method, path, Version(1, minor), &Query::parse(query))
        };
        let one = of(Method::DELETE, "/v1.44/volumes/d%62", 44, "force=1");
        assert_eq!(one, Some(Deletion::One("db".into())));
        let all = "filters=%7B%22all%22%3A%7B%22true%22%3Atrue%7D%7D";
        let prune = |minor, query| of(Method::POST, "/volumes/prune", minor, query).is_some();
        assert!(prune(44, all) && prune(41, "") && !prune(42, ""));
        assert_eq!(of(Method::GET, "/volumes/db", 44, ""), None);
    }

    #[test]
    fn qualifies_only_duplicate_volume_names() {
        let list = |names: &[&str]| {
            let volumes: Vec<_> = names.iter().map(|name| json!({"Name": name})).collect();
            json!({"Volumes": volumes})
        };
        let lists = vec![
            ("n1".into(), list(&["a.swarm-pending", "b.swarm-pending", "c"])),
            ("n2".into(), list(&["b", "c"])),
        ];
        let all = merged(lists, &[]);
        let names: Vec<_> = all["Volumes"].as_array().unwrap().iter().map(|v| &v["Name"]).collect();
        assert_eq!(names, ["a", "b", "n1/c", "n2/c"]);
        assert_eq!(all["Volumes"][1]["Labels"][LABEL_NODE_NAME], "n2");
    }
}
