//! Regular expressions whose cost is bounded. They run in linear time, and both the compiled
//! expression and its input have a size limit.

use std::borrow::Cow;
use std::sync::OnceLock;

use regex_lite::{Regex, RegexBuilder};

use crate::path;

const COMPILED_BYTES_MAX: usize = 32 * 1024;
const INPUT_BYTES_MAX: usize = 8 * 1024;

/// Each replacement may scan the whole input again.
const REPLACEMENTS_MAX: usize = 16;

/// The input is too long for a regular expression. The request must be refused, because either
/// answer could bypass a protection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooLong;

/// A compiled regular expression.
#[derive(Debug, Clone)]
pub struct Pattern {
    regex: Regex,
    /// The same expression without regard to case, which only those for paths need.
    any_case: OnceLock<Option<Box<Regex>>>,
}

fn bounded(input: &str) -> Result<&str, TooLong> {
    (input.len() <= INPUT_BYTES_MAX).then_some(input).ok_or(TooLong)
}

impl Pattern {
    /// Compiles an expression.
    ///
    /// # Errors
    /// If it is invalid or too large.
    pub fn new(text: &str) -> Result<Self, String> {
        let regex = RegexBuilder::new(text)
            .size_limit(COMPILED_BYTES_MAX)
            .build()
            .map_err(|why| format!("invalid regular expression `{text:.80}`: {why}"))?;
        Ok(Self { regex, any_case: OnceLock::new() })
    }

    /// Returns the expression as it was written.
    pub fn as_str(&self) -> &str {
        self.regex.as_str()
    }

    /// Returns whether the input contains a match.
    pub fn is_match(&self, input: &str) -> Result<bool, TooLong> {
        Ok(self.regex.is_match(bounded(input)?))
    }

    /// Returns whether a path contains a match, as it is sent or as it was typed.
    pub(crate) fn is_path_match(&self, sent: &str) -> Result<bool, TooLong> {
        if self.is_match(sent)? {
            return Ok(true);
        }
        let typed = path::as_typed(sent);
        Ok(typed != sent && self.is_match(&typed)?)
    }

    /// Returns whether the input may contain a match for a server that ignores case.
    pub(crate) fn is_match_in_any_case(&self, input: &str) -> Result<bool, TooLong> {
        let input = bounded(input)?;
        let any_case = self.any_case.get_or_init(|| {
            RegexBuilder::new(self.as_str()).case_insensitive(true).build().ok().map(Box::new)
        });

        // A negated class matches less if case is ignored.
        Ok(any_case.as_ref().is_none_or(|regex| regex.is_match(input))
            || (self.as_str().contains("[^") && self.regex.is_match(input)))
    }

    /// Returns a text with which every matching input begins. It may be empty.
    pub(crate) fn literal_prefix(&self) -> String {
        if self.as_str().starts_with('^') && !self.has_outer_alternative() {
            self.leading_literal()
        } else {
            String::new()
        }
    }

    /// Returns the literal text at the start of the expression.
    pub(crate) fn leading_literal(&self) -> String {
        let mut literal = String::new();
        let mut rest = self.as_str().trim_start_matches('^').chars();
        while let Some(character) = rest.next() {
            match character {
                '\\' => match rest.next() {
                    Some(escaped @ ('.' | '/' | '-')) => literal.push(escaped),
                    _ => break,
                },
                // These make the last character optional.
                '?' | '*' | '{' => {
                    literal.pop();
                    break;
                }
                '.' | '+' | '(' | '[' | '|' | '^' | '$' => break,
                _ => literal.push(character),
            }
        }
        literal
    }

    /// Returns whether the expression may have a `|` outside of all groups.
    fn has_outer_alternative(&self) -> bool {
        let mut depth = 0;
        let mut rest = self.as_str().chars();
        while let Some(character) = rest.next() {
            match character {
                '(' => depth += 1,
                ')' => depth -= 1,
                '|' if depth == 0 => return true,
                '\\' => _ = rest.next(),
                // From here on, a parenthesis may be a literal one.
                '[' => return rest.as_str().contains('|'),
                _ => {}
            }
        }
        false
    }

    /// Returns the match at the start of the input, unless it is empty.
    pub(crate) fn prefix<'a>(&self, input: &'a str) -> Result<Option<&'a str>, TooLong> {
        let found = self.regex.find(bounded(input)?);
        let found = found.filter(|found| found.start() == 0 && !found.is_empty());
        Ok(found.map(|found| found.as_str()))
    }

    /// Replaces the matches, or returns `None` if there is none.
    pub(crate) fn replace(&self, input: &str, with: &str) -> Result<Option<String>, TooLong> {
        Ok(match self.regex.replacen(bounded(input)?, REPLACEMENTS_MAX, with) {
            Cow::Borrowed(_) => None,
            Cow::Owned(replaced) => Some(replaced),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_literal_prefix_is_common_to_all_matches() {
        for (text, prefix) in [
            (r"^/a\.b/(c|d)", "/a.b/"),
            ("^/ab?", "/a"),
            (r"^/a\d", "/a"),
            ("/a", ""),
            ("^/a|/b", ""),
            ("^/a[(]|/b", ""),
        ] {
            assert_eq!(Pattern::new(text).unwrap().literal_prefix(), prefix, "{text}");
        }
    }

    #[test]
    fn an_expression_that_would_explode_is_refused_or_linear() {
        let why = Pattern::new("((a{100}){100}){100}").unwrap_err();
        assert!(why.contains("size limit"), "{why}");
        let nested = Pattern::new("^(a+)+$").unwrap();
        assert_eq!(nested.is_match(&("a".repeat(8_000) + "!")), Ok(false));
        assert_eq!(nested.is_match(&"a".repeat(9_000)), Err(TooLong));
    }
}
