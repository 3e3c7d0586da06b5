//! Reading values with the path that errors name.

use std::fmt::Display;

use serde_json::Value;

/// What is wrong with a compose file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ComposeError {
    /// The text is not YAML.
    #[error("not YAML: {0}")]
    Syntax(String),
    /// A value makes no sense.
    #[error("{path}: {why}")]
    Value {
        /// Where it is, such as `services.web.ports[0]`.
        path: String,
        /// What is wrong with it.
        why: String,
    },
}

/// Result of reading a part of a file.
pub(crate) type Result<T> = std::result::Result<T, ComposeError>;

/// A value and where it is.
#[derive(Debug, Clone)]
pub(crate) struct Field<'a> {
    pub(crate) path: String,
    pub(crate) value: &'a Value,
}

impl<'a> Field<'a> {
    pub(crate) fn fail<T>(&self, why: impl Display) -> Result<T> {
        Err(ComposeError::Value {
            path: self.path.clone(),
            why: why.to_string(),
        })
    }

    pub(crate) fn is_null(&self) -> bool {
        self.value.is_null()
    }

    /// Whether nothing is said: a variable that is not set leaves an empty text.
    pub(crate) fn is_empty(&self) -> bool {
        match self.value {
            Value::Null => true,
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(fields) => fields.is_empty(),
            _ => false,
        }
    }

    /// The fields of a mapping; none of nothing.
    pub(crate) fn map(&self) -> Result<Vec<(&'a str, Field<'a>)>> {
        let fields = match self.value {
            Value::Null => return Ok(Vec::new()),
            Value::Object(fields) => fields,
            _ => return self.fail("expected a mapping"),
        };
        let field = |(key, value): (&'a String, &'a Value)| {
            let path = match self.path.as_str() {
                "" => key.clone(),
                path => format!("{path}.{key}"),
            };
            (key.as_str(), Field { path, value })
        };
        Ok(fields.iter().map(field).collect())
    }

    /// One field of a mapping.
    pub(crate) fn get(&self, key: &str) -> Result<Option<Field<'a>>> {
        let mut fields = self.map()?.into_iter();
        Ok(fields
            .find(|(name, _)| *name == key)
            .map(|(_, field)| field))
    }

    /// The items of a list; a single value is a list of one.
    pub(crate) fn items(&self) -> Vec<Field<'a>> {
        let item = |(at, value)| Field {
            path: format!("{}[{at}]", self.path),
            value,
        };
        match self.value {
            Value::Null => Vec::new(),
            Value::Array(items) => items.iter().enumerate().map(item).collect(),
            _ => vec![self.clone()],
        }
    }

    /// A text; numbers and truth values are texts too.
    pub(crate) fn text(&self) -> Result<String> {
        match self.value {
            Value::String(text) => Ok(text.clone()),
            Value::Number(number) => Ok(number.to_string()),
            Value::Bool(truth) => Ok(truth.to_string()),
            _ => self.fail("expected a single value"),
        }
    }

    /// The texts of a list.
    pub(crate) fn texts(&self) -> Result<Vec<String>> {
        self.items().iter().map(Field::text).collect()
    }

    /// Whether it says yes.
    pub(crate) fn truth(&self) -> Result<bool> {
        match self.text()?.to_lowercase().as_str() {
            "true" | "yes" | "on" | "1" | "t" => Ok(true),
            "false" | "no" | "off" | "0" | "f" => Ok(false),
            _ => self.fail("expected true or false"),
        }
    }

    /// A file mode in octal digits. A text has them; a number is one (`0440` reads as a text, since
    /// the zero is a part of how it is written).
    pub(crate) fn mode(&self) -> Result<String> {
        match self.value.as_u64() {
            Some(mode) => Ok(format!("{mode:o}")),
            None => Ok(self.text()?.trim_start_matches("0o").to_owned()),
        }
    }

    /// The words of a command: a list, or a text that is split as a shell does.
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
        let pair = |(key, value): (&str, Field<'_>)| match value.is_null() {
            true => Ok(key.to_owned()),
            false => Ok(format!("{key}={}", value.text()?)),
        };
        self.map()?.into_iter().map(pair).collect()
    }
}

/// A command as one text that is split into the same words again.
pub(crate) fn quoted(words: &[String]) -> String {
    let word = |word: &String| format!("'{}'", word.replace('\'', r"'\''"));
    words.iter().map(word).collect::<Vec<_>>().join(" ")
}

/// `key=value` pairs in one value of a flag.
pub(crate) fn keyed(pairs: &[(&str, String)]) -> String {
    let pair = |(key, value): &(&str, String)| match value.contains([',', '"']) {
        true => format!("\"{key}={}\"", value.replace('"', "\"\"")),
        false => format!("{key}={value}"),
    };
    pairs.iter().map(pair).collect::<Vec<_>>().join(",")
}
