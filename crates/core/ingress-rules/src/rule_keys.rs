//! Hides the keys of rules in texts that others than their owner can read.

use ingress_routes::rule::{Rule, hide_keys};

const HIDDEN: &str = "<hidden>";

/// What precedes the parser's error in the cause of a refused router. Such causes are stored as
/// text, also by earlier releases.
const INVALID_RULE: &str = "its rule is invalid: ";

/// Hides the keys in a rule as its author wrote it. In an invalid rule, they could be anywhere.
pub fn hide_in_label(rule: &str) -> String {
    if rule.parse::<Rule>().is_ok() { hide_keys(rule) } else { HIDDEN.to_owned() }
}

/// Hides the keys in the problem of a route, which may quote any part of an invalid rule.
pub fn hide_in_problem(problem: &str) -> String {
    match problem.split_once(INVALID_RULE) {
        Some((subject, _)) => format!("{subject}{INVALID_RULE}{HIDDEN}"),
        None => hide_keys(problem),
    }
}
