//! Reads and decodes text files.

use std::io::{self, Read};

/// The largest file that is read. It stops an endless input.
const BYTES_MAX: usize = 16 << 20;

/// Reads all input, up to a size limit.
///
/// # Errors
/// If it cannot be read or is too long.
pub fn read_bounded(from: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match from.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes)? {
        ..=BYTES_MAX => Ok(bytes),
        _ => Err(io::Error::other(format!("it has more than {} MiB", BYTES_MAX >> 20))),
    }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which PowerShell writes. Drops the mark.
///
/// # Errors
/// If the encoding is neither. The error has the line number, if known.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => {
            let text = str::from_utf8(rest).map_err(|e| not_text(&rest[..e.valid_up_to()]))?;
            text.to_owned()
        }
    };
    // YAML parsers treat NUL as the end of input, and would silently drop the rest.
    match text.split_once('\0') {
        Some((before, _)) => Err(not_text(before.as_bytes())),
        None if text.contains('\n') => Ok(text),
        // Without any line feed, carriage returns are the line endings.
        None => Ok(text.replace('\r', "\n")),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, odd) = bytes.as_chunks();
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    let whole = text.ok().filter(|_| odd.is_empty());
    whole.ok_or_else(|| "it is damaged UTF-16; save the file as UTF-8".into())
}

fn not_text(before: &[u8]) -> String {
    let line = before.split(|byte| *byte == b'\n').count();
    format!("line {line} is not UTF-8 text; save the file as UTF-8")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn another_encoding_is_refused_with_its_line() {
        assert!(decode(b"a\nK\xf6ln").unwrap_err().starts_with("line 2 is not UTF-8"));
        assert!(decode(b"a\0b\0").unwrap_err().starts_with("line 1 is not UTF-8"));
        assert!(decode(b"\xff\xfea").unwrap_err().contains("damaged UTF-16"));
    }

    proptest! {
        #[test]
        fn every_marked_encoding_gives_the_same_text(text in "\\PC{0,20}\r?\n") {
            let marked = format!("\u{feff}{text}");
            let wide = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect();
            let little: Vec<u8> = wide(u16::to_le_bytes);
            for bytes in [little, wide(u16::to_be_bytes), marked.clone().into()] {
                prop_assert_eq!(&decode(&bytes).unwrap(), &text);
            }
        }
    }
}
