//! Keeps a deployer from steering an admin's deploy through a stored variable.
//!
//! A deploy has the rights of its caller, and reads the files of the caller's machine. So in an
//! admin's deploy, a value that a deployer has set is *restricted*: it may reach the inside of a
//! container, but not a path, an image, a port or any other setting. The check reads a document
//! before its interpolation.

use std::collections::BTreeMap;

use serde_json::Value;

use super::interpolate::{Interpolator, split_name};
use crate::error::{ComposeError, Result};
use crate::field::join;
use crate::host::Host;
use crate::spec::is_own_extension;

/// The keys of a service in which a restricted variable may be used, besides `environment`.
const OPEN_KEYS: [&str; 3] = ["command", "entrypoint", "healthcheck"];

const HINT: &str = "review the value, and approve it by storing it again as an admin";

/// The stored variable from which a restricted value comes.
#[derive(Debug, Clone)]
pub(super) struct Origin {
    variable: String,
    deployer: String,
}

type Restricted = BTreeMap<String, Origin>;

/// Returns the restricted variables that the environment does not override.
pub(super) fn of_host(host: &Host) -> Restricted {
    let stored = host.stored.iter().filter(|(name, _)| !host.variables.contains_key(*name));
    let restricted = stored.filter_map(|(name, variable)| {
        let origin = Origin { variable: name.clone(), deployer: variable.restricted_by.clone()? };
        Some((name.clone(), origin))
    });
    restricted.collect()
}

/// Restricts a variable of an env file if its value is made from a restricted one.
pub(super) fn inherit(interpolator: &Interpolator, name: &str, written: &str) {
    let mut restricted = interpolator.restricted.borrow_mut();
    if let Some(origin) = first_use(&restricted, written).cloned() {
        restricted.insert(name.to_owned(), origin);
    }
}

/// Rejects a document that uses a restricted variable in a setting.
pub(super) fn check(restricted: &Restricted, document: &Value) -> Result<()> {
    if restricted.is_empty() {
        return Ok(());
    }

    for (section, content) in document.as_object().into_iter().flatten() {
        // The user's own `x-` keys hold anchors, which are checked where they are used.
        if section.starts_with("x-") && !is_own_extension(section) {
            continue;
        }
        let Some(entries) = content.as_object() else {
            reject_uses(restricted, content, section)?;
            continue;
        };
        for (name, entry) in entries {
            check_entry(restricted, section, &join(section, name), entry)?;
        }
    }
    Ok(())
}

/// Checks one service, config or other entry of a top-level mapping.
fn check_entry(restricted: &Restricted, section: &str, path: &str, entry: &Value) -> Result<()> {
    let Some(fields) = entry.as_object() else {
        return reject_uses(restricted, entry, path);
    };

    for (key, value) in fields {
        let path = join(path, key);
        match (section, key.as_str()) {
            ("services", "environment") => check_environment(restricted, value, &path)?,
            ("services", key) if OPEN_KEYS.contains(&key) => {}
            ("services", "build") => {
                reject_uses(restricted, value, &path)?;
                reject_bare_names(restricted, &value["args"], &join(&path, "args"))?;
            }
            ("services", "labels") => {
                reject_uses(restricted, value, &path)?;
                reject_bare_names(restricted, value, &path)?;
            }
            ("configs", "content") => {}
            _ => reject_uses(restricted, value, &path)?,
        }
    }
    Ok(())
}

/// Checks the names in `environment`, since a name without a value reads the admin's own variable.
fn check_environment(restricted: &Restricted, environment: &Value, path: &str) -> Result<()> {
    match environment {
        Value::Object(_) => Ok(()),
        Value::Array(items) => items.iter().filter_map(Value::as_str).try_for_each(|item| {
            let name = item.split_once('=').map_or(item, |(name, _)| name);
            reject_text(restricted, name, path)
        }),
        other => reject_uses(restricted, other, path),
    }
}

/// Checks the names without a value in a list or a mapping, which take that of the variable.
fn reject_bare_names(restricted: &Restricted, pairs: &Value, path: &str) -> Result<()> {
    let listed = pairs.as_array().into_iter().flatten().filter_map(Value::as_str);
    let fields = pairs.as_object().into_iter().flatten();
    let without_value = fields.filter(|(_, value)| value.is_null()).map(|(name, _)| name.as_str());

    let mut names = listed.chain(without_value);
    reject(names.find_map(|name| restricted.get(name)), path)
}

/// Checks the text of a `label_file`, because labels hold settings.
pub(super) fn check_label_file(restricted: &Restricted, text: &str, path: &str) -> Result<()> {
    reject_text(restricted, text, path)?;
    reject(text.lines().find_map(|line| restricted.get(line.trim())), path)
}

fn reject_uses(restricted: &Restricted, value: &Value, path: &str) -> Result<()> {
    match value {
        Value::String(text) => reject_text(restricted, text, path),
        Value::Array(items) => {
            items.iter().try_for_each(|item| reject_uses(restricted, item, path))
        }
        Value::Object(fields) => fields
            .iter()
            .try_for_each(|(key, field)| reject_uses(restricted, field, &join(path, key))),
        _ => Ok(()),
    }
}

fn reject_text(restricted: &Restricted, text: &str, path: &str) -> Result<()> {
    reject(first_use(restricted, text), path)
}

fn reject(used: Option<&Origin>, path: &str) -> Result<()> {
    let Some(Origin { variable, deployer }) = used else {
        return Ok(());
    };
    let why = format!(
        "the deployer {deployer} has set {variable}, so an admin's deploy uses it only in the \
         environment and the commands of a service"
    );
    Err(ComposeError::invalid(path, why).with_hint(HINT))
}

/// Finds a restricted variable that a text refers to, also within a default value.
fn first_use<'a>(restricted: &'a Restricted, text: &str) -> Option<&'a Origin> {
    let mut references = text.split("$$").flat_map(|part| part.split('$').skip(1));
    references.find_map(|after| {
        let (name, _) = split_name(after.strip_prefix('{').unwrap_or(after));
        restricted.get(name)
    })
}
