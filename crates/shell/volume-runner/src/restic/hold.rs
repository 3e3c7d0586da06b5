//! Keeps the backups from before a deployer's change of their settings.
//!
//! Each snapshot names the last such change. While the leader holds the earlier backups, retention
//! sees only the snapshots that name the present one, so it compares no times.

use super::Restic;

const TAG_SETTINGS: &str = "settings=";

impl Restic<'_> {
    /// Returns the tag for a new snapshot, if a deployer has ever changed the settings.
    pub(super) fn settings_tag(&self) -> Option<String> {
        let change = self.order.settings_change;
        (change > 0).then(|| format!("{TAG_SETTINGS}{change}"))
    }

    /// Returns what to append to the list of tags that a snapshot needs for retention to delete it.
    pub(super) fn unless_held(&self) -> String {
        match self.settings_tag() {
            Some(tag) if self.order.holds_earlier_backups => format!(",{tag}"),
            _ => String::new(),
        }
    }
}
