//! Merges files by the rules of `docker stack`.

use serde_json::{Map, Value};

use super::short::volume_parts;

/// Lists that are one value: a later file replaces them.
const REPLACED_LISTS: [&str; 3] = ["command", "entrypoint", "test"];

/// Mappings that may also be written as lists.
const PAIRS: [&str; 8] = [
    "depends_on",
    "driver_opts",
    "environment",
    "extra_hosts",
    "labels",
    "networks",
    "options",
    "sysctls",
];

/// Lists that may also be written as a single item.
const LISTS: [&str; 5] = ["dns", "dns_search", "env_file", "label_file", "tmpfs"];

/// Lists whose items are unique by target, port or name.
const KEYED_LISTS: [&str; 4] = ["configs", "ports", "secrets", "volumes"];

fn is_pairs(key: &str) -> bool {
    PAIRS.contains(&key)
}

/// Merges `over` into the value of `key`. Mappings and lists are combined, except for
/// [`REPLACED_LISTS`].
pub(super) fn merge(under: &mut Value, over: Value, key: &str) {
    if over.is_null() {
        return;
    }

    match (normalized(key, under.take()), normalized(key, over)) {
        (Value::Object(mut fields), Value::Object(over)) => {
            if key == "logging" && differs(&fields, &over, "driver") {
                // Logging options are specific to a driver, so a new driver discards the old
                // options.
                fields.clear();
            }

            for (name, value) in over {
                let below = fields.entry(name.clone()).or_insert(Value::Null);
                // These keys are user-defined, so no special rule applies to them.
                let name = if is_pairs(key) { "" } else { &name };
                merge(below, value, name);
            }
            *under = Value::Object(fields);
        }
        (Value::Array(mut items), Value::Array(over)) if !REPLACED_LISTS.contains(&key) => {
            for item in over {
                let identity = identity(key, &item);
                items.retain(|old| {
                    *old != item && (identity.is_none() || self::identity(key, old) != identity)
                });
                items.push(item);
            }
            *under = Value::Array(items);
        }
        (_, over) => *under = over,
    }
}

fn differs(under: &Map<String, Value>, over: &Map<String, Value>, key: &str) -> bool {
    over.get(key).is_some_and(|new| under.get(key) != Some(new))
}

/// Converts a value's alternative syntaxes to one that can be merged.
fn normalized(key: &str, value: Value) -> Value {
    match value {
        Value::Array(items) if is_pairs(key) => {
            let pairs = items.iter().map(|item| pair(key, item.as_str()?));
            pairs.collect::<Option<_>>().map_or(Value::Array(items), Value::Object)
        }
        Value::String(_) if LISTS.contains(&key) => Value::Array(vec![value]),
        value => value,
    }
}

/// Converts an item of a list in [`PAIRS`] to an entry of the equivalent mapping.
fn pair(key: &str, item: &str) -> Option<(String, Value)> {
    let pair = match key {
        "depends_on" | "networks" => None,
        "extra_hosts" => item.split_once(['=', ':']),
        _ => item.split_once('='),
    };
    Some(match pair {
        Some((name, value)) => (name.to_owned(), value.into()),
        None => (item.to_owned(), Value::Null),
    })
}

/// Returns the unique key of an item: a volume's target, a published port or a secret's name.
fn identity(key: &str, item: &Value) -> Option<String> {
    let field = match key {
        _ if !KEYED_LISTS.contains(&key) => return None,
        "volumes" => "target",
        "ports" => return published(item),
        _ => "source",
    };
    match item {
        Value::String(text) if key == "volumes" => {
            volume_parts(text).map(|(_, target, _)| target.into())
        }
        Value::String(name) => Some(name.clone()),
        item => item.get(field)?.as_str().map(str::to_owned),
    }
}

/// A published port with its protocol; `None` for one that the cluster chooses.
fn published(item: &Value) -> Option<String> {
    let text = |value: &Value| value.as_str().map_or(value.to_string(), str::to_owned);
    if item.is_object() {
        let protocol = item.get("protocol").map_or("tcp".to_owned(), text);
        return Some(format!("{}/{protocol}", text(item.get("published")?)));
    }
    let item = text(item);
    let (ports, protocol) = item.split_once('/').unwrap_or((&item, "tcp"));
    let (published, _target) = ports.rsplit_once(':')?;
    let published = published.rsplit(':').next().unwrap_or_default();
    Some(format!("{published}/{protocol}"))
}
