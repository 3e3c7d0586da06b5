//! Checks that a test quotes every command that a message in the product's sources suggests.

use std::ops::Range;
use std::path::Path;

use anyhow::Result;

use super::commands_in;

/// A string literal.
struct Literal {
    file: String,
    text: String,
    /// Whether it is the argument of [`super::advice`].
    is_quote: bool,
}

/// Parses a literal from after its opening quote. Returns its text and the remaining code.
fn unescape(mut code: &str) -> (String, &str) {
    let mut text = String::new();
    while let Some(at) = code.find(['"', '\\']) {
        text.push_str(&code[..at]);
        let mut rest = code[at..].chars();
        match (rest.next(), rest.next()) {
            (Some('"'), _) => return (text, &code[at + 1..]),
            (_, Some('\n')) => rest = rest.as_str().trim_start().chars(),
            (_, Some('n')) => text.push('\n'),
            (_, other) => text.extend(other),
        }
        code = rest.as_str();
    }
    (text, "")
}

fn literals(file: &str, mut code: &str) -> Vec<Literal> {
    let mut found = Vec::new();
    while let Some(at) = code.find(['"', '/', '\'']) {
        let (before, rest) = code.split_at(at);
        let behind = |end| rest[1..].split_once(end).map_or("", |(_, behind)| behind);
        code = match rest.as_bytes() {
            [b'/', b'/', ..] => behind("\n"),
            [b'\'', b'"', b'\'', ..] | [b'\'', b'\\', b'"', ..] => &rest[3..],
            [b'"', ..] if before.ends_with("r#") => behind("\"#"),
            [b'"', ..] => {
                let (text, behind) = unescape(&rest[1..]);
                found.push(Literal {
                    file: file.to_owned(),
                    text,
                    is_quote: before.trim_end().ends_with("advice("),
                });
                behind
            }
            _ => &rest[1..],
        };
    }
    found
}

/// Collects the string literals under a directory, except those in unit tests.
fn collect(path: &Path) -> Result<Vec<Literal>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(path)? {
        let path = entry?.path();
        if path.ends_with("tests") || path.ends_with("tests.rs") {
            continue;
        }
        if path.is_dir() {
            found.extend(collect(&path)?);
        } else if path.extension().is_some_and(|kind| kind == "rs") {
            let text = std::fs::read_to_string(&path)?;
            let code = text.split("\nmod tests {").next().unwrap_or_default();
            found.extend(literals(&path.display().to_string(), code));
        }
    }
    Ok(found)
}

/// Reports quotes that do not match exactly one message, and commands that no quote covers.
fn findings(messages: &[Literal], quotes: &[&str]) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut quoted: Vec<(&str, Range<usize>)> = Vec::new();
    for quote in quotes {
        let texts = messages.iter().map(|message| message.text.as_str());
        let mut sources: Vec<_> = texts.filter(|text| text.contains(quote)).collect();
        if sources.contains(quote) {
            sources = vec![quote];
        }
        match sources[..] {
            [text] => quoted.extend(text.find(quote).map(|at| (text, at..at + quote.len()))),
            _ => wrong.push(format!("{quote:?} must be of one sentence: {sources:?}")),
        }
    }
    for Literal { file, text, .. } in messages {
        for command in commands_in(text) {
            let covers = |(of, part): &(&str, Range<usize>)| {
                of == text && part.start <= command.start && command.end <= part.end
            };
            if !quoted.iter().any(covers) {
                let command = &text[command.clone()];
                wrong.push(format!("{file}: no test runs {command:?} of {text:?}"));
            }
        }
    }
    wrong
}

#[test]
fn every_suggested_command_is_run_by_a_test() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut messages = Vec::new();
    for folder in ["crates", "cmd/swarmd", "cmd/swarmctl"] {
        messages.extend(collect(&root.join(folder))?);
    }
    messages.retain(|message| !commands_in(&message.text).is_empty());
    let mut tests = collect(&root.join("integration/tests/loopback"))?;
    tests.extend(collect(&root.join("integration/tests/rig"))?);
    let quotes = tests.iter().filter(|literal| literal.is_quote);
    let quotes: Vec<_> = quotes.map(|quote| quote.text.as_str()).collect();
    let wrong = findings(&messages, &quotes).join("\n");
    assert!(wrong.is_empty(), "see `advice` in advice.rs:\n{wrong}");

    // A new message is detected even if a covered message has the same command.
    messages.extend(literals("new.rs", "f('\"', \"go; `swarmd \\\n   run` helps\")"));
    assert_eq!(findings(&messages, &quotes).len(), 1);
    Ok(())
}
