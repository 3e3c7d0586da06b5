//! A refusal with its hint, and the text that carries both in an error.

use std::fmt;

const HINT_SEPARATOR: &str = "\nhint: ";

/// Why something cannot be done, and the remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// What is wrong, in lower case.
    pub cause: String,
    /// What the user can do, or empty if nothing is known.
    pub hint: String,
}

impl Refusal {
    /// Creates a refusal.
    pub fn new(cause: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { cause: cause.into(), hint: hint.into() }
    }

    /// Splits a message at its first hint. Further hints remain part of that one.
    pub fn from_message(message: &str) -> Self {
        let (cause, hint) = message.split_once(HINT_SEPARATOR).unwrap_or((message, ""));
        Self::new(cause, hint)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.cause)?;
        if !self.hint.is_empty() {
            write!(f, "{HINT_SEPARATOR}{}", self.hint)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_round_trips_with_any_number_of_hints() {
        for (message, hint) in [
            ("no room", ""),
            ("no room\nhint: prune", "prune"),
            ("no room\nhint: prune\nhint: add a disk", "prune\nhint: add a disk"),
        ] {
            let refusal = Refusal::from_message(message);
            assert_eq!(refusal, Refusal::new("no room", hint));
            assert_eq!(refusal.to_string(), message);
        }
    }
}
