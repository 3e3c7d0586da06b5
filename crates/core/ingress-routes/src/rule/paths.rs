//! What a rule says about the paths of its requests, and about their other spellings.

use super::{Node, Rule, Test, Text};
use crate::pattern::TooLong;
use crate::readings::{Fit, Readings, Suffix};
use crate::request::Request;

impl Rule {
    /// Returns for which readings of a request the rule holds. `path` replaces the request's own.
    pub(crate) fn fit(&self, request: &Request<'_>, path: &Readings<'_>) -> Result<Fit, TooLong> {
        self.0.fit(request, path)
    }

    /// Returns prefixes of which every matching path has one. A prefix may be empty.
    pub(crate) fn path_prefixes(&self) -> Vec<String> {
        self.0.path_prefixes()
    }

    /// Returns whether the rule has a negation, which may keep a path from being served.
    pub(crate) fn has_negation(&self) -> bool {
        self.0.has_node(|node| matches!(node, Node::Not(_)))
    }

    /// Returns whether the rule compares the path with a regular expression.
    pub(crate) fn has_path_pattern(&self) -> bool {
        self.0.has_node(|node| matches!(node, Node::Test(Test::Path(Text::Like(_)))))
    }

    /// Returns whether the rule holds only for clients with a certain address or key.
    pub(crate) fn selects_clients(&self) -> bool {
        self.0.selects_clients()
    }
}

impl Node {
    fn fit(&self, request: &Request<'_>, path: &Readings<'_>) -> Result<Fit, TooLong> {
        match self {
            Self::Test(test) => test.fit(request, path),
            Self::Not(inner) => Ok(!inner.fit(request, path)?),
            Self::All(parts) => parts.iter().try_fold(Fit::Always, |fit, part| match fit {
                Fit::Never => Ok(fit),
                _ => Ok(fit.min(part.fit(request, path)?)),
            }),
            Self::Any(parts) => parts.iter().try_fold(Fit::Never, |fit, part| match fit {
                Fit::Always => Ok(fit),
                _ => Ok(fit.max(part.fit(request, path)?)),
            }),
        }
    }

    fn path_prefixes(&self) -> Vec<String> {
        match self {
            Self::Test(Test::PathPrefix(path) | Test::Path(Text::Exactly(path))) => {
                vec![path.clone()]
            }
            Self::Test(Test::Path(Text::Like(pattern))) => vec![pattern.literal_prefix()],
            Self::Test(_) | Self::Not(_) => vec![String::new()],
            Self::Any(parts) => parts.iter().flat_map(Self::path_prefixes).collect(),
            // The prefixes of any part would do. The longest say the most.
            Self::All(parts) => parts
                .iter()
                .map(Self::path_prefixes)
                .max_by_key(|prefixes| prefixes.iter().map(String::len).min())
                .unwrap_or_else(|| vec![String::new()]),
        }
    }

    fn has_node(&self, is_wanted: fn(&Self) -> bool) -> bool {
        is_wanted(self)
            || match self {
                Self::Test(_) => false,
                Self::Not(inner) => inner.has_node(is_wanted),
                Self::All(parts) | Self::Any(parts) => {
                    parts.iter().any(|part| part.has_node(is_wanted))
                }
            }
    }

    fn selects_clients(&self) -> bool {
        match self {
            Self::Test(Test::ClientIp(_) | Test::Header(..) | Test::Query(..)) => true,
            Self::Test(_) | Self::Not(_) => false,
            Self::All(parts) => parts.iter().any(Self::selects_clients),
            Self::Any(parts) => parts.iter().all(Self::selects_clients),
        }
    }
}

impl Test {
    fn fit(&self, request: &Request<'_>, path: &Readings<'_>) -> Result<Fit, TooLong> {
        Ok(match self {
            Self::Path(Text::Exactly(literal)) => path.fit_literal(literal, Suffix::Nothing),
            Self::Path(Text::Like(pattern)) => path.fit_pattern(pattern)?,
            Self::PathPrefix(prefix) => path.fit_literal(prefix, Suffix::Anything),
            Self::Method(method) if method != request.method => {
                Fit::possible_if(method.eq_ignore_ascii_case(request.method))
            }
            Self::Header(name, wanted) if !self.matches(request)? => {
                let mut may_match = false;
                request.headers.for_each_spelling(name, &mut |value| {
                    may_match |= wanted.matches(value) != Ok(false);
                });
                Fit::possible_if(may_match)
            }
            _ => self.matches(request)?.into(),
        })
    }
}
