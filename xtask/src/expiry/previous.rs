//! Only a module named `previous` tells programs apart by their age, and it names the last release.

use super::releases::Releases;
use super::{comment_text, is_in_module};
use crate::manual::File;
use crate::source::Source;

/// The files that may test for `Code::Unimplemented` anyway, each with the reason.
const MAY_MATCH_UNIMPLEMENTED: [(&str, &str); 2] = [
    ("crates/api/docker-api/src/error.rs", "translates every code into an HTTP status"),
    ("xtask/src/expiry/previous.rs", "looks for that code"),
];

/// Checks the header of a module `previous`, and keeps its kind of code out of all other files.
pub(super) fn check(file: &File, releases: &Releases) -> Vec<String> {
    let name = &file.name;
    if is_in_module(name, "previous") && !name.starts_with("xtask/") {
        return Vec::from_iter(check_header(file, &releases.last.version));
    }

    let is_excused = MAY_MATCH_UNIMPLEMENTED.iter().any(|(excused, _)| excused == name);
    let source = Source::new(&file.text, name);
    let code = source.lines().take(source.lines_without_tests());

    let mut findings = Vec::new();
    for (number, line) in code.filter(|(_, line)| comment_text(line).is_none()) {
        let action = if matches_unimplemented(line) && !is_excused {
            "test for `Code::Unimplemented`"
        } else if compares_version(line, releases) {
            "compare the version of a program"
        } else {
            continue;
        };
        findings.push(format!("{name}:{number}: only a module `previous` may {action}"));
    }
    findings
}

fn check_header(file: &File, last: &str) -> Option<String> {
    let is_root = file.name.ends_with("/previous.rs") || file.name.ends_with("/previous/mod.rs");
    let header = format!("//! Serves {last}: ");
    if !is_root || file.text.starts_with(&header) {
        return None;
    }
    Some(format!(
        "{}:1: must begin with `{header}`; delete what serves an older release",
        file.name
    ))
}

/// A server may still answer with that code.
fn matches_unimplemented(line: &str) -> bool {
    let Some((before, after)) = line.split_once("Code::Unimplemented") else {
        return false;
    };
    let is_pattern = after.contains("=>") || after.trim_start().starts_with('|');
    is_pattern || ["==", "!=", "| ", "matches!("].iter().any(|test| before.contains(test))
}

fn compares_version(line: &str, releases: &Releases) -> bool {
    let has_literal =
        releases.all.iter().any(|release| line.contains(&format!("\"{}\"", release.version)));
    let is_ordered = line.split_once("agent_version(").is_some_and(|(_, rest)| {
        [" < ", " <= ", " > ", " >= ", ".starts_with(", ".split("]
            .iter()
            .any(|op| rest.contains(op))
    });
    has_literal || is_ordered
}
