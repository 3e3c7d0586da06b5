//! Checks that every relative link leads to a file, and every anchor to a heading.

use super::{File, markdown};

/// Returns the broken links. `exists` tells whether a path of the workspace exists.
pub(super) fn check(pages: &[File], exists: impl Fn(&str) -> bool) -> Vec<String> {
    let mut findings = Vec::new();
    for page in pages {
        for (line, block) in markdown::blocks(&page.text) {
            for target in markdown::link_targets(&block) {
                if let Some(problem) = problem(pages, &exists, &page.name, &target) {
                    let name = &page.name;
                    findings.push(format!("{name}:{line}: broken link {target}: {problem}"));
                }
            }
        }
    }
    findings
}

fn problem(
    pages: &[File],
    exists: impl Fn(&str) -> bool,
    from: &str,
    target: &str,
) -> Option<&'static str> {
    if target.contains("://") || target.starts_with("mailto:") {
        return None;
    }
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let Some(name) = resolve(from, path) else {
        return Some("it leaves the repository");
    };
    match pages.iter().find(|page| page.name == name) {
        Some(page) if anchor.is_empty() || markdown::anchors(&page.text).contains(anchor) => None,
        Some(_) => Some("no such heading"),
        None => (!exists(&name)).then_some("no such file"),
    }
}

/// The path, relative to the workspace, that a link in the page `from` names.
fn resolve(from: &str, path: &str) -> Option<String> {
    if path.is_empty() {
        return Some(from.to_owned());
    }
    let mut parts: Vec<_> = from.split('/').collect();
    parts.pop();
    for part in path.split('/') {
        match part {
            "." | "" => {}
            ".." => drop(parts.pop()?),
            _ => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manual::file;

    fn findings(text: &str) -> Vec<String> {
        let pages = [file("docs/a.md", text), file("README.md", "## Limits")];
        check(&pages, |name| name == "LICENSE")
    }

    #[test]
    fn links_to_files_headings_and_other_sites_pass() {
        let text = "# Top\n[a](#top) [b](../README.md#limits) [c](./../LICENSE \"title\")\n\
                    [d](https://example.com/x) `[e](code)`\n```\n[f](block)\n```";
        assert_eq!(findings(text), [""; 0]);
    }

    #[test]
    fn each_kind_of_broken_link_is_reported_with_its_line() {
        let text = "[a](README.md)\n\n[`b`](../README.md#limit)\n\n[c\nd](#top)\n\n[e](../../x)";
        let expected = [
            "docs/a.md:1: broken link README.md: no such file",
            "docs/a.md:3: broken link ../README.md#limit: no such heading",
            "docs/a.md:5: broken link #top: no such heading",
            "docs/a.md:8: broken link ../../x: it leaves the repository",
        ];
        assert_eq!(findings(text), expected);
    }
}
