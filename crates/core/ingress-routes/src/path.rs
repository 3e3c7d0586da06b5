//! The paths of requests.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

/// The path that every entry node answers with status 200, for load balancers.
pub const HEALTH: &str = "/.well-known/swarmd/health";

/// Where an ACME CA fetches the answer to a challenge.
pub(crate) const CHALLENGES: &str = "/.well-known/acme-challenge";

/// Strips a prefix of whole segments from a path.
pub fn below<'a>(prefix: &str, path: &'a str) -> Option<&'a str> {
    let rest = path.strip_prefix(prefix)?;
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

/// Strips a prefix from a path, whatever the case of its letters.
pub(crate) fn strip_ignoring_case<'a>(prefix: &str, path: &'a str) -> Option<&'a str> {
    let (head, rest) = path.split_at_checked(prefix.len())?;
    head.eq_ignore_ascii_case(prefix).then_some(rest)
}

/// Returns what the most lenient server would make of a path. It decodes twice, takes a backslash
/// for a slash, and drops empty segments, parameters and trailing dots and spaces.
///
/// Returns `None` if the result depends on which of these steps a server takes, and in which order.
pub fn canonical(path: &str) -> Option<Cow<'_, str>> {
    let is_plain = !path.contains(['%', '\\', ';']) && !path.ends_with('.');
    if is_plain && !path.contains("//") && !path.contains("./") {
        return Some(path.into());
    }
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let mut segments = Vec::new();
    for written in path.split('/') {
        let decoded = decode(&decode(written));
        let (name, rest) = decoded.split_once([';', '?', '#', '\0']).unwrap_or((&decoded, ""));
        let names = name.split(['/', '\\']).map(str::trim);
        if rest.contains(['/', '\\']) || names.clone().any(|name| name == "..") {
            return None;
        }
        let names = names.map(|name| name.trim_end_matches('.'));
        segments.extend(names.filter(|name| !name.is_empty()).map(str::to_owned));
    }
    let is_directory = path.ends_with('/') && !segments.is_empty();
    let end = if is_directory { "/" } else { "" };
    Some(format!("/{}{end}", segments.join("/")).into())
}

/// Like [`canonical`], for the path of a route or a rule.
pub(crate) fn canonical_pattern(path: &str) -> Cow<'_, str> {
    canonical(path).unwrap_or(path.into())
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
