//! Compares the names of headers as tasks do.
//!
//! CGI, PHP and similar interfaces turn a name into a variable, and replace its punctuation. For
//! them, `Remote-User`, `Remote_User` and `Remote.User` are one header. All names here are in lower
//! case.

fn fold_byte(byte: u8) -> u8 {
    if byte.is_ascii_alphanumeric() { byte } else { b'-' }
}

/// Returns whether a task may take two names for the same.
pub fn is_same(first: &str, second: &str) -> bool {
    first.len() == second.len() && starts_with(first, second)
}

/// Returns whether a name begins with any spelling of a prefix.
pub fn starts_with(name: &str, prefix: &str) -> bool {
    name.bytes().take(prefix.len()).map(fold_byte).eq(prefix.bytes().map(fold_byte))
}

/// Returns whether a name has punctuation other than dashes.
pub fn is_unusual(name: &str) -> bool {
    name.bytes().any(|byte| fold_byte(byte) != byte)
}

/// Replaces all punctuation in a name with `separator`.
pub(crate) fn with_separator(name: &str, separator: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric(), separator)
}
