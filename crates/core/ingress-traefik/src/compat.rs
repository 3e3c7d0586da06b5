//! Fallbacks for older releases.

use crate::settings::{Origin, Settings};

/// Returns whether release 0.4.0 may have derived routes from these settings.
pub(crate) fn keeps_served_routes(settings: &Settings) -> bool {
    matches!(settings.origin, Origin::User | Origin::Placeholder)
}

/// Gives each private entry point the port 0, which managers of 0.4.0 also take for private.
pub(crate) fn without_private_ports(settings: &Settings) -> Settings {
    let mut settings = settings.clone();
    for entry_point in settings.entry_points.values_mut() {
        if !entry_point.is_public {
            entry_point.port = 0;
        }
    }
    settings
}
