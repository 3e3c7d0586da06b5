//! Asks the user before a destructive step.

use crate::out;

/// Returns whether the user answers a question with yes. The end of the input means no.
pub fn ask(question: &str) -> bool {
    out::note(&format!("{question} [y/N]"));
    let answer = std::io::stdin().lines().next().and_then(|line| line.ok());
    answer.is_some_and(|word| ["y", "yes"].contains(&&*word.trim().to_lowercase()))
}
