//! The columns of the settings table.

use std::time::Duration;

use crate::options::{ClusterOptions, Schedule, ServiceOptions};

/// The declaration of one setting.
#[derive(Debug)]
pub struct Setting {
    /// The stored key. A key that ends with `.`, `:` or `/` is the prefix of a family of keys.
    pub key: &'static str,
    /// Where the setting is stored.
    pub carrier: Carrier,
    /// Who may set it.
    pub role: Access,
    pub(super) codec: Codec,
}

impl Setting {
    /// Returns whether a label key or port name belongs to this setting.
    pub fn matches(&self, key: &str) -> bool {
        if self.key.ends_with(['.', ':', '/']) {
            key.starts_with(self.key)
        } else {
            key == self.key
        }
    }
}

/// The part of a SwarmKit spec that stores a setting. Docker's clients preserve all of these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Carrier {
    /// A label of the service.
    ServiceLabel,
    /// A label of the container. It reaches the node, and changing it replaces the tasks.
    ContainerLabel,
    /// A label of a mounted volume.
    VolumeLabel,
    /// The name of a published port.
    PortName,
    /// A label of the cluster.
    ClusterLabel,
}

/// The role that a user needs to set a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Deployers may set any value: none gives access to a node or to another stack.
    Deployer,
    /// Deployers may set some values. The access rules of the control API must check the value.
    ByValue,
    /// Only admins may set it. The string names the setting in errors.
    Admin(&'static str),
}

/// How the stored string maps to a typed value.
#[derive(Debug)]
pub(super) enum Codec {
    Service(Field<ServiceOptions>),
    /// A field of the service's schedule. The label is valid only if there is a schedule.
    Schedule(Field<Schedule>),
    /// One label for each entry of [`ServiceOptions::routes`].
    Routes,
    Cluster(Field<ClusterOptions>),
    /// The string stays in its carrier, and must be `true` or `false`.
    Boolean,
    /// The string stays in its carrier. It is parsed by the feature that uses it, and never while
    /// the log is decoded.
    Verbatim,
}

/// Maps one label to a field of `T`.
#[derive(Debug)]
pub(super) struct Field<T> {
    pub(super) parse: fn(&mut T, &str) -> Result<(), String>,
    /// Returns `None` if the setting is unset, in which case no label is stored.
    pub(super) format: fn(&T) -> Option<String>,
    pub(super) inspect: fn(&T) -> (&'static str, InspectValue),
}

/// The names and values of fields in the output of `inspect`, in display order.
pub type InspectFields = Vec<(&'static str, InspectValue)>;

/// A value in the output of `inspect`. `None` and empty lists are omitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InspectValue {
    /// A string.
    Text(Option<String>),
    /// A number that is always shown.
    Number(u32),
    /// A number that is omitted if it is zero.
    NonZero(u32),
    /// A list of strings.
    List(Vec<String>),
    /// A duration.
    Duration(Option<Duration>),
    /// A nested object.
    Object(Option<InspectFields>),
}
