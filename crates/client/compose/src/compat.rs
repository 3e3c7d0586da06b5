//! Keeps the meaning that older releases gave to a file.

use serde_json::Value;
use types::host_path;

use crate::load::interpolate::{Lookup, split_name};
use crate::spec::Deployed;

/// Returns whether the default in a stack file's `${NAME:-default}` is used without expansion.
/// `docker stack` never expands defaults, but release 0.2.0 always did. For compatibility, a
/// default that 0.2.0 could expand completely is still expanded.
pub(crate) fn is_literal(default: &str, lookup: Lookup<'_>) -> bool {
    let is_not_variable = |after: &str| match split_name(after) {
        ("", rest) => rest.starts_with(|c: char| c.is_ascii_digit()),
        (name, _) => lookup(name).is_none(),
    };
    let mut dollars = default.split("$$").flat_map(|part| part.split('$').skip(1));
    !default.contains("${") && dollars.any(is_not_variable)
}

/// Returns whether release 0.4.0 has pinned a path in `/run`. One that has a volume stays pinned.
pub(crate) fn was_pinned_in_run(deployed: &Deployed, path: &str) -> bool {
    host_path::contains("/run", path) && deployed.has_volume(&host_path::volume_name(path))
}

/// Returns whether the value of `x-scale` has the keys of a policy. Earlier releases ignored that
/// key, so existing files may use it for another purpose.
pub(crate) fn resembles_autoscaling(value: &Value) -> bool {
    let has = |key| value.get(key).is_some();
    has("max") && (has("cpu") || has("requests"))
}
