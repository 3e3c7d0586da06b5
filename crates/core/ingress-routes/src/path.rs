//! The paths of requests.

use std::borrow::Cow;

use percent_encoding::{percent_decode_str, percent_encode_byte};

/// The path that every entry node answers with status 200, for load balancers.
pub const HEALTH: &str = "/.well-known/swarmd/health";

/// Where an ACME CA fetches the answer to a challenge.
pub(crate) const CHALLENGES: &str = "/.well-known/acme-challenge";

/// The characters that separate segments for some server.
pub(crate) const SLASHES: [char; 2] = ['/', '\\'];

/// The characters at which some server ends the name of a segment.
pub(crate) const NAME_ENDS: [char; 4] = [';', '?', '#', '\0'];

/// Strips a prefix of whole segments from a path.
pub fn below<'a>(prefix: &str, path: &'a str) -> Option<&'a str> {
    let rest = path.strip_prefix(prefix)?;
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

/// Strips a prefix from a path, whatever the case of its letters.
pub(crate) fn strip_ignoring_case<'a>(prefix: &str, path: &'a str) -> Option<&'a str> {
    let mut rest = path.chars();
    for wanted in prefix.chars() {
        let given = rest.next()?;
        let is_same = given.eq_ignore_ascii_case(&wanted)
            || (!given.is_ascii() && given.to_lowercase().eq(wanted.to_lowercase()));
        if !is_same {
            return None;
        }
    }
    Some(rest.as_str())
}

/// Puts a slash in front of a path that has none.
pub(crate) fn rooted(path: &str) -> String {
    format!("/{}", path.strip_prefix('/').unwrap_or(path))
}

/// Returns whether browsers encode a byte although it has no meaning in a path.
fn is_sent_encoded(byte: u8) -> bool {
    matches!(byte, b' ' | b'"' | b'<' | b'>' | b'^' | b'{' | b'|' | b'}' | 0x80..)
}

/// Returns whether a browser sends a path differently from how it is typed.
pub(crate) fn needs_encoding(typed: &str) -> bool {
    typed.bytes().any(is_sent_encoded)
}

/// Encodes a path as a browser does.
pub(crate) fn as_sent(typed: &str) -> String {
    let mut sent = String::new();
    for byte in typed.bytes() {
        if is_sent_encoded(byte) {
            sent.push_str(percent_encode_byte(byte));
        } else {
            sent.push(byte.into());
        }
    }
    sent
}

/// Reverses [`as_sent`]. Slashes and all other characters stay encoded.
pub(crate) fn as_typed(sent: &str) -> Cow<'_, str> {
    let Some((start, escapes)) = sent.split_once('%') else {
        return sent.into();
    };

    let mut typed = start.as_bytes().to_vec();
    for part in escapes.split('%') {
        let byte = part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        let (first, rest) = match byte {
            Some(byte) if is_sent_encoded(byte) => (byte, &part[2..]),
            _ => (b'%', part),
        };
        typed.push(first);
        typed.extend(rest.bytes());
    }
    String::from_utf8_lossy(&typed).into_owned().into()
}

/// Returns whether all servers read a path alike, apart from its case.
pub(crate) fn is_plain(path: &str) -> bool {
    let mut previous = 0;
    for byte in path.bytes() {
        if matches!((previous, byte), (_, b'%' | b'\\' | b';' | 0x80..) | (b'/' | b'.', b'/')) {
            return false;
        }
        previous = byte;
    }
    previous != b'.'
}

/// Decodes a path as a server behind another decoding proxy does.
pub(crate) fn decode_twice(path: &str) -> String {
    let once: Vec<u8> = percent_decode_str(path).collect();
    percent_encoding::percent_decode(&once).decode_utf8_lossy().into_owned()
}

/// Returns the segments of a decoded path, without their parameters and surrounding spaces.
fn segment_names(decoded: &str) -> impl Iterator<Item = &str> {
    decoded.split(SLASHES).map(|segment| segment.split(NAME_ENDS).next().unwrap_or_default().trim())
}

/// Drops the empty segments, parameters, and trailing dots and spaces of a decoded path.
pub(crate) fn tidy(decoded: &str) -> String {
    let mut tidied = String::with_capacity(decoded.len());
    for name in segment_names(decoded) {
        if !tidied.ends_with('/') {
            tidied.push('/');
        }
        tidied.push_str(name.trim_end_matches(|c: char| c == '.' || c.is_whitespace()));
    }
    tidied
}

/// Returns what the most lenient server makes of the path of a route or a rule.
pub(crate) fn canonical(path: &str) -> Cow<'_, str> {
    if is_plain(path) {
        return path.into();
    }

    // A prefix such as `/.` must not come to stand for its whole directory.
    let decoded = decode_twice(path);
    let tidied = tidy(&decoded);
    let has_lost_name = tidied.ends_with('/') && !decoded.ends_with('/');
    if has_lost_name { decoded.into() } else { tidied.into() }
}

/// Returns whether any server may find the segment `..` in a path.
pub fn may_ascend(path: &str) -> bool {
    !is_plain(path) && segment_names(&decode_twice(path)).any(|name| name == "..")
}

/// Whether a path has a segment `.` or `..`, also with encoded dots. No browser sends such a path.
pub fn has_dot_segment(path: &str) -> bool {
    let is_dots = |segment: &str| matches!(segment.split(';').next(), Some("." | ".."));
    if !path.contains('%') {
        return path.split(['/', '\\']).any(is_dots);
    }
    let decoded = path.to_ascii_lowercase().replace("%2e", ".");
    decoded.split(['/', '\\']).any(is_dots)
}

/// Whether a path has a dot segment for a server that decodes slashes first. Such a server could
/// resolve it to a path that is outside of its route.
pub fn has_hidden_dot_segment(path: &str) -> bool {
    let decode = || path.to_ascii_lowercase().replace("%2f", "/").replace("%5c", "/");
    path.contains('%') && has_dot_segment(&decode())
}

/// The token of an HTTP-01 challenge, if the path asks for a well-formed one.
pub fn challenge_token(path: &str) -> Option<&str> {
    let token = path.strip_prefix(CHALLENGES)?.strip_prefix('/')?;
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    ((22..=128).contains(&token.len()) && token.bytes().all(is_base64)).then_some(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dot_segments_are_found_in_every_spelling() {
        for path in ["/..", "/a/./b", "/a/%2E%2e/b", "/a/..;x/b", "/a\\..\\b"] {
            assert!(has_dot_segment(path), "{path}");
        }
        for path in ["/", "/.well-known/x", "/a..b/...", "/a%20b/c.d"] {
            assert!(!has_dot_segment(path) && !has_hidden_dot_segment(path), "{path}");
        }
        for path in ["/a%2f..%2Fb", "/a/%2e%2e%5Cb", "/f/.%2Fa.txt"] {
            assert!(!has_dot_segment(path) && has_hidden_dot_segment(path), "{path}");
        }
    }

    #[test]
    fn only_a_well_formed_token_is_answered() {
        let path = |token: &str| format!("{CHALLENGES}/{token}");
        assert!(challenge_token(&path(&"a-_9".repeat(8))).is_some());
        for token in ["short", &"<b>".repeat(10), &"a".repeat(129)] {
            assert_eq!(challenge_token(&path(token)), None);
        }
    }
}
