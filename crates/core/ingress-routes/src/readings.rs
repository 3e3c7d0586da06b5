//! The paths that a task may take a request's path for.
//!
//! Servers differ in whether they decode a path once or twice, take a backslash for a slash, merge
//! slashes, drop parameters, or ignore case. Each combination is a *reading*. The proxy does not
//! know which one a task uses, so a comparison has three results: see [`Fit`].

use std::borrow::Cow;
use std::ops::Not;

use crate::path::{self, NAME_ENDS, SLASHES};
use crate::pattern::{Pattern, TooLong};

/// For which readings of a request a condition holds. The minimum of two values is their
/// conjunction, and the maximum their disjunction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fit {
    Never,
    Possibly,
    Always,
}

impl Fit {
    pub(crate) fn possible_if(condition: bool) -> Self {
        if condition { Self::Possibly } else { Self::Never }
    }
}

impl From<bool> for Fit {
    fn from(holds: bool) -> Self {
        if holds { Self::Always } else { Self::Never }
    }
}

impl Not for Fit {
    type Output = Self;

    fn not(self) -> Self {
        match self {
            Self::Never => Self::Always,
            Self::Possibly => Self::Possibly,
            Self::Always => Self::Never,
        }
    }
}

/// What may follow the literal path of a route or a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Suffix {
    Nothing,
    Segments,
    Anything,
}

impl Suffix {
    fn allows(self, rest: &str) -> bool {
        match self {
            Self::Nothing => rest.is_empty(),
            Self::Segments => rest.is_empty() || rest.starts_with('/'),
            Self::Anything => true,
        }
    }

    /// Compares a path with a literal one, which may have characters that browsers encode.
    pub(crate) fn matches(self, literal: &str, given: &str) -> bool {
        let matches = |given: &str| given.strip_prefix(literal).is_some_and(|r| self.allows(r));
        matches(given) || (path::needs_encoding(literal) && matches(&path::as_typed(given)))
    }

    fn matches_leniently(self, literal: &str, given: &str) -> bool {
        if self == Self::Nothing {
            let rest = path::strip_ignoring_case(literal.trim_end_matches('/'), given);
            return matches!(rest, Some("" | "/"));
        }
        path::strip_ignoring_case(literal, given).is_some_and(|rest| self.allows(rest))
    }
}

/// The extremes between which all readings of one path lie.
#[derive(Debug)]
pub(crate) struct Readings<'a> {
    /// The path as it is sent. If it is unknown, no condition is sure to hold.
    written: Option<Cow<'a, str>>,
    /// What the most lenient server makes of it.
    canonical: Cow<'a, str>,
    /// What servers make of it that keep parameters, or that end the path at the first.
    partial: Vec<String>,
    /// Whether servers agree only on the segments in `canonical`, which any others may follow.
    is_open_ended: bool,
}

impl<'a> Readings<'a> {
    pub(crate) fn of(written: &'a str) -> Self {
        let mut readings = Self {
            written: Some(written.into()),
            canonical: written.into(),
            partial: Vec::new(),
            is_open_ended: false,
        };
        if path::is_plain(written) {
            return readings;
        }
        if path::may_ascend(written) {
            return Self { canonical: "/".into(), is_open_ended: true, ..readings };
        }

        let decoded = path::decode_twice(written);
        let truncated = path::tidy(decoded.split(NAME_ENDS).next().unwrap_or_default());
        if written.split('/').any(has_slash_in_parameter) {
            return Self { canonical: truncated.into(), is_open_ended: true, ..readings };
        }

        readings.canonical = path::tidy(&decoded).into();
        // A semicolon ends only its segment.
        let ends = ['?', '#', '\0'].into_iter().filter_map(|end| decoded.split_once(end));
        readings.partial.extend(ends.map(|(before, _)| path::tidy(before)));
        readings.partial.push(decoded);
        readings
    }

    pub(crate) fn canonical(&self) -> &str {
        &self.canonical
    }

    pub(crate) fn is_open_ended(&self) -> bool {
        self.is_open_ended
    }

    fn decoded(&self) -> impl Iterator<Item = &str> {
        self.partial.iter().map(String::as_str).chain([self.canonical()])
    }

    /// Returns whether the unknown segments at the end could complete a literal path.
    fn may_continue_as(&self, literal: &str) -> bool {
        self.is_open_ended
            && Suffix::Segments.matches_leniently(self.canonical.trim_end_matches('/'), literal)
    }

    /// Compares the readings with the literal path of a route or a rule.
    pub(crate) fn fit_literal(&self, literal: &str, suffix: Suffix) -> Fit {
        if literal.is_empty() || (literal == "/" && suffix == Suffix::Anything) {
            return Fit::Always;
        }
        let canonical = path::canonical(literal);
        let fits_as_written = self.written.as_ref().is_some_and(|p| suffix.matches(literal, p));

        if fits_as_written {
            let fits = |given| suffix.matches(&canonical, given) || suffix.matches(literal, given);
            let may_be_longer = self.is_open_ended && suffix == Suffix::Nothing;
            let is_certain = !may_be_longer && self.decoded().all(fits);
            return if is_certain { Fit::Always } else { Fit::Possibly };
        }

        Fit::possible_if(
            self.decoded().any(|given| suffix.matches_leniently(&canonical, given))
                || self.may_continue_as(&canonical),
        )
    }

    /// Compares the readings with a regular expression.
    pub(crate) fn fit_pattern(&self, pattern: &Pattern) -> Result<Fit, TooLong> {
        if self.is_open_ended {
            let start = self.fit_literal(&pattern.literal_prefix(), Suffix::Anything);
            return Ok(start.min(Fit::Possibly));
        }

        if let Some(written) = self.written.as_deref()
            && pattern.is_path_match(written)?
        {
            for given in self.decoded().filter(|given| *given != written) {
                if !pattern.is_match(given)? {
                    return Ok(Fit::Possibly);
                }
            }
            return Ok(Fit::Always);
        }

        let without_slash = self.decoded().filter_map(|given| given.strip_suffix('/'));
        for given in self.decoded().chain(without_slash).filter(|given| !given.is_empty()) {
            if pattern.is_match_in_any_case(given)? {
                return Ok(Fit::Possibly);
            }
        }
        Ok(Fit::Never)
    }

    /// Replaces a prefix in each reading that has it. Returns `None` if none can have it.
    pub(crate) fn replace_prefix(&self, old: &str, new: &str) -> Option<Readings<'static>> {
        let canonical_old = path::canonical(old);
        let canonical_new = path::canonical(new);
        let replace = |given: &str| {
            let rest = path::strip_ignoring_case(&canonical_old, given)?;
            Some(path::rooted(&format!("{canonical_new}{rest}")))
        };

        let canonical = match replace(&self.canonical) {
            Some(replaced) => replaced,
            None if self.may_continue_as(&canonical_old) => path::rooted(&canonical_new),
            None => return None,
        };
        let written_rest = self.written.as_ref().and_then(|written| written.strip_prefix(old));
        Some(Readings {
            written: written_rest.map(|rest| path::rooted(&format!("{new}{rest}")).into()),
            canonical: canonical.into(),
            partial: self.partial.iter().filter_map(|given| replace(given)).collect(),
            is_open_ended: self.is_open_ended,
        })
    }
}

/// Returns whether the end of a segment's parameter depends on when a server decodes it.
fn has_slash_in_parameter(segment: &str) -> bool {
    let decoded = path::decode_twice(segment);
    decoded.split_once(NAME_ENDS).is_some_and(|(_, parameter)| parameter.contains(SLASHES))
}
