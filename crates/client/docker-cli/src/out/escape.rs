//! Escapes untrusted text for a terminal.
//!
//! Control characters use JSON's escape sequences, so escaping JSON preserves its meaning.

use serde_json::Value;
use types::text::is_control;

/// Escapes all control characters, including newlines and tabs.
pub fn line(text: &str) -> String {
    escaped(text, |_| false)
}

/// Appends text, escaped as by [`line()`].
pub(super) fn push_line(to: &mut String, text: &str) {
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        to.push_str(text)
    } else {
        to.push_str(&line(text))
    }
}

/// Escapes control characters except newlines and tabs.
pub fn lines(text: &str) -> String {
    escaped(text, |rest| rest.starts_with(['\n', '\t']) || rest.starts_with("\r\n"))
}

/// Escapes a line of program output. Tabs and colors are kept, and colors are reset at the end.
pub fn coloured(text: &str) -> String {
    let is_colour = |rest: &str| {
        let is_parameter = |c: char| c.is_ascii_digit() || c == ';' || c == ':';
        let sequence = rest.strip_prefix("\x1b[");
        sequence.is_some_and(|rest| rest.trim_start_matches(is_parameter).starts_with('m'))
    };
    let shown = escaped(text, |rest| rest.starts_with('\t') || is_colour(rest));
    if shown.contains('\x1b') { shown + "\x1b[0m" } else { shown }
}

/// Escapes all strings and keys in a JSON value.
pub(super) fn value(given: Value, escape: fn(&str) -> String) -> Value {
    let key = |key: String| {
        // Keys of unprinted fields keep their marker, so that those fields stay hidden.
        if key.starts_with(&super::object::unprinted("")) { key } else { escape(&key) }
    };
    match given {
        Value::String(text) => escape(&text).into(),
        Value::Array(items) => items.into_iter().map(|item| value(item, escape)).collect(),
        Value::Object(fields) => {
            fields.into_iter().map(|(k, v)| (key(k), value(v, escape))).collect()
        }
        plain => plain,
    }
}

/// Escapes control characters. For each one, `keeps` receives the text from that character onward,
/// and returns `true` to leave the character unescaped.
fn escaped(text: &str, keeps: impl Fn(&str) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        match c {
            _ if !is_control(c) || keeps(&text[at..]) => out.push(c),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            _ => out.push_str(&format!("\\u{:04x}", u32::from(c))),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn output_keeps_its_colours_and_nothing_else() {
        assert_eq!(coloured("\x1b[1;31mred\t."), "\x1b[1;31mred\t.\x1b[0m");
        assert_eq!(coloured("\x1b[2J\r\x1b]0;m\x07"), r"\u001b[2J\r\u001b]0;m\u0007");
    }

    proptest! {
        #[test]
        fn escapes_control_characters_and_preserves_json(text in "[\\x00-\\xff\u{202e}]{0,30}") {
            let steers = |c: char| c.is_control() || c == '\u{202e}';
            prop_assert!(!line(&text).contains(steers));
            let json = lines(&Value::from(text.clone()).to_string());
            prop_assert!(!json.contains(steers));
            prop_assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
        }
    }
}
