//! The `match` key of a route: a condition in the rule syntax of Traefik 2 or 3, such as
//! ``PathPrefix(`/api`) && !Method(`DELETE`)``.

mod keys;
mod parse;
mod paths;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;

use percent_encoding::percent_decode_str;

pub use self::keys::hide_keys;
use crate::network::{self, Network};
use crate::pattern::{Pattern, TooLong};
use crate::readings::Suffix;
use crate::request::Request;

/// A condition for requests.
#[derive(Debug, Clone)]
pub struct Rule(Node);

#[derive(Debug, Clone)]
enum Node {
    Test(Test),
    Not(Box<Node>),
    /// Holds for every request if it is empty.
    All(Vec<Node>),
    /// Holds for no request if it is empty.
    Any(Vec<Node>),
}

#[derive(Debug, Clone)]
enum Test {
    Host(Text),
    Path(Text),
    PathPrefix(String),
    Method(String),
    Header(String, Text),
    Query(String, Text),
    ClientIp(Network),
}

#[derive(Debug, Clone)]
enum Text {
    Exactly(String),
    Like(Pattern),
}

/// What remains of a rule once the host is known.
#[derive(Debug, Clone)]
pub enum Remainder {
    /// All requests for the host match.
    Always,
    /// None does.
    Never,
    /// Those that satisfy this rule do.
    If(Rule),
}

impl Text {
    fn matches(&self, given: &str) -> Result<bool, TooLong> {
        match self {
            Self::Exactly(text) => Ok(text == given),
            Self::Like(pattern) => pattern.is_match(given),
        }
    }
}

/// Returns whether `wanted` is a host itself, its wildcard, or `*` for any host.
pub fn host_matches(wanted: &str, host: &str) -> bool {
    let parent = host.split_once('.').map(|(_, parent)| parent);
    wanted == host || wanted == "*" || wanted.strip_prefix("*.").is_some_and(|p| Some(p) == parent)
}

fn query_matches(query: &str, name: &str, wanted: &Text) -> Result<bool, TooLong> {
    let decode = |text: &str| {
        let text = text.replace('+', " ");
        percent_decode_str(&text).decode_utf8_lossy().into_owned()
    };
    for pair in query.split('&') {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        if decode(key) == name && wanted.matches(&decode(value))? {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Test {
    fn matches(&self, request: &Request<'_>) -> Result<bool, TooLong> {
        Ok(match self {
            Self::Host(Text::Exactly(host)) => host_matches(host, request.host),
            Self::Host(text) => text.matches(request.host)?,
            Self::Path(Text::Exactly(path)) => Suffix::Nothing.matches(path, request.path),
            Self::Path(Text::Like(pattern)) => pattern.is_path_match(request.path)?,
            Self::PathPrefix(prefix) => Suffix::Anything.matches(prefix, request.path),
            Self::Method(method) => method == request.method,
            Self::Header(name, text) => {
                let mut found = Ok(false);
                request.headers.for_each(name, &mut |value| {
                    if found == Ok(false) {
                        found = text.matches(value);
                    }
                });
                found?
            }
            Self::Query(name, text) => query_matches(request.query, name, text)?,
            Self::ClientIp(network) => network::contains(*network, request.client),
        })
    }

    /// Decides a test for the route of a host, if the host alone decides it.
    fn for_host(&self, host: &str, is_negated: bool) -> Option<bool> {
        let Self::Host(text) = self else { return None };
        match text {
            Text::Exactly(wanted) if host_matches(wanted, host) => Some(true),
            // A named host has a route of its own, but a wildcard route must still exclude it.
            Text::Exactly(_) if host.starts_with('*') && is_negated => None,
            Text::Exactly(_) => Some(false),
            Text::Like(pattern) if is_catch_all(pattern.as_str()) => Some(true),
            Text::Like(_) if host.starts_with('*') => None,
            Text::Like(pattern) => pattern.is_match(host).ok(),
        }
    }
}

fn is_catch_all(pattern: &str) -> bool {
    let bare = pattern.trim_start_matches("(?i)").trim_matches(['^', '$']);
    [".+", ".*", "(?:.+)", "(?:.*)"].contains(&bare)
}

impl Node {
    fn constant(value: bool) -> Self {
        if value { Self::All(Vec::new()) } else { Self::Any(Vec::new()) }
    }

    fn as_constant(&self) -> Option<bool> {
        match self {
            Self::All(parts) if parts.is_empty() => Some(true),
            Self::Any(parts) if parts.is_empty() => Some(false),
            _ => None,
        }
    }

    /// Joins parts with `&&` if `is_all`, else with `||`, and folds constants.
    fn join(is_all: bool, mut parts: Vec<Self>) -> Self {
        if parts.iter().any(|part| part.as_constant() == Some(!is_all)) {
            return Self::constant(!is_all);
        }
        parts.retain(|part| part.as_constant().is_none());
        match parts.len() {
            1 => parts.remove(0),
            _ if is_all => Self::All(parts),
            _ => Self::Any(parts),
        }
    }

    fn matches(&self, request: &Request<'_>) -> Result<bool, TooLong> {
        match self {
            Self::Test(test) => test.matches(request),
            Self::Not(inner) => Ok(!inner.matches(request)?),
            Self::All(parts) | Self::Any(parts) => {
                let is_all = matches!(self, Self::All(_));
                for part in parts {
                    if part.matches(request)? != is_all {
                        return Ok(!is_all);
                    }
                }
                Ok(is_all)
            }
        }
    }

    fn for_host(&self, host: &str, is_negated: bool) -> Self {
        match self {
            Self::Test(test) => {
                test.for_host(host, is_negated).map_or_else(|| self.clone(), Self::constant)
            }
            Self::Not(inner) => {
                let inner = inner.for_host(host, !is_negated);
                match inner.as_constant() {
                    Some(value) => Self::constant(!value),
                    None => Self::Not(Box::new(inner)),
                }
            }
            Self::All(parts) | Self::Any(parts) => {
                let parts = parts.iter().map(|part| part.for_host(host, is_negated));
                Self::join(matches!(self, Self::All(_)), parts.collect())
            }
        }
    }

    fn collect_hosts<'a>(&'a self, is_negated: bool, hosts: &mut BTreeSet<&'a str>) {
        match self {
            Self::Test(Test::Host(Text::Exactly(host))) if !is_negated => _ = hosts.insert(host),
            Self::Test(_) => {}
            Self::Not(inner) => inner.collect_hosts(!is_negated, hosts),
            Self::All(parts) | Self::Any(parts) => {
                for part in parts {
                    part.collect_hosts(is_negated, hosts);
                }
            }
        }
    }
}

impl Rule {
    /// Returns whether a request satisfies the rule.
    pub fn matches(&self, request: &Request<'_>) -> Result<bool, TooLong> {
        self.0.matches(request)
    }

    /// Returns the hosts that the rule asks for by name.
    pub fn hosts(&self) -> BTreeSet<&str> {
        let mut hosts = BTreeSet::new();
        self.0.collect_hosts(false, &mut hosts);
        hosts
    }

    /// Returns the rule for the route of one of [`Self::hosts`], or with `*` for all other hosts.
    pub fn for_host(&self, host: &str) -> Remainder {
        let rest = self.0.for_host(host, false);
        match rest.as_constant() {
            Some(true) => Remainder::Always,
            Some(false) => Remainder::Never,
            None => Remainder::If(Self(rest)),
        }
    }
}

impl fmt::Display for Test {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (function, name, text) = match self {
            Self::Host(text) => ("Host", None, text),
            Self::Path(text) => ("Path", None, text),
            Self::Header(name, text) => ("Header", Some(name), text),
            Self::Query(name, text) => ("Query", Some(name), text),
            Self::PathPrefix(prefix) => return write!(f, "PathPrefix(`{prefix}`)"),
            Self::Method(method) => return write!(f, "Method(`{method}`)"),
            Self::ClientIp((address, bits)) => return write!(f, "ClientIP(`{address}/{bits}`)"),
        };
        let name = name.map(|name| format!("`{name}`, ")).unwrap_or_default();
        match text {
            Text::Exactly(text) => write!(f, "{function}({name}`{text}`)"),
            Text::Like(pattern) => write!(f, "{function}Regexp({name}`{}`)", pattern.as_str()),
        }
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operand = |node: &Self| match node {
            Self::All(_) | Self::Any(_) => format!("({node})"),
            Self::Test(_) | Self::Not(_) => node.to_string(),
        };
        let joined =
            |parts: &[Self], by: &str| parts.iter().map(operand).collect::<Vec<_>>().join(by);
        match self {
            Self::Test(test) => write!(f, "{test}"),
            Self::Not(inner) => write!(f, "!{}", operand(inner)),
            Self::All(parts) => f.write_str(&joined(parts, " && ")),
            Self::Any(parts) => f.write_str(&joined(parts, " || ")),
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
