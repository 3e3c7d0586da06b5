//! Objects as JSON with Docker's field names. Pure functions over the messages of the API.

pub mod cluster;
pub mod container;
pub mod network;
pub mod node;
pub mod secret_config;
pub mod service;
pub mod task;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use wire::api;

use crate::object;
use crate::time::{to_duration, to_timestamp};

/// An object under construction; fields keep their order.
#[derive(Default)]
pub struct Fields(Map<String, Value>);

impl Fields {
    /// Adds a field.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.0.insert(name.to_owned(), value.into());
        self
    }

    /// Adds a field. If it is empty, zero or false, it is omitted from printed JSON, but `--format`
    /// templates can still read it.
    #[must_use]
    pub fn unless_empty(self, name: &str, value: impl Into<Value>) -> Self {
        let value = value.into();
        let empty = match &value {
            Value::Null | Value::Bool(false) => true,
            Value::Number(number) => number.as_f64() == Some(0.0),
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(fields) => object::shown(fields).next().is_none(),
            Value::Bool(true) => false,
        };
        if empty { self.with(&object::unprinted(name), value) } else { self.with(name, value) }
    }

    /// Adds an optional field. If it is `None`, it is omitted from printed JSON, but `--format`
    /// templates can still read it.
    #[must_use]
    pub fn maybe(self, name: &str, value: Option<Value>) -> Self {
        match value {
            Some(value) => self.with(name, value),
            None => self.with(&object::unprinted(name), Value::Null),
        }
    }

    /// Returns the finished object.
    pub fn done(self) -> Value {
        Value::Object(self.0)
    }
}

/// Starts an object with its ID, version and timestamps.
pub fn begin(id: &str, meta: Option<&api::Meta>) -> Fields {
    let version = meta.and_then(|m| m.version).map_or(0, |v| v.index);
    let time = |of: fn(&api::Meta) -> Option<&prost_types::Timestamp>| {
        time(meta.and_then(of)).unwrap_or_default()
    };
    Fields::default()
        .with("ID", id)
        .with("Version", json!({"Index": version}))
        .with("CreatedAt", time(|m| m.created_at.as_ref()))
        .with("UpdatedAt", time(|m| m.updated_at.as_ref()))
}

/// Starts a spec with its name and labels.
pub fn annotations(annotations: Option<&api::Annotations>) -> Fields {
    let empty = api::Annotations::default();
    let annotations = annotations.unwrap_or(&empty);
    Fields::default()
        .with("Name", annotations.name.as_str())
        .with("Labels", texts(&annotations.labels))
}

/// Formats a timestamp in RFC 3339.
pub fn time(value: Option<&prost_types::Timestamp>) -> Option<String> {
    let moment = to_timestamp(value);
    moment.is_set().then(|| moment.to_string())
}

/// A duration in nanoseconds.
pub fn nanos(value: Option<&prost_types::Duration>) -> Option<Value> {
    let nanos = value.map(|d| u64::try_from(to_duration(d).as_nanos()).unwrap_or(u64::MAX));
    nanos.map(Value::from)
}

/// Renders a map of strings.
pub fn texts(map: &std::collections::BTreeMap<String, String>) -> Value {
    let fields = map.iter().map(|(key, value)| (key.clone(), Value::from(value.as_str())));
    object::map(fields.collect())
}

/// Renders each item with `show`.
pub fn each<T>(items: &[T], show: impl Fn(&T) -> Value) -> Value {
    items.iter().map(show).collect()
}

/// A driver.
pub fn driver(driver: &api::Driver) -> Value {
    Fields::default()
        .with("Name", driver.name.as_str())
        .unless_empty("Options", texts(&driver.options))
        .done()
}

/// The name of an enumeration's value as Docker writes it: lower case with dashes.
pub fn dashed(name: &str) -> String {
    name.to_lowercase().replace('_', "-")
}

/// Bytes as Go writes them into JSON.
pub fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}
