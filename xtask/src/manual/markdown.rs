//! The parts of a Markdown page that the checks need: prose, headings, links and table rows.

use std::collections::BTreeSet;

/// The numbered lines outside of fenced code blocks. A code block becomes empty lines.
pub(super) fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut in_block = false;
    text.lines().zip(1..).map(move |(line, number)| {
        let is_fence = line.trim_start().starts_with("```");
        in_block ^= is_fence;
        (number, if in_block || is_fence { "" } else { line })
    })
}

/// Paragraphs, headings, list items and table rows, each with the number of its first line.
pub(super) fn blocks(text: &str) -> Vec<(usize, String)> {
    let mut blocks: Vec<(usize, String)> = Vec::new();
    let mut is_open = false;
    for (number, line) in lines(text) {
        let line = line.trim();
        let starts_block = line.starts_with(['|', '#']) || line.starts_with("- ");
        match blocks.last_mut() {
            _ if line.is_empty() => {}
            Some((_, block)) if is_open && !starts_block => {
                block.push(' ');
                block.push_str(line);
            }
            _ => blocks.push((number, line.to_owned())),
        }
        is_open = !line.is_empty() && !line.starts_with('#');
    }
    blocks
}

/// The text with each code span replaced by one neutral word.
pub(super) fn without_code(text: &str) -> String {
    let prose: Vec<_> = text.split('`').step_by(2).collect();
    prose.join("code")
}

/// The targets of the inline links in a block.
pub(super) fn link_targets(block: &str) -> Vec<String> {
    let prose = without_code(block);
    let rests = prose.split("](").skip(1);
    let targets = rests.filter_map(|rest| rest.split([')', ' ']).next());
    targets.map(str::to_owned).collect()
}

/// The anchors of a page's headings, as GitHub generates them.
pub(super) fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for (_, line) in lines(text).filter(|(_, line)| line.starts_with('#')) {
        let title = line.trim_start_matches('#').trim().to_lowercase();
        let is_kept = |c: &char| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_');
        let slug = title.chars().filter(is_kept).collect::<String>();
        let slug = slug.replace(' ', "-");
        let mut anchor = slug.clone();
        let mut repeats = 0;
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

/// The cells of the table rows under a heading, without header rows. An empty heading means the
/// whole page.
pub(super) fn rows<'a>(text: &'a str, heading: &str) -> Vec<Vec<&'a str>> {
    let mut rows = Vec::new();
    let mut current = "";
    for (_, line) in lines(text) {
        if line.starts_with('#') {
            current = line.trim_start_matches('#').trim();
        } else if !heading.is_empty() && current != heading {
            continue;
        } else if line.starts_with("|-") {
            rows.pop();
        } else if let Some(cells) = line.strip_prefix('|') {
            rows.push(cells.split('|').map(str::trim).collect());
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapped_lines_form_one_block_and_code_blocks_are_left_out() {
        let text = "# Title\none\ntwo\n\n  ```sh\n# comment\n  ```\n- a\n  b\n- c\n| d |\n";
        let expected = [(1, "# Title"), (2, "one two"), (8, "- a b"), (10, "- c"), (11, "| d |")];
        assert_eq!(blocks(text), expected.map(|(n, s)| (n, s.to_owned())));
    }

    #[test]
    fn anchors_drop_punctuation_and_number_repeats() {
        let text = "# In dockerd's place\n## DNS (`web.1`)\n## Limits\n## Limits\n```\n# no\n```";
        let expected = ["dns-web1", "in-dockerds-place", "limits", "limits-1"];
        assert_eq!(anchors(text), expected.map(str::to_owned).into());
    }

    #[test]
    fn rows_are_those_of_one_section_without_the_header() {
        let text = "## A\n| x | y |\n|---|---|\n| 1 | 2 |\n## B\n| z |\n|---|\n| 3 |\n";
        assert_eq!(rows(text, "A"), [["1", "2", ""]]);
        assert_eq!(rows(text, "").len(), 2);
    }
}
