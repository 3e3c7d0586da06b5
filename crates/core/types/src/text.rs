//! Keeps text from outside the cluster from controlling a terminal.

use std::borrow::Cow;

/// Returns whether `c` is a control character, a Unicode line separator or a bidirectional control.
pub fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}')
        || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes the control characters that JSON allows in strings. Lines of JSON keep their values.
pub fn escape_log(lines: &str) -> Cow<'_, str> {
    let is_raw = |c: char| c > '~' && is_control(c);
    if !lines.contains(is_raw) {
        return Cow::Borrowed(lines);
    }
    let mut escaped = String::with_capacity(lines.len());
    for c in lines.chars() {
        if is_raw(c) {
            escaped.push_str(&format!("\\u{:04x}", u32::from(c)))
        } else {
            escaped.push(c)
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_keeps_its_lines_and_letters_but_no_control_characters() {
        assert_eq!(
            escape_log("{\"a\":\"é\u{7f}\u{9b}2J\u{202e}\"}\n"),
            "{\"a\":\"é\\u007f\\u009b2J\\u202e\"}\n"
        );
    }
}
