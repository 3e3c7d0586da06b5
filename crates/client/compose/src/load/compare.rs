//! Finds the places where `compose up` would read the files of a stack differently.

use std::collections::BTreeSet;

use serde_json::Value;

use super::reader::Reader;
use super::{Dialect, Options, Project, canonical, discover, number};
use crate::error::ComposeError;
use crate::field::{Field, join};
use crate::host::Host;

/// The maximum number of keys that one warning lists.
const KEYS_MAX: usize = 12;

impl Project {
    /// Returns warnings about everything that `compose up` would read differently. The project must
    /// have been loaded in the stack dialect with `options`. The warnings list keys but omit their
    /// values, which are often passwords.
    pub fn differences(&self, host: &Host, options: &Options) -> Vec<String> {
        let mut warnings = Vec::new();
        if let [file] = &self.files[..]
            && let Some(unread) = discover::override_of(file)
        {
            let unread = host.shown(&unread);
            warnings.push(format!(
                "{unread} is not read, although `compose up` would read it; add it with -c"
            ));
        }

        let options = Options {
            dialect: Dialect::Compose,
            files: self.files.clone(),
            no_deps: true,
            ..options.clone()
        };

        let mut keys = Vec::new();
        match (self.to_canonical(host), Self::load(host, &options)) {
            (Ok(stack), Ok(compose)) => {
                collect_differences("", &stack.model, &compose.model, &mut keys)
            }
            (Ok(_), Err(ComposeError::Invalid(problem))) => {
                warnings.push(format!("`compose up` would refuse these files: {problem}"));
            }
            _ => {}
        }

        if !keys.is_empty() {
            let more = keys.len().saturating_sub(KEYS_MAX);
            keys.truncate(KEYS_MAX);
            if more > 0 {
                keys.push(format!("and {more} more"));
            }
            let cause = if self.has_env_file() { ".env is not read, and values" } else { "values" };
            warnings.push(format!(
                "{cause} are taken as docker stack takes them; `compose up` would give these keys \
                 other values: {}",
                keys.join(", ")
            ));
        }

        warnings
    }

    /// Returns a stack's project in the form that the compose dialect loads, for comparison.
    fn to_canonical(&self, host: &Host) -> Result<Self, ComposeError> {
        let mut project = self.clone();
        let mut reader = Reader::new(host, Dialect::Stack);
        canonical::document(&mut project.model, &mut Vec::new())?;
        project.complete(&mut reader)?;
        Ok(project)
    }

    /// Whether the project directory has a `.env` file.
    pub fn has_env_file(&self) -> bool {
        self.dir.join(".env").is_file()
    }
}

/// Adds the paths at which the models of the two dialects differ to `keys`.
fn collect_differences(path: &str, stack: &Value, compose: &Value, keys: &mut Vec<String>) {
    if path == "version" || path == "name" || path.starts_with("x-") {
        return;
    }

    let differs = match (stack, compose) {
        (Value::Object(left), Value::Object(right)) => {
            for key in left.keys().chain(right.keys()).collect::<BTreeSet<_>>() {
                collect_differences(&join(path, key), &stack[key], &compose[key], keys);
            }
            return;
        }
        (Value::Array(left), Value::Array(right)) if left.len() == right.len() => {
            lists_differ(path, left.clone(), right.clone())
        }
        _ => text(stack) != text(compose) && !is_same_number(path, stack, compose),
    };
    if differs {
        keys.push(path.to_owned());
    }
}

fn lists_differ(path: &str, mut stack: Vec<Value>, mut compose: Vec<Value>) -> bool {
    // The dialects merge lists in different orders.
    if !matches!(last_key(path), "command" | "entrypoint" | "test") {
        stack.sort_by_cached_key(Value::to_string);
        compose.sort_by_cached_key(Value::to_string);
    }

    let mut differences = Vec::new();
    for (left, right) in stack.iter().zip(&compose) {
        collect_differences(path, left, right, &mut differences);
    }
    !differences.is_empty()
}

/// Returns whether a numeric key has different spellings of the same number.
fn is_same_number(path: &str, stack: &Value, compose: &Value) -> bool {
    matches!(last_key(path), "cpus" | "mode" | "max_failure_ratio")
        && stack.as_str().and_then(number::parse).as_ref() == Some(compose)
}

fn last_key(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or_default()
}

/// Returns a string for comparison, in which `80` equals `"80"` and all empty values are equal.
fn text(value: &Value) -> String {
    let field = Field::at("", value);
    if field.is_empty() {
        String::new()
    } else {
        field.text().unwrap_or_else(|_| value.to_string())
    }
}
