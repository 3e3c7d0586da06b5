//! The generated blocks of a page. Each lies between `<!-- bench NAME -->` and `<!-- end -->`.

const END: &str = "<!-- end -->";

/// Replaces the content of a block. Returns `None` if the page does not have that block.
pub(super) fn with_block(page: &str, name: &str, content: &str) -> Option<String> {
    let start = format!("<!-- bench {name} -->\n");
    let (before, rest) = page.split_once(&start)?;
    let (_, after) = rest.split_once(END)?;
    Some(format!("{before}{start}\n{content}\n{END}{after}"))
}

/// Returns the names of a page's complete blocks.
#[cfg(test)]
pub(super) fn blocks(page: &str) -> Vec<&str> {
    let blocks = page.split("<!-- bench ").skip(1);
    let complete = blocks.filter(|block| block.contains(END));
    complete.filter_map(|block| Some(block.split_once(" -->\n")?.0)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_block_changes() {
        let page = "<!-- bench ab -->\n1\n<!-- end -->\nx\n<!-- bench a -->\n2\n<!-- end -->\ny\n";
        let expected = page.replace("\n2\n", "\n\nnew\n\n");
        assert_eq!(with_block(page, "a", "new\n"), Some(expected));
        assert_eq!(with_block(page, "b", "new\n"), None);
    }
}
