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
        let mut ours = self.clone();
        let mut reader = Reader::new(host, Dialect::Stack);
        let canonical = canonical::document(&mut ours.model, &mut Vec::new());
        let ours = canonical.and_then(|()| ours.complete(&mut reader)).map(|()| ours);
        let mut keys = Vec::new();
        match (ours, Self::load(host, &options)) {
            (Ok(ours), Ok(theirs)) => compare("", &ours.model, &theirs.model, &mut keys),
            (Ok(_), Err(ComposeError::Invalid(problem))) => {
                warnings.push(format!("`compose up` would refuse these files: {problem}"));
            }
            _ => {}
        }
        if !keys.is_empty() {
            let more = keys.len().saturating_sub(KEYS_MAX);
            keys.truncate(KEYS_MAX);
            keys.extend((more > 0).then(|| format!("and {more} more")));
            let cause = if self.has_env_file() { ".env is not read, and values" } else { "values" };
            warnings.push(format!(
                "{cause} are taken as docker stack takes them; `compose up` would give these keys \
                 other values: {}",
                keys.join(", ")
            ));
        }
        warnings
    }

    /// Whether the project directory has a `.env` file.
    pub fn has_env_file(&self) -> bool {
        self.dir.join(".env").is_file()
    }
}

fn compare(path: &str, ours: &Value, theirs: &Value, keys: &mut Vec<String>) {
    let name = path.rsplit('.').next().unwrap_or_default();
    match (ours, theirs) {
        _ if path == "version" || path == "name" || path.starts_with("x-") => {}
        (Value::Object(one), Value::Object(other)) => {
            for key in one.keys().chain(other.keys()).collect::<BTreeSet<_>>() {
                compare(&join(path, key), &ours[key], &theirs[key], keys);
            }
        }
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => {
            let mut lists = [one.clone(), other.clone()];
            // The dialects merge lists in different orders.
            if !matches!(name, "command" | "entrypoint" | "test") {
                lists.iter_mut().for_each(|list| list.sort_by_cached_key(Value::to_string));
            }
            let mut inner = Vec::new();
            for (one, other) in lists[0].iter().zip(&lists[1]) {
                compare(path, one, other, &mut inner);
            }
            keys.extend(inner.first().map(|_| path.to_owned()));
        }
        _ if text(ours) == text(theirs) => {}
        // These keys are numeric, so different spellings of the same number are equal.
        (Value::String(written), _)
            if matches!(name, "cpus" | "mode" | "max_failure_ratio")
                && number::parse(written).as_ref() == Some(theirs) => {}
        _ => keys.push(path.to_owned()),
    }
}

fn text(value: &Value) -> String {
    let field = Field::at("", value);
    if field.is_empty() {
        String::new()
    } else {
        field.text().unwrap_or_else(|_| value.to_string())
    }
}
