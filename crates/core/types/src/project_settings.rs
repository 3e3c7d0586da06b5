//! The settings of a whole project, such as the schedule of its drills.
//!
//! Clients send them as labels of each service that they deploy, and a release stores them once.
//! `control_base::project_settings` finds those that are in effect.

use crate::copies::{DRILL_LABEL, PREVIEW_LABEL};
use crate::meta::Labels;
use crate::replication::project::SETTING_LABEL as REPLICATED_LABEL;

/// The service labels that carry a setting of the project.
pub const PROJECT_LABELS: [&str; 3] = [DRILL_LABEL, PREVIEW_LABEL, REPLICATED_LABEL];

/// The settings of a project. The default has none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProjectSettings {
    /// The values of the [`PROJECT_LABELS`] that are set.
    pub labels: Labels,
}

impl ProjectSettings {
    /// Collects the settings from the labels of services. The first service that has one decides.
    pub fn from_services<'a>(services: impl IntoIterator<Item = &'a Labels>) -> Self {
        let mut labels = Labels::new();
        for service in services {
            for (key, value) in PROJECT_LABELS.iter().filter_map(|key| service.get_key_value(*key))
            {
                labels.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
        Self { labels }
    }

    /// Returns a number by which a client can tell whether its files have other settings.
    pub fn checksum(&self) -> u32 {
        let entries = self.labels.iter().flat_map(|(key, value)| [key.as_str(), value.as_str()]);
        crate::hash::fnv1a(&entries.collect::<Vec<_>>().join("\0"))
    }
}
