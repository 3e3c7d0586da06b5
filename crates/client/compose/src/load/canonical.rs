//! Normalizes keys that have several syntaxes, so that files can be merged.

use std::path::Path;

use serde_json::{Map, Value, json};

use super::merge::unique;
use super::{Dialect, short, words};
use crate::error::{ComposeError, Result};
use crate::field::Field;
use crate::host::clean;

/// The maximum number of ports of one service, after ranges are expanded.
const PORTS_MAX: usize = 65_536;

/// The top-level mappings besides `services`.
pub(super) const RESOURCES: [&str; 4] = ["networks", "volumes", "secrets", "configs"];

/// Converts the services and resources of one document to canonical form, in which each key has a
/// single syntax.
pub(super) fn document(model: &mut Value, warnings: &mut Vec<String>) -> Result<()> {
    for (name, value) in entries(model, "services") {
        let field = Field::at(format!("services.{name}"), value);
        *value = service(&field, warnings)?;
    }
    for part in RESOURCES {
        for (name, value) in entries(model, part) {
            if let Some(labels) = value.get_mut("labels") {
                let field = Field::at(format!("{part}.{name}.labels"), labels);
                *labels = mapping(&field, json!(""))?;
            }
        }
    }
    Ok(())
}

/// The entries of a top-level mapping.
pub(super) fn entries<'a>(
    model: &'a mut Value,
    part: &str,
) -> impl Iterator<Item = (&'a String, &'a mut Value)> + use<'a> {
    let part = model.get_mut(part).and_then(Value::as_object_mut);
    part.into_iter().flatten()
}

fn service(service: &Field<'_>, warnings: &mut Vec<String>) -> Result<Value> {
    let mut fields = Map::new();
    for (key, field) in service.map()? {
        if field.is_null() {
            fields.insert(key.to_owned(), Value::Null);
            continue;
        }

        let value = match key {
            "environment" => mapping(&field, Value::Null)?,
            "labels" | "annotations" | "sysctls" => mapping(&field, json!(""))?,
            "dns" | "dns_opt" | "dns_search" | "tmpfs" | "label_file" | "expose" => {
                let texts = field.texts()?.into_iter();
                texts.filter(|text| !text.is_empty()).collect()
            }
            "env_file" => map_items(&field, |item| Ok(long(item, "path")))?,
            "secrets" | "configs" => map_items(&field, |item| Ok(long(item, "source")))?,
            "volumes" => map_items(&field, |item| volume(item, warnings))?,
            "build" => long(&field, "context"),
            "ports" => ports(&field)?,
            "extra_hosts" => hosts(&field)?,
            "networks" => names(&field, &Value::Null)?,
            "depends_on" => names(&field, &default_dependency())?,
            "deploy" => deploy(&field)?,
            _ => field.value.clone(),
        };
        fields.insert(key.to_owned(), unique(key, value));
    }
    Ok(Value::Object(fields))
}

fn default_dependency() -> Value {
    json!({"condition": "service_started", "required": true})
}

fn map_items(list: &Field<'_>, item: impl FnMut(&Field<'_>) -> Result<Value>) -> Result<Value> {
    list.items().iter().map(item).collect()
}

/// Expands a scalar to a mapping with the single key `key`.
fn long(field: &Field<'_>, key: &str) -> Value {
    if field.value.is_object() { field.value.clone() } else { json!({key: field.value}) }
}

/// Converts a mapping or a `KEY=VALUE` list to a mapping of strings. A bare key gets `absent`.
fn mapping(field: &Field<'_>, absent: Value) -> Result<Value> {
    let entry = |pair: String| match pair.split_once('=') {
        Some((key, value)) => (key.to_owned(), value.into()),
        None => (pair, absent.clone()),
    };
    let entries = field.pairs()?.into_iter().map(entry);
    Ok(Value::Object(entries.collect()))
}

/// Converts a list of names to a mapping from each name to `default`. A mapping is unchanged.
fn names(field: &Field<'_>, default: &Value) -> Result<Value> {
    if field.value.is_object() {
        return Ok(field.value.clone());
    }
    let names = field.texts()?.into_iter();
    Ok(names.map(|name| (name, default.clone())).collect())
}

fn deploy(field: &Field<'_>) -> Result<Value> {
    let mut value = field.value.clone();
    if let Some(labels) = field.get("labels")? {
        value["labels"] = mapping(&labels, json!(""))?;
    }
    Ok(value)
}

fn volume(field: &Field<'_>, warnings: &mut Vec<String>) -> Result<Value> {
    let mut long =
        if field.value.is_object() { field.value.clone() } else { short::volume(field, warnings)? };
    if let Some(Value::String(target)) = long.get_mut("target") {
        *target = clean(Path::new(target)).display().to_string();
    }
    Ok(long)
}

fn ports(field: &Field<'_>) -> Result<Value> {
    let mut ports = Vec::new();
    for port in field.items() {
        if port.value.is_object() {
            let mut long = json!({"protocol": "tcp"});
            for (key, value) in port.map()?.iter().filter(|(_, value)| !value.is_empty()) {
                long[*key] = match *key {
                    "target" => {
                        value.text()?.parse::<u16>().map_or(value.value.clone(), Value::from)
                    }
                    "published" => value.text()?.into(),
                    _ => value.value.clone(),
                };
            }
            ports.push(long);
        } else {
            ports.extend(short::ports(&port)?);
        }

        if ports.len() > PORTS_MAX {
            return field.fail(format!("there are more than {PORTS_MAX} ports"));
        }
    }
    Ok(ports.into())
}

/// Converts `extra_hosts` to a list of `NAME=ADDRESS` strings.
fn hosts(field: &Field<'_>) -> Result<Value> {
    let mut hosts = Vec::new();
    let mut add = |name: &str, addresses: &str| {
        let line = |address: &str| format!("{name}={}", address.trim_matches(['[', ']']));
        hosts.extend(addresses.split(',').map(line));
    };
    for (name, addresses) in field.named()? {
        match (name.split_once('=').or_else(|| name.split_once(':')), addresses.is_null()) {
            (Some((name, addresses)), true) => add(name, addresses),
            (None, true) => return addresses.fail("expected NAME=ADDRESS"),
            (_, false) => add(&name, &addresses.texts()?.join(",")),
        }
    }
    Ok(hosts.into())
}

/// Splits commands and fills in defaults. This must follow the last merge.
pub(super) fn complete(
    (name, service): (&str, &mut Value),
    dialect: Dialect,
    warnings: &mut Vec<String>,
) -> Result<()> {
    for key in ["command", "entrypoint"] {
        let Some(line) = service.get(key).and_then(Value::as_str) else {
            continue;
        };

        let path = format!("services.{name}.{key}");
        let invalid = |why: &str| ComposeError::invalid(&path, why);
        let (words, operator) = match dialect {
            Dialect::Compose => words::split(line).map_err(invalid)?,
            Dialect::Stack => (Field::at(&path, &service[key]).words()?, None),
        };
        if let Some(operator) = operator {
            warnings
                .push(format!("{path}: the command ends at {operator}, because no shell runs it"));
        }
        service[key] = words.into();
    }

    if let Some(test) = service.pointer_mut("/healthcheck/test").filter(|test| test.is_string()) {
        *test = json!(["CMD-SHELL", test]);
    }

    for (_, options) in entries(service, "depends_on") {
        let mut with_defaults = default_dependency();
        for (key, value) in options.as_object().into_iter().flatten() {
            with_defaults[key] = value.clone();
        }
        *options = with_defaults;
    }
    Ok(())
}
