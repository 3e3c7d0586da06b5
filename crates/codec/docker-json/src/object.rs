//! Objects as templates read them: with fields that are not printed.
//!
//! Go's templates read structures. There a field that Docker's JSON leaves out is empty, a name
//! that is no field is an error, and any key may be looked up in a map. JSON alone does not tell
//! these apart, so the keys of an object do.

use serde::{Serialize, Serializer};
use serde_json::{Map, Value};

/// Begins the keys that are not printed. Alone it marks a map, whose other keys are the user's.
const MARK: &str = "\0";

/// The key of a field that is only for templates.
pub fn unprinted(name: &str) -> String {
    format!("{MARK}{name}")
}

/// An object in which templates may look up any key.
pub fn map(mut fields: Map<String, Value>) -> Value {
    fields.insert(MARK.to_owned(), Value::Null);
    Value::Object(fields)
}

/// Whether templates may look up any key.
pub fn is_map(value: &Value) -> bool {
    value.get(MARK).is_some()
}

/// A field, printed or not.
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

/// The value as it is printed.
pub fn printed(value: &Value) -> Value {
    match value {
        Value::Object(fields) => shown(fields)
            .map(|(name, value)| (name.clone(), printed(value)))
            .collect(),
        Value::Array(items) => items.iter().map(printed).collect(),
        plain => plain.clone(),
    }
}

/// Serializes what [`printed`] gives, without the copy.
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
