//! Merges documents in canonical form by the rules of the Compose Specification.

use std::collections::HashMap;

use serde_json::Value;

/// Merges `over` into `under`, which is at `path` in the model.
pub(super) fn merge(under: &mut Value, over: Value, path: &[&str]) {
    let is_replaced = match path {
        ["services", _, "command" | "entrypoint"]
        | ["services", _, "healthcheck", "test"]
        | ["services", _, "environment" | "ulimits", _]
        | ["networks", _, "ipam", "config"] => true,
        // Logging options are specific to a driver, so a new driver discards the old options.
        ["services", _, "logging"] => {
            let drivers = under.get("driver").zip(over.get("driver"));
            drivers.is_some_and(|(old, new)| old != new)
        }
        _ => false,
    };
    if is_replaced {
        *under = over;
        return;
    }

    match (&mut *under, over) {
        (_, Value::Null) => {}
        (Value::Object(fields), Value::Object(over)) => {
            for (key, value) in over {
                let below = fields.entry(key.clone()).or_insert(Value::Null);
                merge(below, value, &[path, &[key.as_str()]].concat());
            }
        }
        (Value::Array(items), Value::Array(over)) => {
            items.extend(over);
            *under = unique(path.last().copied().unwrap_or_default(), under.take());
        }
        (_, over) => *under = over,
    }
}

/// Deduplicates the list at `key`. A later item replaces an earlier one with the same identity.
pub(super) fn unique(key: &str, list: Value) -> Value {
    let Value::Array(items) = list else {
        return list;
    };

    let mut kept = Vec::new();
    let mut positions = HashMap::new();
    for item in items {
        // A new identity gets the position past the end, so its item is appended.
        let position = identity(key, &item).map(|id| *positions.entry(id).or_insert(kept.len()));
        match position.and_then(|position| kept.get_mut(position)) {
            Some(old) => *old = item,
            None => kept.push(item),
        }
    }
    kept.into()
}

/// Returns what identifies an item of the list at `key`, or `None` if duplicates are kept.
fn identity(key: &str, item: &Value) -> Option<String> {
    let text = |key: &str| item.get(key).and_then(Value::as_str);
    let file = |dir: &str| {
        let default = || Some(format!("{dir}/{}", text("source")?));
        text("target").map(str::to_owned).or_else(default)
    };

    match key {
        "volumes" => text("target").map(str::to_owned),
        "env_file" => text("path").map(str::to_owned),
        "secrets" => file("/run/secrets"),
        "configs" => file(""),
        "ports" => {
            let address = text("host_ip").unwrap_or("0.0.0.0");
            let published = text("published");
            let protocol = text("protocol");
            Some(format!("{address} {published:?} {} {protocol:?}", item["target"]))
        }
        "aliases" | "cap_add" | "cap_drop" | "dns" | "dns_opt" | "dns_search" | "expose"
        | "extra_hosts" | "links" | "profiles" | "tmpfs" => Some(item.to_string()),
        _ => None,
    }
}

/// Removes the value at a path, for `!reset` and `!override`.
pub(super) fn discard(model: &mut Value, path: &[String]) {
    match (path, model.as_object_mut()) {
        ([key], Some(fields)) => _ = fields.shift_remove(key),
        ([key, rest @ ..], Some(fields)) => {
            if let Some(below) = fields.get_mut(key) {
                discard(below, rest);
            }
        }
        _ => {}
    }
}
