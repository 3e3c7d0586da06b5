//! How many entries the lists and maps of a spec may have.
//!
//! A small spec with many entries can still be expensive, because each entry is copied, compared
//! and encoded while other writes wait. Counting is cheap, so it comes before all other checks.

use std::collections::BTreeMap;

use types::network::NetworkAttachmentConfig;
use types::{
    Annotations, ClusterSpec, ConfigSpec, Driver, NetworkSpec, SecretSpec, ServiceSpec, TaskSpec,
};

use crate::problem::{Check, Invalid};

/// The maximum number of entries in one list or map.
const ENTRIES_MAX: usize = 4_096;

/// The maximum number of published ports. Media servers publish ranges of ten thousand.
const PORTS_MAX: usize = 16_384;

/// The maximum number of entries in all lists and maps of a spec.
const TOTAL_MAX: usize = 20_000;

/// The maximum number of placement preferences. Each adds a level to the scheduler's node tree.
const PREFERENCES_MAX: usize = 64;

const PORTS: &str = "endpoint.ports";
const PREFERENCES: &str = "task.placement.preferences";

/// Rejects a spec with too many entries. A `stored` spec that exceeds a limit may not grow further.
///
/// # Errors
/// If a list or map is too long, or all of them together.
pub fn counts<T: Counted>(spec: &T, stored: Option<&T>) -> Result<(), Invalid> {
    let mut new = Counts::default();
    let mut old = Counts::default();
    spec.count(&mut new);
    if let Some(stored) = stored {
        stored.count(&mut old);
    }

    let check_limit = |path: &str, count: usize, stored_count: usize, most: usize| {
        let mut check = Check::default();
        let text = format_args!("{count} entries: the most is {most}");
        check.require(count <= most.max(stored_count), path, text);
        check.finish()
    };

    for (&path, &count) in &new.0 {
        let most = match path {
            PORTS => PORTS_MAX,
            PREFERENCES => PREFERENCES_MAX,
            _ => ENTRIES_MAX,
        };
        check_limit(path, count, old.0.get(path).copied().unwrap_or(0), most)?;
    }
    check_limit(
        "all lists and maps together",
        new.0.values().sum(),
        old.0.values().sum(),
        TOTAL_MAX,
    )
}

/// A spec with lists or maps.
pub trait Counted {
    /// Adds the length of each list and map to `counts`.
    fn count(&self, counts: &mut Counts);
}

/// Entry counts by field path. Nested entries count toward the enclosing list.
#[derive(Debug, Default)]
pub struct Counts(BTreeMap<&'static str, usize>);

impl Counts {
    pub(crate) fn add(&mut self, path: &'static str, entries: usize) {
        if entries > 0 {
            *self.0.entry(path).or_default() += entries;
        }
    }

    pub(crate) fn options(&mut self, path: &'static str, driver: &Option<Driver>) {
        self.add(path, driver.as_ref().map_or(0, |d| d.options.len()));
    }

    fn networks(&mut self, path: &'static str, networks: &[NetworkAttachmentConfig]) {
        for network in networks {
            self.add(path, 1 + network.aliases.len() + network.addresses.len());
            self.add(path, network.driver_attachment_opts.len());
        }
    }
}

impl Counted for Annotations {
    fn count(&self, counts: &mut Counts) {
        counts.add("annotations.labels", self.labels.len());
        counts.add("annotations.indices", self.indices.len());
    }
}

impl Counted for SecretSpec {
    fn count(&self, counts: &mut Counts) {
        self.annotations.count(counts);
        counts.options("driver.options", &self.driver);
        counts.options("templating.options", &self.templating);
    }
}

impl Counted for ConfigSpec {
    fn count(&self, counts: &mut Counts) {
        self.annotations.count(counts);
        counts.options("templating.options", &self.templating);
    }
}

impl Counted for NetworkSpec {
    fn count(&self, counts: &mut Counts) {
        self.annotations.count(counts);
        counts.options("driver.options", &self.driver);
        let Some(ipam) = &self.ipam else { return };
        counts.options("ipam.driver.options", &ipam.driver);
        for config in &ipam.configs {
            counts.add("ipam.configs", 1 + config.reserved.len());
        }
    }
}

impl Counted for ClusterSpec {
    fn count(&self, counts: &mut Counts) {
        self.annotations.count(counts);
        let log_options = self.default_log_driver.as_ref().map(|d| d.options.len());
        counts.add("default_log_driver.options", log_options.unwrap_or(0));
        for authority in &self.ca.external_cas {
            counts.add("ca.external_cas", 1 + authority.options.len());
        }
    }
}

impl Counted for ServiceSpec {
    fn count(&self, counts: &mut Counts) {
        self.annotations.count(counts);
        self.task.count(counts);
        counts.networks("networks", &self.networks);
        counts.add(PORTS, self.endpoint.as_ref().map_or(0, |e| e.ports.len()));
        counts.add("options.affinities", self.options.affinities.len());
        counts.add("options.depends_on", self.options.depends_on.len());
    }
}

impl Counted for TaskSpec {
    fn count(&self, counts: &mut Counts) {
        counts.networks("task.networks", &self.networks);
        counts.options("task.log_driver.options", &self.log_driver);
        counts.add("task.resource_references", self.resource_references.len());
        for resources in self.resources.limits.iter().chain(self.reservations()) {
            counts.add("task.resources", resources.generic.len());
        }
        if let Some(placement) = &self.placement {
            counts.add("task.placement.constraints", placement.constraints.len());
            counts.add(PREFERENCES, placement.preferences.len());
            counts.add("task.placement.platforms", placement.platforms.len());
        }
        if let Some(container) = self.container() {
            container.count(counts);
        }
    }
}

#[cfg(test)]
mod tests {
    use types::ContainerSpec;

    use super::*;

    fn with_env(entries: usize) -> ContainerSpec {
        ContainerSpec { env: vec![String::new(); entries], ..ContainerSpec::default() }
    }

    #[test]
    fn oversized_stored_spec_may_shrink_but_not_grow() {
        assert_eq!(counts(&with_env(ENTRIES_MAX), None), Ok(()));
        let refused = counts(&with_env(ENTRIES_MAX + 1), None).unwrap_err();
        assert_eq!(refused.to_string(), "task.container.env: 4097 entries: the most is 4096");
        let stored = with_env(30_000);
        for (entries, passes) in [(29_000, true), (30_000, true), (30_001, false)] {
            assert_eq!(counts(&with_env(entries), Some(&stored)).is_ok(), passes);
        }
    }

    #[test]
    fn limits_the_total_entries_of_all_lists() {
        let mut spec = with_env(ENTRIES_MAX);
        for list in [&mut spec.args, &mut spec.command, &mut spec.groups, &mut spec.hosts] {
            list.clone_from(&spec.env);
        }
        let refused = counts(&spec, None).unwrap_err().to_string();
        assert!(refused.contains("together: 20480 entries"), "{refused}");
    }
}
