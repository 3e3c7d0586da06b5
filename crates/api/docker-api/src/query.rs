//! The parameters of a request.

use types::Timestamp;
use wire::api;

use crate::{ApiError, Result};

/// A decoded query string.
#[derive(Debug, Clone, Default)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Decodes a query string, without its question mark.
    pub fn parse(text: &str) -> Self {
        Self(form_urlencoded::parse(text.as_bytes()).into_owned().collect())
    }

    /// The first value of a parameter; empty if there is none.
    pub fn text(&self, name: &str) -> &str {
        let found = self.0.iter().find(|(key, _)| key == name);
        found.map_or("", |(_, value)| value)
    }

    /// Returns a Boolean parameter. Like dockerd, treats every unknown value as true.
    pub fn flag(&self, name: &str) -> bool {
        let given = self.text(name).trim().to_lowercase();
        !["", "0", "no", "false", "none"].contains(&given.as_str())
    }

    /// Returns the object version on which an update is based.
    pub(crate) fn version(&self) -> Result<api::Version> {
        let given = self.text("version");
        let wrong = |_| {
            ApiError::invalid(format!(
                "invalid version {given:?}: give the Version.Index of the object that was read"
            ))
        };
        Ok(api::Version { index: given.parse().map_err(wrong)? })
    }

    /// Parses a parameter as a Unix timestamp with an optional fraction.
    pub(crate) fn timestamp(&self, name: &str) -> Result<Option<Timestamp>> {
        let given = self.text(name);
        if given.is_empty() {
            return Ok(None);
        }
        let (secs, fraction) = given.split_once('.').unwrap_or((given, ""));
        match (secs.parse(), format!("{fraction:0<9.9}").parse()) {
            (Ok(secs), Ok(nanos @ 0..)) => Ok(Some(Timestamp::from_parts(secs, nanos))),
            _ => Err(ApiError::invalid(format!(
                "invalid {name} {given:?}: expected seconds since 1970"
            ))),
        }
    }
}
