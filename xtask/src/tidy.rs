//! The checks and their budgets. Every finding is one line: `path:line: what is wrong`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use crate::proto::GENERATED;
use crate::rings;
use crate::soak;
use crate::source::Source;
use crate::workspace::root;

/// Longest line, in columns.
const LINE_COLUMNS_MAX: usize = 100;

/// The most lines of code in a file. Tests, comments and blank lines do not count.
const FILE_LINES_MAX: usize = 800;

/// Words that may not stand in the code, with the reason.
const BANNED: [(&str, &str); 6] = [
    ("async_trait", "use native async methods, which compile several times faster"),
    ("TODO", "say it in the README's limits instead"),
    ("FIXME", "mend it"),
    ("XXX", "mend it"),
    ("#[allow(", "use #[expect(lint, reason = \"…\")]"),
    ("std::thread::sleep(", "wait for a condition with a deadline"),
];

/// Files that may break one rule. The list only shrinks.
const EXCEPTIONS: [(&str, &str); 1] = [("xtask/src/tidy.rs", "banned words are named here")];

/// The code of the commands, which waits only through `manager_client::wait::Wait`.
const CLIENTS: [&str; 2] = ["cmd/swarmctl/src/", "crates/client/"];

/// The clients' code that may sleep: the waits themselves, and the console, which is a server.
const MAY_SLEEP: [&str; 2] =
    ["crates/client/manager-client/src/wait/", "crates/client/web-console/"];

/// Checks the whole workspace.
pub(crate) fn run() -> ExitCode {
    let root = root();
    let mut findings = rings::check();
    findings.extend(crate::shared_build::check());
    findings.extend(crate::manual::check(&root));
    findings.extend(crate::expiry::check(&root));
    for path in rust_files(&root) {
        let name = path.strip_prefix(&root).unwrap_or(&path).display().to_string();
        let Ok(text) = std::fs::read_to_string(&path) else {
            findings.push(format!("{name}: cannot be read"));
            continue;
        };
        let source = Source::new(&text, &name);
        check_file(&name, &source, &mut findings);
        findings.extend(check_waits(&name, &source));
    }
    report(findings)
}

fn report(mut findings: Vec<String>) -> ExitCode {
    findings.sort();
    for finding in &findings {
        println!("{finding}");
    }
    if findings.is_empty() {
        println!("tidy: everything in order");
        return ExitCode::SUCCESS;
    }
    println!("tidy: {} findings", findings.len());
    ExitCode::FAILURE
}

fn check_file(name: &str, source: &Source<'_>, findings: &mut Vec<String>) {
    if !source.opens_with_doc() {
        findings.push(format!("{name}:1: does not open with `//!`"));
    }
    let lines = source.code().count();
    if lines > FILE_LINES_MAX {
        findings.push(format!("{name}: {lines} lines of code, at most {FILE_LINES_MAX}"));
    }
    let excused = EXCEPTIONS.iter().any(|(path, _)| *path == name);
    for (number, line) in source.lines() {
        if line.chars().count() > LINE_COLUMNS_MAX && !line.contains("http") {
            findings.push(format!("{name}:{number}: longer than {LINE_COLUMNS_MAX} columns"));
        }
        if line.ends_with(' ') || line.ends_with('\t') {
            findings.push(format!("{name}:{number}: blank at the end of the line"));
        }
        if let Some(finding) = soak::check_ignore(line) {
            findings.push(format!("{name}:{number}: {finding}"));
        }
        for (word, advice) in BANNED.iter().filter(|(word, _)| !excused && line.contains(word)) {
            findings.push(format!("{name}:{number}: {word}: {advice}"));
        }
    }
}

/// Finds a client that sleeps by itself, and so has its own idea of an outage and its exit code.
fn check_waits(name: &str, source: &Source<'_>) -> Option<String> {
    let is_in = |dirs: &[&str]| dirs.iter().any(|dir| name.starts_with(dir));
    if !is_in(&CLIENTS) || is_in(&MAY_SLEEP) {
        return None;
    }

    let sleeps = |line: &str| line.contains("sleep(") || line.contains("sleep_until(");
    let mut lines = source.lines().take(source.lines_without_tests());
    let (number, _) = lines.find(|(_, line)| sleeps(line))?;
    Some(format!("{name}:{number}: a client waits with `manager_client::wait::Wait`"))
}

/// The source files of all crates that are written by hand.
pub(crate) fn rust_files(root: &Path) -> Vec<PathBuf> {
    let dirs = ["crates", "cmd", "integration", "xtask"].map(|dir| root.join(dir));
    let mut files = files_below(&dirs, "rs");
    files.retain(|file| !GENERATED.iter().any(|dir| file.starts_with(root.join(dir))));
    files
}

/// The files of one extension below some folders, in the order of their paths.
pub(crate) fn files_below(dirs: &[PathBuf], extension: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut open = dirs.to_vec();
    while let Some(dir) = open.pop() {
        let Ok(entries) = std::fs::read_dir(&dir) else {
            continue;
        };
        for path in entries.flatten().map(|e| e.path()) {
            if path.is_dir() {
                open.push(path);
            } else if path.extension().is_some_and(|e| e == extension) {
                files.push(path);
            }
        }
    }
    files.sort();
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_waits_of_a_client_may_sleep() {
        let check = |name: &str, text: &str| check_waits(name, &Source::new(text, name));
        let polls = "loop {\n    sleep(PERIOD).await;\n}";

        assert!(check("cmd/swarmctl/src/git.rs", polls).is_some_and(|found| found.contains(":2:")));
        assert_eq!(check("crates/client/manager-client/src/wait/patience.rs", polls), None);
        assert_eq!(check("crates/shell/agent/src/session.rs", polls), None);
        let in_test = format!("#[cfg(test)]\nmod tests {{\n{polls}\n}}");
        assert_eq!(check("cmd/swarmctl/src/git.rs", &in_test), None);
    }
}
