//! The limits below which a deployer cannot push retention.
//!
//! - A target's *floor* keeps backups whatever a volume says. The leader adds it to the retention
//!   of each backup.
//! - A deployer's change of backup settings begins a *hold*. Each snapshot names the last such
//!   change, and during the hold retention looks only at the snapshots that name this one. No clock
//!   of a node takes part.

use cluster_state::State;
use types::Timestamp;
use types::access::Stack;
use types::backup::CHANGE_HOLD;

/// The last change of a volume's backup settings by a deployer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SettingsChange(pub Timestamp);

impl SettingsChange {
    /// Stands for the settings of all default backups. Its hold never ends, so their retention
    /// deletes no backup that a file has asked for, perhaps to keep it for years.
    pub const OF_DEFAULTS: Self = Self(Timestamp(1));

    /// Returns the last change in any stack that owns the volume or one of its services.
    pub fn of(view: &State, volume: &str) -> Option<Self> {
        let stacks = view.stacks().iter();
        let changed = stacks.filter(|stack| stack.backup_changes.last_by_deployer.is_set());
        let concerned = changed.filter(|stack| decides_settings(view, stack, volume));
        concerned.map(|stack| stack.backup_changes.last_by_deployer).max().map(Self)
    }

    /// Returns the end of its hold, unless that has passed.
    pub fn held_until(self, now: Timestamp) -> Option<Timestamp> {
        Some(self.0.plus(CHANGE_HOLD)).filter(|end| *end > now)
    }
}

fn decides_settings(view: &State, stack: &Stack, volume: &str) -> bool {
    let image_service = types::image_volume::parse(volume).map(|name| name.service);
    let mut services = stack.owned.services.iter().filter_map(|id| view.services().get(*id));

    stack.owned.volumes.contains(volume)
        || services.any(|service| {
            image_service == Some(service.spec.annotations.name.as_str())
                || volume_claims::named_volumes(&service.spec).any(|mount| mount.source == volume)
        })
}
