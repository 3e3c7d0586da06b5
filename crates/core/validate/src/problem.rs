//! Validation errors, and the collector that gathers them.

use std::fmt;

/// One invalid field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Path of the field, for example `task.container.image`.
    pub path: String,
    /// What is wrong with it and what to do.
    pub text: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path, self.text)
    }
}

/// Everything that is wrong with a spec; at least one problem.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", join(.problems))]
pub struct Invalid {
    /// The problems, in the order in which the fields were checked.
    pub problems: Vec<Problem>,
}

/// The approximate size limit of an error message. Errors are sent in a gRPC header, and an
/// oversized header would fail the call.
const MESSAGE_BYTES_MAX: usize = 2_000;

fn join(problems: &[Problem]) -> String {
    let mut message = String::new();
    for (at, problem) in problems.iter().enumerate() {
        if message.len() > MESSAGE_BYTES_MAX / 2 {
            return format!("{message}; and {} more", problems.len() - at);
        }
        if at > 0 {
            message.push_str("; ");
        }
        message.push_str(&truncate_middle(problem.to_string()));
    }
    message
}

/// Cuts out the middle of a long message, which is usually the quoted value.
fn truncate_middle(text: String) -> String {
    let kept = MESSAGE_BYTES_MAX / 4;
    if text.len() <= 2 * kept {
        return text;
    }
    let head = &text[..text.floor_char_boundary(kept)];
    let tail = &text[text.ceil_char_boundary(text.len() - kept)..];
    format!("{head}…{tail}")
}

/// Collects the problems of a spec.
#[derive(Debug, Default)]
pub(crate) struct Check {
    problems: Vec<Problem>,
}

impl Check {
    /// Records a problem.
    pub(crate) fn fail(&mut self, path: impl fmt::Display, text: impl fmt::Display) {
        self.problems.push(Problem { path: path.to_string(), text: text.to_string() });
    }

    /// Records a problem unless the condition holds.
    pub(crate) fn require(
        &mut self,
        holds: bool,
        path: impl fmt::Display,
        text: impl fmt::Display,
    ) {
        if !holds {
            self.fail(path, text);
        }
    }

    /// Returns the recorded problems.
    pub(crate) fn into_problems(self) -> Vec<Problem> {
        self.problems
    }

    /// Completes the validation.
    ///
    /// # Errors
    /// If there is a problem.
    pub(crate) fn finish(self) -> Result<(), Invalid> {
        if self.problems.is_empty() { Ok(()) } else { Err(Invalid { problems: self.problems }) }
    }
}
