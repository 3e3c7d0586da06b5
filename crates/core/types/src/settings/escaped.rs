//! Labels and port names that a service had before a release reserved them.
//!
//! Such a name is stored with the prefix [`PREFIX`], so no code takes it for a setting. The crate
//! `migration` adds the prefix, and updates keep it ([`keep`]).

use super::row::{Carrier, Setting};
use crate::backup;
use crate::meta::Labels;
use crate::route::{self, Route};
use crate::service::{PortConfig, ServiceSpec};

/// The prefix of an escaped name.
pub const PREFIX: &str = "escaped.";

/// A label or port name of a spec. A port name has an empty value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Name<'a> {
    /// Where it is.
    pub carrier: Carrier,
    /// The label's key, or the port's name.
    pub key: &'a str,
    /// The label's value.
    pub value: &'a str,
}

impl Name<'_> {
    /// Returns the setting that has this name.
    pub fn setting(&self) -> Option<&'static Setting> {
        self.carrier.settings().find(|row| row.matches(self.key))
    }

    /// Returns whether the name is a setting, or is rejected as a misspelled one.
    pub fn is_reserved(&self) -> bool {
        self.setting().is_some() || self.is_backup_label()
    }

    /// Returns whether the name is one of the volume labels that are parsed together for backups.
    pub fn is_backup_label(&self) -> bool {
        let prefix = backup::label::TARGET.trim_end_matches(".to");
        self.carrier == Carrier::VolumeLabel && self.key.starts_with(prefix)
    }
}

/// Returns the reserved name that `key` is the escaped form of.
pub fn original(carrier: Carrier, key: &str) -> Option<&str> {
    let (key, value) = (key.strip_prefix(PREFIX)?, "");
    let name = Name { carrier, key, value };
    name.is_reserved().then_some(key)
}

fn of_labels(carrier: Carrier, labels: &Labels) -> impl Iterator<Item = Name<'_>> {
    labels.iter().map(move |(key, value)| Name { carrier, key, value })
}

fn of_port(port: &PortConfig) -> Name<'_> {
    Name { carrier: Carrier::PortName, key: &port.name, value: "" }
}

/// Returns all labels and port names of a spec. Service options are not among them.
pub fn names(spec: &ServiceSpec) -> impl Iterator<Item = Name<'_>> {
    let container = spec.task.container().into_iter();
    let mounts = container.clone().flat_map(|container| &container.mounts);
    let volumes = mounts.filter_map(|mount| mount.volume.as_ref());
    let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    of_labels(Carrier::ServiceLabel, &spec.annotations.labels)
        .chain(container.flat_map(|c| of_labels(Carrier::ContainerLabel, &c.labels)))
        .chain(volumes.flat_map(|volume| of_labels(Carrier::VolumeLabel, &volume.labels)))
        .chain(ports.map(of_port))
}

/// Returns the escaped names of a spec, in their original form.
pub fn originals(spec: &ServiceSpec) -> impl Iterator<Item = Name<'_>> {
    names(spec).filter_map(|name| {
        let key = original(name.carrier, name.key)?;
        Some(Name { key, ..name })
    })
}

/// Escapes the reserved labels that `select` returns `true` for.
pub fn escape_labels(carrier: Carrier, labels: &mut Labels, select: impl Fn(Name<'_>) -> bool) {
    let selected = of_labels(carrier, labels).filter(|name| name.is_reserved() && select(*name));
    let keys: Vec<_> = selected.map(|name| name.key.to_owned()).collect();
    for key in keys {
        if let Some(value) = labels.remove(&key) {
            labels.insert(format!("{PREFIX}{key}"), value);
        }
    }
}

/// Escapes the name of a port, if it is reserved and `select` returns `true` for it.
pub fn escape_port(port: &mut PortConfig, select: impl Fn(Name<'_>) -> bool) {
    let name = of_port(port);
    if name.is_reserved() && select(name) {
        port.name.insert_str(0, PREFIX);
    }
}

/// Escapes the names of a new spec that the old one has in escaped form, with the same value.
/// Deploying an unchanged file therefore does not turn them into settings.
pub fn keep(old: &ServiceSpec, new: &mut ServiceSpec) {
    let kept: Vec<_> = originals(old).collect();
    if kept.is_empty() {
        return;
    }

    let is_kept = |name: Name<'_>| kept.contains(&name);
    if let Some(container) = new.task.container_mut() {
        escape_labels(Carrier::ContainerLabel, &mut container.labels, is_kept);
        for volume in container.mounts.iter_mut().flat_map(|mount| &mut mount.volume) {
            escape_labels(Carrier::VolumeLabel, &mut volume.labels, is_kept);
        }
    }
    for port in new.endpoint.iter_mut().flat_map(|endpoint| &mut endpoint.ports) {
        escape_port(port, is_kept);
    }

    for name in kept.iter().filter(|name| name.carrier == Carrier::ServiceLabel) {
        if let Some(key) = name.key.strip_prefix(route::LABEL_PREFIX)
            && let Ok(route) = name.value.parse::<Route>()
            && new.options.routes.get(key) == Some(&route)
        {
            new.options.routes.remove(key);
            let labels = &mut new.annotations.labels;
            labels.insert(format!("{PREFIX}{}", name.key), name.value.to_owned());
        }
    }
}

/// Gives a container's escaped labels their original keys, which other tools look for.
pub fn restore(labels: &mut Labels) {
    let is_escaped = |key: &str| original(Carrier::ContainerLabel, key).is_some();
    let escaped: Vec<_> = labels.extract_if(.., |key, _| is_escaped(key)).collect();
    for (key, value) in escaped {
        labels.entry(key[PREFIX.len()..].into()).or_insert(value);
    }
}
