//! Regular expressions whose cost is bounded. They run in linear time, and both the compiled
//! expression and its input have a size limit.

use std::borrow::Cow;

use regex_lite::{Regex, RegexBuilder};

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
pub struct Pattern(Regex);

fn bounded(input: &str) -> Result<&str, TooLong> {
    (input.len() <= INPUT_BYTES_MAX).then_some(input).ok_or(TooLong)
}

impl Pattern {
    /// Compiles an expression.
    ///
    /// # Errors
    /// If it is invalid or too large.
    pub fn new(text: &str) -> Result<Self, String> {
        let built = RegexBuilder::new(text).size_limit(COMPILED_BYTES_MAX).build();
        built.map(Self).map_err(|why| format!("invalid regular expression `{text:.80}`: {why}"))
    }

    /// Returns the expression as it was written.
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }

    /// Returns whether the input contains a match.
    pub fn is_match(&self, input: &str) -> Result<bool, TooLong> {
        Ok(self.0.is_match(bounded(input)?))
    }

    /// Returns the match at the start of the input, unless it is empty.
    pub(crate) fn prefix<'a>(&self, input: &'a str) -> Result<Option<&'a str>, TooLong> {
        let found = self.0.find(bounded(input)?);
        let found = found.filter(|found| found.start() == 0 && !found.is_empty());
        Ok(found.map(|found| found.as_str()))
    }

    /// Replaces the matches, or returns `None` if there is none.
    pub(crate) fn replace(&self, input: &str, with: &str) -> Result<Option<String>, TooLong> {
        Ok(match self.0.replacen(bounded(input)?, REPLACEMENTS_MAX, with) {
            Cow::Borrowed(_) => None,
            Cow::Owned(replaced) => Some(replaced),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expression_that_would_explode_is_refused_or_linear() {
        let why = Pattern::new("((a{100}){100}){100}").unwrap_err();
        assert!(why.contains("size limit"), "{why}");
        let nested = Pattern::new("^(a+)+$").unwrap();
        assert_eq!(nested.is_match(&("a".repeat(8_000) + "!")), Ok(false));
        assert_eq!(nested.is_match(&"a".repeat(9_000)), Err(TooLong));
    }
}
