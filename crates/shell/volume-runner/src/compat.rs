//! Fallbacks for older releases.

use std::path::Path;

/// Returns whether a system path is one below which release 0.4.0 pinned data. The backups and
/// moves of that data must continue.
pub(crate) fn is_former_storage(path: &Path) -> bool {
    path.starts_with("/run/srv")
}
