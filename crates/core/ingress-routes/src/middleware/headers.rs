//! The settings of the middlewares that set headers.

use super::options::{Options, list};
use super::{Result, duration};
use crate::pattern::Pattern;

/// The headers that frame a message or concern one connection.
const RESERVED: [&str; 9] = [
    "connection",
    "content-length",
    "expect",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Returns the name of a header that a route may set, in lower case.
pub(super) fn name(text: &str) -> Result<String> {
    let name = text.trim().to_ascii_lowercase();
    let is_token = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b);
    if name.is_empty() || !name.bytes().all(is_token) {
        return Err(format!("{:?} is not a header name", format!("{text:.40}")));
    }
    if RESERVED.contains(&name.as_str()) || name.starts_with("swarm-hop-") {
        Err(format!("the proxy sets the header {name} itself"))
    } else {
        Ok(name)
    }
}

pub(super) fn names(given: Vec<String>) -> Result<Vec<String>> {
    given.iter().map(|text| name(text)).collect()
}

/// A header to set or to remove.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// Its name in lower case.
    pub name: String,
    /// Its value; empty to remove it.
    pub value: String,
}

impl Header {
    pub(super) fn new(text: &str) -> Result<Self> {
        let Some((given, value)) = text.split_once(':') else {
            return Err("write NAME: VALUE, or NAME: to remove the header".to_owned());
        };
        let name = name(given)?;
        let value = value.trim().to_owned();

        let in_host = |b: u8| b.is_ascii_alphanumeric() || b"-_.:[]".contains(&b);
        if value.contains(char::is_control) {
            Err(format!("the value of {name} has a line break"))
        } else if name == "host" && (value.is_empty() || !value.bytes().all(in_host)) {
            Err("the header host needs a host name".to_owned())
        } else {
            Ok(Self { name, value })
        }
    }
}

pub(super) fn hsts(value: &str, options: &mut Options<'_>) -> Result<String> {
    let age = duration(if ["", "true"].contains(&value) { "365d" } else { value })
        .ok_or_else(|| format!("{value:?} is not a duration such as 180d"))?;

    let mut header = format!("max-age={}", age.as_secs());
    for (option, directive) in [("subdomains", "; includeSubDomains"), ("preload", "; preload")] {
        if options.flag(option)? {
            header.push_str(directive);
        }
    }
    Ok(header)
}

/// Cross-origin resource sharing.
#[derive(Debug, Clone)]
pub struct Cors {
    origins: Vec<String>,
    pattern: Option<Pattern>,
    /// The headers of every response, other than the origin.
    pub headers: Vec<(&'static str, String)>,
    /// The further headers of the answer to a preflight request.
    pub preflight_headers: Vec<(&'static str, String)>,
}

impl Cors {
    pub(super) fn new(value: &str, options: &mut Options<'_>) -> Result<Self> {
        let origins: Vec<_> = list(value).map(|o| o.trim_end_matches('/').to_owned()).collect();
        let is_origin = |text: &&String| text.contains("://") || ["*", "null"].contains(&&***text);
        if let Some(text) = origins.iter().find(|text| !is_origin(text)) {
            return Err(format!("{text:?} is not * or an origin such as https://app.example.com"));
        }

        let max_age = options.take("max-age").map(|text| {
            let invalid = || format!("max-age {text:?} is not a duration such as 1h");
            duration(text).map(|age| age.as_secs().to_string()).ok_or_else(invalid)
        });
        let credentials = if options.flag("credentials")? { "true" } else { "" };
        let mut joined = |name| options.list(name).join(",");
        let mut headers = vec![
            ("access-control-allow-credentials", credentials.to_owned()),
            ("access-control-expose-headers", joined("expose")),
        ];
        let mut preflight_headers = vec![
            ("access-control-allow-headers", joined("headers")),
            ("access-control-allow-methods", joined("methods")),
            ("access-control-max-age", max_age.transpose()?.unwrap_or_default()),
        ];
        headers.retain(|(_, value)| !value.is_empty());
        preflight_headers.retain(|(_, value)| !value.is_empty());

        Ok(Self {
            origins,
            pattern: options.take("origin-regex").map(Pattern::new).transpose()?,
            headers,
            preflight_headers,
        })
    }

    /// Returns the value of `Access-Control-Allow-Origin` for a request's origin, if it is allowed.
    pub fn allow<'a>(&'a self, origin: &'a str) -> Option<&'a str> {
        let listed = self.origins.iter().find(|one| *one == "*" || *one == origin);
        let is_like =
            |pattern: &Pattern| !origin.is_empty() && pattern.is_match(origin) == Ok(true);
        let matched = || self.pattern.as_ref().is_some_and(is_like).then_some(origin);
        listed.map(String::as_str).or_else(matched)
    }
}
