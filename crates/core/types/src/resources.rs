//! CPU, memory and generic resources.

use std::collections::BTreeMap;

/// An amount of resources: what a node has, or what a task reserves or may use.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resources {
    /// CPU in billionths of a core.
    pub nano_cpus: i64,
    /// Memory in bytes.
    pub memory_bytes: i64,
    /// Generic resources such as GPUs.
    pub generic: Vec<GenericResource>,
}

/// A generic resource: a count, or one named unit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum GenericResource {
    /// A number of interchangeable units.
    Discrete {
        /// Kind, for example `fpga`.
        kind: String,
        /// How many.
        value: i64,
    },
    /// One unit with a name.
    Named {
        /// Kind, for example `gpu`.
        kind: String,
        /// Name of the unit.
        value: String,
    },
}

impl GenericResource {
    /// The kind.
    pub fn kind(&self) -> &str {
        match self {
            Self::Discrete { kind, .. } | Self::Named { kind, .. } => kind,
        }
    }

    /// The number of units.
    pub fn units(&self) -> i64 {
        match self {
            Self::Discrete { value, .. } => *value,
            Self::Named { .. } => 1,
        }
    }
}

/// Counts the discrete and named units of each kind.
pub fn count_by_kind(list: &[GenericResource]) -> BTreeMap<&str, i64> {
    let mut counts = BTreeMap::new();
    for resource in list {
        let count = counts.entry(resource.kind()).or_insert(0);
        *count = resource.units().saturating_add(*count);
    }
    counts
}

/// Returns how many units of each kind must be free on a node for these reservations. As in
/// SwarmKit, each reservation is checked on its own, so the largest one of a kind decides.
pub fn required_by_kind(reservations: &[GenericResource]) -> BTreeMap<&str, i64> {
    let mut required = BTreeMap::new();
    for resource in reservations {
        let largest = required.entry(resource.kind()).or_insert(0);
        *largest = resource.units().max(*largest);
    }
    required
}

/// Limits and reservations of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResourceRequirements {
    /// The maximum that the task may use.
    pub limits: Option<Resources>,
    /// The amount that the scheduler reserves for the task.
    pub reservations: Option<Resources>,
    /// Swap in bytes; −1 is unlimited.
    pub swap_bytes: Option<i64>,
    /// Swappiness, 0–100; −1 is the engine's default.
    pub memory_swappiness: Option<i64>,
}
