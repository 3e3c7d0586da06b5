//! The keys of a model that name files, in the short and in the long syntax.

use std::path::Path;

use serde_json::Value;

use super::canonical::entries;
use super::short::{is_path, volume_parts};
use crate::host::clean;

/// Rebases a relative path from `from` to `to`. A path outside `to` becomes absolute.
pub(super) fn rebased(path: &str, from: &Path, to: &Path) -> String {
    if path.starts_with(['/', '~']) || path.contains("://") || path.is_empty() {
        return path.to_owned();
    }
    let whole = clean(&from.join(path));
    match whole.strip_prefix(clean(to)) {
        Ok(inside) => format!("./{}", inside.display()),
        Err(_) => whole.display().to_string(),
    }
}

/// Changes each path of a model.
pub(super) fn map_model(model: &mut Value, change: &dyn Fn(&str) -> String) {
    for (_, service) in entries(model, "services") {
        map_service(service, change);
    }
    for part in ["secrets", "configs"] {
        for (_, file) in entries(model, part) {
            map_if_string(file.get_mut("file"), change);
        }
    }
}

/// Writes out the default context of builds, so that it is rebased like any other path.
pub(super) fn name_build_contexts(model: &mut Value) {
    for (_, service) in entries(model, "services") {
        if let Some(build) = service.get_mut("build").and_then(Value::as_object_mut) {
            build.entry("context").or_insert_with(|| ".".into());
        }
    }
}

/// Changes each path of a service.
pub(super) fn map_service(service: &mut Value, change: &dyn Fn(&str) -> String) {
    for (key, path_key) in [("env_file", "path"), ("label_file", ""), ("build", "context")] {
        for item in items(service.get_mut(key)) {
            if item.is_object() {
                map_if_string(item.get_mut(path_key), change)
            } else {
                map_if_string(Some(item), change)
            }
        }
    }
    for volume in items(service.get_mut("volumes")) {
        if volume.get("type").is_some_and(|kind| kind == "bind") {
            map_if_string(volume.get_mut("source"), change);
        }
        map_if_string(Some(volume), &|text| match volume_parts(text) {
            Some((source, ..)) if is_path(source) => change(source) + &text[source.len()..],
            _ => text.to_owned(),
        });
    }
}

fn items(value: Option<&mut Value>) -> &mut [Value] {
    match value {
        Some(Value::Array(items)) => items,
        Some(one) => std::slice::from_mut(one),
        None => &mut [],
    }
}

fn map_if_string(value: Option<&mut Value>, change: &dyn Fn(&str) -> String) {
    if let Some(Value::String(path)) = value {
        *path = change(path);
    }
}
