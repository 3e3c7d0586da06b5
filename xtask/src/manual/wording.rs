//! Rejects the expressions that `design/style.md` replaces, in pages, messages and comments.
//!
//! Help texts are checked through the command reference, which is generated from them.

use super::{File, literals, markdown};

/// Released column headings, which scripts may look for.
const RELEASED: [&str; 1] = ["NETWORK TROUBLE"];

/// The pages that users read.
const USER_PAGES: [&str; 3] = ["README.md", "docs/", "packaging/"];

/// Old expressions, separated by commas, and what to write instead. `*` stands for one word.
const RULES: [(&str, &str); 21] = [
    ("the tables, its tables, their tables", "cluster state"),
    ("lost majority, majority was lost", "quorum loss"),
    ("founds, founded, founder, found a cluster", "create"),
    ("go on, goes on, went on, going on", "continue"),
    ("pass on, passes on, passed on, passing on", "forward"),
    ("turn away, turns away, turned away, turns * away", "reject"),
    ("stopped in order, orderly", "graceful"),
    ("stand-in, stand-ins", "keep-alive process"),
    ("plain process, plain processes", "host process"),
    ("pretence, pretended", "simulated"),
    ("seal, seals, sealed, sealing, unseal, unsealed", "encrypt"),
    ("anew", "again, or rotate"),
    ("reaper, reaped", "garbage collection"),
    ("rehearse, rehearses, rehearsed, rehearsal", "dry run"),
    ("the way back", "downgrade, or roll back"),
    ("mend, mends, mended, way out", "fix"),
    ("troubles, a trouble, network trouble", "problem"),
    ("virtual address, virtual addresses", "virtual IP"),
    ("questions about names, ask for names", "DNS"),
    ("is no, are no", "is not a, or invalid"),
    ("another * than", "a different … from"),
];

/// Standard English that contains an old expression, and text that is part of a stored format.
const ALLOWED: &str = "there is no, there are no, is no longer, are no longer, is no more, \
                       is no larger, is no later, go on the, goes on the, \
                       swarmd sealed key";

/// Terms that are standard among developers, so comments and design pages may use them.
const DEVELOPER_TERMS: [&str; 8] =
    ["reaper", "reaped", "seal", "seals", "sealed", "sealing", "unseal", "unsealed"];

/// Returns a finding for each comment and each block of a design page with an old expression.
pub(super) fn check_internal(pages: &[File], sources: &[File]) -> Vec<String> {
    let is_design =
        |page: &&File| page.name.starts_with("design/") && page.name != "design/style.md";
    let pages = pages.iter().filter(is_design).map(|page| (page, markdown::blocks(&page.text)));
    let sources = sources.iter().map(|source| (source, comments(&source.text)));
    let mut findings = Vec::new();
    for (File { name, .. }, texts) in pages.chain(sources) {
        for (line, text) in texts {
            let old = old_expression(&text, &DEVELOPER_TERMS);
            findings.extend(
                old.map(|(old, new)| format!("{name}:{line}: write \"{new}\", not \"{old}\"")),
            );
        }
    }
    findings
}

/// Joins consecutive comment lines, and numbers each comment by its first line.
fn comments(source: &str) -> Vec<(usize, String)> {
    let lines = source.lines().map(|line| line.trim_start().strip_prefix("//"));
    let lines: Vec<_> = (1..).zip(lines).collect();
    let blocks = lines.split(|(_, comment)| comment.is_none());
    let join = |block: &[(usize, Option<&str>)]| {
        let texts = block.iter().filter_map(|(_, text)| *text);
        Some((block.first()?.0, texts.map(|text| text.trim_start_matches(['/', '!'])).collect()))
    };
    blocks.filter_map(join).collect()
}

/// Returns a finding for each text with an old expression.
pub(super) fn check(pages: &[File], sources: &[File]) -> Vec<String> {
    let is_for_users = |page: &&File| USER_PAGES.iter().any(|start| page.name.starts_with(start));
    let pages = pages.iter().filter(is_for_users);
    let pages = pages.map(|page| (page, markdown::blocks(&page.text)));
    let sources = sources.iter().map(|source| (source, literals::of(source)));
    let mut findings = Vec::new();
    for (File { name, .. }, texts) in pages.chain(sources) {
        // A literal of one word is a name or a key, not a message.
        for (line, text) in texts.iter().filter(|(_, text)| text.contains(' ')) {
            let old = old_expression(text, &[]).filter(|_| !RELEASED.contains(&text.as_str()));
            findings.extend(old.map(|(old, new)| {
                format!(
                    "{name}:{line}: write \"{new}\", not \"{old}\" (design/style.md), in: {text}"
                )
            }));
        }
    }
    findings
}

/// The first old expression in a text, and its replacement.
fn old_expression(text: &str, also_allowed: &[&str]) -> Option<(&'static str, &'static str)> {
    let prose = markdown::without_code(text).to_lowercase();
    let mut words = words(&prose);
    for allowed in ALLOWED.split(", ").chain(also_allowed.iter().copied()) {
        while let Some(at) = position(&words, allowed) {
            words[at..at + allowed.split(' ').count()].fill("");
        }
    }
    RULES.iter().find_map(|(expressions, new)| {
        let mut expressions = expressions.split(", ");
        let old = expressions.find(|old| position(&words, old).is_some())?;
        Some((old, *new))
    })
}

/// Splits prose into words. Punctuation leaves an empty word, so that no expression spans it, and
/// names such as `swarmd-stand-in` or `page.md#sealing` stay whole.
fn words(prose: &str) -> Vec<&str> {
    let mut words = Vec::new();
    for token in prose.split_whitespace() {
        let token = token.trim_start_matches(['(', '[', '*', '"']);
        let word = token.split("](").next().unwrap_or(token);
        let word = word.trim_end_matches(['.', ',', ';', ':', '!', '?', ')', '*', '"']);
        words.push(word);
        if word.len() < token.len() {
            words.push("");
        }
    }
    words
}

fn position(words: &[&str], expression: &str) -> Option<usize> {
    let pattern: Vec<_> = expression.split(' ').collect();
    let fits =
        |(wanted, word): (&&str, &&str)| wanted == word || *wanted == "*" && !word.is_empty();
    let mut windows = words.windows(pattern.len());
    windows.position(|window| pattern.iter().zip(window).all(fits))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manual::file;

    #[test]
    fn comments_are_checked_across_lines() {
        let source =
            "/// The reaper. There\n/// is no other.\nfn a() {}\n// Reads the\n// tables.\n";
        let findings = check_internal(&[], &[file("a.rs", source)]);
        assert_eq!(findings, [r#"a.rs:4: write "cluster state", not "the tables""#]);
    }

    #[test]
    fn old_expressions_are_found_in_any_case_and_markup() {
        for (text, old) in [
            ("Go on where this machine was", "go on"),
            ("the log is [sealed](encryption.md).", "sealed"),
            ("it keeps **the tables**, always", "the tables"),
            ("this is no unlock key", "is no"),
            ("there is no key, and {text:?} is no port", "is no"),
            ("it has another key than the leader", "another * than"),
        ] {
            assert_eq!(old_expression(text, &[]).map(|(old, _)| old), Some(old));
        }
    }

    #[test]
    fn standard_english_and_names_pass() {
        for text in [
            "There is no leader, and the key is no longer valid.",
            "The flag goes on the command line.",
            "See Troubleshooting; we recommend it.",
            "Let it go. On failure, retry.",
            "The process swarmd-stand-in prints `the log is sealed`.",
            "See [the cost](performance.md#sealing).",
            "Try another node, rather than waiting.",
        ] {
            assert_eq!(old_expression(text, &[]), None, "{text}");
        }
    }

    #[test]
    fn pages_for_users_are_checked_across_lines_but_not_in_code_blocks() {
        let text = "```\nsealed with a key\n```\n\nThe task goes\non running.\n";
        let pages = [file("docs/a.md", text), file("design/a.md", text)];
        let findings = check(&pages, &[]);
        let expected = "docs/a.md:5: write \"continue\", not \"goes on\" (design/style.md), \
                        in: The task goes on running.";
        assert_eq!(findings, [expected]);
    }

    #[test]
    fn messages_are_checked_but_not_names_or_released_headings() {
        let code = r#"f("NETWORK TROUBLE"); f("the node goes on alone"); f("stand-in");"#;
        let findings = check(&[], &[file("cmd/swarmd/src/a.rs", code)]);
        assert_eq!(findings.len(), 1);
        assert!(findings[0].ends_with("in: the node goes on alone"));
    }
}
