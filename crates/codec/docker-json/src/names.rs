//! Resolves references to objects, and generates default names.

use types::Timestamp;

/// The maximum number of matches that an ambiguity error lists.
const CANDIDATES_SHOWN_MAX: usize = 10;

/// A reference matches several objects. The message lists them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Ambiguous(String);

/// Returns the best match for `wanted`: by ID, then by name, then by ID prefix.
///
/// # Errors
/// Fails if several objects match equally well.
pub fn choose<T>(
    kind: &str,
    wanted: &str,
    mut found: Vec<T>,
    id_and_name: impl Fn(&T) -> (&str, &str),
) -> Result<Option<T>, Ambiguous> {
    let rank = |object: &T| {
        let (id, name) = id_and_name(object);
        let criteria = [
            id == wanted,
            name == wanted,
            name.eq_ignore_ascii_case(wanted),
            !wanted.is_empty() && id.starts_with(wanted),
        ];
        criteria.iter().position(|holds| *holds)
    };

    let Some(best) = found.iter().filter_map(rank).min() else {
        return Ok(None);
    };
    found.retain(|object| rank(object) == Some(best));
    let count = found.len();
    if count == 1 {
        return Ok(found.pop());
    }

    let shown: Vec<_> = found
        .iter()
        .take(CANDIDATES_SHOWN_MAX)
        .map(&id_and_name)
        .map(|(id, name)| if name.is_empty() { id.to_owned() } else { format!("{id} ({name})") })
        .collect();
    let more = if count > shown.len() { ", …" } else { "" };
    Err(Ambiguous(format!(
        "{kind} {wanted} is ambiguous ({count} matches): {}{more}; use an id",
        shown.join(", ")
    )))
}

/// Generates a name from the image's base name and the clock. In the rare case of a collision, the
/// cluster rejects the second service.
pub fn generate_name(image: &str, now: Timestamp) -> String {
    let last = image.rsplit('/').next().unwrap_or(image);
    let base: String =
        last.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '-').collect();
    let digits = now.0 / 1_000 % 0x100_0000;
    format!("{}-{digits:06x}", if base.is_empty() { "service" } else { base.trim_end_matches('-') })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generates_a_name_from_the_image() {
        assert!(generate_name("ghcr.io/a/nginx:1.27", Timestamp::ZERO).starts_with("nginx-"));
        assert!(generate_name("/", Timestamp::ZERO).starts_with("service-"));
    }
}
