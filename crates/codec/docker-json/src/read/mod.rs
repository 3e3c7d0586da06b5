//! Specs from the JSON that Docker's clients send.
//!
//! Parsing follows Go: keys are case-insensitive, unknown keys are ignored, and `null` means
//! absent. The `validate` crate checks the values. Messages are built without `..Default`, so that
//! a new field does not compile until it is parsed.

mod container;
mod objects;
mod service;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::Display;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use wire::api;

pub use objects::{cluster_spec, node_spec};

/// An error from parsing a spec. The message starts with the path of the value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The value is invalid for Docker too.
    #[error("{0}")]
    Invalid(String),
    /// Docker supports the value, but this version does not.
    #[error("{0}")]
    Unsupported(String),
}

pub(crate) type Result<T> = std::result::Result<T, ReadError>;

/// A type that can be parsed from Docker's JSON.
pub trait FromJson: Sized {
    /// Parses a value. Only messages accept `null`, which they treat as an empty object.
    ///
    /// # Errors
    /// Fails if the value, or a nested one, has the wrong type.
    fn from_json(json: &Json<'_>) -> Result<Self>;
}

/// A JSON value with its path, for error messages.
#[derive(Debug)]
pub struct Json<'a> {
    path: String,
    value: &'a Value,
}

impl<'a> Json<'a> {
    /// Wraps the root value of a body.
    pub fn new(value: &'a Value) -> Self {
        Self { path: String::new(), value }
    }

    /// Returns a field, or `null` if it is absent.
    ///
    /// # Errors
    /// Fails if this value is not an object.
    pub fn field(&self, name: &str) -> Result<Self> {
        let found = match self.value {
            Value::Null => None,
            Value::Object(fields) => fields.get(name).or_else(|| {
                let same = fields.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
                same.map(|(_, value)| value)
            }),
            _ => return Err(self.invalid("expected an object")),
        };
        let dot = if self.path.is_empty() { "" } else { "." };
        Ok(Self { path: format!("{}{dot}{name}", self.path), value: found.unwrap_or(&Value::Null) })
    }

    /// The value of a field; empty, zero or `None` if it is absent.
    ///
    /// # Errors
    /// Fails if the field has the wrong type.
    pub fn get<T: FromJson + Default>(&self, name: &str) -> Result<T> {
        self.field(name)?.or_default()
    }

    /// The keys of an object.
    pub fn keys(&self) -> impl Iterator<Item = &'a String> + use<'a> {
        self.value.as_object().into_iter().flat_map(|fields| fields.keys())
    }

    fn or_default<T: FromJson + Default>(&self) -> Result<T> {
        match self.value {
            Value::Null => Ok(T::default()),
            _ => T::from_json(self),
        }
    }

    /// Parses a field and treats an empty value as absent. Clients send either form, and any
    /// difference in the spec would replace all tasks.
    pub(crate) fn nonempty<T: FromJson + Default + PartialEq>(
        &self,
        name: &str,
    ) -> Result<Option<T>> {
        self.get(name).map(unless_default)
    }

    /// A field that is an object, if it is given.
    fn object(&self, name: &str) -> Result<Option<Self>> {
        let field = self.field(name)?;
        match field.value {
            Value::Null => Ok(None),
            Value::Object(_) => Ok(Some(field)),
            _ => Err(field.invalid("expected an object")),
        }
    }

    /// Parses a field as a protobuf enum, or returns `default` if it is empty.
    pub(crate) fn enum_value<E>(
        &self,
        name: &str,
        default: E,
        proto_name: fn(&E) -> &'static str,
    ) -> Result<i32>
    where
        E: TryFrom<i32> + Into<i32>,
    {
        let field = self.field(name)?;
        let given: String = field.or_default()?;
        if given.is_empty() {
            return Ok(default.into());
        }
        let values = (0..).map_while(|number| E::try_from(number).ok());
        let words: Vec<_> = values.map(|e| crate::show::dashed(proto_name(&e))).collect();
        let found = (0..).zip(&words).find(|(_, word)| word.eq_ignore_ascii_case(&given));
        let unknown = || field.invalid(format!("{given:?} is not one of {}", words.join(", ")));
        found.map(|(number, _)| number).ok_or_else(unknown)
    }

    fn bytes(&self, name: &str) -> Result<Vec<u8>> {
        let field = self.field(name)?;
        // Go ignores line breaks, which the `base64` command writes by default.
        let text = field.or_default::<String>()?.replace(['\r', '\n'], "");
        STANDARD.decode(text).map_err(|_| field.invalid("expected base64"))
    }

    fn item(&self, index: impl Display, value: &'a Value) -> Self {
        Self { path: format!("{}[{index}]", self.path), value }
    }

    fn invalid(&self, why: impl Display) -> ReadError {
        let path = if self.path.is_empty() { "the body" } else { &self.path };
        ReadError::Invalid(format!("{path}: {why}"))
    }

    /// Rejects the unsupported feature `what`, which the field `name` requests.
    ///
    /// # Errors
    /// Fails if `is_requested` is true.
    pub fn refuse(&self, is_requested: bool, name: &str, what: &str) -> Result<()> {
        if !is_requested {
            return Ok(());
        }
        let path = self.field(name)?.path;
        Err(ReadError::Unsupported(format!("{path}: {what} are not offered by this version")))
    }
}

fn unless_default<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

/// Implements [`FromJson`] by one expression for each type.
macro_rules! from_json {
    ($($type:ty => |$json:ident| $value:expr;)+) => {$(
        impl $crate::read::FromJson for $type {
            fn from_json($json: &$crate::read::Json<'_>) -> $crate::read::Result<Self> {
                let read = $value;
                Ok(read)
            }
        }
    )+};
}
use from_json;

fn integer<T: TryFrom<i128> + Display>(json: &Json<'_>, min: T, max: T) -> Result<T> {
    let whole = json.value.as_number().and_then(serde_json::Number::as_i128);
    let whole = whole.ok_or_else(|| json.invalid("expected a whole number"))?;
    T::try_from(whole).map_err(|_| json.invalid(format!("{whole} is not between {min} and {max}")))
}

from_json! {
    String => |j| j.value.as_str().ok_or_else(|| j.invalid("expected a text"))?.to_owned();
    bool => |j| j.value.as_bool().ok_or_else(|| j.invalid("expected true or false"))?;
    f32 => |j| j.value.as_f64().ok_or_else(|| j.invalid("expected a number"))? as f32;
    i32 => |j| integer(j, Self::MIN, Self::MAX)?;
    u32 => |j| integer(j, Self::MIN, Self::MAX)?;
    i64 => |j| integer(j, Self::MIN, Self::MAX)?;
    u64 => |j| integer(j, Self::MIN, Self::MAX)?;
    prost_types::Duration => |j| {
        wire::convert::duration(std::time::Duration::from_nanos(u64::from_json(j)?))
    };
    api::Driver => |j| Self { name: j.get("Name")?, options: j.get("Options")? };
    api::Annotations => |j| Self {
        name: j.get("Name")?,
        labels: j.get("Labels")?,
        indices: Vec::new(),
    };
}

impl<T: FromJson> FromJson for Option<T> {
    fn from_json(json: &Json<'_>) -> Result<Self> {
        T::from_json(json).map(Some)
    }
}

impl<T: FromJson> FromJson for Vec<T> {
    fn from_json(json: &Json<'_>) -> Result<Self> {
        let items = json.value.as_array().ok_or_else(|| json.invalid("expected a list"))?;
        let read = |(at, item)| T::from_json(&json.item(at, item));
        items.iter().enumerate().map(read).collect()
    }
}

impl FromJson for BTreeMap<String, String> {
    fn from_json(json: &Json<'_>) -> Result<Self> {
        let fields = json.value.as_object().ok_or_else(|| json.invalid("expected an object"))?;
        let read =
            |(key, value): (&String, _)| Ok((key.clone(), json.item(key, value).or_default()?));
        fields.iter().map(read).collect()
    }
}
