//! The parts of Go's `fmt` that both dialects share: `printf` and the format of maps.

use std::fmt::Display;

/// Expands the verbs `%s`, `%v`, `%d` and `%q`, each with an optional width. `next` receives the
/// verb and the width, and returns the formatted argument.
///
/// # Errors
/// If `next` fails or has no argument left, or a verb or width is unsupported.
pub fn printf<E: From<String>>(
    format: &str,
    mut next: impl FnMut(char, usize) -> Option<Result<String, E>>,
) -> Result<String, E> {
    let mut out = String::new();
    let mut rest = format;
    while let Some((before, place)) = rest.split_once('%') {
        out.push_str(before);

        let end = place.find(|c: char| c != '-' && !c.is_ascii_digit());
        let (written, verb) = place.split_at(end.unwrap_or(place.len()));
        let width = match written {
            "" => 0,
            _ => written
                .parse::<i16>()
                .map_err(|_| format!("printf knows no width \"{written}\""))?,
        };
        let chars = usize::from(width.unsigned_abs());

        let mut verb = verb.chars();
        match verb.next() {
            Some('%') => out.push('%'),
            Some(verb @ ('s' | 'v' | 'd' | 'q')) => {
                let too_few_values =
                    || "printf has fewer values than its text has places".to_owned();
                let shown = next(verb, chars).ok_or_else(too_few_values)??;
                let padded = if width < 0 {
                    format!("{shown:<chars$}")
                } else if written.starts_with('0') {
                    format!("{shown:0>chars$}")
                } else {
                    format!("{shown:>chars$}")
                };
                out.push_str(&padded);
            }
            _ => {
                let expected = "printf fills %s, %v, %d and %q in";
                return Err(format!("{expected}, not \"%{place}\"").into());
            }
        }
        rest = verb.as_str();
    }

    out.push_str(rest);
    Ok(out)
}

/// Formats the entries of a map as Go's `%v` does: `map[a:1 b:2]`.
pub fn format_map(entries: impl IntoIterator<Item = (impl Display, impl Display)>) -> String {
    let entries = entries.into_iter().map(|(key, value)| format!("{key}:{value}"));
    format!("map[{}]", entries.collect::<Vec<_>>().join(" "))
}
