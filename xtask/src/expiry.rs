//! The checks of `tidy` that make code for earlier releases expire. See `design/upgrades.md`.
//!
//! | Rule | Fails when |
//! |---|---|
//! | [`levels`]: features have only the newest level | `NEWEST` rises, or `Release::LAST` has it |
//! | [`previous`]: one module per crate serves the last release | `Release::LAST` moves on |
//! | [`mentions`]: only readers of stored data name what is older | `Release::LAST` moves on |
//! | [`releases`]: each release has a fixture, and few tests run old ones | A release is added |
//!
//! The checks read text, so they catch the usual spellings, and not every possible one.

mod levels;
mod mentions;
mod previous;
mod releases;
#[cfg(test)]
mod tests;

use std::path::Path;

use self::releases::Releases;
use crate::manual::{File, read};
use crate::tidy::{files_below, rust_files};

/// The crates and modules whose job is the past, wherever they are.
const MODULES_OF_THE_PAST: [&str; 3] = ["migration", "replay", "stored_state"];

/// Other files that may name any release or level, each with the reason.
const FILES_OF_THE_PAST: [(&str, &str); 4] = [
    ("docs/reference/versions.md", "tells users what each release and level has added"),
    (releases::SOURCE, "lists the releases"),
    ("integration/tests/histories/known_faults.rs", "proves the generator on known faults"),
    ("xtask/src/expiry/tests.rs", "shows that these checks fail"),
];

/// Runs all checks and returns their findings.
pub(crate) fn check(root: &Path) -> Vec<String> {
    let mut paths = rust_files(root);
    paths.extend(files_below(&[root.join("proto")], "proto"));
    paths.extend(files_below(&[root.join("docs")], "md"));
    paths.push(root.join("README.md"));

    let mut findings = Vec::new();
    let files = read(root, paths, &mut findings);
    findings.extend(check_files(&files, |name| root.join(name).is_dir()));
    findings
}

fn check_files(files: &[File], is_dir: impl Fn(&str) -> bool) -> Vec<String> {
    let text_of = |name: &str| files.iter().find(|file| file.name == name).map(|file| &file.text);
    let Some(releases) = text_of(releases::SOURCE).and_then(|text| Releases::parse(text)) else {
        return vec![format!("{}: cannot find the releases and `LAST`", releases::SOURCE)];
    };

    let constants = text_of(levels::SOURCE).map_or("", String::as_str);
    let mut findings = levels::check_constants(constants, &releases.last);
    findings.extend(releases.check_fixtures(is_dir));

    for file in files.iter().filter(|file| !is_about_the_past(&file.name)) {
        findings.extend(mentions::check(file, &releases));
        if file.name.ends_with(".rs") {
            findings.extend(levels::check_uses(file));
            findings.extend(previous::check(file, &releases));
            findings.extend(releases.check_uses(file));
        }
    }
    findings
}

fn is_about_the_past(name: &str) -> bool {
    MODULES_OF_THE_PAST.iter().any(|module| is_in_module(name, module))
        || FILES_OF_THE_PAST.iter().any(|(file, _)| *file == name)
}

/// Returns whether a Rust file is this module, or lies in a module or crate of that name.
fn is_in_module(name: &str, module: &str) -> bool {
    name.strip_suffix(".rs").is_some_and(|path| path.split('/').any(|part| part == module))
}

/// Returns the text of a line that is a comment.
fn comment_text(line: &str) -> Option<&str> {
    Some(line.trim().strip_prefix("//")?.trim_start_matches(['/', '!']).trim())
}

/// Returns the number with which a text begins.
fn leading_number(text: &str) -> Option<u32> {
    text.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}
