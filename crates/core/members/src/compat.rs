//! Fallbacks for older releases.

use types::ServiceSpec;

/// Removes the settings of a set from an assignment, because nodes before 0.5.0 do not know them.
pub(crate) fn remove_set_settings(spec: &mut ServiceSpec) {
    spec.options.members = None;
    spec.options.anonymous_volumes = None;
}
