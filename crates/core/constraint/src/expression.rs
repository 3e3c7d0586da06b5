//! The syntax that constraints and affinities share: `KEY==VALUE` and `KEY!=VALUE`.
//!
//! A plain value must match the whole string, ignoring case. A value with `*` is a glob. A value
//! between slashes is an unanchored, case-sensitive regular expression. A `~` after the operator
//! makes the expression soft: it ranks nodes but excludes none.

use std::fmt;

use regex_lite::{Regex, RegexBuilder};

/// The punctuation allowed in values. Regular expressions may contain any printable character.
const VALUE_PUNCTUATION: &str = ":-_.*()?+[]\\^$|/@";

/// The maximum length of a regular expression, in bytes.
const REGEX_LEN_MAX: usize = 256;

/// The maximum size of a compiled regular expression, in bytes. Matching time is proportional to
/// it; this limit allows a few thousand steps per character.
const REGEX_SIZE_MAX: usize = 64 << 10;

/// Deepest nesting of groups in a regular expression.
const REGEX_NEST_MAX: u32 = 32;

/// The maximum length of a string that a regular expression can match, in bytes. It bounds the
/// matching time, because nodes can report attributes of any length.
const REGEX_TEXT_LEN_MAX: usize = 4 << 10;

/// How a value is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operator {
    /// `==`
    Equal,
    /// `!=`
    NotEqual,
}

/// Whether an expression must hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strength {
    /// Excludes the nodes that do not satisfy the expression.
    Hard,
    /// Lowers the rank of the nodes that do not satisfy the expression.
    Soft,
}

/// A string pattern.
#[derive(Debug, Clone)]
pub enum Pattern {
    /// The same text, regardless of case.
    Exact(String),
    /// `*` stands for any text, everything else for itself regardless of case.
    Glob(String),
    /// Matches anywhere in the string.
    Regex(Regex),
}

/// A parsed expression with a key of type `K` and a value of type `V`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expression<K, V> {
    pub(crate) key: K,
    pub(crate) operator: Operator,
    pub(crate) strength: Strength,
    pub(crate) value: V,
}

/// The prefixes of label keys, each with the constructor that takes the label's name.
pub(crate) type LabelKeys<K> = &'static [(&'static str, fn(String) -> K)];

/// The key type of one kind of expression.
pub(crate) trait ExpressionKey: Clone + PartialEq + 'static {
    /// The name of this kind of expression in error messages.
    const KIND: &'static str;
    /// The keys without a parameter. If a key has several names, the first is displayed.
    const FIXED: &'static [(&'static str, Self)];
    /// Keys of labels.
    const LABELS: LabelKeys<Self>;

    /// Returns the prefix and the label name, if this is a label key.
    fn label(&self) -> Option<(&'static str, &str)>;
}

/// An expression whose key and value are not parsed yet.
#[derive(Debug, Clone, Copy)]
struct Parts<'a> {
    key: &'a str,
    operator: Operator,
    strength: Strength,
    value: &'a str,
}

/// An invalid expression.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what} {text:?} {problem}")]
pub struct ParseError {
    /// The kind of expression: `constraint` or `affinity`.
    pub what: &'static str,
    /// The whole text.
    pub text: String,
    /// What is wrong with it.
    pub problem: Problem,
}

/// What is wrong with an expression.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The text contains neither `==` nor `!=`.
    #[error("has no operator, write KEY==VALUE or KEY!=VALUE")]
    NoOperator,
    /// The key is not a name.
    #[error(
        "has a malformed key {0:?}, a key has at least two characters of a-z, 0-9, '-', '_' and \
         '.' and begins with a letter or '_'"
    )]
    Key(String),
    /// The key is not known.
    #[error("has an unknown key {key:?}, did you mean {nearest:?}")]
    UnknownKey {
        /// The key.
        key: String,
        /// The known key that looks most like it.
        nearest: String,
    },
    /// The key is a label prefix without a name.
    #[error("names no label, write {0}NAME")]
    NoLabel(&'static str),
    /// The value is empty.
    #[error("has no value, write KEY==VALUE or KEY!=VALUE")]
    NoValue,
    /// The value contains a forbidden character.
    #[error("has the character {0:?}, which a value cannot hold")]
    Value(char),
    /// The value of `node.ip` is neither an address nor a network nor a pattern.
    #[error("needs an IP address, a network such as 10.0.0.0/8 or a pattern")]
    Address,
    /// The regular expression is too long.
    #[error("has a regular expression of {0} bytes, the longest is {REGEX_LEN_MAX}")]
    RegexLength(usize),
    /// The regular expression is malformed or too expensive.
    #[error(
        "has a regular expression that cannot be used ({0}), write a simpler one or a glob with *"
    )]
    Regex(String),
}

// === impl Expression ===

impl<K, V> Expression<K, V> {
    /// Returns the key.
    pub fn key(&self) -> &K {
        &self.key
    }

    /// Returns the operator.
    pub fn operator(&self) -> Operator {
        self.operator
    }

    /// Whether the expression is soft, which means that it ranks nodes but excludes none.
    pub fn is_soft(&self) -> bool {
        self.strength == Strength::Soft
    }
}

impl<K: fmt::Display, V: fmt::Display> fmt::Display for Expression<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, operator, strength, value } = self;
        write!(f, "{key}{operator}{strength}{value}")
    }
}

/// Parses an expression. The closure `value` parses its value, given the key.
pub(crate) fn parse<K: ExpressionKey, V>(
    text: &str,
    value: impl FnOnce(&K, &str) -> Result<V, Problem>,
) -> Result<Expression<K, V>, ParseError> {
    let parse = || {
        let parts = split(text)?;
        let key = known_key(parts.key)?;
        Ok(Expression {
            value: value(&key, parts.value)?,
            key,
            operator: parts.operator,
            strength: parts.strength,
        })
    };
    parse().map_err(|problem| ParseError { what: K::KIND, text: text.to_owned(), problem })
}

/// Writes the canonical name of a key.
pub(crate) fn show_key<K: ExpressionKey>(key: &K, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    if let Some((prefix, name)) = key.label() {
        return write!(f, "{prefix}{name}");
    }
    let fixed = K::FIXED.iter().find(|(_, known)| known == key);
    f.write_str(fixed.map_or("", |(name, _)| name))
}

/// Parses a label key. The prefix is case-insensitive, and the name may be empty.
pub(crate) fn label_key<K: ExpressionKey>(text: &str) -> Option<K> {
    K::LABELS.iter().find_map(|(prefix, key)| {
        let (head, name) = text.split_at_checked(prefix.len())?;
        let is_label = head.eq_ignore_ascii_case(prefix);
        is_label.then(|| key(name.to_owned()))
    })
}

fn known_key<K: ExpressionKey>(text: &str) -> Result<K, Problem> {
    let fixed = K::FIXED.iter().find(|(name, _)| text.eq_ignore_ascii_case(name));
    if let Some((_, fixed)) = fixed {
        return Ok(fixed.clone());
    }
    let key: K = label_key(text).ok_or_else(|| Problem::UnknownKey {
        key: text.to_owned(),
        nearest: nearest_key::<K>(text),
    })?;
    match key.label() {
        Some((prefix, "")) => Err(Problem::NoLabel(prefix)),
        _ => Ok(key),
    }
}

/// Returns the known key with the smallest edit distance, preserving any label name.
fn nearest_key<K: ExpressionKey>(key: &str) -> String {
    let lower = key.to_ascii_lowercase();
    // The last part of a key alone, such as `hostname`, is as good as the key.
    let distance = |known: &str| match known.rsplit('.').next() {
        Some(last) if last == lower => 0,
        _ => strsim::levenshtein(&lower, known),
    };
    let fixed = K::FIXED.iter().map(|(known, _)| (distance(known), (*known).to_owned()));

    // `node.label.rack` is compared as `node.label.` with `node.labels.`.
    let (head, name) = match lower.match_indices('.').nth(1) {
        Some((second_dot, _)) => (&lower[..=second_dot], &key[second_dot + 1..]),
        None => (lower.as_str(), "NAME"),
    };
    let labels = K::LABELS
        .iter()
        .map(|(prefix, _)| (strsim::levenshtein(head, prefix), format!("{prefix}{name}")));

    let nearest = fixed.chain(labels).min_by_key(|(distance, _)| *distance);
    nearest.map(|(_, known)| known).unwrap_or_default()
}

/// Splits an expression and checks its characters. `==` takes precedence over `!=`, as in SwarmKit.
fn split(text: &str) -> Result<Parts<'_>, Problem> {
    let found = [("==", Operator::Equal), ("!=", Operator::NotEqual)]
        .into_iter()
        .find_map(|(symbol, operator)| Some((operator, text.split_once(symbol)?)));
    let (operator, (key, value)) = found.ok_or(Problem::NoOperator)?;
    let (strength, value) = match value.strip_prefix('~') {
        Some(rest) => (Strength::Soft, rest),
        None => (Strength::Hard, value),
    };
    let (key, value) = (key.trim(), value.trim());
    check_key(key)?;
    check_value(value)?;
    Ok(Parts { key, operator, strength, value })
}

fn check_key(key: &str) -> Result<(), Problem> {
    let begins = key.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    let has_valid_chars =
        key.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'));
    if begins && has_valid_chars && key.len() >= 2 {
        return Ok(());
    }
    Err(Problem::Key(key.to_owned()))
}

fn check_value(value: &str) -> Result<(), Problem> {
    if value.is_empty() {
        return Err(Problem::NoValue);
    }

    let is_regex = regex_of(value).is_some();
    let allowed = |c: char| {
        if is_regex {
            !c.is_control()
        } else {
            c.is_ascii_alphanumeric() || c.is_ascii_whitespace() || VALUE_PUNCTUATION.contains(c)
        }
    };
    match value.chars().find(|c| !allowed(*c)) {
        None => Ok(()),
        Some(character) => Err(Problem::Value(character)),
    }
}

/// Strips the slashes from a regular expression.
fn regex_of(value: &str) -> Option<&str> {
    value.strip_prefix('/')?.strip_suffix('/')
}

// === impl Pattern ===

impl Pattern {
    /// Parses a value.
    ///
    /// # Errors
    /// If it is a regular expression that is too long, malformed or too costly.
    pub(crate) fn parse(value: &str) -> Result<Self, Problem> {
        let Some(regex) = regex_of(value) else {
            return Ok(if value.contains('*') {
                Self::Glob(value.to_owned())
            } else {
                Self::Exact(value.to_owned())
            });
        };

        if regex.is_empty() {
            return Err(Problem::NoValue);
        }
        if regex.len() > REGEX_LEN_MAX {
            return Err(Problem::RegexLength(regex.len()));
        }

        let built =
            RegexBuilder::new(regex).size_limit(REGEX_SIZE_MAX).nest_limit(REGEX_NEST_MAX).build();
        built.map(Self::Regex).map_err(|error| Problem::Regex(error.to_string()))
    }

    /// Whether `text` matches. An empty string stands for a missing attribute, so it matches no
    /// glob or regular expression.
    pub fn matches(&self, text: &str) -> bool {
        match self {
            Self::Exact(wanted) => same_text(text, wanted),
            Self::Glob(glob) => !text.is_empty() && glob_matches(glob, text),
            Self::Regex(regex) => {
                !text.is_empty() && text.len() <= REGEX_TEXT_LEN_MAX && regex.is_match(text)
            }
        }
    }

    /// Returns the string of an exact pattern.
    pub fn exact(&self) -> Option<&str> {
        match self {
            Self::Exact(text) => Some(text),
            Self::Glob(_) | Self::Regex(_) => None,
        }
    }
}

fn same_text(a: &str, b: &str) -> bool {
    a.eq_ignore_ascii_case(b) || a.to_lowercase() == b.to_lowercase()
}

/// Matches each piece between stars at its earliest occurrence. That leaves the longest possible
/// remainder, so backtracking is unnecessary.
fn glob_matches(glob: &str, text: &str) -> bool {
    let glob = glob.to_lowercase();
    let text = text.to_lowercase();

    let mut pieces = glob.split('*');
    let first = pieces.next().unwrap_or_default();
    let Some(mut rest) = text.strip_prefix(first) else {
        return false;
    };
    let Some(last) = pieces.next_back() else {
        return rest.is_empty();
    };

    for piece in pieces {
        let Some(start) = rest.find(piece) else {
            return false;
        };
        rest = &rest[start + piece.len()..];
    }
    rest.ends_with(last)
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Exact(a), Self::Exact(b)) | (Self::Glob(a), Self::Glob(b)) => a == b,
            (Self::Regex(a), Self::Regex(b)) => a.as_str() == b.as_str(),
            _ => false,
        }
    }
}

impl Eq for Pattern {}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(text) | Self::Glob(text) => f.write_str(text),
            Self::Regex(regex) => write!(f, "/{}/", regex.as_str()),
        }
    }
}

// === impl Operator, Strength ===

impl Operator {
    /// Whether the expression holds, given whether its value was found.
    pub(crate) fn holds(self, found: bool) -> bool {
        match self {
            Self::Equal => found,
            Self::NotEqual => !found,
        }
    }
}

impl fmt::Display for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Equal => "==",
            Self::NotEqual => "!=",
        })
    }
}

impl fmt::Display for Strength {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Hard => "",
            Self::Soft => "~",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(value: &str, text: &str) -> bool {
        Pattern::parse(value).expect(value).matches(text)
    }

    #[test]
    fn a_value_matches_as_a_whole_and_regardless_of_case() {
        assert!(matches("East", "eAST"));
        assert!(matches("ÄST", "äst"));
        assert!(!matches("east", "northeast"));
        assert!(!matches("ea?t", "east"), "only * is a wildcard");
    }

    #[test]
    fn a_star_stands_for_any_text() {
        for (glob, yes, no) in [
            ("*", "x", ""),
            ("redis*", "Redis:7", "myredis"),
            ("*redis", "my-redis", "redis:7"),
            ("a*b*c", "a-b-bc", "acb"),
            ("a*a", "aa", "a"),
            ("*ab*ab", "abab", "ab"),
            ("**x", "x", "y"),
        ] {
            assert!(matches(glob, yes), "{glob} {yes}");
            assert!(!matches(glob, no), "{glob} {no}");
        }
    }

    #[test]
    fn regex_is_unanchored_and_case_sensitive() {
        assert!(matches("/^rack-[0-9]+$/", "rack-12"));
        assert!(matches("/ack/", "rack-12"));
        assert!(!matches("/RACK/", "rack-12"));
        assert!(matches("/(?i)RACK/", "rack-12"));
        assert!(!matches("/x*/", ""), "nothing is there to match");
    }

    #[test]
    fn rejects_costly_or_malformed_regex() {
        let refused = |value: &str| Pattern::parse(value).expect_err(value).to_string();
        assert!(refused("/((a{100}){100}){100}/").contains("cannot be used"));
        assert!(refused("/(/").contains("cannot be used"));
        assert!(refused(&format!("/{}/", "(".repeat(60))).contains("cannot be used"));
        assert!(refused(&format!("/{}/", "x".repeat(257))).contains("257 bytes"));
        assert!(refused("//").contains("no value"));
    }

    #[test]
    fn regex_matching_does_not_backtrack() {
        // A backtracking engine would need 2^4000 steps here.
        let text = "a".repeat(REGEX_TEXT_LEN_MAX);
        assert!(!matches("/^(a+)+$b/", &text));
        assert!(!matches("/a/", &"a".repeat(REGEX_TEXT_LEN_MAX + 1)));
    }
}
