//! The `filters` parameter. An object must match every key, and any one of a key's values.

use std::collections::BTreeMap;

use control::filter::any;
use regex_lite::{Regex, RegexBuilder};
use serde_json::Value;
use types::Labels;

use crate::{ApiError, Query, Result};

/// The size limit of a compiled regular expression. A short pattern can compile to megabytes, and
/// even read-only clients may send patterns.
const PATTERN_BYTES_MAX: usize = 32 << 10;
const PATTERNS_MAX: usize = 256;

/// The values of each key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filters(BTreeMap<String, Vec<String>>);

impl Filters {
    /// Reads both forms that clients send: `{"key": ["value"]}` and `{"key": {"value": true}}`.
    pub(crate) fn of(query: &Query) -> Result<Self> {
        let text = query.text("filters");
        if matches!(text, "" | "null") {
            return Ok(Self::default());
        }
        let wrong = || ApiError::invalid(r#"invalid filters: expected JSON like {"name":["web"]}"#);
        let values = |(key, given)| match given {
            Value::Object(set) => Ok((key, set.into_iter().map(|(value, _)| value).collect())),
            Value::Null => Ok((key, Vec::new())),
            list => Ok((key, serde_json::from_value(list).map_err(|_| wrong())?)),
        };
        let given: BTreeMap<String, Value> = serde_json::from_str(text).map_err(|_| wrong())?;
        given.into_iter().map(values).collect::<Result<_>>().map(Self)
    }

    /// Rejects keys that are not in the space-separated list `known`.
    pub(crate) fn only(self, known: &str) -> Result<Self> {
        match self.0.keys().find(|key| !known.split(' ').any(|k| k == *key)) {
            Some(key) => Err(ApiError::invalid(format!(
                "invalid filter '{key}': use one of {}",
                known.replace(' ', ", ")
            ))),
            None => Ok(self),
        }
    }

    /// Returns a copy that matches only standalone containers.
    pub(crate) fn of_standalone(&self) -> Self {
        let mut narrowed = self.clone();
        let labels = narrowed.0.entry("label".to_owned()).or_default();
        labels.push(types::standalone::LABEL.to_owned());
        narrowed
    }

    /// Encodes the filters for an engine, omitting `key`.
    pub(crate) fn text_without(&self, key: &str) -> String {
        let kept = self.0.iter().filter(|(other, _)| *other != key);
        let set = |values: &[String]| values.iter().map(|v| (v, true)).collect::<Value>();
        let sets = kept.map(|(key, values)| (key, set(values)));
        sets.collect::<Value>().to_string()
    }

    pub(crate) fn get(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    /// Whether a key is absent or has this value.
    pub(crate) fn allows(&self, key: &str, value: &str) -> bool {
        any(self.get(key), |wanted| wanted == value)
    }

    /// Parses the `KEY` and `KEY=VALUE` entries of a label filter. A bare key gets an empty value,
    /// which matches any value.
    pub(crate) fn labels(&self, key: &str) -> Labels {
        let pairs = self.get(key).iter().map(|l| l.split_once('=').unwrap_or((l, "")));
        pairs.map(|(k, v)| (k.to_owned(), v.to_owned())).collect()
    }

    /// Parses each value of a key with `read`.
    pub(crate) fn parsed<T>(&self, key: &str, read: impl Fn(&str) -> Option<T>) -> Result<Vec<T>> {
        let wrong = |value| ApiError::invalid(format!("invalid filter '{key}={value}'"));
        let values = self.get(key).iter();
        values.map(|value| read(value).ok_or_else(|| wrong(value))).collect()
    }

    pub(crate) fn booleans(&self, key: &str) -> Result<Vec<bool>> {
        self.parsed(key, |word| match word {
            "1" | "true" => Some(true),
            "0" | "false" => Some(false),
            _ => None,
        })
    }

    pub(crate) fn patterns(&self, key: &str) -> Result<Vec<Regex>> {
        if self.get(key).len() > PATTERNS_MAX {
            return Err(ApiError::invalid(format!(
                "filter '{key}' takes at most {PATTERNS_MAX} values"
            )));
        }
        self.parsed(key, |text| RegexBuilder::new(text).size_limit(PATTERN_BYTES_MAX).build().ok())
    }

    /// Parses each value of a key as a protobuf enum.
    pub(crate) fn enums<E: Into<i32>>(
        &self,
        key: &str,
        by_proto_name: fn(&str) -> Option<E>,
    ) -> Result<Vec<i32>> {
        self.parsed(key, |word| by_proto_name(&word.to_uppercase()).map(Into::into))
    }
}
