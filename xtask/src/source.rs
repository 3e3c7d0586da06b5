//! Splits a source file into code, comments and tests.

/// A source file.
pub(crate) struct Source<'a> {
    text: &'a str,
    is_test: bool,
}

impl<'a> Source<'a> {
    /// Wraps the text of a file. The path determines whether it is a test file.
    pub(crate) fn new(text: &'a str, path: &str) -> Self {
        let is_test = path.contains("/tests/") || path.ends_with("tests.rs");
        Self { text, is_test }
    }

    /// Returns whether the file starts with a module doc comment.
    pub(crate) fn opens_with_doc(&self) -> bool {
        self.text.starts_with("//!")
    }

    /// Lines with their numbers.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (usize, &'a str)> {
        self.text.lines().enumerate().map(|(i, line)| (i + 1, line))
    }

    /// Returns the lines before the test module, or none for a test file.
    fn body(&self) -> impl Iterator<Item = &'a str> {
        let stop = if self.is_test { 0 } else { self.first_test_line() };
        self.text.lines().take(stop)
    }

    /// Returns the line where an inline test module begins. A `mod tests;` declaration is ignored.
    fn first_test_line(&self) -> usize {
        let lines: Vec<_> = self.text.lines().collect();
        let begins = |i: &usize| {
            let next = lines.get(i + 1).copied().unwrap_or_default();
            lines[*i] == "#[cfg(test)]" && next.starts_with("mod ") && next.ends_with('{')
        };
        (0..lines.len()).find(begins).unwrap_or(lines.len())
    }

    /// Returns the number of lines outside tests.
    pub(crate) fn lines_without_tests(&self) -> usize {
        self.body().count()
    }

    /// Returns the lines outside tests that are neither blank nor comments.
    pub(crate) fn code(&self) -> impl Iterator<Item = &'a str> {
        let code = |line: &&str| {
            let line = line.trim();
            !line.is_empty() && !line.starts_with("//")
        };
        self.body().filter(code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str =
        "//! Doc.\n\nfn a() {}\n// why\n#[cfg(test)]\nmod tests {\n    fn b() {}\n}\n";

    #[test]
    fn tests_and_comments_are_not_counted_as_code() {
        let source = Source::new(FILE, "crates/a/src/lib.rs");
        assert!(source.opens_with_doc());
        assert_eq!(source.lines_without_tests(), 4);
        assert_eq!(source.code().count(), 1);
    }

    #[test]
    fn a_file_of_tests_counts_nothing() {
        assert_eq!(Source::new(FILE, "crates/a/tests/all.rs").code().count(), 0);
        assert_eq!(Source::new(FILE, "crates/a/src/x/tests.rs").code().count(), 0);
    }
}
