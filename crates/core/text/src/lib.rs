//! Decodes the text that people supply, and quotes words for a shell.
//!
//! Every file, token and key that a person has saved passes [`decode`], so the readers behind it
//! never see a byte order mark or UTF-16.

use std::borrow::Cow;

/// Why bytes are not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not UTF-8 text; save the file as UTF-8")]
pub struct NotText {
    /// The first line that cannot be read, counted from 1.
    pub line: usize,
}

impl From<NotText> for std::io::Error {
    fn from(error: NotText) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which PowerShell writes. Drops the mark.
///
/// Line endings stay as they are, except in a text that has only carriage returns.
///
/// # Errors
/// If the encoding is neither, or the text contains NUL.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let (text, _, is_damaged) = encoding_rs::UTF_8.decode(bytes);

    // YAML parsers treat NUL as the end of input, and would silently drop the rest.
    let is_invalid = |c| c == '\0' || (is_damaged && c == char::REPLACEMENT_CHARACTER);
    if let Some((before, _)) = text.split_once(is_invalid) {
        return Err(NotText { line: before.split('\n').count() });
    }

    Ok(if text.contains('\n') { text.into_owned() } else { text.replace('\r', "\n") })
}

/// Decodes like [`decode`], but replaces what is invalid.
///
/// This is for files whose comments may have any encoding, such as certificates.
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    encoding_rs::UTF_8.decode(bytes).0
}

/// Quotes a word for a POSIX shell, if it needs that. NUL, which no argument can hold, is dropped.
pub fn quote(word: &str) -> String {
    shlex::try_quote(&word.replace('\0', "")).map_or_default(Cow::into_owned)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn another_encoding_is_refused_with_its_line() {
        assert_eq!(decode(b"a\nK\xf6ln"), Err(NotText { line: 2 }));
        assert_eq!(decode(b"a\0b\0"), Err(NotText { line: 1 }));
        assert_eq!(decode(b"\xff\xfea"), Err(NotText { line: 1 }));
    }

    #[test]
    fn carriage_returns_end_lines_only_where_there_is_no_line_feed() {
        assert_eq!(decode(b"a\rb\r").unwrap(), "a\nb\n");
        assert_eq!(decode(b"a\rb\r\n").unwrap(), "a\rb\r\n");
    }

    proptest! {
        #[test]
        fn every_marked_encoding_gives_the_same_text(text in "\\PC{0,20}\r?\n") {
            let marked = format!("\u{feff}{text}");
            let wide = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
            let little: Vec<u8> = wide(u16::to_le_bytes);
            for bytes in [little, wide(u16::to_be_bytes), marked.clone().into()] {
                prop_assert_eq!(&decode(&bytes).unwrap(), &text);
                prop_assert_eq!(&decode_lossy(&bytes), &text);
            }
        }

        #[test]
        fn a_quoted_word_stays_one_word(word in "[ -~\n\u{e9}]{0,12}") {
            prop_assert_eq!(shlex::split(&quote(&word)), Some(vec![word]));
        }
    }
}
