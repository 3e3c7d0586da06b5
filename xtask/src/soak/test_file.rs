//! Splits a file of tests into its tests and the code that they share, so that a change to one
//! test concerns no other.
//!
//! It relies on the layout that rustfmt gives. Whatever it does not recognize as a test counts as
//! shared, which at worst repeats too much.

use std::collections::{BTreeMap, BTreeSet};

use sha2::{Digest, Sha256};

/// What a file contributes to the fingerprints of tests.
#[derive(Debug, Default)]
pub(super) struct TestFile {
    /// The hash of everything but its tests.
    pub(super) shared: String,
    /// The hash of each test, by the name of its function.
    pub(super) tests: BTreeMap<String, String>,
    /// The names that follow `crate::` or `super::`, some of which are modules.
    pub(super) used_modules: BTreeSet<String>,
    /// Whether it imports from the crate in a way that hides the modules' names.
    pub(super) uses_any_module: bool,
    /// The words with a dot, some of which are the names of scripts and pages.
    pub(super) mentioned_files: BTreeSet<String>,
}

impl TestFile {
    pub(super) fn parse(text: &str) -> Self {
        let lines: Vec<_> = text.lines().collect();
        let mut shared = Vec::new();
        let mut tests = BTreeMap::new();

        let mut rest = &lines[..];
        while let Some(line) = rest.first() {
            // A test that is named twice may be called by another one.
            let test = leading_test(rest).filter(|test| text.matches(test.name).count() == 1);
            if let Some(LeadingTest { name, length }) = test {
                tests.insert(name.to_owned(), hash(&rest[..length].join("\n")));
                rest = &rest[length..];
                continue;
            }

            // A new module concerns only the files that use it.
            if !(line.starts_with("mod ") && line.ends_with(';')) {
                shared.push(*line);
            }
            rest = &rest[1..];
        }

        Self {
            shared: hash(&shared.join("\n")),
            tests,
            used_modules: used_modules(text),
            uses_any_module: text.contains("crate::{") || text.contains("crate::*"),
            mentioned_files: mentioned_files(text),
        }
    }
}

struct LeadingTest<'a> {
    name: &'a str,
    /// Its number of lines, with the blank lines, comments and attributes before it.
    length: usize,
}

/// Returns the test that these lines begin with, if they do.
fn leading_test<'a>(lines: &[&'a str]) -> Option<LeadingTest<'a>> {
    let is_preamble =
        |line: &str| line.is_empty() || line.starts_with("///") || line.starts_with("#[");
    let start = lines.iter().position(|line| !is_preamble(line))?;
    let is_test_attribute = |line: &&str| *line == "#[test]" || line.starts_with("#[tokio::test");
    if !lines[..start].iter().any(is_test_attribute) {
        return None;
    }

    let signature = lines[start].trim_start_matches("async ").strip_prefix("fn ")?;
    let (name, _) = signature.split_once('(')?;
    let further_lines = if signature.ends_with('}') {
        0
    } else {
        lines[start..].iter().position(|line| line.starts_with('}'))?
    };
    Some(LeadingTest { name, length: start + further_lines + 1 })
}

fn used_modules(text: &str) -> BTreeSet<String> {
    let paths = ["crate::", "super::"].into_iter().flat_map(|start| text.split(start).skip(1));
    let names =
        paths.filter_map(|path| path.split(|c: char| !c.is_alphanumeric() && c != '_').next());
    names.map(str::to_owned).collect()
}

fn mentioned_files(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | '-' | '.'));
    words.filter(|word| word.contains('.')).map(str::to_owned).collect()
}

/// Returns a hash that is short enough to leave the record readable.
pub(super) fn hash(text: &str) -> String {
    hex::encode(&Sha256::digest(text)[..6])
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"use crate::support::SOON;

/// A comment.
#[test]
#[ignore = "soak: slow"]
fn first() -> Result<()>
{
    run("load.py", "one");
}

#[test]
fn short() {}

fn helper() {
    super::managers::write("two");
}

#[tokio::test]
async fn last() {
    let json = "{
}";
    three();
}

#[test]
fn called() {
    four();
}

fn caller() {
    called();
}
"#;

    /// Returns the parts whose hashes an edit changes.
    fn changed_parts(old: &str, new: &str) -> Vec<String> {
        let before = TestFile::parse(FILE);
        let after = TestFile::parse(&FILE.replace(old, new));

        let changed =
            after.tests.iter().filter(|(name, hash)| before.tests.get(*name) != Some(hash));
        let mut parts: Vec<_> = changed.map(|(name, _)| name.clone()).collect();
        if before.shared != after.shared {
            parts.push("shared".to_owned());
        }
        parts
    }

    #[test]
    fn an_edit_within_a_test_changes_only_that_test() {
        assert_eq!(changed_parts("one", "1"), ["first"]);
        assert_eq!(changed_parts("slow", "long"), ["first"]);
        assert_eq!(changed_parts("short() {}", "short() { a() }"), ["short"]);
        assert_eq!(
            changed_parts("\nfn helper", "\n#[test]\nfn added() {}\n\nfn helper"),
            ["added"]
        );
        assert_eq!(changed_parts("use crate", "mod added;\nuse crate"), [""; 0]);
    }

    #[test]
    fn every_other_edit_changes_the_shared_code() {
        for old in ["SOON", "two", "three", "four"] {
            assert_eq!(changed_parts(old, "other"), ["shared"], "{old}");
        }
    }

    #[test]
    fn modules_and_files_are_found_by_their_names() {
        let file = TestFile::parse(FILE);
        assert_eq!(Vec::from_iter(file.used_modules), ["managers", "support"]);
        assert!(file.mentioned_files.contains("load.py") && !file.uses_any_module);
        assert!(TestFile::parse("use crate::{a, b};").uses_any_module);
    }
}
