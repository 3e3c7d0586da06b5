//! The model as `compose config` prints it.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::canonical::{RESOURCES, entries};
use super::{Project, paths};
use crate::field::Field;
use crate::host::clean;

impl Project {
    /// The selected services and the resources that they use, with absolute paths and full names.
    /// Dollar signs are doubled, so that the result can be read again.
    pub fn rendered(&self) -> Value {
        let mut out = json!({"name": self.name, "services": {}});

        for name in &self.selection.selected {
            let mut service = self.model["services"][name].as_object().cloned().unwrap_or_default();
            service.retain(|_, value| !value.is_null());
            let has = |key: &str| service.get(key).is_some_and(|v| !Field::at("", v).is_empty());
            if !has("networks") && !has("network_mode") {
                service.insert("networks".to_owned(), json!({"default": null}));
            }

            let secrets = service.get_mut("secrets").and_then(Value::as_array_mut);
            for secret in secrets.into_iter().flatten().filter(|s| s["target"].is_null()) {
                let source = secret["source"].as_str().unwrap_or_default();
                secret["target"] = format!("/run/secrets/{source}").into();
            }

            service.sort_keys();
            out["services"][name] = service.into();
        }

        for part in RESOURCES {
            for name in referenced_resources(&mut out, part) {
                let declared = self.model[part][&name].as_object().cloned().unwrap_or_default();
                let mut resource = Map::new();
                let full_name = self.full_name(&name, &Field::at("", &self.model[part][&name]));
                resource.insert("name".to_owned(), full_name.unwrap_or_default().into());
                resource.extend(declared.into_iter().filter(|(key, _)| key != "name"));
                out[part][&name] = resource.into();
            }
        }

        paths::map_model(&mut out, &|text| match self.path(&Field::at("", &Value::Null), text) {
            Ok(path) if !text.contains("://") => clean(&path).display().to_string(),
            _ => text.to_owned(),
        });

        let top_level = self.model.as_object().into_iter().flatten();
        for (key, value) in top_level.filter(|(key, _)| key.starts_with("x-")) {
            out[key] = value.clone();
        }

        double_dollars(&mut out);
        out
    }

    /// Returns [`Self::rendered`] as YAML.
    pub fn to_yaml(&self) -> String {
        let mut text = String::new();
        yaml(&self.rendered(), 0, &mut text);
        text.trim_start().to_owned()
    }
}

/// The names in one top-level mapping that services refer to.
fn referenced_resources(model: &mut Value, part: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (_, service) in entries(model, "services") {
        let value = service.get(part).unwrap_or(&Value::Null);
        names.extend(value.as_object().into_iter().flat_map(Map::keys).cloned());
        let items = value.as_array().into_iter().flatten();
        let items = items.filter(|item| item.get("type").is_none_or(|kind| kind == "volume"));
        names.extend(items.filter_map(|item| item["source"].as_str().map(str::to_owned)));
    }
    names
}

fn double_dollars(value: &mut Value) {
    match value {
        Value::String(text) => *text = text.replace('$', "$$"),
        Value::Array(items) => items.iter_mut().for_each(double_dollars),
        Value::Object(fields) => fields.values_mut().for_each(double_dollars),
        _ => {}
    }
}

/// Writes a value after the `key:` or `-` that `out` ends with.
fn yaml(value: &Value, depth: usize, out: &mut String) {
    let line = format!("\n{}", "  ".repeat(depth));
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (key, value) in fields {
                // The first key of a list item stays on the line of its dash.
                let start = if out.ends_with(" -") { " " } else { &line };
                out.push_str(&format!("{start}{}:", scalar(key)));
                yaml(value, depth + 1, out);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for item in items {
                out.push_str(&format!("{line}-"));
                yaml(item, depth + 1, out);
            }
        }
        Value::String(text) => out.push_str(&format!(" {}", scalar(text))),
        value => out.push_str(&format!(" {value}")),
    }
}

/// Formats a string for YAML, with quotes if any parser could misread it without them.
fn scalar(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-./:=@".contains(c))
        && !text.ends_with(':')
        && !KEYWORDS.contains(&text.to_lowercase().as_str());
    if is_plain { text.to_owned() } else { Value::from(text).to_string() }
}
