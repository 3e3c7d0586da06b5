//! Merges the images of all nodes, so that the cluster looks like one engine.

use std::collections::BTreeMap;

use constraint::affinity::Affinity;
use serde_json::{Value, json};
use types::Node;
use types::node::normalize_arch;

/// The fields of an image that are merged across nodes.
const NAMES: [&str; 2] = ["RepoTags", "RepoDigests"];

/// The fields of an image's `Config` that every API version has.
const CONFIG_KEYS: [&str; 12] = [
    "Cmd",
    "Entrypoint",
    "Env",
    "ExposedPorts",
    "Healthcheck",
    "Labels",
    "OnBuild",
    "Shell",
    "StopSignal",
    "User",
    "Volumes",
    "WorkingDir",
];

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    let items = list.as_array().into_iter().flatten();
    items.filter_map(Value::as_str)
}

/// One row for each image, with the names that it has on any node; the newest first.
pub fn merged(lists: impl IntoIterator<Item = Value>) -> Value {
    let mut by_id = BTreeMap::<String, Value>::new();
    for list in lists {
        let rows = list.as_array().into_iter().flatten();
        for row in rows.filter(|row| row.is_object()) {
            let known = by_id.entry(row["Id"].to_string());
            add_names(known.or_insert_with(|| row.clone()), row);
        }
    }

    // Comparing only complete rows makes the result independent of the order of the nodes.
    let mut rows = Vec::new();
    for row in by_id.into_values() {
        match rows.iter_mut().find(|known| is_same_row(known, &row)) {
            Some(known) => add_names(known, &row),
            None => rows.push(row),
        }
    }

    rows.sort_by_key(|row| std::cmp::Reverse(row["Created"].as_u64()));
    rows.into()
}

fn add_names(known: &mut Value, row: &Value) {
    for key in NAMES {
        let mut names: Vec<_> = texts(&known[key]).chain(texts(&row[key])).collect();
        names.sort_unstable();
        names.dedup();
        known[key] = json!(names);
    }
}

/// Returns the creation time in a row or an inspect response, if the image has one. For an image
/// without one, Docker 20.10 reports the year 1, and Docker 28 reports 0 or nothing.
fn created(image: &Value) -> Option<&Value> {
    let time = image.get("Created")?;
    let is_known = match time.as_str() {
        Some(text) => !text.is_empty() && !text.starts_with("0001-"),
        None => time.as_i64().is_some_and(|seconds| seconds > 0),
    };
    is_known.then_some(time)
}

/// Whether an affinity holds for the node whose engine gave this list of images.
pub fn satisfy(list: &Value, affinity: &Affinity) -> bool {
    let is_named = |row: &Value| {
        let id = row["Id"].as_str().unwrap_or_default();
        let hex = id.trim_start_matches("sha256:");
        let ids = [id, hex, hex.get(..12).unwrap_or(hex)];
        let mut names = NAMES.iter().flat_map(|key| texts(&row[key]));
        names.any(|name| affinity.matches_image(name)) || ids.iter().any(|id| affinity.matches(id))
    };
    list.as_array().into_iter().flatten().any(is_named) == affinity.is_positive()
}

/// Returns whether `image` should be copied to `node`, which has `own` under the same name. Both
/// are inspect responses.
pub fn supersedes(image: &Value, own: Option<&Value>, node: &Node) -> bool {
    let arch = normalize_arch(image["Architecture"].as_str().unwrap_or_default());
    let described = node.description.as_ref();
    let runs = described.is_some_and(|d| normalize_arch(&d.platform.architecture) == arch);
    runs && own.is_none_or(|own| !is_same(own, image))
}

/// Whether two inspect responses describe the same image. Docker's classic image store and
/// containerd's store give one image different IDs, and omit different empty fields.
fn is_same(one: &Value, other: &Value) -> bool {
    let is_empty =
        |value: &Value| value.is_null() || [json!(""), json!([]), json!({})].contains(value);
    let agree = |a: &Value, b: &Value| a == b || (is_empty(a) && is_empty(b));
    let layers = |image: &Value| image["RootFS"]["Layers"].clone();
    one["Id"] == other["Id"]
        || (!is_empty(&layers(one))
            && layers(one) == layers(other)
            && created(one) == created(other)
            && agree(&one["Architecture"], &other["Architecture"])
            && CONFIG_KEYS.iter().all(|key| agree(&one["Config"][key], &other["Config"][key])))
}

/// Returns whether two rows are the same image in different stores. Lists have no layers, so this
/// compares the creation time, labels and tags. Only containerd's store uses the ID as a digest.
fn is_same_row(one: &Value, other: &Value) -> bool {
    let is_of_containerd = |row: &Value| {
        let id = row["Id"].as_str().unwrap_or_default();
        texts(&row["RepoDigests"]).any(|digest| digest.ends_with(id))
    };
    let labels = |row: &Value| row["Labels"].as_object().cloned().unwrap_or_default();
    created(one) == created(other)
        && texts(&one["RepoTags"]).any(|tag| texts(&other["RepoTags"]).any(|t| t == tag))
        && is_of_containerd(one) != is_of_containerd(other)
        && labels(one) == labels(other)
}

/// Adds the implied `latest` tag, because an engine exports all tags of an untagged name.
pub fn tagged(name: &str, image: &Value) -> String {
    let latest = format!("{name}:latest");
    let is_latest = texts(&image["RepoTags"]).any(|tag| tag == latest);
    if is_latest { latest } else { name.to_owned() }
}

/// Labels a line of pull output with its node. Drops progress bars, which would be too many across
/// all nodes.
///
/// # Errors
/// Returns the engine's message if the line reports a failure.
pub fn progress(node: &str, mut line: Value) -> Result<Option<Value>, String> {
    if let Some(why) = failure(&line) {
        return Err(why.to_owned());
    }
    if !line.is_object() || line["progressDetail"]["current"].is_number() {
        return Ok(None);
    }
    line["id"] = match line["id"].as_str() {
        Some(layer) => format!("{node} {layer}").into(),
        None => node.into(),
    };
    Ok(Some(line))
}

/// Returns the error in a line of pull or load output, if any.
pub fn failure(line: &Value) -> Option<&str> {
    let detailed = line["errorDetail"]["message"].as_str();
    detailed.or(line["error"].as_str())
}

/// Summarizes up to three distinct errors, with the nodes on which they occurred.
pub fn summary(failures: &[(String, String)]) -> String {
    let mut nodes = BTreeMap::<&str, Vec<&str>>::new();
    for (node, why) in failures {
        nodes.entry(why).or_default().push(node);
    }
    let messages = nodes.into_iter().take(3).map(|(why, nodes)| match nodes[..] {
        [node] => format!("{why} (on {node})"),
        _ => format!("{why} (on {} nodes)", nodes.len()),
    });
    messages.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use types::node::NodeDescription;

    use super::*;

    #[test]
    fn an_image_is_listed_once_with_all_its_names() {
        let row = |id: &str, tag: &str| json!({"Id": id, "RepoTags": [tag], "Created": id.len()});
        let all = merged([json!([row("a", "x:1"), row("bb", "y:1")]), json!([row("a", "x:2"), 7])]);
        assert_eq!(all[0]["RepoTags"], json!(["y:1"]));
        assert_eq!(all[1]["RepoTags"], json!(["x:1", "x:2"]));
        assert!(all[2].is_null());
    }

    #[test]
    fn an_image_is_the_same_in_both_stores_unless_its_settings_differ() {
        let classic = json!({"Id": "sha256:1", "RepoTags": ["x:1"], "RootFS": {"Layers": ["l"]},
            "Config": {"Cmd": ["sh"], "Labels": null, "User": "", "Tty": false}});
        let mut containerd = json!({"Id": "sha256:2", "RepoTags": ["x:1"],
            "RepoDigests": ["x@sha256:2"], "RootFS": {"Layers": ["l"]}, "Config": {"Cmd": ["sh"]}});
        assert!(is_same(&classic, &containerd));
        let lists = [&classic, &containerd, &containerd].map(|row| json!([row]));
        assert_eq!(merged(lists).as_array().unwrap().len(), 1);
        containerd["Config"]["Cmd"] = json!(["true"]);
        assert!(!is_same(&classic, &containerd));
    }

    #[test]
    fn an_image_in_both_stores_is_listed_once_in_any_order_of_the_nodes() {
        let containerd = json!({"Id": "sha256:2", "Created": 0, "RepoTags": ["x:1"],
            "RepoDigests": ["x@sha256:2"]});
        let classic = json!({"Id": "sha256:1", "Created": 0, "RepoTags": ["x:1"]});
        let old = json!({"Id": "sha256:1", "Created": -62_135_596_800_i64, "RepoTags": ["x:1"]});
        let renamed = json!({"Id": "sha256:1", "Created": 0, "RepoTags": ["y:1"]});
        for other in [old, renamed] {
            let mut lists = [&containerd, &other, &classic].map(|row| json!([row]));
            for _ in 0..lists.len() {
                lists.rotate_left(1);
                let all = merged(lists.clone());
                assert_eq!(all.as_array().unwrap().len(), 1, "{lists:?}");
            }
        }
    }

    #[test]
    fn engines_agree_on_an_image_without_a_creation_time() {
        let image =
            |id, created| json!({"Id": id, "Created": created, "RootFS": {"Layers": ["l"]}});
        let old = image("sha256:1", "0001-01-01T00:00:00Z");
        assert!(is_same(&old, &image("sha256:2", "")));
        assert!(!is_same(&old, &image("sha256:2", "2026-01-01T00:00:00Z")));
    }

    #[test]
    fn affinity_matches_image_by_name_tag_and_id() {
        let list = json!([{"Id": "sha256:0123456789abcdef", "RepoTags": ["nginx:1.27"]}]);
        for (text, holds) in [
            ("image==nginx", true),
            ("image==nginx:1.*", true),
            ("image==0123456789ab", true),
            ("image==sha256", false),
            ("image!=nginx", false),
            ("image!=~/^redis/", true),
        ] {
            let affinity = constraint::affinity::parse(text).unwrap();
            assert_eq!(satisfy(&list, &affinity), holds, "{text}");
        }
    }

    #[test]
    fn copies_only_a_different_image_of_the_same_architecture() {
        let mut described = NodeDescription::default();
        described.platform.architecture = "x86_64".into();
        let node = Node {
            description: Some(described.into()),
            ..Node::new(types::NodeId::MIN, <_>::default())
        };
        let image = |arch: &str, id: &str| json!({"Id": id, "Architecture": arch});
        let (old, new) = (image("amd64", "01"), image("amd64", "02"));
        assert!(supersedes(&new, None, &node) && supersedes(&new, Some(&old), &node));
        assert!(!supersedes(&new, Some(&new), &node));
        assert!(!supersedes(&image("arm64", "02"), None, &node));
    }
}
