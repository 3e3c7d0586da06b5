//! Compares a request's path with a route in every way that a web server may interpret the path.
//!
//! Servers disagree on what a path means. A *reading* is the path as one server understands it.
//! These are readings of `/%61dmin;v=1//users`:
//!
//! | Reading               | Name here   | The server                                      |
//! |-----------------------|-------------|-------------------------------------------------|
//! | `/%61dmin;v=1//users` | *written*   | changes nothing                                 |
//! | `/admin;v=1//users`   | *partial*   | does only some of the steps below               |
//! | `/admin/users`        | *canonical* | decodes twice, drops parameters, merges slashes |
//!
//! A *segment* is the text between two slashes, and its *parameter* is a tail such as `;v=1`. A
//! *literal* is a fixed path in a route or a rule, as opposed to a regular expression.
//!
//! The proxy does not know which server a task runs. So the example *possibly* matches the literal
//! `/admin` (see [`Fit`]), and `matcher::bypass` does not let it avoid a login on that path.

use std::borrow::Cow;
use std::ops::Not;

use crate::path::{self, NAME_ENDS, SLASHES};
use crate::pattern::{Pattern, TooLong};

/// Whether a request matches a condition, in three-valued logic: `min` is "and", `max` is "or".
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fit {
    /// No reading matches.
    Never,
    /// It depends on the server.
    Possibly,
    /// Every reading matches.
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
    /// `/api` matches only itself.
    Nothing,
    /// `/api` also matches `/api/users`.
    Segments,
    /// `/api` also matches `/api/users` and `/apiary`.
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

    /// Compares as a server does that ignores case and a final slash.
    fn matches_leniently(self, literal: &str, given: &str) -> bool {
        if self == Self::Nothing {
            let rest = path::strip_ignoring_case(literal.trim_end_matches('/'), given);
            return matches!(rest, Some("" | "/"));
        }
        path::strip_ignoring_case(literal, given).is_some_and(|rest| self.allows(rest))
    }
}

/// A few readings of one path, from the least to the most changed, that stand for all others.
#[derive(Debug)]
pub(crate) struct Readings<'a> {
    /// The path as it is sent. `None` if [`Self::replace_prefix`] did not find its prefix here.
    written: Option<Cow<'a, str>>,
    /// The fully normalized path.
    canonical: Cow<'a, str>,
    /// The path when it is only decoded, and when it is cut at a decoded `?`, `#` or NUL.
    partial: Vec<String>,
    /// Whether `canonical` is only the start of the path, and any segments may follow it.
    is_open_ended: bool,
}

impl<'a> Readings<'a> {
    /// Returns the readings of a path as it is sent.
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

        // With `..` in any spelling, the path may lead anywhere.
        if path::may_ascend(written) {
            return Self { canonical: "/".into(), is_open_ended: true, ..readings };
        }

        // `/a;x%2Fb/c` may be `/a/c` or `/a/b/c`, so only `/a` is certain.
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

    /// Returns all readings except the written one.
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

        // A match is certain only if the written path and all other readings agree.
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
        // The end of the path is unknown, so only its start can rule a match out.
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

        // The written path does not match, but a server may ignore case or a final slash.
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
