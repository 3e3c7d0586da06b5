//! Only a comment about stored data names a release or a level before the last release's.

use super::releases::Releases;
use super::{comment_text, leading_number};
use crate::manual::File;

/// Begins a paragraph that explains a stored form. It is needed as long as the form can be read.
pub(super) const STORED_BY: &str = "Stored by";

/// Words in a line that show that its version or level belongs to something else.
const FOREIGN_SUBJECTS: [&str; 3] = ["cdiVersion", "compression level", "zstd level"];

/// Finds the releases and levels that a file should have forgotten.
pub(super) fn check(file: &File, releases: &Releases) -> Vec<String> {
    let lines: Vec<&str> = file.text.lines().collect();
    let mut findings = Vec::new();
    let mut paragraph = None;

    for (index, line) in lines.iter().enumerate() {
        let comment = comment_text(line).filter(|text| !text.is_empty());
        paragraph = comment.map(|text| paragraph.unwrap_or(text));
        if paragraph.is_some_and(|first_line: &str| first_line.starts_with(STORED_BY))
            || FOREIGN_SUBJECTS.iter().any(|subject| line.contains(subject))
        {
            continue;
        }

        let next = lines.get(index + 1).map_or("", |next| comment_text(next).unwrap_or(next));
        let release = releases.earlier().find(|release| names_version(line, &release.version));
        let level = levels_in(line, next).find(|level| (1..releases.last.level).contains(level));
        let named = match (release, level) {
            (Some(release), _) => format!("release {}", release.version),
            (None, Some(level)) => format!("level {level}"),
            (None, None) => continue,
        };
        findings.push(format!(
            "{}:{}: names {named}; delete what serves it, or begin a comment about its data with \
             \"{STORED_BY}\"",
            file.name,
            index + 1
        ));
    }
    findings
}

/// Returns whether a version stands in a line, other than as part of an address or a longer number.
fn names_version(line: &str, version: &str) -> bool {
    let mut numbers = line.split(|c: char| !c.is_ascii_digit() && c != '.');
    numbers.any(|number| number.trim_end_matches('.') == version)
}

/// Returns the numbers that follow the word "level" in a line, also after its end.
fn levels_in(line: &str, next: &str) -> impl Iterator<Item = u32> {
    let mut words: Vec<_> = line.trim_suffix("\\").split_whitespace().collect();
    words.extend(next.split_whitespace().next());

    let is_level = |word: &str| {
        let word = word.trim_start_matches(|c: char| !c.is_alphanumeric()).to_lowercase();
        ["level", "levels", "feature-level"].contains(&word.as_str())
    };
    let levels = words.windows(2).filter(|pair| is_level(pair[0]));
    Vec::from_iter(levels.filter_map(|pair| leading_number(pair[1]))).into_iter()
}
