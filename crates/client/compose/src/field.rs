//! Typed access to model values, with their paths for error messages.

use std::fmt::Display;

use serde_json::Value;

use crate::error::{ComposeError, Result};

/// A value and its path in the model.
#[derive(Debug, Clone)]
pub(crate) struct Field<'a> {
    pub(crate) path: String,
    pub(crate) value: &'a Value,
}

impl<'a> Field<'a> {
    pub(crate) fn fail<T>(&self, why: impl Display) -> Result<T> {
        Err(ComposeError::invalid(&self.path, why))
    }

    /// A value at a path; the whole model has the empty path.
    pub(crate) fn at(path: impl Into<String>, value: &'a Value) -> Self {
        let path = path.into();
        Self { path, value }
    }

    /// The last key of the path.
    pub(crate) fn key(&self) -> &str {
        self.path.rsplit('.').next().unwrap_or_default()
    }

    /// The text of a field of a mapping, or an empty text if it is absent.
    pub(crate) fn text_of(&self, key: &str) -> Result<String> {
        let field = self.get(key)?.filter(|field| !field.is_null());
        field.map_or(Ok(String::new()), |field| field.text())
    }

    /// Reads a boolean field of a mapping.
    pub(crate) fn boolean_of(&self, key: &str, default: bool) -> Result<bool> {
        let field = self.get(key)?.filter(|field| !field.is_null());
        field.map_or(Ok(default), |field| field.boolean())
    }

    /// The items of a list in a mapping.
    pub(crate) fn items_of(&self, key: &str) -> Result<Vec<Field<'a>>> {
        Ok(self.get(key)?.map_or(Vec::new(), |field| field.items()))
    }

    /// The names in a list, or the keys of a mapping, each with its options.
    pub(crate) fn named(&self) -> Result<Vec<(String, Field<'a>)>> {
        if self.value.is_object() {
            let fields = self.map()?.into_iter();
            return Ok(fields.map(|(name, field)| (name.to_owned(), field)).collect());
        }
        let bare = |item: Field<'a>| Ok((item.text()?, Field::at(item.path, &Value::Null)));
        self.items().into_iter().map(bare).collect()
    }

    pub(crate) fn is_null(&self) -> bool {
        self.value.is_null()
    }

    /// Returns whether the value is null or empty. An unset variable interpolates to an empty
    /// string.
    pub(crate) fn is_empty(&self) -> bool {
        match self.value {
            Value::Null => true,
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(fields) => fields.is_empty(),
            _ => false,
        }
    }

    /// Returns the fields of a mapping. Null counts as an empty mapping.
    pub(crate) fn map(&self) -> Result<Vec<(&'a str, Field<'a>)>> {
        let fields = match self.value {
            Value::Null => return Ok(Vec::new()),
            Value::Object(fields) => fields,
            _ => return self.fail("expected a mapping"),
        };
        let field = |(key, value): (&'a String, &'a Value)| {
            (key.as_str(), Field::at(join(&self.path, key), value))
        };
        Ok(fields.iter().map(field).collect())
    }

    /// One field of a mapping.
    pub(crate) fn get(&self, key: &str) -> Result<Option<Field<'a>>> {
        if !self.is_null() && !self.value.is_object() {
            return self.fail("expected a mapping");
        }
        let value = self.value.get(key);
        Ok(value.map(|value| Field::at(join(&self.path, key), value)))
    }

    /// The items of a list; a single value is a list of one.
    pub(crate) fn items(&self) -> Vec<Field<'a>> {
        let item = |(at, value)| Field { path: format!("{}[{at}]", self.path), value };
        match self.value {
            Value::Null => Vec::new(),
            Value::Array(items) => items.iter().enumerate().map(item).collect(),
            _ => vec![self.clone()],
        }
    }

    /// Returns any scalar as a string.
    pub(crate) fn text(&self) -> Result<String> {
        match self.value {
            Value::String(text) => Ok(text.clone()),
            Value::Number(number) => Ok(number.to_string()),
            Value::Bool(boolean) => Ok(boolean.to_string()),
            _ => self.fail("expected a single value"),
        }
    }

    /// Returns the items of a list as strings.
    pub(crate) fn texts(&self) -> Result<Vec<String>> {
        self.items().iter().map(Field::text).collect()
    }

    /// Reads a boolean.
    pub(crate) fn boolean(&self) -> Result<bool> {
        match self.text()?.to_lowercase().as_str() {
            "true" | "yes" | "on" | "1" | "t" | "y" => Ok(true),
            "false" | "no" | "off" | "0" | "f" | "n" => Ok(false),
            _ => self.fail("expected true or false"),
        }
    }

    /// Returns a file mode as octal digits. A number is converted; a string, such as `0440` in a
    /// stack file, already has them.
    pub(crate) fn mode(&self) -> Result<String> {
        match self.value.as_u64() {
            Some(mode) => Ok(format!("{mode:o}")),
            None => Ok(self.text()?.trim_start_matches("0o").to_owned()),
        }
    }

    /// Returns the words of a command, from a list or from a string with shell quoting.
    pub(crate) fn words(&self) -> Result<Vec<String>> {
        match self.value {
            Value::String(line) => docker_cli::parse::words::split(line).or_else(|e| self.fail(e)),
            _ => self.texts(),
        }
    }

    /// `KEY=VALUE` items, from a mapping or a list. A key without a value stands alone.
    pub(crate) fn pairs(&self) -> Result<Vec<String>> {
        if !self.value.is_object() {
            return self.texts();
        }
        let pair = |(key, value): (&str, Field<'_>)| {
            if value.is_null() {
                Ok(key.to_owned())
            } else {
                Ok(format!("{key}={}", value.text()?))
            }
        };
        self.map()?.into_iter().map(pair).collect()
    }
}

/// The path of a key in the mapping at `path`.
pub(crate) fn join(path: &str, key: &str) -> String {
    match path {
        "" => key.to_owned(),
        path => format!("{path}.{key}"),
    }
}

/// Joins words with shell quoting.
pub(crate) fn quoted(words: &[String]) -> String {
    let word = |word: &String| format!("'{}'", word.replace('\'', r"'\''"));
    words.iter().map(word).collect::<Vec<_>>().join(" ")
}

/// Joins `key=value` pairs into the value of a flag such as `--mount`, with CSV quoting.
pub(crate) fn keyed(pairs: &[(&str, String)]) -> String {
    let pair = |(key, value): &(&str, String)| {
        if value.contains([',', '"']) {
            format!("\"{key}={}\"", value.replace('"', "\"\""))
        } else {
            format!("{key}={value}")
        }
    };
    pairs.iter().map(pair).collect::<Vec<_>>().join(",")
}
