//! JSON objects with hidden fields, for `--format` templates.
//!
//! Go's templates operate on structs: a field that Docker's JSON omits is still readable, an
//! unknown field is an error, and a map accepts any key. Plain JSON cannot express these
//! differences, so they are encoded in the keys.

use serde::{Serialize, Serializer};
use serde_json::{Map, Value};

/// The prefix of hidden keys. As a key by itself, it marks an object as a map.
const MARK: &str = "\0";

/// Returns the key for a hidden field, which templates can read but printed JSON omits.
pub fn unprinted(name: &str) -> String {
    format!("{MARK}{name}")
}

/// Marks an object as a map, in which templates may look up any key.
pub fn map(mut fields: Map<String, Value>) -> Value {
    fields.insert(MARK.to_owned(), Value::Null);
    Value::Object(fields)
}

/// Whether templates may look up any key.
pub fn is_map(value: &Value) -> bool {
    value.get(MARK).is_some()
}

/// Returns the field with this name, even if it is hidden.
pub fn field<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    value.get(name).or_else(|| value.get(unprinted(name)))
}

/// Names of all fields, printed or not.
pub fn names(fields: &Map<String, Value>) -> Vec<&str> {
    let names = fields.keys().map(|key| key.trim_start_matches(MARK));
    names.collect()
}

/// The fields that are printed.
pub fn shown(fields: &Map<String, Value>) -> impl Iterator<Item = (&String, &Value)> {
    fields.iter().filter(|(key, _)| !key.starts_with(MARK))
}

/// Returns a copy of the value without hidden fields.
pub fn printed(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            shown(fields).map(|(name, value)| (name.clone(), printed(value))).collect()
        }
        Value::Array(items) => items.iter().map(printed).collect(),
        plain => plain.clone(),
    }
}

/// Serializes a value without its hidden fields. Unlike [`printed`], it does not copy the value.
pub struct Printed<'a>(pub &'a Value);

impl Serialize for Printed<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Object(fields) => out.collect_map(shown(fields).map(|(k, v)| (k, Printed(v)))),
            Value::Array(items) => out.collect_seq(items.iter().map(Printed)),
            plain => plain.serialize(out),
        }
    }
}
