//! Redirects, and rewrites of the path.

use super::Result;
use super::options::{Options, list};
use crate::path::rooted;
use crate::pattern::{Pattern, TooLong};

const REPLACEMENT_BYTES_MAX: usize = 512;

const PREFIX_HEADER: &str = "x-forwarded-prefix";

/// Reads `REGEX REPLACEMENT`.
fn substitution(value: &str) -> Result<(Pattern, String)> {
    let Some((pattern, replacement)) = value.rsplit_once(' ') else {
        return Err("write a regular expression, a space and its replacement".to_owned());
    };
    if replacement.len() > REPLACEMENT_BYTES_MAX {
        return Err(format!("a replacement can have {REPLACEMENT_BYTES_MAX} bytes"));
    }
    Ok((Pattern::new(pattern.trim_end())?, replacement.to_owned()))
}

/// A redirect that the proxy answers itself.
#[derive(Debug, Clone)]
pub struct Redirect {
    to: Destination,
    is_permanent: bool,
}

#[derive(Debug, Clone)]
enum Destination {
    Https(Option<u16>),
    Path(Pattern, String),
    Url(Pattern, String),
}

impl Redirect {
    pub(super) fn new(value: &str, options: &mut Options<'_>) -> Result<Self> {
        let to = match options.kind {
            "redirect-scheme" if value == "https" => {
                let port = options.take("port").map(str::parse).transpose();
                Destination::Https(port.map_err(|_| "port is not a port")?)
            }
            "redirect-scheme" => return Err("the scheme must be https".to_owned()),
            "redirect-path" => substitution(value).map(|(from, to)| Destination::Path(from, to))?,
            _ => substitution(value).map(|(from, to)| Destination::Url(from, to))?,
        };
        let is_permanent = options.flag("permanent")?;
        Ok(Self { to, is_permanent })
    }

    /// Returns the status for a request. Only GET may be changed into GET by the client.
    pub fn status(&self, method: &str) -> u16 {
        match (self.is_permanent, method == "GET") {
            (true, true) => 301,
            (true, false) => 308,
            (false, true) => 302,
            (false, false) => 307,
        }
    }

    /// Returns where a request is redirected to, if it is. `target` is its path and query, and
    /// `https_port` the port on which clients reach this proxy.
    pub fn location(
        &self,
        (is_secure, authority, target): (bool, &str, &str),
        https_port: u16,
    ) -> std::result::Result<Option<String>, TooLong> {
        let scheme = if is_secure { "https" } else { "http" };
        let url = format!("{scheme}://{authority}{target}");

        let location = match &self.to {
            Destination::Https(_) if is_secure => None,
            Destination::Https(port) => {
                let with_port = authority.rsplit_once(':').filter(|(_, p)| !p.ends_with(']'));
                let host = with_port.map_or(authority, |(host, _)| host);
                Some(match port.unwrap_or(https_port) {
                    443 => format!("https://{host}{target}"),
                    port => format!("https://{host}:{port}{target}"),
                })
            }
            Destination::Url(from, to) => from.replace(&url, to)?,
            Destination::Path(from, to) => {
                let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
                let query = if to.contains('?') { "" } else { query };
                let is_absolute = to.starts_with("https://") || to.starts_with("http://");
                from.replace(path, to)?.map(|new| {
                    if is_absolute && new.starts_with("http") {
                        return format!("{new}{query}");
                    }
                    // With its own host in front, a path such as `//other.test` stays a path.
                    format!("{scheme}://{authority}{}{query}", rooted(&new))
                })
            }
        };

        // A redirect to the same URL would never end.
        Ok(location.filter(|location| *location != url))
    }
}

/// A change of the path that the task sees.
#[derive(Debug, Clone)]
pub enum Rewrite {
    /// Puts a prefix in front.
    AddPrefix(String),
    /// Removes the first of these prefixes that the path has.
    StripPrefix(Vec<String>),
    /// Removes a match at the start.
    StripMatch(Pattern),
    /// Replaces matches.
    Replace(Pattern, String),
}

/// The result of a rewrite.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rewritten<'a> {
    /// The new path.
    pub path: String,
    /// The name and value of the header that tells the task what was changed.
    pub header: Option<(&'static str, &'a str)>,
}

impl<'a> Rewritten<'a> {
    /// Returns the prefix that was removed, unless the path was changed in another way.
    pub(crate) fn stripped_prefix(&self) -> Option<&'a str> {
        let (name, value) = self.header?;
        (name == PREFIX_HEADER).then_some(value)
    }
}

impl Rewrite {
    pub(crate) fn new(kind: &str, value: &str) -> Result<Self> {
        let is_path = |text: &str| {
            let in_path = |b: u8| b.is_ascii_graphic() && !b"\"#<>?`".contains(&b);
            text.starts_with('/') && text.bytes().all(in_path)
        };
        match kind {
            "add-prefix" if is_path(value) => Ok(Self::AddPrefix(value.to_owned())),
            "strip-prefix" if list(value).next().is_some() && list(value).all(is_path) => {
                Ok(Self::StripPrefix(list(value).map(str::to_owned).collect()))
            }
            "strip-regex" => Pattern::new(value).map(Self::StripMatch),
            "rewrite" => substitution(value).map(|(from, to)| Self::Replace(from, to)),
            _ => Err(format!("{value:?} is not a path such as /api")),
        }
    }

    /// Returns the literal prefixes that the rewrite looks for.
    pub(crate) fn prefixes(&self) -> Vec<String> {
        match self {
            Self::AddPrefix(_) => Vec::new(),
            Self::StripPrefix(prefixes) => prefixes.clone(),
            Self::StripMatch(pattern) | Self::Replace(pattern, _) => {
                vec![rooted(&pattern.leading_literal())]
            }
        }
    }

    /// Rewrites a path, or returns `None` if it stays as it is.
    pub fn apply<'a>(&self, path: &'a str) -> std::result::Result<Option<Rewritten<'a>>, TooLong> {
        let strip = |length: usize| Rewritten {
            path: rooted(&path[length..]),
            header: Some((PREFIX_HEADER, &path[..length])),
        };
        Ok(match self {
            Self::AddPrefix(prefix) => {
                Some(Rewritten { path: format!("{prefix}{path}"), header: None })
            }
            Self::StripPrefix(prefixes) => {
                let found = prefixes.iter().find(|one| path.starts_with(one.as_str()));
                found.map(|prefix| strip(prefix.len()))
            }
            Self::StripMatch(pattern) => pattern.prefix(path)?.map(|prefix| strip(prefix.len())),
            Self::Replace(from, to) => from.replace(path, to)?.map(|new| Rewritten {
                // The client's query stays the only one.
                path: rooted(&new.replace('?', "%3F").replace('#', "%23")),
                header: Some(("x-replaced-path", path)),
            }),
        })
    }
}
