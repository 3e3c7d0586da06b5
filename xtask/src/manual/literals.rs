//! Finds the string literals in the source of the released programs.

use super::File;
use crate::source::Source;

/// Where the released programs come from.
const PRODUCT: [&str; 3] = ["crates/", "cmd/swarmd/", "cmd/swarmctl/"];

/// Parts of paths below them that only tests and benchmarks use.
const TEST_SUPPORT: [&str; 8] = [
    "crates/sim/",
    "/invariants/",
    "/linearizability/",
    "/examples/",
    "/benches/",
    "/testing",
    "/testgen",
    "/conformance",
];

/// Code that is followed by a message for developers.
const FOR_DEVELOPERS: [&str; 6] =
    ["assert!", "assert_eq!", "assert_ne!", "unreachable!", "panic!", "expect("];

/// The numbered literals of a file that users may see, with their whitespace normalized.
pub(super) fn of(file: &File) -> Vec<(usize, String)> {
    let is_product = PRODUCT.iter().any(|dir| file.name.starts_with(dir))
        && !TEST_SUPPORT.iter().any(|part| file.name.contains(part));
    if !is_product {
        return Vec::new();
    }
    let lines = Source::new(&file.text, &file.name).lines_without_tests();
    let code: String = file.text.split_inclusive('\n').take(lines).collect();
    scan(&code)
}

fn scan(code: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    // The code of the current statement so far, without comments and literals.
    let mut statement = String::new();
    let mut rest = code;
    while let Some(next) = rest.chars().next() {
        if let Some((text, after)) = literal(rest) {
            if !FOR_DEVELOPERS.iter().any(|call| statement.contains(call)) {
                let line = code[..code.len() - rest.len()].matches('\n').count() + 1;
                found.push((line, text.split_whitespace().collect::<Vec<_>>().join(" ")));
            }
            rest = after;
        } else if rest.starts_with("//") {
            rest = rest.split_once('\n').map_or("", |(_, after)| after);
        } else if let Some(after) = ["'\"'", "'\\\"'"].iter().find_map(|c| rest.strip_prefix(c)) {
            rest = after;
        } else {
            match next {
                ';' | '{' | '}' => statement.clear(),
                _ => statement.push(next),
            }
            rest = &rest[next.len_utf8()..];
        }
    }
    found
}

/// If the code starts with a string literal, returns its text and the code after it.
fn literal(code: &str) -> Option<(String, &str)> {
    if let Some(raw) = code.strip_prefix('r') {
        let hashes = &raw[..raw.len() - raw.trim_start_matches('#').len()];
        let body = raw[hashes.len()..].strip_prefix('"')?;
        let (text, after) = body.split_once(&format!("\"{hashes}"))?;
        return Some((text.to_owned(), after));
    }
    let mut chars = code.strip_prefix('"')?.chars();
    let mut text = String::new();
    loop {
        match chars.next()? {
            '"' => return Some((text, chars.as_str())),
            '\\' => match chars.next()? {
                '\n' => chars = chars.as_str().trim_start().chars(),
                'n' | 't' => text.push(' '),
                escaped => text.push(escaped),
            },
            other => text.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manual::file;

    fn texts(name: &str, code: &str) -> Vec<String> {
        let found = of(&file(name, code));
        found.into_iter().map(|(_, text)| text).collect()
    }

    #[test]
    fn every_form_of_literal_is_read_with_its_line() {
        let code = r##"// "comment"
            f('"', '\"', "a \"b\" // c\nd \
                e");
            g(r"raw\", r#"with "quotes""#, r#type);"##;
        let expected = [(2, r#"a "b" // c d e"#), (4, r"raw\"), (4, r#"with "quotes""#)];
        assert_eq!(scan(code), expected.map(|(n, s)| (n, s.to_owned())));
    }

    #[test]
    fn text_for_developers_is_left_out() {
        let code = "debug_assert!(a,\n \"one\"); b.expect(\"two\"); warn!(\"three\");\n\
                    #[cfg(test)]\nmod tests {\n f(\"four\");\n}\n";
        assert_eq!(texts("crates/shell/node/src/a.rs", code), ["three"]);
        for name in ["crates/sim/sim/src/a.rs", "cmd/swarmd/tests/a.rs", "xtask/src/a.rs"] {
            assert_eq!(texts(name, code), [""; 0], "{name}");
        }
    }
}
