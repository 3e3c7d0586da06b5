//! Builds and identifies a single problem.

use types::Refusal;
use wire::swarm::v1::Problem;

/// Returns the key that identifies a problem even if its message changes.
pub fn key(problem: &Problem) -> String {
    format!("{} {} {}", problem.kind, problem.object_kind, problem.object_name)
}

/// Builds a problem from a text that may end in a hint.
pub(super) fn problem(
    kind: &str,
    critical: bool,
    (object_kind, name): (&str, &str),
    text: &str,
) -> Problem {
    let Refusal { cause: message, hint } = Refusal::from_message(text);
    Problem {
        kind: kind.to_owned(),
        critical,
        object_kind: object_kind.to_owned(),
        object_name: name.to_owned(),
        message,
        hint,
        cause: String::new(),
    }
}
