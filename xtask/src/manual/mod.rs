//! The checks of `tidy` for what users read: wording, links, and the facts in the reference pages.

mod facts;
mod features;
mod links;
mod literals;
mod markdown;
mod wording;

use std::path::{Path, PathBuf};

use crate::tidy::files_below;
use crate::workspace::Workspace;

/// A text file, with its path relative to the workspace.
pub(crate) struct File {
    pub(crate) name: String,
    pub(crate) text: String,
}

/// Runs all checks and returns their findings.
pub(crate) fn check(root: &Path) -> Vec<String> {
    let mut findings = Vec::new();
    let pages = read(root, markdown_files(root), &mut findings);
    let sources = read(root, crate::tidy::rust_files(root), &mut findings);
    findings.extend(links::check(&pages, |name| root.join(name).exists()));
    findings.extend(facts::check(&pages, &sources));
    findings.extend(wording::check(&pages, &sources));
    findings.extend(wording::check_internal(&pages, &sources));
    match Workspace::load() {
        Ok(all) => findings.extend(features::check(&pages, &all, |path| root.join(path).exists())),
        Err(error) => findings.push(format!("{error:#}")),
    }
    findings
}

fn markdown_files(root: &Path) -> Vec<PathBuf> {
    let dirs = ["docs", "design", "packaging", "crates", "integration", "changelog"];
    let mut files = files_below(&dirs.map(|dir| root.join(dir)), "md");
    let top = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"];
    files.extend(top.map(|name| root.join(name)));
    files
}

/// Reads text files, and adds a finding for each one that cannot be read.
pub(crate) fn read(root: &Path, paths: Vec<PathBuf>, findings: &mut Vec<String>) -> Vec<File> {
    let mut files = Vec::new();
    for path in paths {
        let relative = path.strip_prefix(root).unwrap_or(&path);
        let name = relative.display().to_string();
        match std::fs::read_to_string(&path) {
            Ok(text) => files.push(File { name, text }),
            Err(error) => findings.push(format!("{name}: cannot be read: {error}")),
        }
    }
    files
}

#[cfg(test)]
pub(crate) fn file(name: &str, text: &str) -> File {
    File { name: name.to_owned(), text: text.to_owned() }
}
