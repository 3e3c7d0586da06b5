//! Columns of text, aligned, three spaces apart.

/// Spaces between columns, as Docker's command line has them.
const GAP: usize = 3;

/// The maximum column width. A longer cell shifts the rest of its own line, and does not widen the
/// column.
const WIDTH_MAX: usize = 1_000;

/// Aligns rows of cells in columns, and escapes control characters. The last column is not padded.
pub fn align(lines: &[Vec<String>]) -> String {
    let lines: Vec<_> = lines.iter().map(tabbed).collect();
    align_tabbed(&lines)
}

/// Cells as one line for [`align_tabbed`].
pub(crate) fn tabbed(cells: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut line = String::new();
    for (column, cell) in cells.into_iter().enumerate() {
        line.extend((column > 0).then_some('\t'));
        super::escape::push_line(&mut line, cell.as_ref());
    }
    line
}

/// Aligns lines whose cells have tabs between them.
pub(crate) fn align_tabbed(lines: &[String]) -> String {
    let mut widths = Vec::new();
    for (column, cell) in lines.iter().flat_map(|line| line.split('\t').enumerate()) {
        widths.resize(widths.len().max(column + 1), 0);
        let width = cell.chars().count();
        if width <= WIDTH_MAX {
            widths[column] = widths[column].max(width);
        }
    }

    let mut text = String::new();
    for line in lines {
        let begin = text.len();
        for (cell, width) in line.split('\t').zip(&widths) {
            text.push_str(cell);
            let spaces = width.saturating_sub(cell.chars().count()) + GAP;
            text.extend(std::iter::repeat_n(' ', spaces));
        }
        text.truncate(begin + text[begin..].trim_end().len());
        text.push('\n');
    }
    text
}

/// A text on one line, cut to a number of characters with an ellipsis.
pub fn truncate(text: &str, chars_max: usize) -> String {
    let line = text.replace(['\n', '\r', '\t'], " ");
    if line.chars().count() <= chars_max {
        return line;
    }
    let kept: String = line.chars().take(chars_max.saturating_sub(1)).collect();
    format!("{}…", kept.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align_and_lines_have_no_trailing_space() {
        let row = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
        let text = align(&[row(["ID", "NAME", "ERROR"]), row(["ab12", "w", ""])]);
        assert_eq!(text, "ID     NAME   ERROR\nab12   w\n");
    }

    #[test]
    fn long_texts_are_cut_with_an_ellipsis() {
        assert_eq!(truncate("abcdef", 6), "abcdef");
        assert_eq!(truncate("abcdefg", 6), "abcde…");
        assert_eq!(truncate("a\nb", 6), "a b");
    }
}
