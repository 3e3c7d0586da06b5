//! Names of objects. The grammars are SwarmKit's.

use types::Annotations;

use crate::problem::Check;

/// The maximum name length of most objects, whose names become DNS labels.
const NAME_LEN_MAX: usize = 63;

/// Longest name of a secret or config.
const FILE_NAME_LEN_MAX: usize = 64;

/// Checks the name and labels of a service, network or volume. The name must match
/// `[a-zA-Z0-9]([-_]*[a-zA-Z0-9]+)*` and have at most 63 characters.
pub(crate) fn check_name(check: &mut Check, annotations: &Annotations) {
    let name = &annotations.name;
    let inner = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    check_shape(check, name, inner, NAME_LEN_MAX, "'-' and '_'");
    check_labels(check, annotations);
}

/// Whether a text can be the name of a service.
pub(crate) fn is_service_name(name: &str) -> bool {
    let mut check = Check::default();
    check_name(&mut check, &Annotations::named(name));
    check.into_problems().is_empty()
}

/// Checks the name and labels of a secret or config. Unlike in [`check_name`], the name may contain
/// dots and have up to 64 characters.
pub(crate) fn check_file_name(check: &mut Check, annotations: &Annotations) {
    let name = &annotations.name;
    let inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    check_shape(check, name, inner, FILE_NAME_LEN_MAX, "'-', '_' and '.'");
    check_labels(check, annotations);
}

/// Rejects a label with an empty key.
pub(crate) fn check_labels(check: &mut Check, annotations: &Annotations) {
    if annotations.labels.contains_key("") {
        check.fail("annotations.labels", "a label has no name");
    }
}

fn check_shape(
    check: &mut Check,
    name: &str,
    is_allowed: impl Fn(char) -> bool,
    len_max: usize,
    punctuation: &str,
) {
    let path = "annotations.name";
    if name.is_empty() {
        return check.fail(path, "a name is required");
    }
    check.require(
        name.len() <= len_max,
        path,
        format_args!("a name has at most {len_max} characters, this has {}", name.len()),
    );

    let ends = [name.chars().next(), name.chars().next_back()];
    let has_valid_ends = ends.iter().flatten().all(char::is_ascii_alphanumeric);
    check.require(
        has_valid_ends && name.chars().all(is_allowed),
        path,
        format_args!(
            "{name:?} is not a name: use letters and digits, and {punctuation} between them"
        ),
    );
}
